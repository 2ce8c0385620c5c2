//! Measures the CPU time, the context switches, the memory and the written bytes of the servers, and the CPU time of
//! this program.
//!
//! A server is any process on this machine, identified by its process id. Its CPU time includes all threads, also those
//! that have exited, and no child processes. The figures of several servers are added. Anonymous memory is the memory
//! that does not belong to a file, such as the heap.

use anyhow::{Context as _, Result};
use nix::time::{ClockId, clock_getcpuclockid, clock_gettime};
use nix::unistd::Pid;
use serde::Serialize;
use std::fs;
use std::time::Instant;

/// Reads the resource usage of processes.
#[derive(Debug)]
pub(crate) struct Meter {
    /// The process id and the CPU clock of each server.
    servers: Vec<(u32, ClockId)>,
    /// The highest anonymous memory of all servers together that this meter has sampled, in bytes.
    anon_max: u64,
}

/// The resource usage up to one moment: CPU times in nanoseconds, and memory and written data in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reading {
    pub(crate) at: Instant,
    server_cpu: u64,
    /// The context switches of the threads that still run.
    server_switches: u64,
    server_written: u64,
    client_cpu: u64,
    pub(crate) server_anon: u64,
}

/// The resource usage between two readings, for the JSON output. The `server_*` fields are sums over all servers, and
/// `None` if the meter has no servers.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Cost {
    /// The seconds between the readings.
    pub(crate) seconds: f64,
    /// The number of operations by which the other figures are divided.
    pub(crate) operations: u64,
    /// The CPU time of the server per operation, in microseconds.
    pub(crate) server_cpu_us: Option<f64>,
    /// The average number of busy CPU cores of the server.
    pub(crate) server_cores: Option<f64>,
    /// The number of times that a thread of the server went to sleep or was interrupted, per operation.
    pub(crate) server_switches: Option<f64>,
    /// The bytes that the server has written to the block device, per operation.
    pub(crate) server_written: Option<f64>,
    /// The anonymous memory of the server in bytes, as `[before, maximum, after]`. `before` and `after` are from the
    /// two readings. `maximum` covers all samples since the meter was created, also those before the first reading.
    pub(crate) server_anon: Option<[u64; 3]>,
    /// The highest memory usage of the server since its start, in bytes. This includes mapped files.
    pub(crate) server_peak: Option<u64>,
    /// The CPU time of this program per operation, in microseconds.
    pub(crate) client_cpu_us: f64,
    /// The average number of busy CPU cores of this program.
    pub(crate) client_cores: f64,
}

impl Meter {
    /// Creates a meter for the servers with these process ids, and for this program.
    pub(crate) fn new(servers: &[u32]) -> Result<Self> {
        let clock = |pid: u32| {
            let process = Pid::from_raw(i32::try_from(pid).context("the process id is too large")?);
            Ok((pid, clock_getcpuclockid(process).context("reading the CPU clock of a server")?))
        };
        let servers = servers.iter().map(|pid| clock(*pid)).collect::<Result<_>>()?;
        Ok(Self { servers, anon_max: 0 })
    }

    /// Reads all counters: CPU times, context switches, written bytes and memory.
    pub(crate) fn read(&mut self) -> Result<Reading> {
        let server_anon = self.sample()?;
        let (mut server_cpu, mut server_written, mut server_switches) = (0, 0, 0);
        for (pid, clock) in &self.servers {
            server_switches += context_switches(*pid)?;
            server_written += field(&read_file(*pid, "io")?, "write_bytes:")?;
            server_cpu += nanos(*clock)?;
        }
        let client_cpu = nanos(ClockId::CLOCK_PROCESS_CPUTIME_ID)?;
        Ok(Reading {
            at: Instant::now(),
            server_cpu,
            server_switches,
            server_written,
            client_cpu,
            server_anon,
        })
    }

    /// Returns a reading of zeros for the time `at`, at which a server was started. In a [`Cost`] that starts with this
    /// reading, the `client_*` fields are not valid, because this program had already used CPU time by then.
    pub(crate) fn at_server_start(at: Instant) -> Reading {
        Reading {
            at,
            server_cpu: 0,
            server_switches: 0,
            server_written: 0,
            client_cpu: 0,
            server_anon: 0,
        }
    }

    /// Reads only the anonymous memory of all servers, and updates its maximum. Returns the present value in bytes.
    pub(crate) fn sample(&mut self) -> Result<u64> {
        let anon = self.memory("RssAnon:")?;
        self.anon_max = self.anon_max.max(anon);
        Ok(anon)
    }

