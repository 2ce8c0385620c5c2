//! Tests of lease expiry across changes of the leader. Checkpoints of the previous leader can be rejected, or lost with
//! its leadership.
//!
//! A checkpoint records the remaining time of a lease in the log. The sign of its `remaining_ttl` shows its kind:
//! - A positive value is a checkpoint of etcd, in seconds. Leaders write these only with `Options::checkpoints`.
//! - A negative value is a term checkpoint (`term_checkpoint.rs`), which is Quorate's own. It encodes the remaining
//!   time and the term in which it was written. A new leader uses it only if that is the previous term. Term
//!   checkpoints let an idle lease expire even if the leader changes often.
//!
//! `due` returns the expired leases, which the leader must revoke. `due_checkpoints` returns the checkpoints that it
//! must propose. Their argument 9 is the maximum number of results, and exceeds the number of leases in each test.

use super::*;
use std::collections::{BTreeSet, VecDeque};
use testkit::Rng;

/// The id of each lease, and its time to live in seconds.
const TTLS: [(i64, i64); 3] = [(1, 2), (2, 9), (3, 40)];

/// An entry of the log.
#[derive(Clone, Copy, Debug)]
enum Entry {
    Grant(Lease),
    Revoke(i64),
    /// The id of a lease and its `remaining_ttl`. A `remaining_ttl` of 0 removes the checkpoint.
    Checkpoint(i64, i64),
}

/// Members with a common log, and the clients of their leases.
struct Cluster {
    rng: Rng,
    now: Duration,
    members: Vec<Expiry>,
    leader: usize,
    terms: Terms,
    /// Entries that the leader has proposed and that are not applied yet.
    proposed: VecDeque<Entry>,
    /// The leases as all members store them.
    stored: BTreeMap<i64, Lease>,
    /// The time until which each client can rely on its lease, after the last response to it.
    promised: BTreeMap<i64, Duration>,
    /// Leases whose renewal waits for the removal of a checkpoint.
    waiting: BTreeSet<i64>,
    /// Number of renewals that had to remove a checkpoint.
    removals: u64,
    /// Number of expirations that a leader has reported.
    expired: u64,
}

