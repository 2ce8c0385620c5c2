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

fn choose_file(browser: &Browser, text: &str) {
    let _ = browser.run(&format!(
        "const [input, transfer] = [document.querySelector('[type=file]'), new DataTransfer()];
         transfer.items.add(new File([{}], 'keys.jsonl'));
         input.files = transfer.files;
         input.dispatchEvent(new Event('change'));",
        json!(text)
    ));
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
    choose_file(&browser, &format!(r#"{export}{{"key":"/app/text"}}"#));
    browser.see("Line 7 is not a line of an export");
    choose_file(&browser, &format!("\u{feff}{}", export.replace('\n', "\r\n")));
    browser.see("The import creates 1, and overwrites 2");
    browser.see("because they can be locks");
    browser.see("because their leases have ended");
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
    choose_file(&browser, &output(json!([{"key": base64("/app/a"), "mod_revision": 2}])));
    browser.see("without --keys-only");
    let kvs = json!([{"key": base64("/app/b"), "value": base64("new"), "mod_revision": 2, "lease": lease}]);
    let list = r#"[{"key": "/app/a", "value": "}\"["}]"#;
    choose_file(&browser, &(output(kvs.clone()) + list));
    browser.see("other fields than the earlier ones");
    choose_file(&browser, r#"[{"key": "/app/a", "value": "MQ=="}]"#);
    browser.see("cannot be imported here");
    for file in [&output(kvs), r#"[{"key": "/app/c", "flags": 0, "value": "MQ=="}]"#, list] {
        choose_file(&browser, file);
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
