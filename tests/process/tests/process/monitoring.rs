//! Checks that all metrics exist that the alerts and the dashboard in `packaging/monitoring` use.

use crate::http::client::{get, send};
use quorate_process::{Cluster, Options, TIMEOUT, subject};
use saphyr::{LoadableYamlNode as _, Yaml};
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const ALERTS: &str = include_str!("../../../../packaging/monitoring/alerts.yaml");
const DASHBOARD: &str = include_str!("../../../../packaging/monitoring/dashboard.json");

/// The metric that Prometheus itself adds for each member.
const PROMETHEUS_METRIC: &str = "up";

/// This metric appears only after members have diverged, which never happens in tests. The test therefore only checks
/// that the program contains the name.
const DIVERGENCE_METRIC: &str = "quorate_history_differences_total";

/// Words of the query language. A word that is missing here is treated as a metric, and the test fails.
const KEYWORDS: [&str; 8] = ["and", "bool", "count", "max", "min", "or", "sum", "unless"];

/// Returns the metrics in a Prometheus expression.
fn metrics(expression: &str) -> BTreeSet<&str> {
    let is_in_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let (mut rest, mut found) = (expression, BTreeSet::new());
    while let Some(start) = rest.find(|c| is_in_word(c) || c == '{' || c == '[') {
        rest = &rest[start..];
        // Skip the labels in `{...}` and after `by`, and the durations in `[...]`.
        let end = match rest.as_bytes()[0] {
            b'{' => Some('}'),
            b'[' => Some(']'),
            _ if rest.starts_with("by (") => Some(')'),
            _ => None,
        };
        if let Some(end) = end {
            rest = rest.split_once(end).expect("the bracket is closed").1;
            continue;
        }
        let (word, remaining) = rest.split_at(rest.find(|c| !is_in_word(c)).unwrap_or(rest.len()));
        rest = remaining;
        let is_number = word.starts_with(|c: char| c.is_ascii_digit());
        if !is_number && !remaining.starts_with('(') && !KEYWORDS.contains(&word) {
            found.insert(word);
        }
    }
    found
}

/// Returns the expressions of all alerts.
fn alert_expressions() -> Vec<String> {
    let files = Yaml::load_from_str(ALERTS).expect("the alerts are YAML");
    let groups = files[0]["groups"].as_sequence().expect("the file has groups");
    let rules =
        groups.iter().flat_map(|group| group["rules"].as_sequence().expect("a group has rules"));
    rules.map(|rule| rule["expr"].as_str().expect("a rule has an expression").to_owned()).collect()
}

/// Returns the expressions of all panels and variables.
fn dashboard_expressions() -> Vec<String> {
    let dashboard: Value = serde_json::from_str(DASHBOARD).expect("the dashboard is JSON");
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let panels = list(&dashboard["panels"]);
    let targets = panels.iter().flat_map(|panel| list(&panel["targets"]));
    let panels = targets
        .map(|target| target["expr"].as_str().expect("a panel has an expression").to_owned());
    let variables = list(&dashboard["templating"]["list"]);
    let variables = variables.iter().filter_map(|variable| variable["query"]["query"].as_str());
    let variables = variables.map(|query| {
        // The last argument is a label.
        let arguments =
            query.strip_prefix("label_values(").expect("the variable lists the values of a label");
        arguments.rsplit_once(',').expect("the query has a label").0.to_owned()
    });
    panels.chain(variables).collect()
}

#[test]
fn metrics_are_found_in_expressions() {
    let found = |expression| Vec::from_iter(metrics(expression));
    assert_eq!(found(r#"100 * rate(a_total{b="c"}[5m]) > 0.5 and d == 1"#), ["a_total", "d"]);
    assert_eq!(found("histogram_quantile(0.99, sum by (le) (rate(a_bucket[$b])))"), ["a_bucket"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alerts_and_dashboard_use_existing_metrics() {
    let (alerts, dashboard) = (alert_expressions(), dashboard_expressions());
    assert!(alerts.len() > 10 && dashboard.len() > 10, "expressions are missing");
    let mut expected = BTreeSet::new();
    for expression in alerts.iter().chain(&dashboard) {
        let metrics = metrics(expression);
        assert!(!metrics.is_empty(), "{expression} has no metric");
        expected.extend(metrics);
    }
    assert!(
        expected.remove(PROMETHEUS_METRIC) && expected.remove(DIVERGENCE_METRIC),
        "a metric in the constants above is no longer used"
    );
    let program = subject();
    let bytes = std::fs::read(&program.path).expect("the program can be read");
    let is_exported =
        bytes.windows(DIVERGENCE_METRIC.len()).any(|part| part == DIVERGENCE_METRIC.as_bytes());
    assert!(is_exported, "the program does not contain {DIVERGENCE_METRIC}");

    // `tenants.rs` finds these at a metrics port.
    assert!(expected.remove("quorate_limit_used") && expected.remove("quorate_limit_max"));
    let options = Options::without_sync().flag("--metrics=extensive");
    let mut cluster = Cluster::start(&[program.clone(), program.clone(), program], &options);
    // Metrics about written prefixes appear after the first write.
    let (address, put) = (cluster.members[0].client_address(), r#"{"key":"L2Ev","value":"YQ=="}"#);
    let head =
        format!("POST /v3/kv/put HTTP/1.1\r\nHost: {address}\r\nContent-Length: {}", put.len());
    let response = send(address, format!("{head}\r\n\r\n{put}").as_bytes(), false);
    assert!(response.status.contains(" 200 "), "{response:?}");
    // Metrics about unreachable members appear after the first failure, and only at the leader.
    cluster.members.pop();
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let pages = cluster.members.iter().map(|member| get(member.client_address(), "/metrics"));
        let page = pages.collect::<String>();
        let exported: BTreeSet<&str> =
            page.lines().filter_map(|line| line.split(['{', ' ']).next()).collect();
        let missing: Vec<_> = expected.difference(&exported).collect();
        if missing.is_empty() {
            return;
        }
        assert!(Instant::now() < deadline, "no member exports {missing:?}");
        sleep(Duration::from_millis(100)).await;
    }
}
