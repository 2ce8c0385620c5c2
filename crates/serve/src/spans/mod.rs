//! Spans of calls for distributed tracing, with the protocol of OpenTelemetry.
//!
//! ```text
//! calls ---- Tracer::start ... Span::end ---> queue ---> export.rs ---> collector, in batches
//! ```
//! If the client has sent a valid `traceparent` header, its `sampled` flag determines whether the call has a span.
//! Calls without a valid header are sampled randomly.
//!
//! Invariant: no call waits for the collector. When the queue is full, spans are dropped, and their
//! number is logged.
//!
//! Source: etcd `server/embed/config_tracing.go`; the conventions of OpenTelemetry for RPC.

mod collector;
mod export;
mod messages;
mod operation;
mod variables;

pub use config::Tracing;
pub use export::Exporter;
use grpc::Code;
pub(crate) use operation::{Operation, Traced};

use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::sync::mpsc::Sender;

/// The header field with the trace and the span of the client (W3C Trace Context).
pub(crate) const PARENT_HEADER: &str = "traceparent";

const MILLION: u64 = 1_000_000;

/// Starts spans. Clones share the queue.
#[derive(Debug, Clone)]
pub(crate) struct Tracer(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    queue: Sender<FinishedSpan>,
    /// How many of a million calls are sampled if the client has sent no valid `traceparent`.
    per_million: u64,
    /// The random source: a hash function with a random key, applied to a counter.
    random: RandomState,
    random_counter: AtomicU64,
    /// The number of spans that were dropped because the queue was full, since the exporter last logged this number.
    dropped: Arc<AtomicU64>,
}

/// The span of an open call.
#[derive(Debug)]
pub(crate) struct Span {
    tracer: Tracer,
    start: SpanStart,
    /// `None` until `start_inner` is called.
    inner: Option<InnerSpan>,
}

/// The *inner span* of a call, which describes the call's operation on keys. In the trace, it is a child of the call's
/// span. Both spans end at the same time.
#[derive(Debug)]
struct InnerSpan {
    id: [u8; 8],
    operation: Operation,
    /// Nanoseconds since 1970.
    start_ns: u64,
}

/// The fields of a span that are known when its call starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct SpanStart {
    trace: [u8; 16],
    id: [u8; 8],
    /// The id of the client's span; all zeros if the client has sent none.
    parent: [u8; 8],
    /// `package.Service/Method`.
    name: &'static str,
    /// The local address that received the call; `None` without TCP.
    server: Option<SocketAddr>,
    /// Nanoseconds since 1970.
    start_ns: u64,
}

/// The span of a completed call.
#[derive(Debug)]
struct FinishedSpan {
    start: SpanStart,
    inner: Option<InnerSpan>,
    /// Nanoseconds since 1970.
    end_ns: u64,
    code: Code,
}

impl Tracer {
    /// Starts the span of a call. Returns `None` if the call is not sampled. `traceparent` is the value of the
    /// request's header with that name.
    pub(crate) fn start(
        &self,
        name: &'static str,
        server: Option<SocketAddr>,
        traceparent: Option<&[u8]>,
    ) -> Option<Span> {
        let parent = traceparent.and_then(Parent::parse);
        let id = self.random().to_be_bytes();
        let (trace, parent) = match parent {
            Some(Parent { is_sampled: false, .. }) => return None,
            Some(Parent { trace, span, .. }) => (trace, span),
            None if self.random() % MILLION >= self.0.per_million => return None,
            None => {
                let halves = [self.random(), self.random()].map(u64::to_be_bytes);
                let mut trace = [0; 16];
                trace.copy_from_slice(halves.as_flattened());
                (trace, [0; 8])
            }
        };
        let start = SpanStart { trace, id, parent, name, server, start_ns: now_ns() };
        Some(Span { tracer: self.clone(), start, inner: None })
    }

