//! A large range response that is read from the store while it is sent. Its length is known at the
//! start, and only a part of the records is in memory. The `http2` crate requests one part after
//! the other.
//!
//! Invariant: while a [`RangeMessage`] exists, its records stay readable. The message is dropped after the last part
//! was produced, or when the call ends.
//!
//! Large responses reserve a share of the server's memory budget (`budget`). The share is kept until the last part was
//! sent. Otherwise, clients that request many ranges and read none of them could exhaust the memory.

use super::encode::{field_len, put_header, put_range_end, put_record};
use crate::call::budget::{MemoryShare, RANGE_PART_BYTES};
use crate::call::status::read_status;
use api::etcdserverpb::ResponseHeader;
use grpc::Status;
use http2::Buffer;
use mvcc::LocatedRange;
use std::ops::Range;

/// The result of a large range request, whose records are located but not read yet. It is the input of
/// `RangeMessage::new`.
pub(crate) struct RangeInParts {
    pub header: ResponseHeader,
    pub records: LocatedRange,
    /// The memory that is reserved for the response; `None` only in tests.
    pub share: Option<MemoryShare>,
}

/// A range response that is being sent. It reads and encodes the records of a `RangeInParts`, one part at a time.
#[derive(Debug)]
pub(crate) struct RangeMessage {
    records: LocatedRange,
    /// The fields before the records; empty after they were sent.
    head: Vec<u8>,
    /// The index of the next record to be sent.
    next_index: usize,
    /// The fields after the records.
    end: Vec<u8>,
    /// The reserved memory. It is moved into the last part, and released when that part is dropped.
    share: Option<MemoryShare>,
}

impl RangeMessage {
    pub(crate) fn new(range: RangeInParts) -> Self {
        let RangeInParts { header, records, share } = range;
        if let Some(share) = &share {
            // The response is ready, so the client must now read it. If the client reads nothing while other responses
            // wait for memory, the server closes the connection (`budget.rs`).
            share.mark_prepared();
        }
        let (mut head, mut end) = (Vec::new(), Vec::new());
        put_header(&header, &mut head);
        put_range_end(records.more, records.count, &mut end);
        Self { records, head, next_index: 0, end, share }
    }

    /// Returns the length of the whole message in bytes. This must be called before the first part is produced, which
    /// empties `head`.
    pub(crate) fn len(&self) -> usize {
        self.head.len() + records_len(&self.records, 0..self.records.len()) + self.end.len()
    }

    /// Returns the indexes of the records in the next part. A part has at most [`RANGE_PART_BYTES`] bytes of encoded
    /// records, or a single larger record.
    fn next_part_indexes(&self) -> Range<usize> {
        let (mut end, mut bytes) = (self.next_index, 0);
        while end < self.records.len() {
            bytes += field_len(self.records.record_len(end));
            if bytes > RANGE_PART_BYTES.get() && end > self.next_index {
                break;
            }
            end += 1;
        }
        self.next_index..end
    }
}

impl http2::Parts for RangeMessage {
    fn next(&mut self, out: &mut Buffer) -> Result<(), Status> {
        let indexes = self.next_part_indexes();
        let len = records_len(&self.records, indexes.clone());
        let mut part = Vec::with_capacity(self.head.len() + len + self.end.len());
        part.extend(std::mem::take(&mut self.head));
        self.next_index = indexes.end;
        let read = self.records.read(indexes, |record| put_record(record, &mut part));
        read.map_err(|error| read_status(&error))?;
        if self.next_index < self.records.len() {
            out.put(part.into());
            return Ok(());
        }
        part.extend(&self.end);
        out.put(match self.share.take() {
            Some(share) => share.attach_to(part),
            None => part.into(),
        });
        Ok(())
    }
}

/// Returns the same length as [`RangeMessage::len`], without creating the message.
pub(crate) fn message_len(range: &RangeInParts) -> usize {
    let RangeInParts { header, records, .. } = range;
    let (mut head, mut end) = (Vec::new(), Vec::new());
    put_header(header, &mut head);
    put_range_end(records.more, records.count, &mut end);
    head.len() + records_len(records, 0..records.len()) + end.len()
}

fn records_len(records: &LocatedRange, indexes: Range<usize>) -> usize {
    indexes.map(|index| field_len(records.record_len(index))).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::budget::MemoryNeed;
    use crate::grpc::encode::{EncodedRange, range_bytes};
    use crate::testing::Member;
    use mvcc::{RangeQuery, Read as _};
    use std::sync::Arc;

    /// A client can request a range, and never read the whole response. The unsent part must still count towards the
    /// budget.
    #[tokio::test]
    async fn the_memory_of_a_range_stays_reserved_until_its_last_part_is_sent() {
        let member = Member::start().await;
        member.put("a", 100_000).await;
        let (view, header) = (member.server.view(), member.server.headers().at(2));
        let query = RangeQuery { key: "a".into(), ..RangeQuery::default() };
        let records = view.locate_range(&query).expect("the range is valid");
        let (budget, client) = (member.resources().budget(), Arc::default());
        let free = budget.free();
        let share = budget
            .reserve(&client, MemoryNeed::Whole(100_000))
            .await
            .expect("the budget has free memory");
        let mut message = RangeMessage::new(RangeInParts { header, records, share: Some(share) });
        let mut out = Buffer::default();
        http2::Parts::next(&mut message, &mut out).expect("the record can be read");
        drop(message);
        assert!(out.len() > 100_000 && budget.free() < free);
        drop(out);
        assert_eq!(budget.free(), free);
        member.server.stop().await;
    }

    #[tokio::test]
    async fn a_part_has_as_many_records_as_its_size_allows() {
        let _limit = RANGE_PART_BYTES.set(56);
        let member = Member::start().await;
        // Each record has 13 bytes in addition to its value. So `a` and `b` fill a part exactly, `c` and `d` exceed one
        // by a byte, and `e` alone is larger than a part.
        for (key, len) in [("a", 10), ("b", 20), ("c", 11), ("d", 20), ("e", 90), ("f", 1)] {
            member.put(key, len).await;
        }
        let (view, header) = (member.server.view(), member.server.headers().at(7));
        let all = RangeQuery { key: "a".into(), range_end: "z".into(), ..RangeQuery::default() };
        let records = view.locate_range(&all).expect("the range is valid");
        let mut message = RangeMessage::new(RangeInParts { header, records, share: None });
        let (len, mut out, mut records_per_part) = (message.len(), Buffer::default(), Vec::new());
        while out.len() < len {
            let before = message.next_index;
            http2::Parts::next(&mut message, &mut out).expect("the records can be read");
            assert!(message.next_index > before, "the part has no records");
            records_per_part.push(message.next_index - before);
        }
        assert_eq!(records_per_part, [2, 1, 1, 1, 1]);
        let result = view.range(&all).expect("the range is valid");
        assert_eq!(out.to_vec(), range_bytes(EncodedRange { header, result }));
        member.server.stop().await;
    }
}
