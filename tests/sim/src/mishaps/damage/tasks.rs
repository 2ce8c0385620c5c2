//! The timing and the requests of the server's tasks for repairs, and clients whose work makes records obsolete.

use crate::mishaps::world::{World, value_of};
use crate::seeds::Simulated as _;
use api::etcdserverpb::{CompactionRequest, InternalRaftRequest, PutRequest};
use mvcc::{RangeQuery, Read as _};
use server::simulated::Member;
use server::{DamagedPart, RepairStatus};

const NO_WRONG_DATA: &str = "a member has the right values, and the same state as the others";

impl World {
    pub(super) fn repair_status(&self, n: usize) -> Option<RepairStatus> {
        let starting =
            || self.hosts[n].starting.as_ref().map(|(starting, ..)| starting.repair_status());
        self.member(n).map(Member::repair_status).or_else(starting)
    }

    pub(super) fn overwrite(&mut self, n: usize) {
        let put = PutRequest {
            key: "busy".into(),
            value: vec![b'x'; 300].into(),
            prev_kv: true,
            ..<_>::default()
        };
        self.submit(n, InternalRaftRequest { put: Some(put), ..<_>::default() });
    }

    pub(super) fn compact(&mut self, n: usize) {
        let compaction = self.member(n).map(|member| CompactionRequest {
            revision: member.view().revision(),
            physical: false,
        });
        self.submit(n, InternalRaftRequest { compaction, ..<_>::default() });
    }

    fn submit(&self, n: usize, request: InternalRaftRequest) {
        if let Some(member) = self.member(n) {
            member.submit(request, Box::new(drop));
        }
    }

    pub(super) fn run_repair_tasks(&mut self, n: usize) {
        let Some(process) = &self.hosts[n].process else { return };
        let (member, uptime) = (&process.member, self.now - process.started);
        if self.rng.per_mille(30) {
            member.scrub();
        }
        self.repair_records(n, member);
        if member.repair_status() == <_>::default() {
            return;
        }
        if process.is_published && !member.is_learner() {
            member.finish_new_id();
        }
        member.handle_findings();
        let needs_restart = member
            .repair_status()
            .damage
            .range(DamagedPart::Log..=DamagedPart::Store)
            .next()
            .is_some();
        let is_healthy = |voter: &member::Member| {
            self.resolve(n, &voter.peer_urls[0]).and_then(|host| self.leader_of(host)).is_some()
        };
        if needs_restart
            && uptime > 20
            && member.cluster().voters().all(|voter| voter.id == member.id() || is_healthy(voter))
        {
            self.restart(n, None);
        }
    }

    fn repair_records(&self, n: usize, member: &Member) {
        let Some(mut round) = member.begin_record_repair() else { return };
        let mut gives_up = true;
        for peer in member.cluster().members().filter(|peer| peer.id != member.id()) {
            let Some(request) = member.records_request(&round) else { break };
            let peer = self.resolve(n, &peer.peer_urls[0]).and_then(|host| self.member(host));
            gives_up &= peer.is_some_and(|peer| {
                member.accept_records(&mut round, &request, &peer.supply_records(&request))
            });
        }
        member.end_record_repair(round, gives_up);
    }

    /// Returns true if a member votes, and a whole pass of its scrubber finds nothing. Checks its data then.
    pub(super) fn is_intact_voter(&mut self, n: usize) -> bool {
        let Some(member) = self.member(n).filter(|member| !member.is_learner()) else {
            return false;
        };
        member.scrub();
        let all = member.view().range(&RangeQuery {
            key: "0".into(),
            range_end: "a".into(),
            ..<_>::default()
        });
        let Some(all) = all.ok().filter(|_| member.repair_status().damage.is_empty()) else {
            return false;
        };
        let index = (0..self.size)
            .filter_map(|n| self.member(n))
            .map(Member::applied)
            .min()
            .unwrap_or_default();
        let Some((own, first)) =
            member.digest(index).zip(self.member(0).and_then(|first| first.digest(index)))
        else {
            return false;
        };
        let wrong = all.records.into_iter().map(apply::decode_record).find(|record| {
            String::from_utf8_lossy(&record.key)
                .parse()
                .map(value_of)
                .ok()
                .is_none_or(|value| value != record.value)
        });
        if wrong.is_some() || (own != first && self.forks.is_empty()) {
            self.violated(
                NO_WRONG_DATA,
                format!("{n} has {wrong:?} and {own:?}, and 0 has {first:?}"),
            );
        }
        true
    }
}
