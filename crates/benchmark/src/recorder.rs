//! Records the latencies and errors of one type of operation, and formats them as text or as JSON.
//!
//! Latencies are counted in a histogram with three significant digits, whose size does not depend on the length of the
//! run. A failed operation has no latency, and is counted by its error.

use crate::wire::Failure;
use anyhow::{Context as _, Result};
use chrono::{SecondsFormat, Utc};
use hdrhistogram::Histogram;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Records the results of operations.
#[derive(Debug)]
pub(crate) struct Recorder {
    name: String,
    /// In nanoseconds.
    latencies: Histogram<u64>,
    /// The sum of all latencies, in nanoseconds.
    latency_sum: u128,
    errors: BTreeMap<Failure, u64>,
    /// `None` without `--sample`.
    samples: Option<Samples>,
}

/// Latencies, grouped by the second (in Unix time) in which the operation should have been sent.
#[derive(Debug)]
struct Samples {
    /// The same moment on both clocks, to convert an `Instant` to Unix time.
    started_at: (Instant, SystemTime),
    by_second: BTreeMap<u64, Sample>,
}

/// The sum and number of latencies, and the lowest and highest one, in nanoseconds.
#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    min: u64,
    max: u64,
    sum: u64,
    count: u64,
}

/// The options of the text output.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Style {
    /// Whether numbers are printed with full precision, instead of four decimal places.
    pub(crate) precise: bool,
    /// Whether the output has a line for each second.
    pub(crate) sample: bool,
}

/// The statistics of a [`Recorder`], for the JSON output.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Figures {
    pub(crate) name: String,
    /// The number of successful operations.
    pub(crate) count: u64,
    pub(crate) per_second: f64,
    /// In microseconds.
    pub(crate) latency_us: Latency,
    /// The number of errors by code and message.
    pub(crate) errors: BTreeMap<String, u64>,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Latency {
    pub(crate) min: f64,
    pub(crate) mean: f64,
    pub(crate) p50: f64,
    pub(crate) p90: f64,
    pub(crate) p99: f64,
    pub(crate) p999: f64,
    pub(crate) max: f64,
}

/// The upper bound of the histogram: one hour, in nanoseconds. Higher latencies are clamped.
const LATENCY_MAX_NANOS: u64 = 3_600_000_000_000;

const PERCENTILES: [f64; 8] = [10.0, 25.0, 50.0, 75.0, 90.0, 95.0, 99.0, 99.9];

/// Number of intervals between the lowest and the highest latency in the printed histogram.
const BAR_INTERVALS: u32 = 10;
/// Length of the longest printed bar, in characters.
const BAR_WIDTH: u64 = 40;

impl Recorder {
    pub(crate) fn new(name: &str, style: Style) -> Self {
        let histogram = Histogram::new_with_bounds(1, LATENCY_MAX_NANOS, 3);
        let started_at = (Instant::now(), SystemTime::now());
        Self {
            name: name.to_owned(),
            latencies: histogram.expect("the bounds and digits are valid"),
            latency_sum: 0,
            errors: BTreeMap::new(),
            samples: style.sample.then_some(Samples { started_at, by_second: BTreeMap::new() }),
        }
    }

    /// Records a successful operation that completed at `at`. The latency counts from `due`, the time at which the
    /// operation should have been sent, so it includes any delay in sending.
    pub(crate) fn succeeded(&mut self, due: Instant, at: Instant) {
        let nanos = nanos(at.saturating_duration_since(due));
        self.latencies.saturating_record(nanos);
        self.latency_sum += u128::from(nanos);
        if let Some(samples) = &mut self.samples {
            samples.add(due, nanos);
        }
    }

    /// Records a failed operation.
    pub(crate) fn failed(&mut self, error: &Failure) {
        self.record_errors(error, 1);
    }

    /// Records the same error `times` times.
    pub(crate) fn record_errors(&mut self, error: &Failure, times: u64) {
        match self.errors.get_mut(error) {
            Some(count) => *count += times,
            None if times > 0 => drop(self.errors.insert(error.clone(), times)),
            None => {}
        }
    }

    /// Returns the number of successful operations.
    pub(crate) fn count(&self) -> u64 {
        self.latencies.len()
    }

