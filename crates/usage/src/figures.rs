//! Usage statistics. [`Figures`] counts the work of one key prefix, client or user. `Figures::load` estimates the cost
//! of that work.

use api::quoratepb::Activity;

/// What is counted.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Counter {
    Reads,
    /// Keys that reads have visited in the index. A deleted key counts as [`READ_KEYS_PER_DELETED_KEY`] of them.
    ReadKeys,
    ReadBytes,
    Writes,
    WrittenBytes,
    Deletes,
    Watches,
    Events,
    EventBytes,
    SlowRequests,
}

/// The load of deleting a key, in keys that are read. A counter of its own would enlarge every row.
pub(crate) const READ_KEYS_PER_DELETED_KEY: u64 = 25;

/// The number of variants of [`Counter`].
const COUNTERS: usize = Counter::SlowRequests as usize + 1;

/// The load for each unit of a [`Counter`], in the order of its variants. A put of a small value is 1.
///
/// The weights are estimates from the numbers of instructions in `tests/budget/budget-x86_64.txt`: about 50,000 for a
/// put (`Writes`), 24,000 for a read of one key (`Reads`), and 11,000 for a change in the store alone (a deleted key).
/// A read of many keys takes 500 instructions for each key (`ReadKeys`). A watch event takes 390, but that number
/// excludes the sending of the event, so `Events` has a higher weight.
///
/// These numbers of instructions exclude the time for copies in the kernel and for disk writes. So the weights of bytes
/// are ratios of processor time: a read of 20 KB takes as long as a put. A written byte weighs
/// four times as much as a read one, because it is copied to the log, to the store and to two other members.
const LOADS: [f64; COUNTERS] = [
    0.5,      // Reads
    0.01,     // ReadKeys
    0.000_05, // ReadBytes
    1.0,      // Writes
    0.000_2,  // WrittenBytes
    1.0,      // Deletes
    0.5,      // Watches
    0.1,      // Events
    0.000_05, // EventBytes
    0.0,      // SlowRequests
];

/// The value of each [`Counter`].
#[derive(Clone, Debug, Default)]
pub(crate) struct Counters([u64; COUNTERS]);

/// Amounts to add to counters. If `Counter::counts_requests` is true for one of the counters, the work is a new
/// request. Otherwise, it belongs to an earlier request, as the events of a watch do.
pub(crate) type Work<const N: usize> = [(Counter, u64); N];

impl Counter {
    /// Returns true if this counter counts requests. Each request increases exactly one such counter.
    const fn counts_requests(self) -> bool {
        matches!(self, Self::Reads | Self::Writes | Self::Deletes | Self::Watches)
    }
}

/// Returns the number of requests in this work. Each of them is one vote in a `Vote`.
#[inline(always)]
#[allow(clippy::inline_always, reason = "the counters must be constants of the caller")]
fn votes<const N: usize>(work: Work<N>) -> u32 {
    let requests = work.iter().filter(|(counter, _)| counter.counts_requests());
    u32::try_from(requests.map(|(_, number)| number).sum::<u64>()).unwrap_or(u32::MAX)
}

impl Counters {
    #[inline(always)]
    #[allow(clippy::inline_always, reason = "the counters must be constants of the caller")]
    pub(crate) fn add<const N: usize>(&mut self, work: Work<N>) {
        for (counter, more) in work {
            self.0[counter as usize] += more;
        }
    }

    fn merge(&mut self, other: &Self) {
        for (sum, more) in self.0.iter_mut().zip(other.0) {
            *sum += more;
        }
    }

    fn get(&self, counter: Counter) -> u64 {
        self.0[counter as usize]
    }

    /// Returns the number of requests.
    #[inline]
    fn requests(&self) -> u64 {
        let counters = [Counter::Reads, Counter::Writes, Counter::Deletes, Counter::Watches];
        counters.iter().map(|counter| self.get(*counter)).sum()
    }
}

/// The client, the prefix and the user of requests, as ids: 32-bit hashes of their names. 0 means none.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Ids {
    pub client: u32,
    pub prefix: u32,
    pub user: u32,
}

/// The state of the Boyer-Moore majority vote, which finds the id that more than half of all requests have, in constant
/// memory. A request with `id` adds a vote, and any other request removes one. If no vote remains to be removed, the
/// other request's id replaces `id`. If no id has a majority, `id` can be any of them.
#[derive(Clone, Copy, Debug, Default)]
struct Vote {
    id: u32,
    votes: u32,
}

impl Vote {
    #[inline]
    fn merge(&mut self, other: Self) {
        if other.id == self.id {
            self.votes = self.votes.saturating_add(other.votes);
        } else if self.votes >= other.votes {
            self.votes -= other.votes;
        } else {
            *self = Self { id: other.id, votes: other.votes - self.votes };
        }
    }

    /// Returns the id that probably has the majority of `requests`. Returns `None` if its remaining votes are less than
    /// a quarter of `requests`, because there may then be no majority.
    fn majority(self, requests: u64) -> Option<u32> {
        // `votes` also saturates at `u32::MAX`.
        let requests = requests.min(u32::MAX.into());
        (self.votes > 0 && u64::from(self.votes) * 4 >= requests).then_some(self.id)
    }
}

