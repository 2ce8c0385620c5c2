//! Folders: live updates, sorting, separators, export and import.

use quorate_console_tests::{Browser, Console, Role, Story, base64};
use serde_json::json;

fn see_all(browser: &Browser, selector: &str, texts: &str) {
    browser.wait(&format!(
        "[...document.querySelectorAll('{selector}')].map((one) => one.innerText).join(' ') === '{texts}'"
    ));
}

#[test]
fn a_sorted_folder_follows_changes_and_shows_their_times() {
    let (mut console, browser) = Story::start();
    for name in ["b", "a", "c"] {
        console.put(format!("/app/{name}"), name);
    }
    browser.open(&format!("{}/#keys", console.url));
    browser.click("app/");
    see_all(&browser, "td.preview", "a b c");
    browser.click("Modified");
    see_all(&browser, "td.preview", "c a b");
    console.kill(Role::Leader);
    console.delete("/app/a");
    console.put("/app/added", "new");
    console.put("/app/b", "changed");
    see_all(&browser, "td.preview", "changed new c");
    browser.wait("document.querySelector('.tree').innerText.includes('added')");
    browser.click("Modified");
    see_all(&browser, "td.preview", "c new changed");

    for (page, part, count) in [
        ("keys?prefix=/app/", "tbody", 3),
        ("keys?key=/app/b", ".facts", 2),
        ("keys?key=/app/b&tab=history", ".revisions", 2),
        ("changes?prefix=/app/&recent=100000", ".feed", 6),
    ] {
        browser.open(&format!("{}/#{page}", console.url));
        browser.wait(&format!(
            "[...document.querySelectorAll('{part} time')].filter((one) => Math.abs(Date.now() - Date.parse(one.dateTime)) < 6e5).length === {count}"
        ));
    }
}

#[test]
fn folders_can_have_another_separator() {
    let console = Console::start();
    for page in 0..11 {
        let put = |key| json!({"request_put": {"key": base64(format!("cart:{page}-{key}"))}});
        console.call(0, "kv/txn", &json!({"success": Vec::from_iter((0..100).map(put))}));
    }
    for key in ["plain/key", "user:1:name", "user:2:name"] {
        console.put(key, "ann");
    }
    let browser = Browser::start();
    browser.open(&format!("{}/#keys", console.url));
    browser.choose("Separator", ":");
    see_all(&browser, ".tree .name", "cart: plain/key user:");
    see_all(&browser, ".folder .detail", "1,000+ 2");
    browser.click("cart:");
    let export = String::from_utf8(browser.download("Export", "cart_.jsonl")).unwrap();
    assert_eq!(export.lines().count(), 1100);
    browser.open("about:blank");
    browser.open(&format!("{}/#keys?key=user:2:name", console.url));
    see_all(&browser, ".tree .name", "cart: plain/key user: 1: 2: name");
    see_all(&browser, ".key-name a", "user: 2:");
    browser.choose("Separator", "/");
    see_all(&browser, ".key-name a", "");
}

#[test]
fn an_import_restores_an_export_except_for_locks_and_busy_keys() {
    let (mut console, browser) = Story::start();
    console.put("/app/binary", [0xff]);
    for key in ["/app/busy", "/app/same", "/app/text"] {
        console.put(key, "old");
    }
    console.call(0, "lease/grant", &json!({"ID": 10, "TTL": 600}));
    for key in ["/app/lock/a", "/app/worker"] {
        console.call(0, "kv/put", &json!({"key": base64(key), "lease": 10}));
    }
    browser.open(&format!("{}/#keys?prefix=/app/", console.url));
    let export = String::from_utf8(browser.download("Export", "app.jsonl")).unwrap();
    assert_eq!(export.lines().next(), Some(r#"{"key":"/app/binary","value64":"/w=="}"#));
    console.kill(Role::Follower);
    console.call(0, "lease/revoke", &json!({"ID": 10}));
    console.delete("/app/binary");
    console.put("/app/busy", "new");
    console.put("/app/text", "new");

    browser.click("Import");
    browser.choose_file(&format!(r#"{export}{{"key":"/app/text"}}"#));
    browser.see("line 7: the object needs one string field");
    browser.choose_file(&format!("\u{feff}{}", export.replace('\n', "\r\n")));
    browser.see("The import creates 1, and overwrites 2");
    browser.see("because they can be locks");
    browser.see("because their leases do not exist here");
    console.put("/app/busy", "newer");
    browser.click("Import 3 keys");
    browser.see("because another client has just changed them");
    let values = ["binary", "busy", "text", "lock/a", "worker"]
        .map(|name| console.get(format!("/app/{name}")));
    assert_eq!(json!(values), json!(["\u{fffd}", "newer", "old", null, null]));
}

#[test]
fn an_import_reads_the_output_of_etcdctl_and_erases_no_value() {
    let (mut console, browser) = Story::start();
    console.kill(Role::Follower);
    let lease = i64::MAX - 1;
    console.call(0, "lease/grant", &json!({"ID": lease.to_string(), "TTL": 600}));
    console.put("/app/a", "old");
    browser.open(&format!("{}/#keys?prefix=/app/", console.url));
    browser.click("Import");
    let output = |kvs| format!("{:#}", json!({"header": {}, "kvs": kvs}));
    browser.choose_file(&output(json!([{"key": base64("/app/a"), "mod_revision": 2}])));
    browser.see("without --keys-only");
    let kvs = json!([{"key": base64("/app/b"), "value": base64("new"), "mod_revision": 2, "lease": lease}]);
    let list = r#"[{"key": "/app/a", "value": "}\"["}]"#;
    browser.choose_file(&(output(kvs.clone()) + list));
    browser.see("other fields than the earlier ones");
    browser.choose_file(r#"[{"key": "/app/a", "value": "MQ=="}]"#);
    browser.see("it is unclear whether the texts are in base64");
    for file in [&output(kvs), r#"[{"key": "/app/c", "flags": 0, "value": "MQ=="}]"#, list] {
        browser.choose_file(file);
        browser.click("Import 1 key");
        browser.wait("!document.querySelector('dialog[open]')");
        browser.click("Import");
    }
    assert_eq!(console.get("/app/c").unwrap(), "1");
    assert_eq!(console.get("/app/a").unwrap(), "}\"[");
    assert_eq!(
        console.call(0, "kv/range", &json!({"key": base64("/app/b")}))["kvs"][0]["lease"],
        lease.to_string()
    );
}

#[test]
fn further_pages_of_a_folder_and_the_results_of_a_search_follow_changes() {
    let (console, browser) = (Console::start(), Browser::start());
    for page in 0..6 {
        let put = |key| json!({"request_put": {"key": base64(format!("{page}-{key:02}"))}});
        console.call(0, "kv/txn", &json!({"success": Vec::from_iter((0..100).map(put))}));
    }
    browser.open(&format!("{}/#keys?key=5-98", console.url));
    browser.wait("document.querySelector('.tree').innerText.includes('5-99')");
    console.delete("5-99");
    console.put("5-98b", "");
    browser.wait("/5-98b\\s*$/.test(document.querySelector('.tree').innerText)");
    browser.fill("Search names", "98b");
    browser.see("1 found");
    console.put("6-98b", "");
    browser.see("2 found");
}
