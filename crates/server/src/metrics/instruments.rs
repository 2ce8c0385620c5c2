//! Counters, gauges and histograms. They are atomic numbers, which the measured code updates directly.
//!
//! They have no names and no text format: the crate `serve` adds both when it exports them.
//!
//! Invariant: an update takes no lock and allocates no memory. So reading a histogram is not atomic: a concurrent
//! observation can be included in its counts but not in its sum, or the reverse.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

/// A number that only increases.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds one.
    pub fn inc(&self) {
        self.add(1);
    }

    /// Adds a number.
    pub fn add(&self, increment: u64) {
        self.0.fetch_add(increment, Ordering::Relaxed);
    }

    /// Replaces the total. Use this if a single thread already keeps the count in a variable of its own.
    pub fn set_total(&self, total: u64) {
        self.0.store(total, Ordering::Relaxed);
    }

    /// Returns the current total.
    #[must_use]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A number that can increase and decrease.
#[derive(Debug, Default)]
pub struct Gauge(AtomicI64);

impl Gauge {
    /// Adds a number, which can be negative.
    pub fn add(&self, increment: i64) {
        self.0.fetch_add(increment, Ordering::Relaxed);
    }

    /// Sets the number.
    pub fn set(&self, number: i64) {
        self.0.store(number, Ordering::Relaxed);
    }

    /// Returns the current number.
    #[must_use]
    pub fn get(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A histogram. Usually, each bucket is twice as wide as the previous one.
#[derive(Debug)]
pub struct Histogram {
    /// The inclusive upper bound of each bucket, in the recorded unit: nanoseconds for durations.
    bounds: Box<[u64]>,
    /// Whether each bound is twice the previous one, so that the bucket of a number can be computed.
    is_exponential: bool,
    /// Number of recorded units in one exported unit, such as 1e9 for a histogram that is exported in seconds.
    scale: f64,
    /// A count for each bucket, and a last one for numbers above the highest bound.
    counts: Box<[AtomicU64]>,
    sum: AtomicU64,
}

/// The content of a histogram at one moment, in the exported unit.
#[derive(Debug, Clone, PartialEq)]
pub struct HistogramSnapshot {
    /// Upper bound of each bucket, and the number of observations up to this bound.
    pub buckets: Vec<(f64, u64)>,
    /// Number of all observations.
    pub count: u64,
    /// Sum of all observations.
    pub sum: f64,
}

/// Nanoseconds in a second, and in a millisecond.
const SECOND: f64 = 1e9;
const MILLISECOND: f64 = 1e6;

impl Histogram {
    /// Creates a histogram of durations that are exported in seconds. `start` is the upper bound of the first bucket,
    /// and each further bound is twice the previous one.
    pub fn seconds(start: Duration, buckets: usize) -> Self {
        Self::exponential(nanos(start), SECOND, buckets)
    }

    /// Like [`Histogram::seconds`], but the durations are exported in milliseconds.
    pub fn milliseconds(start: Duration, buckets: usize) -> Self {
        Self::exponential(nanos(start), MILLISECOND, buckets)
    }

    /// Creates a histogram of integers, with the upper bounds `start`, `2 * start`, `4 * start` and so on.
    pub fn integers(start: u64, buckets: usize) -> Self {
        Self::exponential(start, 1.0, buckets)
    }

    /// Creates a histogram of durations that are exported in seconds, with one bucket for each element of `bounds`.
    /// Each element is the upper bound of its bucket. The bounds must be in ascending order.
    pub fn seconds_up_to(bounds: &[Duration]) -> Self {
        Self::with_bounds(bounds.iter().copied().map(nanos).collect(), false, SECOND)
    }

    /// Creates a histogram whose upper bounds begin at `start` and double with each bucket.
    ///
    /// # Panics
    /// If `start` is 0.
    fn exponential(start: u64, scale: f64, buckets: usize) -> Self {
        assert!(start > 0, "the first upper bound must be above 0");
        Self::with_bounds((0..buckets).map(|at| start << at).collect(), true, scale)
    }

    fn with_bounds(bounds: Box<[u64]>, is_exponential: bool, scale: f64) -> Self {
        let counts = (0..=bounds.len()).map(|_| AtomicU64::new(0)).collect();
        Self { bounds, is_exponential, scale, counts, sum: AtomicU64::new(0) }
    }

    /// Records a duration.
    pub fn record(&self, duration: Duration) {
        self.observe(nanos(duration));
    }

    /// Records a number. A duration must be in nanoseconds.
    pub fn observe(&self, number: u64) {
        // A number belongs to the first bucket whose bound is at least as large.
        let bucket = if self.is_exponential {
            // Bucket `i` has the bound `start << i`. So the index of the bucket is the number of significant bits of
            // `(number - 1) / start`.
            let bits = u64::BITS - (number.saturating_sub(1) / self.bounds[0]).leading_zeros();
            (bits as usize).min(self.bounds.len())
        } else {
            self.bounds.partition_point(|bound| *bound < number)
        };
        self.counts[bucket].fetch_add(1, Ordering::Relaxed);
        self.sum.fetch_add(number, Ordering::Relaxed);
    }

    /// Returns the sum of all observations, in nanoseconds for durations.
    pub(crate) fn total(&self) -> u64 {
        self.sum.load(Ordering::Relaxed)
    }

    /// Returns the current content.
    #[must_use]
    #[allow(clippy::cast_precision_loss, reason = "metrics are exported as floats")]
    pub fn read(&self) -> HistogramSnapshot {
        let mut count = 0;
        let mut buckets = Vec::with_capacity(self.bounds.len());
        for (bound, bucket) in self.bounds.iter().zip(&self.counts) {
            count += bucket.load(Ordering::Relaxed);
            buckets.push((*bound as f64 / self.scale, count));
        }
        count += self.counts[self.bounds.len()].load(Ordering::Relaxed);
        let sum = self.sum.load(Ordering::Relaxed) as f64 / self.scale;
        HistogramSnapshot { buckets, count, sum }
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_upper_bound_of_a_bucket_is_inclusive() {
        let check = |number: u64, bucket: Option<usize>| {
            // The bounds are 10, 20 and 40.
            let histogram = Histogram::integers(10, 3);
            histogram.observe(number);
            let reading = histogram.read();
            let found = reading.buckets.iter().position(|(_, count)| *count == 1);
            assert_eq!(found, bucket, "{number}");
            assert_eq!((reading.count, reading.sum), (1, number as f64));
        };
        check(0, Some(0));
        check(10, Some(0));
        check(11, Some(1));
        check(20, Some(1));
        check(21, Some(2));
        check(40, Some(2));
        check(41, None);
        check(u64::MAX, None);
    }

    #[test]
    fn a_histogram_accepts_arbitrary_bounds() {
        let bounds = [5, 10, 25].map(Duration::from_millis);
        let histogram = Histogram::seconds_up_to(&bounds);
        for millis in [5, 6, 25, 26] {
            histogram.record(Duration::from_millis(millis));
        }
        let reading = histogram.read();
        assert_eq!(reading.buckets, [(0.005, 1), (0.01, 2), (0.025, 3)]);
        assert_eq!(reading.count, 4);
    }

    #[test]
    fn durations_are_exported_in_seconds() {
        let histogram = Histogram::seconds(Duration::from_micros(100), 2);
        histogram.record(Duration::from_micros(150));
        let reading = histogram.read();
        assert_eq!(reading.buckets, [(0.0001, 0), (0.0002, 1)]);
        assert_eq!(reading.sum, 0.00015);
    }
}
