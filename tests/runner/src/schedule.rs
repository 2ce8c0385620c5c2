//! Runs tests from one queue, each in its own process.
//!
//! Each test reserves a share of the processors, and starts when that share is free. So servers get the processor time
//! to meet their timeouts. The longest tests start first, so that short ones fill the end of a run. A failure stops no
//! other test, and no test is repeated.

use crate::declarations::{Load, Workspace};
use crate::programs::Program;
use crate::report::{Finished, Outcome};
use crate::selection::{Tier, matches};
use crate::time_limit;
use crate::times::Times;
use anyhow::{Result, ensure};
use std::cmp::Reverse;
use std::io::{Read as _, Seek as _};
use std::path::Path;
use std::process::Command;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// The share of a waiting test without a recorded time, in percent of a processor.
const WAITING_SHARE: usize = 25;

/// The expected duration of a cluster test without a recorded time. Other such tests count as very short.
const CLUSTER_DURATION: Duration = Duration::from_secs(20);

const PROGRESS_PERIOD: Duration = Duration::from_secs(15);

/// Tests in the order of their priority.
pub struct Queue<'a> {
    workspace: &'a Workspace,
    tests: Vec<Test<'a>>,
    /// Whether tests print to the terminal.
    shows_output: bool,
    /// A limit in addition to that of the load.
    pub(crate) tests_at_once: usize,
    /// The program for the tests that do not need the debug build.
    pub(crate) server: Option<&'a Path>,
}

struct Test<'a> {
    program: &'a Program,
    name: String,
    load: Load,
}

impl Test<'_> {
    /// Returns the package and the name, as arguments of `./test`.
    fn label(&self) -> String {
        format!("-p {} {}", self.program.package_name, self.name)
    }
}

impl<'a> Queue<'a> {
    /// Lists the tests of `programs` that `filters`, which are arguments of the test harness, select.
    pub fn new(
        programs: &'a [Program],
        workspace: &'a Workspace,
        filters: &[String],
    ) -> Result<Self> {
        let declaration = |program: &Program| &workspace.declarations[&program.package_name];
        let mut tests = Vec::new();
        for program in programs {
            for name in program.list(filters)? {
                tests.push(Test { program, load: declaration(program).load(&name), name });
            }
        }
        let shows_output = filters
            .iter()
            .any(|word| ["--nocapture", "--no-capture", "--show-output"].contains(&word.as_str()));
        Ok(Self { workspace, tests, shows_output, tests_at_once: usize::MAX, server: None })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.tests.is_empty()
    }

