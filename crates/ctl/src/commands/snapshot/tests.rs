//! Tests of `snapshot save`. The command downloads an image, which is a database followed by its SHA-256 hash, to the
//! temporary file `<file>.part`, and then renames that file. In these tests, `part` is that temporary file.

use super::{download, save};
use crate::testing::{TestServer, call, connect};
use api::etcdserverpb::{SnapshotRequest, SnapshotResponse};
use aws_lc_rs::digest::{SHA256, digest};
use client::EtcdError;
use fake_server::{FakeServer, Outcome};
use prost::Message as _;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;
use tokio::task::yield_now;
use tokio::time::sleep;

/// The exit code of a failed `snapshot save`, as in etcdctl.
const INTERRUPTED: u8 = 5;

/// Makes the server respond to the next snapshot request with `image`, in chunks of `chunk_bytes`.
fn set_snapshot(test_server: &TestServer, image: &[u8], chunk_bytes: usize) {
    let chunks = image.chunks(chunk_bytes).enumerate().map(|(nth, blob)| {
        let blob = blob.to_vec().into();
        // Only the first chunk has the version.
        let version = if nth == 0 { "3.7.4".to_owned() } else { String::new() };
        SnapshotResponse { blob, version, ..Default::default() }.encode_to_vec()
    });
    test_server.server.queue_outcome("Snapshot", Outcome::Respond(chunks.collect()));
}

#[test]
fn only_complete_backups_are_saved() {
    let test_server = TestServer::start();
    let folder = tempfile::tempdir().expect("the temporary folder is created");
    let file = folder.path().join("backup.db");
    let save =
        || test_server.run(&["snapshot", "save", file.to_str().expect("the path is UTF-8")], "");
    let data: Vec<u8> = (0..=255).collect();
    let image = [&data[..], digest(&SHA256, &data).as_ref()].concat();
    // The hash has 32 bytes, so it is split between chunks in different ways.
    for chunk_bytes in [1, 31, 32, 33, 256, 1000] {
        set_snapshot(&test_server, &image, chunk_bytes);
        let result = save();
        assert_eq!(result.code, 0, "{result:?}");
        assert!(result.output.ends_with("Server version 3.7.4\n"), "{result:?}");
        assert!(
            fs::read(&file).expect("the backup is saved") == image,
            "chunks of {chunk_bytes} bytes"
        );
    }
    // A failed backup does not replace the previous one.
    let mut damaged = image.clone();
    damaged[100] ^= 1;
    for invalid in [&damaged[..], &image[..image.len() - 1], &image[..20], &image[32..], &[]] {
        set_snapshot(&test_server, invalid, 50);
        let result = save();
        assert_eq!(result.code, INTERRUPTED, "{result:?}");
        assert!(result.errors.contains("the snapshot is damaged"), "{result:?}");
        assert!(fs::read(&file).expect("the previous backup exists") == image);
        assert_eq!(
            fs::read_dir(&folder).expect("the folder is readable").count(),
            1,
            "only the previous backup remains"
        );
    }
    // With `LoseRequest`, the server closes the connection without a response.
    test_server.server.queue_outcome("Snapshot", Outcome::LoseRequest);
    assert_eq!(save().code, INTERRUPTED);
    assert_eq!(fs::read_dir(&folder).expect("the folder is readable").count(), 1);
}

#[test]
fn a_failed_rename_is_reported() {
    let test_server = TestServer::start();
    let folder = tempfile::tempdir().expect("the temporary folder is created");
    let save = |name: &str| {
        // The smallest valid image: a database of 0 bytes, followed by its hash.
        let image = digest(&SHA256, b"");
        set_snapshot(&test_server, image.as_ref(), 50);
        let file = folder.path().join(name);
        let result =
            test_server.run(&["snapshot", "save", file.to_str().expect("the path is UTF-8")], "");
        assert_eq!(result.code, INTERRUPTED, "{result:?}");
        result.errors.replace(&folder.path().display().to_string(), "DIR")
    };
    // The target is a directory, so the temporary file cannot be renamed.
    fs::create_dir_all(folder.path().join("taken/file")).expect("the folder is created");
    let error = save("taken");
    let start = "Error: could not rename DIR/taken.part to DIR/taken (";
    assert!(error.starts_with(start), "{error}");
    assert_eq!(
        fs::read_dir(&folder).expect("the folder is readable").count(),
        1,
        "the temporary file is removed"
    );
}

#[tokio::test]
async fn a_full_disk_is_reported() {
    let server = FakeServer::default();
    let blob = digest(&SHA256, b"").as_ref().to_vec().into();
    let response = SnapshotResponse { blob, ..Default::default() };
    server.queue_outcome("Snapshot", Outcome::message(&response));
    let full = fs::OpenOptions::new().write(true).open("/dev/full").expect("/dev/full exists");
    let error = download(&connect(&server), &full).await.expect_err("there is no space");
    let text = "could not write snapshot: no space left on device";
    assert_eq!((error.code, &*error.text), (INTERRUPTED, text));
}

