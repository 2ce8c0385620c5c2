//! The lines in the audit log for calls about leases, users, members and maintenance, and for the less common reads of
//! keys (`RangeStream`, `Explore`). These calls are rare, so this module can afford to decode their requests again.

use crate::audit::buffer::Importance;
use crate::audit::line::Fields;
use crate::audit::request::{Class, KeyRange, Subject, add_result, is_denied, may_take_effect};
use crate::audit::rules::prefix_range;
use crate::audit::{AuditedClient, Requester};
use crate::methods::Method;
use crate::overload::refusal_counts::CommonPrefix;
use api::authpb::permission::Type;
use api::etcdserverpb::alarm_request::AlarmAction;
use api::etcdserverpb::downgrade_request::DowngradeAction;
use api::etcdserverpb::{
    AlarmRequest, AlarmType, AuthRoleGrantPermissionRequest, AuthRoleRevokePermissionRequest,
    CompactionRequest, DowngradeRequest, LeaseGrantRequest, LeaseRevokeRequest, MemberAddRequest,
    MemberPromoteRequest, MemberRemoveRequest, MemberUpdateRequest, MoveLeaderRequest,
    RangeRequest, ResponseHeader,
};
use api::quoratepb::{HistoryRequest, ListRequest, SearchRequest, UndoRequest};
use bytes::Bytes;
use grpc::{Code, Status};
use prost::Message;
use server::{Identity, Revocation};

/// A call whose line is added when its result is known. If the client stops waiting, this value is dropped before
/// `completed` is called, and the line reports the call as cancelled.
#[derive(Debug)]
pub(crate) struct PendingCall {
    requester: Requester,
    /// The user, determined before the call runs, because the call can delete that user. `None` if this member does not
    /// know the client's token yet because it must first apply more entries. `add` then tries again.
    identity: Option<Identity>,
    method: Method,
    request: Bytes,
    class: Class,
    /// Records the keys of a lease, if the call revokes one.
    revocation: Option<Revocation>,
    is_completed: bool,
}

/// The first field of most responses.
#[derive(Clone, PartialEq, Message)]
struct ResponseStart {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
}

/// The id in the response to a granted lease.
#[derive(Clone, PartialEq, Message)]
struct GrantedLease {
    #[prost(int64, tag = "2")]
    id: i64,
}

/// The first field of requests about users and roles. Further fields are not decoded, because they can hold a password.
#[derive(Clone, PartialEq, Message)]
struct Name {
    #[prost(string, tag = "1")]
    name: String,
}

/// The names in requests that change the roles of a user.
#[derive(Clone, PartialEq, Message)]
struct UserAndRole {
    #[prost(string, tag = "1")]
    user: String,
    #[prost(string, tag = "2")]
    role: String,
}

impl Requester {
    /// Adds the line of a call that was rejected without a [`PendingCall`]. `request` is `None` if it was not read.
    pub(crate) fn call_rejected(self, method: Method, request: Option<&Bytes>, error: &Status) {
        let is_read = matches!(method, Method::Range | Method::Watch);
        let other = if is_read { Class::Read } else { Class::Change };
        let call = PendingCall {
            identity: self.identity(),
            method,
            class: class(method, request.map_or(&[], |request| request)).unwrap_or(other),
            request: request.cloned().unwrap_or_default(),
            revocation: None,
            requester: self,
            is_completed: false,
        };
        call.completed(&Err(error.clone()), |(): &()| Vec::new());
    }

