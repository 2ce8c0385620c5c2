//! Tests of leases and their keys, in memory and as stored.
//!
//! The calls are `grant(store, lease_id, ttl, min_ttl, owner)` and `Lessor::load(buckets, min_ttl, keys)`. The minimum time to
//! live, `min_ttl`, is usually 2 here. All times are in seconds. Lease id 0 means no lease.

use super::*;
use backend::{Opened, Options, open};
use proptest::prelude::*;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use vfs::MemFs;

fn opened() -> Opened {
    open(Arc::new(MemFs::new()), Path::new("/db"), Options::default()).unwrap()
}

/// Loads the leases of a store, with these keys and their lease ids. Also returns the keys whose lease does not exist.
fn load(store: &Store, keys: &[(&'static str, i64)]) -> (Lessor, Vec<(Bytes, i64)>) {
    let keys = keys.iter().map(|(key, id)| (Bytes::from_static(key.as_bytes()), *id));
    Lessor::load(store.buckets(), 2, keys).unwrap()
}

#[test]
fn grants_are_checked_and_stored_like_in_etcd() {
    let mut store = opened().store;
    let mut lessor = Lessor::default();
    assert_eq!(lessor.grant(&mut store, 0, MAX_TTL + 1, 2, None), Err(Error::NotFound));
    assert_eq!(lessor.grant(&mut store, 7, MAX_TTL + 1, 2, None), Err(Error::TtlTooLarge));
    assert_eq!(lessor.grant(&mut store, 7, MAX_TTL, 2, None), Ok(MAX_TTL));
    assert_eq!(lessor.grant(&mut store, 7, 5, 2, None), Err(Error::Exists));
    assert_eq!(lessor.grant(&mut store, 7, MAX_TTL + 1, 2, None), Err(Error::TtlTooLarge));
    assert_eq!(lessor.grant(&mut store, -1, i64::MIN, 2, None), Ok(2));
    assert_eq!(lessor.grant(&mut store, 8, 300, 2, None), Ok(300));
    let stored: Vec<_> = store.buckets().bucket(Bucket::Lease).iter().collect();
    // Negative ids are last, because the key contains the id's bit pattern.
    let keys: Vec<_> = stored.iter().map(|(key, _)| key.as_ref()).collect();
    assert_eq!(keys, [7i64.to_be_bytes(), 8i64.to_be_bytes(), [255; 8]]);
    // The protobuf encoding of id 8 (field 1) and time to live 300 (field 2).
    assert_eq!(stored[1].1.as_ref(), b"\x08\x08\x10\xac\x02");
}

#[test]
fn a_key_is_attached_only_to_the_lease_of_its_last_put() {
    let mut store = opened().store;
    let mut lessor = Lessor::default();
    for id in [1, 2] {
        lessor.grant(&mut store, id, 10, 2, None).unwrap();
    }
    let keys = |lessor: &Lessor, id| -> Vec<String> {
        lessor.keys(id).unwrap().map(|key| String::from_utf8_lossy(key).into_owned()).collect()
    };
    lessor.attach(b"b", 1);
    lessor.attach(b"a", 1);
    lessor.attach(b"c", 2);
    assert_eq!(
        (keys(&lessor, 1), keys(&lessor, 2)),
        (vec!["a".into(), "b".into()], vec!["c".into()])
    );
    lessor.attach(b"a", 2);
    lessor.attach(b"b", 0);
    lessor.attach(b"c", 2);
    assert_eq!((keys(&lessor, 1), keys(&lessor, 2)), (vec![], vec!["a".into(), "c".into()]));
    lessor.detach(b"c");
    lessor.detach(b"never there");
    assert_eq!(keys(&lessor, 2), ["a"]);
    assert_eq!((lessor.lease_of(b"a"), lessor.lease_of(b"c")), (2, 0));
    assert!(lessor.keys(3).is_none());
}

#[test]
fn a_revocation_returns_the_keys_in_byte_order() {
    let mut store = opened().store;
    let mut lessor = Lessor::default();
    lessor.grant(&mut store, 9, 10, 2, None).unwrap();
    for key in [&b"\xff"[..], b"a", b"", b"a\0", b"B"] {
        lessor.attach(key, 9);
    }
    let keys = lessor.revoke(&mut store, 9).unwrap();
    assert_eq!(keys, [&b""[..], b"B", b"a", b"a\0", b"\xff"]);
    // The caller then reports each deletion with `detach`, which must have no effect.
    keys.iter().for_each(|key| lessor.detach(key));
    assert!(store.buckets().bucket(Bucket::Lease).is_empty());
    assert_eq!(lessor.revoke(&mut store, 9), Err(Error::NotFound));
}

#[test]
fn checkpoints_are_stored_only_on_request() {
    let mut store = opened().store;
    let mut lessor = Lessor::default();
    lessor.grant(&mut store, 1, 1000, 2, None).unwrap();
    // The arguments are the id, the remaining time, and whether to store it. Lease 2 does not exist, and is ignored.
    lessor.checkpoint(&mut store, 1, 700, false);
    lessor.checkpoint(&mut store, 2, 700, true);
    assert_eq!(lessor.get(1), Some(Lease { id: 1, ttl: 1000, remaining_ttl: 700 }));
    assert_eq!(load(&store, &[]).0.get(1).unwrap().remaining_ttl, 0);
    lessor.checkpoint(&mut store, 1, 600, true);
    assert_eq!(load(&store, &[]).0.get(1).unwrap().remaining_ttl, 600);
    assert_eq!(lessor.list().count(), 1);
}

#[test]
fn stored_leases_are_loaded_and_checked() {
    let mut store = opened().store;
    let mut lessor = Lessor::default();
    lessor.grant(&mut store, 5, 1, 1, None).unwrap();
    let (loaded, orphans) = load(&store, &[("z", 5), ("y", 5), ("lost", 6)]);
    assert_eq!(loaded.get(5).unwrap().ttl, 2, "the TTL is raised to the minimum");
    assert_eq!(loaded.keys(5).unwrap().collect::<Vec<_>>(), ["y", "z"]);
    assert_eq!(orphans, [(Bytes::from_static(b"lost"), 6)]);
    // The first value is not valid protobuf. The second one contains id 5, but is stored under the key of id 6.
    for (key, value) in [(5i64.to_be_bytes(), &b"\xff"[..]), (6i64.to_be_bytes(), b"\x08\x05")] {
        let mut store = opened().store;
        store.set(Bucket::Lease, &key, value);
        let error = Lessor::load(store.buckets(), 2, []).unwrap_err();
        assert!(matches!(error, Error::Corrupt { .. }), "{error}");
    }
}

#[test]
fn the_minimum_ttl_is_one_and_a_half_election_timeouts() {
    let tick = Duration::from_millis(100);
    // The first argument is the election timeout in ticks. `min_ttl` multiplies it by 1.5, rounds down to whole ticks,
    // and then rounds up to whole seconds.
    assert_eq!(min_ttl(10, tick), 2);
    assert_eq!(min_ttl(50, Duration::from_millis(100)), 8);
    assert_eq!(min_ttl(11, Duration::from_secs(1)), 16);
    assert_eq!(min_ttl(2, Duration::from_millis(1000)), 3);
}

#[derive(Clone, Debug)]
enum Op {
    /// A lease id and a time to live.
    Grant(i64, i64),
    Revoke(i64),
    /// A key of one byte and a lease id.
    Put(u8, i64),
    Delete(u8),
    /// A lease id and the remaining time.
    Checkpoint(i64, i64),
}

fn op() -> impl Strategy<Value = Op> {
    let id = -2i64..4;
    prop_oneof![
        (id.clone(), -5i64..100).prop_map(|(id, ttl)| Op::Grant(id, ttl)),
        id.clone().prop_map(Op::Revoke),
        (0u8..8, id.clone()).prop_map(|(key, id)| Op::Put(key, id)),
        (0u8..8).prop_map(Op::Delete),
        (id, 0i64..50).prop_map(|(id, remaining)| Op::Checkpoint(id, remaining)),
    ]
}

proptest! {
    /// After any operations, a lessor that is loaded from the store is equal to the one in memory. For each key that
    /// a lease lists, `lease_of` returns that lease.
    #[test]
    fn a_loaded_lessor_equals_the_one_in_memory(ops in prop::collection::vec(op(), 0..60)) {
        let mut store = opened().store;
        let mut lessor = Lessor::default();
        let mut keys: BTreeMap<u8, i64> = BTreeMap::new();
        for op in ops {
            match op {
                Op::Grant(id, ttl) => _ = lessor.grant(&mut store, id, ttl, 2, None),
                Op::Revoke(id) => {
                    for key in lessor.revoke(&mut store, id).unwrap_or_default() {
                        prop_assert_eq!(keys.remove(&key[0]), Some(id));
                    }
                }
                Op::Put(key, id) if id == 0 || lessor.contains(id) => {
                    lessor.attach(&[key], id);
                    keys.insert(key, id);
                }
                Op::Put(..) => {}
                Op::Delete(key) => {
                    lessor.detach(&[key]);
                    keys.remove(&key);
                }
                Op::Checkpoint(id, remaining) => lessor.checkpoint(&mut store, id, remaining, true),
            }
        }
        let attached = keys.iter().filter(|(_, id)| **id != 0);
        let attached = attached.map(|(key, id)| (Bytes::copy_from_slice(&[*key]), *id));
        let (loaded, orphans) = Lessor::load(store.buckets(), 2, attached).unwrap();
        prop_assert!(orphans.is_empty());
        prop_assert!(loaded.list().eq(lessor.list()));
        for lease in lessor.list() {
            prop_assert!(loaded.keys(lease.id).unwrap().eq(lessor.keys(lease.id).unwrap()));
            for key in lessor.keys(lease.id).unwrap() {
                prop_assert_eq!(lessor.lease_of(key), lease.id);
            }
        }
    }
}
