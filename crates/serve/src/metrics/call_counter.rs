//! Counts the calls that pass a gate (`call/gate.rs`).
//!
//! The fast calls of a connection have their own counters (`connection_counts.rs`), so that processors do not compete
//! for the same memory. Their errors, and all other calls, are counted in [`RequestMetrics`].

use super::connection_counts::{ConnectionCounts, VersionId};
use super::requests::RequestMetrics;
use crate::methods::Method;
use crate::spans::Span;
use grpc::Code;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

/// Counts the calls of a connection.
#[derive(Debug)]
pub(crate) struct CallCounter {
    metrics: Arc<RequestMetrics>,
    /// The counters for fast calls, with the number under which they are registered in `metrics`.
    own: Option<(u64, Arc<ConnectionCounts>)>,
    /// The API version that the client sent with the last call (`None` if it sent none), and the
    /// id of that version. The outer `None` means that there was no call yet.
    last_version: Option<(Option<Box<[u8]>>, VersionId)>,
}

/// A call that is counted.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StartedCall {
    method: Method,
    /// The start time, if the duration of calls is measured.
    started: Option<Instant>,
}

impl CallCounter {
    /// Creates a counter for the fast calls of a connection. Only the connection's task may use it.
    pub(crate) fn for_fast_calls(metrics: Arc<RequestMetrics>) -> Self {
        Self { own: Some(metrics.add_connection()), metrics, last_version: None }
    }

    /// Creates a counter for any call.
    pub(crate) fn shared(metrics: Arc<RequestMetrics>) -> Self {
        Self { metrics, own: None, last_version: None }
    }

    fn own(&self) -> Option<&ConnectionCounts> {
        self.own.as_ref().map(|(_, counts)| &**counts)
    }

    /// Returns the id of a client's API version. Most clients send the same version with all calls,
    /// so the last result is cached.
    pub(crate) fn version(&mut self, name: Option<&[u8]>) -> VersionId {
        if let Some((last, version)) = &self.last_version
            && last.as_deref() == name
        {
            return *version;
        }
        let text = name.map(String::from_utf8_lossy);
        let version = self.metrics.version(text.as_deref());
        self.last_version = Some((name.map(Box::from), version));
        version
    }

    /// Counts a request in `etcd_server_client_requests_total`, by the API version of its client. This is separate from
    /// `call_started`, because a request that is rejected for lack of a leader can be counted in this metric alone.
    pub(crate) fn count_request(&self, method: Method, version: VersionId) {
        if !self.own().is_some_and(|own| own.count_request(method, version)) {
            // The connection's counters are only for the version of its first request. Clients with
            // different versions can share a connection, for example through a proxy.
            self.metrics.count_request(method, version);
        }
    }

    /// Counts a call in `grpc_server_started_total`.
    pub(crate) fn call_started(&self, method: Method) -> StartedCall {
        match self.own() {
            Some(own) => own.call_started(method),
            None => self.metrics.call_started(method),
        }
        StartedCall { method, started: self.metrics.measures_duration().then(Instant::now) }
    }

    /// Starts the tracing span of a call, if the call is sampled. See [`RequestMetrics::span`].
    pub(crate) fn span<'a>(
        &self,
        method: Method,
        server: Option<SocketAddr>,
        parent: impl FnOnce() -> Option<&'a [u8]>,
    ) -> Option<Box<Span>> {
        self.metrics.span(method, server, parent)
    }

    /// Counts a received message and its bytes. For a unary method, `/metrics` ignores this message count, and reports
    /// one received message for each started call.
    pub(crate) fn received(&self, method: Method, bytes: usize) {
        match self.own() {
            Some(own) => own.received(method, 1, bytes as u64),
            None => self.metrics.received(method, 1, bytes as u64),
        }
    }

    /// Counts a sent message and its bytes. For a unary method, `/metrics` ignores this message count, and reports one
    /// sent message for each completed call.
    pub(crate) fn sent(&self, method: Method, bytes: usize) {
        match self.own() {
            Some(own) => own.sent(method, 1, bytes as u64),
            None => self.metrics.sent(method, 1, bytes as u64),
        }
    }

    /// Counts a completed call. Errors and durations are recorded only in the metrics that all connections share.
    pub(crate) fn finished(&self, StartedCall { method, started }: StartedCall, code: Code) {
        match self.own() {
            Some(own) if code == Code::Ok && started.is_none() => own.call_succeeded(method),
            _ => self.metrics.finished(method, code, started),
        }
    }
}

