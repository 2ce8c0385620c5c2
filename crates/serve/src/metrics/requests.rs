//! Metrics of gRPC calls: counts by method and code, messages, bytes, durations.
//!
//! `call_counter.rs` updates them. The page also contains the counters of each connection (`connection_counts.rs`).
//!
//! Invariants: counting a request needs no lock and no allocation, except for the first request with a new client
//! version. Clients cannot add metrics without limit.
//!
//! Source: Go's `grpc-ecosystem/go-grpc-middleware/providers/prometheus`; etcd
//! `server/etcdserver/api/v3rpc/{codec,metrics}.go`.

use super::connection_counts::{ConnectionCounts, Totals, VersionId};
use super::text::Page;
use crate::methods::{Kind, Method};
use crate::overload::effects::Effects;
use crate::spans::{Span, Tracer};
use grpc::Code;
use parking_lot::Mutex;
use server::metrics::{Counter, Histogram};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use usage::Usage;

/// The number of methods at the start of [`Method::all`] that are always on the metrics page. Compat: each later
/// method (`Lock` is the first) appears only after its first call.
const ALWAYS_SHOWN_METHODS: usize = 45;

/// All codes with their names, ordered by number.
const CODES: [(Code, &str); 17] = [
    (Code::Ok, "OK"),
    (Code::Cancelled, "Canceled"),
    (Code::Unknown, "Unknown"),
    (Code::InvalidArgument, "InvalidArgument"),
    (Code::DeadlineExceeded, "DeadlineExceeded"),
    (Code::NotFound, "NotFound"),
    (Code::AlreadyExists, "AlreadyExists"),
    (Code::PermissionDenied, "PermissionDenied"),
    (Code::ResourceExhausted, "ResourceExhausted"),
    (Code::FailedPrecondition, "FailedPrecondition"),
    (Code::Aborted, "Aborted"),
    (Code::OutOfRange, "OutOfRange"),
    (Code::Unimplemented, "Unimplemented"),
    (Code::Internal, "Internal"),
    (Code::Unavailable, "Unavailable"),
    (Code::DataLoss, "DataLoss"),
    (Code::Unauthenticated, "Unauthenticated"),
];

limits::limit! {
    /// Maximum number of client versions that have their own metrics, including `unknown`, which counts all further
    /// versions. The limit is needed because a client can send any text as its version.
    const CLIENT_VERSIONS_MAX: usize = 64, random_min 1;

    /// Maximum length in bytes of a client version that has its own metrics. Longer texts count as `unknown`, because
    /// a version stays in memory, and is part of every page of metrics.
    const CLIENT_VERSION_BYTES_MAX: usize = 128, random_min 16;
}

/// The version of clients that send none.
const UNKNOWN: &str = "unknown";

/// The metrics of all gRPC calls. They can be updated from any thread.
#[derive(Debug)]
pub struct RequestMetrics {
    methods: Vec<MethodMetrics>,
    received_bytes: Counter,
    sent_bytes: Counter,
    versions: Vec<Version>,
    connections: Mutex<AllConnections>,
    /// The usage statistics: the requests of each client, of each key prefix and of each user.
    pub(crate) usage: Usage,
    pub(crate) effects: Arc<Effects>,
    /// Records spans, if tracing is enabled.
    tracer: OnceLock<Tracer>,
}

/// The counts of fast calls.
#[derive(Debug, Default)]
struct AllConnections {
    /// The counts of each open connection, by its number.
    open: BTreeMap<u64, Arc<ConnectionCounts>>,
    /// The number of the next connection.
    next: u64,
    /// The sum of the counts of all closed connections.
    closed: Totals,
}

#[derive(Debug)]
struct MethodMetrics {
    started: Counter,
    /// Number of received messages.
    received: Counter,
    /// Number of sent messages.
    sent: Counter,
    /// Number of completed calls, by gRPC code.
    handled: [Counter; CODES.len()],
    /// The duration of calls, if it is measured.
    handling: Option<Histogram>,
}

