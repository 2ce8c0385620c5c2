//! Runs every command with every flag and in every output format, with Quorate's command line and with the real
//! etcdctl. Each program has its own server, and both servers receive the same requests. Output, error messages and
//! exit codes must be equal, unless the difference is listed with its reason ([`cases::DIFFERENT`]).
//!
//! The command lines have two sources: a list of typical ones ([`cases::LINES`]), and the table of commands, which
//! provides the invalid values. The test fails if a flag is missing in the list.
//!
//! The text of help pages is different. The test only compares when they are shown, and on which output stream.

mod cases;
mod normalize;
mod old_releases;
mod program;

use cases::{Case, DIFFERENT, LINES};
use ctl::table::{GLOBAL, ROOT};
use ctl::{Command, Flag, Kind};
use process::{Options, Program, Server};
use program::{CommandResult, TestedProgram, UnusedAddress};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Instant;
use testkit::figures;

/// Returns the real etcdctl, and the etcd that serves both programs.
fn real_etcdctl() -> Option<(PathBuf, Program)> {
    let etcd = Program::current_etcd()?;
    let etcdctl = etcd.path.with_file_name("etcdctl");
    Some((etcdctl, etcd))
}

/// Starts a server for each of two command lines.
fn start_servers(
    etcd: &Program,
    paths: [&Path; 2],
    unused_address: &UnusedAddress,
) -> ([Server; 2], [TestedProgram; 2]) {
    let options = || Options::without_sync().flag("--bcrypt-cost=4");
    let mut servers = [(), ()].map(|()| Server::prepare(etcd, options()));
    // With equal peer URLs, both clusters and members have the same ids.
    let url = servers[0].peer_url();
    for server in &mut servers {
        server.set_advertised_peer_url(url.clone());
        server.restart();
    }
    let ids = servers.each_ref().map(program::ids);
    assert_eq!(ids[0], ids[1], "the clusters and members of both servers must have equal ids");
    let programs = [0, 1].map(|side| {
        let mut program = TestedProgram::new(paths[side], &servers[side], unused_address);
        program.set_stable_ids(&ids[0]);
        program
    });
    (servers, programs)
}

fn lines() -> Vec<&'static str> {
    LINES.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect()
}

/// Returns all commands of the current etcdctl that run a function, each with its name and flags.
fn all_commands(path: &str, command: &'static Command) -> Vec<(String, Vec<&'static Flag>)> {
    let mut found = Vec::new();
    if command.is_runnable() {
        let flags = command.flags.iter().filter(|flag| !flag.is_removed_from_etcd);
        found.push((path.to_owned(), flags.collect()));
    }
    let is_current =
        |command: &Command| !command.is_only_in_quorate && !command.is_removed_from_etcd;
    for subcommand in command.commands.iter().filter(|command| is_current(command)) {
        let shared = command.flags.iter().filter(|flag| flag.is_shared && !path.is_empty());
        let path = format!("{path} {}", subcommand.name).trim().to_owned();
        for (path, mut flags) in all_commands(&path, subcommand) {
            flags.extend(shared.clone());
            found.push((path, flags));
        }
    }
    found
}

/// Returns command lines with an invalid value for the type of the flag.
fn invalid_values(path: &str, flag: &Flag) -> Vec<Case> {
    let name = flag.name;
    let value = match flag.kind {
        Kind::Text => return vec![Case::parse(&format!("{path} --{name}"))],
        Kind::Switch | Kind::OptionalText => {
            return vec![Case::parse(&format!("{path} --{name}=maybe"))];
        }
        Kind::Int | Kind::Uint => "1x",
        Kind::Duration => "5",
        Kind::List => "a\"",
    };
    vec![Case::parse(&format!("{path} --{name} {value}"))]
}

/// Runs a case with both programs at the same time.
fn run_with_both(
    case: &Case,
    quorate: &mut TestedProgram,
    reference: &mut TestedProgram,
) -> (CommandResult, CommandResult) {
    std::thread::scope(|scope| {
        let reference = scope.spawn(|| reference.run(case));
        let quorate = quorate.run(case);
        (quorate, reference.join().expect("the thread does not panic"))
    })
}

