//! Decides who the members of an imported database are, for a data directory and for a received snapshot.
//!
//! The buckets of a database prove nothing. etcd 3.5.1 to 3.5.19 save no promotion in them (etcd#19557), a restore of
//! etcd 3.4 leaves the members of the earlier cluster, and upgrades keep both. The proof is the `ConfState` of the raft
//! snapshot, with the later changes up to the database's last entry. The member applies further entries as usual.
//!
//! Compat: peer URLs come from the place where the release of the database reads them. Up to etcd 3.5, that is the
//! v2 store in the snapshot, and the log.
//!
//! Source: etcd 3.5 `server/etcdserver/api/membership/cluster.go: Recover`.

use crate::image::seal;
use crate::membership::apply_attributes;
use crate::v2_requests::apply_v2_request;
use crate::{ImageError, entry};
use backend::{Bucket, Opened, Store};
use member::{Cluster, ETCD_3_5_MAX_LEARNERS, Rejected, ValidChange, Version};
use prost::Message as _;
use raftpb::{ConfChange, Entry, EntryType, Snapshot};

/// Key of the storage version in the bucket `meta`. Only databases of etcd 3.6 and later have this key.
const STORAGE_VERSION: &[u8] = b"storageVersion";

/// The oldest release of etcd to which a cluster can return.
const OLDEST_HELD_VERSION: Version = Version { major: 3, minor: 4, patch: 0 };

/// Replaces the members of an imported database by those of `snapshot` and of the `entries` after it. The snapshot is
/// empty if the log starts with its first entry. Then seals and syncs the store.
///
/// # Errors
/// [`ImageError::Members`], or `ImageError::Store` if the store cannot be written. The store must then be discarded.
pub fn decide_members(
    opened: &mut Opened,
    snapshot: &Snapshot,
    entries: &[Entry],
) -> Result<(), ImageError> {
    let store = &mut opened.store;
    let index = store.consistent_index();
    let reads_buckets = store.buckets().get(Bucket::Meta, STORAGE_VERSION).is_some();
    if reads_buckets && entries.last().map_or(snapshot.index(), Entry::index) < index {
        // The missing entries may have changed the members.
        return seal(opened);
    }
    let stored = match Cluster::load(store.buckets()) {
        Err(_) if !reads_buckets => Cluster::default(),
        stored => stored?,
    };
    let mut cluster = match member::parse_v2_store(snapshot.data()) {
        Err(_) if snapshot.data().is_empty() && snapshot.index() == 0 => Cluster::default(),
        Err(_) if snapshot.data().is_empty() || reads_buckets => stored.clone(),
        dumped => dumped?,
    };
    let roles = snapshot.metadata.as_ref().and_then(|metadata| metadata.conf_state.as_ref());
    if let Some(roles) = roles.filter(|roles| !roles.voters.is_empty()) {
        cluster = cluster.with_roles(roles, &stored);
    }
    cluster.replace_in(store)?;
    for entry in entries.iter().take_while(|entry| entry.index() <= index) {
        if entry.r#type() != EntryType::EntryConfChange {
            apply_attributes_or_version(&mut cluster, store, entry)?;
        } else if let Some(change) = accepted_change(&cluster, entry, &stored, reads_buckets)? {
            cluster.apply(store, change);
        }
    }
    if reads_buckets {
        let mut decided = stored.with_roles(&cluster.conf_state(), &cluster);
        decided.replace_in(store)?;
        // The buckets lack the attributes that this member has applied before its upgrade from etcd 3.5.1.
        for member in cluster.members().filter(|member| !member.client_urls.is_empty()) {
            decided.set_attributes(
                store,
                member.id,
                member.name.clone(),
                member.client_urls.clone(),
            )?;
        }
    } else if cluster.version().is_none()
        && let Some(version) = stored.version().filter(|version| *version >= OLDEST_HELD_VERSION)
    {
        // After a restore, only the database has the version. `--hold-cluster-version` could otherwise not hold it.
        cluster.set_version(store, version)?;
    }
    // A database of etcd 3.4 has no term, and would count as just restored.
    let last_applied = entries.iter().find(|entry| entry.index() == index);
    let term = match store.term() {
        0 => last_applied.map_or(snapshot.term(), Entry::term),
        term => term,
    };
    store.commit(index, term);
    seal(opened)
}

/// Replaces the members of an imported database by those in `v2_store`, the data of the snapshot at which the log starts,
/// and in the `entries` after it. Then seals and syncs the store.
///
/// # Errors
/// [`ImageError::Members`], or `ImageError::Store` if the store cannot be written. The store must then be discarded.
pub fn import_members(
    opened: &mut Opened,
    v2_store: Option<&[u8]>,
    entries: &[Entry],
) -> Result<(), ImageError> {
    let data = v2_store.map(bytes::Bytes::copy_from_slice);
    decide_members(opened, &Snapshot { data, metadata: None }, entries)
}

