//! Damages the files of a member with a random history, and compares the salvaged member with the original one.

use super::*;
use crate::config::{BootstrapConfig, Config, RaftConfig};
use crate::simulated::testing::{SingleMember, enable_auth, put};
use crate::simulated::{Disk, Stage};
use api::etcdserverpb::compare::{CompareTarget, TargetUnion};
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::*;
use limits::SplitMix;
use mvcc::Read as _;
use vfs::MemFs;

const LOG: wal::Options = wal::Options { segment_bytes: 1500, sync: true };

fn start(fs: &MemFs, dir: &str, max_wals: usize) -> SingleMember {
    let config = Config {
        data_dir: dir.into(),
        raft: RaftConfig {
            snapshot_count: 20,
            snapshot_catch_up_entries: 1,
            max_wals,
            ..<_>::default()
        },
        ..Config::default()
    };
    let store = backend::Options { segment_bytes: 2000, ..<_>::default() };
    SingleMember::start_with(&Disk { fs: Arc::new(fs.clone()), wal: LOG, store }, config)
}

fn run(fs: &MemFs, from: &str, into: &str, allow_no_auth: bool) -> Result<Salvaged, Fatal> {
    let (data_dir, into) = (Path::new(from), Path::new(into));
    let options = Salvage {
        data_dir,
        wal_dir: None,
        into,
        bump_revision: 1000,
        uses_floor: false,
        allow_no_auth,
    };
    salvage_on(Arc::new(fs.clone()), LOG, &options, &mut |_| ())
}

/// Returns the value and the lease of each key.
fn content(single: &SingleMember) -> BTreeMap<Bytes, (Bytes, i64)> {
    let query = mvcc::RangeQuery { key: "\0".into(), range_end: "\0".into(), ..<_>::default() };
    let records = single.member.view().range(&query).unwrap().records;
    records.into_iter().map(apply::decode_record).map(|kv| (kv.key, (kv.value, kv.lease))).collect()
}

fn files(fs: &MemFs, dir: &str) -> Vec<PathBuf> {
    let mut files = list(fs, Path::new(dir)).unwrap();
    files.retain(|path| path.extension().is_some_and(|suffix| suffix != "tmp"));
    files
}

/// Damages all copies of a text in the files of a directory.
fn destroy(fs: &MemFs, dir: &str, text: &str) {
    for path in files(fs, dir) {
        let bytes = fs.read(&path).unwrap();
        let found =
            (0..).zip(bytes.windows(text.len())).filter(|(_, part)| *part == text.as_bytes());
        found.for_each(|(at, _)| fs.damage(&path, at, b"#"));
    }
}

fn below(random: &mut SplitMix, limit: usize) -> usize {
    usize::try_from(random.next_u64() % limit as u64).unwrap()
}

fn random_request(
    random: &mut SplitMix,
    single: &SingleMember,
    step: usize,
) -> InternalRaftRequest {
    let [key, other] = [(); 2].map(|()| format!("key{:02}", below(random, 30)));
    let (mut request, id) = (InternalRaftRequest::default(), [1, 2][below(random, 2)]);
    let write = put(&key, &format!("value{step}")).put.unwrap();
    let range_end = if step.is_multiple_of(7) { other.clone().into() } else { Bytes::new() };
    let delete = DeleteRangeRequest { key: key.into(), range_end, prev_kv: false };
    match below(random, 30) {
        0 | 1 => request.lease_grant = Some(LeaseGrantRequest { id, ttl: 1000 }),
        2 => request.lease_revoke = Some(LeaseRevokeRequest { id }),
        3..=5 => request.put = Some(PutRequest { lease: id, ..write }),
        6 => request.put = Some(PutRequest { ignore_value: true, value: Bytes::new(), ..write }),
        7..=9 => request.delete_range = Some(delete),
        kind @ 10..=16 => {
            let current = single
                .member
                .view()
                .get(other.as_bytes())
                .unwrap()
                .map(apply::decode_record)
                .unwrap_or_default();
            let (target, expected) = match kind % 2 {
                0 => (CompareTarget::Mod, TargetUnion::ModRevision(current.mod_revision)),
                _ => (CompareTarget::Value, TargetUnion::Value(current.value)),
            };
            let compare = Compare {
                key: other.into(),
                target: target.into(),
                target_union: Some(expected),
                ..<_>::default()
            };
            let [success, failure] =
                [Request::RequestPut(write), Request::RequestDeleteRange(delete)]
                    .map(|request| vec![RequestOp { request: Some(request) }]);
            request.txn = Some(TxnRequest { compare: vec![compare], success, failure });
        }
        17 => {
            request.compaction = Some(CompactionRequest {
                revision: single.member.view().revision(),
                physical: false,
            })
        }
        _ => request.put = Some(write),
    }
    request
}

