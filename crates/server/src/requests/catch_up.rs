//! The wait of a restarted member for the writes that it has missed.
//!
//! Its responses have the present term as soon as it hears the leader. Clients such as Patroni use serializable reads, and
//! recognize old data only by the term. A backup job cannot recognize it at all. So a member must catch up before it serves.

use crate::requests::propose::{result_of, waiter};
use crate::shared::Shared;

/// Waits until this member has applied all writes that were acknowledged before the call, which needs a leader.
pub(crate) async fn catch_up(shared: &Shared) {
    let mut lead = shared.raft.lead.subscribe();
    loop {
        // The sender lives as long as the member.
        drop(lead.wait_for(|lead| *lead != raft::NONE).await);
        // A read that has waited long, as for a snapshot, says nothing about the writes in that time.
        let (due, (waiter, read)) = (shared.now() + shared.config.election_timeout(), waiter());
        shared.submit_linearizable_read(waiter);
        let is_current = tokio::select! {
            biased;
            read = result_of(read) => read.is_ok() && shared.now() <= due,
            _ = lead.wait_for(|lead| *lead == raft::NONE) => false,
        };
        if is_current {
            return;
        }
        // A full queue rejects the read at once.
        shared.sleep_until(shared.now() + shared.config.raft.heartbeat_interval).await;
    }
}

#[cfg(test)]
mod tests {
    use crate::config::Config;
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
