//! Runs steps, and saves their logs and passes in `target/verify/<step>/<hash of the inputs>`.

use super::inputs::Inputs;
use super::release::Release;
use super::step::{Server, Step};
use super::steps::PREVIOUS_RELEASE;
use crate::shell;
use anyhow::{Context as _, Result, anyhow};
use runner::release::ARCH;
use runner::time_limit;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// The number of lines that are printed from the end of a failed command's output.
const TAIL_LINES: usize = 30;

/// The start of the last line of a failed command that has no result, because the machine does not suit it.
const NOT_JUDGED: &str = "not judged: ";

/// A run in one checkout.
pub struct Run {
    checkout: PathBuf,
    /// With a release, all steps run in the clone of its commit.
    pub release: Option<Release>,
    scale: f64,
    /// The results of the builds, so that each runs once for the same inputs.
    builds: BTreeMap<(&'static str, u64), Result<(), String>>,
    _lock: File,
}

/// The result of a step.
#[derive(Debug, PartialEq)]
pub enum Outcome {
    Passed {
        duration: Duration,
        skipped_tests: Vec<String>,
    },
    Failed(String),
    /// The machine lacks this requirement.
    Skipped(&'static str),
    /// The step has run, but says nothing about the release, for this reason.
    NotJudged(String),
    Unfinished,
}

impl Run {
    pub fn new(checkout: PathBuf, scale: f64) -> Result<Self> {
        fs::create_dir_all(checkout.join("target/verify/bin"))?;
        let lock = File::create(checkout.join("target/verify/lock"))?;
        lock.try_lock()
            .context("another `verify` or `long` runs in this checkout; wait until it ends")?;
        Ok(Self { checkout, release: None, scale, builds: BTreeMap::new(), _lock: lock })
    }

    /// Makes the run judge the files of `cargo xtask release`, and work in the folder `clone`.
    pub fn open_release(&mut self, clone: PathBuf) -> Result<()> {
        let home = self.checkout.join("target/verify/judged");
        let release = Release::open(&self.checkout, &home, clone)?;
        println!("release: {}\nclone: {}", release.commit, release.clone.display());
        self.release = Some(release);
        Ok(())
    }

    /// Returns the folder with the sources, in which the commands run.
    fn root(&self) -> &Path {
        self.release.as_ref().map_or(&self.checkout, |release| &release.clone)
    }

    /// Runs the commands that have no pass. A failure ends only its step.
    pub fn all(&mut self, steps: &[Step]) -> Result<Vec<Outcome>> {
        // The user can provide a requirement while the earlier steps run.
        for step in steps {
            if let Some(requirement) = self.missing_requirement(step) {
                println!("warning: {} needs {requirement}", step.name);
            }
        }
        let mut outcomes = Vec::new();
        for (number, step) in steps.iter().enumerate() {
            println!("\n[{}/{}] {}: {}", number + 1, steps.len(), step.name, step.shows);
            outcomes.push(
                self.step(step).unwrap_or_else(|error| Outcome::Failed(format!("{error:#}"))),
            );
        }
        let inputs = Inputs::read(self.root())?;
        for (step, outcome) in steps.iter().zip(&mut outcomes) {
            if matches!(outcome, Outcome::Passed { .. }) {
                *outcome =
                    saved_pass(step, &self.folder(step, &inputs)).unwrap_or(Outcome::Unfinished);
            }
        }
        Ok(outcomes)
    }

    fn missing_requirement(&self, step: &Step) -> Option<&'static str> {
        let mut requirements = step.requirements.iter();
        let missing =
            requirements.find(|requirement| shell::read(self.shell(requirement.test)).is_err());
        missing.map(|requirement| requirement.description)
    }

    fn step(&mut self, step: &Step) -> Result<Outcome> {
        // A saved pass does not replace a requirement, because the hash of the inputs does not cover it.
        if let Some(requirement) = self.missing_requirement(step) {
            println!("skipped: it needs {requirement}");
            return Ok(Outcome::Skipped(requirement));
        }
        let inputs = Inputs::read(self.root())?;
        let folder = self.folder(step, &inputs);
        if let Some(passed) = saved_pass(step, &folder) {
            println!("passed earlier with the same inputs");
            return Ok(passed);
        }
        fs::create_dir_all(&folder)?;
        for (number, &build) in step.builds.iter().enumerate() {
            let key = (build, inputs.others);
            if !self.builds.contains_key(&key) {
                let result =
                    self.execute(self.shell(build), &folder.join(format!("build-{number}.log")));
                self.builds.insert(key, result.map(drop).map_err(|error| error.to_string()));
            }
            self.builds[&key].clone().map_err(|error| anyhow!(error))?;
        }
        for (number, line) in step.commands.iter().enumerate() {
            if saved_duration(&folder, number).is_some() {
                println!("$ {line}\n  passed earlier with the same inputs");
                continue;
            }
            let log = folder.join(format!("{number}.log"));
            let duration = match self.execute(self.test_command(step, line, &folder)?, &log) {
                Ok(duration) => duration,
                Err(error) => {
                    return reason_for_no_result(&log).map(Outcome::NotJudged).ok_or(error);
                }
            };
            if self.folder(step, &Inputs::read(self.root())?) != folder {
                // The partial results that the command has saved may belong to either state.
                fs::remove_dir_all(&folder)?;
                return Ok(Outcome::Unfinished);
            }
            fs::write(folder.join(format!("{number}.passed")), duration.as_secs().to_string())?;
        }
        saved_pass(step, &folder)
            .with_context(|| format!("a log is missing: delete {}", folder.display()))
    }

