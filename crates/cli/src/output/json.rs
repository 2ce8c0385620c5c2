//! Writes JSON as Go's `encoding/json` does for etcd's messages: integers as numbers, bytes in base64, and without
//! fields that are zero.
//!
//! This is not the JSON mapping of protocol buffers, which the server's gateway uses.

use api::authpb::Permission;
use api::etcdserverpb as pb;
use api::etcdserverpb::response_op::Response;
use api::mvccpb::{Event, KeyValue};
use api::quoratepb::{KeyEntry, SkippedKeys, Storage, StorageResponse, UndoResponse};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use std::io::Write as _;

/// JSON text that is being written.
#[derive(Debug)]
pub struct Json {
    text: Vec<u8>,
    /// Whether the ids in a `ResponseHeader` object and in a `Member` are hexadecimal strings, not numbers.
    hex: bool,
}

/// A value that can be written as JSON.
pub trait Value {
    /// Returns true if this is a zero value in Go's sense, such as 0, `false` or an empty string or list.
    /// `Object::omit_empty` omits such values. A message is never zero, even if all its fields are, because Go omits
    /// only a nil pointer. An absent message is `None`, which is zero.
    fn is_zero(&self) -> bool {
        false
    }

    /// Writes the value.
    fn write(&self, json: &mut Json);
}

impl Json {
    pub(super) fn new(hex: bool) -> Json {
        Json { text: Vec::new(), hex }
    }

    /// Returns the written text, followed by a newline.
    pub(super) fn line(mut self) -> Vec<u8> {
        self.text.push(b'\n');
        self.text
    }

    fn push(&mut self, text: std::fmt::Arguments<'_>) {
        self.text.write_fmt(text).expect("writing to memory does not fail");
    }

    /// Writes an object. `write_fields` writes its fields.
    pub fn object(&mut self, write_fields: impl FnOnce(&mut Object<'_>)) {
        self.text.push(b'{');
        write_fields(&mut Object { json: self, is_first: true });
        self.text.push(b'}');
    }

    /// Writes a list. An empty list is written as `[]`, whereas `Value::write` writes an empty `Vec` as `null`.
    pub fn list<T>(&mut self, list: &[T], mut write_item: impl FnMut(&mut Json, &T)) {
        self.text.push(b'[');
        for (at, each) in list.iter().enumerate() {
            if at > 0 {
                self.text.push(b',');
            }
            write_item(self, each);
        }
        self.text.push(b']');
    }

    /// Writes a string in quotes. As in Go, characters that are unsafe in HTML are escaped.
    fn quote(&mut self, text: &str) {
        self.text.extend(go::quote_json(text).bytes());
    }
}

/// An object that is being written.
pub struct Object<'a> {
    json: &'a mut Json,
    is_first: bool,
}

impl Object<'_> {
    /// Writes a field, even if it is zero.
    pub fn field(&mut self, name: &str, value: &dyn Value) {
        self.field_with(name, |json| value.write(json));
    }

    /// Writes a field, unless it is zero.
    pub fn omit_empty(&mut self, name: &str, value: &dyn Value) {
        if !value.is_zero() {
            self.field(name, value);
        }
    }

    /// Writes a field. `write` writes its value.
    pub fn field_with(&mut self, name: &str, write: impl FnOnce(&mut Json)) {
        if !self.is_first {
            self.json.text.push(b',');
        }
        self.is_first = false;
        self.json.quote(name);
        self.json.text.push(b':');
        write(self.json);
    }

    /// Writes the fields of a header directly into this object, as Go does for an embedded struct. The ids are
    /// numbers even with `--hex`.
    pub fn header(&mut self, header: Option<&pb::ResponseHeader>) {
        let header = header.copied().unwrap_or_default();
        self.omit_empty("cluster_id", &header.cluster_id);
        self.omit_empty("member_id", &header.member_id);
        self.omit_empty("revision", &header.revision);
        self.omit_empty("raft_term", &header.raft_term);
    }
}

macro_rules! numbers_and_bool {
    ($($type:ty)*) => { $(
        impl Value for $type {
            fn is_zero(&self) -> bool {
                *self == <$type>::default()
            }

            fn write(&self, json: &mut Json) {
                json.push(format_args!("{self}"));
            }
        }
    )* };
}

