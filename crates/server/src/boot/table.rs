//! [`next_step`]: the table that decides each step of a start. It has no I/O. `ARCHITECTURE.md` shows it in words.
//!
//! Invariants, which the tests check for all combinations:
//! - an ignored `--force-new-cluster` changes no step;
//! - a member with peers that has lost a vote or an entry votes with its id again only if that flag takes effect;
//! - nothing is repaired with `--repair=off`, or while the log may only be in another place.

use crate::RepairMode;
use crate::membership::intent::{FirstStart, Intent};

/// The knowledge about a data directory. A start first lists names. It examines the files only after it has found damage,
/// so an intact directory is read once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DiskFacts {
    pub log: Log,
    pub store: Store,
    pub history: History,
    pub plan: Plan,
    /// Whether the examination has shown that no other member can have data.
    pub is_alone: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Log {
    Missing,
    Unread,
    /// It is intact, but ends before the store.
    Short,
    /// Examined: it has the member's last vote and its last entries. Earlier parts can be damaged.
    Complete,
    /// Examined: its end is damaged or missing.
    Cut,
    /// Examined: it is known to lack something that exists elsewhere, or behind a read error.
    Lost,
    /// Examined: a peer remembers a later one.
    OldCopy,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Store {
    /// The directory has no data of any member.
    Missing,
    Unread,
    /// A step has failed because of damage in the store or the log.
    Suspect,
    /// Examined: it opens, and has everything that the log lacks.
    Intact,
    /// Examined: it is damaged, and the log may restore it.
    Damaged,
    /// Examined: it opens, but neither the log nor a peer had some of its records.
    BadRecords,
    /// Examined: it is damaged, and the log cannot restore it.
    Unusable,
    /// Examined: a majority has other data.
    Diverged,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum History {
    Missing,
    Damaged,
    Intact,
    /// Examined: the files do not prove to which member they belong.
    Foreign,
}

/// The work that an earlier process has left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Plan {
    None,
    /// It has found damage with which the member can run.
    ShouldRepair,
    /// It has found that the member must not run on this data.
    MustRepair,
    /// The cluster has given the member a new id, with which it has not started yet.
    Admitted,
}

/// The result of the last step that involved other members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Peers {
    Unasked,
    /// All initial members have agreed to found the cluster.
    WillFound,
    /// The cluster has an unused id for this member.
    HaveAdmitted,
    /// They run, but cannot send a store, as with etcd.
    NoStore,
    NoQuorum,
    /// Another obstacle, which can end without an operator.
    NotYet,
    /// An obstacle that needs an operator.
    Refuse,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Start as an initial member, unless a peer knows that this member has run before.
    Found,
    /// Start without data, with the id that the cluster has for this member.
    Join,
    /// Request the state of the other members, and request admission if they have a cluster.
    Search,
    /// Create a log for a store or a database of etcd, if no other member can have more.
    Import,
    Open,
    /// Open, and remove the other members, unless they have a quorum.
    Force,
    /// Read all that is readable, and record the finding.
    Examine,
    RestartLog,
    RewindStore,
    FetchStore,
    NewId,
    /// Open in spite of the saved finding. The running member takes it up again.
    Postpone,
    /// Change nothing, and ask the peers again later.
    Wait,
    Refuse(Cause),
}

/// The reason for a refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// A member that joins has the data of an earlier one.
    OldData,
    Damage,
    /// Only a new id would help, and `--repair` does not permit one.
    RepairFlag,
    Peers,
}

pub(super) fn next_step(intent: Intent, disk: DiskFacts, peers: Peers) -> Step {
    match disk.log {
        _ if disk.plan == Plan::Admitted => match peers {
            Peers::Unasked => Step::NewId,
            Peers::HaveAdmitted => Step::Join,
            Peers::Refuse => Step::Refuse(Cause::Peers),
            _ => Step::Wait,
        },
        _ if disk.history == History::Foreign => Step::Refuse(Cause::Damage),
        Log::Missing | Log::Unread | Log::Short => before_examination(intent, disk, peers),
        Log::Complete | Log::Cut | Log::Lost | Log::OldCopy => {
            after_examination(intent, disk, peers)
        }
    }
}

fn before_examination(intent: Intent, disk: DiskFacts, peers: Peers) -> Step {
    let step = match (disk.log, disk.store, intent.first_start) {
        (Log::Missing, Store::Missing, FirstStart::Found) => Step::Found,
        (Log::Missing, Store::Missing, FirstStart::Join) => Step::Join,
        (Log::Missing, Store::Missing, FirstStart::Search) => match peers {
            Peers::Unasked => Step::Search,
            Peers::WillFound => Step::Found,
            Peers::HaveAdmitted => Step::Join,
            _ => Step::Wait,
        },
        (Log::Missing, _, FirstStart::Join) => Step::Refuse(Cause::OldData),
        (Log::Missing, ..) => Step::Import,
        _ if intent.is_forced() => Step::Force,
        _ => Step::Open,
    };
    let has_finding = disk.plan == Plan::MustRepair
        || (disk.plan == Plan::ShouldRepair && intent.repair != RepairMode::Off);
    let is_damaged = disk.store == Store::Suspect
        || (has_finding && matches!(step, Step::Found | Step::Import | Step::Open));
    // A missing log may be a wrong mount, and a short one a wrong --wal-dir.
    let may_be_elsewhere =
        disk.log == Log::Missing || (disk.log == Log::Short && intent.has_wal_dir);
    if !is_damaged {
        step
    } else if intent.repair == RepairMode::Off || (may_be_elsewhere && !intent.rejoins) {
        Step::Refuse(Cause::Damage)
    } else {
        Step::Examine
    }
}

fn after_examination(intent: Intent, disk: DiskFacts, peers: Peers) -> Step {
    let is_alone = disk.is_alone || intent.is_forced();
    let keeps_id = disk.log == Log::Complete || (disk.log == Log::Cut && is_alone);
    let step = match (disk.store, peers) {
        (Store::Intact, _) if keeps_id => return Step::RestartLog,
        (Store::Damaged, _) if keeps_id => return Step::RewindStore,
        _ if is_alone => Step::Refuse(Cause::Damage),
        (_, Peers::Unasked) if keeps_id => return Step::FetchStore,
        (_, Peers::Unasked | Peers::NoStore) if intent.repair == RepairMode::All => {
            return Step::NewId;
        }
        (_, Peers::Unasked | Peers::NoStore) => Step::Refuse(Cause::RepairFlag),
        (_, Peers::Refuse) => Step::Refuse(Cause::Peers),
        _ => Step::Wait,
    };
    // The others may need the log of an old copy for a quorum. Its guard keeps it from voting until that is safe.
    let is_needed = disk.log == Log::OldCopy && peers == Peers::NoQuorum;
    if is_needed || (keeps_id && disk.store == Store::BadRecords) { Step::Postpone } else { step }
}

#[cfg(test)]
mod tests;
