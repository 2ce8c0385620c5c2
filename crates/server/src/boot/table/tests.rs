//! Checks the invariants of the table for every combination of its inputs.

use super::*;
use crate::membership::intent::Force;

/// Lists all variants. It does not compile if one is missing.
macro_rules! all {
    ($kind:ident: $($variant:ident)+) => {{
        let _ = |value: $kind| match value { $($kind::$variant)|+ => () };
        [$($kind::$variant),+]
    }};
}

fn intents() -> Vec<Intent> {
    let mut intents = Vec::new();
    for force in all!(Force: No Ignored Effective) {
        for first_start in all!(FirstStart: Found Join Search) {
            for repair in all!(RepairMode: All KeepId Off) {
                let intent = |bits: u8| Intent {
                    stays_removed: false,
                    force,
                    first_start,
                    repair,
                    rejoins: bits & 1 > 0,
                    has_wal_dir: bits & 2 > 0,
                };
                intents.extend((0..4).map(intent));
            }
        }
    }
    intents
}

fn disks() -> Vec<DiskFacts> {
    let mut disks = Vec::new();
    for log in all!(Log: Missing Unread Short Complete Cut Lost OldCopy) {
        for store in all!(Store: Missing Unread Suspect Intact Damaged BadRecords Unusable Diverged)
        {
            for history in all!(History: Missing Damaged Intact Foreign) {
                for plan in all!(Plan: None ShouldRepair MustRepair Admitted) {
                    disks.extend([false, true].map(|is_alone| DiskFacts {
                        log,
                        store,
                        history,
                        plan,
                        is_alone,
                    }));
                }
            }
        }
    }
    disks
}

fn always(holds: impl Fn(Intent, DiskFacts, Peers, Step) -> bool) {
    let disks = disks();
    for intent in intents() {
        for &disk in &disks {
            for peers in all!(Peers: Unasked WillFound HaveAdmitted NoStore NoQuorum NotYet Refuse)
            {
                let step = next_step(intent, disk, peers);
                assert!(
                    holds(intent, disk, peers, step),
                    "{step:?} for {intent:?}, {disk:?}, {peers:?}"
                );
            }
        }
    }
}

#[test]
fn an_ignored_force_flag_changes_no_step() {
    always(|intent, disk, peers, step| {
        intent.force != Force::Ignored
            || step == next_step(Intent { force: Force::No, ..intent }, disk, peers)
    });
}

#[test]
fn only_an_effective_force_flag_lets_a_member_with_peers_keep_its_id_after_a_lost_promise() {
    always(|intent, disk, peers, step| {
        let has_lost_promise =
            matches!(disk.log, Log::Cut | Log::Lost | Log::OldCopy) && !disk.is_alone;
        let is_safe = match step {
            Step::NewId | Step::Wait | Step::Refuse(_) => true,
            Step::Join => disk.plan == Plan::Admitted,
            // The record of such a member keeps it from voting.
            Step::Postpone => disk.log == Log::OldCopy && peers == Peers::NoQuorum,
            _ => false,
        };
        is_safe || !has_lost_promise || (intent.is_forced() && disk.log == Log::Cut)
    });
}

#[test]
fn a_cluster_is_founded_only_without_data() {
    always(|intent, disk, peers, step| {
        let is_wanted = intent.first_start == FirstStart::Found
            || (intent.first_start == FirstStart::Search && peers == Peers::WillFound);
        step != Step::Found
            || (is_wanted && (disk.log, disk.store) == (Log::Missing, Store::Missing))
    });
}

#[test]
fn a_repair_needs_an_examination_and_that_needs_permission() {
    always(|intent, disk, _, step| {
        let is_examined = !matches!(disk.log, Log::Missing | Log::Unread | Log::Short)
            && disk.history != History::Foreign;
        match step {
            Step::Examine => {
                intent.repair != RepairMode::Off && (disk.log != Log::Missing || intent.rejoins)
            }
            Step::RestartLog | Step::RewindStore | Step::FetchStore => is_examined,
            Step::NewId => {
                disk.plan == Plan::Admitted || (is_examined && intent.repair == RepairMode::All)
            }
            _ => true,
        }
    });
}

#[test]
fn a_member_waits_only_after_it_has_asked_its_peers() {
    always(|_, _, peers, step| step != Step::Wait || peers != Peers::Unasked);
}
