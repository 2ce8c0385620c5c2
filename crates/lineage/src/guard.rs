//! [`Guard`]: decides with which peers a member exchanges raft messages, and when it must stop.
//!
//! This file follows the member's own log, and filters messages. `guard/contacts.rs` judges the greetings of peers, and
//! `guard/quarantine.rs` decides the future of a member that has forgotten votes or entries.
//!
//! Invariant: the transport passes the greeting of a connection to the guard before any message of that connection. So
//! a member learns of its own loss before it can vote for, or follow, a peer that knows of it.

mod contacts;
mod quarantine;
mod rules;
#[cfg(test)]
mod tests;

use crate::greeting::{Greeting, Progress};
use crate::history::{INITIAL_TERM, Position, Relation};
use crate::record::Record;
use member::Cluster;
use raftpb::{Entry, Message, MessageType};
use std::collections::BTreeMap;
use std::mem::take;
use std::time::Duration;

/// Number of election timeouts after which the progress of peers is saved, if nothing else has changed. Each save syncs
/// the disk that the log needs too.
const SAVE_TIMEOUTS: u32 = 5;

/// The protection of one member's history. All times are those since the start of its process.
#[derive(Debug)]
pub struct Guard {
    record: Record,
    /// The record on disk, and the time at which its save has started. `None` until this process has saved it.
    saved: Option<(Record, Duration)>,
    election_timeout: Duration,
    at_start: Progress,
    log: LogState,
    /// The last appended entry that has no data, and that only entries without data precede in its term.
    last_blank: Position,
    has_had_leader: bool,
    /// Whether the member has become the leader without all committed entries. If its outdated list of members has no
    /// other voter, its election needs no message that the guard could drop.
    has_led_without_entries: bool,
    contacts: BTreeMap<u64, Contact>,
    /// For each peer, the removed member that responds at its URL instead.
    removed_responders: BTreeMap<u64, u64>,
    /// The time at which this process has learned that the member has forgotten something.
    forgotten_at: Duration,
    /// Whether peers and the disk should get the present state without delay.
    is_urgent: bool,
    /// The time of the last round of greetings, and the progress in them.
    greeted: (Duration, Progress),
    /// The time before which the member does not log why it waits.
    next_report: Duration,
    exit: Option<Exit>,
}

/// The state of raft after a step.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogState {
    /// See [`Greeting::current`].
    pub current: Progress,
    /// See [`Greeting::durable`].
    pub durable: Progress,
    /// The last committed entry, durable or not.
    pub committed: Position,
    /// The id of the leader, or 0.
    pub lead: u64,
    /// Whether this member is the only voter.
    pub is_only_voter: bool,
}

/// The way in which a greeting has arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Channel {
    /// In a response from the peer's URL.
    Response,
    /// In a request, which any process can have sent.
    Request {
        /// Whether this member has a working connection to the peer's URL.
        is_connected: bool,
    },
}

/// The reason why a member must stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// The member has run before, and has none of that data.
    Emptied,
    /// The member has lost votes or entries, and its cluster has a quorum without it.
    RolledBack,
    /// The peer with this id belongs to a cluster that has the same ids and another history.
    OtherHistory(u64),
    /// The peer with this id is connected to another process that has this member's id.
    Duplicate(u64),
}

/// The work that the owner of a guard must do, in the order of the fields.
#[derive(Debug, Default)]
pub struct Work {
    /// The peers with which to exchange greetings.
    pub greet: Vec<u64>,
    /// The record to save. Pass it to [`Guard::saved`] afterwards.
    pub save: Option<Record>,
    /// The reason to stop.
    pub exit: Option<Exit>,
}

/// The latest greeting of a peer.
#[derive(Debug)]
struct Contact {
    greeting: Greeting,
    received_at: Duration,
    verdict: Verdict,
    verdict_since: Duration,
    /// The last time at which this process of the peer has responded at the peer's URL.
    responded_at: Option<Duration>,
    /// Another process that has used the peer's id, and the time of its first request.
    second_process: Option<(u64, Duration)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Accepted,
    HasForgotten,
    OtherHistory,
}

