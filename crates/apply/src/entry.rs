//! Decodes the requests in normal log entries, and checks them before they enter the log.
//!
//! An entry that a member cannot decode stops the member, also after a restart. So this decoder accepts the entries
//! that a member of any etcd release accepts, except for transactions that are nested deeper than `TXN_DEPTH_MAX`. The
//! protobuf library is stricter in two cases, for which this module has fallbacks:
//!
//! - The library rejects messages that are nested more than 100 levels deep. Each nested transaction takes two levels,
//!   so the library allows roughly 50 transactions. etcd allows a depth of roughly `--max-txn-ops`, because each nested
//!   transaction counts as at least one operation towards that limit.
//! - The library rejects names of users, roles and members that are not valid UTF-8. Members before etcd 3.7 accept
//!   them. So in a decoded request, each invalid byte is escaped as a character: 0xF6 becomes U+10FFF6 (`names.rs`).
//!   Encoding restores the bytes. Compat: a member of etcd 3.7 exits at such an entry; this member applies it.

mod names;

use crate::Op;
use crate::permission::{is_login_or_auth_read, needs_admin};
use crate::v2_requests;
use api::etcdserverpb::compare::CompareTarget;
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{Compare, InternalRaftRequest, RequestHeader, RequestOp, TxnRequest};
use bytes::Bytes;
use member::Version;
use prost::{DecodeError, Message};
use raftpb::{ConfChange, Entry, EntryType};

/// Maximum depth of nested transactions that can be applied. etcd only commits deeper ones if its `--max-txn-ops` is
/// at least this number; the default is 128. Each level takes up to 7 KiB of the stack in a debug build.
const TXN_DEPTH_MAX: usize = 200;

/// The reason why an entry cannot be applied by this version.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    /// The payload is not a request.
    #[error("the request cannot be decoded: {0}")]
    Decode(#[from] DecodeError),
    /// Transactions are nested too deeply.
    #[error("transactions are nested more than {TXN_DEPTH_MAX} levels deep")]
    TooDeep,
    /// The request is of a kind that this version does not know.
    #[error("this version does not support the operation")]
    Unknown,
    /// The name of a new user or role is too long. An etcd member would exit when applying the entry, so the entry must
    /// not enter the log. If it is already committed, Quorate applies it and continues. The limit for the name is
    /// then 65,535 bytes.
    #[error("the name of a user or role is longer than {} bytes", auth::NAME_BYTES_MAX)]
    LongName,
    /// The membership change or the version is invalid.
    #[error(transparent)]
    Member(#[from] member::Error),
}

/// Size in bytes of the largest payload for which [`is_quick`] can return true.
const QUICK_BYTES_MAX: usize = 64 << 10;

/// The stored values that such an entry may read, each of which can wait for the disk. An update of Kubernetes reads at most one.
const QUICK_READS_MAX: usize = 2;

/// The first byte of an encoded request with a put: the tag of field 4, with wire type 2. Fields are encoded in the
/// order of their numbers, and Quorate sets none of the fields 1 to 3 in such a request. The header is field 100.
const PUT_TAG: u8 = 4 << 3 | 2;
/// The first byte of an encoded request with a transaction: the tag of field 6.
const TXN_TAG: u8 = 6 << 3 | 2;

/// Returns true if an entry normally takes only microseconds to apply: a small put, or a small transaction that
/// accesses only single keys, reads few values, and has no nested transaction. The thread that runs raft can then apply the
/// entry itself, without delaying raft's messages. `data` is the payload of the entry. The sizes of stored values that
/// the entry reads, for example with `prev_kv`, are not checked.
#[must_use]
pub fn is_quick(data: &[u8]) -> bool {
    let accesses_one_key = |op: &RequestOp| match &op.request {
        Some(Request::RequestRange(range)) => range.range_end.is_empty(),
        Some(Request::RequestDeleteRange(range)) => range.range_end.is_empty(),
        Some(Request::RequestPut(_)) => true,
        Some(Request::RequestTxn(_)) | None => false,
    };
    let is_quick_txn = |txn: &TxnRequest| {
        txn.compare.iter().all(|compare| compare.range_end.is_empty())
            && txn.success.iter().chain(&txn.failure).all(accesses_one_key)
            && read_values(txn) <= QUICK_READS_MAX
    };
    data.len() <= QUICK_BYTES_MAX
        && match data.first() {
            Some(&PUT_TAG) => true,
            Some(&TXN_TAG) => InternalRaftRequest::decode(data)
                .is_ok_and(|request| request.txn.as_ref().is_some_and(is_quick_txn)),
            _ => false,
        }
}

/// Returns the highest number of stored values that a transaction with single keys reads.
fn read_values(txn: &TxnRequest) -> usize {
    let reads_value = |op: &&RequestOp| match &op.request {
        Some(Request::RequestPut(put)) => put.prev_kv || put.ignore_value || put.ignore_lease,
        Some(Request::RequestDeleteRange(range)) => range.prev_kv,
        _ => true,
    };
    let in_branch = |ops: &[RequestOp]| ops.iter().filter(reads_value).count();
    let compared = txn
        .compare
        .iter()
        .filter(|compare| matches!(compare.target(), CompareTarget::Value | CompareTarget::Lease));
    compared.count() + in_branch(&txn.success).max(in_branch(&txn.failure))
}

/// Checks that every member can apply an entry. The leader checks the entries that other members
/// forward, because an entry that cannot be applied stops all members.
///
/// # Errors
/// [`EntryError`].
pub fn check_entry(entry: &Entry) -> Result<(), EntryError> {
    let data = entry.data.clone().unwrap_or_default();
    match entry.r#type() {
        EntryType::EntryNormal if data.is_empty() => Ok(()),
        EntryType::EntryNormal => check_request(&data),
        EntryType::EntryConfChange => Ok(member::check_change(&ConfChange::decode(data)?)?),
        EntryType::EntryConfChangeV2 => Err(EntryError::Unknown),
    }
}

