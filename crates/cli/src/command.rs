//! [`Command`] defines a command or a group of commands. [`Call`] is a running command with its arguments, flags and
//! output format, and is passed to the command's function.
//!
//! The commands of a program form a tree. A *command path* leads from the root through the groups to one command, as in
//! `quoratectl endpoint health`. The fields named `path` contain command paths.

use crate::exit::Exit;
use crate::flag::{Flag, Flags, Value};
use crate::io::Io;
use crate::output::{Format, Printable, TextOutput};
use std::path::PathBuf;
use std::time::Duration;

/// An argument of the command line. Keys and values can contain any bytes.
pub type Word = Vec<u8>;

/// Returns an argument as a file path. It need not be valid UTF-8.
#[must_use]
pub fn path(word: &[u8]) -> PathBuf {
    use std::os::unix::ffi::OsStrExt as _;
    PathBuf::from(std::ffi::OsStr::from_bytes(word))
}

/// A command, or a group of commands.
#[derive(Debug)]
pub struct Command {
    /// The name, without the names of the groups that contain the command.
    pub name: &'static str,
    /// The arguments, as in `<key> [range_end]`.
    pub synopsis: &'static str,
    /// A description in one line.
    pub about: &'static str,
    /// Further text for the help page.
    pub details: &'static str,
    /// A sentence that follows each error about the flags or the number of arguments, instead of a reference to the help.
    pub advice: &'static str,
    /// Examples in the form `arguments # purpose`, without the program's name.
    pub examples: &'static [&'static str],
    /// The command's own flags.
    pub flags: &'static [Flag],
    /// The commands of a group.
    pub commands: &'static [&'static Command],
    /// Whether exactly one argument is required. This is checked before the command runs.
    pub takes_one_argument: bool,
    /// The valid values of the first argument. An empty list permits any value.
    pub choices: &'static [&'static str],
    /// The function of the command, or `None` for a group.
    pub run: Option<Run>,
    /// Whether etcd's corresponding program lacks the command. Such a command is not available if this program runs
    /// under an etcd name, such as `etcdctl`.
    pub is_only_in_quorate: bool,
    /// Whether etcd's program has the command only up to 3.5.
    pub is_removed_from_etcd: bool,
    /// For the root: the headings of the program's main help page, and the names of the commands
    /// below each heading.
    pub topics: &'static [(&'static str, &'static [&'static str])],
}

/// The function that runs a command.
pub type Run = fn(&mut Call) -> Result<(), Exit>;

impl Command {
    /// Creates a command without a function.
    #[must_use]
    pub const fn new(name: &'static str, about: &'static str) -> Command {
        Command {
            name,
            synopsis: "",
            about,
            details: "",
            advice: "",
            examples: &[],
            flags: &[],
            commands: &[],
            takes_one_argument: false,
            choices: &[],
            run: None,
            is_only_in_quorate: false,
            is_removed_from_etcd: false,
            topics: &[],
        }
    }

    /// Creates a command that runs a function.
    #[must_use]
    pub const fn leaf(
        run: Run,
        name: &'static str,
        synopsis: &'static str,
        about: &'static str,
    ) -> Command {
        let mut command = Command::new(name, about);
        (command.run, command.synopsis) = (Some(run), synopsis);
        command
    }

