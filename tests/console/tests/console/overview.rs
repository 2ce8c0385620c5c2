//! The first page, while members fail and return.

use quorate_console_tests::{Browser, Console, Role, Story};

#[test]
fn the_overview_follows_a_failure_and_the_recovery() {
    let (mut console, browser) = Story::start();
    browser.open(&console.url);
    browser.see("3 of 3 voting members run. Further failures tolerated: 1");
    browser.see("Start of m2");
    // The graphs of requests, latency, size and lag have coloured lines. These members do not sync.
    browser.wait(
        "[0, 1, 3, 4].map((i) => document.querySelectorAll('.charts canvas')[i]).every((canvas) =>
           canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height).data
             .some((red, i, all) => i % 4 === 0 && all[i + 3] > 128 && Math.abs(red - all[i + 2]) > 80))",
    );

    console.kill(Role::Leader);
    browser.see("Problem: m2 does not respond.");
    browser.see("Unreachable");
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
