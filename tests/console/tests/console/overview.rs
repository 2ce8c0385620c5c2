//! The first page, while members fail and return.

use process::Demo;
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

#[test]
fn a_killed_or_cut_member_of_the_demo_is_one_problem() {
    let (mut demo, browser) = (Demo::start(), Browser::start());
    browser.open(&demo.after("Console:"));
    let folder = std::path::Path::new(env!("CARGO_TARGET_TMPDIR"));
    let picture = |command: &str| browser.picture(&folder.join(format!("demo {command}.png")));
    // A busy machine can add findings about the disks.
    let problems =
        "[...document.querySelectorAll('.finding:has(.bad) h2')].map((title) => title.innerText)
        .filter((text) => !text.includes('The disk of')).join()";
    for (trouble, problem, remedy) in [
        ("kill m2", "m2 does not respond.", "start m2"),
        ("cut m2", "m2 runs, but is cut off from the cluster.", "heal"),
    ] {
        demo.send(trouble);
        browser.wait(&format!("{problems} === 'Problem: {problem}'"));
        browser.see("2 of 3 voting members run");
        browser.see("2/3");
        picture(trouble);
        demo.send(remedy);
        browser.wait(&format!(
            "document.body.innerText.includes('3 of 3 voting members run') && !{problems}"
        ));
        browser.see("3/3");
        picture(remedy);
    }
}

#[test]
fn an_election_is_shown_before_its_sample_is_finished() {
    let (mut console, browser) = Story::start();
    console.set_role(Role::Leader);
    browser.open(&console.url);
    browser.see("Start of m2");
    let _ = browser.run(
        "const send = window.fetch;
         window.fetch = async (url, options) => {
           const response = await send(url, options);
           if (!url.endsWith('doctor/series')) return response;
           window.responses = (window.responses ?? 0) + 1;
           return Response.json({ ...await response.json(), samples: [] });
         };",
    );
    let count = "(document.querySelector('.marks').innerText.match(/Election/g)?.length ?? 0)";
    let before = browser.run(&format!("return {count}"));
    // The end of a sample can hide one election from this page.
    testkit::until("the page shows an election", || {
        console.set_role(Role::Follower);
        console.set_role(Role::Leader);
        let responses = browser.wait("window.responses");
        browser.wait(&format!("window.responses > {responses} + 3"));
        browser.run(&format!("return {count} > {before}")) == true
    });
    console.kill(Role::Leader);
}

#[test]
fn both_pages_show_the_same_version() {
    let (console, browser) = (Console::start(), Browser::start());
    browser.open(&console.url);
    let version =
        browser.wait("document.querySelector('.cards')?.innerText.match(/Quorate \\S+/)?.[0]");
    browser.click("Cluster");
    browser.wait(&format!(
        "document.querySelector('.members tbody tr')?.cells[2].innerText === {version}"
    ));
}
