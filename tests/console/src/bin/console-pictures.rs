//! Takes the pictures of the console in `docs/console.md`: `cargo run -p quorate-console-tests --bin console-pictures`.
//! A folder as the argument also receives the overview in a wide and a narrow window, light and dark.

use quorate_console_tests::{Browser, Console, base64};
use serde_json::json;
use std::path::Path;
use std::time::{Duration, Instant};

/// Files with their height and the state that they show.
const PICTURES: [(&str, u32, &str); 4] = [
    ("keys", 600, "#keys?key=/shop/config/checkout"),
    ("history", 510, "#keys?key=/shop/config/checkout&tab=history"),
    ("cluster", 360, "#cluster"),
    ("storage", 620, "#usage?tab=storage&prefix=/shop/"),
];

fn main() {
    let mut console =
        Console::start_cluster_with(&["--unsafe-no-fsync=false", "--auto-compaction-retention=1h"]);
    fill(&console);
    let browser = Browser::start();
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/console");
    for (name, height, state) in PICTURES {
        browser.resize(1100, height);
        browser.open("about:blank");
        browser.open(&format!("{}/{state}", console.url));
        browser.wait(
            "document.querySelector('#health a') && !/Loading|Measuring/.test(document.body.innerText)
             && !document.querySelector('.time:empty')
             && (!document.querySelector('.tree') || document.querySelector('.tree .selected'))",
        );
        browser.picture(&folder.join(format!("{name}.png")));
        println!("{name}.png");
    }

    browser.resize(1100, 850);
    browser.open(&format!("{}/#overview", console.url));
    write_for(&console, Duration::from_secs(30));
    console.cluster.members[2].kill();
    write_for(&console, Duration::from_secs(20));
    browser.see("m2 does not respond");
    browser.picture(&folder.join("overview.png"));
    let Some(variants) = std::env::args_os().nth(1) else { return };
    for (shape, width, height) in [("wide", 1400, 900), ("narrow", 400, 2000)] {
        for colours in ["light", "dark"] {
            browser.resize(width, height);
            browser.prefer_dark(colours == "dark");
            browser.wait("!document.getAnimations().length && document.querySelector('.uplot').clientWidth === document.querySelector('.marks').offsetWidth");
            browser.picture(&Path::new(&variants).join(format!("overview-{shape}-{colours}.png")));
        }
    }
}

/// Writes to the first two members, so that the graphs have samples.
fn write_for(console: &Console, time: Duration) {
    let start = Instant::now();
    for order in (0..usize::MAX).take_while(|_| start.elapsed() < time) {
        let put = json!({"key": base64(format!("/shop/orders/{order:04}")), "value": base64([b'x'; 900])});
        console.call(order % 3 % 2, "kv/put", &put);
    }
}

/// Writes the keys of an imaginary shop.
fn fill(console: &Console) {
    for (folder, keys, bytes) in [
        ("carts", 400, 700),
        ("sessions", 900, 150),
        ("products", 300, 1500),
        ("stock", 300, 60),
        ("orders", 120, 900),
    ] {
        for key in 0..keys {
            console.put(format!("/shop/{folder}/{key:04}"), "x".repeat(bytes));
        }
    }
    for key in 0..3000 {
        console.put(format!("/shop/sessions/{:04}", key % 40), "x".repeat(150));
    }
    for (timeout, express) in [(30, false), (20, false), (20, true)] {
        let value = json!({
            "currency": ["EUR", "USD"], "express": express, "timeout": timeout,
            "payment": {"provider": "cards", "retries": 3},
        });
        console.put("/shop/config/checkout", value.to_string());
    }
    console.put("/shop/config/search", "{}");
    for _ in 0..2 {
        let lease = console.call(0, "lease/grant", &json!({"TTL": 600}))["ID"].clone();
        let id = lease.as_str().and_then(|id| id.parse::<i64>().ok()).expect("an id");
        let key = base64(format!("/locks/billing/{id:x}"));
        console.call(0, "kv/put", &json!({"key": key, "lease": lease}));
    }
    console.put("motd", "Welcome");
}
