//! Members with a history have the content that the model expects, and so do their mirrors, proxies and clients.
//!
//! `QUORATE_SEED=7` replaces the seeds of all histories. `QUORATE_SEEDS=0..100` runs a range of seeds in
//! `copies_have_the_complete_history`, with all programs.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

mod clients;
mod logins;
mod mirrors;
mod proxies;

use history::{Event, HistoryBuilder, Member};
use process::{Program, subject};
use quorate_history as history;

const EVENTS: [Event; 15] = [
    Event::Recreation,
    Event::Compaction,
    Event::Revocation,
    Event::UserChanges,
    Event::Alarm,
    Event::Defragmentation,
    Event::Removal,
    Event::Kill,
    Event::Replacement,
    Event::ShortenedLog,
    Event::Restore,
    Event::TemporaryAuthentication,
    Event::Expiry,
    Event::PermanentAuthentication,
    Event::Restart,
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_event_matches_the_model() {
    let mut member = Member::start(&subject(), 1).await;
    for event in EVENTS {
        println!("{event:?}");
        member.perform(event).await;
        member.verify().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_have_the_complete_history() {
    let (seeds, etcds) = match std::env::var("QUORATE_SEEDS") {
        Ok(range) => {
            let (from, to) = range.split_once("..").expect("QUORATE_SEEDS is a range, as in 0..9");
            let [from, to] =
                [from, to].map(|seed| seed.parse().expect("QUORATE_SEEDS has two numbers"));
            (from..to, &["3.7.5", "3.6.17", "3.5.1"][..])
        }
        Err(_) => (1..2, &["3.7.5"][..]),
    };
    for seed in seeds {
        let etcds = etcds.iter().copied().filter_map(Program::etcd);
        for program in std::iter::once(subject()).chain(etcds) {
            let builder = HistoryBuilder::new(&program, seed);
            builder.start().await.verify().await;
            if !program.is_quorate() {
                builder.start_as(&subject()).await.verify().await;
            }
        }
    }
}

/// The removal of the other member is committed, but the log of a killed member may not contain this commit index.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_killed_after_the_removal_of_another_one_continues_alone() {
    let mut member = Member::start(&subject(), 2).await;
    for _ in 0..5 {
        let (other, id) = member.add_member(&subject()).await;
        member.remove_member(id).await;
        drop(other);
        member.perform(Event::Kill).await;
        member.verify().await;
    }
}

/// An old etcd ignores a change that follows another one too closely. That must not end a history.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn membership_changes_can_follow_each_other() {
    let Some(etcd) = Program::etcd("3.5.1") else { return };
    let mut member = Member::start(&etcd, 3).await;
    for _ in 0..300 {
        member.perform(Event::Removal).await;
    }
    member.verify().await;
}
