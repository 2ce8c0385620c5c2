//! Tests of the log's bounds and conflicts with small logs.

use super::*;
use crate::memory_storage::MemoryStorage;
use raftpb::SnapshotMetadata;

fn entry(index: u64, term: u64) -> Entry {
    Entry { index: Some(index), term: Some(term), ..Entry::default() }
}

/// Returns a log with one entry for each of `terms`. The first `stable` entries are in storage, the others are
/// unstable.
fn log(terms: &[u64], stable: usize) -> RaftLog<MemoryStorage> {
    let entries: Vec<Entry> = terms.iter().zip(1..).map(|(term, i)| entry(i, *term)).collect();
    let mut storage = MemoryStorage::new();
    storage.append(&entries[..stable]);
    let mut log = RaftLog::new(storage, u64::MAX).expect("`MemoryStorage` does not fail");
    log.append(entries[stable..].iter().cloned());
    log
}

#[test]
fn an_append_matches_conflicts_or_is_rejected() {
    // The log has the terms 1, 2 and 3, and the commit index 1. The arguments are:
    // - `prev`: the (index, term) of the entry that precedes the new entries.
    // - `new`: the (index, term) of each new entry.
    // - `commit`: the leader's commit index.
    // - `want`: (last index of the append, last index of the log, commit index), or `None` if the append is rejected.
    let check = |prev: (u64, u64), new: &[(u64, u64)], commit, want: Option<(u64, u64, u64)>| {
        let mut log = log(&[1, 2, 3], 2);
        log.commit_to(1);
        let prev = EntryId { term: prev.1, index: prev.0 };
        let entries = new.iter().map(|(index, term)| entry(*index, *term)).collect();
        let last_new = log.maybe_append(prev, entries, commit);
        assert_eq!(last_new.map(|last| (last, log.last_index(), log.committed)), want);
    };
    check((3, 3), &[(4, 4)], 1, Some((4, 4, 1)));
    check((3, 3), &[(4, 4)], 4, Some((4, 4, 4)));
    check((3, 3), &[], 9, Some((3, 3, 3))); // commits only entries that are known to match
    check((1, 1), &[], 3, Some((1, 3, 1)));
    check((1, 1), &[(2, 4)], 2, Some((2, 2, 2))); // replaces entry 2 and removes entry 3
    check((0, 0), &[(1, 1), (2, 2), (3, 3)], 2, Some((3, 3, 2)));
    check((3, 2), &[(4, 4)], 3, None);
    check((4, 4), &[(5, 4)], 3, None);
}

#[test]
#[should_panic = "conflicts with a committed entry"]
fn a_committed_entry_is_never_replaced() {
    let mut log = log(&[1, 2, 3], 3);
    log.commit_to(2);
    log.maybe_append(EntryId { term: 1, index: 1 }, vec![entry(2, 5)], 2);
}

#[test]
fn replaced_entries_are_not_stable() {
    let mut log = log(&[1, 2, 3], 3);
    assert_eq!(log.stable_index(), 3);
    let new = [entry(2, 4), entry(3, 4)];
    log.maybe_append(EntryId { term: 1, index: 1 }, new.to_vec(), 1);
    assert_eq!(log.stable_index(), 1);
    log.storage.append(&new);
    log.unstable.stable_to(EntryId { term: 4, index: 3 });
    assert_eq!(log.stable_index(), 3);
}

/// The storage still contains the old entries 2 and 3. If they counted as stable, the server would write the results of
/// the new entries 2 and 3 to its store, although its durable log contains the old ones.
#[test]
fn replaced_entries_do_not_become_stable_when_a_snapshot_arrives() {
    let mut log = log(&[1, 2, 3], 3);
    log.maybe_append(EntryId { term: 1, index: 1 }, vec![entry(2, 4), entry(3, 4)], 3);
    let snapshot = |index| {
        let metadata = SnapshotMetadata { index: Some(index), term: Some(4), conf_state: None };
        Snapshot { metadata: Some(metadata), data: None }
    };
    for index in [5, 6] {
        log.restore(snapshot(index));
        assert_eq!(log.stable_index(), 1);
    }
    log.storage.apply_snapshot(snapshot(6)).expect("the snapshot is newer than the storage");
    log.unstable.stable_snapshot_to(6);
    assert_eq!(log.stable_index(), 6);
}