/// With `keeps_end`, the damage cannot look like the end of the files.
fn damage(random: &mut SplitMix, fs: &MemFs, dir: &str, keeps_end: bool) {
    let files = files(fs, dir);
    let Some(path) = files.get(below(random, files.len().max(1))) else { return };
    let Some(bytes) = fs.read(path).ok().filter(|bytes| !bytes.is_empty()) else { return };
    let (at, from) = (below(random, bytes.len()), below(random, bytes.len()) / 512 * 512);
    let sector = at as u64 / 512 * 512;
    match below(random, if keeps_end && files.last() == Some(path) { 3 } else { 7 }) {
        0 | 1 => fs.damage(path, at as u64, &[bytes[at] ^ 1 << below(random, 8)]),
        2 => fs.make_unreadable(path, sector),
        3 => fs.damage(path, sector, &[0; 512]),
        4 => fs.damage(path, sector, &bytes[from..bytes.len().min(from + 512)]),
        5 => fs.open(path, OpenMode::Write).unwrap().set_len(at as u64).unwrap(),
        _ => fs.remove(path).unwrap(),
    }
}

#[test]
fn each_difference_is_listed_after_random_damage() {
    let mut seen = BTreeMap::<_, usize>::new();
    for seed in testkit::seeds_from_environment().unwrap_or(46..54) {
        let (random, intact) = (&mut SplitMix(seed), MemFs::new());
        let max_wals = [100, 2, 5][below(random, 3)];
        let mut single = start(&intact, "/old", max_wals);
        for step in 0..150 {
            let _ = single.propose(random_request(random, &single, step));
            if step < 145 || seed.is_multiple_of(2) {
                single.sync_store();
            }
        }
        let (expected, revision) = (content(&single), single.member.view().revision());
        for case in 0..24 {
            let (fs, in_store, in_log) = (intact.duplicate(), case % 4, case % 3);
            (0..in_store).for_each(|_| damage(random, &fs, "/old/member/store", false));
            (0..in_log).for_each(|_| {
                damage(random, &fs, "/old/member/wal", in_store > 0 || seed % 2 == 1)
            });
            fs.record();
            let salvaged = run(&fs, "/old", "/new", false).unwrap();
            assert!(fs.recorded().iter().all(|access| access.operation == vfs::Operation::Read
                || access.path.starts_with("/new")));
            let mut new = start(&fs, "/new", 100);
            let (found, context) =
                (content(&new), format!("seed {seed}, case {case}: {salvaged:?}"));
            for key in found
                .keys()
                .chain(expected.keys())
                .filter(|key| found.get(*key) != expected.get(*key))
            {
                let is_unknown = !found.contains_key(key) && !salvaged.gaps.is_empty();
                assert!(salvaged.keys.contains_key(key) || is_unknown, "{key:?}, {context}");
            }
            if in_log == 0 && (in_store == 0 || max_wals == 100) {
                assert!(
                    salvaged.keys.is_empty()
                        && salvaged.gaps.is_empty()
                        && salvaged.warnings.is_empty(),
                    "{context}"
                );
            }
            assert!(in_store > 0 || seed % 2 == 1 || found == expected, "{context}");
            assert!(new.member.view().compact_revision() > revision, "{context}");
            new.put("key", "value");
            *seen.entry(salvaged.keys.into_values().min()).or_default() += 1;
        }
    }
    assert!(
        [None, Some(KeyLoss::Lost), Some(KeyLoss::Uncertain)]
            .iter()
            .all(|loss| seen.contains_key(loss)),
        "{seen:?}"
    );
}

/// Writes so much that the previous changes are in a sealed segment, and not in the last two files of the log.
fn fill(single: &mut SingleMember) {
    (0..100).for_each(|step| single.put(&format!("filler{step}"), &"x".repeat(100)));
    single.sync_store();
}

#[test]
fn the_footer_names_the_keys_and_the_log_supplies_values() {
    let fs = MemFs::new();
    let mut single = start(&fs, "/old", 2);
    [
        ("a", "first"),
        ("a", "victim"),
        ("b", "victim"),
        ("c", "victim"),
        ("c", "last"),
        ("gone", "x"),
    ]
    .iter()
    .for_each(|(key, value)| single.put(key, value));
    let delete_range = Some(DeleteRangeRequest { key: "gone".into(), ..<_>::default() });
    single.propose(InternalRaftRequest { delete_range, ..<_>::default() }).unwrap();
    fill(&mut single);
    single.put("recent", "victim");
    single.sync_store();
    let (mut expected, fs) = (content(&single), fs.duplicate());
    destroy(&fs, "/old/member/store", "victim");
    destroy(&fs, "/old/member/store", "t\n\x04gone");
    let salvaged = run(&fs, "/old", "/new", false).unwrap();
    assert_eq!(salvaged.keys, [("a".into(), KeyLoss::Older), ("b".into(), KeyLoss::Lost)].into());
    assert!(salvaged.gaps.is_empty());
    expected.insert("a".into(), ("first".into(), 0));
    expected.remove(&b"b"[..]);
    let new = start(&fs, "/new", 2);
    assert_eq!(content(&new), expected);
    assert_eq!(
        (new.member.id(), new.member.cluster_id()),
        (single.member.id(), single.member.cluster_id())
    );
}

