//! [`Table`], a map with limited memory from names to request counters. There is one table for key prefixes, one for
//! users, and one for the addresses of closed connections.
//!
//! The counters of a row (reads, writes, bytes and so on) are its *figures*, of the type `Figures`. Its *load* is a
//! weighted sum of these counters, which estimates the cost of the requests: a put of a small value has the load 1.
//!
//! If a shard of the table is full, its rows with the least load are merged into their parents: `/a/b/` into `/a/`. The
//! parent of a user or an address is the row without a name. So the sum of all rows stays exact, but a row that is
//! created again lacks its earlier load. Each shard keeps an upper bound for this missing load, `error_bound`.
//!
//! Invariants:
//! - The row without a name is never removed.
//! - While rows are moved to their parents, [`Table::merging`] is locked. All functions that read the whole table lock
//!   it too, so that they see each request once.

use crate::figures::{Figures, Ids, Work};
use foldhash::fast::RandomState;
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, Hasher};

/// Figures by name, in `SHARDS` parts with separate locks.
#[derive(Debug)]
pub(crate) struct Table<const SHARDS: usize> {
    shards: [Mutex<Shard>; SHARDS],
    limits: ShardLimits,
    /// Returns the name of the row into which a row is merged.
    parent: fn(&[u8]) -> &[u8],
    hasher: RandomState,
    merging: Mutex<()>,
}

/// The maximum size of a shard.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ShardLimits {
    /// Number of rows. Must be at least 2, so that a full shard can keep half of its rows.
    pub rows: usize,
    /// Bytes of all names.
    pub name_bytes: usize,
}

/// A part of a table. It has its own cache lines, so that requests for different shards do not slow each other down.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Shard {
    /// The rows by the hashes of their names. Two names with the same hash share a row. The hash has a random seed, so
    /// users cannot choose such names.
    rows: HashMap<u64, Row, BuildHasherDefault<IdentityHasher>>,
    name_bytes: usize,
    /// The maximum load that a row can lack, because the row was merged into its parent and then created again.
    error_bound: Loads,
}

/// The figures of one name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Row {
    pub name: Box<[u8]>,
    /// The figures of the current period, which started with the last call of [`Table::start_period`].
    pub recent: Figures,
    /// The figures of all earlier periods.
    pub older: Figures,
}

/// The loads in the current period, and before it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Loads {
    pub recent: f64,
    pub older: f64,
}

impl Row {
    /// Returns the figures of the current period if `only_recent` is true, and otherwise those of all periods.
    pub(crate) fn figures(&self, only_recent: bool) -> Figures {
        let mut figures = self.recent.clone();
        if !only_recent {
            figures.merge(&self.older);
        }
        figures
    }

    fn loads(&self) -> Loads {
        Loads { recent: self.recent.load(), older: self.older.load() }
    }

    fn merge(&mut self, other: &Self) {
        self.recent.merge(&other.recent);
        self.older.merge(&other.older);
    }
}

impl<const SHARDS: usize> Table<SHARDS> {
    /// Creates an empty table.
    pub(crate) fn new(
        limits: ShardLimits,
        parent: fn(&[u8]) -> &[u8],
        hasher: RandomState,
    ) -> Self {
        let shards = std::array::from_fn(|_| Mutex::default());
        Self { shards, limits, parent, hasher, merging: Mutex::default() }
    }

    /// Adds `work`, a list of `N` counters with their increments, to the row `prefix`, whose hash is `hash`. Creates
    /// the row if necessary. `ids` identifies the client and the user of the request. The row uses them to find the
    /// client and the user that send most of its requests.
    ///
    /// Inlining lets the compiler see which counters are in `work`, so that it can remove the loops over them.
    #[inline(always)]
    #[allow(clippy::inline_always, reason = "the counters must be constants of the caller")]
    pub(crate) fn count_in_prefix<const N: usize>(
        &self,
        hash: u64,
        prefix: &[u8],
        work: Work<N>,
        ids: Ids,
    ) {
        if let Some(row) = self.shard(hash).rows.get_mut(&hash) {
            return row.recent.count_in_prefix(work, ids);
        }
        let mut figures = Figures::default();
        figures.count_in_prefix(work, ids);
        self.add_row(prefix, figures);
    }

