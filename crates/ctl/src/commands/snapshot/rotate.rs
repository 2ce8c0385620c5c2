//! `snapshot rotate`: saves a backup to a new file in a folder, and deletes the oldest backups. Scheduled jobs use it in
//! containers, which have no shell.
//!
//! Invariant: a backup with the highest revision remains. After a member has lost its data, the newer backups are empty.

use super::{Source, save_as};
use crate::command::{Call, path};
use crate::commands::one_argument;
use crate::exit::Exit;
use crate::old_state::snapshot_revision;
use chrono::{NaiveDateTime, Utc};
use go::io_error_text;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

/// The format of a backup's file name, which is its time in UTC. Sorting the names sorts the backups by time.
const NAME: &str = "%Y-%m-%dT%H%M%SZ.db";

pub(crate) async fn run(call: &mut Call) -> Result<(), Exit> {
    let folder = path(one_argument(call, "snapshot rotate expects one argument <folder>")?);
    let keep = usize::try_from(call.number("keep")).ok().filter(|keep| *keep > 0);
    let keep = keep.ok_or_else(|| Exit::bad_args("--keep must be at least 1"))?;
    let new = Utc::now().format(NAME).to_string();
    // The folder is not created: if a volume is not mounted, the backups would silently go to another disk.
    if matches!(folder.try_exists(), Ok(false)) {
        let folder = folder.display();
        return Err(Exit::interrupted(format!(
            "the folder {folder} does not exist: create it, or mount its volume"
        )));
    }
    delete_incomplete_backups(&folder);
    // List the folder before saving. Otherwise, two concurrent commands could each delete the new backup of the other.
    // With this order, the backup that is completed last always remains.
    let backups = earlier_backups(&folder, &new);
    let file = folder.join(&new);
    let may_be_old = match save_as(call, &file).await? {
        // A gRPC proxy can send the read and the request for the snapshot to different members.
        Source::Current(read) => {
            backups.as_ref().is_ok_and(|files| files.len() >= keep)
                && snapshot_revision(&file).ok().flatten().is_some_and(|saved| saved < read)
        }
        Source::Unconfirmed => true,
    };
    if may_be_old {
        return call.io.print("Deleted no backup, because earlier ones can have newer data\n");
    }
    let failed = |error: io::Error| {
        let why = io_error_text(&error);
        Exit::error(format!("could not delete old backups in {} ({why})", folder.display()))
    };
    let mut backups = backups.map_err(failed)?;
    backups.push(file);
    let (surplus, kept) = backups.split_at(backups.len().saturating_sub(keep));
    let highest = with_highest_revision(surplus, kept)?;
    for file in surplus {
        if Some(file) == highest {
            call.io.print(format!(
                "Kept {}, because newer backups have lower revisions: the cluster has lost data, or was restored\n",
                file.display()
            ))?;
            continue;
        }
        match std::fs::remove_file(file) {
            Ok(()) => call.io.print(format!("Deleted {}\n", file.display()))?,
            // A concurrent command has deleted it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(failed(error)),
        }
    }
    Ok(())
}

/// Deletes the incomplete backups of commands that were killed. A running command has locked its file. Errors are ignored,
/// because a remaining file only wastes space.
fn delete_incomplete_backups(folder: &Path) {
    for file in std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
    {
        let name = file.file_name().and_then(|name| name.to_str()?.strip_suffix(".part"));
        let is_unused = || File::open(&file).is_ok_and(|part| part.try_lock().is_ok());
        if name.is_some_and(is_backup) && is_unused() {
            drop(std::fs::remove_file(&file));
        }
    }
}

/// Returns the newest of the `surplus` backups with the highest revision, unless one of the `kept` ones reaches it.
fn with_highest_revision<'a>(
    surplus: &'a [PathBuf],
    kept: &[PathBuf],
) -> Result<Option<&'a PathBuf>, Exit> {
    let revision_of = |file: &Path| {
        snapshot_revision(file).map_err(|error| {
            let why = go::path_error_text("read", file, &error);
            Exit::error(format!(
                "deleted no backup, because this one can have the newest data: {why}"
            ))
        })
    };
    let mut highest = None;
    for file in surplus {
        if let Some(revision) = revision_of(file)?
            && highest.is_none_or(|(earlier, _)| earlier <= revision)
        {
            highest = Some((revision, file));
        }
    }
    let Some((revision, file)) = highest else { return Ok(None) };
    // The newest backup usually suffices, so the others are not read.
    for other in kept.iter().rev() {
        if revision_of(other)? >= Some(revision) {
            return Ok(None);
        }
    }
    Ok(Some(file))
}

