//! Executes range requests: selects, sorts and limits the records (`server/etcdserver/txn/range.go`). The trait
//! [`Read`](crate::Read) and [`View::locate_range`](crate::View::locate_range) use it.
//!
//! A record is a stored revision of a key, an encoded `mvccpb.KeyValue`. The in-memory index has all fields of a record
//! except the value and the lease. So filters, sorting and limits are applied before any record is read from the store,
//! except when sorting by value.

use crate::index::{Direction, Index, Item, KeyRange};
use crate::{Error, Gaps, Result};
use backend::{KeyValue, LOCATED_RECORD_BYTES, Location};
use bytes::Bytes;
use std::ops::ControlFlow;

/// The sort direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortOrder {
    /// Ascending. Compat: in a request with a limit and without filters, only the first `limit + 1` keys of the range
    /// are sorted, and then the limit is applied. With [`SortOrder::Ascend`], all keys of the range are sorted.
    #[default]
    None,
    /// Ascending.
    Ascend,
    /// Descending.
    Descend,
}

/// The field by which to sort.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortTarget {
    /// The key.
    #[default]
    Key,
    /// Number of times that the key was put since its creation.
    Version,
    /// The revision that created the key.
    Create,
    /// The revision of the last put.
    Mod,
    /// The value.
    Value,
}

/// A range request with the fields of `etcdserverpb.RangeRequest`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeQuery {
    /// The first key.
    pub key: Bytes,
    /// Empty for a single key, a zero byte for all keys from `key` on, or otherwise the exclusive end.
    pub range_end: Bytes,
    /// Maximum number of records. 0 or less means no limit.
    pub limit: i64,
    /// The revision to read. 0 or less means the current one.
    pub revision: i64,
    /// The sort direction.
    pub sort_order: SortOrder,
    /// The field by which to sort.
    pub sort_target: SortTarget,
    /// Return the records without their values.
    pub keys_only: bool,
    /// Return only the number of keys.
    pub count_only: bool,
    /// Exclude records with a lower mod revision. 0 disables the filter.
    pub min_mod_revision: i64,
    /// Exclude records with a higher mod revision. 0 disables the filter.
    pub max_mod_revision: i64,
    /// Exclude records with a lower create revision. 0 disables the filter.
    pub min_create_revision: i64,
    /// Exclude records with a higher create revision. 0 disables the filter.
    pub max_create_revision: i64,
}

impl RangeQuery {
    /// Returns the requested keys.
    #[must_use]
    pub fn keys(&self) -> KeyRange<'_> {
        KeyRange::new(&self.key, &self.range_end)
    }

    /// Returns true if the limit applies in the order of the visit, so that it can end after enough keys. Compat: without
    /// filters, this is true for every sort target if the request has no sort direction; see [`SortOrder::None`].
    fn limits_the_visit(&self) -> bool {
        let is_unsorted = self.sort_order == SortOrder::None && !self.has_filters();
        self.limit > 0 && (self.sorts_by_key() || is_unsorted)
    }

    fn direction(&self) -> Direction {
        match (self.sort_target, self.sort_order) {
            (SortTarget::Key, SortOrder::Descend) => Direction::Descending,
            _ => Direction::Ascending,
        }
    }

    pub(crate) fn sorts_by_key(&self) -> bool {
        matches!(self.sort_target, SortTarget::Key)
    }

    fn has_filters(&self) -> bool {
        let filters = [
            self.min_mod_revision,
            self.max_mod_revision,
            self.min_create_revision,
            self.max_create_revision,
        ];
        filters.iter().any(|bound| *bound != 0)
    }

    /// Returns true if a read can visit all keys of the range in the index, and not only the first ones.
    #[must_use]
    pub fn visits_all_keys(&self) -> bool {
        !self.limits_the_visit() || self.has_filters()
    }

    /// Returns the number of matches after which a visit ends. That is one more than the limit, to find out if there are
    /// more.
    fn matches_max(&self) -> usize {
        let limit = if self.limits_the_visit() { self.limit.saturating_add(1) } else { i64::MAX };
        usize::try_from(limit).unwrap_or(usize::MAX)
    }

    /// Returns true if the records of the response are built from the index alone, without reading the store. Compat:
    /// the records for `keys_only` therefore have no lease, except when sorting by value.
    fn is_from_index(&self) -> bool {
        self.keys_only && self.sort_target != SortTarget::Value
    }

    /// Returns true if [`View::locate_range`](crate::View::locate_range) supports the request: the response contains
    /// complete records, and their order can be determined from the index.
    #[must_use]
    pub fn can_be_read_in_parts(&self) -> bool {
        !self.keys_only && !self.count_only && self.sort_target != SortTarget::Value
    }

    /// Returns true if the item passes the filters for the mod and create revisions.
    fn passes_filters(&self, item: &Item) -> bool {
        let within = |revision: i64, min: i64, max: i64| {
            (max == 0 || revision <= max) && (min == 0 || revision >= min)
        };
        // The main revision of a put is its mod revision.
        within(item.main(), self.min_mod_revision, self.max_mod_revision)
            && within(item.create_revision(), self.min_create_revision, self.max_create_revision)
    }
}