    /// Starts the audit record of a call, before the caller executes it. Returns `None` if the call has no line of its
    /// own.
    ///
    /// # Errors
    /// If the call changes something, and changes are rejected because the audit log cannot be written.
    pub(crate) fn call(
        self,
        method: Method,
        request: &Bytes,
    ) -> Result<Option<PendingCall>, Status> {
        let Some(class) = class(method, request) else { return Ok(None) };
        if class == Class::Change {
            self.client.check_log_writable()?;
        }
        let lease =
            (method == Method::LeaseRevoke).then(|| decode::<LeaseRevokeRequest>(request).id);
        Ok(Some(PendingCall {
            identity: self.identity(),
            method,
            request: request.clone(),
            class,
            revocation: lease
                .and_then(|lease| Some(self.client.log.server()?.record_revocation(lease))),
            requester: self,
            is_completed: false,
        }))
    }
}

impl PendingCall {
    /// Adds the line of the complete call. `response` returns the encoded response, and is called only if the call is
    /// logged.
    pub(crate) fn completed<T>(
        mut self,
        result: &Result<T, Status>,
        response: impl FnOnce(&T) -> Vec<u8>,
    ) {
        self.is_completed = true;
        self.add(result.as_ref().map(|result| || response(result)));
    }

    /// Adds the line of this call, if the rules of the audit log select it. If the call has succeeded, `result`
    /// contains a function that returns the encoded response.
    fn add(&self, result: Result<impl FnOnce() -> Vec<u8>, &Status>) {
        let identity = self.identity.clone().or_else(|| self.requester.identity());
        let identity = identity.unwrap_or_default();
        // The client of a login is not authenticated yet, so the line has the user name from the request.
        let login =
            (self.method == Method::Authenticate).then(|| decode::<Name>(&self.request).name);
        let user = login.as_deref().unwrap_or(identity.info().username);
        let subject = Subject {
            user: user.as_bytes(),
            method: self.method.short_name(),
            class: self.class,
            is_denied: matches!(&result, Err(status) if is_denied(status)),
        };
        let AuditedClient { log, fields: client_fields, .. } = &*self.requester.client;
        let deleted = match &self.revocation {
            Some(revocation) if result.is_ok() => revocation.keys(),
            _ => Vec::new(),
        };
        let mut decision = log.rules.decide(&subject);
        deleted.iter().for_each(|key| decision.add_key(key, b""));
        if let Some((key, range_end)) = read_range(self.method, &self.request) {
            decision.add_key(&key, &range_end);
        }
        if self.method == Method::LeaseRevoke
            && matches!(&result, Err(status) if may_take_effect(status))
        {
            // Despite the error, such as a timeout, the revocation can still take effect and delete keys. These keys
            // are unknown, so the rules consider the range of all keys, which is written as `\0` to `\0`.
            decision.add_key(b"\0", b"\0");
        }
        if !decision.is_logged() {
            return;
        }
        if subject.is_denied
            && let Err(error) = &result
        {
            let prefix = prefix_of_call(self.method, &self.request);
            if self.requester.client.is_repetition(user, self.method, &prefix, error) {
                return;
            }
        }
        let response = result.map(|encode| encode());
        let has_effect = self.class == Class::Change
            && response.as_ref().err().is_none_or(|status| may_take_effect(status));
        let importance = if has_effect { Importance::High } else { Importance::Low };
        log.buffer.add(importance, |fields| {
            fields.text("user", user).raw(client_fields).text("method", subject.method);
            fields.raw(b",\"request\":{");
            describe(self.method, &self.request, fields);
            fields.raw(b"}");
            if let Ok(response) = &response {
                self.add_effects(response, &deleted, fields);
            }
            let header = |response: &Vec<u8>| decode::<ResponseStart>(response).header;
            let revision = |response| header(response).map_or(0, |header| header.revision);
            add_result(fields, response.as_ref().map(revision).map_err(|status| *status));
        });
    }

    /// Adds the effects that are not in the request.
    fn add_effects(&self, response: &[u8], deleted: &[Bytes], fields: &mut Fields<'_>) {
        if self.method == Method::LeaseGrant {
            // The member has chosen the id if the request has none.
            fields.id("lease", decode::<GrantedLease>(response).id.cast_unsigned());
        }
        if self.revocation.is_some() {
            add_deleted_keys(fields, deleted);
        }
    }
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        if !self.is_completed {
            let status = Status::new(Code::Cancelled, "the client did not wait for the result");
            self.add(Err::<fn() -> Vec<u8>, _>(&status));
        }
    }
}

