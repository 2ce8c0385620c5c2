//! Metrics of the process, which the kernel measures. `/debug/vars` uses them, too.
//!
//! Source: `/proc` (proc(5)); Prometheus' Go client, `process_collector_linux.go`.

use super::text::Page;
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
        let (self_stat, status, limits) =
            (read("self/stat"), read("self/status"), read("self/limits"));
        // The second field of `self_stat` is the name of the program in parentheses, which can contain
        // any character. So `fields` starts after the last parenthesis, with the third field.
        let fields: Vec<&str> = self_stat
            .rsplit_once(')')
            .map_or(Vec::new(), |(_, rest)| rest.split_whitespace().collect());
        // The indexes 11, 12 and 19 are the user time, the system time and the time from the boot
        // to the start of the process: fields 14, 15 and 22 in proc(5).
        let seconds =
            |index: usize| fields.get(index).map_or(0.0, |ticks| float(ticks)) / TICKS_PER_SECOND;
        // `/proc/stat` describes the whole system. `btime` is the time of its boot, in seconds since the Unix epoch.
        let boot_seconds = float(value_of(&read("stat"), "btime "));
        let files = fs::read_dir(format!("{proc}/self/fd")).map_or(0, Iterator::count);
        Self {
            cpu_seconds: seconds(11) + seconds(12),
            start_seconds: boot_seconds + seconds(19),
            threads: number(value_of(&status, "Threads:")),
            // One of the descriptors is the one with which `read_dir` lists `/proc/self/fd`.
            files: u64::try_from(files).unwrap_or_default().saturating_sub(1),
            file_limit: number(value_of(&limits, "Max open files")),
            virtual_limit: virtual_limit(&limits),
            memory: Memory::parse(&status),
            network: octets(&read("self/net/netstat")),
        }
    }
}

/// Returns the limit of the address space in bytes.
fn virtual_limit(limits: &str) -> f64 {
    match value_of(limits, "Max address space") {
        "unlimited" => u64::MAX as f64,
        limit => float(limit),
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

fn float(text: &str) -> f64 {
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
    fn the_address_space_limit_is_parsed() {
        let limits = |limit: &str| {
            format!("Max cpu time  1  2  seconds\nMax address space  {limit}  9000  bytes\n")
        };
        assert_eq!(virtual_limit(&limits("8000")), 8000.0);
        assert_eq!(virtual_limit(&limits("unlimited")), u64::MAX as f64);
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