numbers_and_bool! { bool f64 i32 i64 u32 u64 }

impl Value for &str {
    fn is_zero(&self) -> bool {
        self.is_empty()
    }

    fn write(&self, json: &mut Json) {
        json.quote(self);
    }
}

impl Value for String {
    fn is_zero(&self) -> bool {
        self.is_empty()
    }

    fn write(&self, json: &mut Json) {
        json.quote(self);
    }
}

impl Value for Bytes {
    fn is_zero(&self) -> bool {
        self.is_empty()
    }

    fn write(&self, json: &mut Json) {
        json.push(format_args!("\"{}\"", STANDARD.encode(self)));
    }
}

impl<T: Value> Value for Vec<T> {
    fn is_zero(&self) -> bool {
        self.is_empty()
    }

    /// Compat: an empty list is written as `null`, as Go writes a nil slice.
    fn write(&self, json: &mut Json) {
        if self.is_empty() {
            json.text.extend(b"null");
        } else {
            json.list(self, |json, item| item.write(json));
        }
    }
}

impl<T: Value> Value for Option<T> {
    fn is_zero(&self) -> bool {
        self.is_none()
    }

    fn write(&self, json: &mut Json) {
        match self {
            Some(value) => value.write(json),
            None => json.text.extend(b"null"),
        }
    }
}

impl Value for pb::ResponseHeader {
    fn write(&self, json: &mut Json) {
        let hex = json.hex;
        json.object(|object| {
            if hex {
                object.field("cluster_id", &format!("{:x}", self.cluster_id));
                object.field("member_id", &format!("{:x}", self.member_id));
                object.omit_empty("revision", &self.revision);
                object.omit_empty("raft_term", &self.raft_term);
            } else {
                object.header(Some(self));
            }
        });
    }
}

impl Value for pb::Member {
    fn write(&self, json: &mut Json) {
        let hex = json.hex;
        json.object(|object| {
            if hex {
                object.field("ID", &format!("{:x}", self.id));
            } else {
                object.omit_empty("ID", &self.id);
            }
            object.omit_empty("name", &self.name);
            object.omit_empty("peerURLs", &self.peer_urls);
            object.omit_empty("clientURLs", &self.client_urls);
            object.omit_empty("isLearner", &self.is_learner);
        });
    }
}

/// Implements `Value` for messages. Each field is listed with its Rust name, followed by the name in Go's JSON. The
/// fields must be in the order of their protobuf numbers, which is the order of Go's output.
macro_rules! messages {
    ($($type:ty { $($field:ident $name:literal)* })*) => { $(
        impl Value for $type {
            fn write(&self, json: &mut Json) {
                json.object(|object| {
                    $(object.omit_empty($name, &self.$field);)*
                });
            }
        }
    )* };
}

