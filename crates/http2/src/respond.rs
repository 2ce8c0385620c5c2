//! The task of a request that goes to the `Service`. (The other requests are *fast calls*, which a `Handler` processes
//! within the connection's task.) `driver/service.rs` starts the task. It waits for the response of the service, and
//! adds its header fields, body and trailers to the outbox, from which the connection's task sends them.
//!
//! - When the stream is closed, the task drops the service's future or the response's body, and
//!   stops.
//! - The task reads more of the response's body only while at most `WAITING_BODY_BYTES_MAX` bytes
//!   are queued for the client.

use crate::error::Reason;
use crate::hpack::encode;
use crate::responder::{OutboxEntry, Responder};
use crate::response_message::ResponseMessage;
use bytes::{Buf, Bytes};
use http::{HeaderMap, Response, header, response};
use http_body::Body;
use std::error::Error;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::SystemTime;

/// Sends the response of the service. `omit_body` is true for a HEAD request.
pub(crate) async fn respond<M, R, B>(response: R, mut responder: Responder<M>, omit_body: bool)
where
    M: ResponseMessage,
    R: Future<Output = Response<B>>,
    B: Body,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let mut response = pin!(response);
    let result = until_closed(&responder, |cx| response.as_mut().poll(cx)).await;
    if let Some(response) = result {
        let (parts, body) = response.into_parts();
        send_response(parts, body, &responder, omit_body).await;
    }
    // By default, dropping the responder resets the stream. This call disables the reset, and does not affect the HTTP
    // status. A panic of the service skips the call, and therefore resets the stream.
    responder.mark_status_handled();
}

async fn send_response<M, B>(
    parts: response::Parts,
    body: B,
    responder: &Responder<M>,
    omit_body: bool,
) where
    M: ResponseMessage,
    B: Body,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let end = body.is_end_stream() || omit_body;
    let len = body.size_hint().exact().filter(|_| !body.is_end_stream());
    responder.state().add_entry(OutboxEntry::Headers { block: encode_head(parts, len), end });
    if end {
        return;
    }
    let (mut body, limit) = (pin!(body), WAITING_BODY_BYTES_MAX.get());
    loop {
        // `wake_when_drained` returns true while more than `limit` bytes are queued and the stream is open.
        let drained = |cx: &mut Context<'_>| match responder.wake_when_drained(limit, cx.waker()) {
            true => Poll::Pending,
            false => Poll::Ready(()),
        };
        poll_fn(drained).await;
        // `until_closed` checks the stream only while the body is pending. Without this check, a
        // body whose frames are always ready would be read to its end after the stream is closed.
        if responder.is_closed() {
            return;
        }
        let Some(frame) = until_closed(responder, |cx| body.as_mut().poll_frame(cx)).await else {
            return;
        };
        let frame = match frame {
            None => break responder.state().add_entry(OutboxEntry::End(None)),
            Some(Ok(frame)) => frame,
            Some(Err(error)) => {
                let error = error.into();
                tracing::debug!(error, "the body of a response failed");
                break responder.state().add_entry(OutboxEntry::Reset(Reason::INTERNAL_ERROR));
            }
        };
        match frame.into_data() {
            Ok(mut data) => {
                let data = data.copy_to_bytes(data.remaining());
                if !data.is_empty() {
                    responder.state().add_queued(data.len());
                    responder.state().add_entry(OutboxEntry::Data(data));
                }
            }
            Err(frame) => {
                let Ok(trailers) = frame.into_trailers() else {
                    unreachable!("a frame contains data or trailers");
                };
                break responder.state().add_entry(OutboxEntry::End(Some(trailers)));
            }
        }
    }
}

/// Waits until `poll` returns a result. Returns `None` if the stream is closed while `poll` is pending.
async fn until_closed<M: ResponseMessage, T>(
    responder: &Responder<M>,
    mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>,
) -> Option<T> {
    poll_fn(|cx| {
        if let Poll::Ready(value) = poll(cx) {
            return Poll::Ready(Some(value));
        }
        // `wake_when_closed` returns true while the stream is open.
        if responder.wake_when_closed(cx.waker()) { Poll::Pending } else { Poll::Ready(None) }
    })
    .await
}

