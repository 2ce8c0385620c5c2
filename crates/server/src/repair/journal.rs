//! Reads and writes the file `member/repair`, which keeps the findings across restarts (`docs/formats/repair.md`).

use crate::damage::finding::{Finding, Part};
use crate::damage::repairs::{Plan, Repairs};
use crate::data_dir::{Dirs, replace_file};
use crate::error::Fatal;
use prost::Message as _;
use std::collections::BTreeMap;
use std::path::Path;

/// The keys of both maps are the numbers of parts.
#[derive(Clone, PartialEq, prost::Message)]
struct Journal {
    /// Format: earlier releases read and write only these texts, and not `findings`.
    #[prost(btree_map = "int32, string", tag = "1")]
    damage: BTreeMap<i32, String>,
    #[prost(btree_map = "int32, uint64", tag = "2")]
    repaired: BTreeMap<i32, u64>,
    #[prost(fixed64, repeated, tag = "3")]
    majority: Vec<u64>,
    #[prost(message, required, tag = "4")]
    plan: Plan,
    #[prost(message, repeated, tag = "5")]
    findings: Vec<Finding>,
}

/// Restores the findings of the previous process. A damaged file is ignored, because damage is found again.
pub(crate) fn load(dirs: &Dirs, repairs: &Repairs) {
    // A member that gets a new id can be killed after it has set its data aside, and before it has a new journal.
    let interrupted = || {
        let is_empty = matches!(wal::exists(&*dirs.fs, &dirs.wal), Ok(false));
        read(dirs, &dirs.set_aside().journal()).filter(|old| is_empty && old.plan.is_admitted())
    };
    let Some(mut journal) = read(dirs, &dirs.journal()).or_else(interrupted) else { return };
    if journal.findings.is_empty() {
        journal.findings = by_part(journal.damage)
            .iter()
            .map(|(part, text)| Finding::from_text(*part, text))
            .collect();
    }
    repairs.restore(journal.findings, by_part(journal.repaired), journal.majority, journal.plan);
}

/// Saves the findings if they have changed. A member that never had damage has no file.
pub(crate) fn save(dirs: &Dirs, repairs: &Repairs) -> Result<(), Fatal> {
    let status = repairs.status();
    let journal = Journal {
        damage: status.damage.into_iter().map(|(part, text)| (part.into(), text)).collect(),
        repaired: status.repaired.into_iter().map(|(part, count)| (part.into(), count)).collect(),
        majority: status.majority,
        plan: status.plan,
        findings: status.findings,
    };
    if read(dirs, &dirs.journal()).unwrap_or_default() == journal {
        return Ok(());
    }
    let mut bytes = journal.encode_to_vec();
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    replace_file(&*dirs.history_fs, &dirs.journal(), &bytes)
}

/// Moves the journal from the data that was set aside to a new directory.
pub(super) fn carry_over(dirs: &Dirs) -> Result<(), Fatal> {
    let (fs, member, old) = (&dirs.history_fs, &dirs.member, dirs.set_aside().journal());
    let carry = || {
        fs.create_dir_all(member)?;
        if fs.exists(&old)? { fs.rename(&old, &dirs.journal()) } else { Ok(()) }
    };
    carry().map_err(Fatal::disk(member))
}

fn read(dirs: &Dirs, path: &Path) -> Option<Journal> {
    let bytes = dirs.history_fs.read(path).ok()?;
    let (message, checksum) = bytes.split_last_chunk()?;
    Journal::decode(message).ok().filter(|_| crc32c::crc32c(message).to_le_bytes() == *checksum)
}

fn by_part<T>(map: BTreeMap<i32, T>) -> BTreeMap<Part, T> {
    map.into_iter().filter_map(|(part, value)| Some((part.try_into().ok()?, value))).collect()
}
