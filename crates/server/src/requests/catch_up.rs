//! The wait of a restarted member for the writes that it has missed.
//!
//! Its responses have the present term as soon as it hears the leader. Clients such as Patroni use serializable reads, and
//! recognize old data only by the term. So a member that hears a leader must catch up before it serves. A member that
//! finds no leader serves its own data, and marks it as outdated until it has caught up.

use crate::Server;
use crate::requests::propose::{result_of, waiter};
use crate::shared::{Phase, Shared};

/// A member serves its own data after this many election timeouts without a leader. An election takes up to two.
const LEADERLESS_TIMEOUTS: u32 = 3;

/// Waits until this member has applied all writes that were acknowledged before the call. Returns false if it finds no
/// leader.
pub(crate) async fn catch_up(shared: &Shared) -> bool {
    let mut lead = shared.raft.lead.subscribe();
    loop {
        let deadline = shared.now() + LEADERLESS_TIMEOUTS * shared.config.election_timeout();
        tokio::select! {
            biased;
            // The sender lives as long as the member.
            _ = lead.wait_for(|lead| *lead != raft::NONE) => {}
            () = shared.sleep_until(deadline) => return false,
        }
        // A read that has waited long, as for a snapshot, says nothing about the writes in that time.
        let (due, (waiter, read)) = (shared.now() + shared.config.election_timeout(), waiter());
        shared.submit_linearizable_read(waiter);
        let is_current = tokio::select! {
            biased;
            read = result_of(read) => read.is_ok() && shared.now() <= due,
            _ = lead.wait_for(|lead| *lead == raft::NONE) => false,
        };
        if is_current {
            return true;
        }
        // A full queue rejects the read at once.
        shared.sleep_until(shared.now() + shared.config.heartbeat_interval).await;
    }
}

/// The task that ends [`Phase::StartedAlone`].
pub(crate) async fn catch_up_later(server: Server) {
    let shared = &server.shared;
    shared.raft.wait_until(|| shared.raft.is_in(Phase::StartedAlone)).await;
    tokio::select! {
        true = server.ready() => {}
        () = async { while !catch_up(shared).await {} } => {}
    }
    // A read of the old state gets its header only at its end.
    tokio::time::sleep(shared.config.heartbeat_interval).await;
    shared.raft.enter(Phase::CaughtUp);
}

#[cfg(test)]
mod tests {
    use crate::Config;
    use crate::simulated::Stage;
    use crate::simulated::testing::SingleMember;
    use std::sync::atomic::Ordering;
    use std::time::Duration;

    #[test]
    fn a_slow_read_is_repeated() {
        let mut single = SingleMember::start(Config::default());
        single.member.shared().raft.has_local_reads.store(false, Ordering::Release);
        let serves = single.member.catch_up();
        single.run(Stage::Renewals);
        single.advance_clock(Duration::from_secs(4));
        single.settle();
        single.run(Stage::Renewals);
        assert!(serves.try_recv().is_err());
        single.advance_clock(Duration::from_secs(1));
        single.run(Stage::Renewals);
        single.settle();
        single.run(Stage::Renewals);
        assert!(serves.try_recv().is_ok());
    }
}
