//! Members, leases and locks, while a member fails.

use process::TIMEOUT;
use quorate_console_tests::{Browser, Console, base64};
use serde_json::json;
use std::time::Instant;

#[test]
fn the_leader_is_moved_and_a_failed_member_is_noticed() {
    let mut console = Console::start_cluster();
    let browser = Browser::start();
    browser.open(&format!("{}/#cluster", console.url));
    browser.see("m2");
    browser.wait("document.querySelectorAll('tbody .state.good').length === 3");
    browser.see("up to date");
    browser.see("applied index");
    // The text of a button is on the same line as the name of its member, and "Term" is above its numbers.
    let is_aligned = browser.run(
        "const text = (node) => { const range = document.createRange(); range.selectNodeContents(node); return range.getClientRects()[0]; };
         const row = document.querySelector('.members button').closest('tr');
         const [head, term] = [document.querySelectorAll('.members thead th')[5], row.cells[5]].map(text);
         return Math.abs(text(row.cells[0]).bottom - text(row.querySelector('button')).bottom) < 2 && Math.abs(head.right - term.right) < 2;",
    );
    assert_eq!(is_aligned, true);
    browser.resize(420, 800);
    browser.wait(
        "[...document.querySelectorAll('main th, main td, main button')].every((one) => one.getBoundingClientRect().right <= innerWidth)",
    );
    browser.resize(1280, 800);
    let leader = "[...document.querySelectorAll('tbody tr')].findIndex((row) => row.innerText.includes('Leader'))";
    let before = browser.run(&format!("return {leader}"));
    browser.click("Make leader");
    browser.see("etcdctl move-leader");
    let _ = browser.run("document.querySelector('dialog [type=submit]').click()");
    browser.see("is the leader");
    browser.wait(&format!("{leader} >= 0 && {leader} !== {before}"));

    console.cluster.members[2].kill();
    browser.see("Unreachable");
    // The others still form a majority.
    console.put("a", "1");
}

#[test]
fn a_database_without_a_quota_has_no_limit() {
    let mut console = Console::start();
    let member = &mut console.cluster.members[0];
    member.kill();
    member.add_flag("--quota-backend-bytes=-1");
    member.restart();
    let browser = Browser::start();
    browser.open(&format!("{}/#cluster", console.url));
    browser.see("up to date");
    browser.see_no(" of 2.0 GiB");
}

#[test]
fn an_alarm_is_disarmed() {
    let console = Console::start();
    let status = console.call(0, "maintenance/status", &json!({}));
    let member = &status["header"]["member_id"];
    let raise = json!({"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": member});
    console.call(0, "maintenance/alarm", &raise);
    let browser = Browser::start();
    browser.open(&format!("{}/#cluster", console.url));
    browser.see("Alarm NOSPACE");
    // The reason of a failure stays while the page reads the members again, here with shorter pauses.
    let _ = browser.run(
        "const [send, wait] = [window.fetch, window.setTimeout];
         window.setTimeout = (call, time) => wait(call, Math.min(time, 50));
         window.fetch = async (url, options) => {
           if (url.endsWith('member/list')) window.reads += 1;
           if (window.reads >= 0 || !options.body.includes('DEACTIVATE')) return send(url, options);
           window.reads = 0;
           throw new TypeError('Failed to fetch');
         };",
    );
    browser.click("Disarm the alarm");
    browser.wait("window.reads > 2");
    browser.see("The member does not respond");
    browser.click("Disarm the alarm");
    browser.see_no("Alarm NOSPACE");
    console.put("a", "1");
}

