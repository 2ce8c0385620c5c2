//! Tests of the help pages.

use crate::table::{GLOBAL, ROOT};
use cli::Command;
use cli::help::{options, page};

/// Returns the path of every command and group, including the root.
fn all() -> Vec<Vec<&'static Command>> {
    let mut all = vec![vec![&ROOT]];
    let mut at = 0;
    while let Some(path) = all.get(at).cloned() {
        let commands = path.last().expect("a path is not empty").commands;
        all.extend(commands.iter().map(|command| [&path[..], &[command]].concat()));
        at += 1;
    }
    all
}

#[test]
fn help_pages_list_all_flags_and_commands() {
    for path in all() {
        let page = page("quoratectl", &path);
        let command = path.last().expect("a path is not empty");
        for flag in command.flags.iter().filter(|_| path.len() > 1) {
            assert!(page.contains(&format!("--{}", flag.name)), "{}\n{page}", flag.name);
        }
        for subcommand in command.commands {
            assert!(
                page.contains(&format!("  {} ", subcommand.name)),
                "{}\n{page}",
                subcommand.name
            );
        }
        for example in command.examples {
            assert!(example.contains(" # "), "the example has no explanation: {example}");
        }
        assert!(page.lines().all(|line| line.len() <= 120), "{page}");
    }
    let page = options(&ROOT);
    assert!(GLOBAL.iter().all(|flag| page.contains(&format!("--{}", flag.name))));
}
