//! The dump of etcd's old key space (the v2 store), which is the data of each raft snapshot.
//!
//! Members of etcd 3.6 and earlier read the cluster's members from the dump. etcd 3.7 only writes it. Quorate reads it
//! when it imports a database of etcd, whose own list of members can be outdated. The dump contains the
//! members as a tree of nodes. Each node has an index: the number of the write to the v2 store that created the node.
//! Quorate has no v2 store, so it numbers the nodes as if the members had been written in the order of their ids (etcd
//! `server/etcdserver/cluster_util.go`, `server/etcdserver/api/v2store`).
//!
//! Compat: a dump of etcd also contains statistics and the last thousand events. An etcd member that reads Quorate's
//! dump keeps its own statistics and events instead.

use crate::json::push_list;
use crate::{Cluster, Error, Member, Version, format_id, parse_context, parse_id};
use go::quote_json;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::fmt::Write;

const STRING_WRITE_SUCCEEDS: &str = "writing to a string succeeds";

/// Returns the dump for the data of a raft snapshot.
#[must_use]
pub fn v2_store_json(cluster: &Cluster) -> String {
    let mut tree = Tree { root: Node::directory(0), index: 0 };
    // `/0` contains the cluster, and `/1` the keys of the old API, of which there are none.
    for prefix in ["0", "1"] {
        tree.root.children.get_or_insert_default().insert(prefix.to_owned(), Node::directory(0));
    }
    for member in cluster.members() {
        let id = format_id(member.id);
        tree.create(&["0", "members", &id, "raftAttributes"], member.raft_attributes_json());
        // Compat: the node `attributes` has the name and the client URLs. Without client URLs, etcd omits the whole
        // node, including the name.
        if !member.client_urls.is_empty() {
            tree.create(&["0", "members", &id, "attributes"], member.attributes_json());
        }
    }
    for id in cluster.removed() {
        tree.create(&["0", "removed_members", &format_id(id)], String::new());
    }
    if let Some(version) = cluster.version() {
        tree.create(&["0", "version"], version.to_string());
    }
    let mut out = String::from("{\"Root\":");
    tree.root.push_json(&mut out, "/");
    write!(out, ",\"CurrentIndex\":{},\"CurrentVersion\":2}}", tree.index)
        .expect(STRING_WRITE_SUCCEEDS);
    out
}

/// Reads the members, the ids of removed members, and the cluster version from a dump.
///
/// # Errors
/// [`Error::BadDump`] if the dump is not JSON, lacks the directory `/0`, or has an invalid id, member or version.
pub fn parse_v2_store(json: &[u8]) -> Result<Cluster, Error> {
    let bad = |reason: String| Error::BadDump { reason };
    let dump: Value = serde_json::from_slice(json).map_err(|error| bad(error.to_string()))?;
    let cluster_nodes = dump.pointer("/Root/Children/0/Children");
    let cluster_nodes = cluster_nodes
        .ok_or_else(|| bad("the directory /0 of the cluster is missing".to_owned()))?;
    let no_children = Map::new();
    let children_of = |name: &str| {
        let node = cluster_nodes.get(name).and_then(|node| node.get("Children"));
        node.and_then(Value::as_object).unwrap_or(&no_children)
    };
    let id_of =
        |text: &str| parse_id(text).ok_or_else(|| bad(format!("{text:?} is not a member id")));
    let text =
        |node: &Value, path: &str| node.pointer(path).and_then(Value::as_str).map(str::to_owned);
    let mut members = Vec::new();
    for (id, node) in children_of("members") {
        let id = id_of(id)?;
        // Each of the two leaves has some fields of the member as JSON. The `context` of a raft `ConfChange` has the
        // same format, so its parser is used here. That parser accepts missing fields.
        let parse_leaf = |name: &str| {
            let json =
                text(node, &format!("/Children/{name}/Value")).unwrap_or_else(|| "{}".to_owned());
            let context = parse_context(json.as_bytes());
            context.map(|context| context.member).map_err(|error| bad(error.to_string()))
        };
        let Member { peer_urls, is_learner, .. } = parse_leaf("raftAttributes")?;
        let Member { name, client_urls, .. } = parse_leaf("attributes")?;
        members.push(Member { id, peer_urls, is_learner, name, client_urls });
    }
    let removed =
        children_of("removed_members").keys().map(|id| id_of(id)).collect::<Result<_, _>>()?;
    let version =
        text(cluster_nodes, "/version/Value").map(|text| Version::parse(&text)).transpose();
    let version = version.map_err(|error| bad(error.to_string()))?;
    Ok(Cluster::from_parts(members, removed, version))
}

