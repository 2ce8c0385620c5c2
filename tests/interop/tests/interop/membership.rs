//! Reads the members and leases of a cluster from etcd's database. Applying etcd's log with Quorate's code must result
//! in the same bytes.

use api::etcdserverpb::InternalRaftRequest;
use backend::{Bucket, Opened, Store};
use bytes::Bytes;
use interop::release::{Release, releases};
use interop::store::{Database, Items};
use interop::{Log, Member, read_log};
use lease::Lessor;
use member::{Cluster, Downgrade, Error, InitialCluster, Version};
use prost::Message;
use quorate_interop as interop;
use raftpb::{ConfChange, Entry, EntryType};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use vfs::{MemFs, OsFs};
use wal::snap::Snapshotter;

const PEER_URL: &str = "http://127.0.0.1:2380";
/// A name with characters that JSON encoders in Go escape.
const NAME: &str = "<one & only>";
const MAX_LEARNERS: usize = 1;

/// The small buckets with members and leases.
const BUCKETS: [Bucket; 4] =
    [Bucket::Cluster, Bucket::Lease, Bucket::Members, Bucket::MembersRemoved];

#[test]
fn members_and_leases_of_etcd_are_read_and_its_log_is_applied() {
    for release in releases() {
        let temp = tempfile::tempdir().unwrap();
        run_member(&release, temp.path());
        let database = Database::read(&temp.path().join("member/snap/db")).unwrap();
        let log = read_log(temp.path());
        let (cluster, leases) = check_loaded(&database);
        check_first_entry(&log);
        check_snapshot_file(&release, temp.path(), &cluster);
        // Before 3.6, the log contains the members' names and the cluster version in a form that only those releases
        // can apply.
        let applied =
            if release.has_storage_version() { check_applied(&log, &database) } else { 0 };
        testkit::figures::note(
            &format!("interop-membership-{}", release.version),
            format!(
                "{} members, {} removed, {leases} leases read; {applied} entries applied with equal \
                 buckets; first entry and snapshot file equal",
                cluster.members().len(),
                cluster.removed().count()
            ),
        );
    }
}

/// Runs a member and changes its cluster and leases.
fn run_member(release: &Release, data: &Path) {
    let mut server = release.server(NAME, &["--snapshot-count=1", "--unsafe-no-fsync"]);
    server.set_advertised_peer_url(PEER_URL.to_owned());
    let member = Member::start(server, data);
    let ctl = |words: &[&str]| release.ctl(&member, words);
    let hex = |response: &Value, path: &str| {
        let id = response.pointer(path).unwrap_or_else(|| panic!("{path} in {response}"));
        id.as_u64().map(|id| format!("{id:x}")).unwrap()
    };
    // Without a linearizable read in between, etcd 3.5.1 can ignore the second of two changes (etcd#14040).
    let change = |words: &[&str]| {
        ctl(&["get", "a"]);
        ctl(words)
    };
    let added = change(&["member", "add", "gone", "--learner", "--peer-urls=http://127.0.0.1:1"]);
    let removed = hex(&added, "/member/ID");
    change(&["member", "update", &removed, "--peer-urls=http://127.0.0.1:2,http://a:3"]);
    change(&["member", "remove", &removed]);
    // Use another URL: the id depends on the URL and the second, and the id of a removed member cannot be used again.
    change(&["member", "add", "new", "--learner", "--peer-urls=http://127.0.0.1:4"]);
    for (key, ttl) in [("a", "1000"), ("b", "70000"), ("c", "9000000000")] {
        let lease = hex(&ctl(&["lease", "grant", ttl]), "/ID");
        ctl(&["put", key, "value", &format!("--lease={lease}")]);
        if key == "b" {
            ctl(&["lease", "revoke", &lease]);
        }
    }
    member.stop();
}

/// Returns a store with the small buckets of etcd's database that this test needs.
fn load_store(database: &Database) -> Store {
    let mut store = empty_store();
    for bucket in BUCKETS {
        for (key, value) in database.bucket(bucket.name()) {
            store.set(bucket, key, value);
        }
    }
    store
}

fn empty_store() -> Store {
    let fs = Arc::new(MemFs::new());
    let Opened { store, .. } =
        backend::open(fs, Path::new("/db"), backend::Options::default()).unwrap();
    store
}

/// Checks that Quorate can read members and leases from the database and encode them identically.
fn check_loaded(database: &Database) -> (Cluster, usize) {
    let store = load_store(database);
    let cluster = Cluster::load(store.buckets()).unwrap();
    let members: Items = cluster
        .members()
        .map(|member| (format!("{:x}", member.id).into(), member.to_json().into()))
        .collect();
    assert_eq!(&members, database.bucket("members"));
    assert_eq!((members.len(), cluster.removed().count()), (2, 1));
    let conf_state = member::conf_state_json(&cluster.conf_state());
    let stored = &database.bucket("meta")[&b"confState"[..]];
    assert_eq!(conf_state, String::from_utf8_lossy(stored));

    let live = database.live();
    let keys = live.values().map(|kv| (Bytes::from(kv.key.clone()), kv.lease));
    let (lessor, orphans) =
        Lessor::load(store.buckets(), min_ttl(), keys.filter(|(_, lease)| *lease != 0)).unwrap();
    assert!(orphans.is_empty(), "{orphans:?}");
    let attached =
        |lease: lease::Lease| -> Vec<Bytes> { lessor.keys(lease.id).unwrap().cloned().collect() };
    let mut leases: Vec<_> = lessor.list().map(|lease| (lease.ttl, attached(lease))).collect();
    leases.sort();
    assert_eq!(leases, [(1000, vec!["a".into()]), (9_000_000_000, vec!["c".into()])]);
    (cluster, leases.len())
}