    /// Checks that each name in the manifests of `packages` has a test, so that a renamed test keeps its tier and load.
    pub(crate) fn check_declarations(&self, packages: &[&str]) -> Result<()> {
        for &package in packages {
            for pattern in self.workspace.declarations[package].patterns() {
                let is_named = |test: &Test<'_>| {
                    test.program.package_name == package && matches(pattern, &test.name)
                };
                ensure!(
                    self.tests.iter().any(is_named),
                    "the manifest of {package} names {pattern}, but there is no such test"
                );
            }
        }
        Ok(())
    }

    /// Removes the tests of other tiers.
    pub(crate) fn keep_tier(&mut self, tier: Tier) {
        let declarations = &self.workspace.declarations;
        self.tests
            .retain(|test| declarations[&test.program.package_name].is_in_tier(&test.name, tier));
    }

    /// Orders the tests by their recorded times, and corrects their loads.
    pub(crate) fn plan(&mut self, times: &Times, tier: Tier) {
        let declarations = &self.workspace.declarations;
        // At its full size, a test can need a larger share than at the recorded small one.
        if tier != Tier::Full {
            for test in &mut self.tests {
                let is_cluster = declarations[&test.program.package_name].is_cluster;
                if let Some(time) = times.get(&test.label()) {
                    test.load = time.correct(test.load, is_cluster);
                }
            }
        }

        self.tests.sort_by_cached_key(|test| {
            let is_cluster = declarations[&test.program.package_name].is_cluster;
            let default = if is_cluster { CLUSTER_DURATION } else { Duration::ZERO };
            let duration = times.get(&test.label()).map_or(default, |time| time.elapsed);
            (test.load == Load::Alone, Reverse(duration))
        });
    }

    /// Runs the tests, and prints the output of failed ones. `prepare` can change the commands.
    pub fn run(&self, prepare: impl Fn(&mut Command) + Sync) -> Vec<Finished> {
        let processors = thread::available_parallelism().map_or(1, usize::from);
        println!("running {} tests on {processors} processors", self.tests.len());
        let loads = Vec::from_iter(self.tests.iter().map(|test| test.load));
        let (mut finished, mut last_progress) = (Vec::new(), Instant::now());
        let run = |index: usize| self.run_test(&self.tests[index], &prepare);
        run_within_capacity(&loads, processors, self.tests_at_once, run, |test| {
            if let Outcome::Failed(output) = &test.outcome {
                println!("FAILED: {}\n{output}", test.label);
            } else if last_progress.elapsed() > PROGRESS_PERIOD {
                println!("{} of {}: {}", finished.len() + 1, loads.len(), test.label);
                last_progress = Instant::now();
            }
            finished.push(test);
        });
        finished
    }

    fn run_test(&self, test: &Test<'_>, prepare: impl Fn(&mut Command)) -> Finished {
        let mut command = test.program.command();
        if test.program.benchmark.is_none() {
            command.args(["--exact", &test.name]).args(self.shows_output.then_some("--no-capture"));
        }
        prepare(&mut command);
        if !self.workspace.declarations[&test.program.package_name].needs_debug_build(&test.name) {
            command.envs(self.server.map(|server| ("QUORATE_BIN", server)));
        }
        run_command(test.label(), test.load, command, self.shows_output)
    }
}

/// Runs `command` as one test.
pub fn run_command(
    label: String,
    load: Load,
    mut command: Command,
    shows_output: bool,
) -> Finished {
    let started = Instant::now();
    let mut output = Vec::new();
    let mut run = || {
        // `testkit::installed` writes into this file why it skips the test.
        let skip_file = tempfile::NamedTempFile::new()?;
        command.env("QUORATE_SKIP_FILE", skip_file.path());
        let processor_time = match shows_output {
            true => time_limit::run(&mut command)?,
            false => run_captured(&mut command, &mut output)?,
        };
        anyhow::Ok((processor_time, std::fs::read_to_string(skip_file)?))
    };
    let result = run();
    let output = String::from_utf8_lossy(&output);
    let processor_time = result.as_ref().map_or(Duration::ZERO, |(time, _)| *time);
    let outcome = match result {
        Err(error) => Outcome::Failed(format!("{output}error: {error:#}\n")),
        Ok((_, reason)) if !reason.is_empty() => Outcome::Skipped(reason),
        Ok(_) if output.contains(" 0 passed; 0 failed; 1 ignored;") => {
            Outcome::Skipped("it is ignored".to_owned())
        }
        Ok(_) => Outcome::Passed,
    };
    Finished { label, load, duration: started.elapsed(), processor_time, outcome }
}

/// Like [`time_limit::run`]. The output goes to a file, because a process that the test leaves would keep a pipe open.
fn run_captured(command: &mut Command, output: &mut Vec<u8>) -> Result<Duration> {
    let mut file = tempfile::tempfile()?;
    let result = time_limit::run(command.stdout(file.try_clone()?).stderr(file.try_clone()?));
    file.rewind()?;
    file.read_to_end(output)?;
    result
}

