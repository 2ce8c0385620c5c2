//! The console of `quoratectl console`.

use quorate_console_tests::{Browser, Console};
use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

#[test]
fn the_operator_needs_the_secret_and_no_login() {
    let (mut console, browser) = (Console::start_cluster(), Browser::start());
    console.put("/team/a", "visible");
    console.enable_auth();
    let mut command = Command::new(process::subject().path);
    command.arg0("quoratectl").args([
        "console",
        "--user=root:pw",
        "--command-timeout=20s",
        "--dial-timeout=20s",
        "--endpoints",
    ]);
    let mut running = Running(
        command
            .arg(console.cluster.members[1].client_address().to_string())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap(),
    );
    let url = BufReader::new(running.0.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    let picture = |name| {
        browser.picture(
            &Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("local-console-{name}.png")),
        )
    };

    browser.open(&url);
    browser.see("3 of 3 voting members run");
    browser.wait("document.getElementById('user').textContent === 'root'");
    picture("overview");
    for page in ["usage", "usage?tab=storage"] {
        browser.open(&format!("{url}#{page}"));
        browser.see("/team/");
    }
    browser.open(&format!("{url}#leases"));
    browser.see("There are no leases");
    browser.open(&format!("{url}#cluster"));
    browser.wait("document.querySelectorAll('tbody .state.good').length === 3");
    browser.open(&format!("{url}#changes?prefix=/team/&recent=500"));
    browser.see("/team/a");
    console.put("/team/live", "");
    browser.see("/team/live");
    browser.open(&format!("{url}#keys?key=/team/a"));
    browser.see("visible");
    picture("key");
    assert_eq!(browser.run("return document.cookie;"), "");

    console.cluster.members[1].kill();
    browser.open(&format!("{url}#overview"));
    browser.see("2 of 3 voting members run");

    browser.open(&format!("{}/#keys?key=/team/a", url.rsplitn(3, '/').last().unwrap()));
    browser.see("Open the whole address");
    picture("no-secret");
}

#[test]
fn the_console_of_the_demo_follows_the_loss_of_the_leader_and_of_the_quorum() {
    let mut demo = process::Demo::start();
    let browser = Browser::start();
    let picture = |name| {
        browser.picture(&Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("demo-{name}.png")))
    };
    browser.resize(1100, 850);
    browser.open(&demo.after("Console:"));
    browser.see("3 of 3 voting members run");
    browser.see("(m1, m2, m3)");
    // Each graph has the samples of one process, so a mix-up would show further starts, or equal ones.
    let _ = browser.run(
        "const send = window.fetch; window.starts = {};
         window.fetch = async (path, options) => {
           const response = await send(path, options);
           if (path.endsWith('series') && response.ok) (starts[options.headers['X-Quorate-Member']] ??= []).push((await response.clone().json()).start_time);
           return response;
         };",
    );
    browser.wait("Object.values(starts).filter((times) => times.length > 2).length === 3");
    demo.send("kill leader");
    browser.see("2 of 3 voting members run");
    browser.see("No new samples from m");
    demo.assert_progress_without_loss();
    assert_eq!(
        browser.run("return Object.values(starts).map((times) => new Set(times).size).join();"),
        "1,1,1"
    );
    assert_eq!(
        browser.run(
            "return document.querySelector('.marks').innerText.match(/Start of m./g).sort().join();"
        ),
        "Start of m1,Start of m2,Start of m3"
    );
    picture("leader");

    demo.send("kill follower");
    browser.see("The cluster has no quorum");
    browser.see("The cluster has lost its quorum");
    browser.see("No quorum");
    picture("quorum");
    demo.send("start all");
    browser.see("3 of 3 voting members run");
    demo.assert_progress_without_loss();
}
