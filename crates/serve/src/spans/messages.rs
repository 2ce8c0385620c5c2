//! The messages of OpenTelemetry's protocol (OTLP) that `export.rs` sends and receives, with only the fields that it
//! uses. They are defined here because the OpenTelemetry SDK would add some thirty crates to the server.
//!
//! Source: `opentelemetry/proto/collector/trace/v1`, `opentelemetry/proto/trace/v1`.

use super::{FinishedSpan, InnerSpan, Tracing};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use grpc::Code;
use prost::Message;
use std::collections::BTreeMap;
use std::time::Duration;

/// The path of the collector's method for spans.
pub(super) const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

#[derive(Clone, PartialEq, Message)]
pub(super) struct ExportRequest {
    #[prost(message, repeated, tag = "1")]
    resource_spans: Vec<ResourceSpans>,
}

#[cfg(test)]
impl ExportRequest {
    /// Returns the number of spans.
    pub(super) fn len(&self) -> usize {
        let scopes = self.resource_spans.iter().flat_map(|resource| &resource.scope_spans);
        scopes.map(|scope| scope.spans.len()).sum()
    }
}

/// The response of the collector. Its only field reports the spans that the collector rejected, if any.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ExportResponse {
    #[prost(message, optional, tag = "1")]
    pub partial_success: Option<PartialSuccess>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct PartialSuccess {
    #[prost(int64, tag = "1")]
    pub rejected_spans: i64,
    #[prost(string, tag = "2")]
    pub error_message: String,
}

/// `google.rpc.Status`.
#[derive(Clone, PartialEq, Message)]
struct StatusDetails {
    #[prost(message, repeated, tag = "3")]
    details: Vec<Any>,
}

#[derive(Clone, PartialEq, Message)]
struct Any {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct RetryInfo {
    #[prost(message, optional, tag = "1")]
    retry_delay: Option<Delay>,
}

/// `google.protobuf.Duration`.
#[derive(Clone, PartialEq, Message)]
struct Delay {
    #[prost(int64, tag = "1")]
    seconds: i64,
    #[prost(int32, tag = "2")]
    nanos: i32,
}

/// Returns the time after which the collector accepts a retry, if the details of its status (in base64) have one.
pub(super) fn retry_delay(details: &str) -> Option<Duration> {
    let details = STANDARD_NO_PAD.decode(details.trim_end_matches('=')).ok()?;
    let details = StatusDetails::decode(&details[..]).ok()?.details;
    let info = details.iter().find(|detail| detail.type_url.ends_with("/google.rpc.RetryInfo"))?;
    let delay = RetryInfo::decode(&info.value[..]).ok()?.retry_delay.unwrap_or_default();
    Some(Duration::new(delay.seconds.try_into().ok()?, delay.nanos.try_into().ok()?))
}

#[derive(Clone, PartialEq, Message)]
struct ResourceSpans {
    #[prost(message, optional, tag = "1")]
    resource: Option<Resource>,
    #[prost(message, repeated, tag = "2")]
    scope_spans: Vec<ScopeSpans>,
}

#[derive(Clone, PartialEq, Message)]
struct Resource {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct ScopeSpans {
    #[prost(message, optional, tag = "1")]
    scope: Option<Scope>,
    #[prost(message, repeated, tag = "2")]
    spans: Vec<Span>,
}

#[derive(Clone, PartialEq, Message)]
struct Scope {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    version: String,
}

#[derive(Clone, PartialEq, Message)]
struct Span {
    #[prost(bytes = "vec", tag = "1")]
    trace_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    span_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    parent_span_id: Vec<u8>,
    #[prost(string, tag = "5")]
    name: String,
    #[prost(int32, tag = "6")]
    kind: i32,
    #[prost(fixed64, tag = "7")]
    start_time_unix_nano: u64,
    #[prost(fixed64, tag = "8")]
    end_time_unix_nano: u64,
    #[prost(message, repeated, tag = "9")]
    attributes: Vec<KeyValue>,
    #[prost(message, optional, tag = "15")]
    status: Option<Status>,
    #[prost(fixed32, tag = "16")]
    flags: u32,
}

#[derive(Clone, PartialEq, Message)]
struct Status {
    #[prost(int32, tag = "3")]
    code: i32,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<AnyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct AnyValue {
    #[prost(oneof = "Value", tags = "1, 2, 3")]
    value: Option<Value>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum Value {
    #[prost(string, tag = "1")]
    Text(String),
    #[prost(bool, tag = "2")]
    Flag(bool),
    #[prost(int64, tag = "3")]
    Number(i64),
}

/// `SPAN_KIND_INTERNAL`.
const INTERNAL: i32 = 1;

/// `SPAN_KIND_SERVER`.
const SERVER: i32 = 2;

/// Span flags: the trace is sampled, and the parent span is known to be in this process.
const LOCAL_PARENT: u32 = 0x101;

/// Span flags: the trace is sampled, and the parent span is known to be in another process. The span of every call has
/// these flags, even if it has no parent.
const REMOTE_PARENT: u32 = 0x301;

/// `STATUS_CODE_ERROR`.
const ERROR: i32 = 2;

fn attribute(key: &str, value: Value) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }) }
}