    /// Returns an unpredictable number, which is never 0 because 0 is an invalid id.
    fn random(&self) -> u64 {
        let mut hasher = self.0.random.build_hasher();
        hasher.write_u64(self.0.random_counter.fetch_add(1, Ordering::Relaxed));
        hasher.finish().max(1)
    }
}

#[cfg(test)]
impl Tracer {
    /// Returns a tracer that samples all calls, and its spans as text, without ids, addresses and times.
    pub(crate) fn recording() -> (Self, futures_util::stream::BoxStream<'static, String>) {
        let (queue, mut spans) = tokio::sync::mpsc::channel(1);
        let (random, random_counter, dropped) = Default::default();
        let shared = Shared { queue, per_million: MILLION, random, random_counter, dropped };
        let text = |FinishedSpan { start, inner, code, .. }| {
            format!("{} {code:?} {:?}", start.name, inner.map(|inner| inner.operation))
        };
        let texts = futures_util::stream::poll_fn(move |context| {
            spans.poll_recv(context).map(|span| span.map(text))
        });
        (Self(Arc::new(shared)), Box::pin(texts))
    }
}

impl Span {
    /// Starts the inner span after the request has been decoded. The call's own span is already running.
    pub(crate) fn start_inner(&mut self, operation: Operation) {
        let id = self.tracer.random().to_be_bytes();
        self.inner = Some(InnerSpan { id, operation, start_ns: now_ns() });
    }

