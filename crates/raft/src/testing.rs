//! Formats messages and states as text, for tests. Requires the feature `testing`.
//!
//! The format is that of etcd-io/raft, because the test scripts of that library contain it as their expected output.

use crate::ready::{ReadState, Ready, SoftState};
use crate::{LOCAL_APPEND_THREAD, LOCAL_APPLY_THREAD, NONE};
use prost::Message as _;
use raftpb::{
    ConfChange, ConfChangeV2, ConfState, Entry, EntryType, HardState, Message, MessageType,
    Snapshot, changes_to_string,
};
use std::fmt::{self, Write};

/// Formats the term, the vote unless it is 0, and the commit index.
pub fn describe_hard_state(state: &HardState) -> String {
    let vote = if state.vote() == 0 { String::new() } else { format!(" Vote:{}", state.vote()) };
    format!("Term:{}{vote} Commit:{}", state.term(), state.commit())
}

/// Formats the leader and the node's role.
pub fn describe_soft_state(state: &SoftState) -> String {
    format!("Lead:{} State:{}", state.lead, state.state)
}

/// Formats the sets of voters and learners, and the flag `auto_leave`.
pub fn describe_conf_state(state: &ConfState) -> String {
    format!(
        "Voters:{} VotersOutgoing:{} Learners:{} LearnersNext:{} AutoLeave:{}",
        decimal_list(&state.voters),
        decimal_list(&state.voters_outgoing),
        decimal_list(&state.learners),
        decimal_list(&state.learners_next),
        state.auto_leave()
    )
}

fn decimal_list(ids: &[u64]) -> String {
    let ids: Vec<String> = ids.iter().map(u64::to_string).collect();
    format!("[{}]", ids.join(" "))
}

/// Formats a snapshot's index, term and configuration.
pub fn describe_snapshot(snapshot: &Snapshot) -> String {
    let metadata = snapshot.metadata.clone().unwrap_or_default();
    let conf_state = describe_conf_state(&metadata.conf_state.unwrap_or_default());
    format!("Index:{} Term:{} ConfState:{conf_state}", snapshot.index(), snapshot.term())
}

/// Formats entries, one per line.
pub fn describe_entries(entries: &[Entry]) -> String {
    entries.iter().map(|entry| describe_entry(entry) + "\n").collect()
}

/// Formats an entry's term, index, type and content.
pub fn describe_entry(entry: &Entry) -> String {
    let (kind, content) = match entry.r#type() {
        EntryType::EntryNormal => {
            ("EntryNormal", format!("{:?}", String::from_utf8_lossy(entry.data())))
        }
        EntryType::EntryConfChange => (
            "EntryConfChange",
            ConfChange::decode(entry.data()).map_or_else(
                |error| error.to_string(),
                |change| changes_to_string(&raftpb::MembershipChange::to_v2(&change).changes),
            ),
        ),
        EntryType::EntryConfChangeV2 => (
            "EntryConfChangeV2",
            ConfChangeV2::decode(entry.data()).map_or_else(
                |error| error.to_string(),
                |change| changes_to_string(&change.changes),
            ),
        ),
    };
    let space = if content.is_empty() { "" } else { " " };
    format!("{}/{} {kind}{space}{content}", entry.term(), entry.index())
}

/// Formats a message's sender, receiver, type, term and log position, and the other fields that are set, except for
/// `context`.
pub fn describe_message(message: &Message) -> String {
    let mut text = String::new();
    write_message(&mut text, "", message).expect("writing to a `String` cannot fail");
    text
}

