//! Tests of membership changes, and comparisons of the buckets with those of etcd.

use super::*;
use crate::{promote_context, v2_store_json};
use backend::{Options, open};
use proptest::prelude::*;
use raftpb::ConfChangeType::{
    ConfChangeAddLearnerNode as AddLearner, ConfChangeAddNode as Add,
    ConfChangeRemoveNode as Remove, ConfChangeUpdateNode as Update,
};
use std::path::Path;
use std::sync::Arc;
use vfs::MemFs;

const LEARNERS_MAX: usize = 1;

fn store() -> Store {
    open(Arc::new(MemFs::new()), Path::new("/db"), Options::default()).unwrap().store
}

fn member(id: u64, urls: &[&str], is_learner: bool) -> Member {
    let peer_urls = urls.iter().map(|url| (*url).to_owned()).collect();
    Member { id, peer_urls, is_learner, ..Member::default() }
}

/// Returns a change of the member `id`. `context` is usually the member's JSON. The id of the request, 9, is arbitrary.
fn change(kind: ConfChangeType, id: u64, context: impl Into<Bytes>) -> ConfChange {
    ConfChange {
        id: Some(9),
        r#type: Some(kind.into()),
        node_id: Some(id),
        context: Some(context.into()),
    }
}

fn change_for(kind: ConfChangeType, member: &Member) -> ConfChange {
    change(kind, member.id, member.to_json())
}

/// Returns a cluster with voters 1 and 2, learner 3, and the removed member 4.
fn cluster(store: &mut Store) -> Cluster {
    let mut cluster = Cluster::default();
    let members = [
        (Add, member(1, &["http://a:1"], false)),
        (Add, member(2, &["http://b:1", "http://b:2"], false)),
        (AddLearner, member(3, &["http://c:1"], true)),
        (Add, member(4, &["http://d:1"], false)),
    ];
    for (kind, member) in members {
        let valid = cluster.validate(&change_for(kind, &member), LEARNERS_MAX).unwrap();
        cluster.apply(store, valid);
    }
    let valid = cluster.validate(&change(Remove, 4, ""), LEARNERS_MAX).unwrap();
    cluster.apply(store, valid);
    cluster
}

#[test]
fn changes_are_validated_like_in_etcd() {
    let cluster = cluster(&mut store());
    let rejected = |rejected: Rejected| Err(Error::Rejected(rejected));
    let new = member(5, &["http://e:1"], false);
    let learner = member(5, &["http://e:1"], true);
    let with_used_url = member(5, &["http://e:1", "http://b:2"], false);
    let update = |id, url| ValidChange::Update { id, peer_urls: vec![str::to_owned(url)] };
    let table = [
        (change_for(Add, &new), Ok(ValidChange::Add(new.clone()))),
        (change_for(Add, &member(4, &[], false)), rejected(Rejected::IdRemoved)),
        (change(Add, 4, "not JSON"), rejected(Rejected::IdRemoved)),
        (change_for(Add, &member(1, &["http://e:1"], false)), rejected(Rejected::IdExists)),
        (change_for(Add, &with_used_url), rejected(Rejected::PeerUrlExists)),
        // The next three rows test the limit of learners. It applies only if both the type of the change and the
        // member's JSON specify a learner.
        (change_for(AddLearner, &learner), rejected(Rejected::TooManyLearners)),
        (change_for(AddLearner, &new), Ok(ValidChange::Add(new.clone()))),
        (change_for(Add, &learner), Ok(ValidChange::Add(learner.clone()))),
        (change(Add, 3, promote_context(3)), Ok(ValidChange::Promote(3))),
        (change(Add, 5, promote_context(5)), rejected(Rejected::IdNotFound)),
        (change(Add, 1, promote_context(1)), rejected(Rejected::NotLearner)),
        (change(Remove, 1, ""), Ok(ValidChange::Remove(1))),
        (change(Remove, 4, ""), rejected(Rejected::IdRemoved)),
        (change(Remove, 5, ""), rejected(Rejected::IdNotFound)),
        (change_for(Update, &member(1, &["http://z:1"], true)), Ok(update(1, "http://z:1"))),
        (change_for(Update, &member(1, &["http://a:1"], false)), Ok(update(1, "http://a:1"))),
        (change_for(Update, &member(1, &["http://c:1"], false)), rejected(Rejected::PeerUrlExists)),
        (change_for(Update, &new), rejected(Rejected::IdNotFound)),
    ];
    for (change, expected) in table {
        assert_eq!(cluster.validate(&change, LEARNERS_MAX), expected, "{change:?}");
    }
    // With a maximum of two learners, the second one is accepted.
    assert!(cluster.validate(&change_for(AddLearner, &learner), 2).is_ok());
}