    /// Creates a group of commands.
    #[must_use]
    pub const fn group(
        name: &'static str,
        about: &'static str,
        commands: &'static [&'static Command],
    ) -> Command {
        let mut command = Command::new(name, about);
        command.commands = commands;
        command
    }

    /// Sets the further text of the help page.
    #[must_use]
    pub const fn details(mut self, details: &'static str) -> Command {
        self.details = details;
        self
    }

    /// Sets the sentence that follows each error about the flags or the number of arguments.
    #[must_use]
    pub const fn advice(mut self, advice: &'static str) -> Command {
        self.advice = advice;
        self
    }

    /// Sets the examples.
    #[must_use]
    pub const fn examples(mut self, examples: &'static [&'static str]) -> Command {
        self.examples = examples;
        self
    }

    /// Sets the flags.
    #[must_use]
    pub const fn flags(mut self, flags: &'static [Flag]) -> Command {
        self.flags = flags;
        self
    }

    /// Requires exactly one argument.
    #[must_use]
    pub const fn takes_one_argument(mut self) -> Command {
        self.takes_one_argument = true;
        self
    }

    /// Sets the valid first arguments.
    #[must_use]
    pub const fn choices(mut self, choices: &'static [&'static str]) -> Command {
        self.choices = choices;
        self
    }

    /// Marks a command that etcd's program lacks.
    #[must_use]
    pub const fn only_in_quorate(mut self) -> Command {
        self.is_only_in_quorate = true;
        self
    }

    /// Marks a command that etcd's program has only up to 3.5.
    #[must_use]
    pub const fn removed_from_etcd(mut self) -> Command {
        self.is_removed_from_etcd = true;
        self
    }

    /// Returns true for a command that runs a function, and false for a group.
    #[must_use]
    pub fn is_runnable(&self) -> bool {
        self.run.is_some()
    }
}

