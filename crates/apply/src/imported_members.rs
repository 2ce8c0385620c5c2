//! Corrects the members in imported databases of etcd 3.5 and earlier. Their members buckets can contain members that
//! were removed long ago, or members of the cluster from which a backup was restored.
//!
//! Those releases ignore the buckets, and take the members from the latest `.snap` file and from the log. Compat: this
//! module does the same, but replays only the entries that etcd had already applied to the database: those up to its
//! consistent index. The member applies later entries as usual.
//!
//! Source: etcd 3.5 `server/etcdserver/api/membership/cluster.go: Recover`.

use crate::image::seal;
use crate::membership::apply_attributes;
use crate::v2_requests::apply_v2_request;
use crate::{ImageError, entry};
use backend::{Bucket, Opened, Store};
use member::{Cluster, Version};
use prost::Message as _;
use raftpb::{ConfChange, Entry, EntryType};

/// Key of the storage version in the bucket `meta`. Only databases of etcd 3.6 and later have this key, and their
/// members need no correction.
const STORAGE_VERSION: &[u8] = b"storageVersion";

/// The fixed limit of learners in etcd 3.4 and 3.5. Some builds, such as OpenShift's, permit more.
const ETCD_3_5_MAX_LEARNERS: usize = 1;

/// Replaces the members of an imported database, unless it is of etcd 3.6 or later. Then seals and syncs the store.
///
/// `v2_store` is the JSON of etcd's v2 store from the `.snap` file at which the log starts, if there is such a file.
/// It provides the initial members. `entries` are the log entries after that snapshot, which change these members.
///
/// The log also contains the learners that etcd rejected because of its limit, which can differ from this member's
/// `--max-learners`. So a learner is added beyond the limit of etcd 3.5 only if the database contains its id.
///
/// # Errors
/// [`ImageError::Members`], or `ImageError::Store` if the store cannot be written. The store must then be discarded.
pub fn import_members(
    opened: &mut Opened,
    v2_store: Option<&[u8]>,
    entries: &[Entry],
) -> Result<(), ImageError> {
    let store = &mut opened.store;
    if store.buckets().get(Bucket::Meta, STORAGE_VERSION).is_some() {
        return seal(opened);
    }
    let stored_ids: Vec<u64> = [Bucket::Members, Bucket::MembersRemoved]
        .into_iter()
        .flat_map(|bucket| store.buckets().bucket(bucket).keys())
        .filter_map(|key| u64::from_str_radix(std::str::from_utf8(key).ok()?, 16).ok())
        .collect();
    let mut cluster = v2_store.map(member::parse_v2_store).transpose()?.unwrap_or_default();
    cluster.replace_in(store)?;
    let (index, term) = (store.consistent_index(), store.term());
    for entry in entries.iter().take_while(|entry| entry.index() <= index) {
        apply_cluster_effects(&mut cluster, store, entry, &stored_ids)?;
    }
    store.commit(index, term);
    seal(opened)
}

/// Applies only the effect of an entry on the members and the cluster version. `stored_ids` are the current and the
/// removed members in etcd's database.
fn apply_cluster_effects(
    cluster: &mut Cluster,
    store: &mut Store,
    entry: &Entry,
    stored_ids: &[u64],
) -> Result<(), member::Error> {
    if entry.r#type() == EntryType::EntryConfChange {
        let change = ConfChange::decode(entry.data())
            .map_err(|error| member::Error::BadContext { reason: error.to_string() })?;
        let was_accepted = stored_ids.contains(&change.node_id());
        let max_learners = if was_accepted { usize::MAX } else { ETCD_3_5_MAX_LEARNERS };
        return match cluster.validate(&change, max_learners) {
            Ok(valid) => {
                cluster.apply(store, valid);
                Ok(())
            }
            Err(member::Error::Rejected(_)) => Ok(()),
            Err(error) => Err(error),
        };
    }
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
    fn databases_with_a_storage_version_are_unchanged() {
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
