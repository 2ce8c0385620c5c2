//! Measures steal time: the time that the host of a virtual machine gave to others. A high share makes latencies
//! meaningless.

use anyhow::{Context as _, Result};
use std::fs;

/// The time of all processors since the start of the machine, in clock ticks.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CpuTicks {
    steal: u64,
    all: u64,
}

impl CpuTicks {
    pub fn now() -> Result<Self> {
        let stat = fs::read_to_string("/proc/stat").context("reading /proc/stat")?;
        Self::read(&stat).context("/proc/stat does not start with the time of all processors")
    }

    /// Returns the share of steal time since an earlier reading.
    pub fn steal_share_since(self, earlier: Self) -> f64 {
        let all = (self.all - earlier.all).max(1);
        (self.steal - earlier.steal) as f64 / all as f64
    }

    fn read(stat: &str) -> Option<Self> {
        let numbers = stat.lines().next()?.strip_prefix("cpu ")?.split_whitespace();
        // The columns after the eighth are already included in the first two.
        let ticks: Vec<u64> = numbers.take(8).map(str::parse).collect::<Result<_, _>>().ok()?;
        Some(Self { steal: *ticks.get(7)?, all: ticks.iter().sum() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steal_share_of_all_processors() {
        let earlier = CpuTicks::read("cpu  10 0 10 50 10 0 10 10 3 0\ncpu0 ...").unwrap();
        assert_eq!(earlier, CpuTicks { steal: 10, all: 100 });
        let now = CpuTicks { steal: 60, all: 300 };
        assert!((now.steal_share_since(earlier) - 0.25).abs() < 1e-9);
        assert_eq!(CpuTicks::read("intr 1 2 3"), None);
    }
}
