//! Start of a member whose log ends before its store: the log was lost, or replaced by an older copy.
//!
//! The store is written after the log, and never gets ahead of it. So a log that ends earlier lacks entries that this
//! member has acknowledged, and perhaps votes.
//! - If the cluster has other members, this member must not continue: it could help to elect a leader that lacks
//!   committed entries. It needs a new id (`repair/new_id.rs`). With `--force-new-cluster`, it continues
//!   without the others.
//! - If it is the only member, no other copy has more than its store, which lacks at most the last writes before the
//!   member stopped. The log continues from a snapshot of the store, as after a snapshot from a leader.
//!   `short_log.rs` has the exceptions.

use super::etcd_directory;
use crate::config::Config;
use crate::data_dir::Dirs;
use crate::data_dir::log::{self, SKIPPED_TERMS, StoreState, Tail, only_member};
use crate::error::Fatal;
use crate::membership::intent::{FirstStart, Intent};
use crate::membership::peer_urls::is_same_text;
use apply::{Floor, StateMachine};
use member::{Cluster, Member};
use raftpb::HardState;
use raftpb::wal::Metadata;
use std::path::Path;

/// Continues a log that ends at entry `log_end` from the store. The caller checks that no other member can have more.
pub(super) fn continue_log(
    dirs: &Dirs,
    machine: &StateMachine,
    metadata: Metadata,
    (log_end, state): (u64, HardState),
    floor: Floor,
) -> Result<(), Fatal> {
    // Manual (recovery): A single member continues from its store. Its last acknowledged writes may be lost.
    // Remedy: Check that the disk does not ignore syncs, and that `--unsafe-no-fsync` is not set.
    tracing::warn!(
        log_end,
        store_end = machine.consistent_index(),
        "the log lacks entries that the store has: continuing from the store; writes that were \
         acknowledged just before the member stopped may be lost"
    );
    log::restart(dirs, metadata, &StoreState::of(machine), Tail { state, ..Tail::default() }, floor)
}

/// Rejects a log that was put back after the store had continued without it. `log_term` is the term of the log's
/// entry at the store's last applied index. A store that has continued without this log has a term that is at least
/// [`SKIPPED_TERMS`] higher.
pub(crate) fn check_same_history(
    dirs: &Dirs,
    machine: &StateMachine,
    log_term: u64,
) -> Result<(), Fatal> {
    if machine.term() < log_term + SKIPPED_TERMS {
        return Ok(());
    }
    let (log, store) = (dirs.wal.display(), dirs.store.display());
    let reason = format!(
        "the store in {store} has continued without the log in {log}, and both have entries that the other \
         lacks. To keep what was written since then, start with the --wal-dir of the last start. To return \
         to this log instead, move {store} away, and start the member once with --force-new-cluster"
    );
    Err(Fatal::Refused { field: "wal-dir", reason })
}

/// Like [`check_same_history`], for a log that ends before the store. The store has continued from its newest snapshot
/// with a term of that log, so the log's later entries exist nowhere else.
pub(super) fn check_nothing_is_dropped(
    dirs: &Dirs,
    machine: &StateMachine,
    log_end: u64,
    log_term: u64,
) -> Result<(), Fatal> {
    match dirs.snapshotter().load_until_term(log_term) {
        Ok(fork) if fork.index() < log_end => check_same_history(dirs, machine, log_term),
        _ => Ok(()),
    }
}

/// Rejects the store of an earlier member beside a log and a database that a restore has written at `restored_at`.
pub(super) fn check_not_restored(dirs: &Dirs, restored_at: u64) -> Result<(), Fatal> {
    let database = etcd_directory::database_with_data(dirs).ok().flatten();
    if restored_at == 0 || database.is_none_or(|database| database.index != restored_at) {
        return Ok(());
    }
    let reason = format!(
        "a restored directory was copied over the data of a member, whose store in {} has later entries. To serve \
         the restored keys, move {} away, and copy the restored directory again",
        dirs.store.display(),
        dirs.member.display()
    );
    Err(Fatal::Refused { field: "data-dir", reason })
}