#[test]
fn a_link_in_place_of_the_temporary_file_is_rejected() {
    let test_server = TestServer::start();
    let folder = tempfile::tempdir().expect("the temporary folder is created");
    let path = |name: &str| folder.path().join(name);
    fs::write(path("other"), "unchanged").expect("the file is written");
    std::os::unix::fs::symlink(path("other"), path("symbolic.part")).expect("the link is created");
    std::os::unix::fs::symlink(path("missing"), path("dangling.part"))
        .expect("the link is created");
    fs::hard_link(path("other"), path("hard.part")).expect("the link is created");
    for name in ["symbolic", "dangling", "hard"] {
        set_snapshot(&test_server, digest(&SHA256, b"").as_ref(), 50);
        let file = path(name).display().to_string();
        let result = test_server.run(&["snapshot", "save", &file], "");
        let error = format!(
            "Error: could not open {file}.part (it is a link or a special file: remove it)\n"
        );
        assert_eq!((result.code, result.errors), (INTERRUPTED, error));
    }
    assert_eq!(fs::read_to_string(path("other")).expect("the file still exists"), "unchanged");
    assert!(!path("missing").exists());
}

/// Servers before etcd 3.6 do not send their version.
#[test]
fn an_unknown_version_is_not_shown() {
    let test_server = TestServer::start();
    let folder = tempfile::tempdir().expect("the temporary folder is created");
    let file = folder.path().join("backup.db").display().to_string();
    // A database of 0 bytes, followed by its hash.
    let blob = digest(&SHA256, b"").as_ref().to_vec().into();
    let response = SnapshotResponse { blob, ..Default::default() };
    test_server.server.queue_outcome("Snapshot", Outcome::message(&response));
    let output = test_server.succeed(&["snapshot", "save", &file], "");
    assert_eq!(output, format!("Snapshot saved at {file}\n"));
}

#[test]
fn a_rejected_user_gets_no_backup() {
    let test_server = TestServer::start();
    test_server.server.require_login("root", "secret");
    let folder = tempfile::tempdir().expect("the temporary folder is created");
    let file = folder.path().join("backup.db").display().to_string();
    let save = |user| test_server.run(&["snapshot", "save", &file, "--user", user], "");
    let result = save("root:wrong");
    let error = "authentication failed, invalid user ID or password\n";
    assert!(result.code == INTERRUPTED && result.errors.ends_with(error), "{result:?}");
    let denied = Outcome::Fail(EtcdError::PermissionDenied);
    test_server.server.queue_outcome("Snapshot", denied);
    let result = save("root:secret");
    assert_eq!(
        (result.code, &*result.errors),
        (
            INTERRUPTED,
            "Error: rpc error: code = PermissionDenied desc = etcdserver: permission denied\n"
        )
    );
    assert_eq!(
        fs::read_dir(&folder).expect("the folder is readable").count(),
        0,
        "the temporary file is removed"
    );
}

