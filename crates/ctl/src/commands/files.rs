//! Commands that turn keys into text for files: `export` prints keys and values as lines of JSON, and `edit` opens a
//! value as a temporary file in an editor.

use super::pages::Pages;
use super::{no_arguments, one_argument};
use crate::command::Call;
use crate::exit::Exit;
use crate::io::Io;
use crate::old_state::Source;
use crate::one_tenant;
use crate::stop::Stop;
use crate::subprocess;
use crate::values::editing::Draft;
use crate::values::is_terminal;
use api::mvccpb::KeyValue;
use backup::Goal;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use client::{Compare, Get, Kv as _, Put};
use go::io_error_text;
use serde_json::{Map, Value};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use usage::reserved;

/// Removes the keys that belong to this store, unless `prefix` asks for them. In another store, such a key could freeze a
/// prefix.
pub(super) fn remove_bound_keys(prefix: &str, page: &mut Vec<KeyValue>) {
    page.retain(|kv| reserved::is_key(prefix.as_bytes()) || !reserved::is_bound_to_store(&kv.key));
}

/// Adds `bytes` to a JSON object: as the field `name` if they are valid UTF-8, and otherwise in base64 as the field
/// with the suffix `64`, such as `value64`.
fn insert_bytes(line: &mut Map<String, Value>, name: &str, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        Ok(text) => line.insert(name.to_owned(), text.into()),
        Err(_) => line.insert(format!("{name}64"), STANDARD.encode(bytes).into()),
    };
}

/// The last line of a failed export. It is not valid JSON, so that no reader takes the output for complete.
const INCOMPLETE: &str = "ERROR: the export has failed, so this output is incomplete";

/// Time for which an interrupted export waits until a full pipe accepts [`INCOMPLETE`].
const INCOMPLETE_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn export(call: &mut Call) -> Result<(), Exit> {
    // The end of the latest line is written only with the next line, or at the end. So the output is also invalid if the
    // process is killed while it waits for keys.
    let mut line_end = "";
    let exported = export_pages(call, |io, lines| {
        let Some(lines) = lines.strip_suffix("}\n") else { return Ok(()) };
        io.print([std::mem::replace(&mut line_end, "}\n"), lines].concat())
    })
    .await;
    match exported {
        Ok(()) => call.io.print(line_end),
        Err(_) => exported.and(call.io.print(format!("{line_end}{INCOMPLETE}\n"))),
    }
}

/// Makes SIGINT and SIGTERM write [`INCOMPLETE`] before they end the process. A task does this, because the command can
/// be blocked on a file or a pipe.
fn handle_signals() -> Result<(), Exit> {
    let stop = Stop::new()?;
    tokio::spawn(async move {
        let signal = stop.wait().await;
        let (sender, written) = std::sync::mpsc::sync_channel(1);
        std::thread::spawn(move || {
            let mut output = std::io::stdout().lock();
            drop(sender.send(writeln!(output, "\n{INCOMPLETE}").and_then(|()| output.flush())));
            // Keep the lock until the process ends, so that no further key follows.
            loop {
                std::thread::park();
            }
        });
        // This blocks, because an `await` would let the end of the command cancel the task.
        drop(written.recv_timeout(INCOMPLETE_TIMEOUT));
        #[expect(clippy::exit, reason = "the command can be blocked, and then never returns")]
        std::process::exit(Stop::exit_by_signal(signal).code.into());
    });
    Ok(())
}

