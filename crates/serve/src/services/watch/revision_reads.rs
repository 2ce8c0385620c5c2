//! Tests of the progress notifications for a client that waits for revisions, as Kubernetes' API server does.

use super::tests::open;
use super::*;
use crate::methods::Method;
use crate::services::kv;
use crate::testing::Member;
use api::etcdserverpb::{RangeRequest, WatchProgressRequest};
use futures_util::stream::{self, BoxStream, StreamExt as _};
use server::Config;
use server::config::RaftConfig;
use std::net::TcpListener;
use tokio::sync::mpsc;

const TIMEOUT: Duration = Duration::from_secs(20);
const WATCH_ID: i64 = 7;

/// A stream with one watcher for the prefix `pods/`.
struct PodWatch {
    requests: mpsc::Sender<RequestUnion>,
    responses: BoxStream<'static, WatchResponse>,
}

impl PodWatch {
    async fn open(member: &Member, caller: &Caller) -> Self {
        let (requests, received) = mpsc::channel(4);
        let received = stream::unfold(received, |mut received| async {
            let request_union = Some(received.recv().await?);
            Some((Ok(WatchRequest { request_union }), received))
        });
        let mut watch = Self { requests, responses: open(member, caller, received.boxed()).await };
        watch.send(RequestUnion::CreateRequest(WatchCreateRequest {
            watch_id: WATCH_ID,
            key: "pods/".into(),
            range_end: "pods0".into(),
            progress_notify: true,
            ..WatchCreateRequest::default()
        }));
        assert!(watch.next().await.created);
        watch
    }

    fn send(&self, request: RequestUnion) {
        self.requests.try_send(request).expect("the stream is open");
    }

    async fn next(&mut self) -> WatchResponse {
        let response = tokio::time::timeout(TIMEOUT, self.responses.next()).await;
        response.expect("a response").expect("the stream is open")
    }

    /// Requests the progress. Returns the number of notifications for the watcher that precede the response.
    async fn request_progress(&mut self) -> usize {
        self.send(RequestUnion::ProgressRequest(WatchProgressRequest {}));
        let mut notifications = 0;
        while self.next().await.watch_id == WATCH_ID {
            notifications += 1;
        }
        notifications
    }

    /// Changes a key without a watcher. Returns the number of notifications during the next few repetitions.
    async fn count_repetitions(&mut self, member: &Member) -> usize {
        member.put("other", 1).await;
        tokio::time::sleep(Duration::from_millis(30)).await;
        self.request_progress().await
    }
}

/// Reads the revision as the API server does.
async fn read_revision(member: &Member, caller: &Caller) -> i64 {
    let request = RangeRequest { key: "pods".into(), limit: 1, ..RangeRequest::default() };
    let response = kv::range_async(member.call(caller, Method::Range).await, request).await;
    response.expect("a valid request").into_whole().header.expect("a header").revision
}

#[tokio::test]
async fn a_read_notifies_only_streams_of_its_connection_that_have_requested_progress() {
    let member = Member::start().await;
    let (caller, other_caller) = (Caller::default(), Caller::default());
    let mut waiting = PodWatch::open(&member, &caller).await;
    let mut without_request = PodWatch::open(&member, &caller).await;
    let mut of_other_connection = PodWatch::open(&member, &other_caller).await;
    waiting.request_progress().await;
    of_other_connection.request_progress().await;
    member.put("other", 1).await;
    let revision = read_revision(&member, &caller).await;
    let header = Some(member.server.headers().at(revision));
    let progress = WatchResponse { header, watch_id: WATCH_ID, ..WatchResponse::default() };
    assert_eq!(waiting.next().await, progress);
    assert_eq!(without_request.request_progress().await, 0);
    assert_eq!(of_other_connection.request_progress().await, 0);
    member.server.stop().await;
}

#[tokio::test]
async fn frequent_requests_start_repetitions_if_there_are_other_members() {
    let config = Config {
        raft: RaftConfig { strict_reconfig_check: false, ..<_>::default() },
        ..Config::default()
    };
    let (member, caller) = (Member::start_with(config).await, Caller::default());
    let mut watch = PodWatch::open(&member, &caller).await;
    watch.request_progress().await;
    watch.request_progress().await;
    assert_eq!(watch.count_repetitions(&member).await, 0, "the only member receives all reads");

    let port = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}", port.local_addr().expect("a bound socket"));
    let mut learner = member::Member::new("", vec![url], "", None);
    learner.is_learner = true;
    member.server.add_member(&learner).await.expect("a new member");
    let mut watch = PodWatch::open(&member, &caller).await;
    watch.request_progress().await;
    assert_eq!(watch.count_repetitions(&member).await, 0, "one request is not frequent");
    // On a busy machine, the repetitions can end before the put.
    let repeated = async { while watch.count_repetitions(&member).await == 0 {} };
    tokio::time::timeout(TIMEOUT, repeated).await.expect("a repetition");
    member.server.stop().await;
}
