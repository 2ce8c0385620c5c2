//! The links between members. They transfer messages, and snapshots as databases, which take time to write and to send,
//! and are sometimes interrupted.

use super::coverage::Point;
use super::world::{Event, World};
use bolt::PageBytes;
use raft::SnapshotStatus;
use raftpb::{Message, MessageType};
use server::simulated::snapshot_index;
use std::io::{self, Read};
use std::sync::Arc;

impl World {
    pub(crate) fn send(&mut self, n: u64, mut message: Message) {
        let Some(to) = self.numbers.get(&message.to()).copied() else { return };
        self.check_read_context(n, &message);
        if self.plan.older_etcd.contains(&n) || self.plan.older_etcd.contains(&to) {
            super::older_etcd::remove_hints(&mut message);
        }
        if self.uplinks.is_some() {
            return self.send_on_uplink((n, to), message);
        }
        if let Some(surroundings) = &mut self.surroundings {
            let arrival = surroundings.transfer((n, to), &message, self.now);
            return self.schedule(arrival - self.now, Event::Deliver(Box::new(message)));
        }
        let mut network_faults = self.plan.network_faults;
        let is_read_at_etcd =
            message.r#type() == MessageType::MsgReadIndex && !self.plan.older_etcd.is_empty();
        if message.r#type() == MessageType::MsgProp || is_read_at_etcd {
            // A stream never duplicates a message. A proposal would be applied twice, and a context would return.
            network_faults.duplicated = 0;
        }
        let delays = self.network.delays((n, to), &network_faults, &mut self.rng);
        if delays.is_empty() {
            self.coverage.hit(Point::MessagesLost);
            if self.rng.per_mille(250) {
                self.report_unreachable(n, &message);
            }
            return;
        }
        self.coverage.add(Point::MessagesDuplicated, u64::from(delays.len() > 1));
        for delay in delays {
            self.schedule(delay + self.plan.distance, Event::Deliver(Box::new(message.clone())));
        }
    }

    /// A leader that runs etcd before 3.7 matches responses to heartbeats by the context of a read. If a context returns, a
    /// late response confirms a leadership that may have ended.
    fn check_read_context(&mut self, n: u64, message: &Message) {
        if message.r#type() == MessageType::MsgReadIndex
            && message.from() == self.id_of(n)
            && !self.returned_reads.contains(message.entries[0].data())
            && !self.read_contexts.insert((n, message.entries[0].data().to_vec()))
        {
            self.check(
                "each request for the read index has a new context",
                Err(format!("{n}: {message:?}")),
            );
        }
    }

    pub(crate) fn report_unreachable(&mut self, n: u64, message: &Message) {
        let to = message.to();
        if let Some(member) = self.process(n) {
            member.report_unreachable(to);
            self.wake(n);
        }
    }

    pub(crate) fn deliver(&mut self, message: Message) {
        let Some(n) = self.numbers.get(&message.to()).copied() else { return };
        if message.r#type() == MessageType::MsgReadIndex && message.from() == message.to() {
            // A follower has forwarded the request back to its sender, which may forward it too.
            self.returned_reads.insert(message.entries[0].data().to_vec());
        }
        if self.trace.is_enabled()
            && message.r#type() != MessageType::MsgHeartbeat
            && message.r#type() != MessageType::MsgHeartbeatResp
        {
            self.trace
                .note(self.now, format_args!("{}", raft::testing::describe_message(&message)));
        }
        if self.plan.older_etcd.contains(&n) && self.handle_as_older_etcd(n, &message) {
            return;
        }
        if let Some(member) = self.process(n) {
            member.receive(message);
            self.wake(n);
        }
    }

    /// Writes the pinned state as a store stream or a database, while the member continues to run.
    pub(crate) fn write_image(&mut self, n: u64, incarnation: u64, image: (Message, apply::Image)) {
        if !self.is_current(n, incarnation) {
            return;
        }
        let (message, mut image) = image;
        let mut bytes = Vec::new();
        let result = if image.index().is_multiple_of(2) {
            apply::stream::write(&mut image, 0, &mut bytes).map_err(bolt::Error::source)
        } else {
            bolt::write_image(&mut image, PageBytes::default(), &mut bytes).map(drop)
        };
        if let Err(error) = result {
            let text = format!("{n} at {}: {error}", snapshot_index(&message));
            return self.check("a pinned state can be written as a database", Err(text));
        }
        self.coverage.hit(Point::ImagesSent);
        let index = snapshot_index(&message);
        let to = self.numbers.get(&message.to()).copied().unwrap_or_default();
        self.trace.note(self.now, format_args!("{n} sends a snapshot at {index} to {to}"));
        if self.uplinks.is_some() {
            return self.start_transfer((n, to), message, bytes);
        }
        let is_lost =
            self.network.delays((n, to), &self.plan.network_faults, &mut self.rng).is_empty();
        let is_interrupted = is_lost || (self.has_faults() && self.rng.per_mille(150));
        let delay = self.rng.between(2, 150);
        self.schedule(
            delay,
            Event::DatabaseArrives(Box::new(message), Arc::new(bytes), is_interrupted),
        );
    }

    /// Delivers a database. If the receiver gets the complete database, its raft receives the snapshot message.
    pub(crate) fn database_arrives(
        &mut self,
        message: Message,
        bytes: &[u8],
        is_interrupted: bool,
    ) {
        let (from, to) = (message.from(), message.to());
        let number = |id| self.numbers.get(&id).copied().unwrap_or_default();
        let (sender, receiver) = (number(from), number(to));
        let index = snapshot_index(&message);
        let length =
            if is_interrupted { self.rng.below(bytes.len() as u64) } else { bytes.len() as u64 };
        let length = usize::try_from(length).expect("the length fits into memory");
        let mut body = Body { bytes: &bytes[..length], is_interrupted };
        let is_received = match self.process(receiver) {
            Some(member) if member.is_removed(from) => false,
            Some(member) => member.receive_database(&mut body, index).is_ok(),
            None => false,
        };
        if is_received {
            if let Some(member) = self.process(receiver) {
                member.receive(message);
            }
            self.wake(receiver);
        } else {
            self.coverage.hit(Point::ImagesInterrupted);
        }
        let status = if is_received { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        if let Some(member) = self.process(sender) {
            member.snapshot_sent(to, status);
            self.wake(sender);
        }
    }
}

/// The body of a database transfer, which ends with a connection error if it is interrupted.
struct Body<'a> {
    bytes: &'a [u8],
    is_interrupted: bool,
}

impl Read for Body<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.bytes.is_empty() && self.is_interrupted {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        self.bytes.read(buffer)
    }
}
