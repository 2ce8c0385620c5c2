//! Tests of the parser. `tests/commands` compares it with the real etcdctl.

use crate::table::ROOT;
use cli::command::{Command, Word, accepted_flags, full_name};
use cli::flag::{Flags, Value};
use cli::parse::{Parsed, parse};

fn words(line: &str) -> Vec<Word> {
    line.split(' ').filter(|word| !word.is_empty()).map(|word| word.as_bytes().to_vec()).collect()
}

fn parsed(line: &str) -> Parsed {
    parse("etcdctl", &ROOT, &words(line))
}

/// Returns the error message for an invalid command line.
fn error_text(line: &str) -> String {
    match parsed(line) {
        Parsed::UnknownCommand(text) | Parsed::InvalidArguments(_, text) => text,
        other => panic!("{line}: {other:?}"),
    }
}

#[test]
fn flags_are_accepted_before_and_after_the_command() {
    for line in [
        "get a -w json --limit 5",
        "--write-out=json get --limit=5 a",
        // `ge` is an abbreviation of `get`.
        "-wjson ge a --limit 0x5",
        "-w=json get --limit 5 -- a",
    ] {
        let Parsed::Run(found) = parsed(line) else { panic!("{line}") };
        assert_eq!(full_name("etcdctl", &found.path), "etcdctl get", "{line}");
        assert_eq!(found.args, words("a"), "{line}");
        assert_eq!(found.flags.value("limit"), &Value::Int(5), "{line}");
        assert_eq!(found.flags.value("write-out"), &Value::Text("json".into()), "{line}");
        assert!(found.flags.is_set("limit") && !found.flags.is_set("rev"));
    }
    // The values of a repeated list flag are joined.
    let Parsed::Run(found) = parsed("get a --endpoints a,b --endpoints c") else {
        panic!("the command line is rejected")
    };
    let endpoints = ["a", "b", "c"].map(str::to_owned).into();
    assert_eq!(found.flags.value("endpoints"), &Value::List(endpoints));
    // After `--`, `-c` is an argument. So there are four arguments, and only `name` is before the `--`.
    let Parsed::Run(found) = parsed("lock name -- sh -c x") else {
        panic!("the command line is rejected")
    };
    assert_eq!((found.args.len(), found.args_before_dash), (4, Some(1)));
}

#[test]
fn removed_commands_make_no_abbreviation_ambiguous() {
    for (program, line, want) in [
        ("etcdctl", "snapshot s a", "etcdctl snapshot save"),
        ("etcdctl", "snapshot st a", "etcdctl snapshot status"),
        ("etcdctl", "snapshot r a", "etcdctl snapshot restore"),
        ("quoratectl", "snapshot r a", "quoratectl snapshot rotate"),
    ] {
        let Parsed::Run(found) = parse(program, &ROOT, &words(line)) else { panic!("{line}") };
        assert_eq!(full_name(program, &found.path), want);
    }
}

#[test]
fn the_value_of_a_flag_can_contain_equals_signs() {
    let Parsed::Run(found) = parsed("get a --user=a=b --password=abc=") else {
        panic!("the command line is rejected")
    };
    assert_eq!(found.flags.value("user"), &Value::Text("a=b".into()));
    assert_eq!(found.flags.value("password"), &Value::Text("abc=".into()));
}

#[test]
fn help_pages_are_shown_for_help_flags_and_groups() {
    // `user nothing` is an unknown command of a group, for which etcdctl shows the group's help page.
    for line in ["get -h", "get -h=true", "get a --help", "user", "user nothing", "--help", ""] {
        assert!(matches!(parsed(line), Parsed::Help(_)), "{line}");
    }
}

#[test]
fn invalid_arguments_are_rejected() {
    let check = |line, want: &str| assert_eq!(error_text(line), want, "{line}");
    check("get a --bogus", "unknown flag: --bogus");
    check("get -x", "unknown shorthand flag: 'x' in -x");
    check("get a --limit", "flag needs an argument: --limit");
    check("get a -w", "flag needs an argument: 'w' in -w");
    check("get a ---x", "bad flag syntax: ---x");
    let error = "invalid argument \"x\" for \"-h, --help\" flag: strconv.ParseBool: parsing \"x\": invalid syntax";
    check("get a -h=x", error);
    // For the long form, the parser omits the short name from the message.
    check("get a --help=x", &error.replace("-h, ", ""));
    check("foo bar", "unknown command \"foo\" for \"etcdctl\"");
    check("gett a", "unknown command \"gett\" for \"etcdctl\"\n\nDid you mean this?\n\tget\n");
    check(
        "get a --prefix=maybe",
        "invalid argument \"maybe\" for \"--prefix\" flag: strconv.ParseBool: parsing \"maybe\": \
         invalid syntax",
    );
}

#[test]
fn the_flags_of_each_command_have_unique_names_and_valid_defaults() {
    fn walk(path: &mut Vec<&'static Command>) {
        let mut seen = std::collections::BTreeSet::new();
        for flag in accepted_flags(path) {
            assert!(seen.insert(flag.name.to_owned()), "{path:?}: {}", flag.name);
            assert!(flag.short.is_none_or(|short| seen.insert(short.to_string())), "{}", flag.name);
        }
        // `Flags::new` parses the default of each flag, and panics if it is invalid.
        assert_eq!(Flags::new(accepted_flags(path)).values().count(), accepted_flags(path).count());
        for command in path.last().expect("the path starts with the root command").commands {
            path.push(command);
            walk(path);
            path.pop();
        }
    }
    walk(&mut vec![&ROOT]);
}
