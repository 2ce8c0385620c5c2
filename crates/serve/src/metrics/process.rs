//! Metrics of the process, which the kernel measures. `/debug/vars` uses them, too.
//!
//! Source: `/proc` (proc(5)); Prometheus' Go client, `process_collector_linux.go`.
//!
//! `procfs-core` parses `stat` and `limits` of the process. Its parsers of the other files fail unless a file has all
//! fields of Linux, which sandboxes do not provide. So the single values of those files are found by their names.

use super::text::Page;
use procfs_core::FromRead as _;
use procfs_core::process::{Limit, LimitValue, Limits, Stat};
use std::fs;

/// Clock ticks per second in `/proc`, the same on every Linux.
const TICKS_PER_SECOND: f64 = 100.0;

const KIB: u64 = 1024;

/// The current state of this process. Values that cannot be read are 0.
#[derive(Debug, Clone, Default)]
pub(crate) struct Process {
    /// User and system time together.
    pub cpu_seconds: f64,
    /// The start time of the process, in seconds since the Unix epoch.
    pub start_seconds: f64,
    pub threads: u64,
    /// The number of open file descriptors.
    pub files: u64,
    /// The soft limit of open file descriptors.
    pub file_limit: u64,
    /// The soft limit of the address space in bytes; `u64::MAX` if it is unlimited.
    pub virtual_limit: f64,
    pub memory: Memory,
    /// Bytes received and sent over IP by all processes in the same network namespace.
    pub network: (u64, u64),
}

/// The memory of the process in bytes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Memory {
    pub virtual_size: u64,
    pub resident: u64,
    /// Memory that the process has allocated and that is in RAM (`RssAnon`). It is roughly the resident part of `data`.
    pub resident_private: u64,
    /// Private writable memory (`VmData`): memory that the process has allocated, whether or not it is in RAM.
    pub data: u64,
    pub stack: u64,
}

impl Memory {
    pub(crate) fn read() -> Self {
        Self::parse(&fs::read_to_string("/proc/self/status").unwrap_or_default())
    }

    fn parse(status: &str) -> Self {
        let bytes = |name: &str| number(value_of(status, name)) * KIB;
        Self {
            virtual_size: bytes("VmSize:"),
            resident: bytes("VmRSS:"),
            resident_private: bytes("RssAnon:"),
            data: bytes("VmData:"),
            stack: bytes("VmStk:"),
        }
    }

    /// Returns the allocated memory that is not resident.
    pub(crate) fn non_resident(&self) -> u64 {
        self.data.saturating_sub(self.resident_private)
    }
}

impl Process {
    /// Reads the current values from `/proc`. This is usually fast, but uses blocking I/O.
    pub(crate) fn read() -> Self {
        Self::read_from("/proc")
    }

    fn read_from(proc: &str) -> Self {
        let read = |file: &str| fs::read_to_string(format!("{proc}/{file}")).unwrap_or_default();
        let status = read("self/status");
        let stat = Stat::from_file(format!("{proc}/self/stat")).ok();
        let limits = Limits::from_file(format!("{proc}/self/limits")).ok();
        let seconds = |ticks: u64| ticks as f64 / TICKS_PER_SECOND;
        // `/proc/stat` describes the whole system. `btime` is the time of its boot, in seconds since the Unix epoch.
        let boot_seconds = number(value_of(&read("stat"), "btime ")) as f64;
        let files = fs::read_dir(format!("{proc}/self/fd")).map_or(0, Iterator::count);
        Self {
            cpu_seconds: stat.as_ref().map_or(0.0, |stat| seconds(stat.utime + stat.stime)),
            start_seconds: stat.map_or(0.0, |stat| boot_seconds + seconds(stat.starttime)),
            threads: number(value_of(&status, "Threads:")),
            // One of the descriptors is the one with which `read_dir` lists `/proc/self/fd`.
            files: u64::try_from(files).unwrap_or_default().saturating_sub(1),
            file_limit: limits.as_ref().map_or(0, |limits| soft_limit(&limits.max_open_files)),
            virtual_limit: limits.map_or(0, |limits| soft_limit(&limits.max_address_space)) as f64,
            memory: Memory::parse(&status),
            network: octets(&read("self/net/netstat")),
        }
    }
}