impl Cluster {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let options = Options { checkpoints: rng.one_in(2) };
        let mut cluster = Self {
            rng,
            now: s(0),
            members: (0..3).map(|_| Expiry::new(options)).collect(),
            leader: 0,
            terms: Terms::default(),
            proposed: VecDeque::new(),
            stored: BTreeMap::new(),
            promised: BTreeMap::new(),
            waiting: BTreeSet::new(),
            removals: 0,
            expired: 0,
        };
        cluster.change_leader();
        cluster
    }

    fn step(&mut self) {
        let (id, ttl) = self.rng.pick(&TTLS);
        match self.rng.below(20) {
            0 => self.change_leader(),
            1 => self.install_snapshot(),
            2 => self.proposed.push_back(Entry::Revoke(id)),
            3..8 if !self.stored.contains_key(&id) => {
                self.proposed.push_back(Entry::Grant(lease(id, ttl)))
            }
            3..8 => self.renew(id),
            8..12 => self.apply_next(),
            12..15 => self.record_remaining_times(),
            15 => self.revoke_expired(),
            _ => self.now += ms(self.rng.below(1500)),
        }
    }

    fn apply_next(&mut self) {
        let Some(entry) = self.proposed.pop_front() else { return };
        let now = self.now;
        match entry {
            Entry::Grant(lease) if !self.stored.contains_key(&lease.id) => {
                self.stored.insert(lease.id, lease);
                self.promised.insert(lease.id, now + duration(lease.ttl));
                self.members.iter_mut().for_each(|member| member.grant(lease, now));
            }
            Entry::Grant(_) => {}
            Entry::Revoke(id) => {
                self.stored.remove(&id);
                self.waiting.remove(&id);
                self.members.iter_mut().for_each(|member| member.revoke(id));
            }
            Entry::Checkpoint(id, remaining_ttl) => {
                if let Some(stored) = self.stored.get_mut(&id) {
                    stored.remaining_ttl = remaining_ttl;
                }
                self.members
                    .iter_mut()
                    .for_each(|member| member.checkpoint_applied(id, remaining_ttl, now));
                if remaining_ttl == 0 && self.waiting.remove(&id) {
                    self.renew(id);
                }
            }
        }
    }

    /// Renews a lease as a server does: if the lease has a checkpoint, the renewal waits until its removal is applied.
    fn renew(&mut self, id: i64) {
        let promised = self.promised.get(&id).copied().unwrap_or_default();
        match self.members[self.leader].renew(id, self.now) {
            Ok(Renewal::Renewed(ttl)) => {
                self.promised.insert(id, self.now + duration(ttl));
            }
            Ok(Renewal::RemoveCheckpointFirst) => {
                self.removals += 1;
                self.waiting.insert(id);
                self.proposed.push_back(Entry::Checkpoint(id, 0));
            }
            Err(ExpiryError::Expired) => {
                assert!(promised <= self.now, "lease {id} expired too early")
            }
            Err(error) => assert!(!self.stored.contains_key(&id), "lease {id}: {error}"),
        }
    }

    /// Proposes the checkpoints that are due. One in four proposals fails, and does not enter the log.
    fn record_remaining_times(&mut self) {
        let max = 1 + self.rng.below(3);
        let due = self.members[self.leader].due_checkpoints(self.now, max);
        if self.rng.one_in(4) {
            self.members[self.leader].checkpoints_failed(due.iter().map(|(id, _)| *id), self.now);
        } else {
            self.proposed.extend(
                due.iter().map(|(id, remaining_ttl)| Entry::Checkpoint(*id, *remaining_ttl)),
            );
        }
    }

    fn revoke_expired(&mut self) {
        for id in self.members[self.leader].due(self.now, 9) {
            let promised = self.promised[&id];
            assert!(promised <= self.now, "lease {id} expired {:?} too early", promised - self.now);
            self.expired += 1;
            self.proposed.push_back(Entry::Revoke(id));
        }
    }

    /// Starts a new term with a random leader, which can be the same member. The last proposals of the previous leader
    /// can be lost.
    fn change_leader(&mut self) {
        let kept = self.rng.below(self.proposed.len() + 1);
        (0..kept).for_each(|_| self.apply_next());
        self.proposed.clear();
        self.waiting.clear();
        self.now += ms(self.rng.below(1000));
        let current = self.terms.current + 1 + self.rng.below(2_u64);
        self.terms = Terms { current, previous: self.terms.current };
        self.members.iter_mut().for_each(|member| member.start_term(self.terms));
        self.leader = self.rng.below(3);
        self.members[self.leader].promote(EXTENSION, self.now);
    }

    /// A follower that lagged behind receives all leases.
    fn install_snapshot(&mut self) {
        let follower = (self.leader + 1 + self.rng.below(2)) % 3;
        self.members[follower].load(self.stored.values().copied());
    }

    /// Checks that all renewals finish, that the followers know exactly the stored leases, and that all leases expire
    /// once no client renews them.
    fn finish(&mut self) {
        for _ in 0..1000 {
            self.apply_next();
        }
        assert!(
            self.proposed.is_empty() && self.waiting.is_empty(),
            "a renewal does not finish: {:?}",
            self.waiting
        );
        let ids: Vec<i64> = self.stored.keys().copied().collect();
        for (number, member) in
            self.members.iter().enumerate().filter(|(number, _)| *number != self.leader)
        {
            assert_eq!(member.ids_by_deadline(), ids, "member {number}");
        }
        // All leases must expire within this time: 40 s for the longest time to live, 1 s for `EXTENSION`, 5 s by which
        // a new leader can spread the deadlines, 3 s for the retry of a revocation, and a margin of 10 s.
        let end = self.now + s(40 + 1 + 5 + 3 + 10);
        while self.now < end {
            self.now += s(1);
            self.revoke_expired();
            (0..9).for_each(|_| self.apply_next());
        }
        assert!(self.stored.is_empty(), "these leases never expire: {:?}", self.stored);
    }
}