#[test]
fn the_conflict_hint_skips_terms() {
    let log = log(&[2, 2, 5, 5, 5], 3);
    // Returns (index, term) of the last entry up to `index` whose term is at most `term`. If `index` is beyond the end
    // of the log, returns `index` with the term 0, which means unknown.
    let hint = |index, term| log.find_conflict_by_term(index, term);
    assert_eq!(hint(100, 2), (100, 0)); // beyond the end of the log
    assert_eq!(hint(5, 6), (5, 5));
    assert_eq!(hint(5, 4), (2, 2));
    assert_eq!(hint(5, 2), (2, 2));
    assert_eq!(hint(5, 1), (0, 0));
}

#[test]
fn slices_span_stable_and_unstable_entries_and_obey_the_size_limit() {
    for stable in 0..=5 {
        let log = log(&[1, 1, 1, 1, 1], stable);
        let size = entry(1, 1).encoded_len() as u64;
        for entries_that_fit in 0..6 {
            let indexes: Vec<u64> = log
                .slice(2, 6, entries_that_fit * size)
                .expect("the entries are not compacted")
                .iter()
                .map(Entry::index)
                .collect();
            let count = entries_that_fit.clamp(1, 4);
            assert_eq!(indexes, (2..2 + count).collect::<Vec<_>>(), "stable {stable}");
        }
    }
}

#[test]
fn unstable_committed_entries_are_returned_only_if_allowed_and_only_once() {
    let mut log = log(&[1, 1, 1], 1);
    log.commit_to(2);
    // The boolean argument of these methods is `allow_unstable`. The 8 below is an arbitrary size in bytes.
    assert_eq!(log.next_committed_entries(false).len(), 1);
    assert_eq!(log.next_committed_entries(true).len(), 2);
    log.accept_applying(2, 8, true);
    log.applied_to(2, 8);
    assert!(!log.has_next_committed_entries(true));
    // The local write finishes after the entry is applied. No entry is returned twice.
    log.unstable.accept_in_progress();
    log.unstable.stable_to(EntryId { term: 1, index: 3 });
    log.storage.append(&[entry(2, 1), entry(3, 1)]);
    assert!(!log.has_next_committed_entries(true));
    assert_eq!((log.applied, log.unstable.offset), (2, 4));
}

/// If the size limit has cut off committed entries, the log returns no more until some returned entries are applied.
#[test]
fn entries_beyond_the_apply_size_limit_wait_until_earlier_ones_are_applied() {
    let mut log = log(&[1, 1, 1], 3);
    let size = entry(1, 1).encoded_len() as u64;
    log.applying_size_max = 2 * size - 1;
    log.commit_to(3);
    assert_eq!(log.next_committed_entries(true), [entry(1, 1)]);
    log.accept_applying(1, size, true);
    assert!(!log.has_next_committed_entries(true), "entry 1 must be applied first");
    log.applied_to(1, size);
    assert_eq!(log.next_committed_entries(true), [entry(2, 1)]);
    // If the limit did not truncate the entries, newly committed ones are returned immediately.
    log.applying_size_max = u64::MAX;
    log.accept_applying(3, 2 * size, true);
    log.append([entry(4, 1)]);
    log.commit_to(4);
    assert_eq!(log.next_committed_entries(true), [entry(4, 1)]);
}

