//! The samples of the last hours.

use api::quoratepb::Sample;
use std::collections::VecDeque;
use std::time::Duration;

pub(super) const PERIOD: Duration = Duration::from_secs(10);
const SAMPLES_MAX: usize = 6 * 360;

#[derive(Debug)]
pub(super) struct Series {
    /// The totals since the member's start, at the end of the last sample.
    totals: Sample,
    pub samples: VecDeque<Sample>,
}

/// Returns the sample of the period between two readings of the totals.
pub(super) fn between(start: &Sample, end: Sample) -> Sample {
    Sample {
        seconds: end.seconds - start.seconds,
        requests: end.requests - start.requests,
        writes: end.writes - start.writes,
        write_seconds: end.write_seconds - start.write_seconds,
        syncs: end.syncs - start.syncs,
        sync_seconds: end.sync_seconds - start.sync_seconds,
        elections: end.elections - start.elections,
        transfers: end.transfers - start.transfers,
        repairs: end.repairs - start.repairs,
        ..end
    }
}

/// Estimates a percentile of the values between two readings of a histogram's cumulative buckets.
pub(super) fn percentile(share: f64, earlier: &[(f64, u64)], later: &[(f64, u64)]) -> f64 {
    let earlier = earlier.iter().map(|(_, count)| *count).chain(std::iter::repeat(0));
    let buckets = Vec::from_iter(
        later
            .iter()
            .zip(earlier)
            .map(|((bound, count), earlier)| (*bound, count.saturating_sub(earlier) as f64)),
    );
    let (rank, mut below) = (share * buckets.last().map_or(0.0, |(_, count)| *count), (0.0, 0.0));
    for (bound, count) in buckets {
        if count > rank {
            return below.0 + (bound - below.0) * (rank - below.1) / (count - below.1);
        }
        below = (bound, count);
    }
    0.0
}

impl Series {
    pub(super) fn new(totals: Sample) -> Self {
        Self { totals, samples: VecDeque::with_capacity(SAMPLES_MAX) }
    }

    pub(super) fn current(&self, totals: Sample) -> Sample {
        between(&self.totals, totals)
    }

    pub(super) fn push(&mut self, totals: Sample) {
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(self.current(totals));
        self.totals = totals;
    }

    /// Returns the samples of the last minutes, the newest first.
    pub(super) fn recent(&self, totals: Sample, minutes: usize) -> impl Iterator<Item = Sample> {
        std::iter::once(self.current(totals))
            .chain(self.samples.iter().rev().take(minutes * 6).copied())
    }

    /// Returns the growth of the store in bytes per second, and the seconds that were observed. It compares the lowest
    /// sizes of two halves, because the size rises and falls with each compaction.
    pub(super) fn growth(&self, totals: Sample) -> (f64, f64) {
        let samples = Vec::from_iter(self.recent(totals, 240));
        let (new, old) = samples.split_at(samples.len() / 2);
        let lowest = |half: &[Sample]| half.iter().map(|sample| sample.size_bytes).reduce(f64::min);
        let seconds: f64 = samples.iter().map(|sample| sample.seconds).sum();
        (
            lowest(new).zip(lowest(old)).map_or(0.0, |(new, old)| (new - old) / (seconds / 2.0)),
            seconds,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_covers_only_the_latest_period() {
        let (earlier, later) =
            ([(1.0, 0), (2.0, 0), (4.0, 50)], [(1.0, 98), (2.0, 100), (4.0, 150)]);
        assert_eq!(
            [percentile(0.99, &earlier, &later), percentile(0.99, &later, &later)]
                .map(|time| time.to_string()),
            ["1.5", "0"]
        );
    }

    #[test]
    fn a_week_needs_little_memory_and_compactions_do_not_count_as_growth() {
        let mut series = Series::new(Sample::default());
        let totals = |seconds: f64| Sample {
            seconds,
            size_bytes: seconds * 100.0 + seconds % 300.0 * 1e6,
            ..Sample::default()
        };
        (1..60_480).for_each(|period| series.push(totals(f64::from(period) * 10.0)));
        assert!(series.samples.capacity() * size_of::<Sample>() < 400 << 10);
        assert!((95.0..110.0).contains(&series.growth(totals(604_795.0)).0));
    }
}
