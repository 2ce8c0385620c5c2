//! Checks the database images that Quorate writes with etcd's tools: an image with a million keys, which must need
//! little memory, and many images with random content. `snapshot status` runs bbolt's consistency check and hashes all
//! items.

use crate::content::past;
use bolt::{PageBytes, Reader, write_image};
use interop::hash::{self, hash_kv};
use interop::release::releases;
use interop::store::{Database, History};
use quorate_interop as interop;
use std::fs::File;
use std::path::Path;
use std::process::Command;

const IMAGE_KEYS: u64 = 1_000_000;
/// The maximum memory of the process that writes this image.
const MEMORY_MAX_KIB: u64 = 64 << 10;

#[test]
fn a_database_of_a_million_keys_needs_little_memory() {
    let count: u64 = testkit::scale::size(IMAGE_KEYS / 10, IMAGE_KEYS, IMAGE_KEYS);
    let temp = tempfile::tempdir().unwrap();
    let path = temp.path().join("image.db");
    let (bytes, peak_kib) = write_keys(&path, count);
    assert_eq!(bytes, std::fs::metadata(&path).unwrap().len());
    assert!(peak_kib < MEMORY_MAX_KIB, "{peak_kib} KiB");

    let reader = Reader::open(File::open(&path).unwrap()).unwrap();
    let checked = reader.check().unwrap();
    assert_eq!((checked.buckets, checked.pages + 2), (10, bytes / 4096));
    let computed = hash::status(&reader).unwrap();
    assert_eq!(computed.items, count + 3);

    append_sha256(&path);
    for release in releases() {
        let response = release.utl(&["snapshot", "status", path.to_str().unwrap()]);
        assert_eq!(response["hash"].as_u64(), Some(computed.hash.into()), "{response}");
        assert_eq!(response["revision"].as_i64(), Some(computed.revision), "{response}");
        assert_eq!(response["totalSize"].as_u64(), Some(bytes), "{response}");
        // Compat: releases before 3.6 report all items, later ones only the existing keys.
        let keys = if release.has_storage_version() { count } else { computed.items };
        assert_eq!(response["totalKey"].as_u64(), Some(keys), "{response}");

        // Restoring verifies the SHA-256 of the whole file.
        let data = temp.path().join(format!("restored-{}", release.version));
        let data_dir = format!("--data-dir={}", data.display());
        release.utl(&["snapshot", "restore", path.to_str().unwrap(), &data_dir]);
        let restored = Database::read(&data.join("member/snap/db")).unwrap();
        assert_eq!(restored.bucket("key").len() as u64, count);
        testkit::figures::note(
            &format!("interop-image-{}", release.version),
            format!("{count} keys, {bytes} bytes, peak memory {peak_kib} KiB: accepted"),
        );
    }
}