/// Passes the lines of each page of keys to `print`.
async fn export_pages(
    call: &mut Call,
    mut print: impl FnMut(&mut Io, String) -> Result<(), Exit>,
) -> Result<(), Exit> {
    no_arguments(call, "export accepts no arguments: use --prefix to select keys")?;
    let (prefix, revision) = (call.text("prefix").to_owned(), call.number("rev"));
    let skips_leased = call.switch("skip-leased");
    let lines = |kvs: &[KeyValue]| -> String {
        let line = |kv: &KeyValue| {
            let mut line = Map::new();
            insert_bytes(&mut line, "key", &kv.key);
            insert_bytes(&mut line, "value", &kv.value);
            let mut line = Value::Object(line).to_string();
            if kv.lease != 0 {
                // The lease is the last field, so that the other fields have the same position in all lines.
                line.insert_str(line.len() - 1, &format!(r#","lease":"{:x}""#, kv.lease));
            }
            line + "\n"
        };
        kvs.iter().filter(|kv| !skips_leased || kv.lease == 0).map(line).collect()
    };
    let goal = if revision > 0 { Goal::Revision(revision) } else { Goal::Newest };
    let Some(source) = Source::of_flags(call, goal)? else {
        // A password prompt has its own handler for signals, which must restore the terminal.
        let config = call.prepare_config()?;
        handle_signals()?;
        let client = call.connect_prepared(config).await?;
        one_tenant::check(call.program, &client, prefix.as_bytes()).await?;
        let mut pages = Pages::new(&client, prefix.as_bytes(), revision);
        while let Some(mut page) = pages.next().await? {
            remove_bound_keys(&prefix, &mut page);
            print(&mut call.io, lines(&page))?;
        }
        return Ok(());
    };
    handle_signals()?;
    let range = Get::new(&prefix).prefix().into_request();
    let mut old = source.open(range.key, range.range_end, None).await?;
    loop {
        let mut page = old.next_page()?;
        if page.is_empty() {
            return Ok(());
        }
        remove_bound_keys(&prefix, &mut page);
        print(&mut call.io, lines(&page))?;
    }
}

pub(crate) async fn edit(call: &mut Call) -> Result<(), Exit> {
    let key = one_argument(call, "edit requires one key")?.clone();
    let editors = [call.variable("VISUAL"), call.variable("EDITOR"), "vi"];
    let editor = editors.into_iter().find(|editor| !editor.is_empty()).unwrap_or("vi").to_owned();
    let client = call.connect().await?;
    let existing = client.get(&key[..]).await?.kvs.into_iter().next();
    // A key that does not exist has an empty value and revision 0.
    let (before, revision) =
        existing.map_or_else(Default::default, |kv| (kv.value, kv.mod_revision));
    let draft = Draft::new(&before, is_terminal(call)).map_err(Exit::error)?;
    // `Stop::new` installs signal handlers, so that Ctrl-C does not end this process. Ctrl-C is meant for the editor.
    let _stop = Stop::new()?;
    let file = create_temporary_file(&std::env::temp_dir(), &draft.file())?;
    let failed = |why: String| Exit::error(format!("{why}; your text is in {}", file.display()));
    let mut words = editor_command(&editor);
    words.push(file.as_os_str().as_encoded_bytes().to_vec());
    subprocess::run(&words, Vec::new(), Stdio::inherit())
        .await
        .map_err(|error| failed(format!("{editor}: {}", error.text)))?;
    let saved = std::fs::read(&file).map_err(|error| failed(io_error_text(&error)))?;
    let after = draft.value_of(saved).map_err(failed)?;
    draft.syntax_error(&after).inspect(|error| {
        call.io.print_error(&format!("Warning: {error}. `revert` undoes the change."))
    });
    let message = if after == before {
        "The value has not changed\n"
    } else {
        let mut put = Put::new(&key[..], after);
        // Keep the lease of an existing key. For a new key, the server would reject `ignore_lease`.
        if revision != 0 {
            put = put.ignore_lease();
        }
        let mut save = client.txn().then(put).into_request();
        save.compare.push(Compare::mod_revision(&key[..]).equal(revision));
        let saved = client.txn_request(save).await;
        let saved = saved.map_err(|error| failed(crate::exit::error_text(&error)))?;
        if !saved.succeeded {
            return Err(failed(
                "another client has changed the key in the meantime, so nothing was saved"
                    .to_owned(),
            ));
        }
        "Saved\n"
    };
    // The text is saved or unchanged, so a file that cannot be removed does no harm.
    drop(std::fs::remove_file(&file));
    call.io.print(message)
}

/// Returns the program and the arguments in `VISUAL` or `EDITOR`, such as `code --wait`. A shell runs a command that quotes
/// or escapes spaces, as for git. Other commands need no shell, so they can contain its special characters.
fn editor_command(editor: &str) -> Vec<Vec<u8>> {
    let mut words = Vec::from_iter(editor.split_whitespace());
    let script = format!("exec {} \"$@\"", editor.trim());
    if words.iter().any(|word| word.starts_with(['"', '\'']) || word.ends_with('\\')) {
        words = vec!["sh", "-c", &script, "sh"];
    }
    words.into_iter().map(|word| word.as_bytes().to_vec()).collect()
}

/// Creates a temporary file with the value, readable only by this user.
fn create_temporary_file(folder: &Path, value: &[u8]) -> Result<PathBuf, Exit> {
    use std::os::unix::fs::OpenOptionsExt as _;
    for nth in 0..100 {
        let path = folder.join(format!("quoratectl-{}-{nth}", std::process::id()));
        let opened =
            std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
        match opened.and_then(|mut file| file.write_all(value)) {
            Ok(()) => return Ok(path),
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
            Err(error) => {
                return Err(Exit::error(format!("{}: {}", path.display(), io_error_text(&error))));
            }
        }
    }
    Err(Exit::error(format!(
        "could not create a temporary file in {}: all names are in use",
        folder.display()
    )))
}

#[cfg(test)]
mod tests;