/// Returns the change in an entry, unless etcd has rejected it.
///
/// etcd has judged an addition by its own limit of learners and its own list of URLs. It has accepted those whose ids are
/// `stored`, and if it `reads_buckets`, no others.
fn accepted_change(
    cluster: &Cluster,
    entry: &Entry,
    stored: &Cluster,
    reads_buckets: bool,
) -> Result<Option<ValidChange>, member::Error> {
    let change = ConfChange::decode(entry.data())
        .map_err(|error| member::Error::BadContext { reason: error.to_string() })?;
    let is_stored =
        stored.member(change.node_id()).is_some() || stored.is_removed(change.node_id());
    let is_new = cluster.member(change.node_id()).is_none();
    match cluster.validate(&change, ETCD_3_5_MAX_LEARNERS) {
        Ok(ValidChange::Add(_)) if reads_buckets && !is_stored => Ok(None),
        Err(member::Error::Rejected(Rejected::TooManyLearners | Rejected::PeerUrlExists))
            if is_stored && is_new =>
        {
            Cluster::default().validate(&change, usize::MAX).map(Some)
        }
        Err(member::Error::Rejected(_)) => Ok(None),
        valid => valid.map(Some),
    }
}

fn apply_attributes_or_version(
    cluster: &mut Cluster,
    store: &mut Store,
    entry: &Entry,
) -> Result<(), member::Error> {
    // Attributes and the cluster version are set by v3 requests, or in older releases of etcd by v2 requests.
    let Ok(request) = entry::decode(&entry.data.clone().unwrap_or_default()) else {
        // This does nothing if the data is not a v2 request either.
        apply_v2_request(cluster, store, entry.data());
        return Ok(());
    };
    if let Some(set) = request.cluster_version_set {
        let version = Version::parse(&set.ver).map_err(member::Error::from)?;
        cluster.set_version(store, version)?;
    }
    if let Some(set) = request.cluster_member_attr_set {
        // Attributes of unknown members are ignored.
        let _ = apply_attributes(cluster, store, &set);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v2_requests::tests::v2_request;
    use api::etcdserverpb::InternalRaftRequest;
    use api::membershippb::{Attributes, ClusterMemberAttrSetRequest, ClusterVersionSetRequest};
    use backend::Options;
    use member::{Member, v2_store_json};
    use std::path::Path;
    use std::sync::Arc;
    use vfs::MemFs;

    fn member(id: u64) -> Member {
        Member { id, ..Member::new("", vec![format!("http://h:{id}")], "", None) }
    }

    /// Returns the entry at `index` that removes the member with the id `member_id`.
    fn removal(index: u64, member_id: u64) -> Entry {
        let change = ConfChange {
            r#type: Some(raftpb::ConfChangeType::ConfChangeRemoveNode.into()),
            node_id: Some(member_id),
            ..ConfChange::default()
        };
        Entry {
            r#type: Some(EntryType::EntryConfChange.into()),
            index: Some(index),
            data: Some(change.encode_to_vec().into()),
            ..Entry::default()
        }
    }

    /// Returns a database with the consistent index `index`. Its only member, 99, belongs to another cluster, as after
    /// restoring a backup.
    fn database(index: u64) -> Opened {
        let options = Options::default();
        let mut opened = backend::open(Arc::new(MemFs::new()), Path::new("/s"), options).unwrap();
        Cluster::with_members(vec![member(99)]).replace_in(&mut opened.store).unwrap();
        opened.store.commit(index, 1);
        opened
    }

    #[test]
    fn members_are_rebuilt_from_the_snapshot_and_entries_up_to_the_consistent_index() {
        let v2_store = v2_store_json(&Cluster::with_members(vec![member(1), member(2), member(3)]));
        let entries = [removal(11, 2), removal(12, 3)];
        let mut opened = database(11);
        import_members(&mut opened, Some(v2_store.as_bytes()), &entries).unwrap();
        let cluster = Cluster::load(opened.store.buckets()).unwrap();
        assert_eq!(cluster.members().map(|member| member.id).collect::<Vec<_>>(), [1, 3]);
        assert_eq!(cluster.removed().collect::<Vec<_>>(), [2]);
        assert_eq!(opened.store.consistent_index(), 11);
    }

    #[test]
    fn rejected_changes_are_skipped_and_invalid_ones_are_errors() {
        let v2_store = v2_store_json(&Cluster::with_members(vec![member(1), member(2)]));
        let import = |entry: Entry| {
            let mut opened = database(11);
            import_members(&mut opened, Some(v2_store.as_bytes()), &[entry, removal(11, 2)])?;
            let cluster = Cluster::load(opened.store.buckets()).unwrap();
            Ok::<_, ImageError>(cluster.members().map(|member| member.id).collect::<Vec<_>>())
        };
        // There is no member 9, so its removal is rejected. The next entry still removes member 2.
        assert_eq!(import(removal(10, 9)).unwrap(), [1]);
        let with_data = |data: Vec<u8>| Entry { data: Some(data.into()), ..removal(10, 9) };
        // Invalid changes: data that is not a protobuf message, and a change of the unknown type 9.
        let unknown = ConfChange { r#type: Some(9), ..ConfChange::default() };
        for data in [vec![0xff], unknown.encode_to_vec()] {
            let error = import(with_data(data)).unwrap_err();
            assert!(matches!(error, ImageError::Members(_)), "{error}");
        }
    }

    #[test]
    fn the_database_shows_whether_etcd_accepted_a_second_learner() {
        let v2_store = v2_store_json(&Cluster::with_members(vec![member(1)]));
        let learner = |id| Member { is_learner: true, ..member(id) };
        let addition = |index, id| {
            let change = ConfChange {
                r#type: Some(raftpb::ConfChangeType::ConfChangeAddLearnerNode.into()),
                node_id: Some(id),
                context: Some(learner(id).to_json().into()),
                ..ConfChange::default()
            };
            Entry { data: Some(change.encode_to_vec().into()), ..removal(index, id) }
        };
        // etcd accepted the learners 2, 3 and 4, rejected 5, and then removed 4.
        let entries =
            [addition(7, 2), addition(8, 3), addition(9, 4), addition(10, 5), removal(11, 4)];
        let mut opened = database(11);
        let stored = Cluster::with_members(vec![member(1), learner(2), learner(3)]);
        stored.replace_in(&mut opened.store).unwrap();
        opened.store.set(Bucket::MembersRemoved, b"4", b"removed");
        import_members(&mut opened, Some(v2_store.as_bytes()), &entries).unwrap();
        let cluster = Cluster::load(opened.store.buckets()).unwrap();
        assert_eq!(cluster.members().map(|member| member.id).collect::<Vec<_>>(), [1, 2, 3]);
        assert_eq!(cluster.removed().collect::<Vec<_>>(), [4]);
    }

    #[test]
    fn an_addition_that_the_buckets_lack_counts_only_if_etcd_does_not_read_them() {
        let founders = Cluster::with_members(vec![member(1)]);
        let change = ConfChange {
            r#type: Some(raftpb::ConfChangeType::ConfChangeAddNode.into()),
            node_id: Some(2),
            context: Some(member(2).to_json().into()),
            ..ConfChange::default()
        };
        let addition = [Entry { data: Some(change.encode_to_vec().into()), ..removal(11, 2) }];
        for (reads_buckets, expected) in [(false, vec![1, 2]), (true, vec![1])] {
            let mut opened = database(11);
            founders.clone().replace_in(&mut opened.store).unwrap();
            if reads_buckets {
                opened.store.set(Bucket::Meta, STORAGE_VERSION, b"3.6.0");
            }
            import_members(&mut opened, Some(v2_store_json(&founders).as_bytes()), &addition)
                .unwrap();
            let voters = Cluster::load(opened.store.buckets()).unwrap().conf_state().voters;
            assert_eq!(voters, expected, "{reads_buckets}");
        }
    }

    #[test]
    fn raft_decides_the_roles_whatever_the_buckets_and_the_v2_store_list() {
        let promoted = Member { is_learner: true, ..member(2) };
        let stale = Cluster::with_members(vec![member(1), promoted, member(3), member(99)]);
        let roles =
            raftpb::ConfState { voters: vec![1, 2, 4, 5], learners: vec![3], ..<_>::default() };
        let metadata =
            raftpb::SnapshotMetadata { conf_state: Some(roles), index: Some(10), term: Some(1) };
        let snapshot =
            Snapshot { data: Some(v2_store_json(&stale).into()), metadata: Some(metadata) };
        for is_upgraded in [false, true] {
            let mut opened = database(11);
            stale.replace_in(&mut opened.store).unwrap();
            if is_upgraded {
                opened.store.set(Bucket::Meta, STORAGE_VERSION, b"3.6.0");
            }
            decide_members(&mut opened, &snapshot, &[removal(11, 5)]).unwrap();
            let roles = Cluster::load(opened.store.buckets()).unwrap().conf_state();
            assert_eq!((roles.voters, roles.learners), (vec![1, 2, 4], vec![3]), "{is_upgraded}");
        }
    }

    #[test]
    fn a_database_with_a_storage_version_keeps_its_members_if_the_log_ends_earlier() {
        let mut opened = database(11);
        opened.store.set(Bucket::Meta, STORAGE_VERSION, b"3.6.0");
        import_members(&mut opened, None, &[]).unwrap();
        let cluster = Cluster::load(opened.store.buckets()).unwrap();
        assert_eq!(cluster.members().map(|member| member.id).collect::<Vec<_>>(), [99]);
    }

    #[test]
    fn versions_and_attributes_in_the_log_are_applied() {
        let v2_store = v2_store_json(&Cluster::with_members(vec![member(1), member(2)]));
        let set_version = |ver: &str| {
            let cluster_version_set = Some(ClusterVersionSetRequest { ver: ver.to_owned() });
            let request = InternalRaftRequest { cluster_version_set, ..<_>::default() };
            request.encode_to_vec()
        };
        let attributes = Attributes { name: "one".to_owned(), client_urls: Vec::new() };
        let cluster_member_attr_set =
            Some(ClusterMemberAttrSetRequest { member_id: 1, member_attributes: Some(attributes) });
        let set_attributes = InternalRaftRequest { cluster_member_attr_set, ..<_>::default() };
        let data = [
            set_version("3.5.0"),
            set_attributes.encode_to_vec(),
            v2_request("PUT", "/0/members/2/attributes", r#"{"name":"two"}"#),
            set_version("3.6.0"),
        ];
        let entry = |(data, index): (Vec<u8>, u64)| Entry {
            index: Some(index),
            data: Some(data.into()),
            ..<_>::default()
        };
        let entries: Vec<_> = data.into_iter().zip(10..).map(entry).collect();
        // The entries have the indexes 10 to 13, so the last one is after the consistent index.
        let mut opened = database(12);
        import_members(&mut opened, Some(v2_store.as_bytes()), &entries).unwrap();
        let cluster = Cluster::load(opened.store.buckets()).unwrap();
        assert_eq!(cluster.version(), Some(Version { major: 3, minor: 5, patch: 0 }));
        assert_eq!(
            cluster.members().map(|member| &*member.name).collect::<Vec<_>>(),
            ["one", "two"]
        );
    }

    #[test]
    fn the_log_supplies_the_term_and_the_attributes_that_a_database_lacks() {
        let v2_store = v2_store_json(&Cluster::with_members(vec![member(99)]));
        let data = v2_request("PUT", "/0/members/63/attributes", r#"{"clientURLs":["u:1"]}"#);
        let entry = Entry { index: Some(11), term: Some(4), data: Some(data.into()), r#type: None };
        let mut opened = crate::testing::open(&Arc::new(MemFs::new()));
        Cluster::with_members(vec![member(99)]).replace_in(&mut opened.store).unwrap();
        opened.store.set(Bucket::Meta, STORAGE_VERSION, b"3.6.0");
        opened.store.commit(11, 0);
        import_members(&mut opened, Some(v2_store.as_bytes()), &[entry]).unwrap();
        let cluster = Cluster::load(opened.store.buckets()).unwrap();
        assert_eq!(cluster.member(99).unwrap().client_urls, ["u:1"]);
        assert_eq!(opened.store.term(), 4);
    }

    #[test]
    fn a_member_with_an_incomplete_list_keeps_applying() {
        let cluster_member_attr_set =
            Some(ClusterMemberAttrSetRequest { member_id: 5, member_attributes: None });
        let mut machine = crate::testing::machine();
        machine.apply_request(&InternalRaftRequest { cluster_member_attr_set, ..<_>::default() });
        assert_eq!(machine.cluster().members().len(), 0);
    }

    #[test]
    fn a_non_utf8_member_name_is_imported_with_replacement_characters() {
        let v2_store = v2_store_json(&Cluster::with_members(vec![member(1)]));
        // Field 1301 contains the attributes of member 1: the name "b\xfcro", and a client URL.
        let start = [0xaa, 0x51, 15, 0x08, 1, 0x12, 11, 0x0a, 4];
        let data = [&start[..], b"b\xfcro", &[0x12, 3], b"u:1"].concat();
        let entry = Entry { index: Some(10), data: Some(data.into()), ..Entry::default() };
        let mut opened = database(11);
        import_members(&mut opened, Some(v2_store.as_bytes()), &[entry]).unwrap();
        let cluster = Cluster::load(opened.store.buckets()).unwrap();
        let member = cluster.member(1).unwrap();
        assert_eq!(
            (&*member.name, &member.client_urls[..]),
            ("b\u{fffd}ro", &["u:1".to_owned()][..])
        );
    }
}
