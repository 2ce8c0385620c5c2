//! `quoratectl console` uses its endpoints while they serve, and changes nothing elsewhere without a confirmation.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use process::proxy::{Fault, Proxy};
use process::{Cluster, Options, Run, Server, TIMEOUT, subject};
use serde_json::{Value, json};
use std::os::unix::fs::symlink;
use testkit::until;
use tokio::runtime::Runtime;

struct Console {
    url: String,
    _run: Run,
    _folder: tempfile::TempDir,
}

impl Console {
    fn start(endpoint: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let program = folder.path().join("quoratectl");
        symlink(subject().path.canonicalize().unwrap(), &program).unwrap();
        let args =
            ["console", "--command-timeout=30s", "--dial-timeout=30s", "--endpoints", endpoint];
        let mut run = Run::start_by_name(&program, folder.path(), &args.map(str::to_owned), &[]);
        let url = run.wait_for("http://").expect("the console starts");
        Self { url, _run: run, _folder: folder }
    }

    /// Sends a call as the page does.
    fn send(
        &self,
        path: &str,
        body: &Value,
        fields: &[(&str, &str)],
    ) -> ureq::http::Response<ureq::Body> {
        let request = ureq::post(format!("{}v3/{path}", self.url)).config();
        let request =
            request.proxy(None).http_status_as_error(false).timeout_global(Some(TIMEOUT)).build();
        let origin = self.url.rsplitn(3, '/').last().unwrap();
        let own = [("Origin", origin), ("X-Quorate-Console", "1")];
        let request = own
            .iter()
            .chain(fields)
            .fold(request, |request, (name, value)| request.header(*name, *value));
        request.send(body.to_string()).unwrap()
    }

    fn call(&self, path: &str, body: &Value, fields: &[(&str, &str)]) -> (u16, Value) {
        let mut response = self.send(path, body, fields);
        let text = response.body_mut().read_to_string().unwrap();
        (response.status().as_u16(), serde_json::from_str(&text).unwrap())
    }

    /// Reads the key `a`. Returns the id of the member that responds, and the key's version.
    fn read(&self) -> Option<(u64, u64)> {
        let (_, reply) = self.call("kv/range", &json!({"key": "YQ=="}), &[]);
        let number = |value: &Value| value.as_str()?.parse().ok();
        Some((
            number(&reply["header"]["member_id"])?,
            number(&reply["kvs"][0]["version"]).unwrap_or(0),
        ))
    }
}

/// Returns a transaction that sets the key `a`.
fn put() -> Value {
    json!({"success": [{"request_put": {"key": "YQ=="}}]})
}

#[test]
fn a_store_with_the_same_ids_at_the_advertised_url_is_never_used() {
    let local = Server::start(&subject(), Options::without_sync());
    let mut remote = local.start_twin();
    let console = Console::start(&remote.client_address().to_string());
    for version in 1..=20 {
        assert_eq!(console.call("kv/txn", &put(), &[]).0, 200);
        assert_eq!(console.read().unwrap().1, version);
    }
    let id = console.read().unwrap().0.to_string();
    remote.kill();
    for _ in 0..2 {
        let (status, reply) =
            console.call("maintenance/status", &json!({}), &[("X-Quorate-Member", &id)]);
        assert_eq!(status, 502, "{reply}");
    }
    let status = Runtime::new().unwrap().block_on(process::wait_for_status(&local));
    let header = status.header.unwrap();
    assert_eq!((header.member_id.to_string(), header.revision), (id, 1));
}

#[test]
fn changes_elsewhere_need_a_confirmation_and_calls_return_to_the_endpoint() {
    let runtime = Runtime::new().unwrap();
    let cluster = Cluster::start(&[subject(), subject(), subject()], &Options::without_sync());
    let [own, other] = [0, 1].map(|index| {
        runtime
            .block_on(process::wait_for_status(&cluster.members[index]))
            .header
            .unwrap()
            .member_id
    });
    let tunnel = runtime.block_on(Proxy::start(&cluster.members[0].client_address().to_string()));
    let console = Console::start(&tunnel.url());
    let at_other = [("X-Quorate-Member", &*other.to_string())];
    until("a change at another member is rejected", || {
        console.call("kv/txn", &put(), &at_other).0 == 428
    });

    tunnel.set_fault(Fault::Cut);
    until("reads follow the cluster", || console.read().is_some_and(|(id, _)| id != own));
    for (path, body, is_change) in [
        ("kv/txn", put(), true),
        ("kv/txn", json!({"failure": [{"request_txn": put()}]}), true),
        ("kv/txn", json!({"success": [{"request_range": {"key": "YQ=="}}]}), false),
        ("lease/grant", json!({"TTL": 60}), true),
        ("maintenance/alarm", json!({"action": "DEACTIVATE"}), true),
        ("maintenance/alarm", json!({"action": "GET"}), false),
        ("explore/undo", json!({"key": "YQ==", "revision": 1}), true),
        ("explore/undo", json!({"key": "YQ==", "revision": 1, "dry_run": true}), false),
    ] {
        let (status, reply) = console.call(path, &body, &[("X-Quorate-Confirmed", &tunnel.url())]);
        assert_eq!(status == 428, is_change, "{path} {body}: {reply}");
    }
    assert_eq!(until("a member responds", || console.read()).1, 0);
    let urls = Vec::from_iter(
        cluster.members.iter().map(|member| format!("http://{}", member.client_address())),
    );
    let (_, question) = console.call("kv/txn", &put(), &[]);
    let listed = question["urls"].as_array().unwrap();
    assert!(
        !listed.is_empty() && listed.iter().all(|url| urls[1..].iter().any(|other| url == other)),
        "{question}"
    );
    until("the change is accepted", || {
        console.call("kv/txn", &put(), &[("X-Quorate-Confirmed", &urls.join(","))]).0 == 200
    });
    until("the confirmation remains", || console.call("kv/txn", &put(), &[]).0 == 200);

    let mut watch = console.send("watch", &json!({"create_request": {"key": "YQ=="}}), &[]);
    tunnel.clear_faults();
    watch.body_mut().read_to_string().expect("the watch at another member ends");
    until("reads return", || (0..6).all(|_| console.read().is_some_and(|(id, _)| id == own)));
}
