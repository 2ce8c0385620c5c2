//! A client cancels a watch, and uses its id again without waiting for the response.

use super::*;

fn cancel(client: &mut TestClient) {
    client.stream.handle(Some(RequestUnion::CancelRequest(WatchCancelRequest { watch_id: 7 })));
}

#[tokio::test(start_paused = true)]
async fn no_event_follows_the_response_to_a_cancel_request() {
    let server = FakeServer::default();
    let mut client = TestClient::new(&watches(&server), 100);
    client.watch(7, 0).await;
    assert!(client.next().await.created);
    // The group does not learn of the cancellation, as if it were still sending events on another thread.
    client.stream.memberships.get_mut(&7).expect("the watch exists").commands = <_>::default();
    cancel(&mut client);
    assert!(client.next().await.canceled);
    server.put("a", "1");
    sleep(Duration::from_millis(1)).await;
    assert!(client.received().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_is_canceled_at_once_is_first_created() {
    for queue_len in [1, 100] {
        let mut client = TestClient::new(&watches(&FakeServer::default()), queue_len);
        let request = WatchCreateRequest { watch_id: 7, ..<_>::default() };
        client.stream.handle(Some(RequestUnion::CreateRequest(request)));
        cancel(&mut client);
        let responses = [client.next().await, client.next().await];
        assert_eq!(
            responses.map(|one| (one.created, one.canceled)),
            [(true, false), (false, true)]
        );
    }
}
