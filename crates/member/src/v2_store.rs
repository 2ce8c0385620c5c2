//! Computes the keys of etcd's v2 API from a snapshot and the later log entries, so that a migration can save them.
//!
//! Conditions and the names of ordered keys depend on the number of all writes to the v2 store. So this model also
//! follows the records that etcd keeps there for itself.
//!
//! Source: etcd 3.5 `server/etcdserver/apply_v2.go`, `server/etcdserver/api/v2store`.

use crate::{Cluster, Error, Member, ValidChange, parse_context, parse_id};
use bytes::Bytes;
use prost::Message;
use raftpb::{ConfChange, Entry, EntryType, Snapshot};
use serde_json::Value;
use std::collections::BTreeMap;

const CLIENT_KEYS: &str = "/1";
const MEMBERS: &str = "/0/members";
const REMOVED_MEMBERS: &str = "/0/removed_members";

/// The fixed limit of learners in etcd 3.4 and 3.5. Some builds, such as OpenShift's, permit more.
pub const ETCD_3_5_MAX_LEARNERS: usize = 1;

/// The v2 store of an etcd member after one log entry.
#[derive(Clone, PartialEq, Message)]
pub struct V2Store {
    /// The index of that entry.
    #[prost(uint64, tag = "1")]
    pub applied: u64,
    /// Whether the entries have included a write of a client.
    #[prost(bool, tag = "2")]
    pub has_client_writes: bool,
    #[prost(btree_map = "string, message", tag = "3")]
    nodes: BTreeMap<String, Node>,
    #[prost(uint64, tag = "4")]
    writes: u64,
    /// Whether `writes` is etcd's number. A snapshot of Quorate lacks it.
    #[prost(bool, tag = "5")]
    is_count_exact: bool,
}

#[derive(Clone, PartialEq, Message)]
struct Node {
    /// `None` for a directory.
    #[prost(string, optional, tag = "1")]
    value: Option<String>,
    /// The number of the write that has last changed the node.
    #[prost(uint64, tag = "2")]
    modified: u64,
    /// In nanoseconds since 1970; 0 for never.
    #[prost(int64, tag = "3")]
    expires: i64,
}

/// A request of the v2 API, or one of the two v3 requests that also write to the v2 store.
#[derive(Clone, Message)]
struct Request {
    #[prost(bytes = "bytes", tag = "2")]
    method: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    path: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    value: Bytes,
    #[prost(bool, tag = "5")]
    is_directory: bool,
    #[prost(bytes = "bytes", tag = "6")]
    expected_value: Bytes,
    #[prost(uint64, tag = "7")]
    expected_write: u64,
    #[prost(bool, optional, tag = "8")]
    must_exist: Option<bool>,
    #[prost(int64, tag = "9")]
    expires: i64,
    #[prost(bool, tag = "12")]
    is_recursive: bool,
    #[prost(int64, tag = "15")]
    time: i64,
    #[prost(bool, tag = "17")]
    keeps_value: bool,
    #[prost(bytes = "bytes", optional, tag = "1300")]
    cluster_version: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1301")]
    member_attributes: Option<Bytes>,
}

impl Request {
    fn has_comparison(&self) -> bool {
        self.expected_write > 0 || !self.expected_value.is_empty()
    }
}

impl V2Store {
    /// Returns the keys of clients with their values, without directories.
    pub fn keys(&self) -> impl Iterator<Item = (&str, &str)> {
        self.below(CLIENT_KEYS)
            .filter_map(|(path, node)| Some((&path[CLIENT_KEYS.len()..], node.value.as_deref()?)))
    }

    /// Returns true if the entries have added this member as a learner, and have not promoted it.
    #[must_use]
    pub fn is_learner(&self, id: u64) -> bool {
        self.cluster().member(id).is_some_and(|member| member.is_learner)
    }

