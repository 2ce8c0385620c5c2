//! [`Record`]: the content of the file `member/history`. `docs/formats/history.md` has the format.

use crate::greeting::{Memory, Run};
use crate::history::{History, INITIAL_TERM, Position};
use prost::Message as _;
use std::collections::BTreeMap;

/// The state of a [`crate::Guard`] that survives a restart.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Record {
    /// The id of the member.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    /// The member's latest process.
    #[prost(message, required, tag = "2")]
    pub run: Run,
    /// The member's durable term when the record was saved.
    #[prost(uint64, tag = "3")]
    pub term: u64,
    /// The member's history.
    #[prost(message, required, tag = "4")]
    pub history: History,
    /// The progress of the other members, by their ids.
    #[prost(btree_map = "fixed64, message", tag = "5")]
    pub peers: BTreeMap<u64, Memory>,
    /// Whether the member has lost votes or entries. It then takes no part in raft.
    #[prost(bool, tag = "6")]
    pub has_forgotten: bool,
    /// The conditions under which the member votes again after such a loss.
    #[prost(message, required, tag = "7")]
    pub recovery: Recovery,
    /// The id of a peer, if this member must not run, because it has entries that the peer's cluster lacks.
    #[prost(fixed64, optional, tag = "8")]
    pub split_from: Option<u64>,
    /// Whether the latest start had `--force-new-cluster`.
    #[prost(bool, tag = "9")]
    pub had_force_flag: bool,
    /// The revision of the restored store with which the member has started, if the cluster must raise it; otherwise 0.
    #[prost(int64, tag = "10")]
    pub restored_revision: i64,
}

/// The result of the reports of all voters, after so many of them were rolled back that no majority remained.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Recovery {
    /// A term above all reported ones. The member cannot have voted in it before.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// The end of the newest log. The member votes for no log that ends earlier.
    #[prost(message, required, tag = "2")]
    pub newest: Position,
}

impl Record {
    /// Returns the record for a start of the member `id`, whose log has reached `term`. `saved` is the record of the
    /// previous start, and `random` identifies the new process.
    #[must_use]
    pub fn for_start(saved: Option<Self>, id: u64, term: u64, random: u64) -> Self {
        let is_inherited = term > INITIAL_TERM;
        // An operator may have replaced the log by a new one, and left the file.
        let is_of_this_log =
            |saved: &Self| saved.id == id && (is_inherited || saved.term <= INITIAL_TERM);
        let run = Run { directory: random, is_inherited, ..Run::default() };
        let mut record =
            saved.filter(is_of_this_log).unwrap_or(Self { id, run, ..Self::default() });
        record.run =
            Run { number: record.run.number.saturating_add(1), process: random, ..record.run };
        record
    }

    /// Drops everything that the member knew about the entries after `last`, because it continues without them.
    pub fn continue_after(&mut self, last: Position) {
        self.history.truncate(last);
        self.recovery.newest = self.recovery.newest.min(last);
    }

    /// Starts a new history, after `--force-new-cluster` has removed all other members in the entries up to `index`.
    pub fn force(&mut self, index: u64, expelled: Vec<u64>) {
        self.history.expelled = expelled;
        self.history.forced_at = index.max(self.history.forced_at.saturating_add(1));
        self.peers.clear();
        (self.has_forgotten, self.split_from) = (false, None);
    }

    /// Gives the history an origin that no other has, because the cluster from which it was copied still runs.
    pub fn separate_copy(&mut self) {
        (self.history.origin, self.history.is_copy) = (Some(self.run.process | 1), true);
    }

    /// Returns the content of the file.
    #[must_use]
    pub fn to_file(&self) -> Vec<u8> {
        let mut bytes = self.encode_to_vec();
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }

    /// Parses the content of the file. Returns `None` if it is damaged.
    #[must_use]
    pub fn from_file(bytes: &[u8]) -> Option<Self> {
        let (message, checksum) = bytes.split_last_chunk()?;
        Self::decode(message).ok().filter(|_| crc32c::crc32c(message).to_le_bytes() == *checksum)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_flipped_bit_is_detected() {
        let record = Record::for_start(None, 1, 5, 77);
        let file = record.to_file();
        assert_eq!(Record::from_file(&file), Some(record));
        for bit in 0..file.len() * 8 {
            let mut damaged = file.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Record::from_file(&damaged), None, "bit {bit}");
        }
    }

    #[test]
    fn the_record_of_another_log_is_not_used() {
        let saved = Record { term: 5, ..Record::for_start(None, 1, 0, 77) };
        let directory =
            |id, term| Record::for_start(Some(saved.clone()), id, term, 88).run.directory;
        assert_eq!([directory(1, 5), directory(2, 5), directory(1, 1)], [77, 88, 88]);
    }
}