/// Returns all flags that the last command of `command_path` accepts: its own, and those that the root and the groups
/// share with their subcommands.
pub fn accepted_flags(command_path: &[&'static Command]) -> impl Iterator<Item = &'static Flag> {
    let (last, groups) = command_path.split_last().expect("a path has a command");
    let shared = groups.iter().flat_map(|group| group.flags).filter(|flag| flag.is_shared);
    last.flags.iter().chain(shared).collect::<Vec<_>>().into_iter()
}

/// Returns false for a flag that the program does not have under this name.
pub(crate) fn exists_in(program: &str, flag: &Flag) -> bool {
    !flag.is_only_in_quorate || !is_etcd_program(program)
}

/// Returns the full name of a command, as in `quoratectl endpoint health`.
pub fn full_name(program: &str, command_path: &[&'static Command]) -> String {
    let names = command_path.iter().skip(1).map(|command| command.name);
    std::iter::once(program).chain(names).collect::<Vec<_>>().join(" ")
}

/// Returns true if the program runs under the name of one of etcd's programs, such as `etcdctl`. It must then behave
/// like that program.
pub fn is_etcd_program(program: &str) -> bool {
    program.starts_with("etcd")
}

/// Removes the carriage return that remains in an environment variable if it was set from a file with Windows line
/// endings.
pub(crate) fn without_carriage_return(value: &str) -> &str {
    value.trim_end_matches('\r')
}

/// A command line that was parsed, and can be run as a [`Call`].
#[derive(Debug)]
pub struct ParsedCommand {
    /// The root, the groups that contain the command, and the command itself.
    pub path: Vec<&'static Command>,
    /// The values of the flags.
    pub flags: Flags,
    /// The arguments without the flags.
    pub args: Vec<Word>,
    /// The number of arguments before `--`, or `None` without `--`.
    pub args_before_dash: Option<usize>,
}

/// A running command.
///
/// The methods that return the value of a flag panic if the command does not define the flag.
pub struct Call {
    /// The name under which the program runs.
    pub program: &'static str,
    /// The root, the groups that contain the command, and the command itself.
    pub path: Vec<&'static Command>,
    /// The values of the flags.
    pub flags: Flags,
    /// The arguments without the flags.
    pub args: Vec<Word>,
    /// The number of arguments before `--`, or `None` without `--`.
    pub args_before_dash: Option<usize>,
    /// The environment variables.
    pub env: Vec<(String, String)>,
    /// Names of the `ETCDCTL_` variables whose values are not valid UTF-8.
    pub(crate) non_utf8_variables: Vec<String>,
    /// The standard streams.
    pub io: Io,
    /// The output format: [`Format::Simple`] until [`Call::read_format`] has read the flag.
    format: Format,
    /// Whether values are printed without their keys.
    pub values_only: bool,
    /// Whether the user is prompted for a missing password. False during shell completion.
    pub(crate) can_prompt: bool,
    /// The function for commands that need the server's code, if the executable contains that code.
    pub offline: Option<Run>,
}

impl Call {
    /// Prepares a parsed command to run.
    pub fn new(
        program: &'static str,
        parsed: ParsedCommand,
        env: Vec<(String, String)>,
        io: Io,
    ) -> Call {
        let ParsedCommand { path, flags, args, args_before_dash } = parsed;
        Call {
            program,
            path,
            flags,
            args,
            args_before_dash,
            env,
            non_utf8_variables: Vec::new(),
            io,
            format: Format::Simple,
            values_only: false,
            can_prompt: true,
            offline: None,
        }
    }

    /// Returns the value of a text flag.
    #[must_use]
    pub fn text(&self, flag: &str) -> &str {
        match self.flags.value(flag) {
            Value::Text(text) => text,
            _ => unreachable!("--{flag} has no text"),
        }
    }

    /// Returns the value of a text flag, or `None` if the flag is not set and has no default.
    ///
    /// # Errors
    /// If the flag is set to an empty value. This usually means that a variable of a script was not
    /// set.
    pub fn optional_text(&self, flag: &str) -> Result<Option<&str>, Exit> {
        match self.text(flag) {
            "" if self.is_set(flag) => Err(Exit::error(format!("the value of --{flag} is empty"))),
            text => Ok(Some(text).filter(|text| !text.is_empty())),
        }
    }

    /// Returns the value of a boolean flag.
    #[must_use]
    pub fn switch(&self, flag: &str) -> bool {
        self.flags.value(flag) == &Value::Switch(true)
    }

    /// Returns the value of a numeric flag. An unsigned value above `i64::MAX` becomes `i64::MAX`.
    #[must_use]
    pub fn number(&self, flag: &str) -> i64 {
        match self.flags.value(flag) {
            Value::Int(number) => *number,
            Value::Uint(number) => i64::try_from(*number).unwrap_or(i64::MAX),
            _ => unreachable!("--{flag} has no number"),
        }
    }

    /// Returns the value of a duration flag. A negative duration becomes zero.
    #[must_use]
    pub fn duration(&self, flag: &str) -> Duration {
        match self.flags.value(flag) {
            Value::Duration(nanos) => Duration::from_nanos(u64::try_from(*nanos).unwrap_or(0)),
            _ => unreachable!("--{flag} has no duration"),
        }
    }

    /// Returns the value of a list flag.
    #[must_use]
    pub fn list(&self, flag: &str) -> &[String] {
        match self.flags.value(flag) {
            Value::List(list) => list,
            _ => unreachable!("--{flag} has no list"),
        }
    }

    /// Returns true if the flag was set on the command line or by an environment variable.
    #[must_use]
    pub fn is_set(&self, flag: &str) -> bool {
        self.flags.is_set(flag)
    }

    /// Returns the value of an environment variable, or an empty string if it is not set.
    pub fn variable(&self, name: &str) -> &str {
        let found = self.env.iter().find(|(variable, _)| variable == name);
        found.map_or("", |(_, value)| without_carriage_return(value))
    }

    /// Sets the output format of [`Call::show`] from the flag `--write-out`.
    ///
    /// # Errors
    /// If the format does not exist.
    pub fn read_format(&mut self) -> Result<(), Exit> {
        let format = Format::of(self.text("write-out"));
        self.format = format.ok_or_else(|| Exit::bad_flag_value("unsupported output format"))?;
        Ok(())
    }

    /// Returns true if `format` is the output format of this command.
    pub fn is_format(&self, format: Format) -> bool {
        self.format == format
    }

    /// Prints a response in the output format.
    ///
    /// # Errors
    /// If the response does not support the format, or writing fails.
    pub fn show(&mut self, response: &impl Printable) -> Result<(), Exit> {
        // `has` checks that the command defines `--hex`, because `switch` would otherwise panic.
        let output = TextOutput::new(self.flags.has("hex") && self.switch("hex"), self.values_only);
        let formatted = self.format.render(response, output)?;
        self.io.print(formatted)
    }
}
