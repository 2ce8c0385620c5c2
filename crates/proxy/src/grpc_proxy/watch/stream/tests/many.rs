//! The work of the proxy grows with the number of its watches, and not with its square.

use super::*;
use crate::grpc_proxy::messages::Messages;
use crate::grpc_proxy::testing::connect as connect_to_proxy;

fn create(key: String) -> Option<RequestUnion> {
    Some(RequestUnion::CreateRequest(WatchCreateRequest { key: key.into(), ..<_>::default() }))
}

#[tokio::test(start_paused = true)]
async fn the_groups_of_a_client_share_their_progress_requests() {
    for distinct_keys in [1, 300] {
        let _interval = SHARED_PROGRESS_INTERVAL.set(Duration::from_millis(200));
        let server = FakeServer::default();
        let mut client = TestClient::new(&watches(&server), 1000);
        for number in 0..300 {
            client.stream.handle(create(format!("key{}", number % distinct_keys)));
            assert!(client.next().await.created);
        }
        client.request_progress();
        assert_eq!(client.next().await.watch_id, -1);
        sleep(Duration::from_secs(1)).await;
        let requests = server.requests::<WatchRequest>("Watch").len() - creations(&server);
        assert!(requests <= 2, "{requests} progress requests");
    }
}

#[tokio::test(start_paused = true)]
async fn one_event_reaches_many_watches_of_a_half_closed_stream_without_separate_watches() {
    let _limit = PROXY_WATCH_QUEUE_MAX.set(10);
    let server = FakeServer::default();
    let member = server.clone();
    let proxy = proxy(move || member.open(), |_| {});
    let (mut client, connection) =
        h2::client::handshake(open(&proxy, Port::Clients)).await.unwrap();
    tokio::spawn(connection);
    let request = Request::post("http://local.test/etcdserverpb.Watch/Watch")
        .header("content-type", "application/grpc");
    let (response, mut body) = client.send_request(request.body(()).unwrap(), false).unwrap();
    for number in 1..=100 {
        let request = WatchRequest { request_union: create("a".into()) };
        body.send_data(frame(&request), number == 100).unwrap();
    }
    let (head, responses) = response.await.unwrap().into_parts();
    let mut responses = Messages::new(&head.headers, responses, &account());
    for events in [0, 1] {
        for _ in 0..100 {
            let response: WatchResponse = responses.one().await.unwrap();
            assert_eq!(response.events.len(), events);
        }
        server.put("a", "1");
    }
    assert_eq!(creations(&server), 1);

    body.send_reset(h2::Reason::CANCEL);
    sleep(Duration::from_secs(1)).await;
    let _watcher = connect_to_proxy(&proxy).watch("a").await.unwrap();
    assert_eq!(creations(&server), 2, "the group has ended with its client");
}
