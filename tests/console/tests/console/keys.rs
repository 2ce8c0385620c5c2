//! Finding, reading, changing and deleting keys.

use quorate_console_tests::{Key, Role, Story, base64};
use serde_json::json;
use std::process::Command;

#[test]
fn a_key_is_found_by_a_part_of_its_name_and_changed() {
    let (mut console, browser) = Story::start();
    for service in ["payment", "search", "shipping"] {
        console.put(format!("/services/{service}/timeout"), "30s");
        console.put(format!("/services/{service}/hosts"), "a\nb\nc\nd\ne");
    }
    browser.open(&format!("{}/#keys", console.url));
    browser.see("3 of 3 healthy");
    browser.type_text("/pay host");
    browser.see("1 found in 8 keys");
    browser.click("/services/payment/hosts");
    browser.see("a\nb\nc\nd\ne");

    // Another client changes another line while the user edits.
    browser.click("Edit");
    browser.fill("Value", "A\nb\nc\nd\ne");
    console.put("/services/payment/hosts", "a\nb\nc\nd\nE");
    browser.click("Review changes");
    browser.see("+ A");
    console.kill(Role::Leader);
    browser.click("Save");
    browser.see("Another client has changed this value");
    browser.click("Merge both");
    browser.see("Both changes are merged");
    browser.click("Review changes");
    browser.click("Save");
    browser.see("Saved /services/payment/hosts");
    assert_eq!(console.get("/services/payment/hosts").as_deref(), Some("A\nb\nc\nd\nE"));
}

#[test]
fn an_edit_keeps_the_ends_of_lines() {
    let (mut console, browser) = Story::start();
    console.put("/file", "1\r\n2\r\n3\n4");
    browser.open(&format!("{}/#keys?key=/file", console.url));
    browser.click("Edit");
    browser.fill("Value", "1\n2\n3\nfour");
    // The text is not lost by a key that is easily pressed.
    browser.key(Key::Escape);
    browser.see("Your text is not saved");
    console.kill(Role::Follower);
    console.put("/file", "one\r\n2\r\n3\n4");
    browser.click("Review changes");
    browser.see_no("Your text is not saved");
    // The focus is nowhere, as after a click on the title of the dialog.
    let _ = browser.run("document.activeElement.blur()");
    browser.key(Key::Escape);
    browser.see("Your text is not saved");
    browser.click("Save");
    browser.click("Merge both");
    browser.see("Both changes are merged");
    browser.click("Review changes");
    browser.click("Save");
    browser.see("Saved /file");
    assert_eq!(console.get("/file").as_deref(), Some("one\r\n2\r\n3\nfour"));
}