/// Calls `run` with each index of `loads`, on a thread. The next index is the first whose load fits into the free capacity.
fn run_within_capacity<T: Send>(
    loads: &[Load],
    processors: usize,
    at_once: usize,
    run: impl Fn(usize) -> T + Sync,
    mut finish: impl FnMut(T),
) {
    let capacity = processors * 100;
    let share = |index: usize| match loads[index] {
        Load::Waiting => WAITING_SHARE,
        Load::Measured(percent) => percent,
        Load::Busy => 100,
        Load::Alone => capacity,
    };
    let (sender, results) = mpsc::sync_channel(capacity);

    thread::scope(|scope| {
        let mut pending = Vec::from_iter(0..loads.len());
        let (mut reserved, mut running) = (0, 0);
        while !pending.is_empty() || running > 0 {
            let next = pending.iter().position(|&index| reserved + share(index) <= capacity);
            if let Some(position) = next.filter(|_| running < at_once) {
                let index = pending.remove(position);
                (reserved, running) = (reserved + share(index), running + 1);
                let (sender, run) = (sender.clone(), &run);
                scope.spawn(move || sender.send((index, run(index))));
            } else {
                let (index, result) = results.recv().expect("this thread has a sender");
                (reserved, running) = (reserved - share(index), running - 1);
                finish(result);
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::sync::Mutex;

    fn workspace(target: &Path) -> Workspace {
        let package = |name: &str, tests| json!({"name": name, "metadata": {"tests": tests}});
        let packages = [
            json!({"name": "plain", "metadata": null}),
            package("builds", json!({"debug": ["printenv"]})),
            package("slow", json!({"short": []})),
            package("mixed", json!({"group": "cluster", "full-only": {"f": "envtest"}})),
            package(
                "servers",
                json!({"group": "cluster", "alone": ["a"], "busy": ["b*"], "short": ["a", "c"]}),
            ),
        ];
        Workspace::parse(&json!({"target_directory": target, "packages": packages}).to_string())
            .unwrap()
    }

    fn order(tier: Tier, times: &str) -> String {
        let tests = [
            ("plain", "p"),
            ("slow", "s"),
            ("mixed", "m"),
            ("mixed", "f"),
            ("servers", "a"),
            ("servers", "b1"),
            ("servers", "c"),
        ];
        let programs = tests.map(|(package, name)| Program::stub(package, name));
        let workspace = workspace(Path::new(""));
        let mut queue = Queue::new(&programs, &workspace, &[]).unwrap();
        queue.check_declarations(&["servers"]).unwrap();
        queue.keep_tier(tier);
        queue.plan(&Times::parse(times), tier);
        Vec::from_iter(queue.tests.iter().map(|test| format!("{} {:?}", test.name, test.load)))
            .join(", ")
    }

    #[test]
    fn every_test_is_in_one_group() {
        assert_eq!(
            order(Tier::Full, ""),
            "m Waiting, f Waiting, b1 Busy, c Waiting, p Busy, s Busy, a Alone"
        );
    }

    #[test]
    fn a_quick_run_starts_only_the_clusters_that_manifests_name() {
        assert_eq!(order(Tier::Short, ""), "c Waiting, p Busy, a Alone");
    }

    #[test]
    fn the_rest_repeats_no_short_test() {
        assert_eq!(order(Tier::Rest, ""), "m Waiting, b1 Busy, s Busy");
    }

    #[test]
    fn recorded_times_determine_the_order_and_the_shares() {
        let times = "90.00 s 0.00 s  alone    -p servers a
                     50.00 s 0.10 s  busy     -p plain p
                     40.00 s 1.00 s  busy     -p servers b1
                     30.00 s 1.00 s  busy     -p servers renamed
                     10.00 s 4.00 s  10%      -p servers c
                      5.00 s 9.00 s  waiting  -p mixed m
                      5.00 s 5.00 s  alone    --doc";
        assert_eq!(order(Tier::Short, times), "p Measured(10), c Measured(44), a Alone");
        assert_eq!(order(Tier::Rest, times), "b1 Measured(50), m Measured(100), s Busy");
        assert_eq!(
            order(Tier::Full, times),
            "p Busy, b1 Busy, f Waiting, c Waiting, m Waiting, s Busy, a Alone"
        );
    }

    #[test]
    fn a_skipped_test_has_not_passed_and_can_still_fail() {
        let outcome = |script: &str| {
            run_command(
                String::new(),
                Load::Busy,
                crate::shell::command("sh", &["-c", script]),
                false,
            )
            .outcome
        };
        let skip = "printf 'it needs Go' >$QUORATE_SKIP_FILE";
        assert_eq!(outcome(skip), Outcome::Skipped("it needs Go".to_owned()));
        assert!(matches!(outcome(&format!("{skip}; false")), Outcome::Failed(_)));
        assert!(matches!(
            outcome("echo 'ok. 0 passed; 0 failed; 1 ignored; 0'"),
            Outcome::Skipped(_)
        ));
    }

    #[test]
    fn only_the_tests_that_need_the_debug_build_ignore_the_given_server() {
        let workspace = workspace(Path::new(""));
        for (name, expected) in [("env", "packaged"), ("printenv", "debug")] {
            let programs = [Program::stub("builds", name)];
            let mut queue = Queue::new(&programs, &workspace, &[]).unwrap();
            queue.server = Some(Path::new("packaged"));
            let tests = queue.run(|command| {
                let script = format!("test $QUORATE_BIN = {expected}");
                *command = crate::shell::command("sh", &["-c", &script]);
                command.env("QUORATE_BIN", "debug");
            });
            assert_eq!(tests[0].outcome, Outcome::Passed, "{name}");
        }
    }

    #[test]
    fn a_name_without_a_test_is_an_error() {
        let (programs, workspace) = ([Program::stub("plain", "a")], workspace(Path::new("")));
        let queue = Queue::new(&programs, &workspace, &[]).unwrap();
        let error = queue.check_declarations(&["servers"]).unwrap_err().to_string();
        assert!(error.contains("the manifest of servers names a, but"), "{error}");
    }

    #[test]
    fn a_failed_program_does_not_stop_the_others() {
        let run = |names: [&str; 3]| {
            let programs = names.map(|name| Program::stub("plain", name));
            let tests = Queue::new(&programs, &workspace(Path::new("")), &[])?.run(|_| {});
            crate::report::verdict(&tests, Duration::from_secs(61))
        };
        let error = run(["false", "env", "false"]).unwrap_err().to_string();
        assert_eq!(error.matches("./test -p plain false").count(), 2, "{error}");
        assert!(!error.contains("env"), "{error}");
        assert!(error.ends_with("\nFAILED: 1 passed, 2 failed, 0 skipped in 1 min 1 s"), "{error}");
        assert_eq!(
            run(["true", "env", "true"]).unwrap(),
            "ok: 3 passed, 0 failed, 0 skipped in 1 min 1 s"
        );
    }

    #[test]
    fn the_load_is_at_most_linear_in_the_number_of_processors() {
        let loads =
            [&[Load::Waiting; 80][..], &[Load::Busy; 20], &[Load::Alone]].concat().repeat(2);
        for processors in [1, 2, 16] {
            let (running, mut finished) = (Mutex::new(Vec::new()), Vec::new());
            let run = |index: usize| {
                running.lock().unwrap().push(index);
                #[allow(
                    clippy::disallowed_methods,
                    reason = "too many tests get the time to start"
                )]
                thread::sleep(Duration::from_millis(2));
                let mut running = running.lock().unwrap();
                let together = Vec::from_iter(running.iter().map(|&other| loads[other]));
                running.retain(|&other| other != index);
                together
            };
            run_within_capacity(&loads, processors, usize::MAX, run, |together| {
                finished.push(together)
            });
            assert_eq!(finished.len(), loads.len());
            for together in finished {
                let count = |load| together.iter().filter(|&&other| other == load).count();
                let used = count(Load::Busy) + count(Load::Waiting).div_ceil(100 / WAITING_SHARE);
                assert!(used <= processors, "{together:?}");
                assert!(count(Load::Alone) == 0 || together.len() == 1, "{together:?}");
            }
        }
    }

    #[test]
    fn a_test_starts_when_an_earlier_one_ends() {
        // The first test ends only after the third has started in place of the second.
        let (sender, started) = mpsc::sync_channel(1);
        let started = Mutex::new(started);
        let run = |index| match index {
            0 => started.lock().unwrap().recv_timeout(Duration::from_secs(60)).is_ok(),
            1 => true,
            _ => sender.send(()).is_ok(),
        };
        run_within_capacity(&[Load::Busy; 3], 2, usize::MAX, run, |passed| assert!(passed));

        // The third test also passes a second one whose share is not free.
        let loads = [Load::Measured(50), Load::Busy, Load::Measured(50)];
        run_within_capacity(&loads, 1, usize::MAX, run, |passed| assert!(passed));
    }
}
