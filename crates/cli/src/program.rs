//! Runs a command line with a table of commands, and reports its errors.

use crate::command::{self, Call, Command, Run};
use crate::exit::Exit;
use crate::io::Io;
use crate::parse::{self, Parsed};
use crate::terminal::escape_if_terminal;
use crate::{completion, help};
use std::pin::Pin;
use std::process::ExitCode;

/// The arguments and environment of a program.
#[derive(Debug, Clone)]
pub struct CommandLine {
    /// The name by which the program was started.
    pub program: String,
    /// The arguments after the program's name.
    pub words: Vec<Vec<u8>>,
    /// The environment variables.
    pub env: Vec<(String, String)>,
}

/// A program with a table of commands.
#[derive(Debug, Clone, Copy)]
pub struct Program {
    /// The program's own name.
    pub name: &'static str,
    /// The name of the etcd program that this one replaces. Compat: under this name, the program behaves like etcd's,
    /// and its messages contain the name, as scripts expect.
    pub etcd_name: &'static str,
    /// The root of the table: the group that contains the program's top-level commands.
    pub root: &'static Command,
}

/// The hidden command that the shell scripts of `completion` call, with the words that the user has entered so far.
const COMPLETE: &[u8] = b"__complete";

impl Program {
    /// Runs the program with the arguments, variables and standard streams of this process.
    #[must_use]
    pub fn main(self) -> ExitCode {
        self.main_with(None)
    }

    /// Does the same as [`Program::main`], and passes a function for [`Call::offline`] to the command.
    #[must_use]
    pub fn main_with(self, offline: Option<Run>) -> ExitCode {
        use std::os::unix::ffi::OsStringExt;
        let mut words = std::env::args_os();
        let name = words.next().unwrap_or_default();
        let name = std::path::Path::new(&name).file_name().unwrap_or_default();
        let env: Vec<_> = std::env::vars_os().collect();
        let non_utf8_variables = env
            .iter()
            .filter(|(_, value)| value.to_str().is_none())
            .filter_map(|(name, _)| name.to_str().map(str::to_owned))
            .filter(|name| name.starts_with("ETCDCTL_"))
            .collect();
        let command_line = CommandLine {
            program: name.to_string_lossy().into_owned(),
            words: words.map(OsStringExt::into_vec).collect(),
            env: env
                .into_iter()
                .map(|(name, value)| {
                    (name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned())
                })
                .collect(),
        };
        let mut io = Io::of_process();
        // Compat: etcd's programs pass all bytes to a terminal, and scripts under `docker exec -t` read from one.
        if command_line.program != self.etcd_name {
            io.output = escape_if_terminal(std::io::stdout());
            io.errors = escape_if_terminal(std::io::stderr());
        }
        ExitCode::from(self.run_with(command_line, non_utf8_variables, offline, io))
    }

    /// Prints the possible completions of a command line for a shell, and returns the exit code. If the last word is a
    /// key, and no command, flag or value in the table completes it, the matching keys are read from the cluster.
    /// Errors are not printed, as they would disturb the prompt.
    fn complete(
        self,
        shown_name: &'static str,
        words: &[Vec<u8>],
        env: Vec<(String, String)>,
        mut io: Io,
    ) -> u8 {
        let suggestions = completion::complete(shown_name, self.root, words);
        let result = match completion::command_with_key(shown_name, self.root, words) {
            Some(parsed) if suggestions.is_empty() => {
                io.errors = Box::new(std::io::sink());
                let typed = words.last().map_or(&[][..], |word| word);
                block_on(completion::print_keys(&mut Call::new(shown_name, parsed, env, io), typed))
            }
            _ => io.print(suggestions.iter().map(|line| format!("{line}\n")).collect::<String>()),
        };
        result.map_or_else(|exit| exit.code, |()| 0)
    }

    /// Runs a command line, and returns the exit code.
    #[must_use]
    pub fn run(self, command_line: CommandLine, io: Io) -> u8 {
        self.run_with(command_line, Vec::new(), None, io)
    }

    /// Does the same as [`Program::run`]. `non_utf8_variables` has the names of the `ETCDCTL_` environment variables
    /// whose values are not valid UTF-8. They cause an error only in a command that reads environment variables.
    fn run_with(
        self,
        command_line: CommandLine,
        non_utf8_variables: Vec<String>,
        offline: Option<Run>,
        mut io: Io,
    ) -> u8 {
        // The name that appears in messages. It also determines whether the program behaves like etcd's.
        let shown_name =
            if command_line.program == self.etcd_name { self.etcd_name } else { self.name };
        let first_and_rest = command_line.words.split_first().map(|(word, rest)| (&word[..], rest));
        if let Some((COMPLETE, words)) = first_and_rest {
            return self.complete(shown_name, words, command_line.env, io);
        }
        let result = match parse::parse(shown_name, self.root, &command_line.words) {
            Parsed::Run(parsed) => {
                parsed.warnings().iter().for_each(|text| io.print_error(&format!("Note: {text}")));
                let run = parsed.path.last().and_then(|command| command.run);
                let mut call = Call::new(shown_name, parsed, command_line.env, io);
                call.non_utf8_variables = non_utf8_variables;
                call.offline = offline;
                let result = run.map_or(Ok(()), |run| run(&mut call));
                io = call.io;
                result
            }
            Parsed::Help(path) => io.print(help::page(shown_name, &path)),
            Parsed::UnknownCommand(text) => {
                Err(Exit::error(format!("{text}\nRun '{shown_name} --help' for usage.")))
            }
            Parsed::InvalidArguments(path, text) if command::is_etcd_program(shown_name) => {
                Err(Exit::error(format!("{text}\n{}", help::usage(shown_name, &path))))
            }
            Parsed::InvalidArguments(path, text) => {
                let name = command::full_name(shown_name, &path);
                let help =
                    format!("Run '{name} --help' for the flags and arguments of the command.");
                let advice =
                    path.last().map(|command| command.advice).filter(|text| !text.is_empty());
                Err(Exit::error(format!("{text}\n{}", advice.unwrap_or(&help))))
            }
        };
        match result {
            Ok(()) => 0,
            Err(exit) => {
                if let Some(cause) = &exit.cause {
                    io.print_error(&format!("Note: {cause}"));
                }
                if !exit.text.is_empty() {
                    io.print_error(&format!("Error: {}", exit.text));
                }
                exit.code
            }
        }
    }
}

/// Runs a command's future on a new runtime.
///
/// # Errors
/// The error of the future.
pub fn block_on(work: impl Future<Output = Result<(), Exit>>) -> Result<(), Exit> {
    // Boxed, so that the runtime's code is compiled once, and not for each command.
    block_on_boxed(Box::pin(work))
}

fn block_on_boxed(work: Pin<Box<dyn Future<Output = Result<(), Exit>> + '_>>) -> Result<(), Exit> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.map_err(|error| Exit::error(format!("starting threads: {error}")))?;
    let result = runtime.block_on(work);
    // A thread that is in a TLS handshake would abort the process when the library's exit handlers run. The limit is
    // for a thread that is blocked on standard input.
    runtime.shutdown_timeout(std::time::Duration::from_millis(100));
    result
}
