//! `snapshot status`: reads a snapshot completely, and prints a summary. `verify` uses the same
//! summary.
//!
//! Source: etcd `etcdutl/snapshot/v3_snapshot.go`.

use crate::database::{Database, FileError, check_exists, check_hash, with_remedy};
use backend::{KeyValue, RevisionKey};
use bolt::Source as _;
use cli::output::{Json, Printable, Rows, TextOutput};
use cli::{Call, Exit, path, size};
use crc32c::crc32c_append;
use std::collections::HashSet;

/// The summary of a database.
#[derive(Debug, Default)]
pub(crate) struct Status {
    /// CRC-32C of the names of all buckets, and of their keys and values.
    hash: u32,
    /// The revision of the last record in the bucket `key`; 0 if the bucket is empty.
    pub(crate) revision: i64,
    /// Number of live keys at the last revision.
    pub(crate) keys: usize,
    /// Number of items in all buckets, including old revisions of keys.
    items: u64,
    /// The used bytes of a database file. For a store of Quorate, the size of a database file with the same content.
    pub(crate) bytes: u64,
    /// The etcd release that can read the database (`storageVersion`). Empty before etcd 3.6, which introduced it.
    version: String,
    /// Index of the last applied entry; 0 if it is missing or malformed. `snapshot status` does not print it.
    pub(crate) index: u64,
}

/// A summary in the form of etcdctl 3.4 and 3.5. Compat: it has no version, and counts all items as keys.
struct OldStatus(Status);

pub(crate) fn status(call: &mut Call) -> Result<(), Exit> {
    let status = read_argument(call)?;
    call.show(&status)
}

pub(crate) fn old_status(call: &mut Call) -> Result<(), Exit> {
    let status = read_argument(call)?;
    call.show(&OldStatus(status))
}

fn read_argument(call: &mut Call) -> Result<Status, Exit> {
    let [file] = &call.args[..] else {
        return Err(Exit::bad_args("snapshot status requires exactly one argument"));
    };
    let file = path(file);
    check_exists(&file)?;
    // Stores the format of `--write-out` in `call`. An unknown format is rejected before the long read.
    call.read_format()?;

    let mut database = Database::open(call, &file)?;
    // Unlike in etcdutl, the hash is checked, because backup jobs rely on this command.
    if file.is_file() {
        check_hash(&file).map_err(|error| with_remedy(&file, error))?;
    }
    read(&mut database).map_err(|error| with_remedy(&file, error))
}

/// Reads a database completely. An error describes only the problem. The caller can use `with_remedy` to add the
/// remedy, which is advice for the user on what to do with a damaged file.
pub(crate) fn read(database: &mut Database) -> Result<Status, FileError> {
    let bytes = database.check().map_err(|error| {
        // Compat: etcd's text. The number is always 1, because the check stops at the first error.
        let text =
            |why: &str| format!("snapshot file integrity check failed. 1 errors found.\n{why}");
        database.error_without_remedy(&error).map_text(text)
    })?;
    let mut status = Status { bytes, ..Status::default() };
    let mut live = HashSet::new();
    let names = database.buckets().map_err(|error| database.error_without_remedy(&error))?;
    for name in names {
        status.hash = crc32c_append(status.hash, &name);
        let (is_key_bucket, is_meta_bucket) = (name == b"key", name == b"meta");
        let visited = database.visit(&name, &mut |key, value| {
            status.hash = crc32c_append(crc32c_append(status.hash, key), value);
            status.items += 1;
            if is_meta_bucket && key == b"storageVersion" {
                status.version = String::from_utf8_lossy(value).into_owned();
            }
            if is_meta_bucket && key == b"consistent_index" {
                status.index = value.try_into().map_or(0, u64::from_be_bytes);
            }
            if is_key_bucket {
                let (revision, is_deletion) = parse_revision_key(key)?;
                status.revision = revision.main;
                let record = KeyValue::parse(value);
                let record = record.ok_or_else(|| parse_error("value", key))?;
                if is_deletion {
                    live.remove(record.key);
                } else {
                    live.insert(record.key.to_vec());
                }
            }
            Ok(())
        });
        visited.map_err(|error| {
            let name = go::quote(&name);
            let text =
                |why: &str| format!("error during bucket key iteration, name: {name} err: {why}");
            database.error_without_remedy(&error).map_text(text)
        })?;
    }
    status.keys = live.len();
    Ok(status)
}

/// Parses a key of the bucket `key`. Returns the revision of the record, and true if it is a deletion.
pub(crate) fn parse_revision_key(key: &[u8]) -> bolt::Result<(backend::Revision, bool)> {
    RevisionKey::parse(key).ok_or_else(|| parse_error("revision key", key))
}

fn parse_error(what: &str, key: &[u8]) -> bolt::Error {
    bolt::Error::source(format!("cannot parse the {what} of {}", go::quote(key)))
}

impl Printable for Status {
    fn simple(&self, out: &mut TextOutput) {
        self.rows().unwrap_or_default().simple(out);
    }

    fn fields(&self, out: &mut TextOutput) -> bool {
        out.line(format_args!("\"Hash\" : {}", self.hash));
        out.line(format_args!("\"Revision\" : {}", self.revision));
        out.line(format_args!("\"Keys\" : {}", self.keys));
        out.line(format_args!("\"Size\" : {}", self.bytes));
        out.line(format_args!("\"Version\" : {}", self.version));
        true
    }

    fn json(&self, json: &mut Json) {
        json.object(|object| {
            object.field("hash", &self.hash);
            object.field("revision", &self.revision);
            object.field("totalKey", &(self.keys as u64));
            object.field("totalSize", &self.bytes);
            object.field("version", &self.version);
        });
    }

    fn rows(&self) -> Option<Rows> {
        let row = vec![
            format!("{:x}", self.hash),
            self.revision.to_string(),
            self.keys.to_string(),
            size(i64::try_from(self.bytes).unwrap_or(i64::MAX)),
            self.version.clone(),
        ];
        let head = &["hash", "revision", "total keys", "total size", "version"];
        Some(Rows { head, rows: vec![row] })
    }
}

impl Printable for OldStatus {
    fn simple(&self, out: &mut TextOutput) {
        self.rows().unwrap_or_default().simple(out);
    }

    fn fields(&self, out: &mut TextOutput) -> bool {
        out.line(format_args!("\"Hash\" : {}", self.0.hash));
        out.line(format_args!("\"Revision\" : {}", self.0.revision));
        out.line(format_args!("\"Keys\" : {}", self.0.items));
        out.line(format_args!("\"Size\" : {}", self.0.bytes));
        true
    }

    fn json(&self, json: &mut Json) {
        json.object(|object| {
            object.field("hash", &self.0.hash);
            object.field("revision", &self.0.revision);
            object.field("totalKey", &self.0.items);
            object.field("totalSize", &self.0.bytes);
        });
    }

    fn rows(&self) -> Option<Rows> {
        let row = vec![
            format!("{:x}", self.0.hash),
            self.0.revision.to_string(),
            self.0.items.to_string(),
            size(i64::try_from(self.0.bytes).unwrap_or(i64::MAX)),
        ];
        Some(Rows { head: &["hash", "revision", "total keys", "total size"], rows: vec![row] })
    }

    fn has_ascii_borders(&self) -> bool {
        true
    }
}