fn check_request(data: &Bytes) -> Result<(), EntryError> {
    let request = match decode(data) {
        Ok(request) => request,
        Err(_) if v2_requests::is_v2_request(data) => return Ok(()),
        Err(error) => return Err(error),
    };
    // Only a leader can propose a raise, because it must know that no member is being added.
    if Op::of(&request) == Op::Unknown || request.revision_raise.is_some() {
        return Err(EntryError::Unknown);
    }
    check_new_name(&request).map_err(|_| EntryError::LongName)?;
    let cluster_version = request.cluster_version_set.map(|set| set.ver);
    let downgrade = request.downgrade_info_set.filter(|set| set.enabled).map(|set| set.ver);
    for version in cluster_version.into_iter().chain(downgrade) {
        Version::parse(&version).map_err(member::Error::from)?;
    }
    Ok(())
}

/// Checks the length of the name in a request that adds a user or role, before it is proposed.
///
/// # Errors
/// `RequestTooLarge`.
pub fn check_new_name(request: &InternalRaftRequest) -> Result<(), api::Error> {
    let user = request.auth_user_add.as_ref().map(|add| &add.name);
    let role = request.auth_role_add.as_ref().map(|add| &add.name);
    user.or(role).map_or(Ok(()), |name| auth::check_name_length(name))
}

/// Names of users and roles are keys in the bbolt database of a backup or snapshot, so each must fit into such a key.
const _: () = assert!(auth::NAME_BYTES_MAX == bolt::KEY_BYTES_MAX);

/// Decodes the payload of a normal entry. Falls back to the decoders of this crate if the protobuf library rejects a
/// name, or the depth of a transaction.
pub fn decode(data: &Bytes) -> Result<InternalRaftRequest, EntryError> {
    let error = match InternalRaftRequest::decode(data.clone()) {
        Ok(request) => return Ok(request),
        // A request of etcd's v2 API needs no fallback: the callers pass it to `v2_requests`.
        Err(error) if v2_requests::is_v2_request(data) => return Err(error.into()),
        Err(error) => error,
    };
    // Replace the bytes of names that are not valid UTF-8, so that the library accepts the names.
    let Some(data) = names::escape(data).map(Bytes::from) else { return Err(error.into()) };
    let error = match InternalRaftRequest::decode(data.clone()) {
        Ok(request) => return Ok(request),
        Err(error) => error,
    };
    if !is_too_deep(&error) {
        return Err(error.into());
    }
    let ShallowRequest { header, id, txn } = ShallowRequest::decode(data)?;
    let txn = Some(decode_txn(txn.ok_or(error)?, TXN_DEPTH_MAX)?);
    Ok(InternalRaftRequest { header, id, txn, ..InternalRaftRequest::default() })
}

/// Returns true if a message is nested too deeply for the library. Only the text identifies this error.
#[must_use]
pub fn is_too_deep(error: &DecodeError) -> bool {
    error.to_string().contains("recursion limit reached")
}

/// Returns the id of an encoded request, or 0 if it has none or cannot be decoded. If the request has a header, the id
/// in the header counts.
#[must_use]
pub fn request_id(data: &Bytes) -> u64 {
    let request = ShallowRequest::decode(data.clone()).unwrap_or_default();
    request.header.map_or(request.id, |header| header.id)
}

