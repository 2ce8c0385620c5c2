//! Gives an only member the peer URLs of its flag, at a forced start and at the first start after a restore.
//!
//! Such data often starts on another host. With the old URLs in the member list, a second member could not reach this
//! one, so its addition would cost the quorum.
//!
//! Invariant: the change is a committed entry that precedes the member's first election. So no crash can lose it after
//! the member has served, and it never follows a `member update` in the recovered cluster.

use crate::config::Config;
use crate::data_dir::log::only_member;
use crate::error::Fatal;
use crate::membership::peer_urls::is_same_text;
use apply::StateMachine;
use member::Member;
use prost::Message as _;
use raftpb::{ConfChange, ConfChangeType, Entry, EntryType};
use wal::{Contents, Wal};

/// Returns true for the files that a restore or a salvage has written for the only member `id`. An only member votes in a new
/// term and appends an entry at each start, also under etcd.
pub(super) fn is_unused_restore(machine: &StateMachine, contents: &Contents, id: u64) -> bool {
    let is_before_election = match contents.hard_state.term() {
        0 => false,
        // etcdutl records a vote in the term of the restore.
        1 => true,
        _ => contents.hard_state.vote() == raft::NONE,
    };
    is_before_election && contents.entries.is_empty() && only_member(machine.cluster()) == Some(id)
}

/// Appends the change to `wal` and `contents`, if it is needed. All their entries must be committed, and must leave `id`
/// as the only member.
pub(super) fn update(
    config: &Config,
    machine: &StateMachine,
    wal: &mut Wal,
    contents: &mut Contents,
    id: u64,
) -> Result<(), Fatal> {
    let Some(urls) = config.explicit_peer_urls() else { return Ok(()) };
    let stored = machine.cluster().member(id).map_or(&[][..], |own| &own.peer_urls);
    if is_same_text(stored, urls) && !has_unapplied_update(machine, &contents.entries) {
        return Ok(());
    }

    let member = Member { id, peer_urls: urls.to_vec(), ..Member::default() };
    let change = ConfChange {
        id: None,
        r#type: Some(ConfChangeType::ConfChangeUpdateNode.into()),
        node_id: Some(id),
        context: Some(member.to_json().into()),
    };
    let entry = Entry {
        r#type: Some(EntryType::EntryConfChange.into()),
        term: contents.hard_state.term,
        index: Some(wal.last_index() + 1),
        data: Some(change.encode_to_vec().into()),
    };
    contents.hard_state.commit = entry.index;
    wal.save(&contents.hard_state, std::slice::from_ref(&entry))?;
    contents.entries.push(entry);

    tracing::info!(
        stored_urls = stored.join(","),
        flag_urls = urls.join(","),
        "the recovered member uses the URLs of --initial-advertise-peer-urls"
    );
    Ok(())
}

/// Returns true if the log has a change of peer URLs that the store lacks.
fn has_unapplied_update(machine: &StateMachine, entries: &[Entry]) -> bool {
    let unapplied = entries.iter().filter(|entry| entry.index() > machine.consistent_index());
    let changes = unapplied.filter(|entry| entry.r#type() == EntryType::EntryConfChange);
    changes
        .filter_map(|entry| ConfChange::decode(entry.data()).ok())
        .any(|change| change.r#type() == ConfChangeType::ConfChangeUpdateNode)
}
