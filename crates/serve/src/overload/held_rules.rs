//! Rules whose keys cannot be written, because the store is full. Members keep them in memory, and exchange them each
//! second, so they survive restarts of one member at a time. The first member that can write a key does so.
//!
//! Invariants:
//! - Of two entries for a key, the greater one wins everywhere. An ended rule stays as an entry without a value, so a
//!   member that has missed the end cannot bring the rule back.
//! - A held rule never overwrites a key that was written later.

use api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{
    Compare, InternalRaftRequest, PutRequest, RequestHeader, RequestOp, TxnRequest,
};
use futures_util::future::join_all;
use parking_lot::Mutex;
use prost::Message;
use server::Server;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::sleep;

/// The name of the relayed call that exchanges [`Entries`].
pub(crate) const CALL: &str = "held-rules";

const PERIOD: Duration = Duration::from_secs(1);
const EXCHANGE_TIMEOUT: Duration = Duration::from_millis(1500);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
struct Entry {
    /// The number of changes of this entry.
    #[prost(uint64, tag = "1")]
    version: u64,
    #[prost(string, tag = "2")]
    value: String,
    /// The revision of the store when the rule was set.
    #[prost(int64, tag = "3")]
    revision: i64,
}

#[derive(Clone, Message)]
pub(crate) struct Entries {
    #[prost(btree_map = "string, message", tag = "1")]
    by_key: BTreeMap<String, Entry>,
}

pub(crate) struct HeldRules {
    server: Server,
    entries: Mutex<Entries>,
    changed: Notify,
}

impl HeldRules {
    pub(crate) fn new(server: Server) -> Self {
        Self { server, entries: Mutex::default(), changed: Notify::new() }
    }

    /// Returns the keys and values of the rules.
    pub(crate) fn rules(&self) -> Vec<(String, String)> {
        self.active().into_iter().map(|(key, entry)| (key, entry.value)).collect()
    }

    fn active(&self) -> Vec<(String, Entry)> {
        let entries = self.entries.lock().by_key.clone();
        entries.into_iter().filter(|(_, entry)| !entry.value.is_empty()).collect()
    }

    /// Holds a rule, or ends it if `value` is empty. Returns the previous value, and the members that have not confirmed.
    pub(crate) async fn set(&self, key: String, value: String) -> (String, Vec<String>) {
        self.exchange().await;
        let previous = self.entries.lock().by_key.get(&key).cloned().unwrap_or_default();
        if value.is_empty() && previous.value.is_empty() {
            return Default::default();
        }
        let entry =
            Entry { version: previous.version + 1, value, revision: self.server.revision() };
        self.merge(Entries { by_key: [(key, entry)].into() });
        (previous.value, self.exchange().await)
    }

    /// Adds the entries that are newer, and returns all.
    pub(crate) fn merge(&self, other: Entries) -> Entries {
        let mut own = self.entries.lock();
        for (key, entry) in other.by_key {
            if own.by_key.get(&key).is_none_or(|known| *known < entry) {
                own.by_key.insert(key, entry);
                self.server.rules_changed();
                self.changed.notify_one();
            }
        }
        own.clone()
    }

    /// Returns the names of the members that have not taken part.
    async fn exchange(&self) -> Vec<String> {
        let (cluster, own) = (self.server.cluster(), &self.entries.lock().clone());
        let peers = cluster.members().filter(|member| member.id != self.server.id());
        let exchanges = peers.map(|member| async move {
            let theirs = self.server.relay(member.id, CALL, own, EXCHANGE_TIMEOUT).await;
            theirs
                .ok()
                .flatten()
                .map(|theirs| self.merge(theirs))
                .is_none()
                .then(|| member.name.clone())
        });
        join_all(exchanges).await.into_iter().flatten().collect()
    }

    /// Spreads and writes the rules, until the member stops.
    pub(crate) async fn run(self: Arc<Self>) {
        let rounds = async {
            loop {
                while self.active().is_empty() {
                    self.changed.notified().await;
                }
                sleep(PERIOD).await;
                self.exchange().await;
                for (key, entry) in self.active() {
                    if self.server.alarms().is_empty() && self.write(&key, &entry).await {
                        let ended = Entry { version: entry.version + 1, ..Entry::default() };
                        self.merge(Entries { by_key: [(key, ended)].into() });
                    }
                }
            }
        };
        tokio::select! {
            () = rounds => {}
            () = self.server.stopping() => {}
        }
    }

    /// Returns true if the store has this rule now, or a later one.
    async fn write(&self, key: &str, entry: &Entry) -> bool {
        let is_older = Compare {
            key: key.to_owned().into(),
            target: CompareTarget::Mod.into(),
            result: CompareResult::Less.into(),
            target_union: Some(TargetUnion::ModRevision(entry.revision.saturating_add(1))),
            ..Compare::default()
        };
        let put = PutRequest {
            key: is_older.key.clone(),
            value: entry.value.clone().into(),
            ..<_>::default()
        };
        let success = vec![RequestOp { request: Some(Request::RequestPut(put)) }];
        let txn = Some(TxnRequest { compare: vec![is_older], success, failure: Vec::new() });
        let auth_revision = self.server.auth().revision();
        let header = Some(RequestHeader { id: 0, username: auth::ROOT.to_owned(), auth_revision });
        self.server.propose(InternalRaftRequest { header, txn, ..<_>::default() }).await.is_ok()
    }
}
