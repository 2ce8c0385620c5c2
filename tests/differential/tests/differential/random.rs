//! Compares the server under test with the real etcd by random programs.
//!
//! Half of the programs have users, or all if `QUORATE_DIFF_USERS` is set. `QUORATE_DIFF_SEED` is the first seed (1).
//! `QUORATE_DIFF_REPLAY` is the path of a file with a program from an earlier report, which is run instead.

use crate::with_unchecked_watches;
use api::version::VERSION;
use process::{Options, Program, Server, subject};
use quorate_differential::generator::{generate, with_users};
use quorate_differential::older::Changes;
use quorate_differential::shrink::shrink;
use quorate_differential::{Difference, Pair, Step, Tally, text};
use std::fmt::Write;
use std::time::{Duration, Instant};
use testkit::figures;

/// Number of steps in a program.
const PROGRAM_STEPS: usize = 500;

/// Number of pairs of servers that run at the same time with different programs, because much of the time is spent on
/// waiting for responses.
const PAIRS: u64 = 2;

/// Maximum number of attempts to reduce a program. Each starts two servers.
const SHRINK_ATTEMPTS: usize = 250;

/// Two running servers.
struct Servers {
    reference: Server,
    subject: Server,
}

impl Servers {
    fn start(reference: &Program, subject: &Program) -> Self {
        let flags = ["--bcrypt-cost=4", "--quota-backend-bytes=8589934592"];
        let options = || flags.into_iter().fold(Options::without_sync(), Options::flag);
        Self {
            reference: Server::start(reference, options()),
            subject: Server::start(subject, with_unchecked_watches(subject, options())),
        }
    }

    async fn pair(&self) -> Pair {
        Pair::connect(self.reference.channel(), self.subject.channel()).await
    }
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("the runtime can be created")
}

/// Runs a program on new servers, and returns the first difference.
fn run_on_new_servers(
    reference: &Program,
    subject: &Program,
    program: &[Step],
) -> Option<Difference> {
    let servers = Servers::start(reference, subject);
    let mut difference = runtime().block_on(async {
        let mut pair = servers.pair().await;
        pair.run(program, &mut Tally::default()).await.err()
    })?;
    for server in [&servers.reference, &servers.subject] {
        if !difference.kind.ends_with("lost") || !server.exits_within(Duration::from_secs(2)) {
            continue;
        }
        difference.fields += &fatal_log_lines(server);
    }
    Some(difference)
}