    /// Returns the statistics of a run that took `seconds`.
    pub(crate) fn figures(&self, seconds: f64) -> Figures {
        let micros = |nanos: u64| nanos as f64 / 1e3;
        let quantile_micros = |quantile: f64| micros(self.latencies.value_at_quantile(quantile));
        let empty = self.latencies.is_empty();
        let latency_us = Latency {
            min: if empty { 0.0 } else { micros(self.latencies.min()) },
            mean: self.mean_seconds() * 1e6,
            p50: quantile_micros(0.5),
            p90: quantile_micros(0.9),
            p99: quantile_micros(0.99),
            p999: quantile_micros(0.999),
            max: micros(self.latencies.max()),
        };
        Figures {
            name: self.name.clone(),
            count: self.count(),
            per_second: self.count() as f64 / seconds,
            latency_us,
            errors: self.errors.iter().map(|(error, count)| (error.to_string(), *count)).collect(),
        }
    }

    /// Returns the summary in the format of etcd's `benchmark`. `seconds` is the duration of the measurement.
    pub(crate) fn summary(&self, seconds: f64, style: Style) -> String {
        let mut text = String::new();
        self.write_summary(seconds, style, &mut text).expect("writing to a string succeeds");
        text
    }

    fn write_summary(&self, seconds: f64, style: Style, text: &mut String) -> std::fmt::Result {
        let number = |value: f64| {
            if style.precise { format!("{value}") } else { format!("{value:4.4}") }
        };
        let as_seconds = |nanos: u64| number(nanos as f64 / 1e9);
        if !self.latencies.is_empty() {
            writeln!(text, "\nSummary:")?;
            writeln!(text, "  Total:\t{} secs.", number(seconds))?;
            writeln!(text, "  Slowest:\t{} secs.", as_seconds(self.latencies.max()))?;
            writeln!(text, "  Fastest:\t{} secs.", as_seconds(self.latencies.min()))?;
            writeln!(text, "  Average:\t{} secs.", number(self.mean_seconds()))?;
            writeln!(text, "  Stddev:\t{} secs.", number(self.latencies.stdev() / 1e9))?;
            writeln!(text, "  Requests/sec:\t{}", number(self.count() as f64 / seconds))?;
            writeln!(text, "\nResponse time histogram:")?;
            let bars = self.bars();
            let highest_count = bars.iter().map(|(_, count)| *count).max().unwrap_or(0).max(1);
            for (bound, count) in bars {
                let width = usize::try_from(count * BAR_WIDTH / highest_count).unwrap_or_default();
                writeln!(text, "  {} [{count}]\t|{}", as_seconds(bound), "\u{220e}".repeat(width))?;
            }
            writeln!(text, "\nLatency distribution:")?;
            for percentile in PERCENTILES {
                let nanos = self.latencies.value_at_percentile(percentile);
                writeln!(text, "  {percentile}% in {} secs.", as_seconds(nanos))?;
            }
            if let Some(samples) = &self.samples {
                samples.write(text)?;
            }
        }
        if !self.errors.is_empty() {
            writeln!(text, "\nError distribution:")?;
            for (error, count) in &self.errors {
                writeln!(text, "  [{count}]\t{error}")?;
            }
        }
        Ok(())
    }

    /// Returns the bars of the printed histogram: `BAR_INTERVALS + 1` pairs of an upper bound and a count. The bounds
    /// are in nanoseconds, and evenly spaced from the lowest to the highest latency. A bar counts the latencies that
    /// are above the previous bound, up to and including its own.
    fn bars(&self) -> Vec<(u64, u64)> {
        let (lowest, highest) = (self.latencies.min(), self.latencies.max());
        let bound =
            |bar: u32| lowest + (highest - lowest) * u64::from(bar) / u64::from(BAR_INTERVALS);
        let mut bars: Vec<(u64, u64)> = (0..=BAR_INTERVALS).map(|bar| (bound(bar), 0)).collect();
        for value in self.latencies.iter_recorded() {
            let latency = value.value_iterated_to().min(highest);
            let bar =
                bars.iter().position(|(bound, _)| latency <= *bound).unwrap_or(bars.len() - 1);
            bars[bar].1 += value.count_at_value();
        }
        bars
    }

    /// Returns the mean latency in seconds.
    fn mean_seconds(&self) -> f64 {
        if self.count() == 0 { 0.0 } else { self.latency_sum as f64 / self.count() as f64 / 1e9 }
    }