#[test]
fn the_owner_of_a_lock_is_visible() {
    let console = Console::start();
    // Below two minutes, the console shows seconds.
    let leases = [(100, "ann"), (600, "")].map(|(ttl, name)| {
        let lease = console.call(0, "lease/grant", &json!({"TTL": ttl}))["ID"].clone();
        let id = lease.as_str().and_then(|id| id.parse::<i64>().ok()).expect("an id");
        let key = base64(format!("/locks/deploy/{id:x}"));
        console.call(0, "kv/put", &json!({"key": key, "value": base64(name), "lease": lease}));
        lease
    });
    let key = base64("/workers/ann");
    console.call(0, "kv/put", &json!({"key": key, "lease": leases[0]}));
    let browser = Browser::start();
    browser.open(&format!("{}/#keys?prefix=/locks/deploy/", console.url));
    browser.see("Holds it:");
    browser.see("9 min 5");
    browser.see("/workers/ann");
    // The server knows the sizes of these short values only approximately, so the tree omits them.
    let sizes = "[...document.querySelectorAll('.tree .leaf .detail')].map((one) => one.innerText).join('')";
    assert_eq!(browser.run(&format!("return {sizes}")), "");
    // The time counts down. The page notices a renewal only if it adds several seconds.
    let time = "document.querySelector('.card li').innerText.match(/(\\d+) s left/)?.[1]";
    browser.wait(&format!("Number({time}) < 96"));
    browser.see("unless renewed");
    console.call(0, "lease/keepalive", &json!({"ID": leases[0]}));
    browser.see("but its client renews it");

    // When the lock changes its owner, the list does too.
    browser.click("Leases");
    browser.see("2 leases");
    browser.wait("document.querySelector('tbody tr')?.innerText.includes('holds the lock: ann')");
    browser.see("waits for the lock");
    browser.fill("Lease id or key", "workers/Ann");
    browser.see("2 leases, 1 with");
    browser.click("Leases");
    browser.see("waits for the lock");
    console.call(0, "lease/revoke", &json!({"ID": leases[0]}));
    browser.see("1 lease");
    browser.see("holds the lock");
    browser.see_no("waits for the lock");
    browser.click("Revoke");
    browser.see("A client that uses it for a lock loses the lock");
    let _ = browser.run("document.querySelector('dialog [type=submit]').click()");
    browser.see("There are no leases");
}

#[test]
fn leases_that_expire_together_are_removed_with_one_request() {
    let console = Console::start();
    let leases =
        [(); 8].map(|()| console.call(0, "lease/grant", &json!({"TTL": 600}))["ID"].clone());
    let browser = Browser::start();
    browser.open(&format!("{}/#leases", console.url));
    browser.see("8 leases");
    for lease in leases {
        console.call(0, "lease/revoke", &json!({"ID": lease}));
    }
    let _ = browser.run(
        "const send = window.fetch;
         window.lists = 0;
         window.fetch = async (url, options) => {
           if (url.endsWith('lease/leases')) {
             window.lists += 1;
             // A slow response.
             await new Promise((resolve) => { setTimeout(resolve, 500); });
           }
           return send(url, options);
         };
         // The page now reads the leases again.
         const end = performance.now() + 1e6;
         performance.now = () => end;",
    );
    browser.see("There are no leases");
    assert_eq!(browser.run("return window.lists"), 1);
}

#[test]
fn the_largest_prefix_is_found() {
    let console = Console::start();
    console.put("/small/a", "1");
    console.put("/large/a", "x".repeat(100_000));
    for size in 0..12 {
        console.put(format!("/tiles/{size}/a"), "x".repeat(1 << size));
    }
    let browser = Browser::start();
    let writes = "return document.querySelector('tbody tr').lastElementChild.innerText";
    let deadline = Instant::now() + TIMEOUT;
    loop {
        browser.open(&format!("{}/#usage?tab=storage&prefix=/", console.url));
        browser.wait("document.querySelector('tbody th')?.innerText === 'large/'");
        let writes = browser.run(writes);
        if writes == "1" {
            break;
        }
        // The page omits the number if the member does not respond within two seconds.
        assert!(writes == "" && Instant::now() < deadline, "{writes}");
        browser.open("about:blank");
    }
    browser.click("large/");
    browser.wait("document.querySelector('tbody th')?.innerText === 'a'");
    browser.see("98 KiB");
    assert_eq!(browser.run(writes), "", "members do not count the writes of single keys");
    browser.click("\u{2191} Up");
    browser.click("tiles/");
    // Small areas are joined, so all have space for a label.
    browser.see("other keys");
    let is_readable = browser.run(
        "const map = document.querySelector('.treemap').getBoundingClientRect();
         return [...document.querySelectorAll('.treemap a')].every((tile) => {
           const { right, bottom } = tile.getBoundingClientRect();
           return tile.innerText && right < map.right + 0.1 && bottom < map.bottom + 0.1;
         });",
    );
    assert_eq!(is_readable, true);
    browser.click("\u{2191} Up");
    browser.wait("document.querySelector('tbody th')?.innerText === 'large/'");
    browser.click("\u{2191} Up");
    browser.see("All keys");
    // A member responds only after the user has opened the other tab.
    let _ = browser.run(
        "const send = window.fetch;
         window.fetch = async (url, options) => {
           if (!url.endsWith('usage/activity')) {
             const response = await send(url, options);
             window.isMeasured ||= url.endsWith('usage/storage');
             return response;
           }
           window.fetch = send;
           return new Promise((_, reject) => {
             options.signal.addEventListener('abort', () => reject(options.signal.reason));
           });
         };",
    );
    browser.click("Writes");
    browser.wait("window.isMeasured");
    browser.click("Activity");
    browser.see("Load is an estimate");
    browser.see("/large/");
    browser.click("Now");
    browser.see("The last 2 seconds");
}
