//! A cache of frequently read values, whose CRCs are already checked. [`Reader::value`](crate::Reader::value) uses it.
//!
//! The files are usually in the system's page cache. But a system call for a small record takes longer than all other
//! work of a read.
//!
//! The cache is set-associative: the location of a record selects a [`Set`], which has a few slots, called ways. A
//! value is only cached if it causes two consecutive misses of its set. So reading many records once does not evict
//! frequently used values.
//!
//! A location refers to the same record as long as the store is open, so cached values are never outdated. A record
//! that the rewrite of a segment has removed from the files stays in the cache until another record replaces it.

use crate::Location;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

limits::limit! {
    /// Maximum size in bytes of a record whose value is cached. For a larger record, the system call is only a small
    /// part of the cost of a read, because copying the bytes takes longer.
    const CACHED_RECORD_BYTES_MAX: usize = 4 << 10, random_min 1;
    /// Maximum total size in bytes of the cached values. It can be small, because the system's page cache also keeps
    /// the files that are read often.
    const CACHED_BYTES_MAX: usize = 8 << 20, random_min 1;
}

/// Number of groups of sets. A group is allocated when it is first used, so a member with few reads needs little
/// memory.
const GROUPS: usize = 16;
/// Number of sets in a group. One byte of a hash selects the set, so this must be 256.
const SETS: usize = 256;

/// Maximum number of values in a set.
const WAYS: usize = 4;

#[derive(Debug, Default)]
pub(crate) struct ValueCache {
    /// The sets. The location of a record determines its group and its set.
    groups: [OnceLock<Box<[Set]>>; GROUPS],
    /// Total size of the cached values in bytes.
    bytes: AtomicUsize,
}

/// A few cached values with their tags. A lookup that finds nothing reads a single cache line and takes no lock.
#[derive(Debug, Default)]
#[repr(C, align(64))]
struct Set {
    /// For each way, the [`tag`] of its value, or 0 if the way is empty. Only changed while `values` is locked.
    tags: [AtomicU64; WAYS],
    /// Tag of the most recent miss. If the next miss has the same tag, its value should be cached.
    last_miss: AtomicU64,
    values: Mutex<Values>,
}

#[derive(Debug, Default)]
struct Values {
    /// The way in which the next value is stored (round robin).
    next_way: usize,
    values: [Bytes; WAYS],
}

/// Result of a lookup in the cache.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Lookup {
    Hit(Bytes),
    /// The value is not cached. The caller should read it, and pass it to [`ValueCache::keep`].
    MissShouldCache,
    /// The value is not cached, and should not be: it is too large, or this is not its second miss in a row.
    Miss,
}

impl ValueCache {
    pub(crate) fn get(&self, location: Location) -> Lookup {
        if location.len as usize > CACHED_RECORD_BYTES_MAX.get() {
            return Lookup::Miss;
        }
        let tag = tag(location);
        let set = self.select_set(tag);
        if set.find_way(tag).is_some() {
            let cached = set.lock();
            // The value may have been replaced before the lock was acquired.
            if let Some(way) = set.find_way(tag) {
                return Lookup::Hit(cached.values[way].clone());
            }
        }
        if set.last_miss.load(Ordering::Relaxed) == tag {
            return Lookup::MissShouldCache;
        }
        set.last_miss.store(tag, Ordering::Relaxed);
        Lookup::Miss
    }

    pub(crate) fn contains(&self, location: Location) -> bool {
        location.len as usize <= CACHED_RECORD_BYTES_MAX.get()
            && self.select_set(tag(location)).find_way(tag(location)).is_some()
    }

    /// Tries to insert a value into the cache. First evicts the value in the next way of its set, which is the oldest
    /// one. If the new value would exceed the limit of the total size, it is not inserted, and the way stays empty.
    pub(crate) fn keep(&self, location: Location, value: &Bytes) {
        let tag = tag(location);
        let set = self.select_set(tag);
        let mut cached = set.lock();
        // Another thread may have read and added it at the same time.
        if set.find_way(tag).is_some() {
            return;
        }
        let way = cached.next_way;
        cached.next_way = (way + 1) % WAYS;
        set.tags[way].store(0, Ordering::Relaxed);
        let old = std::mem::take(&mut cached.values[way]);
        self.bytes.fetch_sub(old.len(), Ordering::Relaxed);
        if self.bytes.fetch_add(value.len(), Ordering::Relaxed) + value.len()
            > CACHED_BYTES_MAX.get()
        {
            self.bytes.fetch_sub(value.len(), Ordering::Relaxed);
            return;
        }
        cached.values[way] = value.clone();
        set.tags[way].store(tag, Ordering::Relaxed);
    }

