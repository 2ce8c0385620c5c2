//! The parts that all sub-commands share: connections, resource measurements, and the output of results.
//!
//! A `Load` produces requests, a `Group` is a set of clients that send the same load, and a `Recorder` collects the
//! latencies and errors of operations. An operation is one request, or a sequence of requests with a single latency.

use crate::args::Common;
use crate::engine::{self, Group, Length, Load, Outcome, RunLength};
use crate::meter::{Cost, Meter};
use crate::recorder::{Recorder, Style};
use crate::wire::Pool;
use anyhow::{Context as _, Result, ensure};
use serde_json::{Map, Value, json};
use std::time::Duration;

/// A running sub-command.
pub(crate) struct Bench {
    /// The flags that all sub-commands have.
    pub(crate) common: Common,
    pub(crate) pool: Pool,
    /// Measures the resource usage of the client and server processes.
    pub(crate) meter: Meter,
    pub(crate) style: Style,
    /// The content of the JSON output.
    pub(crate) json: Map<String, Value>,
    /// The error of the first lost connection.
    connection_error: Option<String>,
}

/// The timeout for connecting if `--dial-timeout` is 0, which is its default.
pub(crate) const DIAL_TIMEOUT: Duration = Duration::from_secs(10);

impl Bench {
    /// Connects to the servers. `name` identifies the sub-command in the JSON output.
    pub(crate) fn start(name: &str, common: &Common) -> Result<Self> {
        let timeout =
            if common.dial_timeout.is_zero() { DIAL_TIMEOUT } else { common.dial_timeout };
        // A connection of etcd's tool spreads its calls over all endpoints.
        let conns = common.conns.max(common.endpoints.len().min(common.clients));
        let pool = Pool::connect(&common.endpoints, &common.credentials, conns, timeout)?;
        let meter = Meter::new(&common.server_pid)?;
        let style = Style { precise: common.precise, sample: common.sample };
        let mut json = Map::new();
        json.insert("load".into(), name.into());
        json.insert("conns".into(), conns.into());
        json.insert("clients".into(), common.clients.into());
        Ok(Self { common: common.clone(), pool, meter, style, json, connection_error: None })
    }

    pub(crate) fn recorder(&self, name: &str) -> Recorder {
        Recorder::new(name, self.style)
    }

    /// Returns the warmup time and the `length` of the measurement after it, from the flags. The measurement lasts for
    /// `--seconds`. Without that flag, it lasts until each group has completed its `total` (`Length::Totals`).
    pub(crate) fn run_length(&self) -> RunLength {
        let length = self.common.seconds.map_or(Length::Totals, Length::Time);
        RunLength { warmup: self.common.warmup, length }
    }

