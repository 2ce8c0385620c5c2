//! The members with their states, and the actions for them.

use process::TIMEOUT;
use quorate_console_tests::{Browser, Console, Role, Story, base64};
use serde_json::json;
use std::time::Instant;

#[test]
fn the_leader_is_moved_and_a_failed_member_is_noticed() {
    let (mut console, browser) = Story::start();
    console.set_role(Role::Leader);
    browser.open(&format!("{}/#cluster", console.url));
    browser.see("m2");
    browser.wait("document.querySelectorAll('tbody .state.good').length === 3");
    browser.see("up to date");
    browser.see("applied index");
    // The text of a button is on the same line as the name of its member, and "Term" is above its numbers.
    let is_aligned = browser.run(
        "const text = (node) => { const range = document.createRange(); range.selectNodeContents(node); return range.getClientRects()[0]; };
         const row = document.querySelector('.members tbody button').closest('tr');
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

    console.kill(Role::Follower);
    let badge = "document.body.innerText.includes('Unreachable') && document.getElementById('health').innerText";
    assert_ne!(browser.wait(badge), "3/3");
    browser.wait("document.querySelectorAll('tbody .state.good').length === 2");
    // The others still form a majority.
    console.put("a", "1");
    let before = browser.run(&format!("return {leader}"));
    browser.click("Make leader");
    let _ = browser.run("document.querySelector('dialog [type=submit]').click()");
    browser.wait(&format!("{leader} === 1 - {before}"));

    // A follower notices at once that the process of its leader has ended.
    if browser.run(&format!("return {leader}")) == 0 {
        browser.click("Make leader");
        browser.click("Make m1 the leader");
        browser.wait(&format!("{leader} === 1"));
    }
    console.cluster.members[1].kill();
    browser.see("The cluster has lost its quorum: no response from m1, m2");
    console.cluster.members[2].damage_store_and_log();
    console.cluster.members[2].spawn();
    browser.see("damage in promises: ");
    console.cluster.members[2].kill();
    console.cluster.members[1].restart();
    browser.see_no("lost its quorum");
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
    let (mut console, browser) = Story::start();
    browser.open(&format!("{}/#cluster", console.url));
    browser.see("up to date");
    console.kill(Role::Leader);
    let status = console.call(0, "maintenance/status", &json!({}));
    let member = &status["header"]["member_id"];
    let raise = json!({"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": member});
    console.call(0, "maintenance/alarm", &raise);
    browser.click("Refresh");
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
fn the_console_of_a_learner_names_it() {
    let mut console = Console::start_cluster();
    let url = console.add_learner();
    let browser = Browser::start();
    for view in ["cluster", "leases"] {
        browser.open(&format!("{url}/#{view}"));
        browser.see("This member is a learner");
    }
    assert_eq!(browser.run("return document.getElementById('health').textContent"), "");
}

#[test]
fn a_learner_is_promoted() {
    let (mut console, browser) = Story::start();
    console.add_learner();
    browser.open(&format!("{}/#cluster", console.url));
    browser.see("Learner");
    console.kill(Role::Leader);
    // The new leader accepts the promotion only after it has replicated entries to the learner.
    console.put("/a", "1");
    let read = json!({"key": base64("/a"), "serializable": true});
    let deadline = Instant::now() + TIMEOUT;
    while console.call(3, "kv/range", &read).get("kvs").is_none() {
        assert!(Instant::now() < deadline, "the learner does not catch up");
    }
    browser.click("Promote");
    browser.see("etcdctl member promote");
    browser.click("Promote m3");
    browser.see("m3 is a voting member");
    browser.see_no("Learner");
    // A majority of four members includes the new one.
    console.put("/a", "2");
}

#[test]
fn a_snapshot_is_downloaded() {
    let (mut console, browser) = Story::start();
    console.put("/before", "a value from before the failure");
    browser.open(&format!("{}/#cluster", console.url));
    browser.see("up to date");
    console.kill(Role::Leader);
    // The member of the console has applied this write when it responds.
    let put = json!({"key": base64("/after"), "value": base64("a value from after the failure")});
    console.call(0, "kv/put", &put);
    let snapshot = browser.download("Download snapshot", "snapshot.db");
    // A snapshot ends with the SHA-256 of the database.
    let (database, hash) = snapshot.split_at(snapshot.len() - 32);
    let expected = browser.run_async(&format!(
        "const {{ fromBase64, toBase64 }} = await import('/bytes.js');
         return toBase64(new Uint8Array(await crypto.subtle.digest('SHA-256', fromBase64('{}'))));",
        base64(database)
    ));
    assert_eq!(expected, base64(hash));
    let text = String::from_utf8_lossy(database);
    for part in ["from before the failure", "from after the failure", "/writer/counter"] {
        assert!(text.contains(part), "{part}");
    }
}

#[test]
fn an_open_console_adds_no_entries_to_the_log() {
    let (console, browser) = (Console::start(), Browser::start());
    console.enable_auth();
    browser.open(&format!("{}/#cluster", console.url));
    browser.log_in("root");
    browser.see("up to date");
    let index = || console.call(0, "maintenance/status", &json!({}))["raftIndex"].clone();
    let before = index();
    let _ = browser.run("performance.clearResourceTimings()");
    browser.wait("performance.getEntriesByType('resource').filter(({ name }) => name.endsWith('past/times')).length > 1");
    assert_eq!(index(), before);
}
