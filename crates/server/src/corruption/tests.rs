//! Tests of the decisions that depend on hashes: whether a member may serve clients, which member is corrupt, and which
//! hash is compared next.

use super::*;
use testkit::Logs;
use tracing::Level;

/// The member that compares the hashes: the leader, or a member that checks its data at startup.
const LOCAL_ID: u64 = 1;

/// Returns the hash of the keys at `hash_revision`, on a member whose last compaction was at `compact_revision`.
fn hash(hash: u32, compact_revision: i64, hash_revision: i64) -> KeyHash {
    KeyHash { hash, compact_revision, hash_revision }
}

/// Returns the reply of member `id`, which is at revision 10 and reports the hash `crc` for that revision.
fn peer_hash(id: u64, crc: u32, compact_revision: i64) -> PeerHash {
    let reply = MemberHash { keys: hash(crc, compact_revision, 10), revision: 10 };
    PeerHash { id, urls: vec![format!("http://m{id}")], reply: Ok(reply) }
}

fn no_hash(id: u64, error: HashError) -> PeerHash {
    PeerHash { id, urls: Vec::new(), reply: Err(error) }
}

/// Only hashes with the same compact revision are comparable. A peer with another compact revision, or without a hash,
/// does not prevent the start. Each case has the replies of the peers, and whether the member may serve clients.
#[test]
fn a_member_serves_clients_unless_another_has_different_keys() {
    let own = hash(7, 3, 10);
    let cases = [
        (vec![], true),
        (vec![peer_hash(2, 7, 3)], true),
        (vec![peer_hash(2, 8, 3)], false),
        (vec![peer_hash(2, 8, 4)], true),
        (vec![peer_hash(2, 7, 4)], true),
        (vec![peer_hash(2, 7, 3), peer_hash(3, 8, 3)], false),
        (vec![peer_hash(2, 8, 3), no_hash(3, HashError::Failed)], false),
        (vec![no_hash(2, HashError::FutureRev)], true),
        (vec![no_hash(2, HashError::Compacted)], true),
        (vec![no_hash(2, HashError::OtherCluster)], true),
        (vec![no_hash(2, HashError::Failed), no_hash(3, HashError::Failed)], true),
    ];
    for (others, may_serve) in cases {
        assert_eq!(may_serve_clients(LOCAL_ID, own, &others), may_serve, "{others:?}");
    }
}

#[test]
fn the_first_member_with_different_keys_is_corrupt() {
    let own = hash(7, 3, 10);
    // A follower with the leader's hash, whose current revision is `revision`.
    let ahead = |id, revision| {
        let reply = MemberHash { keys: own, revision };
        PeerHash { id, urls: Vec::new(), reply: Ok(reply) }
    };
    // The leader computes `own` before it requests the hashes of the `others`, and `after` when they have replied.
    let check = |others: Vec<PeerHash>, after: KeyHash, corrupt: Option<u64>| {
        assert_eq!(
            find_corrupt_member(LOCAL_ID, own, &others, after),
            corrupt,
            "{others:?}, {after:?}"
        );
    };
    check(vec![], own, None);
    // The leader's keys have changed at the same revision.
    check(vec![], hash(8, 3, 10), Some(LOCAL_ID));
    check(vec![peer_hash(2, 8, 3)], hash(8, 3, 10), Some(LOCAL_ID));
    // A new revision or a compaction explains the difference.
    check(vec![], hash(8, 3, 11), None);
    check(vec![], hash(8, 4, 10), None);
    check(vec![peer_hash(2, 7, 3), peer_hash(3, 7, 3)], own, None);
    check(vec![peer_hash(2, 7, 3), peer_hash(3, 8, 3)], own, Some(3));
    check(vec![peer_hash(2, 8, 3), peer_hash(3, 8, 3)], own, Some(2));
    // The leader's first hash is compared, even if its keys have changed since.
    check(vec![peer_hash(2, 8, 3)], hash(9, 4, 12), Some(2));
    check(vec![peer_hash(2, 7, 3)], hash(9, 4, 12), None);
    // The follower has compacted further than the leader had at first, but no further than the leader has now.
    check(vec![peer_hash(2, 8, 4)], hash(9, 4, 12), None);
    // A follower that has compacted further than the leader is corrupt. One that lags cannot be compared.
    check(vec![peer_hash(2, 8, 4)], own, Some(2));
    check(vec![peer_hash(2, 8, 2)], own, None);
    // No follower can be ahead of the leader.
    check(vec![ahead(2, 11)], own, Some(2));
    check(vec![ahead(2, 11)], hash(8, 3, 11), None);
    let errors =
        [HashError::FutureRev, HashError::Compacted, HashError::OtherCluster, HashError::Failed];
    check(errors.map(|error| no_hash(2, error)).into(), own, None);
}

