//! Ranges in chunks, for the method `RangeStream` of etcd's client API. All chunks have the same revision, regardless
//! of how long the client takes (`server/etcdserver/v3_server.go: rangeStream`).

use crate::Result;
use crate::index::KeyRange;
use crate::range::{RangeOutcome, RangeQuery, RangeResult};
use crate::read::Read;
use crate::view::View;
use backend::KeyValue;
use bytes::Bytes;

/// Number of records in the first chunk, as in etcd.
const FIRST_CHUNK: i64 = 10;

/// A range that is returned in chunks, all from the same view.
#[derive(Debug)]
pub struct RangeStream {
    view: View,
    query: RangeQuery,
    /// Approximate size of a chunk in bytes.
    chunk_bytes: usize,
    /// Number of records until the limit is reached.
    remaining: i64,
    /// Number of records in the next chunk. It doubles or halves until chunks have about `chunk_bytes` bytes.
    chunk_records: i64,
    /// Number of records in the previous chunks.
    sent: i64,
    is_done: bool,
}

/// A part of a range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Chunk {
    /// Encoded `mvccpb.KeyValue`s.
    pub records: Vec<Bytes>,
    /// Information about the whole range, only in the last chunk.
    pub end: Option<ChunkEnd>,
}

/// Information about the whole range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkEnd {
    /// Number of keys in the range, including those after the limit.
    pub count: i64,
    /// True if the limit excluded some keys.
    pub more: bool,
    /// The revision for the response header.
    pub revision: i64,
}

impl View {
    /// Returns the result of `query` in chunks of about `chunk_bytes` bytes. The query must have neither a sort order nor
    /// filters.
    ///
    /// With a sort target other than the key, the result is one chunk, because a chunk starts after the last key.
    #[must_use]
    pub fn stream(self, mut query: RangeQuery, chunk_bytes: usize) -> RangeStream {
        if query.revision == 0 {
            query.revision = self.revision();
        }
        let remaining = if query.limit == 0 { i64::MAX } else { query.limit };
        let chunk_records =
            if query.sorts_by_key() { FIRST_CHUNK.min(remaining) } else { remaining };
        RangeStream {
            view: self,
            query,
            chunk_bytes,
            remaining,
            chunk_records,
            sent: 0,
            is_done: false,
        }
    }
}

impl RangeStream {
    /// Returns the approximate memory that the next chunk needs, in bytes.
    #[must_use]
    pub fn next_bytes(&self) -> u64 {
        let query = RangeQuery { limit: self.chunk_records, ..self.query.clone() };
        // With a memory limit of 0, the read only reports the memory that it needs.
        match self.view.range_within(&query, 0) {
            Ok(RangeOutcome::NeedsMemory(needs)) if !self.is_done => needs.complete_bytes,
            _ => 0,
        }
    }

    /// Returns the next chunk, or `None` after the last one.
    ///
    /// # Errors
    /// The same as [`Read::range`]. [`crate::Error::Compacted`] can also occur after the first chunk.
    pub fn next_chunk(&mut self) -> Result<Option<Chunk>> {
        if self.is_done {
            return Ok(None);
        }
        self.query.limit = self.chunk_records;
        let result = self.view.range(&self.query)?;
        let count = i64::try_from(result.records.len()).expect("counts fit into 63 bits");
        self.sent += count;
        // Compat: a negative limit means no limit, and the whole range is one chunk. `remaining` is then negative too,
        // and never equals `count`.
        self.is_done = self.query.count_only || !result.more || count == self.remaining;
        if self.is_done {
            let end = self.end(&result);
            return Ok(Some(Chunk { records: result.records, end: Some(end) }));
        }
        self.remaining -= count;
        self.query.key = next_key(&result);
        let size = response_len(&result, count);
        if size < self.chunk_bytes / 2 {
            self.chunk_records = self.chunk_records.saturating_mul(2);
        } else if size > self.chunk_bytes * 2 {
            self.chunk_records = (self.chunk_records / 2).max(1);
        }
        self.chunk_records = self.chunk_records.min(self.remaining);
        Ok(Some(Chunk { records: result.records, end: None }))
    }

    /// Returns the information for the last chunk.
    fn end(&self, result: &RangeResult) -> ChunkEnd {
        let revision = result.revision;
        if self.query.count_only || !self.query.sorts_by_key() {
            return ChunkEnd { count: result.count, more: result.more, revision };
        }
        let rest = if result.more { self.count_after(result) } else { 0 };
        ChunkEnd { count: self.sent + rest, more: result.more, revision }
    }

    /// Returns the number of keys in the range after the last returned record.
    fn count_after(&self, result: &RangeResult) -> i64 {
        let key = next_key(result);
        let range = KeyRange::new(&key, &self.query.range_end);
        let scope = self.view.scope();
        scope.resolve(self.query.revision).map_or(0, |at| scope.index.count(range, at))
    }
}

/// Returns the lowest key after the last record.
fn next_key(result: &RangeResult) -> Bytes {
    let last = result.records.last().expect("if there are more records, there is at least one");
    let key = KeyValue::parse(last).map(|record| record.key).unwrap_or_default();
    Bytes::from([key, b"\0"].concat())
}

/// Returns the size of the response as etcd computes it: a header with the revision, the records, `more` and `count`.
fn response_len(result: &RangeResult, count: i64) -> usize {
    let varint = |value: i64| {
        let bits = 64 - (value | 1).leading_zeros();
        bits.div_ceil(7) as usize
    };
    let len = |len: usize| varint(i64::try_from(len).unwrap_or(i64::MAX));
    let header = 1 + varint(result.revision);
    let records = result.records.iter().map(|record| 1 + len(record.len()) + record.len());
    // The last terms are `more` (2 bytes), and the tag (1 byte) and value of the field `count`. etcd sets that field to
    // the number of visited keys, which is the number of returned records plus one.
    1 + len(header) + header + records.sum::<usize>() + 2 + 1 + varint(count + 1)
}
