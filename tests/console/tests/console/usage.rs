//! The picture of the key space, and the activity of members.

use process::TIMEOUT;
use quorate_console_tests::{Browser, Console, Role, Story};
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
    // The response arrives only after the user has opened the other tab.
    let _ = browser.run(
        "const send = window.fetch;
         window.fetch = async (url, options) => {
           const response = await send(url, { ...options, signal: null });
           if (!url.endsWith('console/storage')) return response;
           window.isMeasured = true;
           await new Promise((resolve) => { options.signal.addEventListener('abort', resolve); });
           return response;
         };",
    );
    browser.click("Writes");
    browser.wait("window.isMeasured");
    browser.click("Activity");
    browser.see("Load is an estimate");
    // Only another member has received this write.
    browser.wait(
        "[...document.querySelectorAll('tbody th')].some((one) => one.innerText === '/large/')",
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

#[test]
fn many_small_prefixes_count_for_their_parent_as_in_top() {
    let (console, browser) = (Console::start(), Browser::start());
    for session in 0..2400 {
        console.put(format!("/sessions/{session}/state"), "1");
    }
    for _ in 0..80 {
        console.put("/calm/a/k", "1");
    }
    let top = console.quoratectl(&["top", "--once", "--interval=0", "--by=prefix"]);
    let prefixes = Vec::from_iter(top.lines().skip(1).filter_map(|line| line.rsplit(' ').next()));
    assert_eq!(prefixes[..2], ["/sessions/", "/calm/a/"], "{top}");
    browser.open(&format!("{}/#usage", console.url));
    let first_rows = |column| {
        browser.wait(&format!(
            "document.querySelector('tbody th') && [...document.querySelectorAll('tbody tr')].slice(0, 2).map(({{ cells }}) => [cells[0].innerText, cells[{column}].innerText])"
        ))
    };
    let expected = json!([["/sessions/", "2,400"], ["/calm/a/", "80"]]);
    assert_eq!(first_rows(4), expected);
    browser.click("Storage");
    browser.see("a stronger colour");
    assert_eq!(first_rows(4), json!([["/sessions/", "2,400"], ["/calm/", "80"]]));
    browser.click("/sessions/");
    browser.see("The table has the 200 largest rows");
}

#[test]
fn the_largest_prefix_needs_no_leading_slash() {
    let (console, browser) = (Console::start(), Browser::start());
    for tenant in 0..300 {
        console.put(format!("tenants/{tenant}"), "x".repeat(30_000));
    }
    console.put("/app/config/a", "x".repeat(100_000));
    let usage = console.quoratectl(&["usage"]);
    let prefixes = Vec::from_iter(usage.lines().filter_map(|line| line.rsplit(' ').next()));
    assert_eq!(prefixes, ["PREFIX", "tenants/", "/", "(total)"]);
    browser.open(&format!("{}/#usage?tab=storage", console.url));
    browser.wait("[...document.querySelectorAll('tbody th')].map((one) => one.innerText).join() === 'tenants/,/'");
}

#[test]
fn tenants_are_shown_with_their_limits() {
    let (console, browser) = (Console::start(), Browser::start());
    console.enable_auth();
    let folder = tempfile::tempdir().unwrap();
    let output = folder.path().join("shop").display().to_string();
    let run = |args: &[&str]| console.quoratectl(&[&["--user=root:pw", "tenant"], args].concat());
    let added = run(&["add", "shop", "--keys=7", "--out", &output]);
    assert!(run(&["list"]).contains("active"), "{added}");
    browser.open(&format!("{}/#usage?tab=limits", console.url));
    browser.log_in("root");
    let row = "document.querySelector('[aria-label=Tenants] tbody tr')?.innerText";
    browser.wait(&format!("/^shop.*active.*keys: 0 of 7/s.test({row})"));
    let frozen = run(&["freeze", "shop"]);
    assert!(run(&["list"]).contains("frozen"), "{frozen}");
    browser.wait(&format!("{row}.includes('frozen')"));
}