struct Tree {
    root: Node,
    /// The number of leaves that were created, which is also the index of the newest leaf.
    index: u64,
}

struct Node {
    index: u64,
    value: String,
    /// `None` for a leaf.
    children: Option<BTreeMap<String, Node>>,
}

impl Tree {
    /// Creates a leaf, and the directories above it.
    fn create(&mut self, path: &[&str], value: String) {
        self.index += 1;
        let mut node = &mut self.root;
        for name in path {
            let children = node.children.get_or_insert_default();
            node = children.entry((*name).to_owned()).or_insert(Node::directory(self.index));
        }
        *node = Node { index: self.index, value, children: None };
    }
}

impl Node {
    fn directory(index: u64) -> Self {
        Self { index, value: String::new(), children: Some(BTreeMap::new()) }
    }

    fn push_json(&self, out: &mut String, path: &str) {
        out.push_str("{\"Path\":");
        out.push_str(&quote_json(path));
        write!(out, ",\"CreatedIndex\":{0},\"ModifiedIndex\":{0}", self.index)
            .expect(STRING_WRITE_SUCCEEDS);
        out.push_str(",\"ExpireTime\":\"0001-01-01T00:00:00Z\",\"Value\":");
        out.push_str(&quote_json(&self.value));
        out.push_str(",\"Children\":");
        match &self.children {
            None => out.push_str("null"),
            Some(children) => {
                // The children form a JSON object. Format them as a list, and replace its brackets with braces.
                let mut list = String::new();
                push_list(&mut list, children, |out, (name, node)| {
                    out.push_str(&quote_json(name));
                    out.push(':');
                    node.push_json(out, &format!("{}/{name}", path.trim_end_matches('/')));
                });
                write!(out, "{{{}}}", &list[1..list.len() - 1]).expect(STRING_WRITE_SUCCEEDS);
            }
        }
        out.push('}');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compat: etcd writes the name and the client URLs only together, and only if there are client URLs.
    #[test]
    fn a_dump_omits_the_name_of_a_member_without_client_urls() {
        let member = Member { id: 7, name: "a".to_owned(), ..Member::default() };
        let dump = v2_store_json(&Cluster::with_members(vec![member]));
        let parsed = parse_v2_store(dump.as_bytes()).expect("the dump is valid");
        assert_eq!(parsed.member(7), Some(&Member { id: 7, ..Member::default() }));
        assert!(dump.ends_with(r#""CurrentIndex":1,"CurrentVersion":2}"#), "{dump}");
    }

    #[test]
    fn dumps_can_be_parsed() {
        let member = |id, is_learner, name: &str| Member {
            id,
            peer_urls: vec![format!("http://h:{id}")],
            is_learner,
            name: name.to_owned(),
            client_urls: if name.is_empty() { Vec::new() } else { vec!["http://<c>:1".to_owned()] },
        };
        let members = vec![member(7, false, "a"), member(0xfe, true, "")];
        let version = Version { major: 3, minor: 4, patch: 0 };
        for (members, version) in [(members, Some(version)), (Vec::new(), None)] {
            let cluster = Cluster::from_parts(members, [1, 0xab].into(), version);
            assert_eq!(parse_v2_store(v2_store_json(&cluster).as_bytes()), Ok(cluster));
        }
        for bad in [
            "",
            "{}",
            r#"{"Root":{"Children":{"0":{"Children":{"members":{"Children":{"x":{}}}}}}}}"#,
            r#"{"Root":{"Children":{"0":{"Children":{"members":{"Children":{"1":{"Children":{"attributes":{"Value":"{"}}}}}}}}}}"#,
            r#"{"Root":{"Children":{"0":{"Children":{"version":{"Value":"3"}}}}}}"#,
        ] {
            let result = parse_v2_store(bad.as_bytes());
            assert!(matches!(result, Err(Error::BadDump { .. })), "{result:?}");
        }
    }
}