fn soft_limit(limit: &Limit) -> u64 {
    match limit.soft_limit {
        LimitValue::Unlimited => u64::MAX,
        LimitValue::Value(value) => value,
    }
}

/// Returns the first word after a name at the start of a line.
fn value_of<'a>(text: &'a str, name: &str) -> &'a str {
    let value = text.lines().find_map(|line| line.strip_prefix(name));
    value.and_then(|value| value.split_whitespace().next()).unwrap_or_default()
}

fn number(text: &str) -> u64 {
    text.parse().unwrap_or_default()
}

/// Returns `InOctets` and `OutOctets` from the two lines that start with `IpExt:`. The first of these lines has the
/// names of the counters, and the second has their values.
fn octets(netstat: &str) -> (u64, u64) {
    let mut lines = netstat.lines().filter(|line| line.starts_with("IpExt:"));
    let (names, values) = (lines.next().unwrap_or_default(), lines.next().unwrap_or_default());
    let value = |name: &str| {
        let mut pairs = names.split_whitespace().zip(values.split_whitespace());
        pairs.find(|(found, _)| *found == name).map_or(0, |(_, value)| number(value))
    };
    (value("InOctets"), value("OutOctets"))
}

#[allow(clippy::cast_precision_loss, reason = "samples are floats")]
pub(super) fn render(page: &mut Page, process: &Process) {
    let memory = &process.memory;
    page.gauge("os_fd_used", "The number of used file descriptors.", process.files as f64);
    page.gauge("os_fd_limit", "The file descriptor limit.", process.file_limit as f64);
    page.family(
        "process_cpu_seconds_total",
        "counter",
        "Total user and system CPU time spent in seconds.",
        |family| family.sample(&[], process.cpu_seconds),
    );
    let gauges = [
        ("process_max_fds", "Maximum number of open file descriptors.", process.file_limit as f64),
        ("process_open_fds", "Number of open file descriptors.", process.files as f64),
        ("process_resident_memory_bytes", "Resident memory size in bytes.", memory.resident as f64),
        (
            "process_start_time_seconds",
            "Start time of the process since unix epoch in seconds.",
            process.start_seconds,
        ),
        (
            "process_virtual_memory_bytes",
            "Virtual memory size in bytes.",
            memory.virtual_size as f64,
        ),
        (
            "process_virtual_memory_max_bytes",
            "Maximum amount of virtual memory available in bytes.",
            process.virtual_limit,
        ),
    ];
    for (name, help, number) in gauges {
        page.gauge(name, help, number);
    }
    page.counter(
        "process_network_receive_bytes_total",
        "Number of bytes received by the process over the network.",
        process.network.0,
    );
    page.counter(
        "process_network_transmit_bytes_total",
        "Number of bytes sent by the process over the network.",
        process.network.1,
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_metrics_are_read() {
        let process = Process::read();
        assert!(process.memory.resident > 0 && process.memory.virtual_size > 0, "{process:?}");
        assert!(process.threads > 0 && process.files > 2 && process.file_limit > 2, "{process:?}");
        assert!(process.start_seconds > 1.6e9, "{process:?}");
    }

    #[test]
    fn the_soft_limit_is_reported() {
        let limit =
            |soft| soft_limit(&Limit { soft_limit: soft, hard_limit: LimitValue::Value(9000) });
        assert_eq!(limit(LimitValue::Value(8000)), 8000);
        assert_eq!(limit(LimitValue::Unlimited), u64::MAX);
    }

    #[test]
    fn netstat_octets_are_found_by_column_name() {
        let netstat = "TcpExt: A B\nTcpExt: 1 2\nIpExt: X InOctets OutOctets\nIpExt: 1 22 333\n";
        assert_eq!(octets(netstat), (22, 333));
        assert_eq!(octets(""), (0, 0));
    }

    #[test]
    fn a_system_without_proc_has_no_figures() {
        assert_eq!(
            format!("{:?}", Process::read_from("/missing")),
            format!("{:?}", Process::default())
        );
    }
}
