//! Creates the lines of the audit log for successful puts.
//!
//! A put is the most frequent change, and its line is created on the thread that applies entries, so it must be cheap.
//! This code therefore copies user and key from the entry of the raft log to the line, and decodes nothing else.
//! `write.rs` creates the lines of puts that return an error, and of entries that this code cannot decode.

use crate::audit::AuditedClient;
use crate::audit::buffer::Importance;
use crate::audit::line::{push_bytes, push_number, push_user};
use crate::audit::request::{Class, Subject};
use crate::audit::rules::Rules;
use prost::encoding::decode_varint;

/// The user and the key in the entry of a put.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct UserAndKey<'a> {
    /// Empty without authentication.
    user: &'a [u8],
    key: &'a [u8],
}

impl<'a> UserAndKey<'a> {
    /// Returns the user and the key in an encoded `InternalRaftRequest`. Returns `None` unless the request starts with
    /// a put, followed by a header with an id, as in the entries that this member proposes.
    pub(super) fn decode(entry: &'a [u8]) -> Option<Self> {
        // The protobuf tags (field number and wire type) with which the fields start. Fields are encoded in the order
        // of their numbers: `put` (4) before `header` (100), and in the header, `id` (1) before `username` (2).
        const PUT: [u8; 1] = [0x22];
        const KEY: [u8; 1] = [0x0a];
        const HEADER: [u8; 2] = [0xa2, 0x06];
        const ID: [u8; 1] = [0x08];
        const USERNAME: [u8; 1] = [0x12];
        let (put, rest) = split_field(entry, PUT)?;
        let (header, _) = split_field(rest, HEADER)?;
        let mut after_id = strip_tag(header, ID)?;
        decode_varint(&mut after_id).ok()?;
        // Empty fields are omitted.
        let user = split_field(after_id, USERNAME).map_or(&b""[..], |(user, _)| user);
        let key = split_field(put, KEY).map_or(&b""[..], |(key, _)| key);
        Some(Self { user, key })
    }
}

/// Splits a message into the content of its first field and the remaining fields. `tag` must be the tag of a
/// length-delimited field. Returns `None` if the message does not start with `tag`, or if the field is incomplete.
fn split_field<const N: usize>(message: &[u8], tag: [u8; N]) -> Option<(&[u8], &[u8])> {
    let mut message = strip_tag(message, tag)?;
    let len = decode_varint(&mut message).ok()?;
    message.split_at_checked(usize::try_from(len).ok()?)
}

/// Like `strip_prefix`, which the compiler does not always inline.
#[inline]
fn strip_tag<const N: usize>(message: &[u8], tag: [u8; N]) -> Option<&[u8]> {
    let (first, rest) = message.split_first_chunk()?;
    (*first == tag).then_some(rest)
}

impl AuditedClient {
    /// Adds the line of a successful put. `revision` is the revision after it.
    pub(super) fn put_completed(&self, user_and_key: UserAndKey<'_>, revision: i64) {
        let UserAndKey { user, key } = user_and_key;
        let rules = &self.log.rules;
        // Without rules, every change is logged.
        if !rules.is_empty() && !is_logged(rules, user_and_key) {
            return;
        }
        self.log.buffer.add(Importance::High, |line| {
            let out = line.out();
            out.extend_from_slice(b",\"user\":");
            push_user(out, user);
            // The client's address and certificate, which are already formatted as JSON fields.
            out.extend_from_slice(&self.fields);
            out.extend_from_slice(b",\"method\":\"Put\",\"keys\":[{\"op\":\"put\",");
            push_bytes(out, "key", key);
            out.extend_from_slice(b"}],\"revision\":");
            push_number(out, revision);
            out.extend_from_slice(b",\"result\":\"ok\"");
        });
    }
}

/// Returns true if the rules select a put.
fn is_logged(rules: &Rules, UserAndKey { user, key }: UserAndKey<'_>) -> bool {
    let user = auth::name_from_bytes(user);
    let class = Class::Change;
    let subject = Subject { user: user.as_bytes(), method: "Put", class, is_denied: false };
    let mut decision = rules.decide(&subject);
    // An empty range end means a single key.
    decision.add_key(key, b"");
    decision.is_logged()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::audit::testing::TestLog;
    use api::etcdserverpb::{InternalRaftRequest, PutRequest, RequestHeader, TxnRequest};
    use prost::Message as _;
    use serde_json::Value;
    use testkit::Rng;

    #[test]
    fn user_and_key_are_found_in_any_put() {
        let mut rng = Rng::new(7);
        for _ in 0..2000 {
            let username = ["", "ann", "k\u{f6}nig"][rng.below(3)].to_owned();
            let mut bytes = |max| vec![b'x'; rng.below(max)];
            let (key, value) = (bytes(300), bytes(300));
            let put = PutRequest {
                key: key.clone().into(),
                value: value.into(),
                lease: [0, 7, -1][rng.below(3)],
                prev_kv: rng.one_in(2),
                ..PutRequest::default()
            };
            let (id, auth_revision) = (u64::MAX >> rng.below(64), rng.below(2) as u64);
            let header = RequestHeader { id, username: username.clone(), auth_revision };
            let request =
                InternalRaftRequest { header: Some(header), put: Some(put), ..<_>::default() };
            let entry = request.encode_to_vec();
            let expected = UserAndKey { user: username.as_bytes(), key: &key };
            assert_eq!(UserAndKey::decode(&entry), Some(expected), "{entry:?}");
        }
        let txn = Some(TxnRequest::default());
        let entry = InternalRaftRequest { id: 7, txn, ..<_>::default() }.encode_to_vec();
        assert_eq!(UserAndKey::decode(&entry), None);
        assert_eq!(UserAndKey::decode(&[]), None);
    }

    /// User names that were created with etcd 3.6 or older can contain bytes that are not UTF-8.
    #[test]
    fn user_names_with_any_bytes_are_logged_as_valid_json() {
        let log = TestLog::open("");
        let names = [&b""[..], b"ann", b"a\"b", "k\u{f6}nig".as_bytes(), b"k\xf6nig"];
        for user in names {
            log.client().put_completed(UserAndKey { user, key: b"a" }, 2);
        }
        let text = log.text();
        let lines =
            text.lines().map(|line| serde_json::from_str(line).expect("the line is valid JSON"));
        let users: Vec<_> =
            lines.filter_map(|line: Value| Some(line["user"].as_str()?.to_owned())).collect();
        assert_eq!(users, names.map(auth::name_from_bytes));
    }
}
