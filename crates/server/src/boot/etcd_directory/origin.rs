//! Decides whether the store was imported from a database file.
//!
//! Format: directories of earlier releases have no record of their import, so the content decides. A file without evidence
//! counts as not imported, because the operator is advised to remove an imported one.

use super::EtcdDatabase;
use crate::data_dir::Dirs;
use crate::error::Fatal;
use apply::StateMachine;
use backend::{Bucket, Revision, RevisionKey};
use bolt::Source as _;
use vfs::OpenMode;

const KEY_BUCKET: &[u8] = b"key";

/// The number of equal records that suffices if database and store end at the same entry, as they do directly after an
/// import. Comparing all records would read both again.
const SAMPLE_RECORDS: u64 = 10_000;

/// Returns true if the database has the state of the store, or if a server wrote it in the same history.
pub(super) fn was_imported(
    dirs: &Dirs,
    database: &EtcdDatabase,
    machine: &StateMachine,
) -> Result<bool, Fatal> {
    let is_current = database.index == machine.consistent_index();
    // A backup of this cluster has the same history too.
    if !is_current && is_backup(dirs, database)? {
        return Ok(false);
    }
    let limit = if is_current { SAMPLE_RECORDS } else { u64::MAX };
    let common = common_records(database, machine, limit).map_err(Fatal::image(&database.path))?;
    Ok(common.is_some_and(|count| is_current || count > 0))
}

/// Returns true for a backup, and for a restored database on which etcd has not run.
fn is_backup(dirs: &Dirs, database: &EtcdDatabase) -> Result<bool, Fatal> {
    let EtcdDatabase { path, reader, index } = database;
    let len = dirs.fs.open(path, OpenMode::Read).and_then(|file| file.len());
    let has_hash = !len.map_err(Fatal::disk(path))?.is_multiple_of(reader.page_bytes().into());
    // A restore sets the index to the number of members.
    Ok(has_hash || *index <= member_count(database).map_err(Fatal::image(path))?)
}

fn member_count(database: &EtcdDatabase) -> bolt::Result<u64> {
    let Some(members) = database.reader.bucket(Bucket::Members.name().as_bytes())? else {
        return Ok(0);
    };
    let (mut cursor, mut count) = (members.cursor()?, 0);
    while cursor.next_item()?.is_some() {
        count += 1;
    }
    Ok(count)
}

/// Counts the revisions that both the database and the store have, up to `limit`. Returns `None` if their histories
/// differ. Either can lack revisions because of a compaction.
fn common_records(
    database: &EtcdDatabase,
    machine: &StateMachine,
    limit: u64,
) -> bolt::Result<Option<u64>> {
    let cursor_from = |main| {
        let first = RevisionKey::new(Revision { main, sub: 0 }, false);
        let keys = database.reader.bucket(KEY_BUCKET)?;
        keys.map(|keys| keys.cursor_from(first.as_bytes())).transpose()
    };
    let after_store = machine.mvcc().revision().saturating_add(1);
    let (Some(mut all), Some(mut later)) = (cursor_from(0)?, cursor_from(after_store)?) else {
        return Ok(Some(0));
    };
    if database.index <= machine.consistent_index() && later.next_item()?.is_some() {
        return Ok(None);
    }
    let revision_of = |key: &[u8]| RevisionKey::parse(key).map(|(revision, _)| revision);
    let mut next_record = || -> bolt::Result<_> {
        Ok(all.next_item()?.map(|(key, value)| (revision_of(key), value.to_vec())))
    };
    let (mut record, mut count, mut differs, mut is_done) = (next_record()?, 0, false, false);
    let visited = machine.image().visit(KEY_BUCKET, &mut |key, stored_value| {
        let stored_revision = revision_of(key);
        while let Some((revision, value)) = &record
            && *revision <= stored_revision
        {
            if *revision == stored_revision {
                count += 1;
                differs |= value[..] != *stored_value;
            }
            record = next_record()?;
        }
        is_done = differs || record.is_none() || count >= limit;
        // Only an error ends the visit early.
        if is_done { Err(bolt::Error::source("the comparison is complete")) } else { Ok(()) }
    });
    if !is_done {
        visited?;
    }
    Ok((!differs).then_some(count))
}
