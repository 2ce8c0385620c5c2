//! `--force-new-cluster`: a member whose cluster has permanently lost its quorum continues alone. It keeps all
//! entries that it knows to be committed, and the later ones up to the next membership change. Any of these may have been
//! acknowledged, because a log records the commit index late. One of two voters keeps its whole log.
//!
//! This module appends log entries that raise the revision and remove all other members, and marks these entries as
//! committed. The member applies them like other entries, so that the store, snapshots, backups and raft agree. The new
//! entries have a new term. They replace the entries that are not kept.
//!
//! This is not safe while other members run: they have the same cluster id, and may have acknowledged entries that this
//! member never received.
//!
//! Source: etcd `server/etcdserver/bootstrap.go: bootstrapWALFromSnapshot`.
//!
//! Compat: etcd drops all entries after the saved commit index, and uses their revisions again. Quorate also differs from
//! it for learners.
//! - If another member is a learner, Quorate removes it. etcd keeps it if a snapshot lists it.
//! - If this member is a learner, Quorate promotes it to a voter. etcd does not.

use crate::config::Config;
use crate::error::Fatal;
use apply::{Floor, HistoryEnd, StateMachine};
use bytes::Bytes;
use member::{format_id, promote_context};
use prost::Message as _;
use raftpb::{ConfChange, ConfChangeType, Entry, EntryType, HardState};
use std::collections::BTreeMap;
use tracing::{info, warn};
use wal::{Contents, Wal};

/// Makes `id` the only member, and raises the revision to `floor`. The caller must read the log again.
///
/// # Errors
/// [`Fatal::Refused`] if the member was removed from the cluster; errors of the log.
pub(crate) fn remove_others(
    config: &Config,
    machine: &StateMachine,
    wal: &mut Wal,
    contents: &Contents,
    id: u64,
    floor: Floor,
) -> Result<(), Fatal> {
    let hard_state = contents.hard_state;
    // Applied entries are committed, even if the saved commit index is lower.
    let commit = hard_state.commit().max(machine.consistent_index()).min(wal.last_index());
    let had_others = members_at(machine, &contents.entries, commit).len() > 1;
    let certain = advance_commit_while_in_every_quorum(machine, &contents.entries, commit, id);
    let commit = advance_commit_to_next_change(&contents.entries, certain);
    let members = members_at(machine, &contents.entries, commit);
    let Some(is_learner) = members.get(&id) else {
        let reason = format!(
            "--force-new-cluster: member {} was removed from its cluster and cannot form a new one: \
             start it on another member's data directory, or restore a backup",
            format_id(id)
        );
        return Err(Fatal::Refused { field: "force-new-cluster", reason });
    };
    // Promote the member first, because raft does not allow a configuration without a voter.
    let promotion =
        is_learner.then(|| change(ConfChangeType::ConfChangeAddNode, id, promote_context(id)));
    let others = members.keys().filter(|other| **other != id);
    let removals =
        others.map(|other| change(ConfChangeType::ConfChangeRemoveNode, *other, Bytes::new()));
    // A crash can keep entries, and lose the hard state with their term.
    let term = hard_state.term().max(contents.entries.last().map_or(0, Entry::term)) + 1;
    let end = |index: u64| contents.entries.partition_point(|entry| entry.index() <= index);
    let kept = &contents.entries[..end(commit)];
    // A member that has just continued without its log already has such an entry.
    let has_raise = kept.last().is_some_and(|last| {
        last.index() > machine.consistent_index()
            && apply::raise_in(last.data()).is_some_and(|raise| raise.members == [id])
    });
    let history_end = HistoryEnd::of(machine)
        .with_unapplied(&kept[end(machine.consistent_index().min(commit))..])
        .with_uncertain(&kept[end(certain)..]);
    let raise = (!has_raise)
        .then(|| apply::raise_after_loss(id, floor.raise(history_end), commit + 1, term));
    let changes = (commit + 1 + u64::from(raise.is_some())..)
        .zip(promotion.into_iter().chain(removals))
        .map(|(index, change)| Entry {
            r#type: Some(EntryType::EntryConfChange.into()),
            term: Some(term),
            index: Some(index),
            data: Some(change.encode_to_vec().into()),
        });
    let entries = Vec::from_iter(raise.into_iter().chain(changes));
    let dropped = wal.last_index() - commit;
    let removed: Vec<String> =
        members.keys().filter(|other| **other != id).map(|id| format_id(*id)).collect();
    if members.len() == 1 && !is_learner && !had_others {
        info!("--force-new-cluster: this is already the only member; remove the flag");
    } else {
        // Manual (recovery): The member continues without the others.
        // Remedy: Omit the flag from the next start on, and never start the others on their old data again.
        warn!(
            local_member_id = format_id(id),
            name = config.name,
            commit_index = commit,
            dropped_entries = dropped,
            removed_members = ?removed,
            "--force-new-cluster: continuing as the only member with the entries in its log. Writes that only \
             other members had are lost, and so are entries after a membership change that is not known to be committed; \
             never start those members again with their old data"
        );
    }
    let new_commit = Some(entries.last().map_or(commit, Entry::index));
    Ok(wal.save(&HardState { term: Some(term), vote: Some(id), commit: new_commit }, &entries)?)
}