/// Result of a range request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeResult {
    /// Encoded `mvccpb.KeyValue`s.
    pub records: Vec<Bytes>,
    /// Number of keys in the range at the requested revision, regardless of limit and filters.
    pub count: i64,
    /// True if the limit excluded some keys.
    pub more: bool,
    /// The revision for the response header. This is the current revision, even for reads of an older one.
    pub revision: i64,
}

/// Result of a range request with limited memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RangeOutcome {
    /// The result.
    Complete(RangeResult),
    /// The result needs more memory than allowed. No record was read.
    NeedsMemory(RangeMemory),
}

/// Approximate memory that a result needs, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RangeMemory {
    /// For the complete result.
    pub complete_bytes: u64,
    /// For reading the records a few at a time after [`View::locate_range`], or `None` if the request does not support
    /// this.
    ///
    /// [`View::locate_range`]: crate::View::locate_range
    pub bytes_if_read_in_parts: Option<u64>,
}

/// The index that a read uses, with the range of readable revisions: from `compact_revision` to the current `revision`.
#[derive(Clone, Copy, Debug)]
pub struct Scope<'a> {
    pub(crate) index: &'a Index,
    pub(crate) revision: i64,
    pub(crate) compact_revision: i64,
    pub(crate) gaps: &'a Gaps,
}

impl Scope<'_> {
    /// Returns the revision at which to read: `revision`, or the current one if `revision` is 0 or less. Fails if that
    /// revision is in the future, compacted, or in a gap of all keys. The caller must check for moved keys.
    pub(crate) fn resolve(&self, revision: i64) -> Result<i64> {
        self.resolve_for(revision, None)
    }

    /// Like [`Self::resolve`], but also fails if one of the `keys` was moved here after that revision.
    pub(crate) fn resolve_for(&self, revision: i64, keys: Option<KeyRange<'_>>) -> Result<i64> {
        if revision > self.revision {
            return Err(Error::FutureRev);
        }
        let at = if revision <= 0 { self.revision } else { revision };
        if at < self.compact_revision || self.gaps.hide(at, keys) {
            return Err(Error::Compacted);
        }
        Ok(at)
    }

    /// Returns the revision before which a compaction or a move hides the history of a key, or 0.
    pub(crate) fn history_start(&self, key: &[u8]) -> i64 {
        self.compact_revision.max(self.gaps.moved_at(key))
    }
}

/// The keys that a search of the index has found, and the memory that they need. Sizes are in bytes.
#[derive(Default)]
struct Matches {
    /// The keys that passed the filters. The list is incomplete if `hit_bytes` exceeds the memory limit.
    hits: Vec<Hit>,
    /// Number of keys in the range, regardless of limit and filters.
    count: i64,
    /// Number of keys that passed the filters.
    passed: u64,
    /// Size in memory of the [`Hit`]s of all keys that passed, including records that are built from the index.
    hit_bytes: u64,
    /// Total size of the records that must be read from the store for the keys that passed.
    record_bytes: u64,
    /// Size of the largest of these records.
    record_bytes_max: u64,
}

impl Matches {
    /// Returns the memory that the result of `query` needs. `complete_bytes` is the size of the complete result.
    fn memory_needed(&self, query: &RangeQuery, complete_bytes: u64) -> RangeMemory {
        // To sort by a field other than the key, `locate` also keeps the index item of each record.
        let item_bytes = if query.sorts_by_key() { 0 } else { size_of::<Item>() };
        let located_bytes = self.passed * (LOCATED_RECORD_BYTES + item_bytes) as u64;
        // The records are read a few at a time, but at least one, and reading a record needs a copy of it. So the
        // largest record counts twice.
        let bytes_if_read_in_parts =
            query.can_be_read_in_parts().then_some(located_bytes + 2 * self.record_bytes_max);
        RangeMemory { complete_bytes, bytes_if_read_in_parts }
    }
}

