//! A network in which each machine has one queue for all that it sends: messages, probes and snapshots.
//!
//! The store stands for a large one, whose transfer needs the whole uplink for the time `Plan::transfer`. Like TCP, a transfer
//! keeps the queue full.

use super::plan::ELECTION_TICKS;
use super::world::{Event, World};
use crate::plan::Millis;
use crate::rng::Rng;
use prost::Message as _;
use raftpb::Message;
use std::collections::BTreeMap;
use std::sync::Arc;

const PROBE_PERIOD: Millis = 4000;
const PROBE_BYTES: usize = 200;

pub(crate) struct Uplinks {
    bytes_per_milli: u64,
    /// The wait in a full queue. It exceeds a tick, at which transfers refill the queue.
    pub(crate) queue: Millis,
    pub(crate) machines: BTreeMap<u64, Uplink>,
    transfers: Vec<Transfer>,
    /// The sender and the receiver of each transfer that has started.
    pub(crate) started: Vec<(u64, u64)>,
}

#[derive(Default)]
pub(crate) struct Uplink {
    /// The additional time for each packet from or to this machine.
    pub(crate) distance: Millis,
    busy_until_micros: u64,
    next_probe: Millis,
}

struct Transfer {
    link: (u64, u64),
    /// The processes of the sender and the receiver.
    incarnations: (u64, u64),
    message: Message,
    bytes: Vec<u8>,
    started_at: Millis,
    remaining: Millis,
    /// The receiver's guard, or `None` once the connection is broken.
    receiving: Option<Arc<()>>,
}

impl Uplinks {
    pub(crate) fn random(members: u64, rng: &mut Rng) -> Self {
        let uplink = |n| (n, Uplink { next_probe: rng.below(PROBE_PERIOD), ..Uplink::default() });
        Self {
            machines: (1..=members).map(uplink).collect(),
            // 6 or 100 Mbit/s.
            bytes_per_milli: rng.pick(&[750, 12_500]),
            queue: rng.pick(&[120, 200, 300]),
            transfers: Vec::new(),
            started: Vec::new(),
        }
    }

    pub(crate) fn machine(&mut self, n: u64) -> &mut Uplink {
        self.machines.get_mut(&n).expect("the members do not change")
    }

    /// Returns the sender and the receiver of each transfer whose connection is not broken.
    pub(crate) fn intact_transfers(&self) -> impl Iterator<Item = (u64, u64)> {
        self.transfers
            .iter()
            .filter(|transfer| transfer.receiving.is_some())
            .map(|transfer| transfer.link)
    }

    /// Queues a packet, and returns the time until its arrival.
    fn send(&mut self, (from, to): (u64, u64), bytes: usize, now: Millis) -> Millis {
        let micros = bytes as u64 * 1000 / self.bytes_per_milli;
        let distance = 1 + self.machines[&from].distance + self.machines[&to].distance;
        let busy_until = &mut self.machine(from).busy_until_micros;
        *busy_until = (*busy_until).max(now * 1000) + micros;
        *busy_until / 1000 - now + distance
    }

    /// Divides the free space in the queue of a machine among its transfers.
    fn fill_queue(&mut self, n: u64, now: Millis) {
        let is_sending = |transfer: &Transfer| transfer.link.0 == n && transfer.receiving.is_some();
        let count = self.intact_transfers().filter(|(from, _)| *from == n).count() as u64;
        let mut busy_until = self.machines[&n].busy_until_micros.max(now * 1000);
        let space = (now + self.queue).saturating_sub(busy_until / 1000);
        for transfer in self.transfers.iter_mut().filter(|transfer| is_sending(transfer)) {
            let part = transfer.remaining.min(space / count);
            transfer.remaining -= part;
            busy_until += part * 1000;
        }
        self.machine(n).busy_until_micros = busy_until;
    }