/// After a successful renewal, a lease exists for at least its time to live, also under the next leader.
#[test]
fn a_lease_never_expires_within_its_ttl_after_a_renewal() {
    let (mut removals, mut expired) = (0, 0);
    for seed in 0..500 {
        // Each seed also selects random values for the `limit!` constants.
        let _limits = limits::draw(seed);
        let _interval = CHECKPOINT_INTERVAL.set(s(4));
        let mut cluster = Cluster::new(seed);
        let run = std::panic::AssertUnwindSafe(|| {
            (0..400).for_each(|_| cluster.step());
            cluster.finish();
        });
        if let Err(panic) = std::panic::catch_unwind(run) {
            eprintln!("seed {seed}");
            std::panic::resume_unwind(panic);
        }
        (removals, expired) = (removals + cluster.removals, expired + cluster.expired);
    }
    assert!(
        removals > 500 && expired > 500,
        "too few cases: {removals} removals, {expired} expirations"
    );
}

/// Returns the leader of `terms.current`, with one lease and with the feature gate for etcd's checkpoints enabled.
fn leader_with_etcd_checkpoints(terms: Terms, lease: Lease) -> Expiry {
    let mut expiry = Expiry::new(Options { checkpoints: true });
    expiry.load([lease]);
    expiry.start_term(terms);
    expiry.promote(EXTENSION, s(0));
    expiry
}

#[test]
fn later_leaders_keep_the_last_checkpoint_of_a_long_lease() {
    let terms = Terms { current: 5, previous: 3 };
    let mut first = leader_with_etcd_checkpoints(terms, lease(1, 1000));
    let mut remaining_ttl = 0;
    for second in 0..=1000 {
        for (id, remaining) in first.due_checkpoints(s(second), 9) {
            first.checkpoint_applied(id, remaining, s(second));
            remaining_ttl = remaining;
        }
    }
    // etcd's checkpoints are recorded after 300, 600 and 900 seconds. The last one is 1000 + 1 (`EXTENSION`) - 900.
    assert_eq!(remaining_ttl, 101);
    // Each later leader, even one that runs etcd, starts from this checkpoint. It writes no further checkpoint,
    // because the remaining 101 seconds are less than the checkpoint interval of 300 seconds.
    for current in 6..9 {
        let terms = Terms { current, previous: current - 1 };
        let mut next =
            leader_with_etcd_checkpoints(terms, Lease { id: 1, ttl: 1000, remaining_ttl });
        assert_eq!(next.remaining(1, s(0)), Ok(TimeToLive { granted: 1000, remaining: 102 }));
        assert_eq!((next.next_checkpoint(), next.due_checkpoints(s(50), 9)), (None, vec![]));
        assert_eq!(next.renew(1, s(50)), Ok(Renewal::RemoveCheckpointFirst));
        next.checkpoint_applied(1, 0, s(50));
        assert_eq!(next.renew(1, s(50)), Ok(Renewal::Renewed(1000)));
        assert_eq!(next.next_checkpoint(), Some(s(350)), "the renewal restored the full TTL");
    }
}

#[test]
fn a_checkpoint_that_was_lost_with_the_leadership_shortens_no_lease() {
    let mut expiry = leader_with_etcd_checkpoints(Terms { current: 5, previous: 3 }, lease(1, 400));
    assert_eq!(expiry.due_checkpoints(s(301), 9), [(1, 100)]);
    expiry.start_term(Terms { current: 6, previous: 5 });
    // The checkpoint above never entered the log. The leader of term 6 can have renewed the lease, because renewals are
    // not logged. So the lease must get its full time in term 7.
    expiry.start_term(Terms { current: 7, previous: 6 });
    expiry.promote(EXTENSION, s(310));
    assert_eq!(expiry.remaining(1, s(310)), Ok(TimeToLive { granted: 400, remaining: 401 }));
    assert_eq!(expiry.renew(1, s(310)), Ok(Renewal::Renewed(400)));
}

