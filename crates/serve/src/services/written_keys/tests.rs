//! Tests of the checks that a transaction does not write a key twice. Compares them with simple, slow models, and
//! checks that large requests need little time.

use super::*;
use api::etcdserverpb::{DeleteRangeRequest, PutRequest, TxnRequest};
use std::time::{Duration, Instant};
use testkit::Rng;

fn put(key: impl Into<Bytes>) -> RequestOp {
    let put = PutRequest { key: key.into(), ..PutRequest::default() };
    RequestOp { request: Some(Request::RequestPut(put)) }
}

fn delete(key: impl Into<Bytes>, range_end: impl Into<Bytes>) -> RequestOp {
    let (key, range_end) = (key.into(), range_end.into());
    let delete = DeleteRangeRequest { key, range_end, ..DeleteRangeRequest::default() };
    RequestOp { request: Some(Request::RequestDeleteRange(delete)) }
}

fn txn(success: Vec<RequestOp>, failure: Vec<RequestOp>) -> RequestOp {
    let txn = TxnRequest { success, failure, ..TxnRequest::default() };
    RequestOp { request: Some(Request::RequestTxn(txn)) }
}

/// Returns up to `len_max` operations, with transactions of up to `depth` levels.
fn random_ops(rng: &mut Rng, len_max: usize, depth: usize) -> Vec<RequestOp> {
    let keys = ["a", "b", "c", "d", "e", "f", "g", "h"];
    let ops = 0..rng.below(len_max + 1);
    ops.map(|_| match rng.below(8) {
        0..3 if depth > 0 => {
            txn(random_ops(rng, len_max, depth - 1), random_ops(rng, len_max, depth - 1))
        }
        0..5 => {
            let mut op = put(rng.pick(&keys));
            if let Some(Request::RequestPut(put)) = &mut op.request {
                (put.ignore_value, put.ignore_lease) = (rng.one_in(4), rng.one_in(4));
            }
            op
        }
        5 => delete(rng.pick(&keys), ""),
        6 => delete(rng.pick(&keys), rng.pick(&keys)),
        _ => delete(rng.pick(&keys), "\0"),
    })
    .collect()
}

/// The keys of all puts, and the key and the range end of all deletions.
type AllWrites = (Vec<Bytes>, Vec<(Bytes, Bytes)>);

/// Returns true if one of the `deletions` covers `key`. Like etcd's check, compares the range end `\0` as an ordinary
/// key, so such a deletion covers nothing.
fn is_deleted(deletions: &[(Bytes, Bytes)], key: &Bytes) -> bool {
    deletions.iter().any(|(start, end)| match end.is_empty() {
        true => start == key,
        false => start <= key && key < end,
    })
}

/// The model of [`written_keys`]. Compares each put with all writes that were collected before it. Returns all writes,
/// or `None` if two of them overlap.
fn all_writes(ops: &[RequestOp]) -> Option<AllWrites> {
    let (mut puts, mut deletions) = AllWrites::default();
    for op in ops {
        if let Some(Request::RequestDeleteRange(delete)) = &op.request {
            deletions.push((delete.key.clone(), delete.range_end.clone()));
        }
    }
    for op in ops {
        let Some(Request::RequestTxn(nested)) = &op.request else { continue };
        let [success, failure] = [all_writes(&nested.success)?, all_writes(&nested.failure)?];
        let mut nested_puts = success.0.iter().chain(&failure.0);
        if nested_puts.any(|key| puts.contains(key) || is_deleted(&deletions, key)) {
            return None;
        }
        puts.extend([success.0, failure.0].concat());
        deletions.extend([success.1, failure.1].concat());
    }
    for op in ops {
        let Some(Request::RequestPut(put)) = &op.request else { continue };
        if puts.contains(&put.key) || is_deleted(&deletions, &put.key) {
            return None;
        }
        puts.push(put.key.clone());
    }
    Some((puts, deletions))
}

/// The model of [`check_ignored_fields`]. A put with `ignore_value` or `ignore_lease` needs an existing key. So it is
/// invalid after an *open deletion* that covers its key: a deletion with the range end `\0` (all following keys).
///
/// `starts` has the start keys of the open deletions that may be executed before `ops`. Returns `starts` with those of
/// `ops` added, or `None` if `ops` contains an invalid put.
fn open_deletion_starts(ops: &[RequestOp], mut starts: BTreeSet<Bytes>) -> Option<BTreeSet<Bytes>> {
    for op in ops {
        match op.request.as_ref()? {
            Request::RequestDeleteRange(delete) if delete.range_end == "\0" => {
                starts.insert(delete.key.clone());
            }
            Request::RequestPut(put)
                if (put.ignore_value || put.ignore_lease)
                    && starts.iter().any(|start| *start <= put.key) =>
            {
                return None;
            }
            Request::RequestTxn(nested) => {
                let success = open_deletion_starts(&nested.success, starts.clone())?;
                starts = open_deletion_starts(&nested.failure, starts)?;
                starts.extend(success);
            }
            _ => {}
        }
    }
    Some(starts)
}

#[test]
fn the_checks_agree_with_simple_models_on_random_transactions() {
    let (mut rng, mut accepted) = (Rng::new(1), [0; 2]);
    for _ in 0..5_000 {
        let (len_max, depth) = (1 + rng.below(5), rng.below(3));
        let ops = random_ops(&mut rng, len_max, depth);
        let found = [written_keys(&ops).is_ok(), check_ignored_fields(&ops, None).is_ok()];
        let starts = open_deletion_starts(&ops, BTreeSet::new());
        let expected = [all_writes(&ops).is_some(), starts.is_some()];
        assert_eq!(found, expected, "{ops:?}");
        assert_eq!(check(&ops).is_ok(), found == [true; 2], "{ops:?}");
        accepted.iter_mut().zip(found).for_each(|(count, is_valid)| *count += i32::from(is_valid));
    }
    // Each check must have accepted and rejected many transactions, or the comparison would prove little.
    assert!(accepted.iter().all(|count| (100..4_900).contains(count)), "{accepted:?}");
}

/// If both branches of a nested transaction returned a copy of the earlier deletions, and the copies were joined, each
/// transaction would double the list.
#[test]
fn many_transactions_after_a_deletion_need_little_memory() {
    let nested = (0..10_000).map(|_| txn(vec![], vec![]));
    let ops: Vec<_> = [delete("b", "\0")].into_iter().chain(nested).collect();
    assert_eq!(check(&ops), Ok(()));
}

/// Comparing each put with each deletion would take minutes.
#[test]
fn many_puts_and_deletions_need_little_time() {
    let key = |number: u32| Bytes::copy_from_slice(&number.to_be_bytes());
    let numbers = || (0..150_000).step_by(3);
    let puts: Vec<_> = numbers().map(|number| put(key(number))).collect();
    let keys = numbers().map(|number| delete(key(number + 1), ""));
    let ranges = numbers().map(|number| delete(key(number + 1), key(number + 3)));
    let start = Instant::now();
    for deletions in [keys.collect::<Vec<_>>(), ranges.collect()] {
        assert_eq!(check(&[&deletions[..], &puts].concat()), Ok(()));
        // Merging the sets at each level must not take long either.
        let innermost = vec![txn(deletions, vec![]), txn(vec![], puts.clone())];
        let nest = |inner, level: u8| vec![txn(inner, vec![]), put(vec![level])];
        assert_eq!(check(&(1..40).fold(innermost, nest)), Ok(()));
    }
    assert!(start.elapsed() < Duration::from_secs(20), "{:?}", start.elapsed());
}
