//! `/metrics`: the metrics of a member, with etcd's names.
//!
//! The `server` crate counts events in the member, and this module counts calls (`requests.rs`).
//! For each scrape, [`Metrics`] writes all counters with their names, and computes the gauges.
//!
//! Names, types, help texts, labels and buckets are those of etcd 3.7.5; a test compares all of them. Only the metrics
//! named `quorate_*` do not exist in etcd. Metrics of features that Quorate lacks are 0, as in an etcd that does not
//! use them.
//!
//! Source: the files `metrics.go` of etcd's server.

pub(crate) mod call_counter;
pub(crate) mod certificates;
mod connection_counts;
mod go_runtime;
mod names;
pub(crate) mod process;
mod requests;
mod text;

pub use crate::methods::Method;
pub use connection_counts::VersionId;
pub(crate) use process::Process;
pub use requests::RequestMetrics;

use crate::audit::AuditLog;
use crate::blocking::block_in_place;
use crate::body::{Response, whole};
use crate::encoding::wants_gzip;
use crate::overload::rules::Rules;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::{HeaderMap, HeaderValue, header};
use parking_lot::Mutex;
use server::Server;
use server::metrics::{Counter, Gauge};
use std::collections::BTreeMap;
use std::io::Write as _;
use std::sync::{Arc, OnceLock, Weak};
use text::Page;

/// Compat: the value of the label for the Go version.
const RUNTIME: &str = "none, this is Rust";

/// Compat: the content type of Go's library.
pub(crate) const CONTENT_TYPE: &str =
    "text/plain; version=0.0.4; charset=utf-8; escaping=underscores";

/// Returns the page of a member that cannot serve clients before a repair.
pub(crate) fn repairs_page(status: &server::RepairStatus) -> String {
    let mut page = Page::default();
    names::repairs::render(&mut page, status);
    // Without this, etcd's alerts would take the member as healthy, because the scrape succeeds.
    page.gauge(
        "etcd_server_has_leader",
        "Whether or not a leader exists. 1 is existence, 0 is not.",
        0.0,
    );
    page.finish()
}

/// The metrics of the client API, and the page with all metrics.
#[derive(Debug)]
pub struct Metrics {
    /// The metrics of gRPC calls.
    pub requests: Arc<RequestMetrics>,
    healthy: Counter,
    unhealthy: Counter,
    checks: Mutex<BTreeMap<(&'static str, &'static str), CheckResults>>,
    scrapes: Counter,
    open_scrapes: Gauge,
    /// The audit log, if there is one.
    audit: OnceLock<Arc<AuditLog>>,
    pub(crate) certificates: OnceLock<certificates::Certificates>,
    pub(crate) rules: OnceLock<Weak<Rules>>,
}

/// The results of one health check.
#[derive(Debug, Default, Clone, Copy)]
struct CheckResults {
    last_healthy: bool,
    healthy: u64,
    unhealthy: u64,
}

impl Metrics {
    /// Creates metrics with the value 0. `extensive` measures the duration of every gRPC call.
    #[must_use]
    pub fn new(extensive: bool) -> Self {
        Self {
            requests: Arc::new(RequestMetrics::new(extensive)),
            healthy: Counter::default(),
            unhealthy: Counter::default(),
            checks: Mutex::default(),
            scrapes: Counter::default(),
            open_scrapes: Gauge::default(),
            audit: OnceLock::new(),
            certificates: OnceLock::new(),
            rules: OnceLock::new(),
        }
    }

    /// Shows the metrics of the audit log.
    pub(crate) fn add_audit_log(&self, audit: Arc<AuditLog>) {
        // This fails only for a second log, and there is only one.
        let _ = self.audit.set(audit);
    }

    /// Counts a request for `/health`.
    pub(crate) fn record_health(&self, healthy: bool) {
        if healthy { self.healthy.inc() } else { self.unhealthy.inc() }
    }

    /// Counts the result of the health check `name`. `kind` is its endpoint: `livez` or `readyz`.
    pub(crate) fn record_check(&self, kind: &'static str, name: &'static str, healthy: bool) {
        let mut checks = self.checks.lock();
        let results = checks.entry((kind, name)).or_default();
        results.last_healthy = healthy;
        if healthy { results.healthy += 1 } else { results.unhealthy += 1 }
    }