fn write_message(out: &mut String, indent: &str, message: &Message) -> fmt::Result {
    let (from, to) = (describe_target(message.from()), describe_target(message.to()));
    let kind = kind_name(message.r#type());
    let (term, log_term, index) = (message.term(), message.log_term(), message.index());
    write!(out, "{indent}{from}->{to} {kind} Term:{term} Log:{log_term}/{index}")?;
    if message.reject() {
        write!(out, " Rejected (Hint: {})", message.reject_hint())?;
    }
    if message.commit() != 0 {
        write!(out, " Commit:{}", message.commit())?;
    }
    if message.vote() != 0 {
        write!(out, " Vote:{}", message.vote())?;
    }
    match &message.entries[..] {
        [] => {}
        [entry] => write!(out, " Entries:[{}]", describe_entry(entry))?,
        entries => {
            out.push_str(" Entries:[");
            for entry in entries {
                write!(out, "\n{indent}  {}", describe_entry(entry))?;
            }
            write!(out, "\n{indent}]")?;
        }
    }
    if let Some(snapshot) = message.snapshot.as_ref().filter(|snapshot| !snapshot.is_empty()) {
        write!(out, "\n{indent}  Snapshot: {}", describe_snapshot(snapshot))?;
    }
    if !message.responses.is_empty() {
        out.push_str(" Responses:[");
        for response in &message.responses {
            out.push('\n');
            write_message(out, &format!("{indent}  "), response)?;
        }
        write!(out, "\n{indent}]")?;
    }
    Ok(())
}

fn kind_name(kind: MessageType) -> &'static str {
    kind.as_str_name()
}

/// Formats a node id in hexadecimal. The reserved ids for no node and for the local append and apply threads are
/// formatted as names.
pub fn describe_target(id: u64) -> String {
    match id {
        NONE => "None".to_owned(),
        LOCAL_APPEND_THREAD => "AppendThread".to_owned(),
        LOCAL_APPLY_THREAD => "ApplyThread".to_owned(),
        id => format!("{id:x}"),
    }
}

/// Formats the index and the context bytes of a read: `{5 [114 49]}`, as Go prints the struct.
fn describe_read_state(state: &ReadState) -> String {
    let bytes: Vec<String> = state.request_ctx.iter().map(u8::to_string).collect();
    format!("{{{} [{}]}}", state.index, bytes.join(" "))
}

/// Formats all fields of a `Ready` that are set.
pub fn describe_ready(ready: &Ready) -> String {
    let mut text = String::new();
    if let Some(state) = &ready.soft_state {
        text += &(describe_soft_state(state) + "\n");
    }
    if let Some(state) = ready.hard_state.as_ref().filter(|state| !state.is_empty()) {
        text += &format!("HardState {}\n", describe_hard_state(state));
    }
    if !ready.read_states.is_empty() {
        let states = ready.read_states.iter().map(describe_read_state).collect::<Vec<_>>();
        text += &format!("ReadStates [{}]\n", states.join(" "));
    }
    if !ready.entries.is_empty() {
        text += &format!("Entries:\n{}", describe_entries(&ready.entries));
    }
    if let Some(snapshot) = &ready.snapshot {
        text += &format!("Snapshot {}\n", describe_snapshot(snapshot));
    }
    if !ready.committed_entries.is_empty() {
        text += &format!("CommittedEntries:\n{}", describe_entries(&ready.committed_entries));
    }
    if !ready.messages.is_empty() {
        text += "Messages:\n";
        for message in &ready.messages {
            text += &(describe_message(message) + "\n");
        }
    }
    if text.is_empty() {
        return "<empty Ready>".to_owned();
    }
    format!("Ready MustSync={}:\n{text}", ready.must_sync)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn membership_changes_that_cannot_be_decoded_are_described_by_the_error() {
        for kind in [EntryType::EntryConfChange, EntryType::EntryConfChangeV2] {
            let (r#type, data) = (Some(kind.into()), Some(vec![0xff].into()));
            let entry = Entry { r#type, data, term: Some(2), index: Some(5) };
            let text = describe_entry(&entry);
            let start = format!("2/5 {} failed to decode", kind.as_str_name());
            assert!(text.starts_with(&start), "{text}");
        }
    }

    #[test]
    fn targets_are_named() {
        let targets = [NONE, LOCAL_APPEND_THREAD, LOCAL_APPLY_THREAD, 0x1f];
        assert_eq!(targets.map(describe_target), ["None", "AppendThread", "ApplyThread", "1f"]);
    }
}