/// Returns a string attribute.
pub(super) fn text(key: &str, value: &str) -> KeyValue {
    attribute(key, Value::Text(value.to_owned()))
}

/// Returns a boolean attribute.
pub(super) fn flag(key: &str, value: bool) -> KeyValue {
    attribute(key, Value::Flag(value))
}

/// Returns an integer attribute.
pub(super) fn number(key: &str, value: i64) -> KeyValue {
    attribute(key, Value::Number(value))
}

/// Returns the attributes that describe this member. The flags take precedence over the `attributes` of the variable.
pub(super) fn resource(
    tracing: &Tracing,
    mut attributes: BTreeMap<String, String>,
) -> Vec<KeyValue> {
    attributes.insert("service.name".to_owned(), tracing.service.clone());
    if !tracing.instance.is_empty() {
        attributes.insert("service.instance.id".to_owned(), tracing.instance.clone());
    }
    attributes.iter().map(|(key, value)| text(key, value)).collect()
}

/// Returns the request that exports the spans of the `finished` calls. Each call has one span. A put, range, deletion
/// or transaction can also have a child span (`FinishedSpan::inner`), whose attributes describe the request.
pub(super) fn request(resource: &[KeyValue], finished: &[FinishedSpan]) -> ExportRequest {
    let version = api::version::QUORATE_VERSION.to_owned();
    let spans = finished.iter().flat_map(|call| {
        let child = call.inner.as_ref().map(|inner| Span::child(call, inner));
        std::iter::once(Span::from(call)).chain(child)
    });
    let scope = Some(Scope { name: "quorate".to_owned(), version });
    let scope_spans = vec![ScopeSpans { scope, spans: spans.collect() }];
    let resource = Some(Resource { attributes: resource.to_vec() });
    ExportRequest { resource_spans: vec![ResourceSpans { resource, scope_spans }] }
}

impl From<&FinishedSpan> for Span {
    fn from(FinishedSpan { start, end_ns, code, .. }: &FinishedSpan) -> Span {
        let mut attributes = vec![text("rpc.method", start.name), text("rpc.system.name", "grpc")];
        if let Some(server) = start.server {
            attributes.push(text("server.address", &server.ip().to_canonical().to_string()));
            attributes.push(number("server.port", server.port().into()));
        }
        attributes.push(text("rpc.response.status_code", code_name(*code)));
        let has_parent = start.parent != [0; 8];
        Span {
            trace_id: start.trace.to_vec(),
            span_id: start.id.to_vec(),
            parent_span_id: if has_parent { start.parent.to_vec() } else { Vec::new() },
            name: start.name.to_owned(),
            kind: SERVER,
            start_time_unix_nano: start.start_ns,
            end_time_unix_nano: *end_ns,
            attributes,
            status: is_server_error(*code).then_some(Status { code: ERROR }),
            flags: REMOTE_PARENT,
        }
    }
}

