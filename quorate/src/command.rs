//! Sub-commands, such as those for the files of a stopped server. As in etcd, the program starts the server if the
//! command line is empty or starts with a flag.

use crate::files::run_and_capture_output;
use crate::{check, demo, export, files, print, restore, version};
use ctl::{Command, Program};
use proxy::PROXY;
use serve::config;
use serve::log::{self, Format, Settings, Severity};
use std::ffi::OsString;
use std::process::ExitCode;

/// The sub-commands for the files of stopped servers. Those for proxies are in [`PROXY`].
const OFFLINE: Program = Program { name: "quorate", etcd_name: "etcd", root: &ROOT };

static ROOT: Command = Command::group(
    "",
    "Works on the files of stopped servers.",
    &[&ctl::backups::BACKUP, &demo::DEMO, &export::EXPORT, &files::FILES, &restore::RESTORE],
);

/// Runs the sub-command that follows the program's name in `args`. Returns `None` if there is no such sub-command.
pub fn run(mut args: impl Iterator<Item = OsString>) -> Option<ExitCode> {
    let command = args.nth(1)?;
    let belongs_to = |program: Program| names(program).any(|name| command == name);
    if command == "version" {
        return Some(print(&version()));
    }
    if command == "help" {
        return Some(print(&help_for(args)));
    }
    // Show only warnings, in a format for users, if the command prints its own messages.
    let warnings =
        Settings { level: Severity::Warn, format: Format::Console, ..Settings::default() };
    if command == "check" {
        log::configure(&warnings).expect("standard error is open");
        return Some(check::run(args));
    }
    let (program, settings) = if belongs_to(PROXY) {
        log::use_queues();
        // The proxy runs until it is stopped, and its log is its only output. So show info lines on a terminal too.
        (PROXY, Settings { is_verbose: true, ..Settings::default() })
    } else if belongs_to(OFFLINE) {
        (OFFLINE, warnings)
    } else {
        return None;
    };
    log::configure(&settings).expect("standard error is open");
    // `Program::main` does not need `args`, because it reads the arguments of the process again.
    Some(program.main())
}

/// Returns the help of the sub-command that `words` name. Returns the server's help if it is missing or unknown.
fn help_for(words: impl Iterator<Item = OsString>) -> String {
    let words = Vec::from_iter(words.map(|word| word.to_string_lossy().into_owned()));
    let command = words.first().map_or("", String::as_str);
    if command == "check" {
        return check::HELP.to_owned();
    }
    // Only names of commands are passed on: after `--`, the flag would be an argument, and the command would run.
    let names_only = words.iter().map(String::as_str).take_while(|word| !word.starts_with('-'));
    let line = Vec::from_iter(names_only.chain(["--help"]));
    let help = |program| run_and_capture_output(program, "quorate", &line).ok();
    let program =
        [OFFLINE, PROXY].into_iter().find(|program| names(*program).any(|name| name == command));
    program.and_then(help).unwrap_or_else(config::help)
}

/// Returns the names of a program's commands.
fn names(program: Program) -> impl Iterator<Item = &'static str> {
    program.root.commands.iter().map(|command| command.name)
}

/// Returns a suggestion for a mistyped command, or `None` if no command has a similar name.
pub fn hint(word: &str) -> Option<String> {
    if let Some(tool) = [ctl::QUORATECTL, utl::QUORATEUTL]
        .into_iter()
        .find(|tool| names(*tool).any(|name| name == word))
    {
        return Some(format!(
            "did you mean {0} {word}? `ln -s quorate {0}` creates that program",
            tool.name
        ));
    }
    let names = names(OFFLINE).chain(names(PROXY)).chain(["check", "help", "version"]);
    config::nearest(word, names).map(|name| format!("did you mean quorate {name}?"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_is_that_of_the_named_command() {
        let first_line = |line: &str| {
            help_for(line.split(' ').map(OsString::from)).lines().next().map(str::to_owned)
        };
        assert!(
            first_line("export").is_some_and(|line| line.starts_with("Creates a data directory"))
        );
        assert!(first_line("gateway").is_some_and(|line| line.starts_with("Forwards connections")));
        assert_ne!(first_line("gateway start"), first_line("gateway"));
        assert_eq!(first_line("").as_deref(), Some("Usage:"));
        assert_eq!(hint("exprt").as_deref(), Some("did you mean quorate export?"));
        assert_eq!(hint("run"), None);
    }

    #[test]
    fn an_export_needs_two_directories() {
        let error = run_and_capture_output(OFFLINE, "quorate", &["export", "a"])
            .expect_err("the second directory is missing");
        assert!(error.to_string().contains("export requires two arguments"), "{error}");
    }

    #[test]
    fn a_restore_requires_bump_revision_and_mark_compacted_together() {
        for flag in ["--bump-revision=3", "--mark-compacted"] {
            let error = run_and_capture_output(OFFLINE, "quorate", &["restore", "backup.db", flag]);
            let error = error.expect_err("the other flag is missing").to_string();
            assert!(
                error.contains("--bump-revision and --mark-compacted must be set together"),
                "{error}"
            );
        }
    }

    #[test]
    fn an_empty_flag_is_rejected() {
        // `--mark-compacted=false` has no effect. It only gives all rows the same length.
        for words in [
            ["export", "a", "b", "--to-version", ""],
            ["export", "a", "b", "--wal-dir", ""],
            ["restore", "a", "--mark-compacted=false", "--data-dir", ""],
            ["restore", "a", "--mark-compacted=false", "--wal-dir", ""],
        ] {
            let error = run_and_capture_output(OFFLINE, "quorate", &words)
                .expect_err("the value is rejected")
                .to_string();
            assert!(error.contains(&format!("the value of {} is empty", words[3])), "{error}");
        }
    }
}
