//! All pages with users, with TLS, and beside a member of etcd.

use process::Program;
use quorate_console_tests::{Browser, Console, base64};
use serde_json::json;
use std::path::Path;
use testkit::certificates::Authority;

/// Each page, and a text that it shows.
const PAGES: [(&str, &str); 10] = [
    ("overview", "voting members run"),
    ("keys?key=/app/secret", "hidden value 1"),
    ("keys?prefix=/lock/", "Holds it"),
    ("changes?recent=500", "v1 Secret"),
    ("cluster", "up to date"),
    ("leases", "holds the lock"),
    ("access", "everything"),
    ("usage", "Since the start"),
    ("usage?tab=storage", "/app/"),
    ("usage?tab=limits", "within the last minute"),
];

/// Opens all pages as root, and writes their pictures to the temporary folder of the tests.
fn visit_all_pages(console: &Console, url: &str, name: &str) {
    console.put("/app/secret", r#"{"apiVersion":"v1","kind":"Secret","data":{"a":"Yg=="}}"#);
    console.call(0, "lease/grant", &json!({"ID": 10, "TTL": 600}));
    console.call(0, "kv/put", &json!({"key": base64("/lock/a"), "lease": 10}));
    console.enable_auth();
    let browser = Browser::start();
    browser.open(url);
    browser.log_in("root");
    browser.see("Log out");
    for (number, (page, text)) in PAGES.into_iter().enumerate() {
        browser.open(&format!("{url}/#{page}"));
        browser.see(text);
        browser.wait(
            "!document.querySelector('.loading, #stale *') && document.querySelector('#health a')",
        );
        browser
            .picture(&Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-{number}.png")));
    }
}

#[test]
fn all_pages_work_with_tls() {
    let mut console = Console::start();
    let url = console.url.replace("http:", "https:");
    let member = &mut console.cluster.members[0];
    let certificate = Authority::new("authority").sign("member", &["127.0.0.1"]);
    let (certificate, key) = certificate.write(member.folder(), "member");
    member.kill();
    member.take_flag("--listen-console-urls");
    member.add_flag(&format!("--listen-console-urls={url}"));
    member.add_flag(&format!("--cert-file={}", certificate.display()));
    member.add_flag(&format!("--key-file={}", key.display()));
    member.restart();
    visit_all_pages(&console, &url, "tls");
}

#[test]
fn all_pages_work_beside_a_member_of_etcd() {
    let Some(etcd) = Program::current_etcd() else { return };
    let console = Console::start_cluster_beside(&etcd, &[]);
    visit_all_pages(&console, &console.url, "beside-etcd");
}
