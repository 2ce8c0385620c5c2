//! The console acts only on a decision of its user, and reports only what it knows.

use quorate_console_tests::{Browser, Console, Key, Role, Story, base64};
use serde_json::json;
use std::time::Duration;

const CONFLICT: &str = "Another client has";

fn review(console: &Console, browser: &Browser, key: &str) {
    console.put(key, "base");
    browser.open("about:blank");
    browser.open(&format!("{}/#keys?key={key}", console.url));
    browser.click("Edit");
    browser.fill("Value", "mine");
    browser.click("Review changes");
    browser.see("+ mine");
}

#[test]
fn a_second_click_or_key_press_does_not_answer_a_new_question() {
    let (console, browser) = (Console::start(), Browser::start());
    review(&console, &browser, "/double");
    console.put("/double", "theirs");
    browser.click_twice("Save", Duration::from_millis(150));
    browser.see(CONFLICT);
    assert_eq!(console.get("/double").as_deref(), Some("theirs"));

    review(&console, &browser, "/deleted");
    console.delete("/deleted");
    let place =
        |text| browser.wait(&format!("visible('{text}')?.getBoundingClientRect().toJSON()"));
    let save = place("Save");
    browser.key(Key::Enter);
    assert!(place("Create it again")["right"].as_f64() < save["left"].as_f64());
    assert_eq!(browser.run("return document.activeElement.matches('button')"), false);
    browser.key(Key::Enter);
    browser.see(CONFLICT);
    assert_eq!(console.get("/deleted"), None);
    browser.click("Cancel");

    console.call(0, "lease/grant", &json!({"ID": 10, "TTL": 600}));
    for (page, button, question) in [
        ("keys?key=/double", "Delete", "has a value of"),
        ("keys?prefix=/", "Delete all", "These are all keys"),
        ("keys?key=/deleted", "Restore this key", "will be as it was"),
        ("leases", "Revoke", "loses the lock"),
    ] {
        browser.open(&format!("{}/#{page}", console.url));
        browser.click(button);
        browser.see(question);
        assert_eq!(browser.run("return document.activeElement.matches('button, input')"), false);
        browser.click("Cancel");
    }
}

#[test]
fn the_markers_of_a_conflict_are_saved_only_after_a_question() {
    let (console, browser) = (Console::start(), Browser::start());
    review(&console, &browser, "/a");
    console.put("/a", "theirs");
    browser.click("Save");
    browser.click("Merge both");
    browser.click("Review changes");
    browser.see("still has the markers of a conflict: see line 1");
    browser.click("Save");
    browser.wait("document.activeElement.type === 'checkbox'");
    assert_eq!(console.get("/a").as_deref(), Some("theirs"));
}

/// Loses the response to the next request with a text in its path or body. The member gets the request, and the page can
/// read again, only after `deliver`.
fn lose_response(browser: &Browser, text: &str) {
    let _ = browser.run(&format!(
        "const send = window.fetch;
         window.fetch = async (url, options) => {{
           if (!`${{url}} ${{options.body}}`.includes('{text}')) return send(url, options);
           window.fetch = send;
           window.deliver = () => send(url, options);
           throw new TypeError('Failed to fetch');
         }};"
    ));
}

fn deliver(browser: &Browser) {
    browser.see("it may have happened");
    browser.see("So far, it has not happened");
    browser.see_no("Failed to fetch");
    let _ = browser.run("deliver()");
}

#[test]
fn a_change_without_a_response_is_checked() {
    let (console, browser) = (Console::start(), Browser::start());
    review(&console, &browser, "/app/a");
    lose_response(&browser, "request_put");
    browser.click("Save");
    deliver(&browser);
    browser.see("Saved /app/a");

    browser.click("New key");
    browser.fill("Name", "/app/b");
    browser.fill("Delete after (seconds)", "600");
    lose_response(&browser, "request_put");
    browser.click("Create");
    deliver(&browser);
    browser.see("Created /app/b");

    for (page, start, confirm, report) in [
        ("key=/app/a", "Delete", "Delete", "Deleted /app/a"),
        ("prefix=/app/", "Delete all", "Delete 2 keys", "Deleted the keys"),
    ] {
        browser.open("about:blank");
        browser.open(&format!("{}/#keys?{page}", console.url));
        browser.click(start);
        browser.see("etcdctl del");
        lose_response(&browser, "request_delete_range");
        browser.click(confirm);
        deliver(&browser);
        browser.see(report);
        browser.click("Undo");
        browser.see("Restored");
        assert_eq!(console.get("/app/a").as_deref(), Some("mine"));
    }

    browser.click("Leases");
    browser.click("Revoke");
    browser.see("loses the lock");
    lose_response(&browser, "lease/revoke");
    browser.click("Revoke");
    deliver(&browser);
    browser.see("has ended");
    browser.see("There are no leases");
}