#[test]
fn changes_that_crash_etcd_are_errors() {
    let cluster = cluster(&mut store());
    let validate = |change| cluster.validate(&change, LEARNERS_MAX).unwrap_err();
    for context in ["", "{", "7"] {
        let error = validate(change(Add, 5, context));
        assert!(matches!(error, Error::BadContext { .. }), "{error}");
        let error = validate(change(Update, 1, context));
        assert!(matches!(error, Error::BadContext { .. }), "{error}");
    }
    let mismatch = Error::IdMismatch { node_id: 5, context_id: 6 };
    assert_eq!(validate(change(Add, 5, member(6, &["u"], false).to_json())), mismatch);
    let mismatch = Error::IdMismatch { node_id: 3, context_id: 1 };
    assert_eq!(validate(change(Add, 3, promote_context(1))), mismatch);
    // raft defines the types 0 to 3.
    let unknown = ConfChange { r#type: Some(4), node_id: Some(1), ..Default::default() };
    assert_eq!(check_change(&unknown), Err(Error::UnknownType(4)));
    assert_eq!(validate(unknown), Error::UnknownType(4));
}

#[test]
fn stored_buckets_equal_etcds() {
    let mut store = store();
    let mut cluster = cluster(&mut store);
    let valid = cluster.validate(&change(Add, 3, promote_context(3)), LEARNERS_MAX).unwrap();
    cluster.apply(&mut store, valid);
    let updated = change_for(Update, &member(2, &["http://y:1"], true));
    let valid = cluster.validate(&updated, LEARNERS_MAX).unwrap();
    cluster.apply(&mut store, valid);
    let clients = vec!["http://a:9".to_owned()];
    assert_eq!(cluster.set_attributes(&mut store, 1, "one".to_owned(), clients), Ok(true));
    // Member 4 was removed, so its attributes are ignored. Member 5 never existed.
    assert_eq!(cluster.set_attributes(&mut store, 4, "four".to_owned(), vec![]), Ok(false));
    let unknown = cluster.set_attributes(&mut store, 5, "five".to_owned(), vec![]);
    assert_eq!(unknown, Err(Error::UnknownMember(5)));
    cluster.set_version(&mut store, Version::parse("3.7.0").unwrap()).unwrap();
    let too_new = cluster.set_version(&mut store, Version::parse("3.8.0").unwrap());
    assert!(matches!(too_new, Err(Error::ClusterTooNew { .. })));
    cluster.set_downgrade(&mut store, Downgrade { target: Some(Version::parse("3.6.0").unwrap()) });
    let entries: Vec<String> = store
        .buckets()
        .iter()
        .map(|(bucket, key, value)| {
            let [key, value] = [key, value].map(|bytes| String::from_utf8_lossy(bytes));
            format!("{} {key} {value}", bucket.name())
        })
        .collect();
    let expected = [
        r"cluster clusterVersion 3.7.0",
        r#"cluster downgrade {"target-version":"3.6.0","enabled":true}"#,
        r#"members 1 {"id":1,"peerURLs":["http://a:1"],"name":"one","clientURLs":["http://a:9"]}"#,
        r#"members 2 {"id":2,"peerURLs":["http://y:1"]}"#,
        r#"members 3 {"id":3,"peerURLs":["http://c:1"]}"#,
        r"members_removed 4 removed",
    ];
    assert_eq!(entries, expected);
    assert_eq!(Cluster::load(store.buckets()).as_ref(), Ok(&cluster));
    cluster.set_downgrade(&mut store, Downgrade::default());
    let stored = store.buckets().get(Bucket::Cluster, DOWNGRADE_KEY.as_bytes()).unwrap();
    assert_eq!(stored, r#"{"target-version":"","enabled":false}"#);
    assert_eq!(Cluster::load(store.buckets()), Ok(cluster));
}

/// The dump is the JSON of etcd's v2 store, which is the data of a raft snapshot. `json` and `dump` come from a member
/// of etcd 3.7.1. Statistics and events were removed from the dump.
#[test]
fn bucket_and_dump_equal_etcds() {
    let mut store = store();
    let json = r#"{"id":13668033151171901709,"peerURLs":["http://127.0.0.1:23801"],"name":"a\u003cb\u003e\u0026c","clientURLs":["http://127.0.0.1:24579"]}"#;
    store.set(Bucket::Members, b"bdae9bbc11dd390d", json.as_bytes());
    let cluster = Cluster::load(store.buckets()).unwrap();
    assert_eq!(cluster.member(0xbdae_9bbc_11dd_390d).unwrap().name, "a<b>&c");
    assert_eq!(cluster.members().next().unwrap().to_json(), json);
    let state = crate::conf_state_json(&cluster.conf_state());
    assert_eq!(state, r#"{"voters":[13668033151171901709],"auto_leave":false}"#);
    let dump = r#"{"Root":{"Path":"/","CreatedIndex":0,"ModifiedIndex":0,"ExpireTime":"0001-01-01T00:00:00Z","Value":"","Children":{"0":{"Path":"/0","CreatedIndex":0,"ModifiedIndex":0,"ExpireTime":"0001-01-01T00:00:00Z","Value":"","Children":{"members":{"Path":"/0/members","CreatedIndex":1,"ModifiedIndex":1,"ExpireTime":"0001-01-01T00:00:00Z","Value":"","Children":{"bdae9bbc11dd390d":{"Path":"/0/members/bdae9bbc11dd390d","CreatedIndex":1,"ModifiedIndex":1,"ExpireTime":"0001-01-01T00:00:00Z","Value":"","Children":{"attributes":{"Path":"/0/members/bdae9bbc11dd390d/attributes","CreatedIndex":2,"ModifiedIndex":2,"ExpireTime":"0001-01-01T00:00:00Z","Value":"{\"name\":\"a\\u003cb\\u003e\\u0026c\",\"clientURLs\":[\"http://127.0.0.1:24579\"]}","Children":null},"raftAttributes":{"Path":"/0/members/bdae9bbc11dd390d/raftAttributes","CreatedIndex":1,"ModifiedIndex":1,"ExpireTime":"0001-01-01T00:00:00Z","Value":"{\"peerURLs\":[\"http://127.0.0.1:23801\"]}","Children":null}}}}}}},"1":{"Path":"/1","CreatedIndex":0,"ModifiedIndex":0,"ExpireTime":"0001-01-01T00:00:00Z","Value":"","Children":{}}}},"CurrentIndex":2,"CurrentVersion":2}"#;
    assert_eq!(v2_store_json(&cluster), dump);
}

#[test]
fn a_dump_contains_removed_members_and_the_version() {
    let mut store = store();
    let mut cluster = cluster(&mut store);
    cluster.set_version(&mut store, Version::parse("3.7.0").unwrap()).unwrap();
    let dump: serde_json::Value = serde_json::from_str(&v2_store_json(&cluster)).unwrap();
    let node = |path: &str| dump.pointer(&format!("/Root/Children/0/Children/{path}")).unwrap();
    // The v2 store numbers its own writes, independently of raft. `CreatedIndex` is 1 to 3 for the members 1 to 3, 4
    // for the removed member, and 5 for the cluster version. `CurrentIndex` is the last of these numbers.
    // `CurrentVersion` is the version of the dump's format.
    let removed = node("removed_members/Children/4");
    assert_eq!(removed["Path"], "/0/removed_members/4");
    assert_eq!((&removed["Value"], &removed["CreatedIndex"]), (&"".into(), &4.into()));
    let learner = node("members/Children/3/Children/raftAttributes");
    assert_eq!(learner["Value"], r#"{"peerURLs":["http://c:1"],"isLearner":true}"#);
    assert_eq!(node("version")["Value"], "3.7.0");
    assert_eq!((&dump["CurrentIndex"], &dump["CurrentVersion"]), (&5.into(), &2.into()));
}

#[test]
fn a_change_affects_only_its_own_fields() {
    let mut store = store();
    let mut cluster = cluster(&mut store);
    let clients = vec!["http://c:9".to_owned()];
    for id in [2, 3] {
        let name = format!("name-{id}");
        assert_eq!(cluster.set_attributes(&mut store, id, name, clients.clone()), Ok(true));
    }
    let expected = |id, urls: &[&str]| {
        let (name, client_urls) = (format!("name-{id}"), clients.clone());
        Member { name, client_urls, ..member(id, urls, false) }
    };
    // An update changes only the peer URLs, although its JSON has no name and marks the member as a learner.
    let update = change_for(Update, &member(2, &["http://y:1"], true));
    for change in [update, change(Add, 3, promote_context(3))] {
        let valid = cluster.validate(&change, LEARNERS_MAX).unwrap();
        cluster.apply(&mut store, valid);
    }
    assert_eq!(cluster.member(2), Some(&expected(2, &["http://y:1"])));
    assert_eq!(cluster.member(3), Some(&expected(3, &["http://c:1"])));
    // A member that restarts with other URLs for clients replaces the previous ones.
    assert_eq!(cluster.set_attributes(&mut store, 2, "new".to_owned(), vec![]), Ok(true));
    assert_eq!(cluster.member(2).unwrap().client_urls, [""; 0]);
    assert_eq!(Cluster::load(store.buckets()), Ok(cluster));
}

#[test]
fn an_imported_cluster_completely_replaces_the_stored_one() {
    let mut store = store();
    let mut stored = cluster(&mut store);
    stored.set_version(&mut store, Version::parse("3.7.0").unwrap()).unwrap();
    for version in [Some(Version::parse("3.6.0").unwrap()), None] {
        // Member 4 was removed from the stored cluster, and member 1 from the imported one.
        let members = vec![member(4, &["http://d:1"], false), member(7, &["http://a:1"], true)];
        let imported = Cluster::from_parts(members, [1, 9].into(), version);
        imported.replace_in(&mut store).unwrap();
        assert_eq!(Cluster::load(store.buckets()), Ok(imported));
    }
    let too_new = Version { minor: SERVER_VERSION.minor + 1, ..SERVER_VERSION.major_minor() };
    let too_new = Cluster::from_parts(Vec::new(), BTreeSet::new(), Some(too_new));
    assert!(matches!(too_new.replace_in(&mut store), Err(Error::ClusterTooNew { .. })));
}

#[test]
fn the_conf_state_lists_voters_and_learners_but_no_removed_members() {
    let cluster = cluster(&mut store());
    let state = cluster.conf_state();
    assert_eq!((state.voters, state.learners), (vec![1, 2], vec![3]));
    assert!(cluster.is_removed(4) && !cluster.is_removed(1));
}

#[test]
fn stored_json_can_have_fewer_or_more_fields_than_expected() {
    let mut store = store();
    store.set(Bucket::Members, b"1f", br#"{"peerURLs":["http://a:1"]}"#);
    let downgrade = br#"{"target-version":"3.6.0","enabled":true,"later":{"a":[1]}}"#;
    store.set(Bucket::Cluster, DOWNGRADE_KEY.as_bytes(), downgrade);
    let cluster = Cluster::load(store.buckets()).unwrap();
    // The JSON has no id, so the member has the id in the bucket's key, which is hexadecimal.
    assert_eq!(cluster.member(0x1f), Some(&member(0x1f, &["http://a:1"], false)));
    assert_eq!(
        cluster.downgrade().target.map(|version| version.to_string()).as_deref(),
        Some("3.6.0")
    );
}

#[test]
fn invalid_stores_are_reported() {
    for (bucket, key, value) in [
        (Bucket::Members, "x", "{}"),
        (Bucket::Members, "1", "{"),
        (Bucket::Members, "1", r#"{"id":2}"#),
        (Bucket::MembersRemoved, "", "removed"),
        (Bucket::Cluster, VERSION_KEY, "3.7"),
        (Bucket::Cluster, DOWNGRADE_KEY, r#"{"enabled":true,"target-version":""}"#),
        (Bucket::Cluster, DOWNGRADE_KEY, "["),
    ] {
        let mut store = store();
        store.set(bucket, key.as_bytes(), value.as_bytes());
        let error = Cluster::load(store.buckets()).unwrap_err();
        assert!(matches!(error, Error::Corrupt { .. }), "{key} {value}: {error}");
    }
    let mut store = store();
    store.set(Bucket::Cluster, VERSION_KEY.as_bytes(), b"3.8.0");
    let error = Cluster::load(store.buckets()).unwrap_err();
    assert!(matches!(error, Error::ClusterTooNew { .. }), "{error}");
}

#[test]
fn membership_changes_require_a_quorum_of_started_members() {
    // Each row has the number of voters, and the number of those that have started, that is, that have a name. The four
    // booleans show whether these changes are permitted:
    // 1. add a voter;
    // 2. remove a voter that has never started (not applicable, and written as false, if all voters have started);
    // 3. remove a voter that has started;
    // 4. promote a learner.
    let table = [
        (1, 1, [true, false, false, true]),
        (2, 1, [false, true, false, true]),
        (2, 2, [true, false, true, true]),
        (3, 1, [false, false, false, false]),
        (3, 2, [false, true, false, true]),
        (3, 3, [true, false, true, true]),
        (5, 3, [false, true, false, true]),
    ];
    for (voters, started, expected) in table {
        let mut cluster = Cluster::default();
        for id in 1..=voters {
            let name = if id <= started { "n" } else { "" }.to_owned();
            cluster.members.insert(id, Member { id, name, ..Member::default() });
        }
        let possible = [
            cluster.ready_to_add_voter(),
            started < voters && cluster.ready_to_remove_voter(voters),
            cluster.ready_to_remove_voter(1),
            cluster.ready_to_promote(),
        ];
        assert_eq!(possible, expected, "{started} of {voters}");
    }
}

#[derive(Clone, Debug)]
struct Step {
    kind: ConfChangeType,
    id: u64,
    port: u8,
    is_learner: bool,
    is_promote: bool,
}

fn step() -> impl Strategy<Value = Step> {
    let kind = prop_oneof![Just(Add), Just(AddLearner), Just(Remove), Just(Update)];
    (kind, 1u64..6, 0u8..6, any::<bool>(), any::<bool>()).prop_map(
        |(kind, id, port, is_learner, is_promote)| Step { kind, id, port, is_learner, is_promote },
    )
}

/// Generates changes that can be invalid: the type can be unknown, and the context can be that of another member,
/// invalid JSON, or empty.
fn any_change() -> impl Strategy<Value = ConfChange> {
    let context = (1u64..6, any::<bool>()).prop_flat_map(|(id, is_learner)| {
        let json = member(id, &["http://e:1"], is_learner).to_json();
        let texts = [json.into(), promote_context(id), "{}".into(), "{".into(), Bytes::new()];
        prop::sample::select(texts.to_vec())
    });
    (0i32..5, 1u64..6, context).prop_map(|(kind, id, context)| ConfChange {
        id: Some(9),
        r#type: Some(kind),
        node_id: Some(id),
        context: Some(context),
    })
}

proptest! {
    /// A member stops if it applies a change that fails with an error other than `Error::Rejected`. So `check_change`,
    /// which runs before a change enters the log, must reject such a change, whatever members the cluster has when the
    /// change is applied.
    #[test]
    fn a_change_that_passes_the_check_causes_no_fatal_error(change in any_change()) {
        let passes_check = check_change(&change).is_ok();
        let clusters = [Cluster::default(), cluster(&mut store())];
        let can_be_fatal = clusters.iter().any(|cluster| {
            let result = cluster.validate(&change, LEARNERS_MAX);
            !matches!(result, Ok(_) | Err(Error::Rejected(_)))
        });
        prop_assert!(!(passes_check && can_be_fatal), "{:?}", change);
    }

    /// After any changes, the loaded cluster is equal to the one in memory, no two members have the same URL, and no
    /// removed id is used again.
    #[test]
    fn any_changes_preserve_the_invariants(steps in prop::collection::vec(step(), 0..40)) {
        let mut store = store();
        let mut cluster = Cluster::default();
        for Step { kind, id, port, is_learner, is_promote } in steps {
            let context = if is_promote {
                promote_context(id)
            } else {
                member(id, &[&format!("http://h:{port}")], is_learner).to_json().into()
            };
            match cluster.validate(&change(kind, id, context), LEARNERS_MAX) {
                Ok(valid) => cluster.apply(&mut store, valid),
                Err(error) => prop_assert!(matches!(error, Error::Rejected(_)), "{}", error),
            }
            prop_assert!(cluster.removed().all(|id| cluster.member(id).is_none()));
            let mut urls: Vec<_> = cluster.members().flat_map(|member| &member.peer_urls).collect();
            let count = urls.len();
            urls.sort();
            urls.dedup();
            prop_assert_eq!(urls.len(), count);
        }
        prop_assert_eq!(Cluster::load(store.buckets()), Ok(cluster));
    }
}

#[test]
fn the_storage_version_follows_the_cluster_version() {
    let (mut store, mut cluster) = (store(), Cluster::default());
    let storage_version =
        |cluster: &Cluster| cluster.storage_version().map(|version| version.to_string());
    assert_eq!(storage_version(&cluster).as_deref(), Some("3.7.0"));
    // Databases have a storage version only since etcd 3.6.
    for (version, want) in [("3.7.0", Some("3.7.0")), ("3.6.0", Some("3.6.0")), ("3.5.0", None)] {
        cluster.set_version(&mut store, Version::parse(version).unwrap()).unwrap();
        assert_eq!(storage_version(&cluster).as_deref(), want, "{version}");
    }
}