/// Returns the backups except `new`, oldest first. Backups can have later times than `new`, because the clock was set
/// back. Such backups count as the oldest. Otherwise, they would stay until their time, and each run would delete the
/// backup of the previous run instead.
fn earlier_backups(folder: &Path, new: &str) -> io::Result<Vec<PathBuf>> {
    let names = std::fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name()));
    let mut others = names.collect::<io::Result<Vec<_>>>()?;
    others.retain(|name| name.to_str().is_some_and(|name| is_backup(name) && name != new));
    others.sort();
    // Move the backups with future times (`false`) to the front. The sort is stable, so both groups stay sorted.
    others.sort_by_key(|name| name.to_str().is_some_and(|name| name < new));
    Ok(others.iter().map(|name| folder.join(name)).collect())
}

fn is_backup(name: &str) -> bool {
    NaiveDateTime::parse_from_str(name, NAME).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestServer;
    use crate::{CommandLine, Io, QUORATECTL};
    use api::etcdserverpb::SnapshotResponse;
    use aws_lc_rs::digest::{SHA256, digest};
    use fake_server::Outcome;
    use std::fs;

    /// Returns the response to a request for a snapshot.
    fn snapshot() -> Outcome {
        let blob = [&b"image"[..], digest(&SHA256, b"image").as_ref()].concat().into();
        Outcome::message(&SnapshotResponse { blob, ..Default::default() })
    }

    #[test]
    fn a_missing_folder_is_named() {
        let result = TestServer::start().run(&["snapshot", "rotate", "no-backups"], "");
        assert!(result.errors.contains("the folder no-backups does not exist"), "{result:?}");
        assert_eq!(result.code, 5);
    }

    #[test]
    fn a_backup_that_cannot_be_deleted_is_an_error() {
        let (test_server, folder) =
            (TestServer::start(), tempfile::tempdir().expect("the temporary folder is created"));
        let oldest = folder.path().join("2025-01-01T000000Z.db");
        fs::write(&oldest, "").expect("the file is written");
        // A folder cannot be deleted as a file.
        let old = folder.path().join("2026-01-01T000000Z.db");
        fs::create_dir(&old).expect("the folder is created");
        test_server.server.queue_outcome("Snapshot", snapshot());
        let path = folder.path().to_str().expect("the path is UTF-8");
        let ended = test_server.run(&["snapshot", "rotate", path, "--keep", "1"], "");
        let error = format!("Error: could not delete old backups in {path} (");
        assert!(ended.code == 1 && ended.errors.contains(&error), "{ended:?}");
        assert!(ended.output.contains(&format!("Deleted {}\n", oldest.display())), "{ended:?}");
        assert_eq!(fs::read_dir(folder.path()).expect("the folder exists").count(), 2);
    }

    #[test]
    fn the_new_backup_is_kept_if_the_clock_was_set_back() {
        let (test_server, folder) =
            (TestServer::start(), tempfile::tempdir().expect("the temporary folder is created"));
        let later = folder.path().join("9999-01-01T000000Z.db");
        fs::write(&later, "").expect("the file is written");
        test_server.server.queue_outcome("Snapshot", snapshot());
        let path = folder.path().to_str().expect("the path is UTF-8");
        let output = test_server.succeed(&["snapshot", "rotate", path, "--keep", "1"], "");
        assert!(output.ends_with(&format!("Deleted {}\n", later.display())), "{output}");
        assert_eq!(fs::read_dir(folder.path()).expect("the folder exists").count(), 1);
    }

    #[test]
    fn backups_with_future_times_are_deleted_first() {
        let folder = tempfile::tempdir().expect("the temporary folder is created");
        let files = ["2098", "2099", "2024", "2025"]
            .map(|year| folder.path().join(format!("{year}-01-01T000000Z.db")));
        for file in &files {
            fs::write(file, "").expect("the file is written");
        }
        let backups = earlier_backups(folder.path(), "2026-01-01T000000Z.db");
        assert_eq!(backups.expect("the folder exists"), files);
    }

    /// An output that simulates a concurrent command, which finishes when the tested command reports its new backup.
    struct ConcurrentCommand {
        saves: PathBuf,
        deletes: PathBuf,
    }

    impl io::Write for ConcurrentCommand {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            if bytes.starts_with(b"Snapshot saved") {
                fs::write(&self.saves, "")?;
                fs::remove_file(&self.deletes)?;
            }
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn the_new_backup_of_a_concurrent_command_is_kept() {
        let (test_server, folder) =
            (TestServer::start(), tempfile::tempdir().expect("the temporary folder is created"));
        let [old, concurrent] =
            ["2025-01-01T000000Z.db", "2026-01-01T000000Z.db"].map(|name| folder.path().join(name));
        fs::write(&old, "").expect("the file is written");
        test_server.server.queue_outcome("Snapshot", snapshot());
        let words = [
            "snapshot",
            "rotate",
            folder.path().to_str().expect("the path is UTF-8"),
            "--keep",
            "1",
        ];
        let endpoints = ("ETCDCTL_ENDPOINTS".to_owned(), test_server.address.to_string());
        let command_line = CommandLine {
            program: "quoratectl".to_owned(),
            words: words.iter().map(|word| word.as_bytes().to_vec()).collect(),
            env: std::iter::once(endpoints).collect(),
        };
        let output = Box::new(ConcurrentCommand { saves: concurrent.clone(), deletes: old });
        assert_eq!(QUORATECTL.run(command_line, Io { output, ..Io::none() }), 0);
        assert!(concurrent.exists());
        assert_eq!(fs::read_dir(folder.path()).expect("the folder exists").count(), 2);
    }

    #[test]
    fn incomplete_backups_of_killed_commands_are_deleted() {
        let (test_server, folder) =
            (TestServer::start(), tempfile::tempdir().expect("the temporary folder is created"));
        let [unused, used] = ["2026-01-01T000000Z.db.part", "2026-01-01T000001Z.db.part"]
            .map(|name| folder.path().join(name));
        fs::write(&unused, "incomplete").expect("the file is written");
        let running = File::create(&used).expect("the file is created");
        running.lock().expect("the file can be locked");
        test_server.server.queue_outcome("Snapshot", snapshot());
        test_server.succeed(
            &["snapshot", "rotate", folder.path().to_str().expect("the path is UTF-8")],
            "",
        );
        assert_eq!((unused.exists(), used.exists()), (false, true));
    }

    #[test]
    fn a_backup_that_may_be_old_replaces_no_other() {
        for (read_fails, backups) in [(true, 2), (false, 1)] {
            let (test_server, folder) = (TestServer::start(), tempfile::tempdir().unwrap());
            fs::write(folder.path().join("2026-01-01T000000Z.db"), "").unwrap();
            if read_fails {
                test_server.server.queue_outcome("Range", Outcome::Ignore);
            }
            test_server.server.queue_outcome("Snapshot", snapshot());
            let ended = test_server
                .run(&["snapshot", "rotate", folder.path().to_str().unwrap(), "--keep=1"], "");
            assert_eq!(
                (ended.code, ended.errors.contains("can have newer data")),
                (0, read_fails),
                "{ended:?}"
            );
            assert_eq!(fs::read_dir(folder.path()).unwrap().count(), backups);
        }
    }

    /// A database without keys, which is compacted at this revision.
    struct NoKeys(i64);

    impl bolt::Source for NoKeys {
        fn buckets(&mut self) -> bolt::Result<Vec<Vec<u8>>> {
            Ok(vec![b"key".to_vec(), b"meta".to_vec()])
        }

        fn visit(&mut self, bucket: &[u8], add: &mut bolt::ItemCallback<'_>) -> bolt::Result<()> {
            let revision = [&self.0.to_be_bytes()[..], b"_", &[0; 8]].concat();
            if bucket == b"meta" { add(b"scheduledCompactRev", &revision) } else { Ok(()) }
        }
    }

    fn image(revision: i64) -> Vec<u8> {
        let mut image = Vec::new();
        let page_bytes = bolt::PageBytes::new(4096).unwrap();
        bolt::write_image(&mut NoKeys(revision), page_bytes, &mut image).unwrap();
        [&image[..], digest(&SHA256, &image).as_ref()].concat()
    }

    #[test]
    fn a_backup_with_the_highest_revision_remains() {
        // The revisions of the earlier backups, and which of them remain beside a new one with revision 5.
        for (revisions, expected) in [
            ([3, 4, 5], [false, false, true]),
            ([5, 5, 1], [false, false, true]),
            ([9, 6, 1], [true, false, true]),
            ([9, 9, 1], [false, true, true]),
            ([8, 9, 9], [false, false, true]),
        ] {
            let (test_server, folder) = (TestServer::start(), tempfile::tempdir().unwrap());
            let files = [2023, 2024, 2025]
                .map(|year| folder.path().join(format!("{year}-01-01T000000Z.db")));
            for (file, revision) in files.iter().zip(revisions) {
                fs::write(file, image(revision)).unwrap();
            }
            let response = SnapshotResponse { blob: image(5).into(), ..Default::default() };
            test_server.server.queue_outcome("Snapshot", Outcome::message(&response));
            test_server
                .succeed(&["snapshot", "rotate", folder.path().to_str().unwrap(), "--keep=2"], "");
            assert_eq!(files.map(|file| file.exists()), expected, "{revisions:?}");
        }
    }

    #[test]
    fn a_backup_that_cannot_be_read_is_not_deleted() {
        let (test_server, folder) = (TestServer::start(), tempfile::tempdir().unwrap());
        let old = folder.path().join("2026-01-01T000000Z.db");
        // Not even root can open a link to itself.
        std::os::unix::fs::symlink(&old, &old).unwrap();
        test_server.server.queue_outcome("Snapshot", snapshot());
        let ended = test_server
            .run(&["snapshot", "rotate", folder.path().to_str().unwrap(), "--keep=1"], "");
        assert!(ended.code == 1 && old.is_symlink(), "{ended:?}");
    }

    #[test]
    fn a_backup_from_a_lagging_member_behind_a_proxy_replaces_no_other() {
        let response = SnapshotResponse { blob: image(1).into(), ..Default::default() };
        for (lags, backups) in [(true, 2), (false, 1)] {
            let (test_server, folder) = (TestServer::start(), tempfile::tempdir().unwrap());
            fs::write(folder.path().join("2026-01-01T000000Z.db"), "").unwrap();
            if lags {
                test_server.server.put("a", "newer");
            }
            test_server.server.queue_outcome("Snapshot", Outcome::message(&response));
            test_server
                .succeed(&["snapshot", "rotate", folder.path().to_str().unwrap(), "--keep=1"], "");
            assert_eq!(fs::read_dir(folder.path()).unwrap().count(), backups);
        }
    }

    #[test]
    fn only_the_newest_backups_are_kept() {
        let test_server = TestServer::start();
        let folder = tempfile::tempdir().expect("the temporary folder is created");
        let old = ["2025-12-31T235959Z.db", "2026-01-01T000000Z.db", "2026-01-01T000001Z.db"];
        let others = ["notes.txt", "2025-01-01.db", "notes.part"];
        for name in old.iter().chain(&others) {
            fs::write(folder.path().join(name), "").expect("the file is written");
        }
        let rotate = |keep| {
            let folder = folder.path().to_str().expect("the path is UTF-8");
            test_server.run(&["snapshot", "rotate", folder, "--keep", keep], "")
        };
        let left = || {
            let names = fs::read_dir(folder.path()).expect("the folder exists");
            let names =
                names.map(|entry| entry.expect("the directory entry is readable").file_name());
            let mut names: Vec<_> = names.filter_map(|name| name.into_string().ok()).collect();
            names.sort();
            names
        };
        // Without a new backup, the old ones stay.
        let all = left();
        test_server.server.queue_outcome("Snapshot", Outcome::LoseRequest);
        assert_eq!(rotate("2").code, 5);
        assert_eq!(rotate("0").errors, "Error: --keep must be at least 1\n");
        assert_eq!(left(), all);

        test_server.server.queue_outcome("Snapshot", snapshot());
        let ended = rotate("2");
        assert_eq!(ended.code, 0, "{ended:?}");
        let mut kept = left();
        let new = kept.iter().position(|name| is_backup(name) && !old.contains(&name.as_str()));
        let new = kept.remove(new.expect("the new backup is kept"));
        assert!(new.as_str() > old[2] && ended.output.contains(&new), "{ended:?}");
        let mut expected = [&others[..], &old[2..]].concat();
        expected.sort_unstable();
        assert_eq!(kept, expected);
    }
}