#[test]
fn an_import_can_create_the_leases_of_another_store() {
    let (console, browser) = (Console::start(), Browser::start());
    browser.open(&format!("{}/#keys", console.url));
    browser.click("Import");
    browser.choose_file(r#"{"key":"/service","value":"up","lease":"2a"}"#);
    browser.see("because their leases do not exist here");
    browser.fill("Create the missing leases for (seconds)", "600");
    browser.click("Import 1 key");
    browser.see("Imported 1 key");
    let lease = console.call(0, "lease/timetolive", &json!({"ID": 42, "keys": true}));
    assert_eq!(
        (&lease["grantedTTL"], &lease["keys"]),
        (&json!("600"), &json!([base64("/service")]))
    );
}

#[test]
fn errors_are_sentences() {
    let (console, browser) = (Console::start(), Browser::start());
    browser.open(&format!("{}/#keys?key=/a&at=1e30", console.url));
    browser.see("A number is invalid.");
    browser.see_no("proto");
    browser.open(&format!("{}/#keys", console.url));
    browser.click("Import");
    let _ = browser.run(
        "const [input, transfer] = [document.querySelector('[type=file]'), new DataTransfer()];
         transfer.items.add(new File([Uint8Array.of(0x80)], 'snapshot.db'));
         input.files = transfer.files;
         input.dispatchEvent(new Event('change'));",
    );
    browser.see("The file cannot be read as text.");
}

#[test]
fn deliberate_changes_of_the_leader_are_no_problem() {
    let (mut console, browser) = Story::start();
    // A member counts the elections after its first reading.
    (0..3).for_each(|member| drop(console.call(member, "doctor/series", &json!({}))));
    for _ in 0..4 {
        console.set_role(Role::Leader);
        console.set_role(Role::Follower);
    }
    testkit::until("no member counts an election", || {
        let elections =
            |member| console.call(member, "doctor/facts", &json!({}))["elections"].as_f64();
        let changes = |member| {
            let series = console.call(member, "doctor/series", &json!({}));
            let samples = series["samples"].as_array().into_iter().flatten();
            samples.filter_map(|sample| sample["elections"].as_f64()).sum::<f64>()
        };
        (0..3).all(|member| changes(member) >= 4.0 && elections(member) < Some(2.0))
    });
    browser.open(&console.url);
    browser.see("3 of 3 voting members run");
    browser.see_no("The leader changes often");
    console.kill(Role::Follower);
}

#[test]
fn the_undo_of_a_deletion_keeps_later_writes() {
    let (console, browser) = (Console::start(), Browser::start());
    for key in ["/v/a", "/v/b", "/v/busy", "/v/z"] {
        console.put(key, "old");
    }
    browser.open(&format!("{}/#keys?prefix=/v/", console.url));
    for has_busy_key in [false, true] {
        browser.click("Delete all");
        browser.see("These are all keys");
        if has_busy_key {
            console.put("/v/busy", "new");
        }
        let _ = browser.run("document.querySelector('dialog [type=submit]').click()");
        browser.see("Deleted 4 keys");
        if has_busy_key {
            browser.click("Close");
        }
        let later = if has_busy_key { "newer" } else { "new" };
        console.put("/v/a", later);
        console.put("/v/c", later);
        browser.click("Undo");
        browser.see("Done, except for these keys");
        browser.click("Close");
        let values = ["a", "b", "busy", "c", "z"].map(|name| console.get(format!("/v/{name}")));
        let busy = if has_busy_key { "new" } else { "old" };
        assert_eq!(json!(values), json!([later, "old", busy, later, "old"]));
    }
}

#[test]
fn a_revocation_asks_again_if_the_lease_has_a_new_key() {
    let (console, browser) = (Console::start(), Browser::start());
    console.call(0, "lease/grant", &json!({"ID": 10, "TTL": 600}));
    browser.open(&format!("{}/#leases", console.url));
    browser.click("Revoke");
    browser.see("with 0 keys");
    console.call(0, "kv/put", &json!({"key": base64("/late"), "lease": 10}));
    browser.click("Revoke");
    browser.see("The lease has new keys");
    assert!(console.get("/late").is_some());
}