messages! {
    KeyValue {
        key "key" create_revision "create_revision" mod_revision "mod_revision" version "version"
        value "value" lease "lease"
    }
    Event { r#type "type" kv "kv" prev_kv "prev_kv" }
    Permission { perm_type "permType" key "key" range_end "range_end" }
    pb::RangeResponse { header "header" kvs "kvs" more "more" count "count" }
    pb::PutResponse { header "header" prev_kv "prev_kv" }
    pb::DeleteRangeResponse { header "header" deleted "deleted" prev_kvs "prev_kvs" }
    pb::TxnResponse { header "header" succeeded "succeeded" responses "responses" }
    pb::LeaseRevokeResponse { header "header" }
    pb::MemberAddResponse { header "header" member "member" members "members" }
    pb::MemberRemoveResponse { header "header" members "members" }
    pb::MemberUpdateResponse { header "header" members "members" }
    pb::MemberPromoteResponse { header "header" members "members" }
    pb::MemberListResponse { header "header" members "members" }
    pb::MoveLeaderResponse { header "header" }
    pb::AlarmMember { member_id "memberID" alarm "alarm" }
    pb::AlarmResponse { header "header" alarms "alarms" }
    pb::DowngradeResponse { header "header" version "version" }
    pb::HashKvResponse {
        header "header" hash "hash" compact_revision "compact_revision" hash_revision "hash_revision"
    }
    pb::DowngradeInfo { enabled "enabled" target_version "targetVersion" }
    pb::StatusResponse {
        header "header" version "version" db_size "dbSize" leader "leader" raft_index "raftIndex"
        raft_term "raftTerm" raft_applied_index "raftAppliedIndex" errors "errors"
        db_size_in_use "dbSizeInUse" is_learner "isLearner" storage_version "storageVersion"
        db_size_quota "dbSizeQuota" downgrade_info "downgradeInfo"
    }
    StorageResponse { header "header" rows "rows" total "total" }
    Storage {
        prefix "prefix" keys "keys" bytes "bytes" old_revisions "old_revisions" old_bytes "old_bytes"
    }
    KeyEntry {
        key "key" folder "folder" keys "keys" create_revision "create_revision" mod_revision "mod_revision"
        version "version" bytes "bytes" deleted "deleted"
    }
    UndoResponse {
        header "header" changes "changes" puts "puts" deletes "deletes"
        busy "busy" locks "locks" expired "expired" obstacle "obstacle"
    }
    SkippedKeys { keys "keys" count "count" }
    pb::AuthStatusResponse { header "header" enabled "enabled" auth_revision "authRevision" }
    pb::AuthUserAddResponse { header "header" }
    pb::AuthUserGetResponse { header "header" roles "roles" }
    pb::AuthUserDeleteResponse { header "header" }
    pb::AuthUserChangePasswordResponse { header "header" }
    pb::AuthUserGrantRoleResponse { header "header" }
    pb::AuthUserRevokeRoleResponse { header "header" }
    pb::AuthUserListResponse { header "header" users "users" }
    pb::AuthRoleAddResponse { header "header" }
    pb::AuthRoleGetResponse { header "header" perm "perm" }
    pb::AuthRoleDeleteResponse { header "header" }
    pb::AuthRoleListResponse { header "header" roles "roles" }
    pb::AuthRoleGrantPermissionResponse { header "header" }
    pb::AuthRoleRevokePermissionResponse { header "header" }
}

impl Value for pb::ResponseOp {
    fn write(&self, json: &mut Json) {
        json.object(|object| {
            object.field_with("Response", |json| {
                json.object(|object| match &self.response {
                    Some(Response::ResponseRange(range)) => {
                        object.omit_empty("response_range", range)
                    }
                    Some(Response::ResponsePut(put)) => object.omit_empty("response_put", put),
                    Some(Response::ResponseDeleteRange(deleted)) => {
                        object.omit_empty("response_delete_range", deleted);
                    }
                    // The command `txn` sends no nested transactions, so it receives no such response.
                    Some(Response::ResponseTxn(_)) | None => {}
                });
            });
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_escaped_as_in_go() {
        let mut json = Json::new(false);
        "a\"\\\n\x01<&\u{e4}\u{2028}".write(&mut json);
        let want = "\"a\\\"\\\\\\n\\u0001\\u003c\\u0026\u{e4}\\u2028\"\n";
        assert_eq!(String::from_utf8(json.line()).expect("the JSON is UTF-8"), want);
    }

    #[test]
    fn missing_values_are_null_or_omitted() {
        let mut json = Json::new(false);
        json.object(|object| {
            object.field("number", &None::<i64>);
            object.omit_empty("number", &None::<i64>);
            object.omit_empty("text", &"");
            object.omit_empty("text", &"a");
        });
        assert_eq!(json.line(), b"{\"number\":null,\"text\":\"a\"}\n");
    }

    #[test]
    fn ids_are_hexadecimal_strings_only_in_hex_mode() {
        let header = pb::ResponseHeader { cluster_id: 255, ..Default::default() };
        for (hex, want) in [
            (false, "{\"cluster_id\":255}\n"),
            (true, "{\"cluster_id\":\"ff\",\"member_id\":\"0\"}\n"),
        ] {
            let mut json = Json::new(hex);
            header.write(&mut json);
            assert_eq!(json.line(), want.as_bytes());
        }
    }
}
