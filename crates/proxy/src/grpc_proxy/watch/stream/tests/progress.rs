//! A client resumes its watches after the revision of a progress response. So that must skip no event, and repeat none.

use super::*;

#[tokio::test(start_paused = true)]
async fn progress_never_precedes_the_events_of_a_new_watch() {
    for start_revision in [0, 1] {
        let server = FakeServer::default();
        server.put("a", "1");
        server.queue_outcome("Range", Outcome::Delay(Duration::from_secs(1)));
        let mut client = TestClient::new(&watches(&server), 100);
        client.watch(1, start_revision).await;
        client.request_progress();
        assert!(client.next().await.created);
        let next = client.next().await;
        let expected = if start_revision == 0 { (-1, 0) } else { (1, 1) };
        assert_eq!((next.watch_id, next.events.len()), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn progress_never_moves_the_start_of_a_watch_backwards() {
    let server = FakeServer::default();
    let mut client = TestClient::new(&watches(&server), 100);
    client.watch(1, server.put("b", "1") + 2).await;
    assert!(client.next().await.created);
    client.request_progress();
    sleep(Duration::from_secs(1)).await;
    assert!(client.frames.try_recv().is_err(), "no progress precedes the start");
    let revision = ["2", "3"].map(|value| server.put("b", value))[1];
    sleep(Duration::from_secs(5)).await;
    client.request_progress();
    assert_eq!(client.next().await.header.unwrap_or_default().revision, revision);
}

/// One group has reported its revision, and sends a later event while another group still holds the request.
#[tokio::test(start_paused = true)]
async fn progress_never_follows_a_later_event() {
    let server = FakeServer::default();
    let mut client = TestClient::new(&watches(&server), 100);
    client.watch(1, 0).await;
    assert!(client.next().await.created);
    let StreamWatches { progress_generation, sender, .. } = &client.stream;
    let held = ProgressRequest::new(progress_generation.clone(), sender.clone(), <_>::default());
    held.min_revision.store(server.put("a", "1") - 1, Ordering::Relaxed);
    assert_eq!(client.next().await.events.len(), 1);
    drop(held);
    server.put("a", "2");
    assert_eq!(client.next().await.events.len(), 1);
}