/// The numbers of requests from clients with one API version. An entry of `RequestMetrics::versions` is free while its
/// `name` is unset.
#[derive(Debug, Default)]
struct Version {
    name: OnceLock<Box<str>>,
    unary: Counter,
    stream: Counter,
}

impl RequestMetrics {
    /// Creates the metrics, with all counts at 0. If `extensive` is true, the duration of every call is measured too.
    #[must_use]
    pub fn new(extensive: bool) -> Self {
        let method_metrics = |_| MethodMetrics {
            started: Counter::default(),
            received: Counter::default(),
            sent: Counter::default(),
            handled: std::array::from_fn(|_| Counter::default()),
            handling: extensive.then(default_buckets),
        };
        let versions: Vec<Version> =
            (0..CLIENT_VERSIONS_MAX.get()).map(|_| Version::default()).collect();
        // Entry 0 is `unknown`. It also counts new versions once the list is full.
        let named = versions[0].name.set(UNKNOWN.into());
        debug_assert!(named.is_ok(), "entry 0 of a new list is free");
        Self {
            methods: Method::all().map(method_metrics).collect(),
            received_bytes: Counter::default(),
            sent_bytes: Counter::default(),
            versions,
            connections: Mutex::default(),
            usage: Usage::default(),
            effects: Arc::default(),
            tracer: OnceLock::new(),
        }
    }

    /// Sets the tracer, which enables tracing. `tracer` sends the spans of calls to the collector.
    pub(crate) fn trace(&self, tracer: Tracer) {
        // Only the first tracer is used.
        let _ = self.tracer.set(tracer);
    }

    /// Returns true if calls have spans.
    pub(crate) fn is_tracing(&self) -> bool {
        self.tracer.get().is_some()
    }

