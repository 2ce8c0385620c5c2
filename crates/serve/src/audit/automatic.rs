//! The lines of membership changes that members make without a client (`--initial-cluster-state auto`).

use super::AuditLog;
use super::buffer::Importance;
use super::request::{Class, Subject, add_result, may_take_effect};
use crate::status::status;
use server::{AutomaticChange, Error};

impl AuditLog {
    /// Adds the line of a change that has or may have taken effect, if the rules select it. Rejected changes have no
    /// line, because members retry them several times per second.
    pub(super) fn automatic_change(&self, change: AutomaticChange<'_>, result: Result<(), Error>) {
        let error = result.err().map(status);
        let (method, id, peer_urls) = match change {
            AutomaticChange::Add(member) => ("MemberAdd", member.id, Some(&*member.peer_urls)),
            AutomaticChange::Remove(id) => ("MemberRemove", id, None),
            AutomaticChange::Promote(id) => ("MemberPromote", id, None),
            AutomaticChange::Update(id, urls) => ("MemberUpdate", id, Some(urls)),
        };
        let subject = Subject { user: b"", method, class: Class::Change, is_denied: false };
        let is_rejected = error.as_ref().is_some_and(|error| !may_take_effect(error));
        if is_rejected || !self.rules.decide(&subject).is_logged() {
            return;
        }
        self.buffer.add(Importance::High, |fields| {
            fields.text("user", "").boolean("automatic", true).text("method", method);
            fields.raw(b",\"request\":{").id("member", id);
            if let Some(urls) = peer_urls {
                fields.urls("peer_urls", urls);
            }
            if let AutomaticChange::Add(member) = change {
                fields.boolean("learner", member.is_learner);
            }
            fields.raw(b"}");
            add_result(fields, error.as_ref().map_or(Ok(0), Err));
        });
    }
}
