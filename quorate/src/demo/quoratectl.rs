//! [`Quoratectl`]: runs the commands of `quoratectl` that are typed at the demo's prompt.
//!
//! Invariant: they reach only the demo's members. They get no variable that could name another cluster, and no such flag.

use anyhow::{Context as _, Result, bail, ensure};
use cli::parse::{Parsed, parse};
use ctl::QUORATECTL;
use ctl::table::GLOBAL;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The commands and groups that end by themselves, need no input, and give the members no address of another machine.
const COMMANDS: [&str; 21] = [
    "get",
    "put",
    "del",
    "ls",
    "tree",
    "search",
    "history",
    "diff",
    "revert",
    "undo",
    "compaction",
    "lease grant",
    "lease list",
    "lease revoke",
    "lease timetolive",
    "member list",
    "endpoint",
    "alarm",
    "move-leader",
    "doctor",
    "usage",
];

/// The global flags that neither select a cluster nor belong to a login.
const PERMITTED_GLOBAL_FLAGS: [&str; 3] = ["write-out", "hex", "command-timeout"];

/// The flags of `COMMANDS` that name another cluster, a backup, or a file to write.
const REJECTED_FLAGS: [&str; 3] = ["with", "from", "bundle"];

pub(super) struct Quoratectl {
    program: PathBuf,
    endpoints: String,
    folder: PathBuf,
}

impl Quoratectl {
    pub(super) fn new(endpoints: &str, folder: &Path) -> Result<Self> {
        let program = std::env::current_exe()?;
        Ok(Self { program, endpoints: endpoints.to_owned(), folder: folder.to_owned() })
    }

    /// Returns true if a line starts with a command of `quoratectl`, or with the name of the program.
    pub(super) fn accepts(line: &str) -> bool {
        let first = line.split_whitespace().next().unwrap_or_default();
        let is_command = QUORATECTL.root.commands.iter().any(|command| command.name == first);
        is_program_name(first) || (is_command && first != "help")
    }

    /// Runs a line, which is split into words as in a shell. Returns its output and its errors.
    pub(super) async fn execute(&self, line: &str) -> Result<String> {
        let mut words = shlex::split(line).context("a quote is not closed")?;
        if words.first().is_some_and(|first| is_program_name(first)) {
            words.remove(0);
        }
        check(&words)?;
        let mut command = Command::new(&self.program);
        command.arg0(QUORATECTL.name).args(words).current_dir(&self.folder).stdin(Stdio::null());
        command.env_clear().env("ETCDCTL_ENDPOINTS", &self.endpoints);
        command.envs(std::env::var_os("TZ").map(|zone| ("TZ", zone)));
        let output = tokio::task::spawn_blocking(move || command.output()).await?;
        let output = output.context("starting quoratectl")?;
        Ok(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).trim_end().to_owned())
    }
}

fn is_program_name(word: &str) -> bool {
    [QUORATECTL.name, QUORATECTL.etcd_name].contains(&word)
}

/// Fails unless the prompt may run this command line.
fn check(words: &[String]) -> Result<()> {
    let words = Vec::from_iter(words.iter().map(|word| word.as_bytes().to_vec()));
    let parsed = match parse(QUORATECTL.name, QUORATECTL.root, &words) {
        Parsed::Run(parsed) => parsed,
        Parsed::Help(_) => return Ok(()),
        Parsed::UnknownCommand(text) | Parsed::InvalidArguments(_, text) => bail!(text),
    };
    let names = Vec::from_iter(parsed.path.iter().skip(1).map(|command| command.name));
    let name = names.join(" ");
    ensure!(
        COMMANDS.iter().any(|command| *command == name || names.first() == Some(command)),
        "run `quoratectl {name}` in another terminal, after the `export` above. This prompt has {}",
        COMMANDS.join(", ")
    );
    let global =
        GLOBAL.iter().map(|flag| flag.name).filter(|name| !PERMITTED_GLOBAL_FLAGS.contains(name));
    if let Some(flag) = global.chain(REJECTED_FLAGS).find(|flag| parsed.flags.is_set(flag)) {
        bail!(
            "this prompt reaches only the demo's members: for --{flag}, run quoratectl in another terminal"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_and_flags_that_could_leave_the_demo_are_rejected() {
        let check = |line: &str| check(&shlex::split(line).expect("the quotes are closed"));
        for line in ["get a -w json", "put a -- --endpoints", "endpoint status", "watch --help"] {
            check(line).expect(line);
        }
        for line in [
            "put a b --endpoints=a.test",
            "--endpoints a.test put a b",
            "get a -da.test",
            "get a --user root",
            "diff a --with a.test",
            "undo --from backup",
            "doctor --bundle file",
            "make-mirror a.test",
            "member add m4",
            "watch a",
            "lease keep-alive 1",
            "lock a sh",
            "compare",
            "__complete get",
        ] {
            check(line).expect_err(line);
        }
    }
}