#[test]
fn members_whose_hash_differs_from_the_quorums_are_corrupt() {
    let failed = |id| no_hash(id, HashError::Failed);
    // Each case has the replies of the followers, and the corrupt members. The leader's hash is 7. `None` means that
    // the comparison has no result, and the id 0 means the whole cluster.
    let cases = [
        // All members have the same hash.
        (vec![peer_hash(2, 7, 3)], Some(vec![])),
        (vec![peer_hash(2, 7, 3), peer_hash(3, 7, 3)], Some(vec![])),
        // No hash differs, but a follower does not reply or has another compact revision.
        (vec![peer_hash(2, 7, 3), failed(3)], None),
        (vec![peer_hash(2, 7, 3), peer_hash(3, 8, 4)], None),
        (vec![failed(2), failed(3)], None),
        // One of three members differs. It can be the leader.
        (vec![peer_hash(2, 7, 3), peer_hash(3, 8, 3)], Some(vec![3])),
        (vec![peer_hash(2, 8, 3), peer_hash(3, 8, 3)], Some(vec![LOCAL_ID])),
        // The hashes differ and no quorum has the same hash, so it is unknown which one is right.
        (vec![peer_hash(2, 8, 3)], Some(vec![0])),
        (vec![failed(2), peer_hash(3, 8, 3)], Some(vec![0])),
        (vec![peer_hash(2, 8, 3), peer_hash(3, 9, 3)], Some(vec![0])),
        // Five members.
        (
            vec![peer_hash(2, 7, 3), peer_hash(3, 7, 3), peer_hash(4, 8, 3), peer_hash(5, 9, 3)],
            Some(vec![4, 5]),
        ),
        (
            vec![peer_hash(2, 7, 3), failed(3), peer_hash(4, 8, 3), peer_hash(5, 7, 3)],
            Some(vec![4]),
        ),
        (
            vec![peer_hash(2, 7, 3), peer_hash(3, 8, 3), peer_hash(4, 8, 3), peer_hash(5, 9, 3)],
            Some(vec![0]),
        ),
        // Two of four members are no quorum.
        (vec![peer_hash(2, 7, 3), peer_hash(3, 8, 3), peer_hash(4, 8, 3)], Some(vec![0])),
    ];
    for (others, corrupt) in cases {
        let mut compactions = CompactionHashes::default();
        let own = hash(7, 3, 10);
        assert_eq!(compactions.compare(LOCAL_ID, own, &others), corrupt, "{others:?}");
        // The hash is compared again, unless all members have the same.
        let all_agree = corrupt.is_some_and(|corrupt| corrupt.is_empty());
        assert_eq!(compactions.not_compared(vec![own]).is_empty(), all_agree, "{others:?}");
    }
}

#[test]
fn differences_are_logged_as_by_etcd() {
    let logs = Logs::record("quorate_server");
    let mut compactions = CompactionHashes::default();
    let others = [peer_hash(2, 8, 3), no_hash(3, HashError::Failed)];
    assert_eq!(compactions.compare(LOCAL_ID, hash(7, 3, 10), &others), Some(vec![0]));
    assert_eq!(
        logs.take(Level::WARN),
        [r#"Skipped peer's hash number_of_peers=2 leader_id="1" peer_id="3" reason="no response""#]
    );
    // `take` has also discarded the lines of the other levels, so compare again to log the errors.
    compactions.compare(LOCAL_ID, hash(7, 3, 10), &others);
    let leader = r#"leader_id="1" leader_revision=10 leader_compact_revision=3 leader_hash=7"#;
    let mismatch = "Detected compaction hash mismatch";
    assert_eq!(
        logs.take(Level::ERROR),
        [
            format!(
                "{mismatch} but cannot identify the corrupted members, so intentionally set the \
                 memberID as 0 {leader}"
            ),
            format!(r#"{mismatch} {leader} peer_hash=7 peer_ids="1" quorum_exist=false"#),
            format!(r#"{mismatch} {leader} peer_hash=8 peer_ids="2" quorum_exist=false"#),
        ]
    );
}

#[test]
fn only_hashes_after_the_last_confirmed_one_are_compared_newest_first() {
    let hashes: Vec<_> = (1..=4).map(|revision| hash(7, revision - 1, revision)).collect();
    let mut compactions = CompactionHashes::default();
    let revisions = |compactions: &CompactionHashes| -> Vec<i64> {
        let unchecked = compactions.not_compared(hashes.clone());
        unchecked.iter().map(|hash| hash.hash_revision).collect()
    };
    assert_eq!(revisions(&compactions), [4, 3, 2, 1]);
    assert_eq!(compactions.compare(LOCAL_ID, hashes[1], &[peer_hash(2, 7, 1)]), Some(vec![]));
    assert_eq!(revisions(&compactions), [4, 3]);
    // Revision 2 was confirmed, and must stay confirmed when the older revision 1 is confirmed afterwards.
    assert_eq!(compactions.compare(LOCAL_ID, hashes[0], &[peer_hash(2, 7, 0)]), Some(vec![]));
    assert_eq!(revisions(&compactions), [4, 3]);
}
