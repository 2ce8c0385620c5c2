//! Tests of the rotation of log files.

use super::*;
use std::ffi::OsStr;
use std::io::Read as _;
use std::os::unix::ffi::OsStrExt as _;
use std::time::{Duration, Instant};
use testkit::Rng;

fn rules() -> Rotation {
    Rotation { max_bytes: 10, max_age_days: 0, max_backups: 0, local_time: false, compress: false }
}

fn names(path: &Path) -> Vec<String> {
    let rotated = rotated_files(path).expect("the folder is readable");
    rotated.into_iter().map(|file| file.name).collect()
}

#[test]
fn the_rotation_config_is_parsed_and_validated() {
    let default = "{\"maxsize\": 100, \"maxage\": 0, \"maxbackups\": 0, \"localtime\": false, \
                   \"compress\": false}";
    let rotation = Rotation::parse(default).expect("etcd's default config is valid");
    assert_eq!(rotation, Rotation { max_bytes: 100 << 20, ..rules() });
    let some = Rotation::parse("{\"maxbackups\": 3, \"compress\": true, \"x\": 1}");
    let want = Rotation { max_bytes: 100 << 20, max_backups: 3, compress: true, ..rules() };
    assert_eq!(some, Ok(want));
    let error = |text: &str| Rotation::parse(text).expect_err(text);
    assert!(error("{").starts_with("improperly formatted log rotation config: "));
    for (text, reason) in [
        ("{\"maxsize\":\"1\"}", "maxsize must be a whole number from 0 to 4294967295"),
        ("{\"compress\":1}", "compress must be true or false"),
        ("[]", "it must be a JSON object"),
    ] {
        assert_eq!(error(text), format!("invalid log rotation config: {reason}"));
    }
}

#[test]
fn a_full_file_is_rotated() {
    let folder = tempfile::tempdir().expect("the temporary folder is created");
    let path = folder.path().join("etcd.log");
    let mut file = RotatingFile::open(&path, rules()).expect("the file can be opened");
    for line in ["1234567\n", "ab\n", "a line of more than ten bytes\n", "c\n"] {
        file.write(line.as_bytes()).expect("the line is written");
    }
    assert_eq!(fs::read_to_string(&path).expect("the log file is readable"), "c\n");
    assert_eq!(names(&path).len(), 3, "each rotation leaves one file");
    drop(file);
    // The size of an existing file counts after a restart.
    fs::write(&path, "123456789\n").expect("the file is written");
    let mut file = RotatingFile::open(&path, rules()).expect("the file can be opened");
    file.write(b"d\n").expect("the line is written");
    assert_eq!(fs::read_to_string(&path).expect("the log file is readable"), "d\n");
}

#[test]
fn lines_are_written_to_the_old_file_if_the_rotation_fails() {
    let folder = tempfile::tempdir().expect("the temporary folder is created");
    let logs = folder.path().join("logs");
    let path = logs.join("etcd.log");
    let mut file = RotatingFile::open(&path, rules()).expect("the file can be opened");
    file.write(b"12345678\n").expect("the line is written");
    // A regular file replaces the folder, so the rotation fails. The hard link keeps the open file readable.
    let kept = folder.path().join("kept");
    fs::hard_link(&path, &kept).expect("the hard link is created");
    fs::remove_dir_all(&logs).expect("the path exists");
    fs::write(&logs, "").expect("the file is written");
    file.write(b"abc\n").expect_err("the path of the log folder is a regular file");
    assert_eq!(fs::read_to_string(&kept).expect("the log file is readable"), "12345678\nabc\n");
    fs::remove_file(&logs).expect("the path exists");
    file.write(b"d\n").expect("the line is written");
    assert_eq!(fs::read_to_string(&path).expect("the log file is readable"), "d\n");
}

#[test]
fn failed_writes_do_not_fill_a_file() {
    let folder = tempfile::tempdir().expect("the temporary folder is created");
    let path = folder.path().join("etcd.log");
    let mut file = RotatingFile::open(&path, rules()).expect("the file can be opened");
    file.write(b"1234\n").expect("the line is written");
    let read_only = File::open(&path).expect("the log file is readable");
    let writable = std::mem::replace(&mut file.file, read_only);
    file.write(b"lost\n").expect_err("the file is not open for writing");
    file.file = writable;
    file.write(b"5678\n").expect("the line is written");
    assert_eq!(fs::read_to_string(&path).expect("the log file is readable"), "1234\n5678\n");
}

#[test]
fn a_file_contains_as_many_lines_as_fit() {
    let folder = tempfile::tempdir().expect("the temporary folder is created");
    for seed in 0..10 {
        let mut rng = Rng::new(seed);
        let path = folder.path().join(format!("{seed}.log"));
        let mut file = RotatingFile::open(&path, rules()).expect("the file can be opened");
        let mut expected = String::new();
        for nth in 0..30 {
            let line = "x".repeat(rng.below(12)) + "\n";
            if expected.len() + line.len() > 10 {
                expected.clear();
            }
            expected += &line;
            file.write(line.as_bytes()).expect("the line is written");
            let text = fs::read_to_string(&path).expect("the log file is readable");
            assert_eq!(text, expected, "seed {seed}, line {nth}");
        }
    }
}

