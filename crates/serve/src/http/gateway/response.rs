//! Converts the responses of calls to JSON.

use super::deadline::Deadline;
use super::{json, message_types};
use crate::blocking::block_in_place;
use crate::body::{Body, Response, in_parts, whole};
use crate::call::budget::{SMALL_RESPONSE_BYTES, keep_share_until_sent};
use crate::grpc::handler::{Replies, Reply};
use crate::grpc::large_message::LargeMessage;
use crate::overload::rule_error;
use api::schema::Method;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use grpc::{Code, Status};
use http::{HeaderName, HeaderValue, StatusCode, header};
use std::convert::Infallible;
use std::future::ready;

/// Compat: etcd's gateway passes on the content type of its gRPC call as this header. Quorate also adds it to each
/// response with a message, because scripts may print the headers.
const METADATA_CONTENT_TYPE: (HeaderName, HeaderValue) = (
    HeaderName::from_static("grpc-metadata-content-type"),
    HeaderValue::from_static("application/grpc"),
);

/// Returns the code that JSON clients receive for a status.
///
/// Compat: a learner of etcd 3.4 and 3.5 rejects calls as unavailable, and Patroni needs this code to try another member.
/// gRPC clients receive the code of etcd 3.7, by which its Go client recognizes a learner.
fn json_code(status: &Status) -> Code {
    let is_from_learner = status.message == api::Error::NotSupportedForLearner.text();
    if is_from_learner { Code::Unavailable } else { status.code }
}

/// Returns the HTTP status for a gRPC code.
fn http_status(code: Code) -> StatusCode {
    let status = match code {
        Code::Ok => 200,
        Code::Cancelled => 499,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
        Code::DeadlineExceeded => 504,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::Aborted => 409,
        Code::PermissionDenied => 403,
        Code::Unauthenticated => 401,
        Code::ResourceExhausted => 429,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::Unknown | Code::Internal | Code::DataLoss => 500,
    };
    StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

/// Returns the response to a rejected request.
///
/// Compat: clients of etcd 3.4 and 3.5 read the text from the field `error`. This field is last, because scripts for later
/// releases search for the other two fields as one text.
pub(super) fn error_response(status: &Status) -> Response {
    let code = json_code(status);
    let text = serde_json::Value::from(&*status.message);
    let details = rule_error::limit_of(status).map_or_else(String::new, |limit| {
        let failure = serde_json::json!({"@type": rule_error::TYPE_URL, "violations": [{"description": limit}]});
        format!(",\"details\":[{failure}]")
    });
    let body =
        format!("{{\"code\":{},\"message\":{text},\"error\":{text}{details}}}", i32::from(code));
    let mut response = json(http_status(code), whole(body));
    if code == Code::Unauthenticated
        && let Ok(text) = HeaderValue::from_str(&status.message)
    {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, text);
    }
    response
}

/// Appends `reply` as JSON to `out`. `reply` must have the response type of `method`.
fn write_json(method: &Method, reply: &Reply, out: &mut Vec<u8>) -> Result<(), Status> {
    let len = reply.encoded_len();
    let mut convert = || {
        let mut protobuf = Vec::with_capacity(len);
        reply.put(&mut protobuf);
        // Index 1 is the response type.
        transcode::to_json(message_types(method)[1], &protobuf, out)
    };
    // The conversion of a large message takes long, and must not delay the other tasks of this thread.
    let is_large = len as u64 > SMALL_RESPONSE_BYTES.get();
    let written = if is_large { block_in_place(convert) } else { convert() };
    written.map_err(|error| Status::new(Code::Internal, go::error_text(&error)))
}

/// Returns the response of a unary call as JSON. The response keeps the call's share of the memory budget for large
/// responses (`budget.rs`) until it is sent.
pub(super) fn unary_response(method: &Method, mut reply: Reply) -> Response {
    if let Some(response) = reply.parts.take() {
        let mut parts = LargeMessage::json(*response, message_types(method)[1]).peekable();
        if let Some(Err(status)) = parts.peek() {
            return error_response(status);
        }
        // Small calls run between two parts.
        let parts = stream::iter(parts).then(|part| async {
            tokio::task::yield_now().await;
            part.map_err(|status| status.message)
        });
        return message_response(in_parts(parts));
    }
    let (share, mut text) = (reply.share.take(), Vec::new());
    let response = match write_json(method, &reply, &mut text) {
        Ok(()) => message_response(whole(text)),
        Err(status) => error_response(&status),
    };
    keep_share_until_sent(response, share)
}

/// Returns a response with a line of JSON for each message. Waits for the first message, because an error before that
/// message determines the HTTP status. A later error can only be reported as the last line.
pub(super) async fn stream_response(
    method: &'static Method,
    mut replies: Replies,
    deadline: Deadline,
) -> Response {
    match next_line(method, &mut replies, deadline).await {
        Some(Ok(first)) => {
            let rest = stream::unfold(Some(replies), move |replies| async move {
                let mut replies = replies?;
                Some(match next_line(method, &mut replies, deadline).await? {
                    Ok(line) => (line, Some(replies)),
                    Err(status) => (error_line(&status), None),
                })
            });
            let lines = stream::once(ready(first)).chain(rest);
            message_response(in_parts(lines.map(Ok::<_, Infallible>)))
        }
        Some(Err(status)) => failed_stream(&status),
        None => Response::new(Body::empty()),
    }
}

