//! Tests of `Client::atomically` (software transactional memory) with conflicts, compared with a simple model of the
//! keys.

use crate::testing::connect;
use crate::{Error, EtcdError, Put};
use fake_server::FakeServer;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use testkit::Rng;

const KEYS: [&str; 4] = ["a", "b", "c", "d"];

type Keys = BTreeMap<&'static str, String>;

/// The keys of the server, and the changes of other clients.
struct Model {
    random: Rng,
    /// The state after each change.
    states: Vec<Keys>,
    /// The number of changes that other clients may still make. Without this limit, a transaction might never succeed.
    changes_left: usize,
    /// The keys that other clients have changed after the revision that the current attempt reads. A first attempt
    /// chooses that revision with its first read, and a retry has it from the start.
    changed: BTreeSet<&'static str>,
}

/// An attempt of a transaction.
#[derive(Default)]
struct Attempt {
    /// Whether the attempt has chosen the revision of its reads. The first attempt chooses it with its first read.
    has_revision: bool,
    /// The values that the attempt has read from the store.
    reads: Keys,
    /// The keys that the attempt has read, and that did not exist.
    missing: BTreeSet<&'static str>,
    /// The changes; `None` is a deletion.
    writes: BTreeMap<&'static str, Option<String>>,
}

impl Model {
    fn current(&self) -> &Keys {
        self.states.last().expect("there is a first state")
    }

    /// With a probability of 1 in 4, puts or deletes a key as another client would, unless `changes_left` is used up.
    fn interfere(&mut self, server: &FakeServer) {
        if self.changes_left == 0 || !self.random.one_in(4) {
            return;
        }
        self.changes_left -= 1;
        let (key, mut keys) = (self.random.pick(&KEYS), self.current().clone());
        if self.random.one_in(3) && keys.remove(key).is_some() {
            server.delete(key);
        } else {
            let value = format!("of another client {}", self.changes_left);
            server.put(key, &value);
            keys.insert(key, value);
        }
        self.changed.insert(key);
        self.states.push(keys);
    }

    /// Checks an attempt that has succeeded, and applies its changes.
    fn commit(&mut self, attempt: Attempt) {
        let matches_reads = |keys: &Keys| {
            attempt.reads.iter().all(|(key, value)| keys.get(key) == Some(value))
                && attempt.missing.iter().all(|key| !keys.contains_key(key))
        };
        if attempt.writes.is_empty() {
            assert!(
                self.states.iter().any(matches_reads),
                "the values are from different revisions"
            );
            return;
        }
        assert!(matches_reads(self.current()), "a conflict was not noticed");
        if attempt.has_revision {
            // The attempt must not overwrite a key that another client has put since the attempt's revision. If the
            // other client has deleted a key that the attempt writes without reading it, that is no conflict.
            let is_put_by_other =
                |key: &&&str| self.changed.contains(**key) && self.current().contains_key(**key);
            let overwritten = attempt.writes.keys().find(is_put_by_other);
            assert_eq!(overwritten, None, "a change of another client was overwritten");
        }
        let mut keys = self.current().clone();
        for (key, value) in attempt.writes {
            match value {
                Some(value) => keys.insert(key, value),
                None => keys.remove(key),
            };
        }
        self.states.push(keys);
    }
}

