//! The properties of a request that appear in its line of the audit log. The operator's rules (`rules.rs`) use them to
//! decide whether the request is logged.

use crate::audit::line::{Fields, push_bytes, push_comma, push_number};
use crate::status::Cause;
use api::Error;
use grpc::{Code, Status};

/// The kind of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    /// Changes keys, leases, users, members or files.
    Change,
    /// Checks a password, or copies the whole database.
    Sensitive,
    /// Only reads.
    Read,
}

/// The properties of a request that the rules match. The subject is the request, not only its user.
#[derive(Debug, Clone, Copy)]
pub(super) struct Subject<'a> {
    /// The user; empty if there is none.
    pub user: &'a [u8],
    /// The name of the method without its service.
    pub method: &'static str,
    pub class: Class,
    /// Whether the request was refused for a [`Cause`].
    pub is_denied: bool,
}

impl Subject<'_> {
    /// Returns true if the request is logged when no rule matches it. This applies to all requests except reads that
    /// were not denied.
    pub(super) fn is_logged_by_default(&self) -> bool {
        self.class != Class::Read || self.is_denied
    }
}

/// Returns true if a request was refused for a [`Cause`].
pub(super) fn is_denied(status: &Status) -> bool {
    Cause::of(status).is_some()
}

/// Adds the result of a request to its line. `Ok` contains the store's revision after the request, or 0 to omit the
/// revision.
pub(super) fn add_result(fields: &mut Fields<'_>, result: Result<i64, &Status>) {
    match result {
        Ok(revision) => {
            if revision > 0 {
                fields.number("revision", revision);
            }
            fields.text("result", "ok");
        }
        Err(status) => {
            let result = if may_take_effect(status) { "unknown" } else { "rejected" };
            fields
                .text("result", result)
                .text("error", &config::without_user_info(&status.message));
        }
    }
}

/// Returns true if a change can take effect although its client has received this error.
pub(super) fn may_take_effect(status: &Status) -> bool {
    // A status identifies its error only by its message. The messages of several timeouts start with the text of
    // `Error::Timeout`, including that of a slow leadership transfer, which is not a variant of `Error`.
    // `DeadlineExceeded` is not listed: it means that there was no leader, so the request was never proposed.
    status.code == Code::Cancelled
        || status.message.starts_with(Error::Timeout.text())
        || [Error::LeaderChanged, Error::Stopped].iter().any(|error| status.message == error.text())
}

/// See [`KeyRange::operation`].
const READ: &str = "read";

/// A key that a request has written, deleted or read, or a range of keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct KeyRange<'a> {
    /// What the request has done: `put`, `delete` or `read`.
    pub operation: &'static str,
    pub key: &'a [u8],
    /// The end of a range, as in etcd's requests. Empty for a single key.
    pub range_end: &'a [u8],
    /// The number of deleted keys, if it is known.
    pub deleted: Option<i64>,
}

impl<'a> KeyRange<'a> {
    pub(super) fn put(key: &'a [u8]) -> Self {
        Self { operation: "put", key, range_end: b"", deleted: None }
    }

    pub(super) fn read(key: &'a [u8], range_end: &'a [u8]) -> Self {
        Self { operation: READ, key, range_end, deleted: None }
    }

    pub(super) fn delete(key: &'a [u8], range_end: &'a [u8], deleted: Option<i64>) -> Self {
        Self { operation: "delete", key, range_end, deleted }
    }

    /// Returns true if the request has written or deleted the keys.
    pub(super) fn is_written(&self) -> bool {
        self.operation != READ
    }

    /// Appends this range as a JSON object to the line's list of keys. `out` ends with that list, whose closing
    /// bracket is not written yet.
    pub(super) fn push(&self, out: &mut Vec<u8>) {
        push_comma(out);
        out.extend_from_slice(b"{\"op\":\"");
        out.extend_from_slice(self.operation.as_bytes());
        out.extend_from_slice(b"\",");
        push_bytes(out, "key", self.key);
        if !self.range_end.is_empty() {
            out.push(b',');
            push_bytes(out, "range_end", self.range_end);
        }
        if let Some(deleted) = self.deleted {
            out.extend_from_slice(b",\"deleted\":");
            push_number(out, deleted);
        }
        out.push(b'}');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After a timeout or a stop, the proposal can still be committed, so the line must not report it as rejected.
    #[test]
    fn a_change_can_take_effect_after_a_timeout_or_a_stop() {
        let transfer = "etcdserver: request timed out, leader transfer took too long";
        for status in [
            Error::Timeout.into(),
            Error::TimeoutDueToLeaderFail.into(),
            Error::Stopped.into(),
            Status::new(Code::Unknown, transfer),
        ] {
            assert!(may_take_effect(&status), "{status}");
        }
        for error in [Error::PermissionDenied, Error::TooManyRequests, Error::NoLeader] {
            assert!(!may_take_effect(&error.into()), "{error}");
        }
    }
}
