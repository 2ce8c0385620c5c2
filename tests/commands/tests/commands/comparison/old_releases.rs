//! Compares Quorate's command line with etcdctl 3.4 and 3.5, for which most scripts were written. Exit codes and standard
//! output must be equal, unless the difference is listed here and in `docs/quoratectl.md`. Error messages and the borders
//! of tables are not compared. `files.rs` compares the commands that etcdctl has removed since.

use super::cases::{Case, DIFFERENT};
use super::program::{CommandResult, UnusedAddress};
use super::{lines, real_etcdctl, start_servers};
use ctl::Command;
use ctl::table::{GLOBAL, ROOT};
use process::Program;
use std::collections::BTreeSet;
use std::path::Path;
use testkit::figures;

const V3_4: &str = "3.4.23";
const V3_5: &str = "3.5.1";
const BOTH: &[&str] = &[V3_4, V3_5];

/// Lines whose output differs: the releases, a part of the line, and the change. The exit codes must still be equal.
const OTHER_OUTPUT: &[(&[&str], &str, &str)] = &[
    (BOTH, "version", "the version is higher"),
    (BOTH, "--hex -w fields", "ids are hexadecimal"),
    (BOTH, "endpoint hashkv", "the revision of the hash is added"),
    (
        BOTH,
        "endpoint status",
        "columns and fields are added, and JSON without a response is `null`",
    ),
    (BOTH, "watch w --rev 2 -w json", "`CancelReason` is added"),
    (BOTH, "watch zz -w json", "`CancelReason` is added"),
    (BOTH, "member list -w fields", "a revision of 0 is omitted"),
    (BOTH, "member list --hex -w json", "3.4 ignores --hex, and 3.5.1 writes `clientURLS`"),
    (BOTH, "--learner", "the first line has \"as learner\""),
    (BOTH, "defrag", "the duration is added"),
    (BOTH, "snapshot save", "a line with the version of the server is added"),
    (BOTH, "role get root", "the empty prefix is omitted"),
    (&[V3_4], "endpoint health", "3.4 reports healthy members on standard error"),
    (&[V3_4], "-w json <<<", "Debian's build writes `ResponsePut` for `response_put`"),
];

/// Lines whose exit code differs.
const OTHER_STATUS: &[(&[&str], &str, &str)] = &[
    (BOTH, "alarm disarm -w fields", "etcdctl panics without an alarm"),
    (&[V3_4], "-- sh -c", "`lock` of 3.4 exits with 1 instead of the code of its command"),
    (&[V3_4], "auth status", "3.4 lacks the command, and prints help"),
    (&[V3_4], "completion", "Debian's build prints help for a missing or unknown shell"),
];

/// Returns true if the old etcdctl lacks the command or one of its flags. No old script can contain such a line.
fn is_unknown(result: &CommandResult) -> bool {
    ["Error: unknown flag", "Error: unknown command"]
        .iter()
        .any(|text| result.errors.contains(text))
}

/// Returns the parts of an output that must be equal.
fn comparable(case: &Case, output: &str) -> Vec<String> {
    let is_border =
        |letter: char| "+-|".contains(letter) || ('\u{2500}'..='\u{257f}').contains(&letter);
    let mut parts: Vec<String> = if case.line.contains("-w table") {
        output
            .split(is_border)
            .map(str::trim)
            .filter(|cell| !cell.is_empty())
            .map(str::to_owned)
            .collect()
    } else {
        output.split(['\n', ',', '"', '[', ']']).map(str::to_owned).collect()
    };
    // Members are listed in the order of their ids, and the id of a new member depends on the time.
    if case.line.starts_with("member ") {
        parts.sort();
    }
    parts
}

