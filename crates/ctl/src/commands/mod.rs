//! The functions of the commands, with one file for each group of commands. `crate::table` assigns them to the
//! command names.

mod any_member;
pub(crate) mod check;
pub(crate) mod cluster;
pub(crate) mod compare;
pub(crate) mod console;
pub(crate) mod doctor;
pub(crate) mod endpoint;
pub(crate) mod explore;
pub(crate) mod files;
pub(crate) mod folder;
mod freeze;
pub(crate) mod history;
pub(crate) mod import;
mod key_note;
pub(crate) mod keys;
pub(crate) mod leases;
pub(crate) mod limit;
pub(crate) mod lock;
pub(crate) mod mirror;
pub(crate) mod moving;
mod pages;
mod put_batch;
pub(crate) mod rehearse;
mod restored_objects;
pub(crate) mod revision;
pub(crate) mod roles;
pub(crate) mod scale_down;
pub(crate) mod snapshot;
mod spool;
pub(crate) mod tenant;
pub(crate) mod times;
pub(crate) mod top;
mod transfer;
pub(crate) mod txn;
mod undo_from;
pub(crate) mod usage;
pub(crate) mod users;
pub(crate) mod watch;

use crate::command::{Call, Word};
use crate::exit::Exit;
use api::version::{API_VERSION, QUORATE_VERSION, VERSION};
pub(crate) use cli::block_on;

/// Prints the flags that all commands accept. These belong to the root command, `call.path[0]`.
pub(crate) fn options(call: &mut Call) -> Result<(), Exit> {
    ignore_arguments(call);
    call.io.print(crate::help::options(call.path[0]))
}

pub(crate) fn version(call: &mut Call) -> Result<(), Exit> {
    ignore_arguments(call);
    let program = call.program;
    let version = match program {
        "etcdctl" => format!("{program} version: {VERSION}"),
        _ => format!("{program} version: {QUORATE_VERSION}, compatible with etcdctl {VERSION}"),
    };
    call.io.print(format!("{version}\nAPI version: {API_VERSION}\n"))
}

/// Returns the certificate flags and the user of this command line, without the password, for a printed command. Each
/// flag starts with a space.
///
/// Call it before the environment variables are read. They also apply to the printed command, and a flag would conflict
/// with them.
fn credential_flags(call: &Call) -> String {
    let flags = ["cacert", "cert", "key", "user"].into_iter().filter(|flag| call.is_set(flag));
    String::from_iter(flags.map(|flag| {
        let value = call.text(flag);
        let name = value.split_once(':').filter(|_| flag == "user").map(|(name, _)| name);
        format!(" --{flag}={}", go::shell_word(name.unwrap_or(value)))
    }))
}

/// Runs a command that works on the files of a server. Its code is in `quorateutl`, and the separate program
/// `quoratectl` lacks it.
pub(crate) fn offline(call: &mut Call) -> Result<(), Exit> {
    let run = call.offline.ok_or_else(|| {
        let command = crate::command::full_name("quorateutl", &call.path);
        Exit::error(format!("this program was built without the server's code: use `{command}`"))
    })?;
    run(call)
}

/// Converts an argument that is a name to a `String`. Invalid UTF-8 is rejected, because replacement characters could
/// make different names equal. The error does not quote the argument, which can include a password.
fn utf8_name(word: &Word) -> Result<String, Exit> {
    let text = String::from_utf8(word.clone());
    text.map_err(|_| {
        Exit::bad_args("the name is not valid UTF-8: set the encoding of your terminal to UTF-8")
    })
}

/// Returns the argument of a command that needs exactly one, or otherwise an error with `text`.
fn one_argument<'a>(call: &'a Call, text: &str) -> Result<&'a Word, Exit> {
    match &call.args[..] {
        [word] => Ok(word),
        _ => Err(Exit::bad_args(text)),
    }
}

/// Returns an error with `text` if there are arguments, except for those that [`is_switch_value`] permits.
fn no_arguments(call: &Call, text: &str) -> Result<(), Exit> {
    if call.args.iter().all(|word| is_switch_value(word)) {
        Ok(())
    } else {
        Err(Exit::bad_args(text))
    }
}

/// Warns about the arguments of a command that has none. Compat: etcdctl ignores them, so scripts can contain them.
fn ignore_arguments(call: &mut Call) {
    if !call.args.iter().all(|word| is_switch_value(word)) {
        call.io.print_error("Warning: this command ignores its arguments.");
    }
}

/// Returns true for an argument that was probably meant as the value of a boolean flag, as in `--cluster true`. Compat:
/// etcdctl ignores all surplus arguments. This program reports them, except for `true` and `false`, which some scripts
/// contain.
fn is_switch_value(word: &[u8]) -> bool {
    matches!(word, b"true" | b"false")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestServer;

    #[test]
    fn version_options_and_completion_print_their_output() {
        let test_server = TestServer::start();
        let version = test_server.succeed(&["version"], "");
        let line =
            format!("quoratectl version: {QUORATE_VERSION}, compatible with etcdctl {VERSION}\n");
        assert_eq!(version, line + &format!("API version: {API_VERSION}\n"));
        assert_eq!(test_server.succeed(&["--version"], ""), version);
        assert!(test_server.run(&["rm", "a"], "").errors.contains("this?\n\tdel\n"));
        assert!(test_server.succeed(&["options"], "").contains("\n  -w, --write-out <text>"));
        let powershell = test_server.succeed(&["completion", "powershell"], "");
        assert!(powershell.starts_with("# Completes quoratectl in PowerShell.\n"));
        let completions = test_server.succeed(&["__complete", "member", "re"], "");
        assert!(completions.starts_with("remove\t"), "{completions}");
    }

    #[test]
    fn the_separate_program_names_the_tool_for_files() {
        let test_server = TestServer::start();
        for (words, command) in [
            (["snapshot", "status", "a.db"], "`quorateutl snapshot status`"),
            (["snapshot", "restore", "a.db"], "`quorateutl snapshot restore`"),
            (["defrag", "--data-dir", "a"], "`quorateutl defrag`"),
        ] {
            let result = test_server.run(&words, "");
            assert!(result.code == 1 && result.errors.contains(command), "{result:?}");
        }
    }

    #[test]
    fn a_script_for_the_v2_api_gets_a_note() {
        let mut test_server = TestServer::start();
        test_server.env.push(("ETCDCTL_API".to_owned(), "2".to_owned()));
        let result = test_server.run(&["put", "a", "1"], "");
        assert!(result.code == 0 && result.errors.contains("uses the v3 API"), "{result:?}");
    }

    #[test]
    fn wrong_numbers_of_arguments_are_errors() {
        let test_server = TestServer::start();
        for (words, error) in [
            (&["diff"][..], "diff requires one or two revisions"),
            (&["tree", "a", "b"], "tree accepts at most one prefix"),
            (&["revert"], "revert requires a key and an optional revision"),
            (&["history"], "history requires one key"),
            (&["edit"], "edit requires one key"),
            (&["role", "grant-permission", "r"], roles::GRANT),
            (&["role", "grant-permission", "r", "read", "a", "b", "c"], roles::GRANT),
            (&["role", "revoke-permission"], roles::REVOKE),
            (&["role", "revoke-permission", "r"], roles::REVOKE),
        ] {
            let output = test_server.run(words, "");
            // 128 is the exit code for invalid arguments.
            assert_eq!((output.code, output.errors), (128, format!("Error: {error}\n")));
        }
    }
}
