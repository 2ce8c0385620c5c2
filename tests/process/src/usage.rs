//! The processor time and the memory of a process.

use rustix::process::Pid;
use std::time::Duration;

/// The resource usage of a running process, as the kernel reports it.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    /// The time in user and kernel mode, with a resolution of 10 ms.
    pub cpu: Duration,
    /// The resident memory.
    pub resident_mib: u64,
    /// The peak of the resident memory.
    pub peak_mib: u64,
    /// The resident memory without mapped files.
    pub anonymous_mib: u64,
}

impl Usage {
    /// Returns `None` if the process has exited.
    #[must_use]
    pub fn of(pid: Pid) -> Option<Self> {
        let read = |file: &str| std::fs::read_to_string(format!("/proc/{pid}/{file}")).ok();
        let (stat, status) = (read("stat")?, read("status")?);
        // The second field is the name in parentheses, which may contain any character. The 12th and 13th field after
        // it are the times in user and kernel mode, in units of 10 ms.
        let ticks = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
        let mib = |field: &str| {
            let kib = status
                .lines()
                .find_map(|line| line.strip_prefix(field))?
                .trim()
                .strip_suffix(" kB")?;
            Some(kib.parse::<u64>().ok()? / 1024)
        };
        Some(Self {
            cpu: Duration::from_millis(10 * ticks.flat_map(str::parse::<u64>).sum::<u64>()),
            resident_mib: mib("VmRSS:")?,
            peak_mib: mib("VmHWM:")?,
            anonymous_mib: mib("RssAnon:")?,
        })
    }
}