#[test]
fn broken_files_and_an_imported_database_are_used() {
    let intact = MemFs::new();
    let mut single = start(&intact, "/old", 100);
    fill(&mut single);
    for (broken, lost) in
        [("/old/member/store", "/old/member/wal"), ("/old/member/wal", "/old/member/store")]
    {
        let fs = intact.duplicate();
        files(&fs, broken)
            .iter()
            .for_each(|path| fs.rename(path, &path.with_added_extension("broken")).unwrap());
        files(&fs, lost).iter().for_each(|path| fs.remove(path).unwrap());
        run(&fs, "/old", "/new", false).unwrap();
        let mut new = start(&fs, "/new", 100);
        assert_eq!(content(&new), content(&single));

        new.put("later", "value");
        let fs = fs.duplicate();
        fs.remove_dir_all(Path::new("/new/member/store")).unwrap();
        let salvaged = run(&fs, "/new", "/third", false).unwrap();
        assert!(
            salvaged.gaps.is_empty() && salvaged.warnings[0].contains("db.imported"),
            "{salvaged:?}"
        );
        assert_eq!(content(&start(&fs, "/third", 100)), content(&new));
    }
}

#[test]
fn authentication_is_not_turned_off_without_the_flag() {
    let intact = MemFs::new();
    let mut single = start(&intact, "/old", 100);
    enable_auth().into_iter().for_each(|request| _ = single.propose(request).unwrap());
    single.sync_store();
    let is_on =
        |fs, dir| start(&fs, dir, 100).member.with_machine(|machine| machine.auth().is_enabled());
    for text in ["authEnabled", "root"] {
        let fs = intact.duplicate();
        destroy(&fs, "/old/member/store", text);
        run(&fs, "/old", "/with-log", false).unwrap();
        assert!(is_on(fs.clone(), "/with-log"));
        files(&fs, "/old/member/wal").iter().for_each(|path| fs.remove(path).unwrap());
        assert!(
            run(&fs, "/old", "/new", false).unwrap_err().to_string().contains("--allow-no-auth")
        );
        assert!(
            run(&fs, "/old", "/new", true).unwrap().warnings[0].contains("Authentication is OFF")
        );
        assert!(!is_on(fs, "/new"));
    }
}

#[test]
fn a_member_of_a_larger_cluster_starts_a_separate_one() {
    let fs = MemFs::new();
    let initial_cluster =
        member::InitialCluster::parse("default=http://localhost:2380,b=http://b:2380").unwrap();
    let mut old = SingleMember::start_on(
        Arc::new(fs.clone()),
        Config {
            data_dir: "/old".into(),
            bootstrap: BootstrapConfig { initial_cluster, ..<_>::default() },
            ..Config::default()
        },
    );
    old.run(Stage::Store);
    let fs = fs.duplicate();
    assert!(run(&fs, "/old", "/new", false).unwrap().warnings[0].contains("had 2 members"));
    let mut new = start(&fs, "/new", 100);
    new.put("key", "value");
    assert_ne!(new.member.cluster_id(), old.member.cluster_id());
}

#[test]
fn unsuitable_directories_are_rejected() {
    let fs = MemFs::new();
    let single = start(&fs, "/old", 100);
    let error = |from, into| go::error_text(&run(&fs, from, into, false).unwrap_err());
    assert!(error("/old", "/new").contains("is locked"));
    drop(single);
    assert!(error("/old", "/old").contains("is not empty"));
    assert!(error("/other", "/new").contains("specify the data directory"));
    fs.create_dir_all(Path::new("/other/member")).unwrap();
    assert!(error("/other", "/new").contains("--wal-dir"));
    fs.create_dir_all(Path::new("/other/member/wal")).unwrap();
    assert!(error("/other", "/new").contains("no readable data"));
    assert!(!fs.exists(Path::new("/new")).unwrap());
}

#[test]
fn a_store_that_was_received_but_not_installed_is_used() {
    let (fs, mut leader) = (MemFs::new(), start(&MemFs::new(), "/data", 5));
    for key in ["a", "b", "c"] {
        leader.put(key, "value");
    }
    let (mut image, mut stream) =
        (leader.member.with_machine(|machine| machine.image()), Vec::new());
    apply::stream::write(&mut image, 0, &mut stream).unwrap();
    let conf_state = Some(leader.member.cluster().conf_state());
    let metadata = raftpb::SnapshotMetadata {
        conf_state,
        index: Some(image.index()),
        term: Some(image.term()),
    };
    start(&fs, "/data", 5)
        .log_snapshot(&stream, raftpb::Snapshot { data: None, metadata: Some(metadata) });
    run(&fs, "/data", "/salvaged", false).unwrap();
    assert_eq!(content(&start(&fs, "/salvaged", 5)), content(&leader));
}