    /// Starts the span of a call, if the call is sampled. `server` is the address that
    /// received the call, and `parent` returns its `traceparent` header.
    pub(crate) fn span<'a>(
        &self,
        method: Method,
        server: Option<SocketAddr>,
        parent: impl FnOnce() -> Option<&'a [u8]>,
    ) -> Option<Box<Span>> {
        self.tracer.get()?.start(method.name(), server, parent()).map(Box::new)
    }

    /// Adds a connection. Returns its number for `remove_connection`, and the counts for its fast calls.
    pub(super) fn add_connection(&self) -> (u64, Arc<ConnectionCounts>) {
        let mut connections = self.connections.lock();
        let (number, counts) = (connections.next, Arc::<ConnectionCounts>::default());
        connections.next += 1;
        connections.open.insert(number, Arc::clone(&counts));
        (number, counts)
    }

    /// Removes a connection, and keeps its counts.
    pub(super) fn remove_connection(&self, number: u64) {
        let mut connections = self.connections.lock();
        let counts = connections.open.remove(&number).expect("a connection is removed once");
        connections.closed.add(&counts);
    }

    /// Counts a call that starts, and the API version of its client.
    pub fn started(&self, method: Method, client_api_version: Option<&str>) {
        self.call_started(method);
        self.count_request(method, self.version(client_api_version));
    }

    pub(super) fn call_started(&self, method: Method) {
        self.methods[method.index()].started.inc();
    }

    /// Counts a request by the API version of its client, without counting a started call.
    pub(super) fn count_request(&self, method: Method, version: VersionId) {
        let version = &self.versions[version.0];
        if method.is_unary() { version.unary.inc() } else { version.stream.inc() }
    }

    /// Returns the index of a client's API version, and registers the version if it is new. Returns the index of
    /// `unknown` if `name` is `None` or too long, or if the list is full.
    #[must_use]
    pub fn version(&self, name: Option<&str>) -> VersionId {
        let name = name.filter(|name| name.len() <= CLIENT_VERSION_BYTES_MAX.get());
        let name = name.unwrap_or(UNKNOWN);
        // The used entries come first. If none of them has the name, `get_or_init` stores it in the first free entry.
        let has_or_takes_name =
            |version: &Version| **version.name.get_or_init(|| name.into()) == *name;
        VersionId(self.versions.iter().position(has_or_takes_name).unwrap_or_default())
    }

    /// Counts received messages and their uncompressed bytes, without gRPC's length prefixes.
    pub fn received(&self, method: Method, messages: u64, bytes: u64) {
        self.methods[method.index()].received.add(messages);
        self.received_bytes.add(bytes);
    }

    /// Counts sent messages and their uncompressed bytes, without gRPC's length prefixes.
    pub fn sent(&self, method: Method, messages: u64, bytes: u64) {
        self.methods[method.index()].sent.add(messages);
        self.sent_bytes.add(bytes);
    }

    /// Counts a completed call. `started` is needed only if [`RequestMetrics::measures_duration`] is true.
    pub fn finished(&self, method: Method, code: Code, started: Option<Instant>) {
        let method_metrics = &self.methods[method.index()];
        method_metrics.handled[code as usize].inc();
        if let (Some(handling), Some(started)) = (&method_metrics.handling, started) {
            handling.record(started.elapsed());
        }
    }

    /// Returns true if the duration of every call is measured.
    #[must_use]
    pub fn measures_duration(&self) -> bool {
        self.methods[0].handling.is_some()
    }

    /// Returns the counts of the fast calls of all open and closed connections.
    fn totals(&self) -> Totals {
        let connections = self.connections.lock();
        let mut totals = connections.closed.clone();
        connections.open.values().for_each(|counts| totals.add(counts));
        totals
    }

    /// Returns the number of calls, by [`Method::index`].
    pub(crate) fn started_calls(&self) -> Vec<u64> {
        let of_connections = self
            .totals()
            .methods
            .map(|totals| totals.started)
            .into_iter()
            .chain(std::iter::repeat(0));
        self.methods
            .iter()
            .zip(of_connections)
            .map(|(method, more)| method.started.get() + more)
            .collect()
    }

    #[allow(clippy::cast_precision_loss, reason = "samples are floats")]
    pub(super) fn render(&self, page: &mut Page) {
        let totals = self.totals();
        page.counter(
            "etcd_network_client_grpc_received_bytes_total",
            "The total number of bytes received from grpc clients.",
            self.received_bytes.get() + totals.received_bytes,
        );
        page.counter(
            "etcd_network_client_grpc_sent_bytes_total",
            "The total number of bytes sent to grpc clients.",
            self.sent_bytes.get() + totals.sent_bytes,
        );
        page.family(
            "etcd_server_client_requests_total",
            "counter",
            "The total number of client requests per client version.",
            |family| {
                for (index, version) in self.versions.iter().enumerate() {
                    let Some(name) = version.name.get() else { continue };
                    let [unary, stream] = totals.by_version(VersionId(index));
                    let counts = [
                        ("stream", version.stream.get() + stream),
                        ("unary", version.unary.get() + unary),
                    ];
                    for (kind, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
                        let labels = [("client_api_version", &**name), ("type", kind)];
                        family.sample(&labels, count as f64);
                    }
                }
            },
        );
        self.render_methods(&totals, page);
    }

    /// Writes the metrics that have a sample for each method.
    #[allow(clippy::cast_precision_loss, reason = "samples are floats")]
    fn render_methods(&self, totals: &Totals, page: &mut Page) {
        type Count = fn(&MethodSample<'_>) -> u64;
        let counters: [(&'static str, &str, Count); 3] = [
            (
                "grpc_server_started_total",
                "Total number of RPCs started on the server.",
                |sample| sample.started,
            ),
            (
                "grpc_server_msg_received_total",
                "Total number of RPC stream messages received on the server.",
                |sample| sample.received,
            ),
            (
                "grpc_server_msg_sent_total",
                "Total number of gRPC stream messages sent by the server.",
                |sample| sample.sent,
            ),
        ];
        let samples = self.samples(totals);
        for (name, help, count) in counters {
            page.family(name, "counter", help, |family| {
                for sample in &samples {
                    family.sample(&sample.labels, count(sample) as f64);
                }
            });
        }
        let help =
            "Total number of RPCs completed on the server, regardless of success or failure.";
        page.family("grpc_server_handled_total", "counter", help, |family| {
            for sample in &samples {
                for ((_, code), count) in CODES.iter().zip(sample.handled) {
                    let [method, service, kind] = sample.labels;
                    let labels = [("grpc_code", *code), method, service, kind];
                    family.sample(&labels, count as f64);
                }
            }
        });
        let help = "Histogram of response latency (seconds) of gRPC that had been application-level handled by the server.";
        page.family("grpc_server_handling_seconds", "histogram", help, |family| {
            for sample in &samples {
                if let Some(handling) = sample.handling {
                    family.histogram(&sample.labels, handling);
                }
            }
        });
    }

    /// Returns the lines of the page that start with one of the prefixes.
    #[cfg(test)]
    pub(crate) fn lines(&self, prefixes: &[&str]) -> Vec<String> {
        let mut page = Page::default();
        self.render(&mut page);
        let text = page.finish();
        let has_prefix = |line: &&str| prefixes.iter().any(|prefix| line.starts_with(prefix));
        text.lines().filter(has_prefix).map(str::to_owned).collect()
    }

    /// Returns the metrics of the methods that are on the page (see `ALWAYS_SHOWN_METHODS`).
    fn samples(&self, totals: &Totals) -> Vec<MethodSample<'_>> {
        let mut all = Vec::new();
        for (method, method_metrics) in Method::all().zip(&self.methods) {
            let (index, kind) = (method.index(), method.kind());
            let fast = totals.methods.get(index).copied().unwrap_or_default();
            let mut handled = method_metrics.handled.each_ref().map(Counter::get);
            // Index 0 is the code OK.
            handled[0] += fast.ok;
            let started = method_metrics.started.get() + fast.started;
            if index >= ALWAYS_SHOWN_METHODS && started == 0 {
                continue;
            }
            let (service, name) = method.name().split_once('/').expect("a path has a service");
            // Compat: a unary call counts as one message in each direction, however it ends.
            let is_unary = kind == Kind::Unary;
            all.push(MethodSample {
                labels: [
                    ("grpc_method", name),
                    ("grpc_service", service),
                    ("grpc_type", kind.name()),
                ],
                started,
                received: if is_unary {
                    started
                } else {
                    method_metrics.received.get() + fast.received
                },
                sent: if is_unary {
                    handled.iter().sum()
                } else {
                    method_metrics.sent.get() + fast.sent
                },
                handled,
                handling: method_metrics.handling.as_ref(),
            });
        }
        all
    }
}

/// The metrics of a method, including its fast calls.
struct MethodSample<'a> {
    labels: [(&'static str, &'static str); 3],
    started: u64,
    received: u64,
    sent: u64,
    handled: [u64; CODES.len()],
    handling: Option<&'a Histogram>,
}

/// Compat: the default buckets of Prometheus' client.
fn default_buckets() -> Histogram {
    let millis = [5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000];
    Histogram::seconds_up_to(&millis.map(Duration::from_millis))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_distinct_client_versions_is_limited() {
        let _limit = CLIENT_VERSIONS_MAX.set(3);
        let metrics = RequestMetrics::new(false);
        let ids = [None, Some("3.5"), Some("3.6"), Some("3.7"), Some("3.5"), Some("3.8")]
            .map(|version| metrics.version(version).0);
        assert_eq!(ids, [0, 1, 2, 0, 1, 0], "further versions count as unknown");
    }

    #[test]
    fn a_long_client_version_counts_as_unknown() {
        let _limit = CLIENT_VERSION_BYTES_MAX.set(3);
        let metrics = RequestMetrics::new(false);
        assert_eq!(["3.10", "3.9"].map(|version| metrics.version(Some(version)).0), [0, 1]);
    }
}