/// Writes an image with this number of keys in a separate process. Returns its size, and the peak memory of the process
/// in KiB.
fn write_keys(path: &Path, keys: u64) -> (u64, u64) {
    let mut image = Command::new(env!("CARGO_BIN_EXE_image"));
    let output = image.arg(path).arg(keys.to_string()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let response = String::from_utf8(output.stdout).unwrap();
    let (bytes, peak_kib) = response.trim().split_once(' ').unwrap();
    (bytes.parse().unwrap(), peak_kib.parse().unwrap())
}

/// Appends the SHA-256 of the database, as in saved snapshots.
fn append_sha256(path: &Path) {
    let output = Command::new("sha256sum").arg(path).output().unwrap();
    let digits = &String::from_utf8(output.stdout).unwrap()[..64];
    let byte = |start: usize| u8::from_str_radix(&digits[start..start + 2], 16).unwrap();
    let digest: Vec<u8> = (0..64).step_by(2).map(byte).collect();
    let file = File::options().append(true).open(path).unwrap();
    std::io::Write::write_all(&mut &file, &digest).unwrap();
}

const CHANGED_KEYS: u64 = 100_000;

/// An image has three levels of full pages. An etcd member deletes keys in the middle and compacts, so that bbolt
/// merges and splits pages at all levels. bbolt then finds child pages by their first keys, so these must be correct.
#[test]
fn etcd_changes_an_image_at_all_levels() {
    let temp = tempfile::tempdir().unwrap();
    let path = temp.path().join("image.db");
    write_keys(&path, CHANGED_KEYS);
    append_sha256(&path);
    for release in releases() {
        let data = temp.path().join(&release.version);
        let data_dir = format!("--data-dir={}", data.display());
        release.utl(&["snapshot", "restore", path.to_str().unwrap(), &data_dir]);
        let member = release.start(&data, &["--unsafe-no-fsync"]);
        let response = release.hash(&member, 0);
        let db = data.join("member/snap/db");
        let before = Database::read(&path).unwrap();
        assert_eq!(hash_kv(before.bucket("key"), response.revision, -1), response);
        let name = |n: u64| format!("/registry/pods/default/{n:09}");
        for (from, to) in [(20_000, 45_000), (60_000, 60_500), (99_000, 100_000)] {
            release.ctl(&member, &["del", &name(from), &name(to)]);
        }
        let remaining = CHANGED_KEYS - 26_500;
        assert_eq!(member.gateway().key_count().unwrap(), remaining);
        let compact = response.revision + 2;
        release.ctl(&member, &["compact", &compact.to_string(), "--physical"]);
        let response = release.hash(&member, 0);
        member.stop();
        let after = Database::read(&db).unwrap();
        assert_eq!(hash_kv(after.bucket("key"), response.revision, compact), response);
        assert_eq!(after.live().len() as u64, remaining);
        let member = release.start(&data, &["--unsafe-no-fsync"]);
        assert_eq!(release.hash(&member, 0), response);
        testkit::figures::note(
            &format!("interop-changed-{}", release.version),
            format!(
                "{CHANGED_KEYS} keys restored from an image, 26500 deleted, compacted to {} records, \
                 hashes equal, restarts",
                after.bucket("key").len()
            ),
        );
    }
}

const RANDOM_IMAGES: u64 = 60;

#[test]
fn random_images_are_accepted_by_etcd() {
    let images: u64 = testkit::scale::size(20, RANDOM_IMAGES, RANDOM_IMAGES);
    let temp = tempfile::tempdir().unwrap();
    let (mut bytes, mut items, mut overflowing) = (0, 0, 0);
    for seed in 1..=images {
        let mut random = Random(seed);
        let path = temp.path().join(format!("{seed}.db"));
        let page_bytes = 1024 << random.below(7);
        let mut database = database(&mut random);
        let mut file = File::create(&path).unwrap();
        let layout =
            write_image(&mut database, PageBytes::new(page_bytes).unwrap(), &mut file).unwrap();
        bytes += layout.file_bytes();
        items += layout.items();
        let is_large = |value: &Vec<u8>| value.len() > page_bytes as usize;
        overflowing +=
            database.0.values().flat_map(|items| items.values()).filter(|v| is_large(v)).count();
        let reader = Reader::open(File::open(&path).unwrap()).unwrap();
        let computed = hash::status(&reader).unwrap();
        for release in releases() {
            let response = release.utl(&["snapshot", "status", path.to_str().unwrap()]);
            assert_eq!(
                response["hash"].as_u64(),
                Some(computed.hash.into()),
                "seed {seed}: {response}"
            );
            let size = response["totalSize"].as_u64();
            assert_eq!(size, Some(layout.file_bytes()), "seed {seed}: {response}");
        }
        std::fs::remove_file(&path).unwrap();
    }
    let versions: Vec<_> = releases().into_iter().map(|release| release.version).collect();
    testkit::figures::note(
        "interop-images",
        format!(
            "{images} random images, {bytes} bytes, {items} items, {overflowing} larger \
             than a page: accepted by {}",
            versions.join(" and ")
        ),
    );
}

/// `snapshot status` checks the backup's pages and hashes all items.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_of_members_with_a_history_are_accepted() {
    let member = past(&process::subject()).start().await;
    let backup = member.save_backup().await;
    let computed = hash::status(&Reader::open(File::open(&backup).unwrap()).unwrap()).unwrap();
    assert!(computed.revision >= member.expected.model.compacted);
    for release in releases() {
        let status = release.utl(&["snapshot", "status", backup.to_str().unwrap()]);
        assert_eq!(status["hash"].as_u64(), Some(computed.hash.into()), "{status}");
    }
}

