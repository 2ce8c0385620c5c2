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
    let (console, browser) = (Console::start_cluster(), Browser::start());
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

    browser.open(&format!("{}/#keys?key=/team/a", url.rsplitn(3, '/').last().unwrap()));
    browser.see("Open the whole address");
    picture("no-secret");
}