/// The results of all cases.
#[derive(Default)]
struct Comparison {
    /// The number of cases.
    count: usize,
    errors: Vec<String>,
    /// The lines of [`DIFFERENT`] that ran.
    listed: BTreeSet<&'static str>,
}

impl Comparison {
    fn compare(&mut self, case: &Case, quorate: &CommandResult, reference: &CommandResult) {
        self.count += 1;
        let listed = DIFFERENT.iter().find(|(line, _)| *line == case.line);
        if let Some((line, _)) = listed {
            self.listed.insert(line);
            if quorate == reference {
                self.errors
                    .push(format!("$ {line}\nhas equal results, but is listed in DIFFERENT"));
            }
        } else if quorate != reference {
            self.errors
                .push(format!("$ {}\nquorate: {quorate:?}\netcdctl: {reference:?}", case.line));
        }
    }
}

#[test]
fn output_equals_etcdctl() {
    let start = Instant::now();
    let Some((etcdctl, etcd)) = real_etcdctl() else {
        return;
    };
    let quorate = Path::new(env!("CARGO_BIN_EXE_quorate-commands"));
    let unused_address = UnusedAddress::new();
    let (_servers, [mut quorate, mut reference]) =
        start_servers(&etcd, [quorate, &etcdctl], &unused_address);

    let mut comparison = Comparison::default();
    for case in lines().iter().flat_map(|line| Case::parse_all(line)) {
        let (quorate, reference) = run_with_both(&case, &mut quorate, &mut reference);
        comparison.compare(&case, &quorate, &reference);
    }
    // Invalid command lines send no request, so they can run concurrently.
    let all =
        all_commands("", &ROOT).into_iter().chain([("get a".to_owned(), GLOBAL.iter().collect())]);
    let invalid: Vec<Case> = all
        .flat_map(|(path, flags)| {
            let invalid =
                flags.iter().flat_map(|flag| invalid_values(&path, flag)).collect::<Vec<_>>();
            invalid.into_iter().chain([Case::parse(&format!("{path} --nothing"))])
        })
        .collect();
    std::thread::scope(|scope| {
        let halves = invalid.chunks(invalid.len().div_ceil(2));
        let halves = halves.map(|half| {
            let (mut quorate, mut reference) = (quorate.clone(), reference.clone());
            scope.spawn(move || {
                half.iter()
                    .map(|case| (case, quorate.run(case), reference.run(case)))
                    .collect::<Vec<_>>()
            })
        });
        for half in halves.collect::<Vec<_>>() {
            for (case, quorate, reference) in half.join().expect("the thread does not panic") {
                comparison.compare(case, &quorate, &reference);
            }
        }
    });
    let Comparison { count, errors, listed } = comparison;
    let duration = start.elapsed();
    figures::note(
        "commands",
        format!("{count} lines, {} listed as different, in {duration:.1?}", listed.len()),
    );
    assert!(errors.is_empty(), "{} of {count} differ:\n{}", errors.len(), errors.join("\n\n"));
    let unused: Vec<_> = DIFFERENT.iter().filter(|(line, _)| !listed.contains(line)).collect();
    assert!(unused.is_empty(), "DIFFERENT contains lines that are not in LINES: {unused:?}");
}

#[test]
fn each_command_and_flag_is_in_the_list() {
    let lines: Vec<Case> = lines().iter().flat_map(|line| Case::parse_all(line)).collect();
    let mut missing = Vec::new();
    for (path, flags) in all_commands("", &ROOT) {
        let cases: Vec<&Case> = lines
            .iter()
            .filter(|case| format!("{} ", case.arguments.join(" ")).contains(&format!("{path} ")))
            .collect();
        if cases.is_empty() {
            missing.push(path.clone());
        }
        for flag in flags {
            let sets_flag = |case: &&Case| case.has_flag(flag);
            // `invalid_values` shows that `etcdctl` does not know the flags of Quorate.
            if !flag.is_only_in_quorate && !cases.iter().any(sets_flag) {
                missing.push(format!("{path} --{}", flag.name));
            }
        }
    }
    for flag in GLOBAL {
        if !lines.iter().any(|case| case.has_flag(flag)) {
            missing.push(format!("--{}", flag.name));
        }
    }
    assert!(missing.is_empty(), "LINES has no command line with: {missing:#?}");
}