impl Span {
    /// Returns the child of a call's span, which describes the call's put, range, deletion or transaction. Both spans
    /// end at the same time.
    fn child(call: &FinishedSpan, inner: &InnerSpan) -> Span {
        Span {
            trace_id: call.start.trace.to_vec(),
            span_id: inner.id.to_vec(),
            parent_span_id: call.start.id.to_vec(),
            name: inner.operation.name.to_owned(),
            kind: INTERNAL,
            start_time_unix_nano: inner.start_ns,
            end_time_unix_nano: call.end_ns,
            attributes: inner.operation.attributes.clone(),
            status: None,
            flags: LOCAL_PARENT,
        }
    }
}

/// Returns the name of a code in gRPC's own definition, which the conventions of OpenTelemetry use.
fn code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "CANCELLED",
        Code::Unknown => "UNKNOWN",
        Code::InvalidArgument => "INVALID_ARGUMENT",
        Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        Code::NotFound => "NOT_FOUND",
        Code::AlreadyExists => "ALREADY_EXISTS",
        Code::PermissionDenied => "PERMISSION_DENIED",
        Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
        Code::FailedPrecondition => "FAILED_PRECONDITION",
        Code::Aborted => "ABORTED",
        Code::OutOfRange => "OUT_OF_RANGE",
        Code::Unimplemented => "UNIMPLEMENTED",
        Code::Internal => "INTERNAL",
        Code::Unavailable => "UNAVAILABLE",
        Code::DataLoss => "DATA_LOSS",
        Code::Unauthenticated => "UNAUTHENTICATED",
    }
}

/// Returns true if the code indicates a failure of the server, as opposed to an error of the client. Only such
/// codes mark a span as an error.
fn is_server_error(code: Code) -> bool {
    use Code::{DataLoss, DeadlineExceeded, Internal, Unavailable, Unimplemented, Unknown};
    matches!(code, Unknown | DeadlineExceeded | Unimplemented | Internal | Unavailable | DataLoss)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spans::{Operation, SpanStart};

    #[test]
    fn codes_have_the_names_of_grpcs_definition() {
        for code in (0..17).map(Code::from_i32) {
            // From `NotFound` to `NOT_FOUND`.
            let separated = format!("{code:?}").chars().fold(String::new(), |name, letter| {
                let separator = if letter.is_uppercase() && !name.is_empty() { "_" } else { "" };
                format!("{name}{separator}{letter}")
            });
            assert_eq!(code_name(code), separated.to_uppercase());
        }
    }

    #[test]
    fn the_operation_of_a_call_is_a_child_span() {
        let (trace, id, parent) = ([1; 16], [2; 8], [3; 8]);
        let start = SpanStart { trace, id, parent, name: "a/B", server: None, start_ns: 4 };
        let operation = Operation { name: "put", attributes: vec![text("key", "a")] };
        let inner = Some(InnerSpan { id: [5; 8], operation, start_ns: 6 });
        let call = FinishedSpan { start, inner, end_ns: 7, code: Code::Ok };
        let request = request(&[], &[call]);
        let [call, child] = &request.resource_spans[0].scope_spans[0].spans[..] else {
            panic!("{request:?}")
        };
        assert_eq!((&call.span_id[..], &call.parent_span_id[..]), (&id[..], &parent[..]));
        let expected = Span {
            trace_id: trace.to_vec(),
            span_id: vec![5; 8],
            parent_span_id: id.to_vec(),
            name: "put".to_owned(),
            kind: INTERNAL,
            start_time_unix_nano: 6,
            end_time_unix_nano: 7,
            attributes: vec![text("key", "a")],
            status: None,
            flags: LOCAL_PARENT,
        };
        assert_eq!(*child, expected);
    }

    #[test]
    fn flags_take_precedence_over_the_attributes_of_the_variable() {
        let list = "service.name=a,service.instance.id=b, zone = eu%2C1";
        let variables =
            crate::spans::variables::Variables::from_pairs(&[("OTEL_RESOURCE_ATTRIBUTES", list)]);
        let tracing = Tracing {
            address: String::new(),
            service: "etcd".to_owned(),
            instance: String::new(),
            per_million: 0,
        };
        assert_eq!(
            resource(&tracing, variables.attributes),
            [text("service.instance.id", "b"), text("service.name", "etcd"), text("zone", "eu,1")]
        );
    }
}
