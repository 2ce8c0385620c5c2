//! Passes the driver's inputs and outputs through the member's [`Guard`].

use crate::config::Config;
use crate::log_storage::{LogStorage, batches};
use crate::queues::driver::{Input, Outbox};
use crate::shared::Shared;
use lineage::{Guard, LogState, Position, Progress, Record};
use raft::RawNode;
use raftpb::{Entry, Message, MessageType};

type Node = RawNode<LogStorage>;

/// The part of the guard's work that runs in each step of the driver.
#[derive(Debug)]
pub(crate) struct Gate {
    durable: Progress,
    /// The last committed entry that the guard knows.
    committed: Position,
}

impl Gate {
    /// Creates the gate and the guard of a member that starts with this log.
    pub(crate) fn open(config: &Config, record: Record, raw: &Node) -> (Self, Guard) {
        let term = raw.basic_status().hard_state.term();
        let mut gate = Self {
            durable: Progress { term, ..Progress::default() },
            committed: Position::default(),
        };
        let mut guard = Guard::new(record, gate.log_state(raw), config.election_timeout());
        batches(raw).for_each(|batch| record_entries(&mut guard, raw, &batch));
        (gate, guard)
    }

    /// Drops the messages and the terms of followers that raft must not see.
    pub(crate) fn before_step(&mut self, shared: &Shared, raw: &Node, inputs: &mut Vec<Input>) {
        let mut concerns_peers = false;
        for input in &*inputs {
            match input {
                Input::Appended(append) => self.durable.term = self.durable.term.max(append.term()),
                Input::Step(_) | Input::Tick | Input::ReadForFollower { .. } => {
                    concerns_peers = true
                }
                _ => {}
            }
        }
        if !concerns_peers {
            return;
        }
        let now = shared.now();
        shared.history.update(|guard| {
            inputs.retain_mut(|input| match input {
                Input::Step(message) if !guard.may_receive(message, now) => false,
                Input::Step(message) if contradicts_committed(raw, message) => {
                    guard.contradicted_by(message.from());
                    false
                }
                Input::ReadForFollower { id, follower }
                    if !guard.counts_for_quorum(follower.id) =>
                {
                    *input = Input::Read(*id);
                    true
                }
                _ => true,
            });
            if let term @ Some(_) = guard.required_term() {
                // Raft adopts the higher term of any message, and this type has no further effect.
                let r#type = Some(MessageType::MsgForgetLeader.into());
                inputs.insert(
                    0,
                    Input::Step(Box::new(Message { r#type, term, ..Message::default() })),
                );
            }
        });
    }

    /// Records the changes of the log, and drops the messages that must not be sent.
    pub(crate) fn after_step(&mut self, shared: &Shared, raw: &Node, out: &mut Outbox) {
        let log = self.log_state(raw);
        let previous = std::mem::replace(&mut self.committed, log.committed);
        let must_stop = shared.history.update(|guard| {
            for append in &out.appends {
                record_entries(guard, raw, &append.entries);
            }
            if log.committed.term != previous.term {
                record_term_ends(guard, raw, previous.index, log.committed);
            }
            guard.set_log(log);
            // Raft waits for the result of a snapshot. Its request has a greeting, so the receiver rejects it.
            out.to_peers.retain(|message| message.snapshot.is_some() || guard.may_send(message));
            guard.exit().is_some()
        });
        if must_stop {
            // A single voter commits without messages. It must acknowledge nothing while it saves its record.
            shared.waiters.close(shared.now());
        }
    }

    fn log_state(&mut self, raw: &Node) -> LogState {
        let position =
            |index| raw.term(index).map_or_else(Position::default, |term| Position { term, index });
        let status = raw.basic_status();
        let commit = status.hard_state.commit();
        if !raw.has_unstable_snapshot() {
            self.durable.entry = self.durable.entry.max(position(commit.min(raw.stable_index())));
        }
        LogState {
            current: Progress { term: status.hard_state.term(), entry: position(raw.last_index()) },
            durable: self.durable,
            committed: position(commit),
            lead: status.soft_state.lead,
            is_only_voter: raw.is_single_voter_leader(),
        }
    }
}

fn record_entries(guard: &mut Guard, raw: &Node, entries: &[Entry]) {
    // A new leader may have replaced the entries while they waited for the disk. Their predecessor is then unknown.
    if let Some(first) =
        entries.first().filter(|first| raw.term(first.index()) == Some(first.term()))
    {
        guard.appended(raw.term(first.index() - 1).unwrap_or(first.term()), entries);
    }
}

/// Records the last entry of each term between the index `from` and the entry `committed`.
fn record_term_ends(guard: &mut Guard, raw: &Node, from: u64, committed: Position) {
    let mut later_term = committed.term;
    for entry in (from..committed.index)
        .rev()
        .map_while(|index| Some(Position { term: raw.term(index)?, index }))
    {
        if std::mem::replace(&mut later_term, entry.term) != entry.term {
            guard.term_committed(entry);
        }
    }
}

/// Returns true if a leader has another entry than this member at a committed index. Raft assumes that this cannot
/// happen: it would acknowledge the leader's entries, or accept a snapshot in place of its own.
fn contradicts_committed(raw: &Node, message: &Message) -> bool {
    if message.r#type() != MessageType::MsgApp {
        return false;
    }
    let own = raw.basic_status().hard_state;
    let entries = message.entries.iter().map(|entry| (entry.index(), entry.term()));
    let entries = std::iter::once((message.index(), message.log_term())).chain(entries);
    let mut committed = entries.take_while(|(index, _)| *index <= own.commit());
    // The term 0 is an unknown one.
    let differs =
        |(index, term)| raw.term(index).is_some_and(|own| own != term && own.min(term) > 0);
    message.term() >= own.term() && committed.any(differs)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftpb::HardState;

    #[test]
    fn a_leader_may_replace_only_uncommitted_entries() {
        let entry =
            |index, term| Entry { index: Some(index), term: Some(term), ..Entry::default() };
        let mut storage = LogStorage::new();
        storage.append(&[entry(1, 2), entry(2, 4), entry(3, 4)]);
        storage.set_hard_state(HardState { term: Some(4), vote: None, commit: Some(2) });
        let raw = RawNode::new(raft::Config { id: 1, ..raft::Config::default() }, storage).unwrap();
        // The term of the leader, and the index and term before its first entry.
        for (term, index, log_term, expected) in
            [(5, 2, 4, false), (5, 1, 2, true), (5, 2, 3, true), (3, 1, 2, false)]
        {
            let (r#type, entries) =
                (Some(MessageType::MsgApp.into()), vec![entry(index + 1, term)]);
            let (term, index, log_term) = (Some(term), Some(index), Some(log_term));
            let append = Message { r#type, term, index, log_term, entries, ..Message::default() };
            assert_eq!(contradicts_committed(&raw, &append), expected, "{append:?}");
        }
    }
}
