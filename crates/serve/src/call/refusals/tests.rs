//! Tests of calls that are refused in a loop.

use super::*;
use crate::audit::testing::TestLog;
use crate::call::caller::Caller;
use crate::call::request::Request;
use crate::grpc::handler::CallReplies;
use crate::overload::refusal_counts::UNDELAYED_REPETITIONS;
use crate::testing::Member;
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use futures_util::stream::{self, StreamExt as _};
use http::HeaderMap;
use prost::Message as _;
use server::Config;
use server::config::AuthConfig;
use testkit::Logs;
use tracing::Level;

/// Returns a member with authentication, and its root.
async fn start() -> (Member, Caller) {
    let auth = AuthConfig { client_cert_auth: true, bcrypt_cost: 4, ..<_>::default() };
    let member = Member::start_with(Config { auth, ..Config::default() }).await;
    let root = member.enable_auth().await;
    (member, root)
}

async fn call(
    member: &Member,
    caller: &Caller,
    method: Method,
    request: Vec<u8>,
) -> Result<CallReplies, Status> {
    let requests = stream::iter([Ok(request.into())]).boxed();
    member.grpc.call(method, &HeaderMap::new(), caller, requests).await
}

fn range(key: &'static str) -> RangeRequest {
    RangeRequest { key: key.into(), serializable: true, ..RangeRequest::default() }
}

/// Records more refusals than a burst may have, and returns the delay of the last one.
fn flood(member: &Member, caller: &Caller, method: Method, error: &Status) -> Option<Duration> {
    let failure = Failure { resources: member.resources(), caller, method, error };
    let mut delay = Delay::default();
    for _ in 0..2 * UNDELAYED_REPETITIONS {
        delay = failure.log(Request::Range(&range("/a/1")));
    }
    delay.duration()
}

#[tokio::test]
async fn both_logs_keep_the_first_refusal_and_count_the_rest() {
    let (member, _) = start().await;
    let (audit, logs) = (TestLog::open(""), Logs::record("quorate_serve"));
    let caller = audit.caller();

    tokio::time::pause();
    for key in ["/a/1", "/a/2", "/b/1", "/a/3"] {
        assert!(call(&member, &caller, Method::Range, range(key).encode_to_vec()).await.is_err());
    }
    sleep(Duration::from_secs(20)).await;
    tokio::time::resume();

    let mut lines = logs.take(Level::WARN);
    lines.retain(|line| line.starts_with("failed to apply") || line.starts_with("refused further"));
    assert_eq!(lines.len(), 3, "{lines:#?}");
    assert!(lines[0].contains("/a/1") && lines[1].contains("/b/1"), "{lines:#?}");
    assert!(lines[2].contains(r#"prefix="/a/""#) && lines[2].ends_with("count=2"), "{lines:#?}");

    let lines = audit.lines();
    assert_eq!(lines.len(), 3, "{lines:#?}");
    assert!(lines[0].contains("/a/1") && lines[1].contains("/b/1"), "{lines:#?}");
    let summary = r#""Range","prefix":"/a/","count":2,"result":"rejected","error":"etcdserver: user name is empty"}"#;
    assert_eq!(lines[2], summary);
    member.server.stop().await;
}

#[tokio::test]
async fn only_the_refused_calls_of_a_connection_are_delayed() {
    let (member, root) = start().await;
    let anonymous = Caller { connection: Arc::clone(&root.connection), ..Caller::default() };
    let is_delayed = async |caller: &Caller, method: Method, key: &'static str| {
        let started = Instant::now();
        let result = call(&member, caller, method, range(key).encode_to_vec()).await;
        assert_eq!(result.is_ok(), caller.credentials.common_name.is_some());
        !started.elapsed().is_zero()
    };

    tokio::time::pause();
    // The second method has no fast call, so the gate records its refusals.
    for method in [Method::Range, Method::RangeStream] {
        flood(&member, &anonymous, method, &api::Error::UserEmpty.into());
        assert!(!is_delayed(&anonymous, method, "/b/1").await, "{method:?}");
        assert!(is_delayed(&anonymous, method, "/a/2").await, "{method:?}");
    }
    flood(&member, &root, Method::Range, &api::Error::PermissionDenied.into());
    assert!(!is_delayed(&root, Method::Range, "/a/1").await);
    tokio::time::resume();
    member.server.stop().await;
}

#[tokio::test]
async fn overload_and_changes_of_users_cause_no_delay() {
    let (member, root) = start().await;
    let rule = rule_error::new(api::Error::TooManyRequests.into(), "request-rate of user a");

    tokio::time::pause();
    for (error, is_delayed) in [
        (Status::from(api::Error::PermissionDenied), true),
        (api::Error::NoSpace.into(), true),
        (api::Error::LeaseNotFound.into(), true),
        (rule, true),
        (api::Error::TooManyRequests.into(), false),
        (api::Error::AuthOldRevision.into(), false),
        (api::Error::RequestTooLarge.into(), false),
    ] {
        assert_eq!(flood(&member, &root, Method::Put, &error).is_some(), is_delayed, "{error}");
    }
    tokio::time::resume();
    member.server.stop().await;
}

/// The invalid revision has another error than the two delayed refusals, which shows the order.
#[tokio::test]
async fn delayed_refusals_of_watchers_keep_the_order_of_their_stream() {
    let (member, _) = start().await;
    let caller = Caller::default();
    flood(&member, &caller, Method::Watch, &api::Error::UserEmpty.into());

    let requests = stream::iter([0, -1, 0]).map(|start_revision| {
        let create = WatchCreateRequest { key: "/a/1".into(), start_revision, ..<_>::default() };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        Ok(request.encode_to_vec().into())
    });
    let replies =
        member.grpc.call(Method::Watch, &HeaderMap::new(), &caller, requests.boxed()).await;
    let replies = replies.expect("the stream opens").decoded::<WatchResponse>().take(3);
    let lacks_user = replies.map(|reply| reply.unwrap().cancel_reason.ends_with("name is empty"));

    let lacks_user = tokio::time::timeout(Duration::from_secs(20), lacks_user.collect::<Vec<_>>());
    assert_eq!(lacks_user.await.expect("each request has a response"), [true, false, true]);
    member.server.stop().await;
}
