//! Tests the memory budget for large responses with a paused clock.
//!
//! A share is the memory that is reserved for one response. `MemoryNeed::Whole(n)` reserves `2 * n` bytes, for the
//! records and for the encoded message, but at most the whole budget. So `Whole(1 << 30)` takes all of it. "The list"
//! is `holders`, the connections that have a share or recently had one. A client is stalled if it reads nothing of a
//! response that is ready (`mark_prepared`).
//!
//! A part is a section of a large response that the server reads and encodes at once. A piece is the section of a body
//! that the server passes to the transport at once, at most `RESPONSE_PIECE_BYTES`.

use super::*;
use futures_util::StreamExt as _;
use http_body_util::BodyExt as _;

#[tokio::test(start_paused = true)]
async fn a_share_is_kept_until_the_last_byte_is_sent() {
    let budget = Budget::for_responses(4 << 20);
    let connection = Arc::default();
    let share = budget
        .reserve(&connection, MemoryNeed::Whole(1 << 20))
        .await
        .expect("the budget has free memory");
    assert_eq!(budget.free(), 2 << 20);
    let response = Response::new(crate::body::whole(vec![0; 1 << 20]));
    let mut body = keep_share_until_sent(response, Some(share)).into_body();
    let piece = body.frame().await.expect("the body has a frame").expect("the body does not fail");
    assert_eq!(piece.into_data().expect("the frame contains data").len(), 256 << 10);
    assert_eq!(budget.free(), 3 << 20, "the memory of the records was released");
    body.collect().await.expect("the body does not fail");
    assert_eq!(budget.free(), 4 << 20);
    assert_eq!(connection.budget.large_responses.load(Ordering::Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn a_response_in_parts_reserves_two_parts() {
    let budget = Budget::for_responses(4 << 20);
    let connection = Arc::default();
    let mut all = Vec::new();
    for _ in 0..4 {
        // Each share is 1 MiB: two parts of 256 KiB, and 512 KiB for the locations of the records (`index_bytes`).
        let need = MemoryNeed::Parts { bytes: 1 << 30, index_bytes: 512 << 10 };
        all.push(budget.reserve(&connection, need).await.expect("the budget has free memory"));
    }
    assert_eq!(budget.free(), 0);
    all.pop();
    let need = MemoryNeed::Parts { bytes: 100 << 10, index_bytes: 1 << 10 };
    let _share = budget.reserve(&connection, need).await.expect("the budget has free memory");
    assert_eq!(budget.free(), (1024 - 101) << 10, "a small response needs less than two parts");
}

#[tokio::test(start_paused = true)]
async fn a_large_body_is_sent_in_pieces() {
    let _limit = RESPONSE_PIECE_BYTES.set(1000);
    let share =
        Budget::for_responses(1 << 20).reserve(&Arc::default(), MemoryNeed::Whole(2500)).await;
    let response = Response::new(crate::body::whole(vec![0; 2500]));
    let response = keep_share_until_sent(response, Some(share.expect("the budget is free")));
    let (mut body, mut sizes) = (response.into_body(), Vec::new());
    while let Some(piece) = body.frame().await {
        // The HTTP server reads no further pieces after the end.
        assert_eq!(http_body::Body::is_end_stream(&body), sizes.len() == 2);
        sizes.push(
            piece
                .expect("the body does not fail")
                .into_data()
                .expect("the frame contains data")
                .len(),
        );
    }
    assert_eq!(sizes, [1000, 1000, 500]);
}

#[tokio::test(start_paused = true)]
async fn a_body_with_delayed_parts_is_sent_completely() {
    let share = Budget::for_responses(1 << 20).reserve(&Arc::default(), MemoryNeed::Whole(2)).await;
    let parts = futures_util::stream::iter([100, 200]).then(|delay| async move {
        tokio::time::sleep(Duration::from_millis(delay)).await;
        Ok::<_, BoxError>(Bytes::from_static(b"ab"))
    });
    let response = Response::new(crate::body::in_parts(parts));
    let response = keep_share_until_sent(response, Some(share.expect("the budget is free")));
    let body = response.into_body().collect().await.expect("the body does not fail");
    assert_eq!(body.to_bytes(), "abab");
}

#[tokio::test(start_paused = true)]
async fn connections_without_a_share_are_removed_when_the_holder_list_is_full() {
    let _limit = BUDGET_HOLDERS_MAX.set(3);
    let budget = Budget::for_responses(1 << 20);
    let (reading, mut shares) = (Arc::<Connection>::default(), Vec::new());
    // Only connection 1 keeps its share. When connection 4 finds the list at its limit of 3, the connections 2 and 3
    // are removed. `listed` is the length of the list afterwards.
    for (number, listed) in [(1, 1), (2, 2), (3, 3), (4, 2), (5, 3)] {
        let connection = if number == 1 { Arc::clone(&reading) } else { Arc::default() };
        let share = budget
            .reserve(&connection, MemoryNeed::Whole(1000))
            .await
            .expect("the budget has free memory");
        if number == 1 {
            shares.push(share);
        }
        assert_eq!(budget.shared.holders.lock().len(), listed, "connection {number}");
    }
    assert_eq!(reading.budget.large_responses.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn a_connection_is_listed_once() {
    let (budget, connection) = (Budget::for_responses(1 << 20), Arc::default());
    for _ in 0..5 {
        let share = budget.reserve(&connection, MemoryNeed::Whole(1000)).await;
        drop(share.expect("the budget has free memory"));
    }
    assert_eq!(budget.shared.holders.lock().len(), 1);
}

/// A client does not count as stalled while the server still prepares its response, for example on a slow disk, because
/// the client cannot read the response yet.
#[tokio::test(start_paused = true)]
async fn the_stall_timeout_starts_only_when_the_response_is_prepared() {
    let _limit = STALLED_CLIENT_TIMEOUT.set(Duration::from_millis(700));
    let budget = Budget::for_responses(1 << 20);
    let connection = Arc::<Connection>::default();
    let need = MemoryNeed::Whole(1 << 17);
    drop(budget.reserve(&connection, need).await.expect("the budget has free memory"));
    let shares = [
        budget.reserve(&connection, need).await.expect("the budget has free memory"),
        budget.reserve(&connection, need).await.expect("the budget has free memory"),
    ];
    let start = Instant::now();
    let (other, need) = (Arc::default(), MemoryNeed::Whole(1 << 30));
    let prepared = async {
        tokio::time::sleep(Duration::from_millis(5000)).await;
        shares[1].mark_prepared();
        std::future::pending::<()>().await;
    };
    tokio::select! {
        _ = budget.reserve(&other, need) => panic!("there is no free memory"),
        () = prepared => {}
        () = connection.must_close() => {}
    }
    // The client is stalled from 5000 + 700 ms on. The list is checked every 700 ms, so the next check is at 6300 ms.
    assert_eq!(start.elapsed(), Duration::from_millis(6300));
}

#[tokio::test(start_paused = true)]
async fn a_stalled_connection_must_close_after_the_stall_timeout() {
    let _limit = STALLED_CLIENT_TIMEOUT.set(Duration::from_millis(700));
    let budget = Budget::for_responses(1 << 20);
    let stalled = Arc::<Connection>::default();
    let share = budget
        .reserve(&stalled, MemoryNeed::Whole(1 << 30))
        .await
        .expect("the budget has free memory");
    share.mark_prepared();
    let (start, other) = (Instant::now(), Arc::default());
    tokio::select! {
        _ = budget.reserve(&other, MemoryNeed::Whole(1 << 18)) => panic!("there is no free memory"),
        () = stalled.must_close() => {}
    }
    assert_eq!(start.elapsed(), Duration::from_millis(700));
}

#[tokio::test(start_paused = true)]
async fn waiting_for_memory_has_a_timeout() {
    let budget = Budget::for_responses(1 << 20);
    let _share = budget
        .reserve(&Arc::default(), MemoryNeed::Whole(1 << 30))
        .await
        .expect("the budget has free memory");
    let start = Instant::now();
    let rejected = budget.reserve(&Arc::default(), MemoryNeed::Whole(1 << 18)).await;
    assert_eq!(rejected.expect_err("the budget is exhausted").code, Code::ResourceExhausted);
    assert_eq!(start.elapsed(), BUDGET_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_connection_is_closed_for_waiting_responses() {
    let budget = Budget::for_responses(1 << 20);
    let (stuck, other) = (Arc::<Connection>::default(), Arc::default());
    // The response exceeds the budget, and gets all of it.
    let share = budget
        .reserve(&stuck, MemoryNeed::Whole(1 << 30))
        .await
        .expect("the budget has free memory");
    share.mark_prepared();
    let waiting = budget.reserve(&other, MemoryNeed::Whole(1 << 18));
    tokio::pin!(waiting);
    tokio::select! {
        _ = &mut waiting => panic!("there is no free memory"),
        () = stuck.must_close() => drop(share),
    }
    waiting.await.expect("the memory was released");
}

#[tokio::test(start_paused = true)]
async fn a_reservation_is_rejected_if_the_budget_stays_exhausted() {
    let budget = Budget::for_responses(1 << 20);
    let (stuck, other) = (Arc::default(), Arc::default());
    let _share = budget
        .reserve(&stuck, MemoryNeed::Whole(1 << 30))
        .await
        .expect("the budget has free memory");
    let rejected = budget
        .reserve(&other, MemoryNeed::Whole(1 << 18))
        .await
        .expect_err("the budget is exhausted");
    assert_eq!(rejected.code, Code::ResourceExhausted);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_has_read_one_of_two_responses_is_detected_as_stalled() {
    let budget = Budget::for_responses(1 << 20);
    let (stalled, need) = (Arc::<Connection>::default(), MemoryNeed::Whole(1 << 18));
    let shares = [
        budget.reserve(&stalled, need).await.expect("the budget has free memory"),
        budget.reserve(&stalled, need).await.expect("the budget has free memory"),
    ];
    shares.iter().for_each(MemoryShare::mark_prepared);
    let [read, unread] = shares;
    drop(read);
    let other = Arc::default();
    let waiting = budget.reserve(&other, MemoryNeed::Whole(1 << 30));
    tokio::pin!(waiting);
    tokio::select! {
        _ = &mut waiting => panic!("there is no free memory"),
        () = stalled.must_close() => drop(unread),
    }
    waiting.await.expect("the budget has free memory");
}

/// A connection without a share is removed from the list. Its next large response must add it again.
#[tokio::test(start_paused = true)]
async fn a_stalled_client_is_detected_after_it_was_removed_from_the_list() {
    let (budget, need) = (Budget::for_responses(1 << 20), MemoryNeed::Whole(1 << 30));
    let (client, other) = (Arc::<Connection>::default(), Arc::default());
    drop(budget.reserve(&client, need).await.expect("the budget has free memory"));
    let in_preparation = budget.reserve(&other, need).await.expect("the budget has free memory");
    // A response that waits this long checks the list once, which removes `client`.
    let wait_time = STALLED_CLIENT_TIMEOUT.get() * 3 / 2;
    let waiting = tokio::time::timeout(wait_time, budget.reserve(&other, need)).await;
    assert!(waiting.is_err(), "there is no free memory");
    assert_eq!(budget.shared.holders.lock().len(), 1, "the client has no share");
    drop(in_preparation);
    let share = budget.reserve(&client, need).await.expect("the budget has free memory");
    share.mark_prepared();
    tokio::select! {
        _ = budget.reserve(&other, need) => panic!("there is no free memory"),
        () = client.must_close() => {}
    }
}