#[test]
fn json_stays_valid_and_in_one_line() {
    let (mut console, browser) = Story::start();
    console.put("/text", "hello");
    console.put("/json", r#"{"a": 1, "b": [2]}"#);
    console.put("/empty", "{}");
    browser.open(&format!("{}/#keys?key=/text", console.url));
    browser.click("Hex");
    browser.see("68 65 6c 6c 6f");
    // The choice does not apply to a value of another kind.
    browser.click("json");
    browser.see("\"a\": 1,\n");

    browser.click("Edit");
    browser.click("Review changes");
    browser.see("There is nothing to save");
    browser.fill("Value", "{\n  \"a\": 3,\n  \"b\": [2],\n}");
    browser.click("Review changes");
    browser.see("This is not valid JSON: see line 4, column 1.");
    browser.click("Save");
    browser.wait("document.activeElement.type === 'checkbox'");
    assert_eq!(console.get("/json").as_deref(), Some(r#"{"a": 1, "b": [2]}"#));
    browser.click("Back");
    browser.fill("Value", "{\n  \"a\": 3,\n  \"b\": [2]}");
    browser.click("Review changes");
    browser.click("Save");
    browser.see("Saved /json");
    assert_eq!(console.get("/json").as_deref(), Some(r#"{"a": 3, "b": [2]}"#));
    console.kill(Role::Follower);
    browser.click("Undo");
    browser.see("Restored /json");
    assert_eq!(console.get("/json").as_deref(), Some(r#"{"a": 1, "b": [2]}"#));

    // A new value is saved as it was typed.
    let typed = "{\n  \"a\": 1\n}";
    browser.click("empty");
    browser.see("{}");
    browser.click("Edit");
    browser.fill("Value", typed);
    browser.click("Review changes");
    browser.click("Save");
    browser.see("Saved /empty");
    assert_eq!(console.get("/empty").as_deref(), Some(typed));
    for (before, typed, saved) in [
        ("[]", "[\n  1\n]", "[\n  1\n]"),
        (r#""text""#, "{\n  \"a\": 1\n}", "{\n  \"a\": 1\n}"),
        (r#"{"b":2}"#, "{\n  \"a\": 1\n}", "{\n  \"a\": 1\n}"),
        (r#"[{"b":2}]"#, "{\n  \"b\": 2\n}", "{\n  \"b\": 2\n}"),
        // Parts were edited.
        (r#"{"b":1}"#, "{\n  \"a\": 1\n}", r#"{"a":1}"#),
        (r#"{"a":[]}"#, "{\n}", "{}"),
        ("[2]", "[\n  1,\n  3\n]", "[1,3]"),
        (r#"[{"a":2}]"#, "[\n  {\n    \"a\": 1\n  }\n]", r#"[{"a":1}]"#),
    ] {
        let result = browser.run_async(&format!(
            "const {{ codec }} = await import('/edit.js');
             const before = new TextEncoder().encode({});
             return new TextDecoder().decode(codec(before).toBytes({}, before));",
            json!(before),
            json!(typed)
        ));
        assert_eq!(result, saved, "{before}");
    }
}

#[test]
fn a_search_shows_the_selection_and_notices_a_deletion() {
    let (mut console, browser) = Story::start();
    console.put("/jobs/1", "waits");
    console.put("/jobs/2", "waits");
    browser.open(&format!("{}/#keys?key=/jobs/1&q=jobs", console.url));
    browser.see("2 found");
    browser.type_text("t");
    browser.key(Key::Down);
    let selected = browser.run(
        "const list = document.activeElement;
         const selected = [...list.querySelectorAll('[aria-selected=true]')].map((row) => row.id);
         return selected.length === 1 && selected[0] === list.getAttribute('aria-activedescendant');",
    );
    assert_eq!(selected, true);
    let open = "document.querySelector('.results .selected[aria-current=true]')?.innerText";
    assert_eq!(browser.run(&format!("return {open}")), "/jobs/1");
    console.kill(Role::Leader);
    // The view keeps its state while the user looks at another one.
    browser.click("Cluster");
    browser.see("Download snapshot");
    browser.click("Keys");
    browser.see("2 found");
    browser.wait(&format!("{open} === '/jobs/1'"));
    browser.click("Delete");
    browser.see("has a value of 5 B");
    browser.click("Delete");
    browser.see("1 found");

    // The page reads the key again every few seconds. This makes them shorter.
    let _ = browser.run(
        "const wait = window.setTimeout;
         window.setTimeout = (call, time) => wait(call, Math.min(time, 50));",
    );
    let lease = console.call(0, "lease/grant", &json!({"TTL": 600}))["ID"].clone();
    console.call(0, "kv/put", &json!({"key": base64("/jobs/2"), "lease": lease}));
    browser.click("/jobs/2");
    browser.see("The value is empty");
    console.call(0, "lease/revoke", &json!({"ID": lease}));
    browser.see("This key was deleted, because its lease has ended");
    browser.type_text("t");
    browser.wait("document.activeElement.matches('.results [role=listbox]')");
    browser.key(Key::Escape);
    browser.wait("document.activeElement.matches('[role=tree]')");
}

/// The responses with the keys of a folder arrive after the user has chosen a key.
#[test]
fn a_slow_response_does_not_change_the_page() {
    let (mut console, browser) = Story::start();
    for key in ["/one/a", "/two/b", "/key"] {
        console.put(key, format!("value of {key}"));
    }
    browser.open(&format!("{}/#keys", console.url));
    browser.see("two/");
    let _ = browser.run(
        "const send = window.fetch;
         const gate = new Promise((resolve) => { window.openGate = resolve; });
         const searchGate = new Promise((resolve) => { window.openSearchGate = resolve; });
         window.fetch = async (url, options) => {
           if (url.endsWith('explore/list')) await gate;
           if (url.endsWith('explore/search')) await searchGate;
           return send(url, options);
         };",
    );
    // Opens, closes and opens the folder.
    for expanded in [true, false] {
        browser.click("one/");
        browser.wait(&format!(
            "document.querySelector('.row.selected')?.getAttribute('aria-expanded') === '{expanded}'"
        ));
    }
    browser.click("one/");
    browser.click("key");
    browser.see("value of /key");
    console.kill(Role::Follower);
    let _ = browser.run("openGate()");
    let rows = "[...document.querySelectorAll('[role=treeitem] .name')].filter((name) => name.innerText === 'a').length";
    browser.wait(rows);
    assert_eq!(
        browser.run(&format!("return [{rows}, location.hash]")),
        json!([1, "#keys?key=/key"])
    );
    // A search shows at once that it has started.
    browser.type_text("/two");
    browser.see("Searching \u{2026}");
    let _ = browser.run("openSearchGate()");
    browser.see("1 found");
    browser.key(Key::Escape);
    browser.see_no("1 found");
    // The folder is still open after a visit to another view.
    browser.click("Cluster");
    browser.see("Download snapshot");
    browser.click("Keys");
    browser.wait(rows);
}

#[test]
fn keys_are_created_and_deleted_with_their_folder() {
    let (mut console, browser) = Story::start();
    for index in 0..3 {
        console.put(format!("/jobs/{index}"), "waits");
    }
    console.put("greeting", "hello");
    browser.open(&format!("{}/#keys", console.url));
    // Keys without a slash are at the top level.
    browser.click("greeting");
    browser.see("hello");
    browser.click("jobs/");
    browser.see("3 keys");
    browser.type_text("n");
    browser.see("New key");
    browser.type_text("new");
    browser.key(Key::Tab);
    browser.type_text("runs");
    browser.click("Create");
    browser.see("Created /jobs/new");
    assert_eq!(console.get("/jobs/new").as_deref(), Some("runs"));

    // An existing key is not overwritten.
    browser.type_text("n");
    browser.type_text("1");
    browser.click("Create");
    browser.see("This key exists already");
    browser.key(Key::Escape);
    assert_eq!(console.get("/jobs/1").as_deref(), Some("waits"));

    browser.click("jobs/");
    browser.click("Delete all");
    browser.see("/jobs/new");
    browser.see("etcdctl del --prefix /jobs/");
    console.kill(Role::Leader);
    browser.click("Delete 4 keys");
    browser.see("Deleted 4 keys");
    assert_eq!(console.get("/jobs/0"), None);
    browser.click("Undo");
    browser.see("Restored 4 keys");
    assert_eq!(console.get("/jobs/0").as_deref(), Some("waits"));
}

/// A key that changes between the question and the answer is not deleted.
#[test]
fn a_deletion_does_not_include_later_changes() {
    let (mut console, browser) = Story::start();
    console.put("/jobs/1", "waits");
    browser.open(&format!("{}/#keys?key=/jobs/1", console.url));
    browser.click("Delete");
    browser.see("has a value of 5 B");
    console.kill(Role::Leader);
    console.put("/jobs/1", "runs");
    let _ = browser.run("document.querySelector('dialog [type=submit]').click()");
    browser.see("A key has changed since you opened this dialog");
    assert_eq!(console.get("/jobs/1").as_deref(), Some("runs"));

    // The deletion of another client cannot be undone by accident.
    browser.key(Key::Escape);
    browser.type_text("r");
    browser.see("runs");
    browser.click("Delete");
    browser.see("has a value of 4 B");
    console.delete("/jobs/1");
    let _ = browser.run("document.querySelector('dialog [type=submit]').click()");
    browser.see("Another client has already deleted this");
    browser.see_no("Undo");
}

#[test]
fn keys_are_browsed_and_searched_by_prefix() {
    let (mut console, browser) = Story::start();
    for key in ["/eu/paris/host", "/eu/rome/host", "/us/reno/host"] {
        console.put(key, format!("value of {key}"));
    }
    browser.open(&format!("{}/#keys", console.url));
    browser.click("eu/");
    browser.see("2 keys");
    console.kill(Role::Leader);
    browser.click("rome/");
    browser.click("host");
    browser.wait("document.querySelector('pre.value')?.innerText === 'value of /eu/rome/host'");
    browser.fill("Search names", "host");
    browser.see("3 found in 5 keys");
    browser.fill("Only below this prefix", "/eu/");
    browser.see("2 found");
    browser.see("/eu/paris/host");
    browser.see_no("/us/reno/host");
}

#[test]
fn a_value_is_shown_in_each_format() {
    let (mut console, browser) = Story::start();
    console.put("/config", r#"{"a":[1]}"#);
    console.put("/binary", b"\x00\xff");
    let see_value = |text: &str| {
        browser.wait(&format!(
            "document.querySelector('pre.value')?.innerText.includes({})",
            json!(text)
        ));
    };
    browser.open(&format!("{}/#keys?key=/config", console.url));
    see_value("{\n  \"a\": [");
    browser.click("Text");
    see_value(r#"{"a":[1]}"#);
    console.kill(Role::Leader);
    browser.click("YAML");
    see_value("- 1");
    browser.click("Hex");
    see_value("7b 22 61 22 3a 5b 31 5d  7d");
    browser.click("binary");
    see_value("00000000  00 ff");
}

#[test]
fn actions_are_copied_as_commands() {
    let (mut console, browser) = Story::start();
    console.put("/app/it's", "old");
    // Returns the arguments that a shell passes to etcdctl for the copied command.
    let copy = || {
        browser.click("Copy command");
        browser.wait("visible('Copied')");
        let script = format!("etcdctl() {{ printf '[%s]' \"$@\"; }}; {}", browser.clipboard());
        let output = Command::new("bash").arg("-c").arg(script).output().expect("there is a shell");
        String::from_utf8(output.stdout).expect("a text")
    };
    browser.open(&format!("{}/#keys?key=/app/it's", console.url));
    assert_eq!(copy(), "[get][/app/it's]");
    browser.click("Edit");
    browser.fill("Value", "$new value");
    console.kill(Role::Follower);
    browser.click("Review changes");
    assert_eq!(copy(), "[put][/app/it's][$new value]");
    browser.click("Save");
    browser.see("Saved /app/it's");
    browser.click("Delete");
    browser.see("has a value of 10 B");
    assert_eq!(copy(), "[del][/app/it's]");
}

#[test]
fn yaml_has_colours_and_is_checked_before_it_is_saved() {
    let (mut console, browser) = Story::start();
    let value = "# Limits\nsize: 3\nname: \"<b>\"\n";
    console.put("/config", value);
    browser.open(&format!("{}/#keys?key=/config", console.url));
    assert_eq!(browser.wait("document.querySelector('.numbered')?.innerText"), value);
    let classes = "return [...document.querySelectorAll('.numbered *')].map((one) => one.className).join(' ')";
    assert_eq!(browser.run(classes), "line comment line property literal line property string");
    console.kill(Role::Follower);
    browser.click("Edit");
    browser.fill("Value", "size: 3\n name: a");
    browser.click("Review changes");
    browser.see("This is not valid YAML");
    browser.see("see line 2");
    browser.click("Save");
    browser.click("Back");
    assert_eq!(console.get("/config").as_deref(), Some(value));
    browser.fill("Value", "size: !Ref other\n---\nsize: 4");
    browser.click("Review changes");
    browser.click("Save");
    browser.see("Saved /config");

    browser.click("New key");
    browser.fill("Name", "/new.yaml");
    browser.fill("Value", "a: 1\na: 2");
    browser.click("Create");
    browser.see("This is not valid YAML");
    browser.click("Save it anyway");
    browser.click("Create");
    browser.see("Created /new.yaml");
}