/// Returns the member that may continue from this store without its log: the only one, or with `--force-new-cluster`
/// the one with the configured name.
///
/// The store does not record to which member it belongs. The only member that it lists can be a different one that
/// still runs, in two cases:
/// - This member was removed from the cluster.
/// - This member joined the cluster, and has not yet applied the entry that added it.
///
/// If either case is possible, the name or the peer URLs of the listed member must match the flags.
///
/// Compat: the database of etcd 3.5.1 lacks the names of members that were added. If such a member continues on another
/// machine with other URLs, the operator sets `--force-new-cluster` to declare that no other member runs.
pub(crate) fn member_to_continue(
    config: &Config,
    intent: Intent,
    cluster: &Cluster,
) -> Option<u64> {
    let has_name = |member: &Member| member.name == config.name;
    let may_have_joined = intent.first_start != FirstStart::Found && !intent.is_forced();
    let is_this_member = |member: &Member| {
        (cluster.removed().next().is_none() && !may_have_joined)
            || has_name(member)
            || is_same_text(&member.peer_urls, &config.advertise_peer_urls)
            || (intent.is_forced() && member.name.is_empty())
    };
    let only = only_member(cluster).filter(|id| cluster.member(*id).is_some_and(is_this_member));
    let named = cluster.members().filter(|member| intent.is_forced() && has_name(member));
    let named: Vec<u64> = named.map(|member| member.id).collect();
    only.or(if let [id] = named[..] { Some(id) } else { None })
}

/// Returns the error for a member that has no log, and whose flags do not match its data.
///
/// The data lists only one member. The flags specify another name and other peer URLs than that member has. The caller
/// checks this with [`member_to_continue`]. `data` is the path of the store or of etcd's database.
///
/// Returns `None` if the data lists several members, or only a learner.
pub(crate) fn other_member_error(dirs: &Dirs, data: &Path, cluster: &Cluster) -> Option<Fatal> {
    let only = cluster.member(only_member(cluster)?)?;
    let flags = if only.name.is_empty() {
        "--initial-advertise-peer-urls as before, or with --force-new-cluster"
    } else {
        "--name or --initial-advertise-peer-urls as before"
    };
    let reason = format!(
        "there is no log in {}. If it is in another directory, name it with --wal-dir. The only member in {} has the \
         name {:?} and the peer URLs {}, but the flags specify a different name and different URLs. If this is the \
         data of that member, start it with the same {flags}. If the member was removed from its cluster, move {} \
         away, and add the member again",
        dirs.wal.display(),
        data.display(),
        only.name,
        only.peer_urls.join(","),
        dirs.member.display()
    );
    Some(Fatal::Refused { field: "wal-dir", reason })
}

/// Fails if a member has lost its store, and its log has a gap. Only the store would show whether the gap is an
/// interrupted write, or has hidden acknowledged ones.
pub(crate) fn check_log_without_store(dirs: &Dirs) -> Result<(), Fatal> {
    if dirs.has_store() || !dirs.fs.exists(&dirs.history).map_err(Fatal::disk(&dirs.history))? {
        return Ok(());
    }
    if wal::internal::Remains::read(&*dirs.fs, &dirs.wal, None)?
        .gap
        .is_none_or(|gap| !gap.may_be_torn)
    {
        return Ok(());
    }
    let reason = "the store is missing, and the log has a gap".to_owned();
    Err(Fatal::Lost { path: dirs.store.clone(), reason })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::BootstrapConfig;
    use member::ValidChange;
    use std::sync::Arc;

    #[test]
    fn a_joining_member_does_not_take_the_id_of_the_only_stored_member() {
        let disk = Arc::new(vfs::MemFs::new());
        let opened = backend::open(disk, "/store".as_ref(), backend::Options::default());
        let (mut store, mut cluster) = (opened.expect("an empty disk").store, Cluster::default());
        let first = Member { id: 1, ..Member::new("a", vec!["http://h:1".to_owned()], "", None) };
        cluster.apply(&mut store, ValidChange::Add(first));
        for (name, new_cluster, auto_join, expected) in [
            ("b", false, false, None),
            ("b", true, true, None),
            ("a", false, false, Some(1)),
            // A member that has always been alone can have a new name.
            ("b", true, false, Some(1)),
        ] {
            let config = Config {
                name: name.to_owned(),
                bootstrap: BootstrapConfig { new_cluster, auto_join, ..<_>::default() },
                ..Config::default()
            };
            assert_eq!(
                member_to_continue(&config, Intent::new(&config, None, false), &cluster),
                expected,
                "{name} {new_cluster}"
            );
        }
    }
}
