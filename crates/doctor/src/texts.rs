//! Facts that only a text has: those of etcd, and of members that accept no call.

use api::etcdserverpb::{AlarmType, StatusResponse};

/// Returns the damage in the errors of a status or a connection, and whether repairs are off.
pub(crate) fn damage(errors: &str) -> Option<(String, bool)> {
    let damage = errors[errors.find(api::DAMAGE_PREFIX)?..].trim_end_matches("\")");
    Some((damage.to_owned(), damage.contains("--repair=off")))
}

pub(crate) fn alarm(status: &StatusResponse, kind: AlarmType) -> Option<&String> {
    status.errors.iter().find(|error| error.contains(kind.as_str_name()))
}

pub(crate) fn is_from_learner(error: &str) -> bool {
    error.contains(&api::Error::NotSupportedForLearner.to_string())
}

pub(crate) fn is_cut_off(error: &str) -> bool {
    error.contains(api::NOT_EXECUTED)
}

/// Unless TLS works with another member, the caller's own flags can be the cause of most errors.
pub(crate) fn is_about_certificate(error: &str, has_working_tls: bool) -> bool {
    let has_word = |word| error.to_lowercase().contains(word);
    has_word("expired") || (has_working_tls && (has_word("certificate") || has_word("fatal alert")))
}

/// Describes why a member has not responded.
pub(crate) fn reason(error: client::Error) -> String {
    match error {
        client::Error::TimedOut { cause, .. } => {
            cause.as_deref().unwrap_or("no response").to_owned()
        }
        error => error.to_string(),
    }
}