#[test]
fn a_server_that_sends_no_data_is_reported_after_the_command_timeout() {
    let test_server = TestServer::start();
    let folder = tempfile::tempdir().expect("the temporary folder is created");
    let file = folder.path().join("backup.db").display().to_string();
    // With `Ignore`, the server keeps the connection open, and never responds.
    test_server.server.queue_outcome("Snapshot", Outcome::Ignore);
    let result = test_server.run(&["snapshot", "save", &file, "--command-timeout", "50ms"], "");
    assert!(
        result.code == INTERRUPTED && result.errors.ends_with("context deadline exceeded\n"),
        "{result:?}"
    );
    assert_eq!(
        fs::read_dir(&folder).expect("the folder is readable").count(),
        0,
        "the temporary file is removed"
    );
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_server_is_reported() {
    let server = FakeServer::default();
    let address = server.listen().await;
    server.stop();
    let folder = tempfile::tempdir().expect("the temporary folder is created");
    let file = folder.path().join("backup.db").display().to_string();
    let (mut call, _) = call(&format!("snapshot save {file} --endpoints {address}"));
    let error = save(&mut call).await.expect_err("no connection is possible");
    assert_eq!((error.code, &*error.text), (INTERRUPTED, "context deadline exceeded"));
    assert_eq!(
        fs::read_dir(&folder).expect("the folder is readable").count(),
        0,
        "the temporary file is removed"
    );
}

/// A backup still waits for data after 9 seconds, although the default timeout of other commands is 5 seconds.
#[tokio::test(start_paused = true)]
async fn by_default_a_backup_has_no_time_limit() {
    let server = FakeServer::default();
    let address = server.listen().await;
    server.queue_outcome("Snapshot", Outcome::Ignore);
    let folder = tempfile::tempdir().expect("the temporary folder is created");
    let file = folder.path().join("backup.db").display().to_string();
    let (mut call, _) = call(&format!("snapshot save {file} --endpoints {address}"));
    let disconnecting = async {
        // Wait until the server has received the request. The loop yields instead of sleeping, because an idle runtime
        // would advance the paused clock, and a timeout could expire before the request arrives.
        while server.requests::<SnapshotRequest>("Snapshot").is_empty() {
            yield_now().await;
        }
        sleep(Duration::from_secs(9)).await;
        server.disconnect();
    };
    let (saved, ()) = tokio::join!(save(&mut call), disconnecting);
    let error = saved.expect_err("the connection is closed").text;
    assert!(!error.contains("deadline exceeded"), "{error}");
}

/// A second command fails while the first one has the lock on the temporary file. Two scheduled backups overlap in this
/// way if the first one takes too long.
#[test]
fn a_file_that_another_command_is_writing_is_not_changed() {
    let test_server = TestServer::start();
    let folder = tempfile::tempdir().expect("the temporary folder is created");
    let (file, part) = (folder.path().join("backup.db"), folder.path().join("backup.db.part"));
    // A database of 0 bytes, followed by its hash.
    let image = digest(&SHA256, b"");
    let save = || {
        set_snapshot(&test_server, image.as_ref(), 50);
        test_server.run(&["snapshot", "save", file.to_str().expect("the path is UTF-8")], "")
    };
    fs::write(&part, "an image that is longer than the next one").expect("the file is written");
    let other = fs::File::open(&part).expect("the temporary file exists");
    other.lock().expect("the file is not locked yet");
    let result = save();
    let error = format!(
        "Error: could not open {} (another command is saving a snapshot to this file)\n",
        part.display()
    );
    assert_eq!((result.code, result.errors), (INTERRUPTED, error));
    let content = fs::read_to_string(&part).expect("the file still exists");
    assert_eq!(content, "an image that is longer than the next one");
    assert!(!file.exists());
    // An interrupted command leaves its file, but not the lock.
    drop(other);
    let result = save();
    assert_eq!(result.code, 0, "{result:?}");
    assert_eq!(fs::read(&file).expect("the backup is saved"), image.as_ref());
    assert!(!part.exists());
}

#[test]
fn a_backup_does_not_inherit_the_mode_or_the_readers_of_an_old_temporary_file() {
    let test_server = TestServer::start();
    let folder = tempfile::tempdir().expect("the temporary folder is created");
    let (file, part) = (folder.path().join("backup.db"), folder.path().join("backup.db.part"));
    fs::write(&part, "old").expect("the file is written");
    fs::set_permissions(&part, fs::Permissions::from_mode(0o666)).expect("the mode is set");
    let reader = fs::File::open(&part).expect("the temporary file exists");
    set_snapshot(&test_server, digest(&SHA256, b"").as_ref(), 50);
    let result =
        test_server.run(&["snapshot", "save", file.to_str().expect("the path is UTF-8")], "");
    assert_eq!(result.code, 0, "{result:?}");
    let mode = fs::metadata(&file).expect("the backup is saved").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    assert_eq!(std::io::read_to_string(reader).expect("the old file is readable"), "old");
}

#[test]
fn of_several_members_only_one_with_current_data_is_saved() {
    let [cut_off, other] = [(); 2].map(|()| TestServer::start());
    let folder = tempfile::tempdir().expect("the temporary folder is created");
    let file = folder.path().join("backup.db");
    let endpoints = format!("--endpoints={},{}", cut_off.address, other.address);
    let words = ["snapshot", "save", file.to_str().expect("the path is UTF-8"), &endpoints];
    let image = |data: &[u8]| [data, digest(&SHA256, data).as_ref()].concat();
    let fail_read = |member: &TestServer| {
        member
            .server
            .queue_outcome("Range", Outcome::FailWith(client::Code::Internal, "no quorum"));
    };
    set_snapshot(&cut_off, &image(b"old"), 50);
    set_snapshot(&other, &image(b"new"), 50);

    let result = other.run(&[&words[..], &["--allow-old"]].concat(), "");
    assert!(result.errors.contains("one selected node"), "{result:?}");

    fail_read(&cut_off);
    fail_read(&other);
    let result = other.run(&words, "");
    assert!(
        result.code == INTERRUPTED && result.errors.contains("no member has confirmed"),
        "{result:?}"
    );
    assert!(!file.exists());

    cut_off.server.queue_outcome("Range", Outcome::Ignore);
    let result = other.run(&words, "");
    let note = format!("Note: skipped {}: context deadline exceeded\n", cut_off.address);
    assert_eq!((result.code, result.errors), (0, note));
    assert_eq!(fs::read(&file).expect("the backup is saved"), image(b"new"));
}
