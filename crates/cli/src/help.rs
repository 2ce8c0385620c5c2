//! Generates the help pages from the table of commands.
//!
//! In this file, `program` is the name under which the program was started, and a `path` lists the commands from the
//! root (`path[0]`) to the command that the page describes. The flags of the root are the global flags.

use crate::command::{Call, Command, accepted_flags, exists_in, full_name};
use crate::exit::Exit;
use crate::flag::{Flag, Kind};
use crate::parse::{find_command, subcommands};
use std::fmt::Write as _;

/// The text that tells where the manual is, for the root command of a program.
pub const MANUAL: &str = "The manual starts at share/doc/quorate/README.md in the installation, which is /usr for the\n\
    Debian package. Messages cite its page tls.md as docs/tls.md.";

/// The command `help`, for the root of a program.
pub static HELP: Command =
    Command::leaf(help, "help", "[command]", "Prints the help page of a command");

/// Prints the help page of the command that the arguments name. Compat: for an unknown command, prints the usage to standard
/// error, and still succeeds.
fn help(call: &mut Call) -> Result<(), Exit> {
    let root = call.path[0];
    if let Ok((path, _)) = find_command(call.program, root, &call.args) {
        return call.io.print(page(call.program, &path));
    }
    let topics: Vec<String> =
        call.args.iter().map(|word| format!("`{}`", String::from_utf8_lossy(word))).collect();
    call.io.print_error(&format!("Unknown help topic [{}]", topics.join(" ")));
    call.io.print_error(&usage(call.program, &[root]));
    Ok(())
}

fn push(page: &mut String, text: std::fmt::Arguments<'_>) {
    page.write_fmt(text).expect("writing to a string does not fail");
}

/// Returns the help page of a command or a group.
pub fn page(program: &str, path: &[&'static Command]) -> String {
    let command = path[path.len() - 1];
    let mut page = format!("{}\n", command.about);
    if !command.details.is_empty() {
        push(&mut page, format_args!("\n{}\n", command.details));
    }
    push(&mut page, format_args!("\n{}", usage(program, path)));
    if !command.examples.is_empty() {
        page.push_str("\nExamples:\n");
    }
    for example in command.examples {
        let (line, why) = example.split_once(" # ").unwrap_or((example, ""));
        push(&mut page, format_args!("  {program} {line}\n      {why}\n"));
    }
    // Several programs use this module. One without the command `options` lists its global flags on every page.
    if path[0].commands.iter().any(|command| command.name == "options") {
        let options = format!("`{program} options`");
        push(&mut page, format_args!("\n{options} lists the flags that all commands accept.\n"));
    } else if !path[0].flags.is_empty() {
        page.push_str("\nAll commands accept these flags:\n");
        push_flags(&mut page, &path[0].flags.iter().collect::<Vec<_>>());
    }
    // The examples of `completion` contain the placeholder `PROGRAM`.
    page.replace("PROGRAM", program)
}

/// Returns the usage of a command: its synopsis, its subcommands, and its flags other than the global ones. For the
/// root, the subcommands are grouped by topic.
pub fn usage(program: &str, path: &[&'static Command]) -> String {
    let command = path[path.len() - 1];
    let synopsis = match (command.is_runnable(), command.synopsis) {
        (false, _) => " <command>".to_owned(),
        (true, "") => String::new(),
        (true, synopsis) => format!(" {synopsis}"),
    };
    let mut page = format!("Usage:\n  {}{synopsis} [flags]\n", full_name(program, path));
    if path.len() == 1 {
        for (topic, names) in command.topics {
            push(&mut page, format_args!("\n{topic}:\n"));
            let all =
                names.iter().filter_map(|name| command.commands.iter().find(|c| c.name == *name));
            list(&mut page, all.copied());
        }
        // Under the name of one of etcd's programs, `subcommands` omits Quorate's extensions, so this list is empty.
        let extensions = subcommands(program, command).filter(|command| command.is_only_in_quorate);
        if extensions.clone().next().is_some() {
            let etcd_program = program.replace("quorate", "etcd");
            push(&mut page, format_args!("\nCommands that {etcd_program} does not have:\n"));
            list(&mut page, extensions);
        }
        return page;
    }
    if !command.commands.is_empty() {
        page.push_str("\nCommands:\n");
        list(&mut page, subcommands(program, command));
    }
    let command_flags = accepted_flags(path)
        .filter(|flag| !path[0].flags.iter().any(|global| global.name == flag.name));
    let command_flags: Vec<&Flag> = command_flags.filter(|flag| exists_in(program, flag)).collect();
    if !command_flags.is_empty() {
        page.push_str("\nFlags:\n");
        push_flags(&mut page, &command_flags);
    }
    page
}

fn list(page: &mut String, commands: impl Iterator<Item = &'static Command>) {
    for command in commands {
        push(page, format_args!("  {:<18} {}\n", command.name, command.about));
    }
}

/// Writes one line for each flag. The line includes the default, unless that is empty, 0 or false.
fn push_flags(page: &mut String, flags: &[&Flag]) {
    let left_column = |flag: &Flag| {
        let short = flag.short.map_or("    ".to_owned(), |letter| format!("-{letter}, "));
        let value = match flag.kind {
            Kind::Switch | Kind::OptionalText => "",
            Kind::Text => " <text>",
            Kind::Int | Kind::Uint => " <number>",
            Kind::Duration => " <duration>",
            Kind::List => " <list>",
        };
        format!("{short}--{}{value}", flag.name)
    };
    let width = flags.iter().map(|flag| left_column(flag).len()).max().unwrap_or_default();
    for flag in flags {
        let default = match flag.default {
            "" | "0" | "false" => String::new(),
            default => format!(" (default {default})"),
        };
        push(page, format_args!("  {:<width$}  {}{default}\n", left_column(flag), flag.about));
    }
}

/// Returns the page with the flags that all commands accept.
pub fn options(root: &'static Command) -> String {
    let mut page = "All commands accept these flags:\n\n".to_owned();
    let mut sorted: Vec<&Flag> = root.flags.iter().collect();
    sorted.sort_by_key(|flag| flag.name);
    push_flags(&mut page, &sorted);
    page.push_str(
        "\nAn environment variable can set each of these flags: ETCDCTL_WRITE_OUT=json means --write-out=json.\n",
    );
    page
}