/// Adds a list of keys that were deleted with their lease.
pub(super) fn add_deleted_keys(fields: &mut Fields<'_>, keys: &[Bytes]) {
    fields.raw(b",\"keys\":[");
    keys.iter().for_each(|key| KeyRange::delete(key, b"", None).push(fields.out()));
    fields.raw(b"]");
}

/// Returns the kind of a call, or `None` if it has no line of its own.
fn class(method: Method, request: &[u8]) -> Option<Class> {
    Some(match method {
        // `services/write.rs`, `services/kv.rs` and `services/watch.rs` create the lines of these requests.
        Method::Put | Method::Range | Method::Txn | Method::DeleteRange | Method::Watch => {
            return None;
        }
        _ if method.has_inner_calls() => return None,
        Method::HealthCheck | Method::HealthList | Method::HealthWatch => {
            return None;
        }
        Method::Authenticate | Method::Snapshot => Class::Sensitive,
        Method::Alarm if decode::<AlarmRequest>(request).action() == AlarmAction::Get => {
            Class::Read
        }
        Method::Downgrade
            if decode::<DowngradeRequest>(request).action() == DowngradeAction::Validate =>
        {
            Class::Read
        }
        Method::Compact
        | Method::LeaseGrant
        | Method::LeaseRevoke
        | Method::Alarm
        | Method::Defragment
        | Method::MoveLeader
        | Method::Downgrade
        | Method::MemberAdd
        | Method::MemberRemove
        | Method::MemberUpdate
        | Method::MemberPromote
        | Method::RulesHold
        | Method::RevisionsRaise
        | Method::AuthEnable
        | Method::AuthDisable
        | Method::UserAdd
        | Method::UserDelete
        | Method::UserChangePassword
        | Method::UserGrantRole
        | Method::UserRevokeRole
        | Method::RoleAdd
        | Method::RoleDelete
        | Method::RoleGrantPermission
        | Method::RoleRevokePermission => Class::Change,
        // This includes `ExploreUndo`, although it changes keys: its line covers only its read of the range. It writes
        // with transactions, which `services/write.rs` checks and logs as changes, like those of a client.
        _ => Class::Read,
    })
}

/// Returns the prefix of the keys that a call reads, which is empty for most methods.
pub(crate) fn prefix_of_call(method: Method, request: &[u8]) -> CommonPrefix {
    let mut prefix = CommonPrefix::default();
    if let Some((key, range_end)) = read_range(method, request) {
        prefix.add(&key, &range_end);
    }
    prefix
}

/// Returns the fields of a request as a JSON object, except for passwords.
pub(crate) fn describe_call(method: Method, request: &[u8]) -> String {
    let mut text = Vec::new();
    let mut fields = Fields::after_first(&mut text);
    fields.raw(b"{");
    describe(method, request, &mut fields);
    fields.raw(b"}");
    String::from_utf8_lossy(&text).into_owned()
}

