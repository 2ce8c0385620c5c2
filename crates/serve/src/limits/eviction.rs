//! Selects the connections that a full port closes. `permits.rs` observes and closes them.
//!
//! The *holder* of a connection is the identity of its client (`overload/account.rs`). Only the largest holder loses
//! connections, and normally only idle ones.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::Duration;

/// The time without a call after which a connection is idle. It also protects new connections during their handshakes.
const IDLE_TIME: Duration = Duration::from_millis(500);

/// The time for which a new connection waits for an idle one, before the port closes connections that are in use.
pub(super) const IDLE_WAIT: Duration = Duration::from_secs(1);

/// The part of a holder's connections that closes at once: an eighth. A client that ignores a GOAWAY keeps its connection
/// for two seconds, so closing single ones could not keep up with a leak.
const BATCH_DIVISOR: usize = 8;
const BATCH_MAX: usize = 1000;

/// The part of the port that a holder can always keep in use: a quarter.
const KEPT_DIVISOR: usize = 4;

/// An open connection.
#[derive(Debug, Clone, Copy)]
pub(super) struct Observed {
    pub holder: u64,
    pub age: Duration,
    /// Zero while a call is in progress.
    pub unused_for: Duration,
    pub is_closing: bool,
}

/// The connection that waits for a permit.
#[derive(Debug, Clone, Copy)]
pub(super) struct Newcomer {
    /// Its address, because nothing else is known before the handshake.
    pub holder: u64,
    pub waited: Duration,
}

/// Returns the indexes of the connections to close.
pub(super) fn select(connections: &[Observed], newcomer: Newcomer) -> Vec<usize> {
    let mut sizes = HashMap::<u64, usize>::new();
    for connection in connections {
        *sizes.entry(connection.holder).or_default() += 1;
    }
    let Some((holder, size)) = sizes.into_iter().max_by_key(|(_, size)| *size) else {
        return Vec::new();
    };

    let closing = connections.iter().filter(|connection| connection.is_closing).count();
    let batch = (size / BATCH_DIVISOR).clamp(1, BATCH_MAX).saturating_sub(closing);
    let is_candidate = |index: &usize| {
        let connection = &connections[*index];
        connection.holder == holder && !connection.is_closing
    };
    let mut selected = Vec::from_iter((0..connections.len()).filter(is_candidate));

    // Among connections in use, the oldest ones stay: a leak comes later than the connections that a program needs.
    selected
        .sort_by_key(|index| (Reverse(connections[*index].unused_for), connections[*index].age));
    let idle = selected.partition_point(|index| connections[*index].unused_for >= IDLE_TIME);

    // A holder would gain nothing if its new connections replaced those in use. They wait, as in etcd.
    let may_interrupt = idle == 0 && newcomer.waited >= IDLE_WAIT && newcomer.holder != holder;
    let kept = (connections.len() / KEPT_DIVISOR).max(1);
    let closable = if may_interrupt { selected.len().saturating_sub(kept) } else { idle };
    selected.truncate(closable.min(batch));
    selected
}

#[cfg(test)]
mod tests {
    use super::*;

    const OTHER: Newcomer = Newcomer { holder: 99, waited: IDLE_WAIT };

    /// Returns connections that are in use, the oldest first.
    fn in_use(holders: &[(u64, usize)]) -> Vec<Observed> {
        let all = holders.iter().flat_map(|(holder, count)| vec![*holder; *count]);
        let observed = |(holder, seconds): (u64, u64)| Observed {
            holder,
            age: Duration::from_secs(1000 - seconds),
            unused_for: Duration::ZERO,
            is_closing: false,
        };
        all.zip(0..).map(observed).collect()
    }

    #[test]
    fn the_largest_holder_loses_its_longest_idle_connections() {
        let mut connections = in_use(&[(1, 4), (2, 16)]);
        for (index, seconds) in [(0, 9), (5, 1), (6, 3), (7, 2)] {
            connections[index].unused_for = Duration::from_secs(seconds);
        }
        assert_eq!(select(&connections, Newcomer { holder: 2, waited: Duration::ZERO }), [6, 7]);

        connections[6].is_closing = true;
        assert_eq!(select(&connections, OTHER), [7]);
    }

    #[test]
    fn connections_in_use_are_closed_only_for_another_holder_that_has_waited() {
        let connections = in_use(&[(1, 16)]);
        assert_eq!(select(&connections, OTHER), [15, 14]);
        assert!(select(&connections, Newcomer { holder: 1, ..OTHER }).is_empty());
        assert!(select(&connections, Newcomer { waited: Duration::ZERO, ..OTHER }).is_empty());
    }

    #[test]
    fn a_quarter_of_the_port_stays_in_use() {
        assert!(select(&in_use(&[(1, 4), (2, 4), (3, 4), (4, 4)]), OTHER).is_empty());
        assert_eq!(select(&in_use(&[(1, 5), (2, 4), (3, 4), (4, 3)]), OTHER), [4]);
    }
}