impl Guard {
    /// Creates the guard of a member that starts.
    #[must_use]
    pub fn new(record: Record, log: LogState, election_timeout: Duration) -> Self {
        let mut guard = Self {
            exit: record.split_from.map(Exit::OtherHistory),
            record,
            saved: None,
            election_timeout,
            at_start: log.current,
            log: LogState { current: log.current, ..LogState::default() },
            last_blank: Position::default(),
            has_had_leader: false,
            has_led_without_entries: false,
            contacts: BTreeMap::new(),
            removed_responders: BTreeMap::new(),
            forgotten_at: Duration::ZERO,
            is_urgent: true,
            greeted: <_>::default(),
            next_report: election_timeout * quarantine::QUORUM_TIMEOUTS,
        };
        guard.set_log(log);
        guard
    }

    /// Returns the present record, which can be newer than the saved one.
    #[must_use]
    pub fn record(&self) -> &Record {
        &self.record
    }

    /// Returns the reason why the member must stop, if there is one.
    #[must_use]
    pub fn exit(&self) -> Option<Exit> {
        self.exit
    }

    /// Records new entries of the log. `previous_term` is the term of the entry before them.
    pub fn appended(&mut self, mut previous_term: u64, entries: &[Entry]) {
        for entry in entries {
            let (term, index) = (entry.term(), entry.index());
            if term != previous_term {
                self.record.history.add_start(Position { term, index });
            }
            if term != previous_term || self.last_blank == (Position { term, index: index - 1 }) {
                if entry.data().is_empty() {
                    self.last_blank = Position { term, index };
                } else {
                    self.record.history.add_mark(Position { term, index }, entry.data());
                    self.is_urgent = true;
                }
            }
            previous_term = term;
        }
    }

    /// Records the last entry of a term, after an entry of a later term was committed.
    pub fn term_committed(&mut self, last: Position) {
        self.record.history.add_committed(last);
    }

    /// Stops the member, because the log of its leader lacks an entry that the member has committed. This sign needs no
    /// greeting, so it also works under a leader that runs etcd.
    pub fn contradicted_by(&mut self, leader: u64) {
        self.stop(Exit::OtherHistory(leader));
    }

    /// Records the state of raft. Call this after each step, before its messages are sent.
    pub fn set_log(&mut self, log: LogState) {
        if log.lead != self.log.lead && log.lead != 0 {
            let lacks_entries =
                self.has_led_without_entries || self.log.current.entry < self.required_entry();
            self.has_led_without_entries = log.lead == self.record.id && lacks_entries;
        }
        if log.committed != self.log.committed {
            self.record.history.add_committed(log.committed);
        }
        let terms = |log: &LogState| (log.durable.term, log.durable.entry.term);
        self.is_urgent |= terms(&log) != terms(&self.log);
        self.has_had_leader |= log.lead != 0;
        self.record.term = log.durable.term;
        self.log = log;
        let has_lost_data = self.record.has_forgotten || self.has_led_without_entries;
        if log.is_only_voter && has_lost_data && self.exit.is_none() {
            self.split_from(self.contacts.keys().next().copied().unwrap_or_default());
        }
    }

