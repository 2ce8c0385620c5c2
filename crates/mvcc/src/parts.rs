//! Reads a range in two steps. The first step looks up the locations of all records in the index, and returns a
//! [`LocatedRange`]. The second step reads the records in parts. The server does this for large responses, which
//! clients can receive slowly.
//!
//! Located records stay readable during later writes and compactions ([`backend::Records`]). So a compaction can cause
//! an error only in [`View::locate_range`].

use crate::Result;
use crate::range::{RangeQuery, RangeResult, locate};
use crate::read::Read as _;
use crate::view::View;
use backend::{Locator, Records};
use std::ops::Range;
use std::sync::Arc;

/// The result of a range request, with records that are not read yet.
#[derive(Debug)]
pub struct LocatedRange {
    records: Records,
    /// Number of keys in the range at the requested revision, regardless of limit and filters.
    pub count: i64,
    /// True if the limit excluded some keys.
    pub more: bool,
    /// The revision for the response header. This is the current revision, even for reads of an older one.
    pub revision: i64,
}

impl View {
    /// Locates the records for `query`, but does not read them. [`RangeQuery::can_be_read_in_parts`] must be true.
    ///
    /// # Errors
    /// The same as [`crate::Read::range`], except errors of reading records.
    pub fn locate_range(&self, query: &RangeQuery) -> Result<LocatedRange> {
        self.locate_with(query, &self.reader().locator())
    }

    fn locate_with(&self, query: &RangeQuery, locator: &Locator) -> Result<LocatedRange> {
        let (locations, RangeResult { count, more, revision, .. }) = locate(self.scope(), query)?;
        let records = locator.find(locations).map_err(|error| self.read_error(error.into()))?;
        Ok(LocatedRange { records, count, more, revision })
    }
}

/// A read of a transaction that is executed after the transaction, so that it does not delay the next writes.
#[derive(Debug)]
pub struct DeferredRange {
    /// The keys after the preceding operations of the transaction.
    pub view: View,
    /// The read.
    pub query: RangeQuery,
    locator: Option<Arc<Locator>>,
}

impl DeferredRange {
    /// Records a read.
    #[must_use]
    pub fn new(view: View, query: RangeQuery) -> Self {
        Self { view, query, locator: None }
    }

    /// Protects the reads of one transaction from later compactions. The store must have committed the transaction.
    pub fn pin(ranges: &mut [Self]) {
        let locator = ranges.first().map(|first| Arc::new(first.view.reader().locator()));
        ranges.iter_mut().for_each(|range| range.locator.clone_from(&locator));
    }

    /// See [`View::locate_range`].
    ///
    /// # Errors
    /// The same.
    pub fn locate(&self) -> Result<LocatedRange> {
        match &self.locator {
            Some(locator) => self.view.locate_with(&self.query, locator),
            None => self.view.locate_range(&self.query),
        }
    }
}

impl LocatedRange {
    /// Returns the number of records.
    #[must_use]
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// Returns true if there are no records.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Returns the size in bytes of a record, which is an encoded `mvccpb.KeyValue`.
    ///
    /// # Panics
    /// If `index` is out of bounds.
    #[must_use]
    pub fn record_len(&self, index: usize) -> usize {
        self.records.value_len(index)
    }

    /// Reads the records in the range `indexes`, and passes them to `visit` in order. Each has the size that
    /// [`LocatedRange::record_len`] returns.
    ///
    /// # Errors
    /// Errors of the store. Some records can already have been passed to `visit`.
    ///
    /// # Panics
    /// If `indexes` is out of bounds.
    pub fn read(&self, indexes: Range<usize>, visit: impl FnMut(&[u8])) -> Result<()> {
        Ok(self.records.read(indexes, visit)?)
    }
}