impl Drop for CallCounter {
    fn drop(&mut self) {
        if let Some((number, _)) = self.own {
            self.metrics.remove_connection(number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_duration_of_each_call_is_measured_if_enabled() {
        // `true`: measure the duration of every call.
        let metrics = Arc::new(RequestMetrics::new(true));
        let counter = CallCounter::for_fast_calls(Arc::clone(&metrics));
        for code in [Code::Ok, Code::Ok, Code::Unavailable] {
            let call = counter.call_started(Method::Put);
            counter.finished(call, code);
        }
        drop(counter);
        let names = [
            r#"grpc_server_handled_total{grpc_code="OK",grpc_method="Put""#,
            r#"grpc_server_handled_total{grpc_code="Unavailable",grpc_method="Put""#,
            r#"grpc_server_handling_seconds_count{grpc_method="Put""#,
        ];
        let counts = names.map(|name| {
            let lines = metrics.lines(&[name]);
            lines[0].rsplit(' ').next().map(str::to_owned).expect("a line has a number")
        });
        assert_eq!(counts, ["2", "1", "3"]);
    }

    #[test]
    fn counts_of_closed_connections_are_kept() {
        let metrics = Arc::new(RequestMetrics::new(false));
        let (mut first, mut second) = (
            CallCounter::for_fast_calls(Arc::clone(&metrics)),
            CallCounter::for_fast_calls(Arc::clone(&metrics)),
        );
        let version = first.version(Some(b"3.7"));
        for code in [Code::Ok, Code::Ok, Code::Cancelled] {
            first.count_request(Method::Put, version);
            first.received(Method::Put, 10);
            let call = first.call_started(Method::Put);
            first.sent(Method::Put, 3);
            first.finished(call, code);
        }
        let unknown = second.version(None);
        second.count_request(Method::Watch, unknown);
        let watch = second.call_started(Method::Watch);
        second.received(Method::Watch, 1);
        second.received(Method::Watch, 0);
        second.sent(Method::Watch, 7);
        // Another client on the same connection.
        let version = second.version(Some(b"3.7"));
        second.count_request(Method::Put, version);
        // `grpc_service="e` selects `etcdserverpb.Watch`. The health service also has a method `Watch`.
        let prefixes = [
            r#"grpc_server_started_total{grpc_method="Put""#,
            r#"grpc_server_msg_sent_total{grpc_method="Put""#,
            r#"grpc_server_msg_received_total{grpc_method="Watch",grpc_service="e"#,
            r#"grpc_server_msg_sent_total{grpc_method="Watch",grpc_service="e"#,
            r#"grpc_server_handled_total{grpc_code="OK",grpc_method="Put""#,
            r#"grpc_server_handled_total{grpc_code="Canceled",grpc_method="Put""#,
            "etcd_server_client_requests_total{",
            "etcd_network_client_grpc_received_bytes_total ",
            "etcd_network_client_grpc_sent_bytes_total ",
        ];
        let expected = [
            "etcd_network_client_grpc_received_bytes_total 31",
            "etcd_network_client_grpc_sent_bytes_total 16",
            r#"etcd_server_client_requests_total{client_api_version="3.7",type="unary"} 4"#,
            r#"etcd_server_client_requests_total{client_api_version="unknown",type="stream"} 1"#,
            r#"grpc_server_handled_total{grpc_code="Canceled",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 1"#,
            r#"grpc_server_handled_total{grpc_code="OK",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 2"#,
            r#"grpc_server_msg_received_total{grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream"} 2"#,
            r#"grpc_server_msg_sent_total{grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 3"#,
            r#"grpc_server_msg_sent_total{grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream"} 1"#,
            r#"grpc_server_started_total{grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 3"#,
        ];
        assert_eq!(metrics.lines(&prefixes), expected);
        drop(first);
        assert_eq!(metrics.lines(&prefixes), expected);
        second.finished(watch, Code::Ok);
        drop(second);
        assert_eq!(metrics.lines(&prefixes), expected);
    }
}
