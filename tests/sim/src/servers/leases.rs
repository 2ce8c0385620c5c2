//! The guarantees for leases: after an acknowledged grant or renewal, a lease lives at least for its TTL from the time
//! of the request, unless a client revokes it.

use crate::plan::Millis;
use api::etcdserverpb::InternalRaftRequest;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct LeaseBook {
    /// The TTL of each lease, in seconds.
    pub(crate) granted: BTreeMap<i64, i64>,
    /// The time of the last request by which each lease was successfully granted or renewed.
    renewed_at: BTreeMap<i64, Millis>,
    /// The revoked leases, with the index of the log entry.
    revoked: BTreeMap<i64, u64>,
    /// The number of lease ids used so far.
    pub(crate) id_count: i64,
}

impl LeaseBook {
    pub(crate) fn granted(&mut self, id: i64, ttl: i64) {
        self.granted.insert(id, ttl);
    }

    /// Records a write that was acknowledged to a client.
    pub(crate) fn acknowledged(&mut self, request: &InternalRaftRequest, requested_at: Millis) {
        if let Some(grant) = &request.lease_grant
            && self.granted.contains_key(&grant.id)
        {
            let renewed_at = self.renewed_at.entry(grant.id).or_default();
            *renewed_at = requested_at.max(*renewed_at);
        }
    }

    /// Records a renewal that was acknowledged to a client. `acknowledged` is the highest index that was acknowledged
    /// before the request.
    pub(crate) fn renewed(
        &mut self,
        id: i64,
        ttl: i64,
        (requested_at, acknowledged): (Millis, u64),
    ) -> Result<(), String> {
        if let Some(index) = self.revoked.get(&id).filter(|index| **index <= acknowledged) {
            return Err(format!(
                "lease {id:x} was revoked by entry {index}, which was acknowledged before"
            ));
        }
        let granted = self.granted.get(&id).copied();
        if granted != Some(ttl) {
            return Err(format!("lease {id:x} has a TTL of {ttl} s, granted was {granted:?}"));
        }
        let renewed_at = self.renewed_at.entry(id).or_default();
        *renewed_at = requested_at.max(*renewed_at);
        Ok(())
    }

    /// Records the revocation of a lease by the log entry `index`.
    pub(crate) fn revoked(&mut self, id: i64, index: u64) -> Result<(), String> {
        self.revoked
            .insert(id, index)
            .map_or(Ok(()), |_| Err(format!("lease {id:x} is revoked twice")))
    }

    /// Checks that the time of a lease is over.
    pub(crate) fn check_expired(&self, id: i64, now: Millis) -> Result<(), String> {
        let seconds = self.granted.get(&id).copied().unwrap_or_default();
        let ttl = Millis::try_from(seconds).unwrap_or_default() * 1000;
        match self.renewed_at.get(&id) {
            Some(renewed_at) if renewed_at + ttl > now => Err(format!(
                "lease {id:x} of {seconds} s expired at {now}, and was renewed at {renewed_at}"
            )),
            _ => Ok(()),
        }
    }
}