/// Returns an encoded request without its token or plain password, or `None` if it has neither. The result has the same id.
/// It also has the same effect on the store, except for the salt of a password's hash.
#[must_use]
pub fn without_secrets(data: &Bytes) -> Option<Vec<u8>> {
    let request = SecretFields::decode(data.clone()).ok()?;
    if request.authenticate.is_some() {
        let SecretFields { header, id, .. } = request;
        let login = SecretFields { header, id, authenticate: Some(Bytes::new()), ..<_>::default() };
        return Some(login.encode_to_vec());
    }
    request.auth_user_add.or(request.auth_user_change_password)?;

    // Compat: entries have a plain password while a member of the cluster runs etcd 3.4.
    let mut request = decode(data).ok()?;
    let added = request.auth_user_add.as_mut();
    let added = added.map(|add| (&add.name, &mut add.password, &mut add.hashed_password));
    let changed = request.auth_user_change_password.as_mut();
    let changed = changed.map(|new| (&new.name, &mut new.password, &mut new.hashed_password));
    let (name, password, hashed) = added.or(changed)?;
    if password.is_empty() {
        return None;
    }

    if hashed.is_empty() {
        *hashed = auth::hash_for_entry(name, password, request_id(data));
    }
    password.clear();
    Some(encode_request(&request).into())
}

/// Encodes a request for the log. Escaped names get their original bytes back.
#[must_use]
pub fn encode_request(request: &InternalRaftRequest) -> Bytes {
    let data = request.encode_to_vec();
    let user = request.header.as_ref().map_or("", |header| &header.username);
    // Searching for escaped names costs a copy, so most requests skip it. In a request that this member proposes, an
    // escaped name can only be in the header, or in an operation on users or roles. No permission is checked here:
    // `needs_admin` and `is_login_or_auth_read` are used because together they match all of these operations.
    let may_have_escaped_names =
        !user.is_ascii() || needs_admin(request) || is_login_or_auth_read(request);
    let unescaped = if may_have_escaped_names { names::unescape(&data) } else { None };
    unescaped.unwrap_or(data).into()
}

/// A request with a transaction that is not decoded yet.
#[derive(Clone, PartialEq, Message)]
struct ShallowRequest {
    #[prost(message, optional, tag = "100")]
    header: Option<RequestHeader>,
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(bytes = "bytes", optional, tag = "6")]
    txn: Option<Bytes>,
}

/// The id of a request, and the fields that can have a secret. They stay encoded, because names need not be valid UTF-8.
#[derive(Clone, PartialEq, Message)]
struct SecretFields {
    #[prost(bytes = "bytes", optional, tag = "100")]
    header: Option<Bytes>,
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(bytes = "bytes", optional, tag = "1012")]
    authenticate: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1100")]
    auth_user_add: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1103")]
    auth_user_change_password: Option<Bytes>,
}

/// A transaction with operations that are not decoded yet.
#[derive(Clone, PartialEq, Message)]
struct ShallowTxn {
    #[prost(message, repeated, tag = "1")]
    compare: Vec<Compare>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    success: Vec<Bytes>,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    failure: Vec<Bytes>,
}

/// An operation of a transaction. `txn` has its bytes if it is a nested transaction, and is `None` otherwise.
#[derive(Clone, PartialEq, Message)]
struct ShallowOp {
    #[prost(bytes = "bytes", optional, tag = "4")]
    txn: Option<Bytes>,
}

/// Decodes a transaction level by level, so that the depth limit of the protobuf library never applies. `depth_max` is
/// the number of levels that are still allowed, including this one.
fn decode_txn(data: Bytes, depth_max: usize) -> Result<TxnRequest, EntryError> {
    let depth_max = depth_max.checked_sub(1).ok_or(EntryError::TooDeep)?;
    let ShallowTxn { compare, success, failure } = ShallowTxn::decode(data)?;
    let branch = |ops: Vec<Bytes>| -> Result<Vec<RequestOp>, EntryError> {
        ops.into_iter().map(|op| decode_op(op, depth_max)).collect()
    };
    Ok(TxnRequest { compare, success: branch(success)?, failure: branch(failure)? })
}

fn decode_op(data: Bytes, depth_max: usize) -> Result<RequestOp, EntryError> {
    match ShallowOp::decode(data.clone())?.txn {
        Some(txn) => {
            let request = Some(Request::RequestTxn(decode_txn(txn, depth_max)?));
            Ok(RequestOp { request })
        }
        None => Ok(RequestOp::decode(data)?),
    }
}

#[cfg(test)]
mod tests;