    /// Completes the span, and adds it to the queue. Drops the span if the queue is full.
    pub(crate) fn end(self, code: Code) {
        let shared = &self.tracer.0;
        let finished =
            FinishedSpan { start: self.start, inner: self.inner, end_ns: now_ns(), code };
        if shared.queue.try_send(finished).is_err() {
            shared.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

fn now_ns() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

/// The fields of a `traceparent`.
#[derive(Debug, PartialEq, Eq)]
struct Parent {
    trace: [u8; 16],
    span: [u8; 8],
    is_sampled: bool,
}

impl Parent {
    /// Parses `<version>-<trace id>-<span id>-<flags>`, with 2, 32, 16 and 2 hexadecimal digits. Returns `None` for an
    /// invalid value, which the standard requires to be ignored.
    fn parse(header: &[u8]) -> Option<Parent> {
        let text = str::from_utf8(header).ok()?;
        let mut parts = text.split('-');
        let [version] = hex(parts.next()?)?;
        let (trace, span, [flags]) =
            (hex(parts.next()?)?, hex(parts.next()?)?, hex(parts.next()?)?);
        // The standard forbids version 0xff. Version 0 has exactly four parts, and later versions may have more.
        let is_supported = version != 0xff && (version > 0 || parts.next().is_none());
        let has_ids = trace != [0; 16] && span != [0; 8];
        (is_supported && has_ids).then_some(Parent { trace, span, is_sampled: flags & 1 == 1 })
    }
}

/// Decodes lower-case hexadecimal digits.
fn hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    if text.len() != 2 * N || !text.bytes().all(is_digit) {
        return None;
    }
    let mut bytes = [0; N];
    for (index, byte) in bytes.iter_mut().enumerate() {
        *byte = u8::from_str_radix(&text[2 * index..2 * index + 2], 16).ok()?;
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::caller::Caller;
    use crate::methods::Method;
    use crate::testing::Member;
    use bytes::Bytes;
    use futures_util::stream::{self, StreamExt as _};
    use http::{HeaderMap, HeaderValue};
    use tokio::sync::mpsc::{Receiver, channel};

    /// Returns a tracer, and the receiver of its queue.
    fn tracer(per_million: u64, queue_len: usize) -> (Tracer, Receiver<FinishedSpan>) {
        let (queue, finished) = channel(queue_len);
        let (random, random_counter) = (RandomState::new(), AtomicU64::new(0));
        (
            Tracer(Arc::new(Shared {
                queue,
                per_million,
                random,
                random_counter,
                dropped: Arc::default(),
            })),
            finished,
        )
    }

    #[test]
    fn a_valid_traceparent_overrides_the_sampling_rate_and_invalid_ones_are_not_parsed() {
        let trace = "0af7651916cd43dd8448eb211c80319c";
        let parse = |text: &str| Parent::parse(text.as_bytes());
        let sampled =
            parse(&format!("00-{trace}-b7ad6b7169203331-01")).expect("a valid traceparent header");
        assert!(sampled.is_sampled);
        assert_eq!((sampled.trace[0], sampled.span[7]), (0x0a, 0x31));
        assert!(
            parse(&format!("01-{trace}-b7ad6b7169203331-00-more"))
                .is_some_and(|parent| !parent.is_sampled)
        );
        for invalid in [
            String::new(),
            format!("00-{trace}-b7ad6b7169203331"),
            format!("00-{trace}-b7ad6b7169203331-01-more"),
            format!("ff-{trace}-b7ad6b7169203331-01"),
            format!("00-{}-b7ad6b7169203331-01", trace.to_uppercase()),
            format!("00-{}-b7ad6b7169203331-01", "0".repeat(32)),
            format!("00-{trace}-0000000000000000-01"),
            "00-\u{e9}".repeat(9),
        ] {
            assert_eq!(parse(&invalid), None, "{invalid}");
        }
        let (rate_zero, _finished) = tracer(0, 1);
        let header = |flag: &str| format!("00-{trace}-b7ad6b7169203331-{flag}").into_bytes();
        let span =
            rate_zero.start("a/B", None, Some(&header("01"))).expect("the client requests a span");
        assert_eq!((span.start.trace, span.start.parent), (sampled.trace, sampled.span));
        assert!(rate_zero.start("a/B", None, None).is_none());
        let (rate_full, _finished) = tracer(MILLION, 1);
        assert!(rate_full.start("a/B", None, Some(&header("00"))).is_none());
        assert_eq!(
            rate_full.start("a/B", None, None).expect("every call is sampled").start.parent,
            [0; 8]
        );
    }

    #[test]
    fn calls_are_sampled_at_the_configured_rate() {
        let (tracer, _finished) = tracer(MILLION / 4, 1);
        let spans = (0..10_000).filter(|_| tracer.start("a/B", None, None).is_some()).count();
        assert!((2000..3000).contains(&spans), "{spans} of 10000");
    }

    #[test]
    fn spans_are_dropped_when_the_queue_is_full() {
        let (tracer, mut finished) = tracer(MILLION, 1);
        for _ in 0..3 {
            tracer.start("a/B", None, None).expect("every call is sampled").end(Code::Ok);
        }
        assert_eq!(tracer.0.dropped.load(Ordering::Relaxed), 2);
        let kept = finished.try_recv().expect("the first span is queued");
        assert!(kept.end_ns >= kept.start.start_ns);
    }

    /// Calls that pass through `GrpcService::call`, such as `MemberList`, have spans. The fast path (`fast_calls/`)
    /// starts its spans separately, and is not tested here.
    #[tokio::test]
    async fn calls_outside_the_fast_path_have_spans() {
        let (member, (tracer, mut finished)) = (Member::start().await, tracer(0, 1));
        member.grpc.metrics.trace(tracer);
        let parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
        let headers = [(
            PARENT_HEADER.parse().expect("a valid header name"),
            HeaderValue::from_static(parent),
        )];
        let requests = stream::iter([Ok(Bytes::new())]).boxed();
        let (headers, caller) = (HeaderMap::from_iter(headers), Caller::default());
        let reply = member.grpc.call(Method::MemberList, &headers, &caller, requests).await;
        reply.map(drop).expect("a valid request");
        let span = finished.try_recv().expect("the client requests a span");
        assert_eq!((span.start.name, span.code), ("etcdserverpb.Cluster/MemberList", Code::Ok));
        assert_eq!(span.start.parent, 0xb7ad_6b71_6920_3331_u64.to_be_bytes());
        member.server.stop().await;
    }
}
