//! The operator, a special client, changes the members during a run: it adds voters and learners, promotes learners,
//! removes members, and sometimes requests an invalid change. New members start with an empty disk. A removed member
//! stops by itself, or the operator switches it off after the response. No recovery depends on it after that.

use super::coverage::Point;
use super::history::Proposal;
use super::member::Host;
use super::plan::Fault;
use super::world::{Event, World};
use api::Error as Api;
use prost::Message as _;
use raftpb::{ConfChange, ConfChangeType, EntryType};
use server::config::BootstrapConfig;
use server::simulated::Change;
use std::collections::btree_map::Entry;

const QUORUM: &str = "committed entries are in the logs of a majority of the voters";
const READY: &str = "promoted learners have nearly the whole log";
const CONFIGURATION: &str = "raft uses the members of the log";
const CANDIDATE: &str = "no candidate is two proposed changes behind its log";

/// Returns the request id of an entry with a membership change. It is 0 unless the change was proposed to a leader.
pub(super) fn change_id(entry: &raftpb::Entry) -> Option<u64> {
    let data = (entry.r#type() == EntryType::EntryConfChange).then(|| entry.data())?;
    Some(ConfChange::decode(data).expect("the change is valid").id())
}

impl World {
    /// Returns the index of the client that changes members.
    pub(crate) fn operator(&self) -> usize {
        self.plan.clients
    }

    /// Returns the numbers of the members, as of the last entry that is known to be committed.
    pub(crate) fn members(&self) -> Vec<u64> {
        let ids = self.history.members().members.keys();
        ids.filter_map(|id| self.numbers.get(id).copied()).collect()
    }

    /// Returns the raft id of the member with this number, or 0 if it has none.
    pub(crate) fn id_of(&self, n: u64) -> u64 {
        let id = self.numbers.iter().find(|(_, number)| **number == n);
        id.map_or(0, |(id, _)| *id)
    }

    pub(crate) fn is_removed(&self, n: u64) -> bool {
        self.history.members().removed.contains(&self.id_of(n))
    }

    pub(crate) fn random_change(&mut self) -> Change {
        let members = self.history.members();
        let (voters, learners): (Vec<u64>, Vec<u64>) =
            (members.voters().collect(), members.learners().collect());
        let members_max = usize::try_from(self.plan.members).expect("there are at most 5 members");
        let can_add = voters.len() + learners.len() <= members_max;
        let all: Vec<u64> = voters.iter().chain(&learners).copied().collect();
        match self.rng.below(10) {
            0..=3 if !learners.is_empty() => Change::Promote(self.rng.pick(&learners)),
            0..=5 if can_add => Change::Add(self.random_member()),
            6 => Change::Promote(self.rng.pick(&all)),
            _ if voters.len() > 1 => Change::Remove(self.rng.pick(&all)),
            _ => Change::Add(self.random_member()),
        }
    }

    /// Returns a new member. Its URL may be that of an existing or removed member.
    fn random_member(&mut self) -> member::Member {
        let n = self.hosts.keys().next_back().map_or(1, |last| last + 1);
        let (reuse_url, is_learner) = (self.rng.per_mille(300), self.rng.coin());
        let url_owner = if reuse_url { self.rng.between(1, n) } else { n };
        let advertise_peer_urls = self.plan.config(url_owner).advertise_peer_urls;
        let seconds = Some(self.now / 1000);
        let member = member::Member::new("", advertise_peer_urls.clone(), "", seconds);
        // Two requests with the same URL in the same second result in the same member id.
        if let Entry::Vacant(number) = self.numbers.entry(member.id) {
            number.insert(n);
            let config = self.plan.config(n);
            let config = server::Config {
                advertise_peer_urls,
                bootstrap: BootstrapConfig { new_cluster: false, ..config.bootstrap },
                ..config
            };
            self.hosts.insert(n, Host::new(config));
        }
        member::Member { is_learner, ..member }
    }

    /// Passes the operator's request to member `n`.
    pub(crate) fn change_members(&mut self, index: usize, seq: u64, n: u64, change: &Change) {
        let waiter = self.waiter(index, seq);
        let connected = self.connected_voters();
        let Some(member) = self.process(n) else { return };
        if let Err(error) = member.check(change, connected) {
            self.coverage
                .add(Point::EarlyPromotionsRejected, u64::from(error == Api::LearnerNotReady));
            return self.client_done(index, seq);
        }
        let (id, proposal) = member.propose_change(change, waiter);
        self.history.submitted(id, Proposal::Change(proposal));
        self.clients[index].requests.insert(seq, id);
        if *change == Change::Remove(self.id_of(n)) {
            self.own_removals.insert(id, n);
        }
        if let Change::Promote(id) = change {
            let result = self.check_readiness(n, *id);
            self.check(READY, result);
        }
    }

    /// Returns the number of voters whose processes run.
    fn connected_voters(&self) -> usize {
        let is_running = |id: &u64| {
            let host = self.numbers.get(id).and_then(|n| self.hosts.get(n));
            host.is_some_and(|host| host.process.is_some())
        };
        self.history.members().voters().filter(is_running).count()
    }

    /// Checks that a learner has at least 90 % of the committed entries. Slightly fewer are accepted, because
    /// acknowledgements take time.
    fn check_readiness(&self, leader: u64, learner: u64) -> Result<(), String> {
        let process = |n: &u64| self.hosts.get(n)?.process.as_ref();
        let Some(learner) = self.numbers.get(&learner).and_then(process) else { return Ok(()) };
        let committed = process(&leader).map_or(0, |leader| leader.raft().committed);
        let durable = learner.log_durable();
        let is_ready = (durable + 20) * 10 >= committed * 9;
        is_ready.then_some(()).ok_or_else(|| format!("a learner has {durable} of {committed}"))
    }

    /// Handles a committed membership change.
    pub(crate) fn members_changed(&mut self, change: &ConfChange, error: Option<&Api>) {
        let id = change.node_id();
        let Some(n) = self.numbers.get(&id).copied() else {
            return self.coverage.hit(Point::ChangesRejected);
        };
        self.trace.note(self.now, format_args!("membership change: {n}, {:?}", change.r#type()));
        if error.is_some() {
            return self.coverage.hit(Point::ChangesRejected);
        }
        let is_initial_member = change.id() == 0;
        let was_leader = self.leader() == Some(n);
        match change.r#type() {
            ConfChangeType::ConfChangeRemoveNode => {
                self.coverage.hit(Point::MembersRemoved);
                self.coverage.add(Point::LeadersRemoved, u64::from(was_leader));
                if was_leader && self.rng.coin() {
                    // The others may not receive the commit.
                    self.schedule(0, Event::Inject(Fault::IsolateLeader));
                }
            }
            _ if is_initial_member => {}
            // The member exists already, so it was promoted.
            _ if self.incarnation(n) > 0 => self.coverage.hit(Point::LearnersPromoted),
            kind => {
                let is_learner = kind == ConfChangeType::ConfChangeAddLearnerNode;
                self.coverage.hit(if is_learner {
                    Point::LearnersAdded
                } else {
                    Point::VotersAdded
                });
                let delay = self.rng.between(5, 600);
                self.schedule(delay, Event::Start(n));
            }
        }
    }

    /// Returns the information that a joining member receives from a running one. Also sets the flags of the joining
    /// member to the members that the operator knows.
    pub(crate) fn join_info(&mut self, n: u64) -> Option<server::simulated::JoinResponse> {
        let others: Vec<u64> = self.running().into_iter().filter(|other| *other != n).collect();
        if others.is_empty() {
            return None;
        }
        let other = self.rng.pick(&others);
        let members = &self.history.members().members;
        let urls = members.values().map(|member| {
            let n = self.numbers.get(&member.id).copied().unwrap_or_default();
            (format!("m{n}"), member.peer_urls.clone())
        });
        let initial_cluster = member::InitialCluster { urls: urls.collect() };
        let id = self.id_of(n);
        self.hosts.get_mut(&n)?.config.bootstrap.initial_cluster = initial_cluster;
        let response = self.process(other)?.join_response();
        // A member that lags may still know another member with this URL.
        response.1.iter().any(|member| member.id == id).then_some(response)
    }

    /// Handles the response that the member `id` is removed. The operator may switch it off at once, and the power of
    /// the leader may fail at the same time.
    pub(crate) fn removal_acknowledged(&mut self, id: u64) {
        let Some(n) = self.numbers.get(&id).copied() else { return };
        // The simulated operator also sends requests to learners, which a server rejects.
        let responder = self.clients[self.operator()].member.0;
        let is_voter = self.process(responder).is_some_and(|member| !member.is_learner());
        if !self.has_faults() || !is_voter || self.rng.coin() {
            return;
        }
        if let Some(host) = self.hosts.get_mut(&n) {
            host.is_retired = true;
        }
        self.coverage.hit(Point::RemovedMembersSwitchedOff);
        for n in self.leader().filter(|_| self.rng.coin()).into_iter().chain([n]) {
            self.schedule(0, Event::PowerFailure(n, self.incarnation(n)));
        }
    }

    /// Returns true if a member is started. A retired member is only started by mistake, and never for the recovery.
    pub(crate) fn can_start(&mut self, n: u64) -> bool {
        let id = self.id_of(n);
        if !self.is_removed(n) {
            // If a member was to be added, the change may never have been committed.
            return self.incarnation(n) > 0
                || self.history.members().members.contains_key(&id)
                || self.now == 0;
        }
        // A member that is not retired restarts after a crash like any other.
        let has_crashed = self.hosts.get(&n).is_some_and(|host| !host.is_retired);
        let is_mistake = self.has_faults() && self.rng.per_mille(300);
        let restarts = self.incarnation(n) > 0 && (has_crashed || is_mistake);
        self.coverage.add(Point::RemovedMembersRestarted, u64::from(restarts));
        restarts
    }

    /// Publishes a member's name and client URLs, until they are in the log.
    pub(crate) fn publish(&mut self, n: u64, incarnation: u64) {
        let id = self.id_of(n);
        let published = self.history.members().members.get(&id);
        if published.is_some_and(|member| !member.client_urls.is_empty()) || self.is_removed(n) {
            return;
        }
        let Some(member) = self.process(n) else { return };
        let (id, request) = member.publish(Box::new(drop));
        self.history.submitted(id, Proposal::Request(Box::new(request)));
        self.schedule(700, Event::Publish(n, incarnation));
        self.wake(n);
    }

    /// Stops a removed member once it can exit.
    pub(crate) fn stop_removed(&mut self, n: u64) {
        let process = |n: &u64| self.hosts.get(n)?.process.as_ref();
        let Some(member) = process(&n) else { return };
        let is_connected = |id| {
            let other = self.numbers.get(&id).filter(|other| self.network.connects(n, **other));
            other
                .and_then(process)
                .is_some_and(|other| other.cluster().member(member.id()).is_some())
        };
        if !member.can_exit(is_connected) {
            return;
        }
        member.stop_removed();
        self.take_results();
        if let Some(host) = self.hosts.get_mut(&n) {
            (host.process, host.is_retired) = (None, true);
        }
        self.close_files(n);
        self.trace.note(self.now, format_args!("{n} stops, because it was removed"));
        self.coverage.hit(Point::RemovedMembersExited);
        let result = self.is_removed(n).then_some(()).ok_or_else(|| format!("{n} is a member"));
        self.check("only removed members stop because of a removal", result);
    }

    /// Connects a removed member to another one. Members do not send messages to a removed member any more, but it
    /// tries to connect again and again. A voter that knows of the removal rejects the connection and reports the
    /// reason.
    pub(crate) fn connect_removed(&mut self, n: u64) {
        if !self.is_removed(n) {
            return;
        }
        let (id, incarnation) = (self.id_of(n), self.incarnation(n));
        let others: Vec<u64> = self.running().into_iter().filter(|other| *other != n).collect();
        let Some(other) = (!others.is_empty()).then(|| self.rng.pick(&others)) else { return };
        let knows_removal = self.process(other).is_some_and(|other| other.confirms_removal_of(id));
        let links = [(n, other), (other, n)];
        let network_faults = self.plan.network_faults;
        let delays = links.map(|link| self.network.delays(link, &network_faults, &mut self.rng));
        if let [Some(request), Some(response)] = delays.each_ref().map(|copies| copies.first())
            && knows_removal
        {
            self.coverage.hit(Point::MembersToldOfRemoval);
            self.schedule(request + response, Event::Removed(n, incarnation));
        }
    }

    /// Checks an entry that is known to be committed for the first time: a majority of the voters must have it, without
    /// the learners. A stopped voter is assumed to have it.
    pub(crate) fn check_quorum(&mut self, entry: &raftpb::Entry) {
        let index = entry.index();
        let has_entry = |id: &u64| {
            let Some(host) = self.numbers.get(id).and_then(|n| self.hosts.get(n)) else {
                return false;
            };
            let Some(member) = &host.process else { return host.incarnation > 0 };
            let term = member.log_term(index);
            member.log_durable() >= index && term.is_none_or(|term| term == entry.term())
        };
        let has_majority = |voters: Vec<u64>| {
            let count = voters.iter().filter(|id| has_entry(id)).count();
            count > voters.len() / 2
        };
        // Raft may still use the members before the last committed change.
        let (new, old) = self.history.members_at(index - 1);
        if index > self.plan.members
            && !has_majority(new.voters().collect())
            && !has_majority(old.voters().collect())
        {
            let text = format!("entry {index} is not in the logs of {:?}", new.members.keys());
            self.check(QUORUM, Err(text));
        }
    }

    /// Compares raft's configuration with the members according to the log.
    pub(crate) fn check_configuration(&mut self, n: u64) {
        let Some(host) = self.hosts.get_mut(&n) else { return };
        let Some(member) = &host.process else { return };
        let applied = member.raft().applied;
        if applied == host.seen_configured {
            return;
        }
        let Some((index, conf_state)) = member.configuration() else { return };
        host.seen_configured = applied;
        if index < self.plan.members {
            // Raft uses the initial members from the start.
            return;
        }
        let expected = self.history.members_at(index).0;
        if !expected.matches_raft(&conf_state) {
            let text = format!("{n} at {index}: {conf_state:?}, expected {expected:?}");
            self.check(CONFIGURATION, Err(text));
        }
    }

    /// Checks that each majority of a candidate's voters overlaps each majority of the last voters in its log.
    pub(crate) fn check_candidate(&mut self, n: u64) {
        let Some(member) = self.process(n) else { return };
        let changes = member.unapplied_changes_of_candidate();
        let proposed = changes.iter().filter(|change| change_id(change) != Some(0));
        let indexes = Vec::from_iter(proposed.map(raftpb::Entry::index));
        if indexes.len() > 1 {
            self.check(CANDIDATE, Err(format!("{n} campaigns without the changes {indexes:?}")));
        }
    }
}