/// A key that was found. `record` is empty until it is read, unless it is created from the index.
struct Hit {
    item: Item,
    record: Bytes,
}

/// Executes `query` if the result needs at most `memory_max` bytes of memory. `gather` reads the records at the given
/// locations from the store.
pub(crate) fn range(
    scope: Scope<'_>,
    query: &RangeQuery,
    memory_max: u64,
    gather: impl Fn(&[Location]) -> Result<Vec<Bytes>>,
) -> Result<RangeOutcome> {
    let at = scope.resolve_for(query.revision, Some(query.keys()))?;
    let mut result = RangeResult { revision: scope.revision, ..RangeResult::default() };
    if query.count_only {
        result.count = scope.index.count(query.keys(), at);
        return Ok(RangeOutcome::Complete(result));
    }
    let mut matches = find(scope.index, query, at, memory_max);
    result.count = matches.count;
    let by_value = query.sort_target == SortTarget::Value;
    let complete_bytes = matches.hit_bytes + matches.record_bytes;
    if matches.hit_bytes > memory_max || (by_value && complete_bytes > memory_max) {
        return Ok(RangeOutcome::NeedsMemory(matches.memory_needed(query, complete_bytes)));
    }
    let mut hits = std::mem::take(&mut matches.hits);
    if by_value {
        read(&mut hits, &gather)?;
        sort_by_value(&mut hits, query.sort_order)?;
    } else {
        sort_by_item(&mut hits, query, |hit| &hit.item);
    }
    result.more = apply_limit(&mut hits, query);
    if !query.is_from_index() && !by_value {
        let record_sizes = hits.iter().map(|hit| u64::from(hit.item.location().len));
        let complete_bytes = matches.hit_bytes + record_sizes.sum::<u64>();
        if complete_bytes > memory_max {
            return Ok(RangeOutcome::NeedsMemory(matches.memory_needed(query, complete_bytes)));
        }
        read(&mut hits, &gather)?;
    }
    if query.keys_only && !query.is_from_index() {
        hits.iter_mut().try_for_each(strip_value)?;
    }
    result.records = hits.into_iter().map(|hit| hit.record).collect();
    Ok(RangeOutcome::Complete(result))
}

/// Returns the locations of the records in the order of the response, and the result without records.
pub(crate) fn locate(scope: Scope<'_>, query: &RangeQuery) -> Result<(Vec<Location>, RangeResult)> {
    debug_assert!(query.can_be_read_in_parts(), "the query must be readable in parts");
    let at = scope.resolve_for(query.revision, Some(query.keys()))?;
    let (mut locations, mut items) = (Vec::new(), Vec::new());
    let count = match query.sorts_by_key() {
        true => visit_matches(scope.index, query, at, |_, item| locations.push(item.location())),
        false => visit_matches(scope.index, query, at, |_, item| items.push(*item)),
    };
    let more = match query.sorts_by_key() {
        true => apply_limit(&mut locations, query),
        false => {
            sort_by_item(&mut items, query, |item| item);
            let more = apply_limit(&mut items, query);
            locations = items.iter().map(Item::location).collect();
            more
        }
    };
    Ok((locations, RangeResult { records: Vec::new(), count, more, revision: scope.revision }))
}

/// Applies the limit. Returns true if it excluded some keys.
fn apply_limit<T>(hits: &mut Vec<T>, query: &RangeQuery) -> bool {
    let limit = usize::try_from(query.limit).ok().filter(|limit| *limit > 0);
    let more = limit.is_some_and(|limit| hits.len() > limit);
    hits.truncate(limit.unwrap_or(usize::MAX));
    more
}