    fn select_set(&self, tag: u64) -> &Set {
        // The upper bits of the product depend on all bits of the tag (Fibonacci hashing).
        let [group, set, ..] = tag.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes();
        let sets = self.groups[usize::from(group) % GROUPS]
            .get_or_init(|| (0..SETS).map(|_| Set::default()).collect());
        &sets[usize::from(set)]
    }
}

impl Set {
    /// Returns the way that has the value with this tag.
    fn find_way(&self, tag: u64) -> Option<usize> {
        self.tags.iter().position(|stored| stored.load(Ordering::Relaxed) == tag)
    }

    fn lock(&self) -> MutexGuard<'_, Values> {
        // After a panic, the set is still valid: at most, a value was removed.
        self.values.lock()
    }
}

/// Returns the position of a record as a single number. It is never 0, because a segment starts with a header, so no
/// record has the offset 0.
fn tag(location: Location) -> u64 {
    u64::from(location.segment) << 32 | u64::from(location.offset)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;
    use std::time::Instant;

    fn at(offset: u32, len: usize) -> Location {
        Location { segment: 1, offset, len: u32::try_from(len).unwrap() }
    }

    fn value(location: Location) -> Bytes {
        Bytes::from(vec![location.offset.to_le_bytes()[0]; location.len as usize])
    }

    /// Reads a value in the same way as the store. Returns true if it was not cached.
    fn read(value_cache: &ValueCache, location: Location) -> bool {
        match value_cache.get(location) {
            Lookup::Hit(found) => {
                assert_eq!(found, value(location));
                return false;
            }
            Lookup::MissShouldCache => value_cache.keep(location, &value(location)),
            Lookup::Miss => {}
        }
        true
    }

    #[test]
    fn frequently_read_values_are_cached() {
        let value_cache = ValueCache::default();
        // Reads the records with these numbers. They have 300 bytes each, and the first one has the offset 64.
        let count_misses = |numbers: std::ops::Range<u32>| {
            numbers.filter(|number| read(&value_cache, at(64 + number * 300, 300))).count()
        };
        assert_eq!(count_misses(0..1000), 1000);
        // Values that share a set overwrite each other's `last_miss`, so caching all of them can take several rounds.
        assert!((0..9).any(|_| count_misses(0..1000) == 0));
        // Read many more values than fit, each once.
        assert_eq!(count_misses(1000..100_000), 99_000);
        assert_eq!(count_misses(0..1000), 0);
    }

    /// Reads a value three times. Returns true if the third read is a hit.
    fn third_read_hits(value_cache: &ValueCache, location: Location) -> bool {
        read(value_cache, location);
        read(value_cache, location);
        !read(value_cache, location)
    }

    #[test]
    fn values_are_cached_up_to_the_record_limit_and_the_total_limit() {
        let _limits = (CACHED_RECORD_BYTES_MAX.set(70), CACHED_BYTES_MAX.set(100));
        let value_cache = ValueCache::default();
        assert!(!third_read_hits(&value_cache, at(64, 71)));
        assert!(third_read_hits(&value_cache, at(200, 70)));
        assert!(
            third_read_hits(&value_cache, at(300, 30)),
            "the two values exactly reach the total limit"
        );
        assert!(!third_read_hits(&value_cache, at(400, 1)));
        assert!(
            third_read_hits(&value_cache, at(200, 70))
                && third_read_hits(&value_cache, at(300, 30))
        );
    }

    /// Returns locations of records with these sizes, which all belong to the same set.
    fn in_one_set(value_cache: &ValueCache, sizes: &[usize]) -> Vec<Location> {
        let set = |offset: u32| std::ptr::from_ref(value_cache.select_set(tag(at(offset, 0))));
        let offsets = (64..).filter(|offset| set(*offset) == set(64));
        offsets.zip(sizes).map(|(offset, size)| at(offset, *size)).collect()
    }

    #[test]
    fn the_oldest_value_of_a_full_set_is_replaced() {
        let _limit = CACHED_BYTES_MAX.set(150);
        let value_cache = ValueCache::default();
        let all = in_one_set(&value_cache, &[10, 20, 30, 40, 50, 100, 7]);
        let cached_sizes = || {
            let is_cached = |at: &&Location| matches!(value_cache.get(**at), Lookup::Hit(_));
            all.iter().filter(is_cached).map(|at| at.len).collect::<Vec<_>>()
        };
        let keep = |index: usize| value_cache.keep(all[index], &value(all[index]));
        (0..4).for_each(keep);
        assert_eq!(cached_sizes(), [10, 20, 30, 40]);
        // Adding a cached value again, as two concurrent readers may do, must not evict another value.
        keep(3);
        keep(4);
        assert_eq!(cached_sizes(), [20, 30, 40, 50]);
        // The value of 100 bytes exceeds the total limit and is not added, but the oldest value is still removed.
        keep(5);
        assert_eq!(cached_sizes(), [30, 40, 50]);
        keep(6);
        assert_eq!(cached_sizes(), [40, 50, 7]);
        assert_eq!(value_cache.bytes.load(Ordering::Relaxed), 97);
    }

    #[test]
    fn a_lookup_never_returns_another_value_during_concurrent_evictions() {
        let value_cache = ValueCache::default();
        let all = in_one_set(&value_cache, &[10; 8]);
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| {
                for at in all.iter().cycle().take(100_000) {
                    value_cache.keep(*at, &value(*at));
                }
            });
            while !writer.is_finished() {
                for at in &all {
                    if let Lookup::Hit(found) = value_cache.get(*at) {
                        assert_eq!(found, value(*at));
                    }
                }
            }
        });
    }

    /// Returns true if the thread with this directory in `/proc` sleeps, for example because it waits for a lock.
    fn is_asleep(thread: &Path) -> bool {
        let stat = std::fs::read_to_string(thread.join("stat")).unwrap();
        // The state follows the thread's name, which is in parentheses. `S` means sleeping.
        stat.rsplit(") ").next().unwrap().starts_with('S')
    }

    #[test]
    fn a_value_that_is_replaced_during_a_lookup_is_not_found() {
        let value_cache = ValueCache::default();
        let all = in_one_set(&value_cache, &[10; 5]);
        (0..4).for_each(|way| value_cache.keep(all[way], &value(all[way])));
        let set = value_cache.select_set(tag(all[0]));
        let (started_tx, started) = crossbeam_channel::bounded(1);
        std::thread::scope(|scope| {
            let mut cached = set.lock();
            let reader = scope.spawn(|| {
                started_tx.send(std::fs::read_link("/proc/thread-self").unwrap()).unwrap();
                value_cache.get(all[0])
            });
            let thread = Path::new("/proc").join(started.recv().unwrap());
            let began = Instant::now();
            // Wait until the reader has found the tag of its value and blocks on the lock. Then replace the value.
            while !is_asleep(&thread) {
                assert!(
                    began.elapsed().as_secs() < 30,
                    "the reader did not block on the lock within 30 s"
                );
                std::thread::yield_now();
            }
            set.tags[0].store(tag(all[4]), Ordering::Relaxed);
            cached.values[0] = value(all[4]);
            drop(cached);
            assert_eq!(reader.join().unwrap(), Lookup::Miss);
        });
    }

    #[test]
    fn random_reads_return_correct_values_and_keep_the_byte_count_exact() {
        for seed in 0..100 {
            let _limits = (CACHED_BYTES_MAX.set(700), CACHED_RECORD_BYTES_MAX.set(300));
            let (value_cache, mut random) = (ValueCache::default(), testkit::Rng::new(seed));
            let sizes: Vec<usize> = (0..12).map(|_| random.below(320)).collect();
            let all = in_one_set(&value_cache, &sizes);
            for _ in 0..200 {
                read(&value_cache, random.pick(&all));
                let set = value_cache.select_set(tag(all[0]));
                let kept: usize = set.lock().values.iter().map(Bytes::len).sum();
                assert_eq!(kept, value_cache.bytes.load(Ordering::Relaxed));
                assert!(kept <= 700, "{kept}");
            }
        }
    }

    #[test]
    fn the_cache_stays_within_its_memory_limit() {
        let value_cache = ValueCache::default();
        // 10,000 records of the maximum size exceed the total limit. Each is read twice in a row, to be cached.
        for _ in 0..3 {
            for number in 0..10_000 {
                read(&value_cache, at(64 + number * 5000, CACHED_RECORD_BYTES_MAX.get()));
                read(&value_cache, at(64 + number * 5000, CACHED_RECORD_BYTES_MAX.get()));
                assert!(value_cache.bytes.load(Ordering::Relaxed) <= CACHED_BYTES_MAX.get());
            }
        }
        let set_bytes = |set: &Set| -> usize { set.lock().values.iter().map(Bytes::len).sum() };
        let sets = value_cache.groups.iter().filter_map(OnceLock::get).flatten();
        let kept: usize = sets.map(set_bytes).sum();
        assert_eq!(kept, value_cache.bytes.load(Ordering::Relaxed));
        assert!(kept > CACHED_BYTES_MAX.get() / 2, "{kept}");
        assert!(
            (0..3).all(|_| read(&value_cache, at(7, CACHED_RECORD_BYTES_MAX.get() + 1))),
            "a record above the size limit is never cached"
        );
    }
}