#[tokio::test]
async fn transactions_notice_all_conflicts_and_see_one_revision() {
    for seed in 0..30 {
        let server = FakeServer::default();
        let client = connect(&server);
        let (random, states) = (Rng::new(seed), vec![Keys::new()]);
        let model =
            RefCell::new(Model { random, states, changes_left: 0, changed: BTreeSet::new() });
        for _ in 0..8 {
            model.borrow_mut().changes_left = 3;
            let has_started = RefCell::new(false);
            let work = async |stm: &super::Stm| {
                let is_retry = has_started.replace(true);
                model.borrow_mut().changed.clear();
                // After a conflict, the revision of the next attempt is known at its start.
                let mut attempt = Attempt { has_revision: is_retry, ..Attempt::default() };
                let steps = model.borrow_mut().random.below(7_usize);
                for step in 0..steps {
                    let (kind, key) = {
                        let random = &mut model.borrow_mut().random;
                        (random.below(5), random.pick(&KEYS))
                    };
                    match kind {
                        0 => {
                            stm.delete(key);
                            attempt.writes.insert(key, None);
                        }
                        1 => {
                            let value = format!("{step}");
                            stm.put(key, &*value);
                            attempt.writes.insert(key, Some(value));
                        }
                        _ => {
                            let value = stm.get(key).await?;
                            let value =
                                value.map(|value| String::from_utf8_lossy(&value).into_owned());
                            if let Some(written) = attempt.writes.get(key) {
                                assert_eq!(value, *written, "an attempt sees its own changes");
                                continue;
                            }
                            if !attempt.has_revision {
                                attempt.has_revision = true;
                                model.borrow_mut().changed.clear();
                            }
                            match value {
                                Some(value) => drop(attempt.reads.insert(key, value)),
                                None => drop(attempt.missing.insert(key)),
                            }
                        }
                    }
                    model.borrow_mut().interfere(&server);
                }
                Ok(attempt)
            };
            let attempt = client.atomically(work).await.expect("the server responds");
            model.borrow_mut().commit(attempt);
            let stored = client.get("").prefix().await.expect("the server responds").kvs;
            let stored = stored.iter().map(|kv| (kv.key_str(), kv.value_str()));
            let model = model.borrow();
            let expected = model.current().iter().map(|(key, value)| (Ok(*key), Ok(&**value)));
            assert!(stored.eq(expected), "seed {seed}");
        }
    }
}

/// The response to a conflict contains the present values, so the next attempt needs no further reads.
#[tokio::test]
async fn a_retry_after_a_conflict_sends_no_range_requests() {
    let server = FakeServer::default();
    let client = connect(&server);
    let attempts = RefCell::new(0);
    let work = async |stm: &super::Stm| {
        let (a, b) = (stm.get("a").await?, stm.get("b").await?);
        if attempts.replace_with(|attempts| *attempts + 1) == 0 {
            server.put("a", "changed");
        }
        stm.put("c", "");
        Ok((a, b))
    };
    let values = client.atomically(work).await.expect("the second attempt succeeds");
    assert_eq!((values, *attempts.borrow()), ((Some("changed".into()), None), 2));
    // Both reads belong to the first attempt.
    assert_eq!(server.requests::<crate::pb::RangeRequest>("Range").len(), 2);
}

#[tokio::test]
async fn a_put_keeps_the_value_or_lease_of_an_earlier_put_in_the_attempt() {
    let server = FakeServer::default();
    let client = connect(&server);
    let lease = client.grant(60).await.expect("the server responds").id;
    for key in ["a", "b", "c"] {
        server.put(key, "old");
    }
    let work = async |stm: &super::Stm| {
        stm.put("a", "new");
        stm.put_with(Put::new("a", "").ignore_value().lease(lease));
        stm.put_with(Put::new("b", "first").lease(lease));
        stm.put_with(Put::new("b", "new").ignore_lease());
        stm.put_with(Put::new("c", "").ignore_value().lease(lease));
        stm.put_with(Put::new("c", "").ignore_value().ignore_lease());
        Ok((stm.get("a").await?, stm.get("c").await?))
    };
    let values = client.atomically(work).await.expect("the server responds");
    assert_eq!(values, (Some("new".into()), Some("old".into())));
    for (key, value) in [("a", "new"), ("b", "new"), ("c", "old")] {
        let stored = client.get(key).await.expect("the server responds").kvs;
        assert_eq!((&*stored[0].value, stored[0].lease), (value.as_bytes(), lease), "{key}");
    }
}

#[tokio::test]
async fn a_put_cannot_keep_the_value_or_lease_of_a_key_that_the_attempt_has_deleted() {
    let server = FakeServer::default();
    let client = connect(&server);
    server.put("a", "old");
    for put in [Put::new("a", "").ignore_value(), Put::new("a", "new").ignore_lease()] {
        let work = async |stm: &super::Stm| {
            stm.delete("a");
            stm.put_with(put.clone());
            Ok(())
        };
        let result = client.atomically(work).await;
        // `Error::Refused` contains an error of etcd's API. It does not mean a refused connection.
        assert!(matches!(result, Err(Error::Refused(EtcdError::KeyNotFound))), "{result:?}");
    }
}