#[test]
fn an_idle_lease_expires_although_the_leader_often_changes() {
    let (mut remaining_ttl, mut now) = (0, s(0));
    for term in 1..99 {
        let terms = Terms { current: term + 1, previous: term };
        let mut leader = leader_of(terms, [Lease { id: 1, ttl: 60, remaining_ttl }]);
        for millis in (0..3000).step_by(500) {
            if !leader.due(ms(millis), 9).is_empty() {
                // Each term lasts three seconds, and its last checkpoint is two seconds after its start. So the lease
                // loses two seconds in each term, and its 60 seconds take about 90.
                assert!((s(80)..s(95)).contains(&now), "{now:?}");
                return;
            }
            for (id, remaining) in leader.due_checkpoints(ms(millis), 9) {
                leader.checkpoint_applied(id, remaining, ms(millis));
                remaining_ttl = remaining;
            }
        }
        now += s(3);
    }
    panic!("the lease never expires");
}

#[test]
fn a_lease_of_hours_gets_no_entry_right_after_one_election_but_expires_despite_many() {
    let (mut remaining_ttl, mut recorded_terms) = (0, Vec::new());
    // Failed elections skip terms.
    for current in (3..1000).step_by(2) {
        let terms = Terms { current, previous: current - 2 };
        let mut leader = leader_of(terms, [Lease { id: 1, ttl: 7200, remaining_ttl }]);
        for now in (0..20).map(s) {
            if !leader.due(now, 9).is_empty() {
                assert!(recorded_terms[0] > 9, "{recorded_terms:?}");
                return;
            }
            for (id, remaining) in leader.due_checkpoints(now, 9) {
                leader.checkpoint_applied(id, remaining, now);
                remaining_ttl = remaining;
                recorded_terms.push(current);
            }
        }
    }
    panic!("the lease never expires");
}

#[test]
fn a_new_term_demotes_the_leader_until_it_is_promoted_again() {
    let mut expiry = leader_of(Terms { current: 5, previous: 3 }, [lease(1, 10)]);
    expiry.start_term(Terms { current: 6, previous: 5 });
    assert_eq!(expiry.renew(1, s(1)), Err(ExpiryError::NotPrimary));
    assert_eq!((expiry.due(s(99), 9), expiry.next_timer()), (vec![], None));
    // The promotion sets the deadline to 5 + 10 + 1 (`EXTENSION`). The first renewal shortens it to 5 + 10.
    expiry.promote(EXTENSION, s(5));
    assert_eq!(expiry.renew(1, s(5)), Ok(Renewal::Renewed(10)));
    assert_eq!(expiry.due(s(15), 9), [1]);
}

#[test]
fn intervals_of_term_checkpoints_count_from_the_start_of_the_term() {
    let mut expiry = Expiry::new(Options::default());
    expiry.load([lease(1, 600)]);
    let mut recorded = Vec::new();
    // The same member leads twice.
    for (current, promoted_at) in [(5, 1000), (7, 2000)] {
        expiry.start_term(Terms { current, previous: current - 1 });
        expiry.promote(EXTENSION, s(promoted_at));
        for millis in (0..10_000).step_by(500) {
            let now = s(promoted_at) + ms(millis);
            for (id, remaining_ttl) in expiry.due_checkpoints(now, 9) {
                recorded.push(millis);
                expiry.checkpoint_applied(id, remaining_ttl, now);
            }
        }
    }
    assert_eq!(recorded, [500, 1000, 2000, 4000, 8000].repeat(2));
}