    /// Adds figures of the current period to the row `name`, whose hash is `hash`. Creates the row if necessary.
    pub(crate) fn add(&self, hash: u64, name: &[u8], figures: &Figures) {
        if let Some(row) = self.shard(hash).rows.get_mut(&hash) {
            return row.recent.merge(figures);
        }
        self.add_row(name, figures.clone());
    }

    #[cold]
    fn add_row(&self, name: &[u8], recent: Figures) {
        if !recent.is_empty() {
            self.merge(Row { name: name.into(), recent, ..Row::default() });
        }
    }

    /// Adds the figures of `row` to the row with the same name, or inserts `row`. If its shard is full, first merges
    /// half of the shard's rows into their parents.
    pub(crate) fn merge(&self, row: Row) {
        let hash = hash_name(&self.hasher, &row.name);
        let Some(row) = self.shard(hash).try_merge(hash, row, self.limits) else { return };
        let _merging = self.lock_merging();
        let mut to_insert = vec![row];
        // The loop ends, because each removed row gets the name of its parent, which is shorter.
        while let Some(row) = to_insert.pop() {
            let hash = hash_name(&self.hasher, &row.name);
            let mut shard = self.shard(hash);
            if let Some(row) = shard.try_merge(hash, row, self.limits) {
                let removed = shard.remove_smaller_half().into_iter();
                to_insert.extend(
                    removed.map(|row| Row { name: (self.parent)(&row.name).into(), ..row }),
                );
                to_insert.push(row);
            }
        }
    }

    /// Starts a new period: moves the `recent` figures of all rows to their `older` figures.
    pub(crate) fn start_period(&self) {
        let _merging = self.lock_merging();
        for shard in &self.shards {
            let mut shard = shard.lock();
            for row in shard.rows.values_mut() {
                row.older.merge(&std::mem::take(&mut row.recent));
            }
            shard.error_bound.older += std::mem::take(&mut shard.error_bound.recent);
        }
    }

    /// Passes each row to `visit`, with the hash of its name. Returns the maximum load that a row can lack.
    pub(crate) fn visit(&self, mut visit: impl FnMut(u64, &Row)) -> Loads {
        let _merging = self.lock_merging();
        let mut error_bound = Loads::default();
        for shard in &self.shards {
            let shard = shard.lock();
            shard.rows.iter().for_each(|(hash, row)| visit(*hash, row));
            error_bound.recent = error_bound.recent.max(shard.error_bound.recent);
            error_bound.older = error_bound.older.max(shard.error_bound.older);
        }
        error_bound
    }

    /// Returns the size of the table in memory.
    #[cfg(test)]
    pub(crate) fn memory_bytes(&self) -> usize {
        let bytes = self.shards.iter().map(|shard| {
            let shard = shard.lock();
            // A map has one byte more for each entry, and is never more than 7/8 full.
            let entries = (size_of::<(u64, Row)>() + 1) * shard.rows.capacity() * 8 / 7;
            // Each name is an allocation.
            entries
                + shard.rows.values().map(|row| row.name.len().next_multiple_of(16)).sum::<usize>()
        });
        bytes.sum()
    }

    /// Adds names of six bytes to one shard until it is full. Returns the number of rows that fitted into it.
    #[cfg(test)]
    pub(crate) fn fill_shard(&self) -> usize {
        use crate::figures::{Counter, Counters};
        let mut counters = Counters::default();
        counters.add([(Counter::Writes, 1)]);
        let figures = Figures::new(counters, Ids::default());
        let address = |shard: MutexGuard<'_, Shard>| &raw const *shard;
        let first = address(self.shards[0].lock());
        let names = (0..10_000).map(|number| format!("/{number:04}/").into_bytes());
        let names = names.map(|name| (hash_name(&self.hasher, &name), name));
        let names = names.filter(|(hash, _)| address(self.shard(*hash)) == first);
        let is_kept = |(hash, name): &(u64, Vec<u8>)| {
            self.add(*hash, name, &figures);
            // The error bound stays 0 until rows are merged.
            self.visit(|_, _| ()).recent <= 0.0
        };
        names.take_while(is_kept).count()
    }