/// Returns a response with status 200 for a body with at least one message.
fn message_response(body: Body) -> Response {
    let mut response = json(StatusCode::OK, body);
    response.headers_mut().insert(METADATA_CONTENT_TYPE.0, METADATA_CONTENT_TYPE.1);
    response
}

/// Returns the response of a stream that failed before its first message.
pub(super) fn failed_stream(status: &Status) -> Response {
    json(http_status(json_code(status)), whole(error_line(status)))
}

/// Returns the next message as a line, or the error that ends the stream; `None` at a regular end.
async fn next_line(
    method: &Method,
    replies: &mut Replies,
    deadline: Deadline,
) -> Option<Result<Bytes, Status>> {
    let reply = match deadline.limit(replies.next()).await {
        Ok(reply) => reply?,
        Err(exceeded) => Err(exceeded),
    };
    let mut line = b"{\"result\":".to_vec();
    let written = reply.and_then(|reply| write_json(method, &reply, &mut line));
    Some(written.map(|()| {
        line.extend(b"}\n");
        line.into()
    }))
}

fn error_line(status: &Status) -> Bytes {
    let code = i32::from(json_code(status));
    let text = serde_json::Value::from(&*status.message);
    format!("{{\"error\":{{\"code\":{code},\"message\":{text}}}}}\n").into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::etcdserverpb::WatchResponse;
    use http::HeaderMap;
    use http_body_util::BodyExt as _;
    use std::time::Duration;
    use tokio::time::Instant;

    /// Returns the HTTP status and the body of the response for `replies`. `timeout` is the value of the header
    /// `grpc-timeout`; an empty value means no deadline.
    async fn response(replies: Replies, timeout: &'static str) -> (u16, String) {
        let method = Method::by_name("etcdserverpb.Watch/Watch").expect("the method exists");
        let timeout = [(
            "grpc-timeout".parse().expect("a valid header name"),
            HeaderValue::from_static(timeout),
        )];
        let deadline = Deadline::read(&HeaderMap::from_iter(timeout)).expect("a valid timeout");
        let response = stream_response(method, replies, deadline).await;
        let status = response.status().as_u16();
        let text = response.into_body().collect().await.expect("a whole body").to_bytes();
        (status, String::from_utf8_lossy(&text).into_owned())
    }

    fn reply(watch_id: i64) -> Result<Reply, Status> {
        Ok(Reply::new(WatchResponse { watch_id, ..WatchResponse::default() }))
    }

    const ERROR: &str = "{\"error\":{\"code\":14,\"message\":\"etcdserver: no leader\"}}\n";

    #[tokio::test]
    async fn an_error_is_the_last_line_of_a_stream() {
        let error = || Err(Status::from(api::Error::NoLeader));
        let replies = stream::iter([reply(1), reply(2), error(), reply(3)]).boxed();
        let lines = "{\"result\":{\"watch_id\":\"1\"}}\n{\"result\":{\"watch_id\":\"2\"}}\n";
        assert_eq!(response(replies, "").await, (200, format!("{lines}{ERROR}")));
        let replies = stream::iter([error(), reply(1)]).boxed();
        assert_eq!(response(replies, "").await, (503, ERROR.to_owned()));
        assert_eq!(response(stream::empty().boxed(), "").await, (200, String::new()));
    }

    #[tokio::test(start_paused = true)]
    async fn the_timeout_limits_the_whole_stream() {
        let start = Instant::now();
        let replies = stream::iter(1..10).then(|watch_id| async move {
            tokio::time::sleep(Duration::from_millis(700)).await;
            reply(watch_id)
        });
        // Two messages arrive within the timeout of 2 seconds. The third line is the error.
        let (status, text) = response(replies.boxed(), "2S").await;
        assert_eq!((status, text.lines().count()), (200, 3), "{text}");
        assert!(text.ends_with("\"message\":\"context deadline exceeded\"}}\n"), "{text}");
        assert_eq!(start.elapsed(), Duration::from_secs(2));
    }

    #[test]
    fn statuses_equal_those_of_grpc_gateway() {
        // In the order of gRPC's codes.
        let expected =
            [200, 499, 500, 400, 504, 404, 409, 403, 429, 400, 409, 400, 501, 500, 503, 500, 401];
        let codes = (0..17).map(Code::from_i32);
        assert_eq!(codes.map(|code| http_status(code).as_u16()).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_message_of_another_type_is_an_internal_error() {
        let method = Method::by_name("etcdserverpb.KV/Range").expect("the method exists");
        // Field 1 of this message is a string. In a `RangeResponse`, field 1 is the header, so the conversion fails.
        let reply = Reply::new(api::etcdserverpb::AuthRoleAddRequest { name: "role".into() });
        let response = unary_response(method, reply);
        assert_eq!(response.status(), StatusCode::INTERNAL_SERVER_ERROR);
    }
}
