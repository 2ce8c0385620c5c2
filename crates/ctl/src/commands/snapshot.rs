//! `snapshot save`: saves a member's data to a file. The data is first written to a file with the suffix `.part`, which
//! is renamed when it is complete. The content of the file is called an image: the database, followed by its SHA-256
//! hash.
//!
//! The exit code is 5 if no member can be selected, or if connecting, downloading or writing fails. This module
//! creates such errors with `Exit::interrupted`, even if nothing was interrupted, or converts them with `with_code(5)`.
//!
//! `snapshot rotate` ([`rotate`]) saves to a new file in a folder, and deletes old ones.

pub(crate) mod rotate;

use crate::command::{Call, is_etcd_program, path};
use crate::exit::{Exit, status_text};
use crate::progress::Progress;
use crate::stop::Stop;
use aws_lc_rs::digest::{Context, SHA256};
use cli::size;
use client::{Client, Config, Error};
use go::io_error_text;
use rustix::fs::{Mode, OFlags};
use std::fs::{File, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use vfs::Fs as _;

/// The length of the hash at the end of an image, in bytes.
const HASH_LEN: usize = 32;

const READ_TIMEOUT: Duration = Duration::from_secs(2);

const TIMED_OUT: &str = "context deadline exceeded";

pub(crate) async fn save(call: &mut Call) -> Result<(), Exit> {
    let file = path(super::one_argument(call, "snapshot save expects one argument <filename>")?);
    save_as(call, &file).await.map(drop)
}

/// The result of a linearizable read before a snapshot.
enum Source {
    /// All acknowledged writes were at this revision or earlier ones.
    Current(i64),
    /// The read has failed, so the snapshot can be older than earlier backups.
    Unconfirmed,
}

/// Saves the data of a member to `file`. Of several endpoints, it uses the first one that has all acknowledged writes.
async fn save_as(call: &mut Call, file: &Path) -> Result<Source, Exit> {
    let mut config = call.prepare_config()?;
    // `snapshot rotate` and `etcdctl` do not have this flag.
    let allows_old = call.is_set("allow-old") && call.switch("allow-old");
    if allows_old {
        config = config.allow_old();
    }
    let endpoints = call.endpoints()?;
    if endpoints.len() > 1 && !allows_old && !is_etcd_program(call.program) {
        let (client, revision) = first_current_member(call, &config, &endpoints).await?;
        return save_from(call, &client, Source::Current(revision), file).await;
    }
    // Compat: etcdctl selects no member. With `--allow-old`, only the operator knows whose data is wanted.
    if endpoints.len() != 1 {
        let endpoints = endpoints.join(" ");
        let text =
            format!("snapshot must be requested to one selected node, not multiple [{endpoints}]");
        return Err(Exit::interrupted(text));
    }
    let saved = async {
        let client =
            call.connect_prepared(config.clone()).await.map_err(|exit| exit.with_code(5))?;
        let source = current_revision(&client).await.map_or(Source::Unconfirmed, Source::Current);
        save_from(call, &client, source, file).await
    };
    let saved = saved.await;
    if saved.as_ref().is_err_and(|exit| exit.text.ends_with(TIMED_OUT))
        && is_waiting_for_leader(config).await
    {
        call.io.print_error(
            "Note: this member has had no leader since its start, so its data can be older than your last backup. Use another \
             member, or save to a new file with `quoratectl snapshot save --allow-old`",
        );
    }
    saved
}

/// Returns true if the member has no leader, and responds only to clients that allow old data.
async fn is_waiting_for_leader(config: Config) -> bool {
    let status = async |config: Config| config.timeout(READ_TIMEOUT).connect()?.status().await;
    status(config.clone().allow_old()).await.is_ok_and(|status| status.leader == 0)
        && status(config).await.is_err()
}

/// Returns a client of the first member that serves a linearizable read, and the revision of that read. A member that
/// lags or is cut off does not serve it.
async fn first_current_member(
    call: &mut Call,
    config: &Config,
    endpoints: &[String],
) -> Result<(Client, i64), Exit> {
    // This reports an invalid endpoint, which must not be skipped like an unreachable one.
    config.clone().connect().map_err(|error| Exit::from(error).with_code(5))?;
    for endpoint in endpoints {
        let attempt = async {
            let client = call.connect_prepared(config.clone().only(endpoint)).await?;
            current_revision(&client).await.map(|revision| (client, revision))
        };
        match attempt.await {
            Ok(member) => return Ok(member),
            Err(exit) => call.io.print_error(&format!("Note: skipped {endpoint}: {}", exit.text)),
        }
    }
    Err(Exit::interrupted(
        "no member has confirmed that its data is current. To save the data of one member nevertheless, name only that \
         member in --endpoints",
    ))
}

/// Returns the revision of a linearizable read. After it, the member has all acknowledged writes.
async fn current_revision(client: &Client) -> Result<i64, Exit> {
    // No rule of `limit` applies to this key.
    let read = tokio::time::timeout(READ_TIMEOUT, client.get("health")).await;
    let response = read.map_err(|_| Exit::interrupted(TIMED_OUT))??;
    Ok(response.header.unwrap_or_default().revision)
}

async fn save_from(
    call: &mut Call,
    client: &Client,
    source: Source,
    file: &Path,
) -> Result<Source, Exit> {
    let mut part = file.as_os_str().to_owned();
    part.push(".part");
    let part = PathBuf::from(part);
    // Handle signals before the file exists, so that no signal leaves it behind.
    let stop = Stop::new()?;
    // The file stays open, and so locked, until this function returns, which is after the rename.
    let part_file = create_locked(&part)?;
    let saving = download(client, &part_file);
    // A download can take long, so the default of `--command-timeout` does not apply.
    let timeout = call.is_set("command-timeout").then(|| call.duration("command-timeout"));
    let saved = tokio::select! {
        saved = saving => saved,
        () = sleep_or_pending(timeout) => {
            Err(Exit::interrupted("could not write snapshot: context deadline exceeded"))
        }
        signal = stop.wait() => {
            drop(std::fs::remove_file(&part));
            // `Stop::exit_by_signal` normally does not return.
            return Err(Stop::exit_by_signal(signal));
        }
    };
    let (name, part_name) = (file.display(), part.display());
    let renamed = saved.and_then(|version| {
        // This also syncs the folder, so that the new name survives a crash.
        let renamed = vfs::OsFs.rename(&part, file);
        let why = |error| format!("could not rename {part_name} to {name} ({error})");
        renamed.map(|()| version).map_err(|error| Exit::interrupted(why(error)))
    });
    if renamed.is_err() {
        drop(std::fs::remove_file(&part));
    }
    let version = renamed?;
    let version_line =
        if version.is_empty() { version } else { format!("Server version {version}\n") };
    call.io.print(format!("Snapshot saved at {name}\n{version_line}"))?;
    if matches!(source, Source::Unconfirmed) {
        call.io.print_error(
            "Warning: this member did not serve a linearizable read, so other members can have newer data. Compare their \
             revisions with `endpoint status -w json`",
        );
    }
    Ok(source)
}

/// Waits for `timeout`, or forever if it is `None`.
async fn sleep_or_pending(timeout: Option<Duration>) {
    match timeout {
        Some(timeout) => tokio::time::sleep(timeout).await,
        None => std::future::pending().await,
    }
}

/// Creates the file for an incomplete image, which only its owner can read. The file is locked until it is closed.
///
/// A file that an interrupted command has left is removed first. If it were reused, the image would keep its mode and
/// its owner, and a process that has the file open could read the image.
fn create_locked(part: &Path) -> Result<File, Exit> {
    if std::fs::symlink_metadata(part).is_ok() {
        let _locked = open_locked(part, OFlags::empty())?;
        // If the file remains, the exclusive creation fails and reports it.
        drop(std::fs::remove_file(part));
    }
    open_locked(part, OFlags::EXCL)
}

/// Opens or creates the file for an incomplete image with `extra_flags`, and locks it.
///
/// Two commands can run at once, for example if a scheduled backup takes too long. Without the lock, the first command
/// to finish would report a success, and the other command would then write into the saved image.
///
/// A link is rejected, because no interrupted command has left it.
fn open_locked(part: &Path, extra_flags: OFlags) -> Result<File, Exit> {
    let name = part.display();
    let failed = |error: io::Error| {
        let why = io_error_text(&error);
        Exit::interrupted(format!("could not open {name} (open {name}: {why})"))
    };
    let not_regular = || {
        Exit::interrupted(format!(
            "could not open {name} (it is a link or a special file: remove it)"
        ))
    };
    // Without `NONBLOCK`, opening a named pipe would wait for a reader. The flag has no effect on a regular file.
    let flags =
        OFlags::WRONLY | OFlags::CREATE | OFlags::CLOEXEC | OFlags::NOFOLLOW | OFlags::NONBLOCK;
    let file = match rustix::fs::open(part, flags | extra_flags, Mode::RUSR | Mode::WUSR) {
        Ok(descriptor) => File::from(descriptor),
        Err(_) if part.is_symlink() => return Err(not_regular()),
        Err(error) => return Err(failed(error.into())),
    };
    // Errors other than `WouldBlock` are ignored, because some file systems do not support locks.
    let is_locked_by_other = matches!(file.try_lock(), Err(TryLockError::WouldBlock));
    let opened = file.metadata().map_err(failed)?;
    if !opened.is_file() || opened.nlink() > 1 {
        return Err(not_regular());
    }
    // Another command may have finished between `open` and `try_lock`, and renamed the file. The opened file is then
    // that command's complete image. So check that `part` still names the opened file.
    let is_current = std::fs::symlink_metadata(part)
        .is_ok_and(|present| (present.dev(), present.ino()) == (opened.dev(), opened.ino()));
    if is_locked_by_other || !is_current {
        let why = "another command is saving a snapshot to this file";
        return Err(Exit::interrupted(format!("could not open {name} ({why})")));
    }
    Ok(file)
}

/// Writes an image to a file, checks its hash, and returns the server's version, which is empty if the server
/// sends none.
async fn download(client: &Client, mut file: &File) -> Result<String, Exit> {
    let mut snapshot = client.snapshot().await.map_err(|error| Exit::from(error).with_code(5))?;
    let mut version = String::new();
    let mut hash = Context::new(&SHA256);
    // The last `HASH_LEN` bytes of the image are the hash of all bytes before them. So `tail` keeps that many of the
    // most recent bytes, which are hashed only when more bytes follow.
    let mut tail: Vec<u8> = Vec::new();
    let (mut progress, mut received) = (Progress::new(), 0_u64);
    while let Some(chunk) = snapshot.next().await.map_err(|error| match error {
        // Compat: if the server rejects the request before it sends any data, etcdctl prints the gRPC status.
        Error::Refused(_) | Error::Interrupted(_) | Error::Other { .. } if received == 0 => {
            Exit::interrupted(status_text(&error))
        }
        error => Exit::from(error)
            .with_code(5)
            .map_text(|why| format!("could not write snapshot: {why}")),
    })? {
        write(&mut file, &chunk.blob)?;
        received += chunk.blob.len() as u64;
        progress.show(|| {
            let received = i64::try_from(received).unwrap_or(i64::MAX);
            let total = size(received.saturating_add_unsigned(chunk.remaining_bytes));
            format!("{} of {total} received", size(received))
        });
        if !chunk.version.is_empty() {
            version = chunk.version;
        }
        tail.extend(&chunk.blob);
        let data_len = tail.len().saturating_sub(HASH_LEN);
        hash.update(&tail[..data_len]);
        tail.drain(..data_len);
    }
    if hash.finish().as_ref() != tail {
        return Err(Exit::interrupted("the snapshot is damaged: its SHA-256 hash does not match"));
    }
    let synced = vfs::sync_file(file);
    synced.map_err(|error| Exit::interrupted(format!("could not fsync snapshot: {error}")))?;
    Ok(version)
}

fn write(file: &mut &File, bytes: &[u8]) -> Result<(), Exit> {
    let written = file.write_all(bytes);
    written.map_err(|error| {
        Exit::interrupted(format!("could not write snapshot: {}", io_error_text(&error)))
    })
}

#[cfg(test)]
mod tests;