    /// Returns true if raft may process a message of a peer.
    pub fn may_receive(&mut self, message: &Message, now: Duration) -> bool {
        if !self.accepts(message.from()) {
            return false;
        }
        if message.r#type() == MessageType::MsgHeartbeat {
            // A leader commits no more on a follower than the follower has acknowledged. This sign needs no greeting,
            // so it also works under a leader that runs etcd.
            let Progress { term, entry: last } = self.log.current;
            let is_outdated = message.term() < term.max(self.record.recovery.term);
            if !is_outdated && message.commit() > last.index {
                self.enter_quarantine(message.from(), now);
                self.leader_seen(now);
                return false;
            }
            self.leader_seen(now);
        }
        self.takes_part() && !self.elects_incomplete_log(message)
    }

    /// Returns true if a message of raft may be sent.
    #[must_use]
    pub fn may_send(&self, message: &Message) -> bool {
        self.counts_for_quorum(message.to())
    }

    /// Returns a term above which this member has not voted, or `None` if it must not confirm the leadership of `leader`.
    #[must_use]
    pub fn term_for_leader(&self, leader: u64) -> Option<u64> {
        let may_confirm = self.counts_for_quorum(leader) && self.required_term().is_none();
        may_confirm.then_some(self.log.current.term)
    }

    /// Returns true if this member and `peer` may be parts of one quorum.
    #[must_use]
    pub fn counts_for_quorum(&self, peer: u64) -> bool {
        self.accepts(peer) && self.takes_part()
    }

    /// Members of etcd send no greetings, so a peer without a contact is accepted.
    fn accepts(&self, peer: u64) -> bool {
        self.contacts.get(&peer).is_none_or(|contact| contact.verdict == Verdict::Accepted)
    }

    fn takes_part(&self) -> bool {
        !self.record.has_forgotten && self.exit.is_none()
    }

    /// Raft compares a candidate's log only with the voter's own. That is not enough if other voters have lost entries.
    /// Requests that raft rejects by itself must pass, because the members learn each other's terms from them.
    fn elects_incomplete_log(&self, message: &Message) -> bool {
        let own = self.log.current.entry;
        let candidate = match message.r#type() {
            MessageType::MsgVote | MessageType::MsgPreVote => {
                Position { term: message.log_term(), index: message.index() }
            }
            MessageType::MsgVoteResp | MessageType::MsgPreVoteResp if !message.reject() => own,
            _ => return false,
        };
        (own..self.required_entry()).contains(&candidate)
    }

    /// Returns the entry that the log of the next leader must have reached.
    fn required_entry(&self) -> Position {
        self.record.history.committed().max(self.record.recovery.newest)
    }

    /// Returns the term to which raft must advance before it processes any message, if it has a lower one.
    #[must_use]
    pub fn required_term(&self) -> Option<u64> {
        Some(self.record.recovery.term).filter(|term| *term > self.log.current.term)
    }

    /// Returns true if the member has received no entry from a leader, and no data from a backup.
    fn is_empty(&self) -> bool {
        self.log.current.entry.term <= INITIAL_TERM
            && (self.log.current.entry.index == 0 || !self.record.history.is_restored())
    }

    /// Returns true if a process with the id `peer` has greeted this member, now or before a restart.
    #[must_use]
    pub fn has_met(&self, peer: u64) -> bool {
        self.contacts.contains_key(&peer) || self.record.peers.contains_key(&peer)
    }

    /// Returns true if this member's log provably continues the log to which `earlier` belongs.
    #[must_use]
    pub fn supersedes(&self, earlier: &Record) -> bool {
        let (own, earlier) = (&self.record.history, &earlier.history);
        own.relation(earlier) == Relation::Same
            && own.forced_at == earlier.forced_at
            && self.log.durable.entry >= earlier.committed()
    }

    /// Returns true if [`Guard::poll`] should be called at once.
    #[must_use]
    pub fn is_urgent(&self) -> bool {
        self.is_urgent
    }

    /// Returns true if [`Guard::poll`] has no work until the guard becomes urgent.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.contacts.is_empty() && !self.record.has_forgotten && self.log.lead != 0
    }

    /// Returns the work that is due. Call this about twice in each election timeout.
    pub fn poll(&mut self, cluster: &Cluster, now: Duration) -> Work {
        self.record.peers.retain(|id, _| !cluster.is_removed(*id));
        self.drop_outdated_contacts(cluster, now);
        self.review_quarantine(cluster);
        let is_waiting = self.report_waiting(cluster, now);
        debug_assert!(
            self.record.split_from.is_none() || self.exit.is_some(),
            "a member that has split never runs"
        );
        let is_urgent = take(&mut self.is_urgent);
        let has_news = is_waiting
            || self.greeted.1 != self.log.durable
            || self.contacts.values().any(Contact::needs_attention);
        let mut work = Work { exit: self.exit, ..Work::default() };
        if is_urgent || (has_news && now >= self.greeted.0 + self.election_timeout) {
            self.greeted = (now, self.log.durable);
            work.greet = self.contacts.keys().copied().collect();
        }
        let is_save_due = self.saved.as_ref().is_none_or(|(saved, time)| {
            let is_old = now >= *time + self.election_timeout * SAVE_TIMEOUTS;
            (is_urgent || is_old) && *saved != self.record
        });
        work.save = is_save_due.then(|| self.record.clone());
        work
    }

    /// Records that the record of [`Work::save`] is durable.
    pub fn saved(&mut self, record: Record, now: Duration) {
        // After the first save, peers may remember this process.
        self.is_urgent |= self.saved.replace((record, now)).is_none();
    }

    fn stop(&mut self, exit: Exit) {
        self.exit.get_or_insert(exit);
        self.is_urgent = true;
    }
}

impl Contact {
    fn needs_attention(&self) -> bool {
        self.verdict != Verdict::Accepted
            || (self.second_process.is_some() && self.responded_at.is_some())
    }
}