    /// Returns the page, compressed with gzip if the `headers` of the request accept that. A client port is open to
    /// all tenants, so its page names no rules.
    pub(crate) async fn page(
        &self,
        server: &Server,
        headers: &HeaderMap,
        is_client_port: bool,
    ) -> Response {
        let scrape = OpenScrape::start(&self.open_scrapes);
        let certificates = self.certificates.get().cloned().unwrap_or_default();
        let (process, expiries) =
            tokio::task::spawn_blocking(move || (Process::read(), certificates.first_expiries()))
                .await
                .unwrap_or_default();
        let mut page = Page::default();
        names::render(&mut page, server);
        process::render(&mut page, &process);
        go_runtime::render(&mut page, &process);
        self.requests.render(&mut page);
        names::usage::limited_requests(&mut page, &self.requests.effects);
        // With many prefixes, this takes milliseconds.
        block_in_place(|| {
            names::usage::written_bytes(&mut page, &self.requests.usage);
            if let Some(rules) =
                self.rules.get().and_then(Weak::upgrade).filter(|_| !is_client_port)
            {
                names::usage::limits(&mut page, &rules.list(None).rules);
            }
        });
        self.render(&mut page);
        let help = "Time at which the first certificate of this member, or of a connected client, expires.";
        page.family("quorate_certificate_expiry_timestamp_seconds", "gauge", help, |family| {
            expiries.iter().for_each(|(holder, time)| family.sample(&[("holder", holder)], *time));
        });
        let help = "Log lines that were dropped while their reader was stuck.";
        page.counter("quorate_log_dropped_lines_total", help, crate::log::dropped_lines());
        if let Some(audit) = self.audit.get() {
            // This metric does not exist in etcd.
            let help = "Lines that are missing in the audit log because it could not be written.";
            page.counter("quorate_audit_log_lost_lines_total", help, audit.lost_lines());
        }
        self.scrapes.inc();
        drop(scrape);
        let text = page.finish();
        let mut response = Response::default();
        if wants_gzip(headers) {
            // This takes a millisecond or more, and must not block this thread.
            let compressed = tokio::task::spawn_blocking(move || compress(&text)).await;
            *response.body_mut() = whole(compressed.unwrap_or_default());
            let encoding = HeaderValue::from_static("gzip");
            response.headers_mut().insert(header::CONTENT_ENCODING, encoding);
        } else {
            *response.body_mut() = whole(text);
        }
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(CONTENT_TYPE));
        response
    }

    /// Writes the metrics of health checks and of scrapes.
    #[allow(clippy::cast_precision_loss, reason = "samples are floats")]
    fn render(&self, page: &mut Page) {
        page.counter(
            "etcd_server_health_success",
            "The total number of successful health checks",
            self.healthy.get(),
        );
        page.counter(
            "etcd_server_health_failures",
            "The total number of failed health checks",
            self.unhealthy.get(),
        );
        let checks = self.checks.lock().clone();
        let help = "The result of each kind of healthcheck.";
        page.family("etcd_server_healthcheck", "gauge", help, |family| {
            for ((kind, name), results) in &checks {
                let healthy = if results.last_healthy { 1.0 } else { 0.0 };
                family.sample(&[("name", name), ("type", kind)], healthy);
            }
        });
        let help = "The total number of each kind of healthcheck.";
        page.family("etcd_server_healthchecks_total", "counter", help, |family| {
            for ((kind, name), results) in &checks {
                for (status, count) in [("success", results.healthy), ("error", results.unhealthy)]
                {
                    if count > 0 {
                        let labels = [("name", *name), ("status", status), ("type", *kind)];
                        family.sample(&labels, count as f64);
                    }
                }
            }
        });
        // Compat: the count excludes the current scrape.
        let help = "Total number of scrapes by HTTP status code.";
        page.family("promhttp_metric_handler_requests_total", "counter", help, |family| {
            for (code, count) in [("200", self.scrapes.get()), ("500", 0), ("503", 0)] {
                family.sample(&[("code", code)], count as f64);
            }
        });
        let help = "Current number of scrapes being served.";
        let in_flight = self.open_scrapes.get() as f64;
        page.gauge("promhttp_metric_handler_requests_in_flight", help, in_flight);
    }
}

/// Counts a scrape as open until this is dropped, which also happens if the client disconnects.
struct OpenScrape<'a>(&'a Gauge);

impl<'a> OpenScrape<'a> {
    fn start(open_scrapes: &'a Gauge) -> Self {
        open_scrapes.add(1);
        Self(open_scrapes)
    }
}

impl Drop for OpenScrape<'_> {
    fn drop(&mut self) {
        self.0.add(-1);
    }
}

fn compress(text: &str) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    let written = encoder.write_all(text.as_bytes()).and_then(|()| encoder.finish());
    written.expect("writing to memory does not fail")
}

#[cfg(test)]
mod tests {
    use super::{HeaderMap, Metrics, Page, compress};
    use crate::testing::Member;
    use futures_util::FutureExt as _;
    use std::io::Read as _;

    #[tokio::test]
    async fn a_cancelled_scrape_is_not_counted_as_open() {
        let (member, metrics) = (Member::start().await, Metrics::new(false));
        drop(metrics.page(&member.server, &HeaderMap::new(), true).now_or_never());
        assert_eq!(metrics.open_scrapes.get(), 0);
        member.server.stop().await;
    }

    #[test]
    fn health_check_metrics_report_the_last_result_and_the_totals() {
        let metrics = Metrics::new(false);
        for is_healthy in [true, false, false, true] {
            metrics.record_check("readyz", "a", is_healthy);
        }
        metrics.record_check("livez", "a", false);
        let mut page = Page::default();
        metrics.render(&mut page);
        let text = page.finish();
        for line in [
            r#"etcd_server_healthcheck{name="a",type="readyz"} 1"#,
            r#"etcd_server_healthcheck{name="a",type="livez"} 0"#,
            r#"etcd_server_healthchecks_total{name="a",status="error",type="livez"} 1"#,
            r#"etcd_server_healthchecks_total{name="a",status="error",type="readyz"} 2"#,
            r#"etcd_server_healthchecks_total{name="a",status="success",type="readyz"} 2"#,
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is missing in {text}");
        }
    }

    #[test]
    fn the_page_can_be_decompressed() {
        let mut text = String::new();
        let page = compress("etcd_server_has_leader 1\n");
        flate2::read::GzDecoder::new(&page[..])
            .read_to_string(&mut text)
            .expect("the page is valid gzip");
        assert_eq!(text, "etcd_server_has_leader 1\n");
    }
}