/// Returns the last index to keep, which is at least `commit`. While `id` is one of at most two voters, no entry is
/// committed without it, and any entry of its log may have been acknowledged. So these entries are kept, up to and
/// including one that adds a third voter. They end before the removal of `id`, which would leave no member.
fn advance_commit_while_in_every_quorum(
    machine: &StateMachine,
    entries: &[Entry],
    mut commit: u64,
    id: u64,
) -> u64 {
    let is_in_every_quorum = |index| {
        let members = members_at(machine, entries, index);
        members.get(&id) == Some(&false)
            && members.values().filter(|is_learner| !**is_learner).count() <= 2
    };
    let changes = entries.iter().filter(|entry| entry.r#type() == EntryType::EntryConfChange);
    for index in changes.chain(entries.last()).map(Entry::index) {
        if index > commit && is_in_every_quorum(commit) {
            if !members_at(machine, entries, index).contains_key(&id) {
                return index - 1;
            }
            commit = index;
        }
    }
    commit
}

/// Returns the index before the first membership change after `commit`, or else the last index. An uncommitted change
/// could remove this member.
fn advance_commit_to_next_change(entries: &[Entry], commit: u64) -> u64 {
    let later = entries.iter().filter(|entry| entry.index() > commit);
    let kept = later.take_while(|entry| entry.r#type() == EntryType::EntryNormal);
    kept.last().map_or(commit, Entry::index)
}

/// Returns the members that the last entries of a log remove.
pub(crate) fn removed_members(changes: &[Entry], last_index: u64) -> Vec<u64> {
    let last = changes
        .iter()
        .rev()
        .zip((1..=last_index).rev())
        .take_while(|(entry, index)| entry.index() == *index);
    let changes = last.filter_map(|(entry, _)| ConfChange::decode(entry.data()).ok());
    changes
        .filter(|change| change.r#type() == ConfChangeType::ConfChangeRemoveNode)
        .map(|change| change.node_id())
        .collect()
}

/// Returns the members after all entries up to `commit` are applied, and whether each is a learner. This function does
/// not validate the changes, so the result can contain a member whose addition will be rejected when it is applied.
/// This is harmless: `remove_others` appends an entry that removes such a member, and that entry has no effect.
fn members_at(machine: &StateMachine, entries: &[Entry], commit: u64) -> BTreeMap<u64, bool> {
    let stored = machine.cluster().members().map(|member| (member.id, member.is_learner));
    let mut members: BTreeMap<u64, bool> = stored.collect();
    let unapplied = machine.consistent_index() + 1..=commit;
    for entry in entries.iter().filter(|entry| unapplied.contains(&entry.index())) {
        if entry.r#type() != EntryType::EntryConfChange {
            continue;
        }
        // An entry that cannot be decoded stops the member when it is applied.
        let Ok(change) = ConfChange::decode(entry.data()) else { continue };
        match change.r#type() {
            ConfChangeType::ConfChangeAddNode => _ = members.insert(change.node_id(), false),
            ConfChangeType::ConfChangeAddLearnerNode => {
                members.entry(change.node_id()).or_insert(true);
            }
            ConfChangeType::ConfChangeRemoveNode => _ = members.remove(&change.node_id()),
            ConfChangeType::ConfChangeUpdateNode => {}
        }
    }
    members
}

fn change(kind: ConfChangeType, id: u64, context: Bytes) -> ConfChange {
    let context = Some(context).filter(|context| !context.is_empty());
    ConfChange { id: None, r#type: Some(kind.into()), node_id: Some(id), context }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::BootstrapConfig;
    use crate::simulated::Change;
    use crate::simulated::testing::{SingleMember, put};
    use mvcc::{RangeQuery, Read as _};
    use std::path::Path;
    use std::sync::Arc;
    use testkit::Logs;
    use tracing::Level;
    use vfs::{Fs, MemFs};

    #[test]
    fn only_committed_changes_of_members_count() {
        use ConfChangeType::{
            ConfChangeAddLearnerNode as AddLearner, ConfChangeAddNode as Add,
            ConfChangeRemoveNode as Remove, ConfChangeUpdateNode as Update,
        };
        let single = SingleMember::start(Config::default());
        let (own, applied) = (single.member.id(), single.member.applied());
        let changes = [
            (Add, 2),
            (AddLearner, 3),
            (Add, 3),
            (AddLearner, 4),
            // Member 3 was promoted above. Adding it as a learner again does not demote it.
            (AddLearner, 3),
            (Remove, 2),
            (Update, 4),
            (Remove, own),
        ];
        let invalid = Entry { data: Some("invalid".into()), ..Entry::default() };
        let changes = changes.map(|(kind, id)| {
            let data = Some(change(kind, id, Bytes::new()).encode_to_vec().into());
            Entry { data, ..Entry::default() }
        });
        // The first entry is a copy of `changes[7]`, which removes this member. Its index is `applied`, so `members_at`
        // must ignore it. The invalid entry and the eight changes follow.
        let entries: Vec<Entry> = (applied..)
            .zip([changes[7].clone(), invalid].into_iter().chain(changes))
            .map(|(index, entry)| Entry {
                r#type: Some(EntryType::EntryConfChange.into()),
                index: Some(index),
                ..entry
            })
            .collect();
        single.member.with_machine(|machine| {
            // `applied + 8` excludes only the last change, which removes this member.
            let members = members_at(machine, &entries, applied + 8);
            assert_eq!(members, BTreeMap::from([(own, false), (3, false), (4, true)]));
            let members = members_at(machine, &entries, applied + 9);
            assert_eq!(members, BTreeMap::from([(3, false), (4, true)]));
        });
    }

    #[test]
    fn a_forced_new_cluster_keeps_the_writes_that_are_not_known_to_be_committed() {
        let disk: Arc<dyn Fs> = Arc::new(MemFs::new());
        let start = |force_new_cluster| {
            let config = Config {
                data_dir: "/data".into(),
                bootstrap: BootstrapConfig { force_new_cluster, ..<_>::default() },
                ..Config::default()
            };
            SingleMember::start_on(Arc::clone(&disk), config)
        };
        let mut single = start(false);
        single.put("old", "value");
        let other = member::Member::new("b", vec!["http://localhost:1".to_owned()], "", None);
        let third = member::Member::new("c", vec!["http://localhost:2".to_owned()], "", None);
        let removed = [other.id.min(third.id), other.id.max(third.id)].map(format_id);
        for added in [other, third] {
            single.member.propose_change(&Change::Add(added), Box::new(drop));
            single.settle();
        }
        // The added members never run, so these two entries are not committed.
        let open = [(); 2].map(|()| single.submit(put("open", "value")));
        single.settle();
        single.advance_clock(std::time::Duration::from_secs(1));
        single.settle();
        assert!(open.iter().all(|open| open.try_recv().is_err()), "there is no quorum");
        drop(single);
        let logs = Logs::record("quorate_server");
        // The first start removes the other members. Later starts, with or without the flag, keep all data.
        for (number, force_new_cluster) in [true, true, false].into_iter().enumerate() {
            let mut single = start(force_new_cluster);
            assert!(single.member.raft().leads);
            assert_eq!(single.member.cluster().members().len(), 1);
            single.put(&format!("new-{number}"), "value");
            let query = RangeQuery { key: "a".into(), range_end: "z".into(), ..<_>::default() };
            let range =
                single.member.view().range(&query).expect("the current revision is readable");
            let keys = range.records.into_iter().map(|kv| apply::decode_record(kv).key);
            let expected = ["new-0", "new-1", "new-2"].into_iter().take(number + 1);
            assert!(keys.eq(expected.chain(["old", "open"])), "start {number}");
            let view = single.member.view();
            let gaps = Vec::from_iter(view.gaps().list().iter().map(|gap| (gap.common, gap.last)));
            assert_eq!(gaps, [(2, 4)], "another leader may have used the revisions 3 and 4");
        }
        let dropped = format!("dropped_entries=0 removed_members={removed:?}");
        let warnings = logs.take(Level::WARN);
        assert!(warnings.iter().any(|line| line.contains(&dropped)), "{warnings:?}");
    }

    #[test]
    fn entries_are_kept_up_to_a_change_that_three_voters_must_commit() {
        use ConfChangeType::{
            ConfChangeAddLearnerNode as AddLearner, ConfChangeAddNode as Add,
            ConfChangeRemoveNode as Remove,
        };
        let single = SingleMember::start(Config::default());
        let (own, applied) = (single.member.id(), single.member.applied());
        // Each case has the entries after the saved commit index, where `None` is a normal entry. The two numbers are
        // the entries that are kept, and the members that are removed.
        let cases = [
            (vec![None, None], 2, 0),
            (vec![None, Some((AddLearner, 2)), None], 3, 1),
            (vec![None, Some((Add, 2)), None, None], 4, 1),
            (vec![Some((Add, 2)), Some((AddLearner, 3)), None], 3, 2),
            (vec![Some((Add, 2)), None, Some((Remove, own)), None], 2, 1),
            (vec![Some((Add, 2)), Some((Add, 3)), None, None], 4, 2),
            (vec![Some((Add, 2)), Some((Add, 3)), None, Some((Remove, own)), None], 3, 2),
            (vec![Some((Add, 2)), Some((Add, 3)), Some((Add, 4)), None], 2, 2),
        ];
        for (tail, kept, removed) in cases {
            let entry = |(addition, index): (Option<(ConfChangeType, u64)>, u64)| Entry {
                r#type: addition.map(|_| EntryType::EntryConfChange.into()),
                // A crash has lost the hard state with the later term.
                term: Some(if index > applied { 3 } else { 1 }),
                index: Some(index),
                data: addition
                    .map(|(kind, id)| change(kind, id, Bytes::new()).encode_to_vec().into()),
            };
            let additions = (0..applied).map(|_| None).chain(tail.iter().copied());
            let entries: Vec<Entry> = additions.zip(1..).map(entry).collect();
            let hard_state = HardState { term: Some(1), vote: Some(own), commit: Some(applied) };
            let options = wal::Options { segment_bytes: 4096, sync: true };
            let wal = Wal::create(Arc::new(MemFs::new()), Path::new("/wal"), b"m", options);
            let mut wal = wal.expect("the disk works");
            wal.save(&hard_state, &entries).expect("the entries are valid");
            let contents = Contents { metadata: Bytes::new(), hard_state, entries };
            let result = single.member.with_machine(|machine| {
                remove_others(&Config::default(), machine, &mut wal, &contents, own, Floor::Off)
            });
            result.expect("the member was not removed");
            assert_eq!(wal.last_index(), applied + kept + 1 + removed, "{tail:?}");
            assert_eq!(wal.hard_state().term(), 4, "{tail:?}");
        }
    }

    #[test]
    fn one_of_two_voters_keeps_the_end_of_its_log() {
        for has_removal in [false, true] {
            let disk: Arc<dyn Fs> = Arc::new(MemFs::new());
            let config = Config { data_dir: "/data".into(), ..Config::default() };
            let mut single = SingleMember::start_on(Arc::clone(&disk), config.clone());
            let other = member::Member::new("b", vec!["http://localhost:1".to_owned()], "", None);
            let removal = has_removal.then_some(Change::Remove(other.id));
            for change in [Change::Add(other)].into_iter().chain(removal) {
                single.member.propose_change(&change, Box::new(drop));
                single.settle();
            }
            let result = single.submit(put("last", "value"));
            single.settle();
            // The leader briefly delays a proposal that follows uncommitted entries.
            single.advance_clock(std::time::Duration::from_secs(1));
            single.settle();
            assert!(result.try_recv().is_err(), "this member does not know of a commit");
            drop(single);
            let single = SingleMember::start_on(
                disk,
                Config {
                    bootstrap: BootstrapConfig { force_new_cluster: true, ..config.bootstrap },
                    ..config
                },
            );
            assert!(single.member.raft().leads, "removal: {has_removal}");
            // No other leader can have replaced the put.
            let view = single.member.view();
            let gaps = Vec::from_iter(view.gaps().list().iter().map(|gap| (gap.common, gap.last)));
            assert_eq!((gaps, view.revision()), (vec![(2, 2)], 1_000_000_002), "{has_removal}");
        }
    }

    #[test]
    fn a_removed_member_cannot_force_a_new_cluster() {
        let single = SingleMember::start(Config::default());
        let fs = Arc::new(MemFs::new());
        let options = wal::Options { segment_bytes: 4096, sync: true };
        let wal = Wal::create(fs, Path::new("/wal"), b"m", options);
        let (mut wal, entries) = (wal.expect("the disk works"), Vec::new());
        let contents =
            Contents { metadata: Bytes::new(), hard_state: HardState::default(), entries };
        let result = single.member.with_machine(|machine| {
            remove_others(&Config::default(), machine, &mut wal, &contents, 7, Floor::Off)
        });
        let error = result.expect_err("the cluster has no member 7").to_string();
        assert!(error.starts_with("--force-new-cluster: member 7 was removed"), "{error}");
    }
}
