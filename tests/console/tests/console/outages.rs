//! Pages that stay open while members fail and return.

use process::Demo;
use quorate_console_tests::{Browser, Console, base64};
use serde_json::json;

#[test]
fn every_page_names_the_lost_quorum_of_members_that_are_cut_off() {
    let (mut demo, browser) = (Demo::start(), Browser::start());
    let url = demo.after("Console:");
    browser.open(&format!("{url}#cluster"));
    browser.click("Make leader");
    demo.send("cut m1");
    demo.send("cut m2");
    browser.see("The cluster has lost its quorum: enough members run");
    let _ = browser.run("document.querySelector('dialog [type=submit]').click()");
    browser.see("Nothing was changed: this needs a leader");
    for page in ["overview", "keys", "changes", "leases", "access", "usage"] {
        browser.open(&format!("{url}#{page}"));
        browser.wait(&format!("document.querySelector('main.view-{page}')"));
        browser.see("The cluster has lost its quorum");
        assert_eq!(browser.run("return document.getElementById('health').innerText"), "No quorum");
    }
    demo.send("heal");
    browser.see("3/3");
    browser.see_no("lost its quorum");

    browser.open(&format!("{url}#overview"));
    browser.see("3 of 3 voting members run");
    demo.send("kill all");
    // The verdict disappears as soon as the page knows that its facts are old.
    let verdict = browser.wait(
        "document.getElementById('health').innerText === 'No response' && [document.querySelector('.verdict.state')]",
    );
    assert_eq!(verdict, json!([null]));
    browser.see("Not up to date since");
    browser.see_no("lost its quorum");
}

#[test]
fn pages_are_marked_during_an_outage_and_recover() {
    let (mut console, browser) = (Console::start(), Browser::start());
    for (id, page) in
        (1..).zip(["leases", "usage", "usage?tab=storage&prefix=/", "changes", "keys?prefix=/"])
    {
        browser.open(&format!("{}/#{page}", console.url));
        browser.wait("document.querySelector('h1') && !document.querySelector('.loading')");
        console.cluster.members[0].kill();
        browser.see("Not up to date since");
        browser.see("The member does not respond.");
        console.cluster.members[0].restart();
        console.call(0, "lease/grant", &json!({"ID": id, "TTL": 600}));
        console.call(0, "kv/put", &json!({"key": base64(format!("/after-{id}/a")), "lease": id}));
        browser.see(&format!("after-{id}/"));
        browser.see_no("Not up to date");
    }
}

#[test]
fn a_member_that_hangs_makes_the_page_old() {
    let (console, browser) = (Console::start(), Browser::start());
    browser.open(&console.url);
    browser.see("1 of 1 voting members run");
    console.cluster.members[0].pause();
    browser.see("Not up to date since");
    browser.see_no("1 of 1 voting members run");
    console.cluster.members[0].resume();
    browser.see("1 of 1 voting members run");
    browser.see_no("Not up to date");
}