/// The counted work of a prefix, a client or a user. The votes find the client, the prefix and the user of most of its
/// requests, so that a report can show, for example, which client causes the load of a prefix.
#[derive(Clone, Debug, Default)]
pub(crate) struct Figures {
    counters: Counters,
    client: Vote,
    prefix: Vote,
    user: Vote,
}

impl Figures {
    /// Returns the figures of requests that all have these ids.
    pub(crate) fn new(counters: Counters, ids: Ids) -> Self {
        let votes = u32::try_from(counters.requests()).unwrap_or(u32::MAX);
        // Requests without a client or user have the id 0, whose votes count like those of any other id.
        let vote = |id| Vote { id, votes };
        Self { counters, client: vote(ids.client), prefix: vote(ids.prefix), user: vote(ids.user) }
    }

    /// Adds the work of a request to the figures of its prefix. Does not vote for the prefix, because all requests in
    /// these figures have the same one.
    #[inline(always)]
    #[allow(clippy::inline_always, reason = "the counters must be constants of the caller")]
    pub(crate) fn count_in_prefix<const N: usize>(&mut self, work: Work<N>, ids: Ids) {
        self.counters.add(work);
        let votes = votes(work);
        self.client.merge(Vote { id: ids.client, votes });
        self.user.merge(Vote { id: ids.user, votes });
    }

    /// Adds the work of a request to the figures of its sender, which is the pair of its client and its user. Votes
    /// only for the prefix. The caller sets the client and the user later, with [`Figures::set_sender`].
    #[inline(always)]
    #[allow(clippy::inline_always, reason = "the counters must be constants of the caller")]
    pub(crate) fn count_for_sender<const N: usize>(&mut self, work: Work<N>, prefix: u32) {
        self.counters.add(work);
        self.prefix.merge(Vote { id: prefix, votes: votes(work) });
    }

    /// Sets the client and the user of all requests.
    pub(crate) fn set_sender(&mut self, client: u32, user: u32) {
        let votes = u32::try_from(self.counters.requests()).unwrap_or(u32::MAX);
        self.client = Vote { id: client, votes };
        self.user = Vote { id: user, votes };
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.counters.merge(&other.counters);
        self.client.merge(other.client);
        self.prefix.merge(other.prefix);
        self.user.merge(other.user);
    }

    /// Returns the estimated cost of the counted work. The unit is a put of a small value.
    #[allow(clippy::cast_precision_loss, reason = "the load is an estimate")]
    pub(crate) fn load(&self) -> f64 {
        self.counters.0.iter().zip(LOADS).map(|(count, load)| *count as f64 * load).sum()
    }

    pub(crate) fn written_bytes(&self) -> u64 {
        self.counters.get(Counter::WrittenBytes)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.counters.0.iter().all(|count| *count == 0)
    }

    /// Returns the ids that probably have the majority of the requests. An id is 0 if its vote has no clear winner.
    pub(crate) fn majorities(&self) -> Ids {
        let requests = self.counters.requests();
        let majority = |vote: Vote| vote.majority(requests).unwrap_or_default();
        Ids {
            client: majority(self.client),
            prefix: majority(self.prefix),
            user: majority(self.user),
        }
    }

    /// Returns these figures as a protobuf message. Its `client`, `prefix` and `user` are empty.
    pub(crate) fn message(&self) -> Activity {
        let get = |counter| i64::try_from(self.counters.get(counter)).unwrap_or(i64::MAX);
        Activity {
            load: self.load(),
            reads: get(Counter::Reads),
            writes: get(Counter::Writes),
            deletes: get(Counter::Deletes),
            read_bytes: get(Counter::ReadBytes),
            written_bytes: get(Counter::WrittenBytes),
            watches: get(Counter::Watches),
            events: get(Counter::Events),
            event_bytes: get(Counter::EventBytes),
            slow_requests: get(Counter::SlowRequests),
            ..Activity::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_wins_only_if_its_remaining_votes_are_at_least_a_quarter_of_the_requests() {
        let mut vote = Vote::default();
        assert_eq!(vote.majority(0), None);
        for (id, votes) in [(1, 1), (2, 1), (3, 1), (2, 2), (4, 1), (2, 4), (0, 1)] {
            vote.merge(Vote { id, votes });
        }
        // The id 2 has 7 of the 11 requests, and 3 of its votes remain.
        assert_eq!(vote.majority(11), Some(2));
        assert_eq!(vote.majority(100), None, "3 votes are less than a quarter of 100");
    }

    #[test]
    fn the_majority_is_found_for_counts_above_32_bits() {
        let mut counters = Counters::default();
        counters.add([(Counter::Writes, 1 << 40)]);
        let ids = Ids { client: 7, ..Ids::default() };
        assert_eq!(Figures::new(counters, ids).majorities().client, 7);
    }

    #[test]
    fn load_is_measured_in_units_of_a_small_put() {
        let load = |work: [(Counter, u64); 2]| {
            let mut counters = Counters::default();
            counters.add(work);
            Figures::new(counters, Ids::default()).load()
        };
        let put = load([(Counter::Writes, 1), (Counter::WrittenBytes, 300)]);
        assert!((1.0..1.1).contains(&put), "{put}");
        let list = load([(Counter::ReadKeys, 10_000), (Counter::ReadBytes, 10 << 20)]);
        assert!((500.0..1000.0).contains(&list), "{list}");
    }
}