    /// Continues from a snapshot. Keys that it lacks stay, because a snapshot of Quorate may have erased them at the sender.
    ///
    /// # Errors
    /// [`Error::BadDump`].
    pub fn merge(&mut self, snapshot: &Snapshot) -> Result<(), Error> {
        if snapshot.index() <= self.applied || snapshot.data().is_empty() {
            return Ok(());
        }
        let dump: Value = serde_json::from_slice(snapshot.data())
            .map_err(|error| Error::BadDump { reason: error.to_string() })?;
        self.remove("/0");
        self.add_children("", &dump["Root"]);
        self.applied = snapshot.index();
        self.writes = self.writes.max(dump["CurrentIndex"].as_u64().unwrap_or_default());
        self.is_count_exact = dump["Stats"].is_object() && dump["CurrentIndex"] == self.writes;
        Ok(())
    }

    fn add_children(&mut self, directory: &str, dumped: &Value) {
        for (name, child) in dumped["Children"].as_object().into_iter().flatten() {
            let path = format!("{directory}/{name}");
            self.add_children(&path, child);
            // Go's zero time means "never", and has no such timestamp.
            let expires = child["ExpireTime"].as_str().and_then(|time| {
                chrono::DateTime::parse_from_rfc3339(time).ok()?.timestamp_nanos_opt()
            });
            let value = child["Value"].as_str().filter(|_| child["Children"].is_null());
            let node = Node {
                value: value.map(str::to_owned),
                modified: child["ModifiedIndex"].as_u64().unwrap_or_default(),
                expires: expires.unwrap_or_default(),
            };
            self.nodes.insert(path, node);
        }
    }