/// Encodes the header block of a response. `len` is the length of its body, if known.
fn encode_head(mut parts: response::Parts, len: Option<u64>) -> Bytes {
    let headers = &mut parts.headers;
    if let Some(len) = len {
        headers.entry(header::CONTENT_LENGTH).or_insert_with(|| len.into());
    }
    let mut block = Vec::with_capacity(256);
    encode::field(&mut block, b":status", parts.status.as_str().as_bytes());
    encode_fields(&mut block, headers);
    // Compat: gRPC responses get no `date`, because grpc-go sends none, and clients would see it as metadata.
    let is_grpc = (headers.get(header::CONTENT_TYPE))
        .is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
    if !is_grpc && !headers.contains_key(header::DATE) {
        // `httpdate` panics for a clock before 1970.
        let now = SystemTime::now().max(SystemTime::UNIX_EPOCH);
        encode::field(&mut block, b"date", httpdate::fmt_http_date(now).as_bytes());
    }
    block.into()
}

/// Encodes header fields, except for those that HTTP/2 does not allow.
pub(crate) fn encode_fields(block: &mut Vec<u8>, headers: &HeaderMap) {
    for (name, value) in headers {
        let is_connection_specific = matches!(
            name.as_str(),
            "connection" | "proxy-connection" | "keep-alive" | "transfer-encoding" | "upgrade"
        );
        if !is_connection_specific {
            encode::field(block, name.as_str().as_bytes(), value.as_bytes());
        }
    }
}

limits::limit! {
    /// Maximum number of bytes of a response's body that wait for the client. Above this, the service produces no more
    /// of the body.
    const WAITING_BODY_BYTES_MAX: usize = 64 << 10, random_min 1;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::responder::{CallState, Outbox};
    use crate::streams::Key;
    use futures_util::stream;
    use http_body::Frame;
    use http_body_util::StreamBody;
    use std::convert::Infallible;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Waker;

    /// Returns a state for a stream without a connection.
    fn call_state() -> Arc<CallState<Bytes>> {
        Arc::new(CallState::new(Arc::new(Outbox::new()), Key { slot: 0, id: 1 }))
    }

    #[test]
    fn a_body_is_not_polled_after_a_cancellation() {
        let (state, mut produced) = (call_state(), 0);
        let same_state = Arc::clone(&state);
        // All frames are ready at once. The client cancels the request after the third.
        let frames = stream::iter((1..1000).map(|number| {
            produced = number;
            if number == 3 {
                same_state.close();
            }
            Ok::<_, Infallible>(Frame::data(Bytes::from_static(b"x")))
        }));
        let response = std::future::ready(Response::new(StreamBody::new(frames)));
        let mut task = Box::pin(respond(response, Responder::new(state), false));
        let result = task.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        assert!(result.is_ready());
        drop(task);
        assert_eq!(produced, 3);
    }

    #[test]
    fn the_body_is_produced_as_fast_as_the_client_reads() {
        let _limit = WAITING_BODY_BYTES_MAX.set(10);
        let produced = AtomicUsize::new(0);
        let body = StreamBody::new(stream::repeat_with(|| {
            produced.fetch_add(1, Ordering::Relaxed);
            Ok::<_, Infallible>(Frame::data(Bytes::from_static(b"x")))
        }));
        let state = call_state();
        let response = std::future::ready(Response::new(body));
        let mut task = pin!(respond(response, Responder::new(Arc::clone(&state)), false));
        // Each frame has one byte, and the task stops when 11 bytes are queued, one more than the limit. In each step,
        // the client reads `read` bytes, and the body must then have produced `total` frames since the start.
        for (read, total) in [(0, 11), (1, 12), (3, 15), (11, 26)] {
            state.remove_queued(read);
            let result = task.as_mut().poll(&mut Context::from_waker(Waker::noop()));
            assert!(result.is_pending());
            assert_eq!(produced.load(Ordering::Relaxed), total, "after {read} more bytes");
        }
    }

    #[test]
    fn only_non_grpc_responses_have_a_date_header() {
        for (kind, has_date) in [
            ("application/json", true),
            ("application/grpc", false),
            ("application/grpc+proto", false),
        ] {
            let response = Response::builder().header(header::CONTENT_TYPE, kind).body(());
            let (parts, ()) = response.expect("a valid response").into_parts();
            let block = encode_head(parts, None);
            // The date is a literal, because the static table has no value for it.
            let is_in_block = block.windows(4).any(|part| part == b" GMT");
            assert_eq!(is_in_block, has_date, "{kind}");
        }
    }
}
