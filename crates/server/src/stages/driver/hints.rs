//! Facts that members add to raft's messages (`docs/formats/peer.md`).
//!
//! They use the fields `reject_hint`, `index` and `log_term`, which no raft reads in these kinds of messages. So etcd and earlier
//! releases ignore them. A hint arrives with its term, and is lost, delayed and simulated like any message.

use raftpb::Message;

/// Tells a hint from a message without one.
const PRESENT: u64 = 1;
const FLAG: u64 = 2;
const SERVES: u64 = 4;
const APPLIES_RAISES: u64 = 8;

fn bits(message: &Message) -> Option<u64> {
    message.reject_hint.filter(|bits| bits & PRESENT != 0)
}

fn set_bits(message: &mut Message, flag: bool, numbers: [u16; 3]) {
    let [first, second, third] = numbers.map(u64::from);
    message.reject_hint =
        Some(PRESENT | (FLAG * u64::from(flag)) | first << 16 | second << 32 | third << 48);
}

fn numbers(bits: u64) -> [u16; 3] {
    [16, 32, 48].map(|shift| u16::try_from((bits >> shift) & 0xffff).expect("it has 16 bits"))
}

/// In heartbeats and vote requests. Its presence promises that the sender appends a proposal that names a term only in
/// that term, and never forwards it.
#[derive(Debug, Clone, Copy)]
pub(super) struct LeaderHint {
    pub hears_receiver: bool,
    /// The leader applies the committed entries.
    pub serves: bool,
    /// The leader's commit index. Raft's own field is limited to the receiver's log.
    pub committed: u64,
    /// The index up to which all members have the log, or 0.
    pub replicated: u64,
    pub pause: PauseHint,
    /// The receiver's position among the voters that follow, from the nearest one, which has 1. 0 if it has none.
    pub position: u16,
}

impl LeaderHint {
    pub(super) fn add_to_heartbeat(self, message: &mut Message) {
        set_bits(
            message,
            self.hears_receiver,
            [self.pause.remaining, self.pause.next, self.position],
        );
        message.reject_hint = Some(message.reject_hint() | (SERVES * u64::from(self.serves)));
        (message.index, message.log_term) = (Some(self.committed), Some(self.replicated));
    }

    pub(super) fn add_promise(vote_request: &mut Message) {
        set_bits(vote_request, true, [0; 3]);
    }

    pub(super) fn of(message: &Message) -> Option<Self> {
        let bits = bits(message)?;
        let [remaining, next, position] = numbers(bits);
        let pause = PauseHint { remaining, next };
        let [hears_receiver, serves] = [FLAG, SERVES].map(|flag| bits & flag != 0);
        Some(Self {
            hears_receiver,
            serves,
            committed: message.index(),
            replicated: message.log_term(),
            pause,
            position,
        })
    }
}

/// How well a member could lead. In responses to heartbeats.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Standing {
    /// It has no stalled disk and no damage, and does not stop.
    pub is_fit: bool,
    /// The number of voters that it reaches, with itself.
    pub reached: u16,
    pub priority: u16,
    /// The round trip to the slowest member of its nearest majority, adjusted for its disk.
    pub quorum_millis: u16,
}

impl Standing {
    /// `received` is the last index of the sender's log, whether it is durable or not.
    pub(super) fn add_to(self, message: &mut Message, received: u64) {
        set_bits(message, self.is_fit, [self.reached, self.priority, self.quorum_millis]);
        message.reject_hint = Some(message.reject_hint() | APPLIES_RAISES);
        message.index = Some(received);
    }

    pub(super) fn of(message: &Message) -> Option<(Self, u64)> {
        let bits = bits(message)?;
        let [reached, priority, quorum_millis] = numbers(bits);
        Some((Self { is_fit: bits & FLAG != 0, reached, priority, quorum_millis }, message.index()))
    }
}

/// Returns true if the sender of a response to a heartbeat can apply a raise of the revision.
pub(super) fn applies_raises(response: &Message) -> bool {
    bits(response).is_some_and(|bits| bits & APPLIES_RAISES != 0)
}

/// The times between automatic transfers, in seconds. In heartbeats, and in the message that completes a transfer.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct PauseHint {
    pub remaining: u16,
    pub next: u16,
}

impl PauseHint {
    pub(super) fn add_to(self, message: &mut Message) {
        set_bits(message, false, [self.remaining, self.next, 0]);
    }

    pub(super) fn of(message: &Message) -> Option<Self> {
        bits(message).map(numbers).map(|[remaining, next, _]| Self { remaining, next })
    }
}