    #[inline]
    fn shard(&self, hash: u64) -> MutexGuard<'_, Shard> {
        // The map of a shard uses the lowest and the highest bits of the hash, so the middle bits select the shard.
        // `id` only truncates the number to 32 bits here.
        self.shards[id(hash >> 32) as usize % SHARDS].lock()
    }

    fn lock_merging(&self) -> MutexGuard<'_, ()> {
        self.merging.lock()
    }
}

/// Returns the hash of a name: a key prefix, a user name or a client's address. The lower 32 bits of the hash stand for
/// that name in [`Ids`].
#[inline]
pub(crate) fn hash_name(hasher: &RandomState, name: &[u8]) -> u64 {
    let mut hasher = hasher.build_hasher();
    hasher.write(name);
    hasher.finish()
}

/// Returns the lower 32 bits of a hash. For the hash of a name, they are its id in `Ids`.
#[allow(clippy::cast_possible_truncation, reason = "the lower half of a hash is a hash")]
pub(crate) fn id(hash: u64) -> u32 {
    hash as u32
}

impl Shard {
    /// Adds the figures of `row` to the row with the same name, or inserts `row`. Returns `row` back if it is new and
    /// the shard is full.
    fn try_merge(&mut self, hash: u64, row: Row, limits: ShardLimits) -> Option<Row> {
        if let Some(existing) = self.rows.get_mut(&hash) {
            existing.merge(&row);
            return None;
        }
        // A shard with fewer than two rows accepts a name of any size, because it has no half to remove.
        let is_full = self.rows.len() >= limits.rows
            || self.name_bytes + row.name.len() > limits.name_bytes && self.rows.len() > 1;
        if is_full {
            return Some(row);
        }
        self.name_bytes += row.name.len();
        self.rows.insert(hash, row);
        None
    }

    /// Removes the half of the rows with the least load, and returns it. Keeps the row without a name.
    fn remove_smaller_half(&mut self) -> Vec<Row> {
        let load = |row: &Row| match *row.name {
            [] => f64::INFINITY,
            _ => row.recent.load() + row.older.load(),
        };
        // Removing single keys would leave tombstones that make the map grow. So empty the map, and refill it.
        let rows = self.rows.drain().map(|(hash, row)| (load(&row), hash, row));
        let mut rows: Vec<_> = rows.collect();
        let kept_count = rows.len() / 2;
        rows.select_nth_unstable_by(kept_count, |(a, ..), (b, ..)| b.total_cmp(a));
        let removed: Vec<Row> = rows.drain(kept_count..).map(|(.., row)| row).collect();
        self.rows.extend(rows.into_iter().map(|(_, hash, row)| (hash, row)));
        self.name_bytes -= removed.iter().map(|row| row.name.len()).sum::<usize>();
        let loads = removed.iter().map(Row::loads);
        let largest = loads.fold(Loads::default(), |a, b| Loads {
            recent: a.recent.max(b.recent),
            older: a.older.max(b.older),
        });
        // A row can be created again and removed by each call, so the errors of all calls add up.
        self.error_bound.recent += largest.recent;
        self.error_bound.older += largest.older;
        removed
    }
}

/// A hasher for keys that are already hashes: it returns the key unchanged.
#[derive(Clone, Copy, Debug, Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn write(&mut self, _: &[u8]) {
        unreachable!("the keys are numbers")
    }

    #[inline]
    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }

    #[inline]
    fn finish(&self) -> u64 {
        self.0
    }
}
