//! Determines the highest rate of requests that etcd can sustain. Loads at a fixed rate run at half of this rate.
//!
//! The throughput of a closed load with 500 clients is too high for this: its requests arrive in batches, which client
//! and server process together. In an open load, each request is a packet, a system call and a wakeup on both sides,
//! and both run on the same processors. Half of the closed throughput can already exceed the capacity. The queue then
//! grows during the whole run, and latencies of two runs can differ by a factor of fifty. So this module tries rates
//! with the open load itself, in steps of a twentieth of the closed throughput, and returns the highest sustained rate.

use crate::programs::Programs;
use crate::results::{self, Rate};
use crate::rows::Row;
use crate::run;
use anyhow::{Result, ensure};

/// The number of runs that measure the closed throughput, and of runs at each rate, of which the majority decides.
const RUNS: usize = 3;

/// The number of steps up to the closed throughput.
const STEPS: u32 = 20;

/// The share of requests that must complete during the measurement if etcd sustains the rate.
const IN_TIME: f64 = 0.99;

/// Returns the rate for a row: `share` of the highest rate that etcd sustains.
pub fn find(row: &Row, share: f64, programs: &Programs, seconds: u32) -> Result<Rate> {
    let mut throughputs = Vec::new();
    for _ in 0..RUNS {
        let output = run::once(row, &programs.etcd, programs, seconds, None)?;
        throughputs.push(results::figure(&output, "/reports/0/per_second")?);
    }
    let closed = results::median(&throughputs).round();
    let sustained = find_highest(closed, |rate| {
        let output = run::once(row, &programs.etcd, programs, seconds, Some(rate))?;
        let in_time = results::figure(&output, "/in_time_per_second")?;
        eprintln!("{} {}: {in_time:.0} of {rate} a second in time", row.group, row.name);
        Ok(in_time >= rate * IN_TIME)
    })?;
    Ok(Rate { rate: (sustained * share).round(), sustained, closed })
}

/// Returns the highest rate that succeeds in most runs, with a binary search over the steps.
fn find_highest(closed: f64, mut is_sustained: impl FnMut(f64) -> Result<bool>) -> Result<f64> {
    let rate_of = |step: u32| (closed * f64::from(step) / f64::from(STEPS)).round();
    let (mut sustained, mut exceeded) = (0, STEPS + 1);
    while exceeded - sustained > 1 {
        let step = sustained.midpoint(exceeded);
        let (mut successes, mut failures) = (0, 0);
        while successes <= RUNS / 2 && failures <= RUNS / 2 {
            if is_sustained(rate_of(step))? { successes += 1 } else { failures += 1 }
        }
        if successes > failures { sustained = step } else { exceeded = step }
    }
    ensure!(sustained > 0, "etcd does not sustain any tried rate");
    Ok(rate_of(sustained))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_rate_is_found() {
        assert_eq!(find_highest(1000.0, |rate| Ok(rate <= 620.0)).unwrap(), 600.0);
        assert_eq!(find_highest(1000.0, |rate| Ok(rate <= 50.0)).unwrap(), 50.0);
        assert_eq!(find_highest(1000.0, |_| Ok(true)).unwrap(), 1000.0);
        assert!(find_highest(1000.0, |_| Ok(false)).is_err());
    }

    /// A single wrong result does not change the rate.
    #[test]
    fn the_majority_of_runs_decides() {
        let mut runs = 0;
        let rate = find_highest(1000.0, |rate| {
            runs += 1;
            Ok((rate <= 500.0) != (runs % 3 == 1))
        });
        assert_eq!(rate.unwrap(), 500.0);
    }
}
