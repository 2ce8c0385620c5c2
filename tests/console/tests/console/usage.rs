//! The picture of the key space, and the activity of members.

use process::TIMEOUT;
use quorate_console_tests::{Role, Story};
use serde_json::json;
use std::time::Instant;

#[test]
fn the_largest_prefix_is_found() {
    let (mut console, browser) = Story::start();
    console.put("/small/a", "1");
    console.put("/large/a", "x".repeat(100_000));
    for size in 0..12 {
        console.put(format!("/tiles/{size}/a"), "x".repeat(1 << size));
    }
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
    console.kill(Role::Follower);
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
    // Only another member has received this write.
    browser.wait(
        "[...document.querySelectorAll('tbody th')].some((one) => one.innerText === '/small/')",
    );
    browser.see("No figures from m2");
    browser.choose("Member", "m1");
    browser.see("/large/");
    browser.click("Now");
    browser.see("The last 2 seconds");
    // The writer has moved to this member. The fifth column has the writes per second.
    browser.wait(
        "[...document.querySelectorAll('tbody tr')].some(({ cells }) => cells[0].innerText === '/writer/' && parseFloat(cells[4].innerText) > 0)",
    );
}

#[test]
fn areas_and_colours_show_the_selected_measure() {
    let (mut console, browser) = Story::start();
    console.put("/app/large/a", "x".repeat(100_000));
    for _ in 0..10 {
        console.put("/app/busy/a", "x".repeat(1000));
    }
    // The labels and colours, the largest area first.
    let tiles = "[...document.querySelectorAll('.treemap a')].map((tile) => [tile.firstChild.innerText, tile.dataset.heat])";
    browser.open(&format!("{}/#usage?tab=storage&prefix=/app/", console.url));
    browser.see("a stronger colour mean more bytes");
    assert_eq!(browser.run(&format!("return {tiles}")), json!([["large/", "5"], ["busy/", "1"]]));
    console.kill(Role::Leader);
    let deadline = Instant::now() + TIMEOUT;
    loop {
        browser.click("Writes");
        browser.see("a stronger colour mean more writes");
        let found = browser.run(&format!("return {tiles}"));
        if found == json!([["busy/", "5"], ["large/", "1"]]) {
            break;
        }
        // The page omits the writes if the member does not respond within two seconds.
        assert!(found == json!([]) && Instant::now() < deadline, "{found}");
        browser.click("Size");
        browser.see("a stronger colour mean more bytes");
    }
}

#[test]
fn a_client_above_a_limit_is_shown_with_its_rule() {
    let (mut console, browser) = Story::start();
    browser.open(&format!("{}/#usage?tab=limits", console.url));
    browser.see("within the last minute");
    console.put("__quorate/limits/prefix//<b>/", "bytes=0 report-only");
    console.kill(Role::Follower);
    for _ in 0..3 {
        console.put("/<b>/a", "1");
    }
    browser.see("bytes of prefix /<b>/");
    browser.wait("/bytes: [1-9].* of 0 .*only reports/s.test(document.querySelector('[aria-label=Rules]').innerText)");
}