/// Verifies that the checks of the other tests detect faults: etcd's tools and Quorate reject corrupt images. All
/// releases of etcd detect a page with two parents. Only the newer one detects keys in the wrong order.
#[test]
fn corrupt_databases_are_rejected_by_quorate_and_etcd() {
    let temp = tempfile::tempdir().unwrap();
    let path = temp.path().join("image.db");
    write_keys(&path, 10_000);
    let valid = std::fs::read(&path).unwrap();
    let is_branch = |page: &usize| valid[page * 4096 + 8..page * 4096 + 10] == [1, 0];
    let branch = (2..valid.len() / 4096).find(is_branch).unwrap();
    let child = |i: usize| branch * 4096 + 16 + i * 16 + 8..branch * 4096 + 16 + i * 16 + 16;
    let mut swapped = valid.clone();
    swapped[child(1)].copy_from_slice(&valid[child(2)]);
    swapped[child(2)].copy_from_slice(&valid[child(1)]);
    let mut twice = valid.clone();
    twice[child(2)].copy_from_slice(&valid[child(1)]);
    for (file, expected, by_all) in
        [(swapped, "expected keys below", false), (twice, "a page with only one reference", true)]
    {
        std::fs::write(&path, &file).unwrap();
        let response = Reader::open(&file).unwrap().check().unwrap_err().to_string();
        assert!(response.contains(expected), "{response}");
        for release in releases() {
            let mut status = Command::new(release.home.join("etcdutl"));
            let output = status.args(["snapshot", "status"]).arg(&path).output().unwrap();
            let must_fail = by_all || release.has_storage_version();
            assert_eq!(!output.status.success(), must_fail, "{}: {output:?}", release.version);
        }
    }
}

/// Returns a database with etcd's buckets and some keys, and additional buckets, keys and values of random sizes.
fn database(random: &mut Random) -> Database {
    let mut database = Database::empty();
    let mut history = History::default();
    for n in 0..random.below(300) {
        history.put(format!("key {n}").as_bytes(), &random.bytes(2000), 0);
    }
    for (key, value) in history.records() {
        database.insert("key", key.as_slice(), value.as_slice());
    }
    let buckets = if random.below(4) == 0 { random.below(2000) } else { random.below(5) };
    for n in 0..buckets {
        let name = format!("other {:016x} {n}", random.next());
        let items = database.0.entry(name.into_bytes()).or_default();
        // Limit the size of images: the more buckets there are, the fewer large items they have.
        let (items_max, key_max, value_max) = match random.below(4) {
            0 => (3, 10, 10),
            1 => (1 + 20_000 / buckets, 20, 40),
            2 => (2 + 200 / (buckets + 1), 32_760, 100),
            _ => (2 + 20 / (buckets + 1), 100, 100_000),
        };
        for _ in 0..random.below(items_max) {
            let mut key = random.next().to_be_bytes().to_vec();
            key.extend(random.bytes(key_max));
            items.insert(key, random.bytes(value_max));
        }
    }
    database
}

/// An xorshift64 generator, so that each run creates the same images.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 1
    }

    /// Returns a number below `limit`, or 0 if `limit` is 0.
    fn below(&mut self, limit: u64) -> u64 {
        (self.next() >> 20) % limit.max(1)
    }

    /// Returns up to `bytes_max` bytes, but usually at most a twentieth.
    fn bytes(&mut self, bytes_max: u64) -> Vec<u8> {
        let bytes_max = if self.below(3) == 0 { bytes_max } else { bytes_max / 20 };
        let length = usize::try_from(self.below(bytes_max + 1)).unwrap();
        vec![b'a' + u8::try_from(self.below(26)).unwrap(); length]
    }
}
