//! The question of `quoratectl console` before its first change at another URL than its endpoint.

use process::Run;
use quorate_console_tests::{Browser, Console};

#[test]
fn the_first_change_at_another_member_needs_a_confirmation() {
    let (mut console, browser) = (Console::start_cluster(), Browser::start());
    console.put("/a", "old");
    let folder = tempfile::tempdir().unwrap();
    let program = folder.path().join("quoratectl");
    std::os::unix::fs::symlink(process::subject().path.canonicalize().unwrap(), &program).unwrap();
    let endpoint = console.cluster.members[2].client_address().to_string();
    let args = ["console", "--command-timeout=20s", "--dial-timeout=20s", "--endpoints", &endpoint];
    let mut run = Run::start_by_name(&program, folder.path(), &args.map(str::to_owned), &[]);
    let url = run.wait_for("http://").unwrap();
    browser.open(&url);
    browser.see("3 of 3 voting members run");
    console.cluster.members[2].kill();
    browser.see("2 of 3 voting members run");
    console.put("/elected", "");

    browser.open(&format!("{url}#keys?key=/a"));
    browser.click("Edit");
    browser.fill("Value", "new");
    browser.click("Review changes");
    browser.click("Save");
    browser.see("Send changes to another address?");
    browser.picture(&std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("elsewhere.png"));
    let _ = browser.run("[...document.querySelectorAll('dialog[open]')].at(-1).close();");
    browser.see("Nothing was changed");
    assert_eq!(console.get("/a").as_deref(), Some("old"));
    browser.click("Save");
    browser.click("Send changes there");
    browser.see("Saved /a");
    assert_eq!(console.get("/a").as_deref(), Some("new"));
}