    /// Returns the sum of a field of `/proc/<pid>/status` over all servers, converted from KiB to bytes.
    fn memory(&self, name: &str) -> Result<u64> {
        let process_bytes = |pid: u32| Ok(field(&read_file(pid, "status")?, name)? * 1024);
        self.servers.iter().map(|(pid, _)| process_bytes(*pid)).sum()
    }

    /// Returns the resource usage of `operations` between two readings.
    pub(crate) fn cost(&self, from: Reading, to: Reading, operations: u64) -> Result<Cost> {
        let per_operation = |count: u64| count as f64 / operations.max(1) as f64;
        let seconds = to.at.duration_since(from.at).as_secs_f64();
        let cpu = to.server_cpu - from.server_cpu;
        let switches = to.server_switches.saturating_sub(from.server_switches);
        let has_server = !self.servers.is_empty();
        let peak = has_server.then(|| self.memory("VmHWM:")).transpose()?;
        Ok(Cost {
            seconds,
            operations,
            server_cpu_us: has_server.then(|| per_operation(cpu) / 1e3),
            server_cores: has_server.then(|| cpu as f64 / 1e9 / seconds),
            server_switches: has_server.then(|| per_operation(switches)),
            server_written: has_server
                .then(|| per_operation(to.server_written - from.server_written)),
            server_anon: has_server.then_some([from.server_anon, self.anon_max, to.server_anon]),
            server_peak: peak,
            client_cpu_us: per_operation(to.client_cpu - from.client_cpu) / 1e3,
            client_cores: (to.client_cpu - from.client_cpu) as f64 / 1e9 / seconds,
        })
    }
}

fn nanos(clock: ClockId) -> Result<u64> {
    let time = clock_gettime(clock).context("reading a CPU clock")?;
    let (seconds, nanos) = (u64::try_from(time.tv_sec())?, u64::try_from(time.tv_nsec())?);
    Ok(seconds * 1_000_000_000 + nanos)
}

/// Returns the context switches of all threads of a process.
fn context_switches(pid: u32) -> Result<u64> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).context("the server has exited")?;
    let mut sum = 0;
    for thread in threads {
        // The thread may have exited in the meantime.
        let Ok(status) = fs::read_to_string(thread?.path().join("status")) else { continue };
        sum += field(&status, "voluntary_ctxt_switches:")?;
        sum += field(&status, "nonvoluntary_ctxt_switches:")?;
    }
    Ok(sum)
}

fn read_file(pid: u32, name: &str) -> Result<String> {
    fs::read_to_string(format!("/proc/{pid}/{name}")).context("the server has exited")
}

/// Returns the number after `name` in a file of `/proc`.
fn field(text: &str, name: &str) -> Result<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    let word = line.and_then(|line| line.split_whitespace().next());
    word.and_then(|word| word.parse().ok())
        .with_context(|| format!("the kernel does not report {name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_and_memory_of_a_process_are_measured() {
        let mut meter = Meter::new(&[std::process::id()]).unwrap();
        let from = meter.read().unwrap();
        let (mut sum, started_at) = (0_u64, Instant::now());
        loop {
            for _ in 0..1_000_000 {
                sum = std::hint::black_box(sum.wrapping_mul(3).wrapping_add(1));
            }
            // Wait for a message that never arrives, so that this thread sleeps.
            let (_sender, receiver) = std::sync::mpsc::sync_channel::<()>(1);
            receiver.recv_timeout(std::time::Duration::from_millis(1)).unwrap_err();
            let to = meter.read().unwrap();
            let cost = meter.cost(from, to, 10).unwrap();
            assert!(cost.server_peak.unwrap() > 100_000, "{cost:?}");
            let has_cpu_time = cost.server_cpu_us.unwrap() > 500.0 && cost.client_cpu_us > 500.0;
            if has_cpu_time && cost.server_switches.unwrap() > 0.0 {
                break;
            }
            assert!(started_at.elapsed().as_secs() < 60, "{cost:?}");
        }
    }

    #[test]
    fn server_metrics_are_absent_without_server_processes() {
        let mut meter = Meter::new(&[]).unwrap();
        let from = meter.read().unwrap();
        let to = meter.read().unwrap();
        let cost = meter.cost(from, to, 0).unwrap();
        assert!(cost.server_cpu_us.is_none() && cost.server_peak.is_none());
        assert!(field("a: 1", "b:").is_err());
    }
}
