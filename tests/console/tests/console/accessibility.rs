//! The keyboard, and the rules of an automatic checker.

use quorate_console_tests::{Browser, Console, Key, base64};
use serde_json::{Value, json};

#[test]
fn the_keyboard_is_enough() {
    let console = Console::start();
    console.put("/app/config/name", "old");
    let browser = Browser::start();
    browser.open(&console.url);
    browser.see("Requests per second");
    browser.type_text("1");
    browser.see("config/");
    // The tree: "/", "app/", "config/", "name".
    browser.type_text("t");
    for key in [Key::Down, Key::Down, Key::Right, Key::Down, Key::Enter] {
        browser.key(key);
    }
    browser.see("old");
    browser.type_text("e");
    browser.wait("document.activeElement.matches('dialog textarea')");
    browser.type_text("new ");
    browser.key(Key::Tab);
    browser.key(Key::Tab);
    browser.key(Key::Enter);
    browser.see("etcdctl put");
    browser.key(Key::Enter);
    browser.see("Saved /app/config/name");
    browser.type_text("h");
    browser.see("Undo this change");
    browser.type_text("?");
    browser.see("Shortcuts");
    browser.key(Key::Escape);
    browser.see_no("Shortcuts");
    browser.type_text("3");
    browser.see("Download snapshot");
    browser.type_text("/");
    browser.wait("document.activeElement.id === 'search'");
}

/// Views with their states that have rules of their own.
const PAGES: [&str; 15] = [
    "",
    "#keys",
    "#keys?key=/app/config",
    "#keys?key=/app/config&tab=history",
    "#keys?prefix=/app/",
    "#keys?q=app",
    "#changes",
    "#cluster",
    "#leases",
    "#leases?id=a",
    "#keys?prefix=/lock/",
    "#access?key=/a",
    "#usage",
    "#usage?by=CLIENT&time=now",
    "#usage?tab=storage&prefix=/",
];

/// The page for the usage has tabs too.
#[test]
fn the_shortcut_for_the_history_needs_a_key() {
    let console = Console::start();
    let browser = Browser::start();
    browser.open(&format!("{}/#usage", console.url));
    browser.see("Load is an estimate");
    browser.type_text("h");
    browser.click("Now");
    browser.wait("location.hash.includes('time=now')");
    assert_eq!(browser.run("return location.hash"), "#usage?time=now");
}

#[test]
fn an_automatic_checker_finds_no_error() {
    let file = testkit::installed::peer("libraries/axe/node_modules/axe-core/axe.min.js");
    let Some(file) = file else { return };
    let checker = std::fs::read_to_string(file).expect("the checker can be read");
    let console = Console::start();
    console.put("/app/config", "{\"a\": 1}");
    console.put("/app/config", "{\"a\": 2}");
    // A lock: its key ends with the id of its lease, in hex.
    console.call(0, "lease/grant", &json!({"ID": 10, "TTL": 600}));
    console.call(0, "kv/put", &json!({"key": base64("/lock/a"), "lease": 10}));
    let browser = Browser::start();
    let mut found = Vec::new();
    // Colours depend less on the page.
    for (width, dark, pages) in
        [(1280, false, PAGES.len()), (1280, true, 5), (400, false, PAGES.len())]
    {
        browser.resize(width, 800);
        browser.prefer_dark(dark);
        browser.open("about:blank");
        browser.open(&console.url);
        let _ = browser.run(&checker);
        for page in &PAGES[..pages] {
            let _ = browser.run_async(&format!(
                "const next = {};
                 if (location.hash === next) return;
                 const changed = new Promise((resolve) => addEventListener('hashchange', resolve, {{ once: true }}));
                 location.hash = next;
                 await changed;",
                json!(page)
            ));
            browser.wait(
                "document.querySelector('h1') && !/Loading|Examining|Measuring/.test(document.body.innerText)",
            );
            let errors = browser.run_async(
                "const { violations } = await axe.run();
                 return violations.map(({ id, nodes }) => `${id}: ${nodes.map((node) => node.html).join(' ')}`);",
            );
            found.extend(
                errors
                    .as_array()
                    .into_iter()
                    .flatten()
                    .map(|error: &Value| format!("{page} ({width}): {error}")),
            );
        }
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}