fn min_ttl() -> i64 {
    lease::min_ttl(10, Duration::from_millis(100))
}

/// Checks that Quorate's first log entry equals etcd's.
fn check_first_entry(log: &Log) {
    let initial = InitialCluster::parse(&format!("{NAME}={PEER_URL}")).unwrap();
    let computed = member::bootstrap_entries(&initial.members("etcd-cluster").unwrap());
    let parts = |entry: &Entry| (entry.term(), entry.r#type(), entry.data().to_vec());
    assert_eq!(computed.len(), 1);
    let change = |entry: &Entry| ConfChange::decode(entry.data()).unwrap();
    let reference = &log.entries[&1];
    // Releases before 3.6 encode the id 0 explicitly.
    let mut expected = change(reference);
    expected.id = expected.id.filter(|id| *id != 0);
    assert_eq!(change(&computed[0]), expected);
    if change(reference).id.is_none() {
        assert_eq!(parts(&computed[0]), parts(reference));
    }
}

/// Compares the content of the latest snapshot file with the content that Quorate would write. Only paths and values
/// are compared, because the indexes differ in releases before 3.6.
fn check_snapshot_file(release: &Release, data: &Path, cluster: &Cluster) {
    let snapshot = Snapshotter::new(Arc::new(OsFs), &data.join("member/snap")).load().unwrap();
    let reference: Value = serde_json::from_slice(snapshot.data()).unwrap();
    let computed: Value = serde_json::from_str(&member::v2_store_json(cluster)).unwrap();
    let mut leaves = [BTreeMap::new(), BTreeMap::new()];
    collect_leaves(&computed["Root"], &mut leaves[0]);
    collect_leaves(&reference["Root"], &mut leaves[1]);
    if !release.has_storage_version() {
        // The database of 3.5.1 does not contain the members' attributes.
        leaves[1].retain(|path, _| !path.ends_with("/attributes"));
    }
    assert_eq!(leaves[0], leaves[1], "{}", release.version);
    assert_eq!(computed["CurrentVersion"], reference["CurrentVersion"]);
}

fn collect_leaves(node: &Value, leaves: &mut BTreeMap<String, String>) {
    let text = |name: &str| node[name].as_str().unwrap().to_owned();
    let children = node["Children"].as_object();
    if children.is_none_or(serde_json::Map::is_empty) {
        leaves.insert(text("Path"), text("Value"));
    }
    for child in children.into_iter().flat_map(serde_json::Map::values) {
        collect_leaves(child, leaves);
    }
}

/// Applies the log from its start, and compares the resulting buckets.
fn check_applied(log: &Log, database: &Database) -> usize {
    let mut store = empty_store();
    let mut cluster = Cluster::default();
    let mut lessor = Lessor::default();
    let mut applied = 0;
    for entry in log.entries.range(..=log.commit).map(|(_, entry)| entry) {
        if entry.data().is_empty() {
            continue;
        }
        applied += 1;
        if entry.r#type() == EntryType::EntryConfChange {
            let change = ConfChange::decode(entry.data()).unwrap();
            match cluster.validate(&change, MAX_LEARNERS) {
                Ok(valid) => cluster.apply(&mut store, valid),
                Err(error) => assert!(matches!(error, Error::Rejected(_)), "{error}"),
            }
        } else {
            let request = InternalRaftRequest::decode(entry.data()).unwrap();
            apply(request, &mut store, &mut cluster, &mut lessor);
        }
    }
    for bucket in BUCKETS {
        let computed: Items = store.buckets().bucket(bucket).iter().map(to_vecs).collect();
        assert_eq!(&computed, database.bucket(bucket.name()), "bucket {}", bucket.name());
    }
    applied
}

fn to_vecs((key, value): (&Bytes, &Bytes)) -> (Vec<u8>, Vec<u8>) {
    (key.to_vec(), value.to_vec())
}

fn apply(
    request: InternalRaftRequest,
    store: &mut Store,
    cluster: &mut Cluster,
    lessor: &mut Lessor,
) {
    if let Some(set) = request.cluster_member_attr_set {
        let attributes = set.member_attributes.unwrap_or_default();
        let (name, urls) = (attributes.name, attributes.client_urls);
        assert_eq!(cluster.set_attributes(store, set.member_id, name, urls), Ok(true));
    } else if let Some(set) = request.cluster_version_set {
        cluster.set_version(store, Version::parse(&set.ver).unwrap()).unwrap();
    } else if let Some(set) = request.downgrade_info_set {
        let target = set.enabled.then(|| Version::parse(&set.ver).unwrap());
        cluster.set_downgrade(store, Downgrade { target });
    } else if let Some(grant) = request.lease_grant {
        let ttl = lessor.grant(store, grant.id, grant.ttl, min_ttl(), None).unwrap();
        assert!(ttl >= grant.ttl);
    } else if let Some(put) = request.put {
        lessor.attach(&put.key, put.lease);
    } else if let Some(revoke) = request.lease_revoke {
        assert_eq!(lessor.revoke(store, revoke.id).unwrap(), ["b"]);
    } else {
        panic!("an unexpected entry: {request:?}");
    }
}