#[test]
fn surplus_files_are_removed_at_the_start_and_after_a_rotation() {
    let folder = tempfile::tempdir().expect("the temporary folder is created");
    let path = folder.path().join("etcd.log");
    let fill = || {
        for day in 1..=5 {
            let name = format!("etcd-2026-01-0{day}T00-00-00.000.log");
            fs::write(folder.path().join(name), "full").expect("the file is written");
        }
    };
    let wait = || {
        let deadline = Instant::now() + Duration::from_secs(60);
        while names(&path).len() > 1 {
            assert!(Instant::now() < deadline, "surplus files are left: {:?}", names(&path));
            std::thread::yield_now();
        }
    };
    fill();
    let rules = Rotation { max_backups: 1, ..rules() };
    let mut file = RotatingFile::open(&path, rules).expect("the file can be opened");
    wait();
    file.write(b"12345678\n").expect("the line is written");
    fill();
    file.write(b"12345678\n").expect("the line is written");
    wait();
}

#[test]
fn a_removed_file_is_created_again() {
    let folder = tempfile::tempdir().expect("the temporary folder is created");
    let path = folder.path().join("logs/etcd.log");
    let mut file = RotatingFile::open(&path, rules()).expect("the file can be opened");
    file.write(b"12345678\n").expect("the line is written");
    fs::remove_dir_all(folder.path().join("logs")).expect("the path exists");
    file.write(b"abc\n").expect("the line is written");
    assert_eq!(fs::read_to_string(&path).expect("the log file is readable"), "abc\n");
}

#[test]
fn a_file_can_be_exactly_full() {
    let folder = tempfile::tempdir().expect("the temporary folder is created");
    let path = folder.path().join("etcd.log");
    let mut file = RotatingFile::open(&path, rules()).expect("the file can be opened");
    for line in ["12345\n", "abc\n", "d\n"] {
        file.write(line.as_bytes()).expect("the line is written");
    }
    let full = folder.path().join(&names(&path)[0]);
    assert_eq!(fs::read_to_string(full).expect("the log file is readable"), "12345\nabc\n");
}

#[test]
fn rotated_file_names_contain_the_utc_or_local_time() {
    let now = "2026-01-02T15:04:05.678+02:00".parse().expect("the timestamp is valid");
    let name = |local| rotated_name(Path::new("logs/etcd.log"), &now, local);
    assert_eq!(name(false), Path::new("logs/etcd-2026-01-02T13-04-05.678.log"));
    assert_eq!(name(true), Path::new("logs/etcd-2026-01-02T15-04-05.678.log"));
    let bare = rotated_name(Path::new("log"), &now, false);
    assert_eq!(bare, Path::new("./log-2026-01-02T13-04-05.678"));
}

#[test]
fn surplus_and_old_files_are_removed_and_the_others_are_compressed() {
    let folder = tempfile::tempdir().expect("the temporary folder is created");
    let path = folder.path().join("e.log");
    let now: DateTime<Utc> = "2026-01-10T00:00:00Z".parse().expect("the timestamp is valid");
    let fill = || {
        for day in 1..=5 {
            let name = format!("e-2026-01-0{day}T00-00-00.000.log");
            fs::write(folder.path().join(name), format!("day {day}")).expect("the file is written");
        }
        // Neither of these names is that of a rotated file. The second one is not UTF-8.
        fs::write(folder.path().join("e-other.log"), "another's").expect("the file is written");
        fs::write(folder.path().join(OsStr::from_bytes(b"e-\xff.log")), "")
            .expect("the file is written");
    };
    fill();
    clean_up(&path, &Rotation { max_age_days: 7, ..rules() }, now).expect("the cleanup succeeds");
    assert_eq!(names(&path), [3, 4, 5].map(|day| format!("e-2026-01-0{day}T00-00-00.000.log")));
    fill();
    let keep_two = Rotation { max_backups: 2, compress: true, ..rules() };
    // A directory prevents the compression of the latest file.
    let latest_gz = folder.path().join("e-2026-01-05T00-00-00.000.log.gz");
    fs::create_dir(&latest_gz).expect("the directory is created");
    clean_up(&path, &keep_two, now).expect_err("a file cannot replace a directory");
    let kept = [
        "e-2026-01-04T00-00-00.000.log.gz",
        "e-2026-01-05T00-00-00.000.log",
        "e-2026-01-05T00-00-00.000.log.gz",
    ];
    assert_eq!(names(&path), kept);
    fs::remove_dir(&latest_gz).expect("the directory is empty");
    // The compression of the latest file was interrupted.
    fs::write(&latest_gz, "half").expect("the file is written");
    clean_up(&path, &keep_two, now).expect("the cleanup succeeds");
    let kept = ["e-2026-01-04T00-00-00.000.log.gz", "e-2026-01-05T00-00-00.000.log.gz"];
    assert_eq!(names(&path), kept);
    let mut text = String::new();
    let file = File::open(folder.path().join(kept[1])).expect("the file can be opened");
    flate2::read::GzDecoder::new(file).read_to_string(&mut text).expect("the file is valid gzip");
    assert_eq!(text, "day 5");
    assert!(folder.path().join("e-other.log").exists());
}

#[test]
fn a_compressed_file_is_not_written_through_a_link() {
    let folder = tempfile::tempdir().expect("the temporary folder is created");
    let [full, other] = ["full.log", "other"].map(|name| folder.path().join(name));
    fs::write(&full, "a line").expect("the file is written");
    fs::write(&other, "unchanged").expect("the file is written");
    std::os::unix::fs::symlink(&other, compressed_name(&full)).expect("the link is created");
    compress(&full).expect("the compression succeeds");
    assert_eq!(fs::read(&other).expect("the target of the link still exists"), b"unchanged");
}