/// Adds the fields of a request, except for passwords.
fn describe(method: Method, request: &[u8], fields: &mut Fields<'_>) {
    match method {
        Method::Compact => {
            fields.number("revision", decode::<CompactionRequest>(request).revision);
        }
        Method::LeaseGrant => {
            fields.number("ttl", decode::<LeaseGrantRequest>(request).ttl);
        }
        // These requests start with the id.
        Method::LeaseRevoke | Method::LeaseKeepAlive | Method::LeaseTimeToLive => {
            fields.id("lease", decode::<LeaseRevokeRequest>(request).id.cast_unsigned());
        }
        Method::Alarm => {
            let request: AlarmRequest = decode(request);
            let alarm =
                AlarmType::try_from(request.alarm).map_or("UNKNOWN", |alarm| alarm.as_str_name());
            fields.text("action", request.action().as_str_name()).text("alarm", alarm);
            fields.id("member", request.member_id);
        }
        Method::Downgrade => {
            let request: DowngradeRequest = decode(request);
            fields.text("action", request.action().as_str_name()).text("version", &request.version);
        }
        Method::RevisionsRaise => {
            let request: api::quoratepb::RaiseRequest = decode(request);
            fields.number("amount", request.amount).number("above", request.above);
        }
        Method::RulesHold => {
            let request: api::quoratepb::HoldRequest = decode(request);
            fields.text("key", &request.key).text("limits", &request.value);
        }
        Method::MoveLeader => {
            fields.id("member", decode::<MoveLeaderRequest>(request).target_id);
        }
        Method::MemberAdd => {
            let request: MemberAddRequest = decode(request);
            fields.urls("peer_urls", &request.peer_urls).boolean("learner", request.is_learner);
        }
        Method::MemberRemove => {
            fields.id("member", decode::<MemberRemoveRequest>(request).id);
        }
        Method::MemberPromote => {
            fields.id("member", decode::<MemberPromoteRequest>(request).id);
        }
        Method::MemberUpdate => {
            let request: MemberUpdateRequest = decode(request);
            fields.id("member", request.id).urls("peer_urls", &request.peer_urls);
        }
        Method::UserAdd | Method::UserDelete | Method::UserChangePassword | Method::UserGet => {
            fields.text("user", &decode::<Name>(request).name);
        }
        Method::UserGrantRole | Method::UserRevokeRole => {
            let request: UserAndRole = decode(request);
            fields.text("user", &request.user).text("role", &request.role);
        }
        Method::RoleAdd | Method::RoleDelete | Method::RoleGet => {
            fields.text("role", &decode::<Name>(request).name);
        }
        Method::RoleGrantPermission => {
            let request: AuthRoleGrantPermissionRequest = decode(request);
            let permission = request.perm.unwrap_or_default();
            let kind =
                Type::try_from(permission.perm_type).map_or("UNKNOWN", |kind| kind.as_str_name());
            fields.text("role", &request.name).text("permission", kind);
            fields.bytes("key", &permission.key).bytes("range_end", &permission.range_end);
        }
        Method::RoleRevokePermission => {
            let request: AuthRoleRevokePermissionRequest = decode(request);
            fields.text("role", &request.role);
            fields.bytes("key", &request.key).bytes("range_end", &request.range_end);
        }
        _ => {
            if let Some((key, range_end)) = read_range(method, request) {
                fields.bytes("key", &key).bytes("range_end", &range_end);
            }
        }
    }
}

/// Returns the key and the range end that a call reads, so that rules about keys can match the call. Returns `None` for
/// methods whose requests name no keys to read.
fn read_range(method: Method, request: &[u8]) -> Option<(Bytes, Bytes)> {
    Some(match method {
        Method::RangeStream => {
            let request: RangeRequest = decode(request);
            (request.key, request.range_end)
        }
        Method::ExploreList => prefix_range(decode::<ListRequest>(request).prefix),
        Method::ExploreSearch => prefix_range(decode::<SearchRequest>(request).prefix),
        Method::ExploreHistory => (decode::<HistoryRequest>(request).key, Bytes::new()),
        // An undo reads the earlier values of this range. The transactions that restore them have their own lines.
        Method::ExploreUndo | Method::PastRestore => {
            let request: UndoRequest = decode(request);
            (request.key, request.range_end)
        }
        _ => return None,
    })
}

/// Decodes a message. An invalid one is rejected by the call itself, and has empty fields here.
fn decode<T: Message + Default>(message: &[u8]) -> T {
    T::decode(message).unwrap_or_default()
}

#[cfg(test)]
mod tests;