    /// Applies an entry, unless the store includes it. Returns true if the entry has written something.
    pub fn apply(&mut self, entry: &Entry) -> bool {
        if entry.index() <= self.applied {
            return false;
        }
        self.applied = entry.index();
        self.is_count_exact |= entry.index() == 1;
        let writes = match entry.r#type() {
            EntryType::EntryNormal => Request::decode(entry.data.clone().unwrap_or_default())
                .map_or(0, |request| self.apply_request(&request)),
            _ => self.change_members(entry).unwrap_or_default(),
        };
        self.writes = self.writes.saturating_add(writes);
        writes > 0
    }

    /// Returns the number of writes.
    fn apply_request(&mut self, request: &Request) -> u64 {
        let path = match &request.method[..] {
            b"PUT" | b"POST" | b"DELETE" => String::from_utf8_lossy(&request.path),
            b"SYNC" => return self.expire(request.time),
            _ => {
                return (request.cluster_version.is_some() || request.member_attributes.is_some())
                    .into();
            }
        };
        let path = path.trim_end_matches('/');
        self.has_client_writes |= path.starts_with(CLIENT_KEYS);
        let has_succeeded = match &request.method[..] {
            b"POST" => self.put(
                &format!("{path}/{:020}", self.next_write()),
                &Request { must_exist: Some(false), ..request.clone() },
            ),
            _ if path == CLIENT_KEYS => false,
            b"PUT" => self.put(path, request),
            _ => self.delete(path, request),
        };
        has_succeeded.into()
    }

    fn put(&mut self, path: &str, request: &Request) -> bool {
        let mut value = Some(String::from_utf8_lossy(&request.value).into_owned());
        let old = self.nodes.get(path);
        let is_permitted = match (old, request.must_exist) {
            (_, Some(false)) => old.is_none(),
            (None, Some(true)) => false,
            (None, None) => !request.has_comparison() && !request.keeps_value,
            // In doubt, the newer value is saved.
            (Some(old), _) if request.has_comparison() => self.matches(old, request) != Some(false),
            (Some(old), Some(true)) => {
                old.value.is_some() || (request.value.is_empty() && self.updates_directories())
            }
            (Some(old), None) => old.value.is_some(),
        };
        let is_update = old.is_some() && (request.must_exist.is_some() || request.has_comparison());
        if request.is_directory && !is_update {
            value = None;
        } else if let Some(old) = old.filter(|old| request.keeps_value || old.value.is_none()) {
            value.clone_from(&old.value);
        }
        let node = Node { value, modified: self.next_write(), expires: request.expires };
        is_permitted && self.insert(path, node)
    }

    fn delete(&mut self, path: &str, request: &Request) -> bool {
        let is_permitted = self.nodes.get(path).is_some_and(|old| {
            if request.has_comparison() {
                return self.matches(old, request) == Some(true);
            }
            old.value.is_some()
                || request.is_recursive
                || (request.is_directory && self.below(path).next().is_none())
        });
        is_permitted && self.remove(path)
    }

    /// Returns the result of the request's comparison, if it is certain.
    fn matches(&self, node: &Node, request: &Request) -> Option<bool> {
        let expected = String::from_utf8_lossy(&request.expected_value);
        if node.value.as_ref().is_none_or(|value| !expected.is_empty() && *value != expected) {
            return Some(false);
        }
        let is_same_write = [0, node.modified].contains(&request.expected_write);
        (is_same_write || self.is_count_exact).then_some(is_same_write)
    }

    /// Returns the number of writes. A directory expires in one write, together with its remaining content.
    fn expire(&mut self, time: i64) -> u64 {
        let expired = self.nodes.iter().filter(|(_, node)| (1..=time).contains(&node.expires));
        let mut expired = Vec::from_iter(expired.map(|(path, node)| (node.expires, path.clone())));
        expired.sort();
        expired.iter().filter(|(_, path)| self.remove(path)).count() as u64
    }

    /// Returns the number of writes, unless etcd rejects the change.
    fn change_members(&mut self, entry: &Entry) -> Option<u64> {
        let change = ConfChange::decode(entry.data()).ok()?;
        let cluster = self.cluster();
        let member = match cluster.validate(&change, ETCD_3_5_MAX_LEARNERS).ok()? {
            ValidChange::Add(member) => member,
            ValidChange::Promote(id) => Member { is_learner: false, ..cluster.member(id)?.clone() },
            ValidChange::Update { id, peer_urls } => {
                Member { peer_urls, ..cluster.member(id)?.clone() }
            }
            ValidChange::Remove(id) => {
                self.remove(&format!("{MEMBERS}/{id:x}"));
                self.insert(&format!("{REMOVED_MEMBERS}/{id:x}"), Node::default());
                return Some(2);
            }
        };
        let node = Node { value: Some(member.raft_attributes_json()), ..Node::default() };
        self.insert(&format!("{MEMBERS}/{:x}/raftAttributes", member.id), node);
        Some(1)
    }

    fn cluster(&self) -> Cluster {
        let id_in = |path: &str| parse_id(path.rsplit('/').next()?);
        let members = self.below(MEMBERS).filter_map(|(path, node)| {
            let id = id_in(path.strip_suffix("/raftAttributes")?)?;
            Some(Member { id, ..parse_context(node.value.as_ref()?.as_bytes()).ok()?.member })
        });
        let removed = self.below(REMOVED_MEMBERS).filter_map(|(path, _)| id_in(path));
        Cluster::from_parts(members.collect(), removed.collect(), None)
    }

    /// Compat: etcd 3.5 rejects each update of a directory.
    fn updates_directories(&self) -> bool {
        self.nodes.get("/0/version").is_none_or(|node| node.value.as_deref() < Some("3.5"))
    }

    fn next_write(&self) -> u64 {
        self.writes.saturating_add(1)
    }

    fn below<'a>(&'a self, path: &str) -> impl Iterator<Item = (&'a String, &'a Node)> + use<'a> {
        // `0` is the character after `/`.
        self.nodes.range(format!("{path}/")..format!("{path}0"))
    }

    /// Also creates the directories above the node. Returns false if a key is in their place.
    fn insert(&mut self, path: &str, node: Node) -> bool {
        /// Each directory has a copy of its path, so a path of slashes would need quadratic memory.
        const DEPTH_MAX: usize = 64;
        for (end, _) in path.match_indices('/').skip(1).take(DEPTH_MAX) {
            if self.nodes.entry(path[..end].to_owned()).or_default().value.is_some() {
                return false;
            }
        }
        self.nodes.insert(path.to_owned(), node);
        true
    }

    /// Removes a node with its content. Returns false if there is none.
    fn remove(&mut self, path: &str) -> bool {
        for content in Vec::from_iter(self.below(path).map(|(path, _)| path.clone())) {
            self.nodes.remove(&content);
        }
        self.nodes.remove(path).is_some()
    }
}