    fn scale_of(&self, step: &Step) -> f64 {
        if step.is_long { self.scale } else { self.scale.min(1.0) }
    }

    fn folder(&self, step: &Step, inputs: &Inputs) -> PathBuf {
        let checksums = self.release.as_ref().map(|release| &*release.checksums);
        let hash = inputs.of(step, self.scale_of(step), checksums);
        self.checkout.join(format!("target/verify/{}/{hash:016x}", step.name))
    }

    /// Returns the folder of `scripts/build-previous-release`.
    fn previous_release(&self) -> PathBuf {
        let commit = fs::read_to_string(self.root().join("packaging/previous-release"));
        self.checkout.join("target/previous-release").join(commit.unwrap_or_default().trim())
    }

    fn shell(&self, line: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-ec", line]).current_dir(self.root()).stdin(Stdio::null());
        command.env("BIN", self.checkout.join("target/verify/bin"));
        command.env("PREVIOUS", self.previous_release());
        if let Some(release) = &self.release {
            command.env("FILES", &release.files).env("ARCH", ARCH);
            // The clone must not share its builds with the checkout.
            command.env_remove("CARGO_TARGET_DIR");
        }
        command
    }

    fn test_command(&self, step: &Step, line: &str, folder: &Path) -> Result<Command> {
        let mut command = self.shell(line);
        command.env("STATE", folder).env("QUORATE_SCALE", self.scale_of(step).to_string());
        command
            .env("QUORATE_REQUIRE_PROGRAMS", "1")
            .envs(step.is_long.then_some(("QUORATE_LONG_TEST", "1")));
        match step.server {
            Server::Debug => {}
            Server::Packaged => {
                let release = self.release.as_ref().context("the run has opened no release")?;
                command.env("QUORATE_BIN", &release.program);
            }
            // `long` lets the user choose other programs.
            Server::Built(_) if std::env::var_os("QUORATE_BIN").is_some() => {}
            Server::Built(name) => {
                command.env("QUORATE_BIN", self.checkout.join("target/verify/bin").join(name));
            }
        }
        if step.requirements.contains(&PREVIOUS_RELEASE) {
            command.env("QUORATE_EARLIER_BIN", self.previous_release().join("quorate"));
        }
        Ok(command)
    }

    /// Runs a command of [`Self::shell`] with its output in `log`, and returns its duration.
    fn execute(&self, mut command: Command, log: &Path) -> Result<Duration> {
        let output = File::create(log)?;
        let shown_log = log.strip_prefix(&self.checkout)?.display();
        println!(
            "$ {}\n  log: {shown_log}",
            command.get_args().last().unwrap_or_default().display()
        );
        // Only a command that hangs reaches this limit.
        let limit = Duration::from_hours(1).mul_f64(1.0 + self.scale / 25.0);
        let started = Instant::now();
        if let Err(error) =
            time_limit::run_within(command.stdout(output.try_clone()?).stderr(output), limit)
        {
            let lines = read_lines(log)?;
            lines[lines.len().saturating_sub(TAIL_LINES)..]
                .iter()
                .for_each(|line| println!("  {line}"));
            println!("  {error:#}");
            return Err(anyhow!("see {shown_log}"));
        }
        println!("  ok in {}", shell::minutes_and_seconds(started.elapsed()));
        Ok(started.elapsed())
    }
}

fn reason_for_no_result(log: &Path) -> Option<String> {
    Some(read_lines(log).ok()?.last()?.strip_prefix(NOT_JUDGED)?.to_owned())
}

fn saved_duration(folder: &Path, command: usize) -> Option<Duration> {
    fs::read_to_string(folder.join(format!("{command}.passed")))
        .ok()?
        .parse()
        .ok()
        .map(Duration::from_secs)
}

/// Returns the outcome of a step whose commands have all passed.
fn saved_pass(step: &Step, folder: &Path) -> Option<Outcome> {
    let mut duration = Duration::ZERO;
    let mut skipped_tests = Vec::new();
    for number in 0..step.commands.len() {
        duration += saved_duration(folder, number)?;
        let log = read_lines(&folder.join(format!("{number}.log"))).ok()?;
        skipped_tests.extend(log.into_iter().filter(|line| line.starts_with("skipped: ")));
    }
    Some(Outcome::Passed { duration, skipped_tests })
}

fn read_lines(log: &Path) -> Result<Vec<String>> {
    Ok(String::from_utf8_lossy(&fs::read(log)?).lines().map(str::to_owned).collect())
}
