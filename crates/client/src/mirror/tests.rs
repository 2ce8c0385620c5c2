//! Tests of a [`Mirror`], which copies the keys with a prefix page by page, and then watches their changes.

use super::{MIRROR_PAGE_KEYS, Mirror};
use crate::pb::RangeRequest;
use crate::testing::{connect, millis};
use crate::{Error, EtcdError};
use fake_server::{FakeServer, Outcome};
use testkit::Rng;
use tokio::time::timeout;

#[tokio::test]
async fn pages_have_all_keys_of_one_revision() {
    let _limit = MIRROR_PAGE_KEYS.set(2);
    for prefix in ["k", ""] {
        for (key_count, page_sizes) in
            [(0, &[][..]), (1, &[1]), (2, &[2]), (3, &[2, 1]), (4, &[2, 2]), (5, &[2, 2, 1])]
        {
            let server = FakeServer::default();
            for nth in 0..key_count {
                server.put(&format!("k{nth}"), "old");
            }
            let mut mirror =
                Mirror::new(connect(&server), prefix).await.expect("the server responds");
            let mut found = Vec::new();
            let mut pages = Vec::new();
            while let Some(page) = mirror.next_page().await.expect("the server responds") {
                pages.push(page.len());
                found.extend(page);
                // These changes are after the mirror's revision, so the remaining pages must not contain them.
                server.put("k9", "new");
                server.put("k1", "new");
            }
            assert_eq!(pages, page_sizes);
            assert!(
                found.iter().all(|kv| kv.value == "old") && found.is_sorted_by_key(|kv| &kv.key)
            );
            assert_eq!(found.len(), key_count);
            // The watch reports every revision after that of the copy, without a gap.
            let mut changes = mirror.changes().await.expect("the server responds");
            let revision = server.put("k", "new");
            let mut last = mirror.revision();
            while last < revision {
                let response = changes.next().await.expect("the watch continues");
                let next = response.events[0].kv.as_ref().map_or(0, |kv| kv.mod_revision);
                assert_eq!(next, last + 1);
                last = next;
            }
        }
    }
}

#[tokio::test]
async fn a_page_that_failed_can_be_read_again() {
    let _limit = MIRROR_PAGE_KEYS.set(1);
    let server = FakeServer::default();
    for key in ["a", "b"] {
        server.put(key, "1");
    }
    // Revision 3 is the second put.
    let mut mirror = Mirror::at(connect(&server), "", 3);
    let mut keys = Vec::new();
    for _ in 0..2 {
        server.queue_outcome("Range", Outcome::Fail(EtcdError::PermissionDenied));
        mirror.next_page().await.expect_err("the request is rejected");
        let page = mirror.next_page().await.expect("the server responds").expect("a key");
        keys.extend(page.into_iter().map(|kv| kv.key));
    }
    assert_eq!(keys, ["a", "b"]);
    assert!(mirror.next_page().await.expect("the copy is complete").is_none());
    // Two failures and two pages. The last call has sent no request.
    assert_eq!(server.requests::<RangeRequest>("Range").len(), 4);
    server.put("a", "2");
    server.compact(4);
    let error =
        Mirror::at(connect(&server), "", 3).next_page().await.expect_err("revision 3 is compacted");
    assert!(matches!(error, Error::Refused(EtcdError::Compacted)), "{error}");
}

/// Paging must neither skip nor repeat a key, even if keys are prefixes of each other, or if a call is canceled.
#[tokio::test(start_paused = true)]
async fn copies_of_random_keys_are_complete() {
    for seed in 0..30 {
        let mut random = Rng::new(seed);
        let _limit = MIRROR_PAGE_KEYS.set(random.between(1, 4));
        let server = FakeServer::default();
        let client = connect(&server);
        // With only three byte values, many keys are a prefix of another key.
        for _ in 0..random.below(20) {
            let key: Vec<u8> =
                (0..random.between(1, 4)).map(|_| random.pick(&[0, b'a', 0xff])).collect();
            client.put(key, seed.to_string()).await.expect("the server responds");
        }
        let prefix = random.pick(&[&b""[..], b"a", b"aa", b"\xff"]);
        let expected = client.get(prefix).prefix().await.expect("the server responds").kvs;
        let mut mirror = Mirror::new(client, prefix).await.expect("the server responds");
        let mut copy = Vec::new();
        loop {
            let has_more_pages = mirror.next.is_some();
            if has_more_pages && random.one_in(3) {
                server.queue_outcome("Range", Outcome::Delay(millis(20)));
                timeout(millis(10), mirror.next_page()).await.expect_err("the response is late");
            }
            match mirror.next_page().await.expect("the server responds") {
                Some(page) => copy.extend(page),
                None => break,
            }
        }
        assert_eq!(copy, expected, "seed {seed}");
    }
}