    /// Returns a member that receives two snapshots, both of which started before a time.
    fn double_receiver(&self, before: Millis) -> Option<u64> {
        let lasts =
            |transfer: &&Transfer| transfer.receiving.is_some() && transfer.started_at < before;
        let receivers = self.transfers.iter().filter(lasts).map(|transfer| transfer.link.1);
        receivers.clone().find(|n| receivers.clone().filter(|other| other == n).count() > 1)
    }
}

impl World {
    pub(crate) fn uplinks(&mut self) -> &mut Uplinks {
        self.uplinks.as_mut().expect("the world has uplinks")
    }

    pub(crate) fn send_on_uplink(&mut self, link: (u64, u64), message: Message) {
        if self.network.is_cut(link) {
            return;
        }
        if self.process(link.1).is_none() {
            return self.report_unreachable(link.0, &message);
        }
        let now = self.now;
        let delay = self.uplinks().send(link, message.encoded_len(), now);
        self.schedule(delay, Event::Deliver(Box::new(message)));
    }

    /// Returns the time for a small request and its response, or `None` if there is no response.
    pub(crate) fn round_trip(&mut self, from: u64, to: u64) -> Option<Millis> {
        let now = self.now;
        let responds = self.network.connects(from, to) && self.process(to).is_some();
        let send = |link| self.uplinks().send(link, PROBE_BYTES, now);
        responds.then(|| [(from, to), (to, from)].into_iter().map(send).sum())
    }

    pub(crate) fn start_transfer(&mut self, link: (u64, u64), message: Message, bytes: Vec<u8>) {
        let transfer = Transfer {
            link,
            incarnations: (self.incarnation(link.0), self.incarnation(link.1)),
            message,
            bytes,
            started_at: self.now,
            remaining: self.plan.transfer,
            receiving: self.process(link.1).map(|member| member.start_receiving()),
        };
        self.uplinks().transfers.push(transfer);
        self.uplinks().started.push(link);
    }

    /// Continues the transfers of a member, and sends its probes.
    pub(crate) fn tick_uplink(&mut self, n: u64) {
        let now = self.now;
        let Some(uplinks) = &mut self.uplinks else { return };
        uplinks.fill_queue(n, now);
        for transfer in std::mem::take(&mut uplinks.transfers) {
            self.continue_transfer(transfer);
        }
        let earlier = now.saturating_sub(self.plan.tick * Millis::from(ELECTION_TICKS));
        if let Some(receiver) = self.uplinks().double_receiver(earlier) {
            self.check(
                "a member receives one snapshot at a time",
                Err(format!("member {receiver}")),
            );
        }
        if now < self.uplinks().machine(n).next_probe {
            return;
        }
        self.uplinks().machine(n).next_probe = now + PROBE_PERIOD;
        for peer in (1..=self.plan.members).filter(|peer| *peer != n) {
            if let Some(took) = self.round_trip(n, peer) {
                self.schedule(took, Event::ProbeReturns(n, self.id_of(peer), took));
            }
        }
    }

    /// Completes, drops or keeps a transfer.
    fn continue_transfer(&mut self, mut transfer: Transfer) {
        let (from, to) = transfer.link;
        if !self.is_current(from, transfer.incarnations.0)
            || self.process(from).is_some_and(|sender| sender.has_canceled(&transfer.message))
        {
            return self.trace.note(self.now, format_args!("{from} stops its snapshot for {to}"));
        }
        let is_connected = self.network.connects(from, to);
        if !is_connected || !self.is_current(to, transfer.incarnations.1) {
            transfer.receiving = None;
        }
        let is_broken = transfer.receiving.is_none();
        // The sender notices a broken connection only when the receiver's machine resets it.
        if !is_connected || (!is_broken && transfer.remaining > 0) {
            return self.uplinks().transfers.push(transfer);
        }
        let now = self.now;
        let delay = self.uplinks().send(transfer.link, 0, now);
        let Transfer { message, bytes, .. } = transfer;
        self.schedule(delay, Event::DatabaseArrives(Box::new(message), Arc::new(bytes), is_broken));
    }
}
