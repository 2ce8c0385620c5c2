//! [`Row`]: measures one operation through one interface.

use crate::lab::Lab;
use anyhow::{Context as _, Result};
use process::Usage;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The processor time after which an operation is not repeated.
const ENOUGH: Duration = Duration::from_millis(250);

/// The pause before each measurement of a latency, in which the threads of a member go to sleep.
const QUIET_TIME: Duration = Duration::from_millis(3);

const ROW_TIMEOUT: Duration = Duration::from_secs(180);

/// The longest time for which a row waits for the background work before it, and after it.
const SETTLING_MAX: Duration = Duration::from_secs(10);

/// The result of a row.
pub struct Cost {
    pub name: String,
    /// Whether ten times the size is ten times the job. Otherwise, the job stays the same.
    pub is_linear: bool,
    /// Whether `time` is the median time until the operation ends. Otherwise, it is its processor time.
    pub is_latency: bool,
    pub time: Result<Duration>,
    /// The rise of the member's resident memory. It is too low if the member reuses memory of an earlier row.
    pub mib: u64,
}

#[must_use]
pub struct Row<'a> {
    lab: &'a Lab,
    name: &'a str,
    is_linear: bool,
    is_latency: bool,
    repetitions: usize,
}

impl Lab {
    /// Returns a row whose job is the same at both sizes.
    pub fn constant<'a>(&'a self, name: &'a str) -> Row<'a> {
        Row { lab: self, name, is_linear: false, is_latency: false, repetitions: 1 }
    }

    /// Returns a row whose job grows with the size.
    pub fn linear<'a>(&'a self, name: &'a str) -> Row<'a> {
        Row { is_linear: true, ..self.constant(name) }
    }

    /// Returns a row for the time until an operation ends, on a quiet member. That includes this program's client.
    pub fn latency<'a>(&'a self, name: &'a str) -> Row<'a> {
        Row { is_latency: true, ..self.constant(name) }
    }

    /// Waits until the processes have finished their background work.
    async fn settle(&self) {
        // A proxy has timers of 200 ms.
        let pause = Duration::from_millis(if self.has_others() { 400 } else { 120 });
        let deadline = Instant::now() + SETTLING_MAX;
        while Instant::now() < deadline {
            let before = self.processor_time();
            sleep(pause).await;
            if self.processor_time().saturating_sub(before) < pause / 40 {
                return;
            }
        }
    }

    fn member_usage(&self) -> Option<Usage> {
        Usage::of(self.member_pid()?)
    }
}

impl Row<'_> {
    /// Repeats a quick operation up to this number of times.
    pub fn repeat(self, repetitions: usize) -> Self {
        Self { repetitions, ..self }
    }

    /// Measures an operation, which receives the number of its repetition. A failure ends only this row.
    pub async fn run<T, E>(self, mut operation: impl AsyncFnMut(usize) -> Result<T, E>)
    where
        anyhow::Error: From<E>,
    {
        let Self { lab, name, is_linear, is_latency, repetitions } = self;
        lab.settle().await;
        // This resets the peak of the memory. Without that, the rise is only too high.
        lab.member_pid()
            .inspect(|pid| drop(std::fs::write(format!("/proc/{pid}/clear_refs"), "5")));
        let resident_mib = lab.member_usage().map_or(0, |usage| usage.resident_mib);
        let before = lab.processor_time();
        let spent = || lab.processor_time().saturating_sub(before);
        let measure = async {
            let mut latencies = Vec::new();
            while latencies.len() < repetitions && (latencies.is_empty() || spent() < ENOUGH) {
                if is_latency {
                    sleep(QUIET_TIME).await;
                }
                let started = Instant::now();
                operation(latencies.len()).await?;
                latencies.push(started.elapsed());
            }
            if repetitions == 1 {
                lab.settle().await;
            }
            latencies.sort_unstable();
            Ok(match is_latency {
                true => latencies[latencies.len() / 2],
                false => spent().div_f64(latencies.len() as f64),
            })
        };
        let time = timeout(ROW_TIMEOUT, measure).await.context("it takes too long").flatten();
        let mib = lab.member_usage().map_or(0, |usage| usage.peak_mib.saturating_sub(resident_mib));
        eprintln!("  {name:32} {:?} {:>8}  {time:.1?}", lab.side, lab.size);
        lab.costs.borrow_mut().push(Cost {
            name: name.to_owned(),
            is_linear,
            is_latency,
            time,
            mib,
        });
    }

    /// Measures a command.
    pub async fn command(self, line: &str) {
        let lab = self.lab;
        self.run(async |_| lab.run(line)).await;
    }

    /// Measures a second without requests.
    pub async fn idle_second(self) {
        self.run(async |_| {
            sleep(Duration::from_secs(1)).await;
            anyhow::Ok(())
        })
        .await;
    }

    /// Measures a start of the member, which is stopped first.
    pub async fn restart(self) -> Result<()> {
        let lab = self.lab;
        lab.stop()?;
        self.run(async |_| lab.start("server").await).await;
        Ok(())
    }
}