fn compare_output(version: &str) {
    let (Some(old), Some((_, etcd))) = (Program::etcd(version), real_etcdctl()) else { return };
    let quorate = Path::new(env!("CARGO_BIN_EXE_quorate-commands"));
    let unused_address = UnusedAddress::new();
    let (_servers, [mut quorate, mut old]) =
        start_servers(&etcd, [quorate, &old.path.with_file_name("etcdctl")], &unused_address);
    let listed = |list: &'static [(&[&str], &str, &str)]| {
        list.iter()
            .filter(move |(versions, ..)| versions.contains(&version))
            .map(|(_, part, _)| *part)
    };
    let mut unused: BTreeSet<&str> = listed(OTHER_OUTPUT).chain(listed(OTHER_STATUS)).collect();
    let mut errors = Vec::new();
    let mut count = 0;
    for case in lines().iter().flat_map(|line| Case::parse_all(line)) {
        if DIFFERENT.iter().any(|(line, _)| *line == case.line) {
            continue;
        }
        let expected = old.run(&case);
        if is_unknown(&expected) {
            continue;
        }
        let result = quorate.run(&case);
        count += 1;
        let is_help = expected.output.contains("USAGE:");
        let list = if result.status != expected.status {
            OTHER_STATUS
        } else if !is_help
            && comparable(&case, &result.output) != comparable(&case, &expected.output)
        {
            OTHER_OUTPUT
        } else {
            continue;
        };
        let parts: Vec<&str> = listed(list).filter(|part| case.line.contains(part)).collect();
        if parts.is_empty() {
            errors.push(format!("$ {}\nquorate: {result:?}\netcdctl: {expected:?}", case.line));
        }
        unused.retain(|part| !parts.contains(part));
    }
    figures::note("commands", format!("{count} lines compared with etcdctl {version}"));
    assert!(errors.is_empty(), "{} of {count} differ:\n{}", errors.len(), errors.join("\n\n"));
    assert!(unused.is_empty(), "these differences are listed, but do not occur: {unused:?}");
}

#[test]
fn output_equals_etcdctl_3_4() {
    compare_output(V3_4);
}

#[test]
fn output_equals_etcdctl_3_5() {
    compare_output(V3_5);
}

/// Returns the lines in one section of a help page.
fn help_section(etcdctl: &Path, command: &str, heading: &str) -> Vec<String> {
    let mut help = std::process::Command::new(etcdctl);
    let page =
        help.args(command.split_whitespace()).arg("--help").output().expect("etcdctl starts");
    let page = String::from_utf8(page.stdout).expect("the page is UTF-8");
    let lines = page.lines().skip_while(|line| *line != heading).skip(1);
    lines.take_while(|line| !line.is_empty()).map(|line| line.trim().to_owned()).collect()
}

/// Returns the flags in the help page of an old etcdctl that Quorate's `command` lacks.
fn missing_flags(etcdctl: &Path, name: &str, command: &Command) -> Vec<String> {
    let flags = || command.flags.iter().chain(GLOBAL).filter(|flag| !flag.is_only_in_quorate);
    let exists = |word: &str| {
        ["-h", "--help"].contains(&word)
            || flags().any(|flag| word.strip_prefix("--") == Some(flag.name))
            || flags().filter_map(|flag| flag.short).any(|short| word == format!("-{short}"))
    };
    let lines = help_section(etcdctl, name, "OPTIONS:");
    let names = lines.iter().filter_map(|line| line.split(['=', '[']).next());
    let missing = names.flat_map(|names| names.split(", ")).filter(|word| !exists(word));
    missing.map(|word| format!("{name} {word}")).collect()
}

#[test]
fn old_commands_and_flags_exist() {
    // `migrate` converts the keys of the v2 API. The shell is an argument of `completion`, and not a subcommand.
    let shells = ["bash", "fish", "powershell", "zsh"].map(|shell| format!("completion {shell}"));
    for (version, expected) in
        [(V3_4, [&shells[..], &["migrate".to_owned()]].concat()), (V3_5, Vec::new())]
    {
        let Some(old) = Program::etcd(version) else { continue };
        let etcdctl = old.path.with_file_name("etcdctl");
        let mut missing = missing_flags(&etcdctl, "", &ROOT);
        let lines = help_section(&etcdctl, "", "COMMANDS:");
        assert!(lines.len() > 40, "{version}: {lines:?}");
        for name in lines.iter().filter_map(|line| line.split('\t').next()) {
            let command = name.split(' ').try_fold(&ROOT, |group, word| {
                group
                    .commands
                    .iter()
                    .copied()
                    .find(|command| command.name == word && !command.is_only_in_quorate)
            });
            match command {
                Some(command) => missing.extend(missing_flags(&etcdctl, name, command)),
                None => missing.push(name.to_owned()),
            }
        }
        assert_eq!(missing, expected, "{version}");
    }
}
