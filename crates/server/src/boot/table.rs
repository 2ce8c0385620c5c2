//! [`next_step`]: the table that decides each step of a start. It has no I/O.
//!
//! Invariants, which the tests check for all combinations:
//! - an ignored `--force-new-cluster` changes no step;
//! - a member with peers that has lost a vote or an entry votes with its id again only if that flag takes effect;
//! - nothing is repaired with `--repair=off`, or while the log may only be in another place.
//!
//! # The steps of a start
//!
//! `next_step` is a pure function of the flags, the facts on the disk, and the
//! peers' last reply. One loop carries out its step and refreshes the facts, until the member runs, waits or refuses. The
//! simulator runs the same loop. `server/src/data_dir` has the names of the files (`docs/formats/directory.md`), and the
//! operations that replace them.
//!
//! - The *state* is `--initial-cluster-state`. `--repair` is `all` (the default), `keep-id` or `off`.
//! - `--force-new-cluster` is *ignored* if the last start that opened the member had it too, or if the file `history`, which records
//!   that, is damaged. The member then behaves as without the flag. In all other cases, the flag is *effective*.
//! - A read that fails is repeated for a minute, and is damage only after that. A last write that a power failure has torn is no
//!   damage. Neither are files of another store in `store/`, which get the suffix `.foreign`.
//! - Damage that an earlier process has saved counts too. It is dropped if it is in the store, and all of the store can
//!   be read now.
//!
//! In each table, the first matching row applies. Before any damage is known:
//!
//! | the directory has | condition | step |
//! |---|---|---|
//! | a new id that the member has not used yet | | `NewId` completes the change, then `Join` |
//! | nothing | the state is `new` | `Found` creates the cluster. It refuses if a peer replies that this member has run before or was added under another id, or if it lists only itself and a peer opens a raft stream to it. It waits beside a backup, unless a peer already has this cluster |
//! | nothing | `existing` | `Join`, with the entry that an operator has added |
//! | nothing | `auto` | `Search`. If a cluster replies, its leader adds a learner with a new id, in place of an earlier one at this URL; the member does `Join`, and promotes itself. If all listed members reply that they are empty, `Found`, with the data of `--initial-snapshot`, unless the backup has more, or cannot be listed. Otherwise `Wait` |
//! | data, but no log | `existing` | `Refuse` |
//! | data, but no log | `new` or `auto` | `Import` creates a log for an only member, or with the effective flag. An only member with `--wal-dir` needs the flag. For any other member, this is damage |
//! | a log | the flag is effective | `Force` removes the other members. It refuses if one of them proves a quorum |
//! | a log | | `Open`. It also converts a database of etcd, and continues an only member whose intact log ends before its store, unless that log is in `--wal-dir`, or is from an earlier copy of the directory. It refuses an old log beside restored data, and a first import without enough space or with v2 keys in use |
//!
//! After damage, the member refuses with `--repair=off`. Unless the state is `auto`, it also refuses if its log is missing, or is in
//! `--wal-dir` and ends before the store, because that can be a wrong mount. Otherwise, `Examine` reads all that is readable. The member
//! is *alone* if nothing names another member, or if the flag is effective. Its log is *sufficient* if neither the log itself, the store
//! nor `history` shows a lost vote or lost last entries. For a member that is alone, a log with a cut end is sufficient too.
//!
//! | the examination shows | step |
//! |---|---|
//! | files that may be another member's | `Refuse` |
//! | a sufficient log, and an intact store | `RestartLog`: a new log starts at the store, with the readable later entries |
//! | a sufficient log that reaches back to the damage in the store | `RewindStore`: the log is applied again |
//! | the member is alone | `Refuse` |
//! | a sufficient log, unless all running peers are etcd | `FetchStore` from any one peer. The id stays |
//! | `--repair=keep-id` | `Refuse` |
//! | anything else | `NewId`: the leader replaces the id, after it has reached this very process at the member's URL. The member then sets its data aside, and does `Join` |
//!
//! `FetchStore` needs one peer, and `NewId` a quorum. Until then, the member does `Wait`, and changes nothing. It finds peers in its
//! files, in its flags, and among the members that connect to it. In two cases, `Postpone` opens the member where the second table would
//! wait or refuse. Either its store only lacks some records. Or a peer has proved that its disk is an old copy, and the peers have no
//! quorum without its log; the guard then keeps it from voting.

use crate::config::RepairMode;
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