/// Returns the messages of a panic from a server's log.
fn fatal_log_lines(server: &Server) -> String {
    let log = server.log();
    let is_fatal = |line: &&str| line.starts_with("panic:") || line.contains(r#""level":"fatal""#);
    let panics =
        log.lines().filter(is_fatal).map(|line| line.chars().take(400).collect::<String>());
    panics.take(2).map(|line| format!("{}: {line}\n", server.program().name)).collect()
}

/// Returns the smallest program found that shows the same kind of difference.
fn reduce(
    reference: &Program,
    subject: &Program,
    programs: Vec<Vec<Step>>,
    difference: &Difference,
) -> Vec<Step> {
    let shows_difference = |program: &[Step]| {
        run_on_new_servers(reference, subject, program)
            .is_some_and(|other| other.kind == difference.kind)
    };
    // Usually the last program is enough. If not, prepend more and more of the previous ones.
    let mut previous = 1;
    let program = loop {
        let program = programs[programs.len() - previous..].concat();
        if previous == programs.len() || shows_difference(&program) {
            break program;
        }
        previous = (previous * 4).min(programs.len());
    };
    shrink(program, SHRINK_ATTEMPTS, shows_difference)
}

fn report(
    seed: u64,
    reference: &Program,
    subject: &Program,
    programs: Vec<Vec<Step>>,
    difference: &Difference,
) -> String {
    let program = reduce(reference, subject, programs, difference);
    let difference_again = run_on_new_servers(reference, subject, &program);
    let mut report_text =
        format!("{} and {} differ, seed {seed}\n{difference}\n", reference.name, subject.name);
    let steps = program.len();
    writeln!(
        report_text,
        "smallest program, {steps} steps; to run the program, save it and set QUORATE_DIFF_REPLAY=<file>:"
    )
    .expect("writing to a string succeeds");
    report_text += &text::write(&program);
    match difference_again {
        Some(difference) => writeln!(report_text, "on new servers: {difference}")
            .expect("writing to a string succeeds"),
        None => report_text += "the program does not show the difference on new servers\n",
    }
    report_text
}

/// Runs programs with at least `ops` steps in total. Their seeds are `seed` and every [`PAIRS`]th number after it.
fn run(reference: &Program, subject: &Program, seed: u64, ops: u64) -> Result<Tally, String> {
    let servers = Servers::start(reference, subject);
    let mut tally = Tally::default();
    let mut programs = Vec::new();
    let difference = runtime().block_on(async {
        let mut pair = servers.pair().await;
        let mut program_seed = seed;
        while tally.total() < ops {
            // Alternate between programs with and without users.
            let has_users =
                program_seed / PAIRS % 2 == 1 || std::env::var_os("QUORATE_DIFF_USERS").is_some();
            let program = match has_users {
                true => with_users(program_seed, PROGRAM_STEPS),
                false => generate(program_seed, PROGRAM_STEPS),
            };
            programs.push(program);
            let program = programs.last().expect("a program was added");
            if let Err(difference) = pair.run(program, &mut tally).await {
                return Some((program_seed, difference));
            }
            program_seed += PAIRS;
        }
        None
    });
    let Some((seed, difference)) = difference else { return Ok(tally) };
    programs.last_mut().expect("a program has run").truncate(difference.step + 1);
    drop(servers);
    Err(report(seed, reference, subject, programs, &difference))
}

fn number(variable: &str, default: u64) -> u64 {
    let set = std::env::var(variable).ok();
    set.map_or(default, |text| text.parse().unwrap_or_else(|e| panic!("{variable}: {e}")))
}

#[test]
fn random_programs_have_equal_responses() {
    let Some(reference) = Program::current_etcd() else { return };
    let subject = subject();
    if let Some(file) = std::env::var_os("QUORATE_DIFF_REPLAY") {
        let program = text::read(&std::fs::read_to_string(file).unwrap()).unwrap();
        let result = run_on_new_servers(&reference, &subject, &program);
        assert!(result.is_none(), "{}", result.unwrap());
        return;
    }
    let seed = number("QUORATE_DIFF_SEED", 1);
    let ops: u64 = testkit::scale::size(8000, 100_000, 2_000_000);
    let started = Instant::now();
    let mut tally = Tally::default();
    std::thread::scope(|scope| {
        let (reference, subject) = (&reference, &subject);
        let run_pair = |pair| move || run(reference, subject, seed + pair, ops / PAIRS);
        let running: Vec<_> = (0..PAIRS).map(|pair| scope.spawn(run_pair(pair))).collect();
        for pair in running {
            let result = pair.join().expect("the thread does not panic");
            tally.add(result.unwrap_or_else(|report_text| panic!("{report_text}")));
        }
    });
    // Shorter runs may have too few revisions for a comparison of hashes.
    if ops >= 20_000 {
        assert!(tally.events > 0 && tally.hashes > 0, "no event or hash was compared: {tally}");
    }
    let (subject_name, reference_name) = (&subject.name, &reference.name);
    let seconds = started.elapsed().as_secs();
    figures::note(
        "differential",
        format!("{subject_name} and {reference_name}, {seconds} s: {tally}"),
    );
}

/// The programs have no users, because `rights` compares the permissions of these releases.
#[test]
fn random_programs_differ_from_older_releases_only_as_listed() {
    let first = number("QUORATE_DIFF_SEED", 1);
    let seeds = first..first + testkit::scale::size::<u64>(2, 20, 400);
    for changes in Changes::of_all_releases() {
        let servers = Servers::start(&changes.etcd, &subject());
        runtime().block_on(async {
            let mut pair = servers.pair().await;
            let mut tally = Tally::default();
            for step in seeds.clone().flat_map(|seed| generate(seed, PROGRAM_STEPS)) {
                let request = format!("{step:?}");
                if !changes.omits(&request)
                    && let Err(Difference { kind, fields, .. }) =
                        pair.run(&[step], &mut tally).await
                {
                    let fields = Vec::from_iter(fields.split_whitespace()).join(" ");
                    let text = format!("{kind}: {fields}; {request}");
                    assert!(changes.accepts(&text), "{}: {text:.4000}", changes.etcd.name);
                }
            }
        });
    }
}

/// Compares two releases of etcd that differ, to show that the test finds differences.
#[test]
fn a_known_difference_is_found_and_reduced() {
    let (Some(reference), Some(other)) = (Program::current_etcd(), Program::etcd("3.5.1")) else {
        return;
    };
    let report_text = run(&reference, &other, 1, 50_000).expect_err("3.5.1 has no RangeStream");
    println!("{report_text}");
    let is_step = |line: &&str| !line.starts_with(['-', '+', ' ']) && text::read(line).is_ok();
    let program =
        report_text.split("<file>:").nth(1).expect("the report contains a program").lines();
    let steps = program.filter(|line| !line.is_empty()).take_while(is_step).count();
    assert!(
        (1..=5).contains(&steps),
        "the program should have at most 5 steps, not {steps}:\n{report_text}"
    );
    figures::note(
        "differential-finds",
        format!("3.5.1 and {VERSION} differ in a program with {steps} steps"),
    );
}
