//! Tests the start of a member whose log returns after a start without it.

use super::*;
use crate::config::{BootstrapConfig, RaftConfig};

/// A member starts once without its log, which is on a missing disk for example, and accepts a write. When the old log
/// is configured again, the store and the log have different histories, and the start must fail.
#[test]
fn an_old_log_is_rejected_after_the_member_has_written_without_it() {
    // Build a directory whose log has later entries than its database, as after a crash, and move the log away.
    let mut directory = Directory::of_etcd(Config::default());
    let database = directory.fs.read(Path::new(DATABASE)).unwrap();
    let mut member = directory.start().expect("etcd's directory is imported");
    for number in 0..20 {
        put(&mut member, &format!("late-{number}"));
    }
    stop(member);
    directory.fs.rename(Path::new("/data/member/wal"), Path::new("/log")).unwrap();
    directory.remove("store");
    directory.remove("snap");
    directory.write(DATABASE, &database);

    let logs = Logs::record("quorate_server");
    let mut member = directory.start().expect("a single member starts without its log");
    let warnings = logs.take(Level::WARN);
    assert!(warnings[0].starts_with("the log of this member is missing"), "{warnings:?}");
    assert!(warnings[0].contains("/data/member/wal"), "{warnings:?}");
    assert!(has(&member, "key-1") && !has(&member, "late-1"));
    put(&mut member, "new");
    stop(member);
    directory.config.wal_dir = Some("/log".into());
    for _ in 0..2 {
        let error =
            error_text(&directory.start().expect_err("the log and the store have diverged"));
        assert!(error.contains("--wal-dir") && error.contains("/data/member/store"), "{error}");
    }
    directory.remove("store");
    let member = directory.start().expect("the log continues the database");
    assert!(has(&member, "key-1") && has(&member, "late-19") && !has(&member, "new"));
}

/// The start without the log has added more entries than the store had lacked.
#[test]
fn a_short_log_is_only_replaced_if_the_store_has_all_its_entries() {
    for has_late_write in [false, true] {
        let separate = Config { wal_dir: Some("/log".into()), ..Config::default() };
        let mut directory = Directory::filled(separate);
        if has_late_write {
            let before = directory.copy();
            let mut member = directory.start().unwrap();
            put(&mut member, "late");
            stop(member);
            directory.remove("store");
            directory.fs.create_dir_all(Path::new("/data/member/store")).unwrap();
            for name in before.names("store") {
                let path = format!("{MEMBER}/store/{name}");
                directory.write(&path, &before.fs.read(Path::new(&path)).unwrap());
            }
        }
        let wal_dir = directory.config.wal_dir.take();
        let error = directory.start_twice("without the flag").expect_err("the log is elsewhere");
        assert!(error.contains("the last start had --wal-dir=/log"), "{error}");
        let forced = Config {
            bootstrap: BootstrapConfig {
                force_new_cluster: true,
                ..directory.config.clone().bootstrap
            },
            ..directory.config.clone()
        };
        let mut member = directory.start_with(&forced, None).expect("the flag permits it");
        (0..10).for_each(|number| put(&mut member, &format!("new-{number}")));
        stop(member);
        directory.config.wal_dir = wal_dir;
        if has_late_write {
            let error = error_text(&directory.start().expect_err("only the log has `late`"));
            assert!(error.contains("move /data/member/store away"), "{error}");
            directory.remove("store");
        } else {
            let error = error_text(&directory.start().expect_err("the later log is elsewhere"));
            assert!(error.contains("/log has an outdated log"), "{error}");
            directory.config.bootstrap.force_new_cluster = true;
        }
        let member = directory.start().unwrap();
        assert_eq!(
            (has(&member, "late"), has(&member, "new-1")),
            (has_late_write, !has_late_write)
        );
    }
}

/// `snap` keeps the raft snapshots that the member took after it had imported the database.
#[test]
fn an_old_log_is_also_rejected_if_snapshots_are_newer_than_the_database() {
    let config = Config {
        raft: RaftConfig { snapshot_count: 5, max_wals: 100, ..<_>::default() },
        ..Config::default()
    };
    let mut directory = Directory::of_etcd(config);
    let database = directory.fs.read(Path::new(DATABASE)).unwrap();
    let mut member = directory.start().expect("etcd's directory is imported");
    for number in 0..20 {
        put(&mut member, &format!("late-{number}"));
    }
    stop(member);
    directory.fs.rename(Path::new("/data/member/wal"), Path::new("/log")).unwrap();
    directory.remove("store");
    directory.write(DATABASE, &database);
    let mut member = directory.start().expect("a single member starts without its log");
    put(&mut member, "new");
    stop(member);
    directory.config.wal_dir = Some("/log".into());
    let error = error_text(&directory.start().expect_err("the log and the store have diverged"));
    assert!(error.contains("--wal-dir of the last start"), "{error}");
}

#[test]
fn data_that_has_run_needs_its_separate_log() {
    for directory in [Directory::filled(Config::default()), Directory::of_etcd(Config::default())] {
        let (mut directory, had_store) = (directory.copy(), !directory.names("store").is_empty());
        directory.remove("wal");
        let mut default_place = directory.copy();
        default_place.config.wal_dir = Some("/data/member/wal/".into());
        assert_eq!(default_place.start_twice("the default place"), Ok(true));

        directory.config.wal_dir = Some("/log".into());
        let error = directory.start_twice("a separate log").expect_err("it may not be mounted");
        assert!(error.contains("/log has no log"), "{error}");
        assert_eq!(directory.names("store").iter().any(|name| name.ends_with(".seg")), had_store);
        directory.config.bootstrap.force_new_cluster = true;
        assert_eq!(directory.start_twice("forced"), Ok(true));
    }
}

#[test]
fn a_member_that_has_not_written_its_store_yet_needs_its_separate_log() {
    let directory = Directory::filled(Config { wal_dir: Some("/log".into()), ..Config::default() });
    directory.remove("store");
    directory.fs.rename(Path::new("/log"), Path::new("/unmounted")).unwrap();
    let error = directory.start_twice("only the note").expect_err("the log has all keys");
    assert!(error.contains("mount its disk"), "{error}");
    directory.fs.rename(Path::new("/unmounted"), Path::new("/log")).unwrap();
    assert_eq!(directory.start_twice("mounted"), Ok(true));
}

#[test]
fn a_log_can_move_to_its_default_place() {
    let mut directory =
        Directory::filled(Config { wal_dir: Some("/log".into()), ..Config::default() });
    directory.fs.rename(Path::new("/log"), Path::new("/data/member/wal")).unwrap();
    directory.config.wal_dir = None;
    assert_eq!(directory.start_twice("moved"), Ok(true));
    directory.remove("wal");
    assert_eq!(directory.start_twice("lost in the default place"), Ok(true));
}