/// Entries 2 and 3 are replaced while they are being written. The completion of that write must not mark the new entry
/// 2 as stable.
#[test]
fn late_writes_of_replaced_entries_are_ignored() {
    let mut log = log(&[1, 1, 1], 0);
    log.unstable.accept_in_progress();
    log.append([entry(2, 2)]);
    log.unstable.stable_to(EntryId { term: 1, index: 3 });
    assert_eq!(log.unstable.offset, 1);
    log.unstable.stable_to(EntryId { term: 1, index: 1 });
    assert_eq!(log.unstable.offset, 2);
    assert_eq!(log.unstable.next_entries(), [entry(2, 2)]);
}

#[test]
fn all_pages_of_unapplied_entries_are_searched() {
    let mut log = log(&[1, 1, 1], 3);
    // `any_unapplied` reads the log in pages of this size in bytes, so each page contains a single entry.
    log.applying_size_max = 1;
    log.commit_to(2);
    assert!(log.any_unapplied(|entry| entry.index() == 2));
    assert!(!log.any_unapplied(|entry| entry.index() == 3), "entry 3 is not committed");
    log.applied_to(1, 0);
    assert!(!log.any_unapplied(|entry| entry.index() == 1), "entry 1 is applied");
}

#[test]
fn entries_before_a_snapshot_are_not_available() {
    let mut log = log(&[1, 1, 1], 3);
    let metadata = SnapshotMetadata { index: Some(7), term: Some(2), conf_state: None };
    log.restore(Snapshot { metadata: Some(metadata), data: None });
    // The storage still contains the old entries, which can differ from the leader's.
    assert_eq!(log.entries(2, u64::MAX), None);
    assert_eq!(log.entries(8, u64::MAX), Some(Vec::new()));
}

/// Returns the message with which `call` panics.
fn panic_message<T>(call: impl FnOnce() -> T) -> String {
    let call = std::panic::AssertUnwindSafe(|| drop(call()));
    let panic = std::panic::catch_unwind(call).expect_err("the call panics");
    *panic.downcast().expect("the panic payload is a `String`")
}

#[test]
fn panics_about_a_wrong_index_contain_the_bounds_of_the_log() {
    let stable_log = || log(&[1, 1, 1], 3);
    let message = panic_message(|| stable_log().commit_to(4));
    assert!(message.starts_with("commit index 4 is beyond the last entry 3: "), "{message}");
    let message = panic_message(|| stable_log().slice(2, 5, 0));
    assert_eq!(message, "log entries [2, 5) out of bounds, last is 3");
    let message = panic_message(|| stable_log().append([entry(5, 1)]));
    assert_eq!(message, "entry 5 would leave a gap after 3");
    let message = panic_message(|| log(&[1, 1, 1], 1).unstable.range(1, 3).len());
    assert_eq!(message, "unstable entries [1, 3) out of bounds [2, 4)");
    let message = panic_message(|| stable_log().storage.append(&[entry(5, 1)]));
    assert_eq!(message, "entry 5 would leave a gap in the log after entry 3");
}

#[test]
fn slices_are_the_longest_that_obey_the_limit() {
    let mut rng = testkit::Rng::new(3);
    for _ in 0..300 {
        let with_data = |index| Entry {
            data: Some(vec![0; rng.pick(&[0, 1, 30, 200])].into()),
            ..entry(index, 1)
        };
        let entries: Vec<Entry> = (1..=6).map(with_data).collect();
        let stable = rng.below(7_usize);
        let mut log = log(&[], 0);
        log.storage.append(&entries[..stable]);
        log.unstable = Unstable::new(stable as u64 + 1);
        log.append(entries[stable..].iter().cloned());
        let (skipped, size_max) = (rng.below(6_usize), rng.below(500_u64));
        let count = (1..=6 - skipped)
            .rev()
            .find(|count| encoded_size(&entries[skipped..skipped + count]) <= size_max);
        let expected = &entries[skipped..skipped + count.unwrap_or(1)];
        let found =
            log.slice(skipped as u64 + 1, 7, size_max).expect("the entries are not compacted");
        assert_eq!(found, expected, "{stable} stable entries, limit of {size_max} bytes");
    }
}