    /// Returns a group with the number of clients from the flags. `total` is the number of operations, and is ignored
    /// if `--seconds` is set. `rate` is in operations per second; 0 means no fixed rate.
    pub(crate) fn group<'a>(&self, load: &'a mut dyn Load, total: u64, rate: f64) -> Group<'a> {
        Group {
            load,
            clients: self.common.clients,
            rate: (rate > 0.0).then_some(rate),
            total: self.common.seconds.is_none().then_some(total),
            starts_after_warmup: false,
        }
    }

    /// Runs the groups. The resource costs are divided by the number of successful operations of all recorders.
    pub(crate) fn run(
        &mut self,
        groups: &mut [Group<'_>],
        run_length: RunLength,
        recorders: &mut [Recorder],
    ) -> Result<Outcome> {
        let count = |recorders: &[Recorder]| recorders.iter().map(Recorder::count).sum();
        self.run_and_divide_cost(groups, run_length, recorders, count)
    }

    /// Runs the groups, and computes the resource costs per successful operation of a single recorder, which is
    /// `recorders[recorder_index]`.
    pub(crate) fn run_with_cost_per(
        &mut self,
        groups: &mut [Group<'_>],
        run_length: RunLength,
        recorders: &mut [Recorder],
        recorder_index: usize,
    ) -> Result<Outcome> {
        self.run_and_divide_cost(groups, run_length, recorders, |recorders| {
            recorders[recorder_index].count()
        })
    }

    /// Runs the groups. `count` returns the number of operations by which the resource costs are divided.
    fn run_and_divide_cost(
        &mut self,
        groups: &mut [Group<'_>],
        run_length: RunLength,
        recorders: &mut [Recorder],
        count: impl Fn(&[Recorder]) -> u64,
    ) -> Result<Outcome> {
        let outcome =
            engine::run(&mut self.pool, groups, run_length, recorders, &mut self.meter, count)?;
        if let Some(error) = &outcome.connection_error {
            self.connection_error.get_or_insert_with(|| error.text.clone());
        }
        Ok(outcome)
    }

    /// Runs `total` operations of `load` without measuring them. Returns an error if an operation fails.
    pub(crate) fn prepare(
        &mut self,
        load: &mut dyn Load,
        clients: usize,
        total: u64,
    ) -> Result<()> {
        eprintln!("Preparing with {total} requests");
        let mut recorders = [Recorder::new("preparation", Style::default())];
        let group =
            Group { load, clients, rate: None, total: Some(total), starts_after_warmup: false };
        let run_length = RunLength { warmup: Duration::ZERO, length: Length::Totals };
        // A meter without server processes.
        let mut meter = Meter::new(&[])?;
        let count = |recorders: &[Recorder]| recorders[0].count();
        engine::run(&mut self.pool, &mut [group], run_length, &mut recorders, &mut meter, count)?;
        // Only the count and the errors are used, so the duration of one second is arbitrary.
        let figures = recorders[0].figures(1.0);
        let error = figures.errors.keys().next().map_or("the run ended early", String::as_str);
        ensure!(figures.count == total, "a request before the measurement failed: {error}");
        Ok(())
    }

    /// Prints the summary of a recorder, and adds its figures to the JSON output. `seconds` is the duration of the
    /// measurement. With `--report-perfdash`, also writes that report.
    pub(crate) fn show(&mut self, recorder: &Recorder, seconds: f64) -> Result<()> {
        if self.common.report_perfdash {
            let path = recorder.write_perfdash()?;
            println!("Successfully created a JSON perf report at {}", path.display());
        }
        print!("{}", recorder.summary(seconds, self.style));
        let figures = serde_json::to_value(recorder.figures(seconds))?;
        let reports = self.json.entry("reports").or_insert_with(|| json!([]));
        reports.as_array_mut().context("reports is not a list")?.push(figures);
        Ok(())
    }

    /// Adds the resource costs of a run to the JSON output, and prints them if `--server-pid` is set.
    pub(crate) fn show_cost(&mut self, outcome: &Outcome) -> Result<()> {
        print_cost(&outcome.cost);
        self.json.insert("seconds".into(), outcome.seconds.into());
        // The window is the time of the measurement. An operation is "in time" if it succeeds within that window. If
        // the server is too slow for a fixed rate of requests, `in_time_per_second` is lower than that rate.
        let per_second = outcome.succeeded_in_window as f64 / outcome.seconds;
        self.json.insert("in_time_per_second".into(), per_second.into());
        self.json.insert("cost".into(), serde_json::to_value(&outcome.cost)?);
        Ok(())
    }

    /// Writes the JSON output. Returns an error if a connection was lost, because the figures are not valid then.
    pub(crate) fn finish(self) -> Result<()> {
        if let Some(path) = &self.common.json {
            let text = serde_json::to_string_pretty(&Value::Object(self.json))?;
            std::fs::write(path, text + "\n").with_context(|| path.display().to_string())?;
        }
        match self.connection_error {
            Some(error) => Err(anyhow::anyhow!("a connection was lost: {error}")),
            None => Ok(()),
        }
    }
}

/// Prints the resource costs of a run. Prints nothing if `cost` has no figures of a server process.
pub(crate) fn print_cost(cost: &Cost) {
    let (Some(cpu), Some(cores)) = (cost.server_cpu_us, cost.server_cores) else { return };
    println!("\nResources per operation, and memory of the server:");
    println!("  Server:\t{cpu:.2} us of CPU ({cores:.2} cores busy)");
    println!("  Client:\t{:.2} us of CPU", cost.client_cpu_us);
    if let Some(written) = cost.server_written {
        println!("  Written:\t{written:.0} bytes");
    }
    // `anon` is the anonymous memory, such as the heap. `peak` also includes mapped files.
    if let (Some(anon), Some(peak)) = (cost.server_anon, cost.server_peak) {
        let [before, highest, after] = anon.map(mib);
        print!(
            "  Memory:\t{before:.1} MiB before the run, at most {highest:.1} MiB during the run, {after:.1} MiB after \
             the run"
        );
        println!("; with mapped files, at most {:.1} MiB", mib(peak));
    }
}

fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}
