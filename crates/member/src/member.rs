//! A member and its JSON format. The JSON is used in the field `context` of membership changes, in the bucket
//! `members`, and in the response of the HTTP path `/members` (etcd `server/etcdserver/api/membership/member.go`).

use crate::error::Error;
use crate::json::{Fields, push_list, push_strings, read_object, read_strings, read_value};
use bytes::Bytes;
use go::quote_json;
use identity::member_id;
use raftpb::ConfState;
use serde_core::de::MapAccess;
use serde_core::{Deserialize, Deserializer};
use std::fmt::Write;

/// A member of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// The member's id. It is never 0 in a cluster, but JSON without an id is parsed as 0.
    pub id: u64,
    /// The URLs that the member advertises to peers. They can differ from those on which it listens.
    pub peer_urls: Vec<String>,
    /// Whether the member is a learner.
    pub is_learner: bool,
    /// The member's name. Empty until its first start, except for initial members of the cluster.
    pub name: String,
    /// The URLs that the member advertises to clients. Empty until its first start.
    pub client_urls: Vec<String>,
}

/// The decoded field `context` of a membership change ([`raftpb::ConfChange`]).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Context {
    /// The member. For a promotion, all fields except the id are empty.
    pub member: Member,
    /// Whether the change promotes a learner. Raft has the same change type for promoting a learner and for adding a
    /// voter, and this field distinguishes them.
    pub is_promote: bool,
}

/// The panic message for writes to a [`String`], which cannot fail.
const STRING_WRITE_SUCCEEDS: &str = "writing to a string succeeds";

impl Member {
    /// Creates a voter. Its id is computed by [`member_id`]: for an initial member of a cluster, from the peer URLs and
    /// the cluster token; for a member that is added to a running cluster, from the peer URLs and the Unix time, with
    /// an empty token.
    #[must_use]
    pub fn new(name: &str, peer_urls: Vec<String>, token: &str, unix_seconds: Option<u64>) -> Self {
        let urls: Vec<&str> = peer_urls.iter().map(String::as_str).collect();
        let id = member_id(&urls, token, unix_seconds);
        let name = name.to_owned();
        Self { id, peer_urls, name, ..Self::default() }
    }

    /// Returns true if the member has a name. A member that was added to a running cluster publishes its name at its
    /// first start. Compat: an initial member has a name from the beginning, so it always counts as started.
    #[must_use]
    pub fn is_started(&self) -> bool {
        !self.name.is_empty()
    }

    /// Formats the member as JSON, in the same form as Go.
    #[must_use]
    pub fn to_json(&self) -> String {
        let mut out = String::new();
        self.push_json(&mut out, "");
        out
    }

    /// Parses a member from JSON.
    ///
    /// # Errors
    /// [`Error::BadContext`].
    pub fn from_json(json: &[u8]) -> Result<Self, Error> {
        parse_context(json).map(|context| context.member)
    }

    /// Returns `{"peerURLs":[...],"isLearner":true}`.
    pub(crate) fn raft_attributes_json(&self) -> String {
        let mut out = String::from("{");
        self.push_raft_attributes(&mut out);
        out + "}"
    }

    /// Returns `{"name":"...","clientURLs":[...]}`.
    pub(crate) fn attributes_json(&self) -> String {
        let mut out = String::new();
        self.push_attributes(&mut out);
        // `push_attributes` writes a comma before each field.
        format!("{{{}}}", out.strip_prefix(',').unwrap_or(&out))
    }

    /// Writes the member. `more` follows the last field: it is empty, or contains fields that start with a comma.
    fn push_json(&self, out: &mut String, more: &str) {
        write!(out, "{{\"id\":{},", self.id).expect(STRING_WRITE_SUCCEEDS);
        self.push_raft_attributes(out);
        self.push_attributes(out);
        out.push_str(more);
        out.push('}');
    }

    fn push_raft_attributes(&self, out: &mut String) {
        out.push_str("\"peerURLs\":");
        push_strings(out, &self.peer_urls);
        if self.is_learner {
            out.push_str(",\"isLearner\":true");
        }
    }

    fn push_attributes(&self, out: &mut String) {
        if !self.name.is_empty() {
            out.push_str(",\"name\":");
            out.push_str(&quote_json(&self.name));
        }
        if !self.client_urls.is_empty() {
            out.push_str(",\"clientURLs\":");
            push_strings(out, &self.client_urls);
        }
    }
}

/// Returns the context of the change that promotes a learner.
#[must_use]
pub fn promote_context(id: u64) -> Bytes {
    let mut out = String::new();
    Member { id, ..Member::default() }.push_json(&mut out, ",\"isPromote\":true");
    out.into()
}

/// Parses the context of a membership change. Contexts are written by [`promote_context`] and [`Member::to_json`].
///
/// # Errors
/// [`Error::BadContext`].
pub fn parse_context(json: &[u8]) -> Result<Context, Error> {
    // Like Go, replace bytes that are not valid UTF-8.
    serde_json::from_str(&String::from_utf8_lossy(json))
        .map_err(|error| Error::BadContext { reason: error.to_string() })
}

/// Returns the response body of `/members`: a list of all members, and a newline.
#[must_use]
pub fn members_json<'a>(members: impl IntoIterator<Item = &'a Member>) -> String {
    let mut members = members.into_iter().peekable();
    if members.peek().is_none() {
        return "null\n".to_owned();
    }
    let mut out = String::new();
    push_list(&mut out, members, |out, member| member.push_json(out, ""));
    out + "\n"
}

/// Parses the response body of `/members`.
///
/// # Errors
/// [`Error::BadContext`].
pub fn parse_members(json: &[u8]) -> Result<Vec<Member>, Error> {
    let members: Option<Vec<Context>> = serde_json::from_str(&String::from_utf8_lossy(json))
        .map_err(|error| Error::BadContext { reason: error.to_string() })?;
    Ok(members.unwrap_or_default().into_iter().map(|context| context.member).collect())
}

/// Formats the raft configuration in the format of the key `confState` in the bucket `meta`.
#[must_use]
pub fn conf_state_json(state: &ConfState) -> String {
    let lists = [
        ("voters", &state.voters),
        ("learners", &state.learners),
        ("voters_outgoing", &state.voters_outgoing),
        ("learners_next", &state.learners_next),
    ];
    let mut out = String::from("{");
    for (name, ids) in lists.into_iter().filter(|(_, ids)| !ids.is_empty()) {
        write!(out, "\"{name}\":").expect(STRING_WRITE_SUCCEEDS);
        push_list(&mut out, ids, |out, id| write!(out, "{id}").expect(STRING_WRITE_SUCCEEDS));
        out.push(',');
    }
    write!(out, "\"auto_leave\":{}}}", state.auto_leave()).expect(STRING_WRITE_SUCCEEDS);
    out
}

impl<'de> Deserialize<'de> for Context {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        read_object(deserializer)
    }
}

impl<'de> Fields<'de> for Context {
    fn read_field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<bool, A::Error> {
        let member = &mut self.member;
        // `name` is in lower case, because Go ignores the case of field names.
        match name {
            "id" => read_value(map, &mut member.id),
            "peerurls" => read_strings(map, &mut member.peer_urls),
            "islearner" => read_value(map, &mut member.is_learner),
            "name" => read_value(map, &mut member.name),
            "clienturls" => read_strings(map, &mut member.client_urls),
            "ispromote" => read_value(map, &mut self.is_promote),
            _ => Ok(false),
        }
    }
}

#[cfg(test)]
mod tests;
