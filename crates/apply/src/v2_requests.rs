//! Requests of the old key space (v2), which etcd 3.5 and earlier releases write to the same log.
//!
//! A member finds them when it joins a cluster with such members, or starts with a log that they have written. Two
//! kinds concern the cluster and are applied: one sets the name and client URLs of a member, the other sets the cluster
//! version. All other kinds change nothing, because etcd 3.6 and later have no v2 keys.
//!
//! Compat: etcd 3.7 behaves differently.
//! - etcd 3.7.4 ignores these two kinds. It therefore learns the name of an etcd 3.5 member only when that member
//!   restarts with a later release. It exits when it applies any other v2 request.
//! - etcd 3.7.1 exits when it applies any v2 request.
//!
//! Source: etcd 3.5 `server/etcdserver/apply_v2.go`, etcd 3.7.4 `server/internal/legacyv2`.

use backend::Store;
use member::{Cluster, Version};
use prost::Message;

/// All methods of v2 requests. A message with another method is not a v2 request.
const METHODS: [&[u8]; 5] = [b"PUT", b"POST", b"DELETE", b"QGET", b"SYNC"];

/// The v2 key of the cluster version. The cluster's own data is below `/0`, and the keys of clients are below `/1`.
const VERSION_PATH: &[u8] = b"/0/version";

/// The fields of a v2 request that this module reads.
#[derive(Clone, PartialEq, Message)]
struct V2Request {
    #[prost(bytes = "vec", tag = "2")]
    method: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    path: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    value: Vec<u8>,
}

/// Returns true if the payload of an entry is a v2 request.
#[must_use]
pub fn is_v2_request(data: &[u8]) -> bool {
    decode(data).is_some()
}

fn decode(data: &[u8]) -> Option<V2Request> {
    V2Request::decode(data).ok().filter(|request| METHODS.contains(&&request.method[..]))
}

/// Applies a v2 request to the given cluster and its store. Returns false if the data is not a v2 request.
pub(crate) fn apply_v2_request(cluster: &mut Cluster, store: &mut Store, data: &[u8]) -> bool {
    let Some(request) = decode(data) else { return false };
    let path = String::from_utf8_lossy(&request.path);
    tracing::debug!(%path, "applying a v2 request of etcd 3.5 or earlier");
    if request.method == b"PUT" {
        // Each function checks the path, so at most one of them has an effect. Errors are ignored: an invalid version
        // or invalid attributes change nothing, on every member alike.
        set_cluster_version(cluster, store, &request);
        set_member_attributes(cluster, store, &path, &request.value);
    }
    true
}

fn set_cluster_version(cluster: &mut Cluster, store: &mut Store, request: &V2Request) {
    let version = Version::parse(&String::from_utf8_lossy(&request.value));
    if let Ok(version) = version
        && request.path == VERSION_PATH
    {
        let _ = cluster.set_version(store, version);
    }
}

fn set_member_attributes(cluster: &mut Cluster, store: &mut Store, path: &str, value: &[u8]) {
    let id = path.strip_prefix("/0/members/").and_then(|rest| rest.strip_suffix("/attributes"));
    // The attributes have the same JSON fields as the member in the context of a membership change.
    let (Some(id), Ok(attributes)) = (id.and_then(member::parse_id), member::parse_context(value))
    else {
        return;
    };
    let member::Member { name, client_urls, .. } = attributes.member;
    let _ = cluster.set_attributes(store, id, name, client_urls);
}

#[cfg(test)]
pub(crate) mod tests {
    use crate::testing::machine;
    use crate::{ApplyError, StateMachine};
    use member::Member;

    /// Encodes a request like etcd 3.5, which writes all fields, including empty ones.
    pub(crate) fn v2_request(method: &str, path: &str, value: &str) -> Vec<u8> {
        // Field 1 is the id of the request. The fields 2 to 4 are the method, the path and the value. All later
        // fields are zero or empty.
        let mut data = vec![0x08, 0x85, 0x01];
        for (tag, text) in [(0x12, method), (0x1a, path), (0x22, value)] {
            data.extend([
                tag,
                u8::try_from(text.len()).expect("the text is shorter than 256 bytes"),
            ]);
            data.extend(text.as_bytes());
        }
        data.extend([0x28, 0, 0x32, 0, 0x38, 0, 0x48, 0, 0x50, 0, 0x58, 0, 0x60, 0, 0x68, 0]);
        data.extend([0x70, 0, 0x78, 0, 0x80, 0x01, 0]);
        data
    }

    fn apply(machine: &mut StateMachine, data: Vec<u8>) -> Result<(), ApplyError> {
        let entry = machine.next_entry(data);
        let applied = machine.apply(&entry, |_| true)?;
        assert_eq!(applied, None, "a v2 request has no reply");
        machine.commit(entry.index(), entry.term());
        Ok(())
    }

    #[test]
    fn v2_attributes_and_versions_are_applied() {
        let mut machine = machine();
        let member = Member { id: 0xab, ..Member::new("", vec!["http://h:1".into()], "", None) };
        machine.add_member(&member);
        let attributes = r#"{"name":"old","clientURLs":["http://h:2"]}"#;
        apply(&mut machine, v2_request("PUT", "/0/members/ab/attributes", attributes)).unwrap();
        apply(&mut machine, v2_request("PUT", "/0/version", "3.5.0")).unwrap();
        let (name, client_urls) = ("old".to_owned(), vec!["http://h:2".to_owned()]);
        let expected = Member { name, client_urls, ..member };
        assert_eq!(machine.cluster().member(0xab), Some(&expected));
        assert_eq!(
            machine.cluster().version().map(|version| version.to_string()).as_deref(),
            Some("3.5.0")
        );
    }

    #[test]
    fn other_v2_requests_are_ignored() {
        let mut machine = machine();
        for data in [
            v2_request("PUT", "/1/key", "value"),
            v2_request("POST", "/1/queue", "value"),
            v2_request("DELETE", "/1/key", ""),
            v2_request("QGET", "/1/key", ""),
            v2_request("SYNC", "", ""),
            // There is no member 77.
            v2_request("PUT", "/0/members/77/attributes", "{}"),
            v2_request("PUT", "/0/members/77/attributes", "no JSON"),
            v2_request("PUT", "/0/version", "no version"),
        ] {
            apply(&mut machine, data).unwrap();
        }
        assert_eq!((machine.cluster().members().len(), machine.cluster().version()), (0, None));
        assert_eq!(machine.mvcc().revision(), 1);
        // These payloads are not v2 requests. Eight entries were applied above, so both fail at index 9.
        for broken in [v2_request("LOOK", "/1/key", ""), b"no message".to_vec()] {
            let error = apply(&mut machine, broken).unwrap_err();
            assert!(matches!(error, ApplyError::Entry { index: 9, .. }), "{error}");
        }
    }
}