    /// Writes a report in the format of perfdash, a dashboard of Kubernetes, and returns its path.
    pub(crate) fn write_perfdash(&self) -> Result<PathBuf> {
        let directory = std::env::var("ARTIFACTS").unwrap_or_default();
        let directory = Path::new(if directory.is_empty() { "./_artifacts" } else { &directory });
        std::fs::create_dir_all(directory).context("creating the directory of reports")?;
        let now = Utc::now().to_rfc3339_opts(SecondsFormat::Secs, true);
        let name = format!("EtcdAPI_benchmark_{}_{now}.json", self.name);
        let millis = |quantile: f64| {
            let nanos = self.latencies.value_at_quantile(quantile);
            // Milliseconds, rounded to four decimal places.
            (nanos as f64 / 1e2).round() / 1e4
        };
        let data = serde_json::json!({
            "Perc50": millis(0.5), "Perc90": millis(0.9), "Perc99": millis(0.99),
        });
        let item = serde_json::json!({
            "data": data, "labels": {"Operation": self.name.to_uppercase()}, "unit": "ms",
        });
        let report = serde_json::json!({"version": "v1", "dataItems": [item]});
        let path = directory.join(name);
        std::fs::write(&path, serde_json::to_string_pretty(&report)?)
            .context("writing a report")?;
        Ok(path)
    }
}

impl Samples {
    fn add(&mut self, due: Instant, nanos: u64) {
        let (start_instant, start_time) = self.started_at;
        let due_time = start_time + due.saturating_duration_since(start_instant);
        let second = due_time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let sample =
            self.by_second.entry(second).or_insert(Sample { min: nanos, ..Sample::default() });
        sample.min = sample.min.min(nanos);
        sample.max = sample.max.max(nanos);
        sample.sum += nanos;
        sample.count += 1;
    }

    fn write(&self, text: &mut String) -> std::fmt::Result {
        writeln!(text, "\nSample in one second (unix latency throughput):")?;
        writeln!(text, "UNIX-SECOND,MIN-LATENCY-MS,AVG-LATENCY-MS,MAX-LATENCY-MS,AVG-THROUGHPUT")?;
        let (first, last) = (self.by_second.keys().next(), self.by_second.keys().next_back());
        let (Some(first), Some(last)) = (first, last) else { return Ok(()) };
        for second in *first..=*last {
            let sample = self.by_second.get(&second).copied().unwrap_or_default();
            let [min, mean, max] = [sample.min, sample.sum / sample.count.max(1), sample.max]
                .map(|nanos| nanos as f64 / 1e6);
            writeln!(text, "{second},{min}ms,{mean:.6}ms,{max}ms,{}", sample.count)?;
        }
        writeln!(text)
    }
}

pub(crate) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::Code;

    /// Returns a recorder with 100 operations that were due at the same time. Their latencies are 1 to 100 ms.
    fn recorder(style: Style) -> Recorder {
        let mut recorder = Recorder::new("put", style);
        let due = Instant::now();
        for millis in 1..=100 {
            recorder.succeeded(due, due + Duration::from_millis(millis));
        }
        recorder
    }

    #[test]
    fn the_summary_has_the_format_of_etcds_benchmark() {
        let mut recorder = recorder(Style::default());
        recorder.failed(&Failure::new(Code::Unavailable, "gone"));
        recorder.failed(&Failure::new(Code::Unavailable, "gone"));
        let text = recorder.summary(2.0, Style::default());
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[..3], ["", "Summary:", "  Total:\t2.0000 secs."]);
        assert!(lines.contains(&"  Requests/sec:\t50.0000"), "{text}");
        assert!(lines.contains(&"  Average:\t0.0505 secs."), "{text}");
        assert!(lines.contains(&"  99% in 0.0990 secs."), "{text}");
        assert!(lines.contains(&"  99.9% in 0.1000 secs."), "{text}");
        assert_eq!(
            lines[lines.len() - 2..],
            ["Error distribution:", "  [2]\trpc error: code = Unavailable desc = gone"]
        );
        let bars = recorder.bars();
        assert_eq!(bars.len(), 11);
        assert_eq!(bars.iter().map(|(_, count)| count).sum::<u64>(), 100);
    }

    #[test]
    fn an_empty_recorder_prints_nothing() {
        let recorder = Recorder::new("put", Style::default());
        assert_eq!(recorder.summary(1.0, Style::default()), "");
        assert_eq!(recorder.figures(1.0).count, 0);
    }

    #[test]
    fn operations_due_in_the_same_second_share_a_sample_line() {
        let style = Style { sample: true, precise: true };
        let text = recorder(style).summary(1.0, style);
        // The columns are the second, three latencies, and the number of operations.
        let last = text.lines().rev().find(|line| !line.is_empty()).unwrap();
        assert_eq!(last.split(',').count(), 5, "{text}");
        assert!(last.ends_with(",100"), "{text}");
    }
}
