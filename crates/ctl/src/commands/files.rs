//! Commands that turn keys into text for files: `export` prints keys and values as lines of JSON, and `edit` opens a
//! value as a temporary file in an editor. `export`, `diff` and `tree` read their keys with [`read_pages`].

use super::pages::Pages;
use super::{no_arguments, one_argument};
use crate::command::Call;
use crate::exit::Exit;
use crate::old_state::Source;
use crate::stop::Stop;
use crate::subprocess;
use crate::values::editing::Draft;
use crate::values::is_terminal;
use api::mvccpb::KeyValue;
use backup::Goal;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use client::{Client, Compare, Get, Kv as _, Put};
use go::io_error_text;
use serde_json::{Map, Value};
use std::path::{Path, PathBuf};
use std::process::Stdio;

/// Reads all keys with a prefix in several requests, and passes the keys of each response to `on_page`. All keys are
/// read at the same revision, which is the latest one if `revision` is 0.
pub(super) async fn read_pages(
    client: &Client,
    prefix: &str,
    revision: i64,
    mut on_page: impl FnMut(Vec<KeyValue>) -> Result<(), Exit>,
) -> Result<(), Exit> {
    let mut pages = Pages::new(client, prefix.as_bytes(), revision);
    while let Some(page) = pages.next().await? {
        on_page(page)?;
    }
    Ok(())
}

/// Adds `bytes` to a JSON object: as the field `name` if they are valid UTF-8, and otherwise in base64 as the field
/// with the suffix `64`, such as `value64`.
fn insert_bytes(line: &mut Map<String, Value>, name: &str, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        Ok(text) => line.insert(name.to_owned(), text.into()),
        Err(_) => line.insert(format!("{name}64"), STANDARD.encode(bytes).into()),
    };
}

pub(crate) async fn export(call: &mut Call) -> Result<(), Exit> {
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
        let client = call.connect().await?;
        return read_pages(&client, &prefix, revision, |kvs| call.io.print(lines(&kvs))).await;
    };
    let range = Get::new(prefix).prefix().into_request();
    let mut old = source.open(range.key, range.range_end, None).await?;
    old.warn_if_unchecked(&mut call.io);
    while let page @ [_, ..] = &old.next_page()?[..] {
        call.io.print(lines(page))?;
    }
    Ok(())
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
    // `VISUAL` and `EDITOR` can include arguments, as in `code --wait`.
    let mut words: Vec<Vec<u8>> =
        editor.split_whitespace().map(|word| word.as_bytes().to_vec()).collect();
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

/// Creates a temporary file with the value, readable only by this user.
fn create_temporary_file(folder: &Path, value: &[u8]) -> Result<PathBuf, Exit> {
    use std::io::Write as _;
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
