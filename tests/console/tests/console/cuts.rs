//! Whatever is cut says so, and puts first what matters.

use quorate_console_tests::{Browser, Console};
use serde_json::json;

#[test]
fn a_change_at_the_end_of_a_large_value_is_visible() {
    let (console, browser) = (Console::start(), Browser::start());
    let (line, bytes) = ("x".repeat(5000), vec![0xff; 600_000]);
    let lines = |name| String::from_iter((0..3000).map(|number| format!("{name} {number}\n")));
    for (key, old, new, texts) in [
        (
            "/line",
            line.clone().into_bytes(),
            (line + "appended").into_bytes(),
            ["xappended", "4,800 characters not shown"],
        ),
        (
            "/bytes",
            bytes.clone(),
            [&bytes[1..], b"\xab"].concat(),
            ["ff ab", "37,496 unchanged lines"],
        ),
        (
            "/lines",
            lines("old").into(),
            lines("new").into(),
            ["+ new 0", "2,500 further removed lines"],
        ),
        ("/ends", b"a\nb".to_vec(), b"a\r\nb".to_vec(), ["- a\n", "+ a\u{240d}"]),
    ] {
        console.put(key, old);
        console.put(key, new);
        browser.open(&format!("{}/#keys?key={key}&tab=history", console.url));
        texts.iter().for_each(|text| browser.see(text));
    }
}

#[test]
fn the_last_value_of_a_large_deleted_key_is_found() {
    let (console, browser) = (Console::start(), Browser::start());
    console.put("/large", "x".repeat(1_200_000));
    console.delete("/large");
    browser.open(&format!("{}/#keys?key=/large", console.url));
    browser.see("Its last value");
}

fn file(keys: usize) -> String {
    let line =
        |number| json!({"key": format!("/new/{number:04}"), "value": "1"}).to_string() + "\n";
    (0..keys).map(line).collect()
}

#[test]
fn an_import_names_the_overwritten_keys_first() {
    let (console, browser) = (Console::start(), Browser::start());
    console.put("/old", "0");
    browser.open(&format!("{}/#keys", console.url));
    browser.click("Import");
    browser.choose_file(&(file(210) + r#"{"key":"/old","value":"1"}"#));
    browser.wait("document.querySelector('.key-list li')?.innerText === 'overwrite /old'");
    browser.see("and 11 other keys");
}

#[test]
fn a_canceled_import_says_that_it_has_stopped() {
    let (console, browser) = (Console::start(), Browser::start());
    browser.open(&format!("{}/#keys", console.url));
    browser.click("Import");
    browser.choose_file(&file(30));
    browser.see("Import 30 keys");
    let _ = browser.run(
        "const send = window.fetch;
         const gate = new Promise((resolve) => { window.openGate = resolve; });
         window.fetch = async (url, options) => {
           if (url.endsWith('kv/txn')) await gate;
           return send(url, options);
         };",
    );
    browser.click("Import 30 keys");
    browser.click("Cancel");
    let _ = browser.run("openGate()");
    browser.see("The import has stopped after 3 of 30 keys");
    assert_eq!(
        [2, 3].map(|number| console.get(format!("/new/{number:04}")).is_some()),
        [true, false]
    );
}
