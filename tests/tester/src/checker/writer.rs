//! Finds the request that created a revision: a put by its value, which is written only once, and a deletion by a
//! response or, without a response, by the keys that the request would have deleted.

use super::{EFFECT_DELAY_MAX, HistoryChecker, changes};
use crate::history::{ClientRequest, ClientResponse};
use crate::load::{END, FIRST};
use bytes::Bytes;
use checks::KeyEvent;
use std::collections::BTreeSet;
use std::time::Duration;

/// The time before an unexpected event in which requests are listed as possible causes.
const CAUSE_WINDOW: Duration = Duration::from_secs(60);

impl HistoryChecker<'_> {
    /// Returns the operation that created a revision.
    pub(super) fn find_request(
        &mut self,
        main: i64,
        at: Duration,
        events: &[KeyEvent],
    ) -> Option<usize> {
        let put = events.iter().find(|event| !event.tombstone);
        if let Some(put) = put {
            return self.writers.get(&put.kv.value).copied();
        }
        let acknowledged = self.acknowledged.get(&main).into_iter().flatten().copied();
        // A request that deleted nothing can have a response with the same revision.
        let operations = &self.history.operations;
        let acknowledged = acknowledged.filter(|index| changes(&operations[*index]) != Some(false));
        let mut acknowledged: Vec<usize> = acknowledged.collect();
        acknowledged
            .retain(|index| !self.applied.contains_key(index) && self.deletes(*index, events));
        // The response to a revocation does not show whether the lease still had keys. It can have the revision of the
        // deletion that removed them.
        let is_certain = |index: &&usize| changes(&operations[**index]) == Some(true);
        if let Some(index) = acknowledged.iter().find(is_certain).or(acknowledged.first()) {
            return Some(*index);
        }
        // A watcher may receive an event long after the change. A request that was sent after a response with this
        // revision cannot be the cause.
        let can_be_cause = |index: &usize| {
            let operation = &operations[*index];
            let is_in_time = operation.from <= at && at <= operation.to + EFFECT_DELAY_MAX;
            is_in_time && self.seen_revisions[*index] < main
        };
        let mut candidates: Vec<usize> =
            self.unknown.iter().copied().filter(can_be_cause).collect();
        candidates.retain(|index| self.deletes(*index, events));
        self.candidates.insert(main, candidates);
        if self.is_lease_expiry(at, events) {
            self.expired_leases.insert(main);
        }
        self.assign(main, &mut BTreeSet::new())
    }

    /// Returns true if a request would now delete exactly the keys in `events`.
    fn deletes(&mut self, index: usize, events: &[KeyEvent]) -> bool {
        let ClientRequest::Write(request) = &self.history.operations[index].request else {
            return false;
        };
        let deleted = match &request.lease_revoke {
            Some(revoke) => self.keys_of(revoke.id),
            None if request.delete_range.is_none() && request.txn.is_none() => return false,
            None => self.model.preview(request),
        };
        let expected = events.iter().map(|event| (&event.kv.key, false));
        deleted.iter().map(|(key, remains)| (key, *remains)).eq(expected)
    }

    /// Returns true if an expired lease had exactly the keys in `events`.
    fn is_lease_expiry(&self, at: Duration, events: &[KeyEvent]) -> bool {
        let kv = events.first().and_then(|event| self.model.at(&event.kv.key, self.model.revision));
        let id = kv.map_or(0, |kv| kv.lease);
        let keys = events.iter().map(|event| (event.kv.key.clone(), false));
        id != 0
            && self.expires_after(id).is_none_or(|until| until <= at)
            && keys.eq(self.keys_of(id))
    }

    /// Returns a request without a response that may have caused a deletion. If all such requests are assigned to other
    /// deletions, reassigns one of them, provided that another request or an expired lease explains its previous
    /// deletion.
    fn assign(&mut self, main: i64, visited: &mut BTreeSet<usize>) -> Option<usize> {
        let candidates = self.candidates.get(&main)?.clone();
        if let Some(unassigned) = candidates.iter().find(|index| !self.applied.contains_key(index))
        {
            return Some(*unassigned);
        }
        for index in candidates {
            let previous = self.applied[&index];
            if self.expired_leases.contains(&previous) {
                self.applied.remove(&index);
                return Some(index);
            }
            if visited.insert(index)
                && let Some(other) = self.assign(previous, visited)
            {
                self.applied.remove(&index);
                self.applied.insert(other, previous);
                return Some(index);
            }
        }
        None
    }

    /// Returns the keys of a lease in the form of [`checks::Model::preview`]: deleted keys.
    fn keys_of(&self, lease: i64) -> Vec<(Bytes, bool)> {
        let all = self.model.range_at(FIRST.as_bytes(), END.as_bytes(), self.model.revision);
        all.into_iter().filter(|kv| kv.lease == lease).map(|kv| (kv.key, false)).collect()
    }

    /// Lists failed requests shortly before an event that contain one of its keys, as possible causes.
    pub(super) fn possible_causes(&self, at: Duration, events: &[KeyEvent]) -> String {
        let contains_key = |text: &str| {
            events.iter().any(|event| text.contains(&*String::from_utf8_lossy(&event.kv.key)))
        };
        let operations = self.history.operations.iter().enumerate();
        let possible_causes = operations.filter(|(_, operation)| {
            operation.from <= at
                && at <= operation.to + CAUSE_WINDOW
                && matches!(
                    operation.response,
                    ClientResponse::Unknown(_) | ClientResponse::Rejected(_)
                )
        });
        let requests = possible_causes.filter_map(|(index, operation)| {
            let request = operation.describe();
            let applied = self.applied.get(&index);
            let [from, to] = [operation.from, operation.to].map(|time| time.as_secs_f64());
            contains_key(&request).then(|| {
                let applied =
                    applied.map(|revision| format!(", but applied at revision {revision}"));
                format!(
                    "\npossible cause, from {from:.3} to {to:.3} s: {request} => {:?}{}",
                    operation.response,
                    applied.unwrap_or_default()
                )
            })
        });
        requests.collect()
    }
}
