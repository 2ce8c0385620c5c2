//! The first page, while members fail and return.

use quorate_console_tests::{Browser, Console, Role, Story};

#[test]
fn the_overview_follows_a_failure_and_the_recovery() {
    let (mut console, browser) = Story::start();
    browser.open(&console.url);
    browser.see("3 of 3 voting members run. Further failures tolerated: 1");
    for text in ["Start of m2", "Round trip to m2:", "Backup: none known", "Quorate "] {
        browser.see(text);
    }
    // The graphs of requests, latency, size, lag and memory have coloured lines. These members do not sync.
    browser.wait(
        "[0, 1, 2, 4, 5, 6].map((i) => document.querySelectorAll('.charts canvas')[i]).every((canvas) =>
           canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height).data
             .some((red, i, all) => i % 4 === 0 && all[i + 3] > 128 && Math.abs(red - all[i + 2]) > 80))",
    );

    console.kill(Role::Leader);
    browser.see("Problem: m2 does not respond.");
    browser.see("Unreachable");
    browser.wait("document.querySelector('#health .bad')");
    browser.see("No new samples from m2");
    browser.see("Election");
    browser.choose("Period", "Last hour");
    browser.wait("location.hash === '#overview?minutes=60'");
    browser.resize(400, 800);
    browser.wait("[...document.querySelectorAll('.card, canvas')].every((one) => one.getBoundingClientRect().right <= innerWidth)");

    console.cluster.members[2].restart();
    browser.see_no("m2 does not respond");
    browser.wait("document.querySelector('.marks').innerText.match(/Start of m2/g).length === 2");
    console.kill(Role::Follower);
    browser.see("Problem: m2 does not respond.");
}

#[test]
fn the_overview_opens_without_a_quorum() {
    let mut console = Console::start_cluster();
    let browser = Browser::start();
    console.cluster.members[1].kill();
    console.cluster.members[2].kill();
    browser.open(&console.url);
    browser.wait("document.querySelector('.finding')?.innerText.startsWith('Problem: The cluster has no quorum')");
    browser.see("Start of m0");
}

#[test]
fn members_behind_one_address_get_one_verdict() {
    let hidden = format!("--advertise-client-urls={}", quorate_console_tests::free_url());
    let (console, browser) = (Console::start_cluster_with(&[&hidden]), Browser::start());
    browser.open(&console.url);
    for text in ["The cluster is well", "3/3", "Start of m2"] {
        browser.see(text);
    }
    browser.see_no("Unreachable");
}

#[test]
fn the_login_names_the_missing_members() {
    let (mut console, browser) = (Console::start_cluster(), Browser::start());
    console.enable_auth();
    console.cluster.members[1].kill();
    console.cluster.members[2].kill();
    browser.open(&console.url);
    browser.see("This cluster has authentication enabled");
    browser.wait(
        "/no connection to the members with the ids \\w+, \\w+\\./.test(document.body.innerText)",
    );
}
