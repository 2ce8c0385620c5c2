//! Actions on keys that other clients use at the same time: heartbeats, locks, and other keys with a lease.

use process::subject;
use quorate_console_tests::{Browser, Console, Role, Story, base64};
use serde_json::{Value, json};
use std::process::Command;

#[test]
fn busy_keys_locks_and_leases_are_respected() {
    let (mut console, browser) = Story::start();
    restore_and_delete_a_busy_folder(&console, &browser);
    console.kill(Role::Follower);
    write_a_key_with_a_lease(&console, &browser);
}

fn restore_and_delete_a_busy_folder(console: &Console, browser: &Browser) {
    let put_all = |value| ["/app/a", "/app/heartbeat", "/app/z"].map(|key| console.put(key, value));
    let state = || {
        let keys = ["/app/a", "/app/heartbeat", "/app/lock/a", "/app/z"];
        keys.map(|key| console.get(key).unwrap_or_else(|| "none".to_owned()))
    };
    let [.., revision] = put_all("old");
    put_all("new");
    console.call(1, "lease/grant", &json!({"ID": 0xa, "TTL": 600}));
    let lock = || console.call(1, "lock/lock", &json!({"name": base64("/app/lock"), "lease": 0xa}));
    lock();
    let (locks, busy) = ("can be locks:\n\n/app/lock/a", "just changed them:\n\n/app/heartbeat");

    browser.open(&format!("{}/#keys?prefix=/app/&at={revision}", console.url));
    browser.click("Restore these keys");
    browser.see(locks);
    console.put("/app/heartbeat", "1");
    browser.click("Restore these keys");
    browser.see(busy);
    assert_eq!(state(), ["old", "1", "", "old"]);
    browser.click("Close");
    browser.click("Restore these keys");
    browser.click("Include locks");
    browser.click("Also overwrite new changes of other clients");
    browser.see("--include-locks --include-busy");
    console.put("/app/heartbeat", "2");
    browser.click("Restore these keys");
    browser.see_no("--include-busy");
    assert_eq!(state(), ["old", "old", "none", "old"]);

    lock();
    browser.click("Back to now");
    browser.click("Delete all");
    browser.see(locks);
    console.put("/app/heartbeat", "3");
    browser.click("Delete keys");
    browser.see(busy);
    assert_eq!(state(), ["none", "3", "", "none"]);
    browser.click("Close");
    browser.click("Delete all");
    browser.click("Also delete locks and keys that change, as this command does");
    console.put("/app/heartbeat", "4");
    browser.click("Delete keys");
    browser.see_no("Delete keys");
    assert_eq!(state(), ["none"; 4]);
}

fn write_a_key_with_a_lease(console: &Console, browser: &Browser) {
    let lease = |key: &str| {
        console.call(1, "kv/range", &json!({"key": base64(key)}))["kvs"][0]["lease"].clone()
    };
    console.call(1, "kv/put", &json!({"key": base64("/service"), "lease": 0xa}));
    browser.open(&format!("{}/#keys?key=/service", console.url));
    browser.click("Duplicate");
    browser.see("the copy is permanent");
    browser.fill("Delete after (seconds)", "600");
    for (name, key) in [("/copy", "/copy"), ("/copy\\x00", "/copy\0")] {
        browser.fill("Name", name);
        run_copied_command(console, browser);
        assert_ne!(lease(key), Value::Null, "{name}");
    }
    browser.click("Cancel");

    browser.click("Edit");
    browser.fill("Value", "up");
    browser.click("Review changes");
    run_copied_command(console, browser);
    assert_eq!((console.get("/service").as_deref(), lease("/service")), (Some("up"), json!("10")));
    console.delete("/service");
    browser.click("Save");
    browser.click("Create it again");
    browser.see("Saved /service");
    assert_eq!(lease("/service"), "10");

    console.call(1, "lease/revoke", &json!({"ID": 0xa}));
    browser.type_text("r");
    browser.click("Restore this key");
    browser.see("the key will be permanent");
}

fn run_copied_command(console: &Console, browser: &Browser) {
    browser.click("Copy command");
    browser.see("Copied");
    let script = format!("etcdctl() (exec -a etcdctl \"$0\" \"$@\")\n{}", browser.clipboard());
    let mut shell = Command::new("bash");
    shell.env("ETCDCTL_ENDPOINTS", console.cluster.members[1].client_address().to_string());
    let output =
        shell.args(["-c", &script]).arg(subject().path).output().expect("there is a shell");
    assert!(output.status.success(), "{script}: {output:?}");
}