/// Visits the keys at revision `at`, and collects those that pass the filters. Once the hits need more than
/// `memory_max` bytes, further keys are only added to the counters.
fn find(index: &Index, query: &RangeQuery, at: i64, memory_max: u64) -> Matches {
    let mut matches = Matches::default();
    let from_index = query.is_from_index();
    matches.count = visit_matches(index, query, at, |key, item| {
        let record = if from_index { key_value(key, item).encode() } else { Vec::new() };
        let record_bytes = if from_index { 0 } else { u64::from(item.location().len) };
        matches.passed += 1;
        matches.hit_bytes += (size_of::<Hit>() + record.len()) as u64;
        matches.record_bytes += record_bytes;
        matches.record_bytes_max = matches.record_bytes_max.max(record_bytes);
        if matches.hit_bytes <= memory_max {
            matches.hits.push(Hit { item: *item, record: Bytes::from(record) });
        }
    });
    matches
}

/// Passes the keys that exist at revision `at` and match the filters to `take`, as far as the limit needs them. Returns the
/// number of keys in the range, regardless of limit and filters.
fn visit_matches(
    index: &Index,
    query: &RangeQuery,
    at: i64,
    mut take: impl FnMut(&[u8], &Item),
) -> i64 {
    let (mut visited, mut remaining) = (0, query.matches_max());
    // A key is not put before it is created.
    let since = query.min_mod_revision.max(query.min_create_revision);
    let visit = index.visit_at(query.keys(), (since, at), query.direction(), |key, item| {
        visited += 1;
        if query.passes_filters(item) {
            take(key, item);
            remaining -= 1;
        }
        if remaining > 0 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    let has_visited_all = visit.is_continue() && since <= 0;
    if has_visited_all { visited } else { index.count(query.keys(), at) }
}

/// Returns the fields of a record that the index contains.
pub(crate) fn key_value<'a>(key: &'a [u8], item: &Item) -> KeyValue<'a> {
    KeyValue {
        key,
        create_revision: item.create_revision(),
        mod_revision: item.main(),
        version: item.version(),
        ..KeyValue::default()
    }
}

fn read(hits: &mut [Hit], gather: impl Fn(&[Location]) -> Result<Vec<Bytes>>) -> Result<()> {
    // A single key needs no list of locations. Most requests are of this kind.
    let records = match hits {
        [hit] => gather(&[hit.item.location()])?,
        _ => gather(&hits.iter().map(|hit| hit.item.location()).collect::<Vec<_>>())?,
    };
    hits.iter_mut().zip(records).for_each(|(hit, record)| hit.record = record);
    Ok(())
}

fn parse(hit: &Hit) -> Result<KeyValue<'_>> {
    let location = hit.item.location();
    KeyValue::parse(&hit.record).ok_or(Error::BadRecord { location })
}

/// Sorts by a field of the index item. `hits` must be in the order of the visit, which is already right for a sort by key.
fn sort_by_item<T>(hits: &mut [T], query: &RangeQuery, item: impl Fn(&T) -> &Item) {
    let field: fn(&Item) -> i64 = match query.sort_target {
        SortTarget::Version => Item::version,
        SortTarget::Create => Item::create_revision,
        SortTarget::Mod => Item::main,
        SortTarget::Key | SortTarget::Value => return,
    };
    // `go::sort` is Go's unstable sort, so records with equal fields end up in the same order as in etcd.
    let field = |hit: &T| field(item(hit));
    match query.sort_order {
        SortOrder::Descend => go::sort(hits, |a, b| field(b) < field(a)),
        SortOrder::None | SortOrder::Ascend => go::sort(hits, |a, b| field(a) < field(b)),
    }
}

fn sort_by_value(hits: &mut Vec<Hit>, order: SortOrder) -> Result<()> {
    let mut values = Vec::with_capacity(hits.len());
    for (position, hit) in hits.iter().enumerate() {
        values.push((hit.record.slice_ref(parse(hit)?.value), position));
    }
    match order {
        SortOrder::Descend => go::sort(&mut values, |a, b| b.0 < a.0),
        SortOrder::None | SortOrder::Ascend => go::sort(&mut values, |a, b| a.0 < b.0),
    }
    let sorted = |(_, position): &(Bytes, usize)| {
        let hit = &hits[*position];
        Hit { item: hit.item, record: hit.record.clone() }
    };
    *hits = values.iter().map(sorted).collect();
    Ok(())
}

fn strip_value(hit: &mut Hit) -> Result<()> {
    let stripped = KeyValue { value: b"", ..parse(hit)? }.encode();
    hit.record = Bytes::from(stripped);
    Ok(())
}
