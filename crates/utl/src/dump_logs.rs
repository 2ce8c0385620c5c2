//! `dump-logs`: prints the log of a stopped member in the format of etcd-dump-logs.
//!
//! Source: etcd `tools/etcd-dump-logs/main.go`.

use crate::database::{check_exists, error_exit, system_call_error, wal_read_error, with_remedy};
use api::etcdserverpb::InternalRaftRequest;
use cli::{Call, Exit, path};
use prost::Message as _;
use raftpb::wal::{Metadata, Snapshot};
use raftpb::{ConfChange, ConfChangeV2, Entry, EntryType};
use server::Layout;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::Arc;
use vfs::{OsFs, OverlayFs};
use wal::Contents;
use wal::snap::{self, Snapshotter};

/// Returns true if an entry has a certain type. The second argument is the request in the entry, if there is one.
type Filter = fn(&Entry, Option<&InternalRaftRequest>) -> bool;

/// Entry types by their names in `--entry-type`. `IRR` stands for `InternalRaftRequest`. `Request` selects the normal
/// entries that cannot be decoded as an `InternalRaftRequest`.
const TYPES: [(&str, Filter); 12] = [
    ("ConfigChange", |entry, _| entry.r#type() != EntryType::EntryNormal),
    ("Normal", |entry, _| entry.r#type() == EntryType::EntryNormal),
    ("Request", |entry, request| entry.r#type() == EntryType::EntryNormal && request.is_none()),
    ("InternalRaftRequest", |_, request| request.is_some()),
    ("IRRRange", |_, request| request.is_some_and(|request| request.range.is_some())),
    ("IRRPut", |_, request| request.is_some_and(|request| request.put.is_some())),
    ("IRRDeleteRange", |_, request| request.is_some_and(|request| request.delete_range.is_some())),
    ("IRRTxn", |_, request| request.is_some_and(|request| request.txn.is_some())),
    ("IRRCompaction", |_, request| request.is_some_and(|request| request.compaction.is_some())),
    ("IRRLeaseGrant", |_, request| request.is_some_and(|request| request.lease_grant.is_some())),
    ("IRRLeaseRevoke", |_, request| request.is_some_and(|request| request.lease_revoke.is_some())),
    ("IRRLeaseCheckpoint", |_, request| {
        request.is_some_and(|request| request.lease_checkpoint.is_some())
    }),
];

pub(crate) fn dump_logs(call: &mut Call) -> Result<(), Exit> {
    let [data_dir] = &call.args[..] else {
        let args: Vec<_> = call.args.iter().map(|word| String::from_utf8_lossy(word)).collect();
        return Err(Exit::error(format!("Must provide data-dir argument (got {args:?})")));
    };
    let data_dir = path(data_dir);
    check_exists(&data_dir)?;
    if !data_dir.is_dir() {
        let error = std::io::ErrorKind::NotADirectory.into();
        return Err(system_call_error("list", &data_dir, &error));
    }
    let types = call.text("entry-type").to_owned();
    let filters = parse_filters(&types)?;
    let contents = read_log(call, &data_dir)?;
    let metadata = Metadata::decode(contents.metadata).map_err(|error| error_exit(&error))?;
    let state = contents.hard_state;
    call.io.print(format!(
        "WAL metadata:\nnodeID={:x} clusterID={:x} term={} commitIndex={} vote={:x}\n",
        metadata.node_id(),
        metadata.cluster_id(),
        state.term(),
        state.commit(),
        state.vote()
    ))?;
    let is_end_set = call.is_set("end-index");
    let end = u64::try_from(call.number("end-index")).ok().filter(|_| is_end_set);
    let is_before_end = |entry: &&Entry| end.is_none_or(|end| entry.index() < end);
    let entries: Vec<&Entry> = contents.entries.iter().filter(is_before_end).collect();
    let count = print_entries(call, &entries, &filters)?;
    call.io.print(format!("\nEntry types ({types}) count is : {count}\n"))
}

/// Reads the log from the requested snapshot or entry on, and prints where it starts.
fn read_log(call: &mut Call, data_dir: &Path) -> Result<Contents, Exit> {
    let (by_snapshot, by_index) = (call.is_set("start-snap"), call.is_set("start-index"));
    if by_snapshot && by_index {
        return Err(Exit::error("start-snap and start-index flags cannot be used together."));
    }
    let wal_dir = match call.text("wal-dir") {
        "" => Layout::new(data_dir, None).wal,
        dir => PathBuf::from(dir),
    };
    let contents = if by_index {
        let index = u64::try_from(call.number("start-index")).unwrap_or_default();
        call.io.print(format!("Start dumping log entries from index {index}.\n"))?;
        wal::internal::read_from(&OsFs, &wal_dir, index)
    } else {
        let (snapshot, description) = start_snapshot(call, data_dir)?;
        call.io.print(description)?;
        wal::internal::read_all(&OsFs, &wal_dir, &snapshot)
    };
    contents.map_err(|error| match error {
        wal::Error::NoSegment { .. } if !wal::exists(&OsFs, &wal_dir).unwrap_or(true) => {
            Exit::error(format!(
                "there is no log in {}: name its directory with --wal-dir",
                wal_dir.display()
            ))
        }
        // In this arm and the next, the log is intact, but does not contain the requested entries.
        wal::Error::NoSegment { index, .. } if by_snapshot || by_index => Exit::error(format!(
            "the log in {} starts after entry {index}: earlier entries were removed after a snapshot",
            wal_dir.display()
        )),
        wal::Error::Superseded { .. } if by_snapshot || by_index => error_exit(&error),
        // `with_remedy` adds advice for the user if the log is damaged.
        error => with_remedy(data_dir, wal_read_error(&error)),
    })
}

/// Prints the entries to which one of the filters applies, and returns their number.
fn print_entries(call: &mut Call, entries: &[&Entry], filters: &[Filter]) -> Result<usize, Exit> {
    let last_index_line = entries.last().map(|entry| format!("lastIndex={}\n", entry.index()));
    let command = call.text("stream-decoder").to_owned();
    let decoder_columns = if command.is_empty() { "" } else { "\tdecoder_status\tdecoded_data" };
    call.io.print(format!(
        "WAL entries: {}\n{}term\t     index\ttype\tdata{decoder_columns}\n",
        entries.len(),
        last_index_line.unwrap_or_default()
    ))?;
    let mut decoder = if command.is_empty() { None } else { Some(Decoder::start(&command)?) };
    let mut count = 0;
    for entry in entries {
        let request = request(entry);
        if !filters.iter().any(|filter| filter(entry, request.as_ref())) {
            continue;
        }
        count += 1;
        let decoded = decoder.as_mut().map(|decoder| decoder.decode(entry.data())).transpose()?;
        let line = line(entry, request)?;
        call.io.print(format!("{line}{}\n", decoded.unwrap_or_default()))?;
    }
    if let Some(decoder) = decoder {
        decoder.end()?;
    }
    Ok(count)
}

/// Parses the value of `--entry-type`.
fn parse_filters(types: &str) -> Result<Vec<Filter>, Exit> {
    let find = |name: &str| {
        let found = TYPES.iter().find(|(known, _)| *known == name).map(|(_, filter)| *filter);
        found.ok_or_else(|| {
            let names = TYPES.map(|(name, _)| name).join(", ");
            Exit::error(format!("--entry-type: unknown type {name}; the types are {names}"))
        })
    };
    types.split(',').filter(|name| !name.is_empty()).map(find).collect()
}

/// Returns the snapshot from which to start, and the text that describes it.
fn start_snapshot(call: &Call, data_dir: &Path) -> Result<(Snapshot, String), Exit> {
    let snap_dir = Layout::new(data_dir, None).snap;
    // `load` renames unreadable files. The overlay keeps such changes in memory, so the files on disk stay unchanged.
    let overlay = Arc::new(OverlayFs::new(Arc::new(OsFs)));
    let found = match call.text("start-snap") {
        "" => Snapshotter::new(overlay, &snap_dir).load(),
        name => snap::read(&OsFs, &snap_dir.join(name)),
    };
    let (start, text) = match found {
        Ok(snapshot) => {
            let metadata = snapshot.metadata.unwrap_or_default();
            let state = metadata.conf_state.clone().unwrap_or_default();
            let voters: Vec<_> = state.voters.iter().map(|id| format!("{id:x}")).collect();
            let text = format!(
                "term={} index={} nodes=[{}] confstate={}\n",
                metadata.term(),
                metadata.index(),
                voters.join(" "),
                member::conf_state_json(&state)
            );
            let (index, term) = (metadata.index, metadata.term);
            (Snapshot { index, term, ..Snapshot::default() }, text)
        }
        Err(snap::Error::NoSnapshot { .. }) => (Snapshot::default(), "empty\n".to_owned()),
        Err(error) => return Err(error_exit(&error)),
    };
    Ok((start, format!("Snapshot:\n{text}Start dumping log entries from snapshot.\n")))
}

/// Returns the request in an entry, if there is one.
fn request(entry: &Entry) -> Option<InternalRaftRequest> {
    let is_normal = entry.r#type() == EntryType::EntryNormal;
    InternalRaftRequest::decode(entry.data()).ok().filter(|_| is_normal)
}

/// Formats an entry as term, index, type and data, separated by tabs.
fn line(entry: &Entry, request: Option<InternalRaftRequest>) -> Result<String, Exit> {
    let type_and_data = match (entry.r#type(), request) {
        (EntryType::EntryNormal, Some(mut request)) => {
            // Remove plain-text passwords and tokens, because the user may share the output. Password hashes are still
            // printed.
            let placeholder = "<value removed>";
            if let Some(change) = request.auth_user_change_password.as_mut() {
                hide(&mut change.password, placeholder);
            }
            if let Some(user) = request.auth_user_add.as_mut() {
                hide(&mut user.password, placeholder);
            }
            if let Some(login) = request.authenticate.as_mut() {
                hide(&mut login.password, placeholder);
                hide(&mut login.simple_token, placeholder);
            }
            let kind = api::schema::Message::by_name("etcdserverpb.InternalRaftRequest");
            let kind = kind.expect("the schema contains this message type");
            let text = transcode::to_text(kind, &request.encode_to_vec());
            format!("norm\t{}", text.map_err(|error| error_exit(&error))?)
        }
        (EntryType::EntryNormal, None) => "norm\t???".to_owned(),
        (EntryType::EntryConfChange, _) => match ConfChange::decode(entry.data()) {
            Ok(change) => {
                format!("conf\tmethod={} id={:x}", change.r#type().as_str_name(), change.node_id())
            }
            Err(_) => "conf\t???".to_owned(),
        },
        (EntryType::EntryConfChangeV2, _) => match ConfChangeV2::decode(entry.data()) {
            Ok(change) => {
                let changes = change.changes.iter().map(|change| {
                    format!("method={} id={:x}", change.r#type().as_str_name(), change.node_id())
                });
                format!("conf\t{}", changes.collect::<Vec<_>>().join(" "))
            }
            Err(_) => "conf\t???".to_owned(),
        },
    };
    Ok(format!("{:4}\t{:10}\t{type_and_data}", entry.term(), entry.index()))
}

/// Replaces `secret` with `placeholder`, unless `secret` is empty.
fn hide(secret: &mut String, placeholder: &str) {
    if !secret.is_empty() {
        placeholder.clone_into(secret);
    }
}

/// The external program of `--stream-decoder`. It receives the data of each entry as a line of hex digits, and returns
/// a line with a status and the decoded data, separated by `|`.
struct Decoder {
    program: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Decoder {
    /// Starts the program. `command` has its name and its arguments, separated by spaces.
    fn start(command: &str) -> Result<Decoder, Exit> {
        let mut words = command.split(' ');
        let program = Command::new(words.next().unwrap_or_default())
            .args(words)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn();
        let mut program = program.map_err(|error| {
            Exit::error(format!("--stream-decoder {command} cannot be run: {error}"))
        })?;
        let input = program.stdin.take().expect("it is a pipe");
        let output = BufReader::new(program.stdout.take().expect("it is a pipe"));
        Ok(Decoder { program, input, output })
    }

    /// Passes `data` to the program, and returns the two additional columns of the output, each with a tab before it.
    fn decode(&mut self, data: &[u8]) -> Result<String, Exit> {
        let hex: String = data.iter().map(|byte| format!("{byte:02x}")).collect();
        let (input, output) = (&mut self.input, &mut self.output);
        let mut reply = Vec::new();
        // If the program has exited, the write or the read fails, or the read returns no bytes.
        let read = std::thread::scope(|scope| {
            // A program that writes while it reads blocks on a full pipe, so the write and the read are concurrent.
            let writer = scope.spawn(move || writeln!(input, "{hex}"));
            let read = output.read_until(b'\n', &mut reply);
            writer.join().expect("a write does not panic").and(read)
        });
        if !matches!(read, Ok(1..)) {
            return Err(Exit::error("the stream decoder exited before all entries were decoded"));
        }
        let reply = String::from_utf8_lossy(&reply);
        let reply = reply.trim_end_matches('\n');
        Ok(match reply.split_once('|') {
            None => format!("\tdecoder output format is not right, print output anyway\t{reply}"),
            Some((status, data)) if data.contains('|') => {
                let warning = "data might contain deliminator used by etcd-dump-logs";
                format!("\t{status}(*WARNING: {warning})\t{}", data.replace('|', ""))
            }
            Some((status, data)) => format!("\t{status}\t{data}"),
        })
    }

    /// Closes the input of the program, and waits until it exits.
    fn end(mut self) -> Result<(), Exit> {
        drop(self.input);
        let status = self.program.wait().map_err(|error| error_exit(&error))?;
        if status.success() {
            return Ok(());
        }
        Err(Exit::error(format!("the stream decoder failed: {status}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::sync_channel;
    use std::time::Duration;

    #[test]
    fn a_decoder_can_write_while_it_reads_a_large_entry() {
        let (sender, receiver) = sync_channel(1);
        std::thread::spawn(move || {
            let mut decoder = Decoder::start("cat").expect("cat exists");
            let decoded = decoder.decode(&vec![0xab; 1 << 20]);
            let _ = sender.send(decoder.end().and(decoded));
        });
        let decoded =
            receiver.recv_timeout(Duration::from_secs(60)).expect("the decoder does not deadlock");
        assert!(decoded.expect("the decoder replies").ends_with(&"ab".repeat(1 << 20)));
    }
}
