//! JSON bodies of the HTTP requests and responses between members. Fields have the same order as in etcd. As in Go, a
//! [`HashKvResponse`] omits the numbers that are 0. Each `read` function returns `None` for an invalid body.

use api::version::VERSION;
use member::Version;
use mvcc::KeyHash;
use serde_json::{Map, Value};
use std::fmt::Write as _;

/// The content type of these bodies.
pub(crate) const JSON: &str = "application/json";

/// The versions of a member, its cluster and its store. They are strings, because a member can report a text that is
/// not a version, such as `not_decided`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Versions {
    server: String,
    cluster: String,
    storage: String,
}

impl Versions {
    /// Returns the versions of this member.
    pub(crate) fn of_this_member(cluster: Option<Version>, storage: Option<Version>) -> Self {
        let text_or = |version: Option<Version>, default: &str| {
            version.map_or_else(|| default.to_owned(), |version| version.to_string())
        };
        Self {
            server: VERSION.to_owned(),
            cluster: text_or(cluster, "not_decided"),
            storage: text_or(storage, "unknown"),
        }
    }

    pub(crate) fn with_server(self, version: Version) -> Self {
        Self { server: version.to_string(), ..self }
    }

    pub(crate) fn to_json(&self) -> String {
        let [server, cluster, storage] =
            [&self.server, &self.cluster, &self.storage].map(|text| Value::from(&**text));
        format!(r#"{{"etcdserver":{server},"etcdcluster":{cluster},"storage":{storage}}}"#)
    }

    /// Reads the versions that a member reports.
    pub(crate) fn read(body: &[u8]) -> Option<Self> {
        let fields = object(body)?;
        let text = |name| Some(fields.get(name)?.as_str()?.to_owned());
        let optional =
            |name| if fields.contains_key(name) { text(name) } else { Some(String::new()) };
        Some(Self {
            server: text("etcdserver")?,
            cluster: optional("etcdcluster")?,
            // Compat: etcd before 3.6 does not report the storage version.
            storage: optional("storage")?,
        })
    }

    /// Returns the version of the member, if it is valid. A pre-release such as 3.8.0-alpha.1 counts as 3.8.0.
    pub(crate) fn server(&self) -> Option<Version> {
        Version::parse_server(&self.server).ok()
    }

    /// Returns the version of the cluster, or `None` if it is not decided yet or is invalid.
    pub(crate) fn cluster(&self) -> Option<Version> {
        Version::parse(&self.cluster).ok()
    }
}

/// A request for the hash of all keys at `revision`. Compat: etcd sends it as the body of a GET request.
#[derive(Debug, Default)]
pub(crate) struct HashKvRequest {
    pub revision: i64,
}

impl HashKvRequest {
    pub(crate) fn to_json(&self) -> String {
        format!("{{\"revision\":{}}}", self.revision)
    }

    /// Reads the request. As in Go's JSON decoder, the body `null` counts as `{}`, and any other body that is not an
    /// object is invalid.
    pub(crate) fn read(body: &[u8]) -> Option<Self> {
        match serde_json::from_slice(body).ok()? {
            Value::Null => Some(Self::default()),
            Value::Object(fields) => Some(Self { revision: number(&fields, "revision")? }),
            _ => None,
        }
    }
}

/// The hash of all keys at the requested revision, and the member's current `revision` when it handled the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct HashKvResponse {
    pub hash: KeyHash,
    pub revision: i64,
}

impl HashKvResponse {
    pub(crate) fn to_json(self) -> String {
        let mut text = "{\"header\":{".to_owned();
        // Adds a field unless it is 0, and then the text `end`.
        let mut push = |name, number: i64, end: &str| {
            if number != 0 {
                let comma = if text.ends_with('{') { "" } else { "," };
                write!(text, "{comma}\"{name}\":{number}")
                    .expect("writing to a string cannot fail");
            }
            text.push_str(end);
        };
        push("revision", self.revision, "}");
        push("hash", self.hash.hash.into(), "");
        push("compact_revision", self.hash.compact_revision, "");
        push("hash_revision", self.hash.hash_revision, "}");
        text
    }

    pub(crate) fn read(body: &[u8]) -> Option<Self> {
        let fields = object(body)?;
        let hash = KeyHash {
            hash: number(&fields, "hash")?,
            compact_revision: number(&fields, "compact_revision")?,
            // Compat: etcd 3.5.1 does not report this field, which is then 0.
            hash_revision: number(&fields, "hash_revision")?,
        };
        Some(Self { hash, revision: number(fields.get("header")?.as_object()?, "revision")? })
    }
}

fn object(body: &[u8]) -> Option<Map<String, Value>> {
    match serde_json::from_slice(body).ok()? {
        Value::Object(object) => Some(object),
        _ => None,
    }
}

/// Returns the number in a field, or 0 if it is missing. Returns `None` if the value does not fit the type.
fn number<N: Default + TryFrom<i64>>(object: &Map<String, Value>, name: &str) -> Option<N> {
    object.get(name).map_or(Some(N::default()), |value| value.as_i64()?.try_into().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_of_all_releases_are_parsed() {
        let server_version = |body: &str| {
            Versions::read(body.as_bytes())?.server().map(|version| version.to_string())
        };
        let etcd_3_6 = r#"{"etcdserver":"3.6.4","etcdcluster":"3.6.0","storage":"3.6.0"}"#;
        assert_eq!(server_version(etcd_3_6).as_deref(), Some("3.6.4"));
        let etcd_3_5 = r#"{"etcdserver":"3.5.1","etcdcluster":"not_decided"}"#;
        assert_eq!(server_version(etcd_3_5).as_deref(), Some("3.5.1"));
        assert_eq!(
            server_version(r#"{"etcdserver":"3.8.0-alpha.1+git"}"#).as_deref(),
            Some("3.8.0")
        );
        for bad in ["", "[]", "{}", r#"{"etcdserver":7}"#, r#"{"etcdserver":"seven"}"#] {
            assert_eq!(server_version(bad), None, "{bad}");
        }
        let own = Versions::of_this_member(None, Version::parse("3.7.0").ok());
        let want = format!(
            r#"{{"etcdserver":"{VERSION}","etcdcluster":"not_decided","storage":"3.7.0"}}"#
        );
        assert_eq!(own.to_json(), want);
        assert_eq!(Versions::read(want.as_bytes()), Some(own));
    }

    #[test]
    fn a_hash_response_has_the_json_format_of_etcd() {
        let hash = KeyHash { hash: 9, compact_revision: -1, hash_revision: 5 };
        let written = |hash, revision| {
            let response = HashKvResponse { hash, revision };
            assert_eq!(HashKvResponse::read(response.to_json().as_bytes()), Some(response));
            response.to_json()
        };
        let want = r#"{"header":{"revision":7},"hash":9,"compact_revision":-1,"hash_revision":5}"#;
        assert_eq!(written(hash, 7), want);
        let none = KeyHash { hash: 0, compact_revision: 0, hash_revision: 0 };
        assert_eq!(written(none, 7), r#"{"header":{"revision":7}}"#);
    }
}
