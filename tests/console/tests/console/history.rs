//! Earlier revisions, deleted keys, and live changes.

use quorate_console_tests::{Browser, Console, Key, Role, Story};
use serde_json::json;

#[test]
fn a_deleted_key_is_restored_from_its_history() {
    let (mut console, browser) = Story::start();
    console.put("/config/limits", "{\"cpu\": 1}");
    let revision = console.put("/config/limits", "{\"cpu\": 2}");
    console.delete("/config/limits");
    console.put("/config/other", "");
    browser.open(&format!("{}/#keys", console.url));
    browser.click("Deleted keys");
    browser.click("config/");
    browser.click("limits");
    browser.see("Its last value:");
    browser.see("\"cpu\": 2");
    browser.click("Restore this key");
    browser
        .see(&format!("with the value written at revision {revision}. Other keys do not change"));
    console.kill(Role::Leader);
    browser.click("Restore this key");
    browser.see("Restored /config/limits");
    assert_eq!(console.get("/config/limits").as_deref(), Some("{\"cpu\": 2}"));
    browser.key(Key::Escape);
    browser.see_no("Restored /config/limits");

    browser.click("History");
    browser.see("Deleted");
    browser.wait("[...document.querySelectorAll('.revisions button')].length === 4");
    let _ = browser.run("document.querySelectorAll('.revisions button')[1].click()");
    browser.see("Delete the key again");
    let _ = browser.run("document.querySelectorAll('.revisions button')[2].click()");
    browser.see("+   \"cpu\": 2");
    browser.click("Cluster");
    browser.see("Download snapshot");
    browser.click("Keys");
    browser.see("+   \"cpu\": 2");
    browser.wait("visible('Deleted keys').checked");
    let _ = browser.run("document.querySelectorAll('.revisions button')[3].click()");
    browser.click("Restore this state");
    browser.click("Restore this key");
    browser.see("Restored /config/limits");
    assert_eq!(console.get("/config/limits").as_deref(), Some("{\"cpu\": 1}"));
}

#[test]
fn a_search_does_not_load_the_history_again() {
    let (mut console, browser) = Story::start();
    console.put("/a", "1");
    browser.open(&format!("{}/#keys?key=/a&tab=history", console.url));
    browser.see("Undo this change");
    let _ = browser.run("document.querySelector('.revisions').id = 'first'");
    browser.type_text("/a");
    browser.see("1 found");
    assert_eq!(browser.run("return document.querySelector('.revisions').id"), "first");
    console.kill(Role::Follower);
    // The link keeps the search.
    browser.click("Value");
    browser.see("Copy value");
    browser.see("1 found");
    // The back button also fills the field again.
    browser.click("Keys");
    browser.see_no("1 found");
    let _ = browser.run("history.back()");
    browser.see("1 found");
    assert_eq!(browser.run("return document.getElementById('search').value"), "a");
}

#[test]
fn a_folder_is_seen_and_restored_as_it_was() {
    let (mut console, browser) = Story::start();
    console.put("/app/a", "old");
    let revision = console.put("/app/b", "old");
    console.put("/app/a", "new");
    console.delete("/app/b");
    console.put("/app/c", "new");
    browser.open(&format!("{}/#keys?at={revision}", console.url));
    // The other two keys are those of the writer.
    browser.see(&format!("Keys at revision {revision}\n4\n"));
    browser.open(&format!("{}/#keys?prefix=/app/&at={revision}", console.url));
    let banner = format!("You see the store as it was at revision {revision}");
    browser.see(&banner);
    browser.see("2 keys");
    console.kill(Role::Leader);
    browser.click("Cluster");
    browser.see_no(&banner);
    browser.click("Keys");
    browser.see(&banner);
    // A click on the tab of the current view resets it.
    browser.click("Keys");
    browser.see_no(&banner);
    let _ = browser.run("history.back()");
    browser.see(&banner);
    browser.see("2 keys");
    browser.see_no("New key");
    browser.click("Restore these keys");
    browser.see("2 keys restored, 1 deleted");
    browser.click("Cancel");
    browser.click("a");
    browser.see("old");
    browser.click("Back to now");
    browser.see("new");

    browser.click("app/");
    browser.click("Restore \u{2026}");
    browser.wait("document.activeElement.type === 'number'");
    let _ = browser.run("document.activeElement.select()");
    browser.type_text(&revision.to_string());
    browser.click("Show changes");
    browser.see("2 keys restored, 1 deleted");
    browser.click("Restore these keys");
    browser.see("Restored 3 keys");
    let values = ["a", "b", "c"].map(|key| console.get(format!("/app/{key}")));
    assert_eq!(values, [Some("old".to_owned()), Some("old".to_owned()), None]);

    browser.open(&format!("{}/#keys?key=/app/a&at=99999", console.url));
    browser.see("Revision 99,999 does not exist yet");
    browser.see_no("You see the store");
    browser.see("Edit");
}

/// Lets the next request to restore keys fail, as after a lost connection.
const LOSE_UNDO: &str = "
    const send = window.fetch;
    window.fetch = async (url, options) => {
      if (!url.endsWith('explore/undo')) return send(url, options);
      window.fetch = send;
      throw new TypeError('Failed to fetch');
    };";

/// This needs a store without other writers: the console does not delete keys that have changed since the preview.
#[test]
fn all_keys_are_deleted_and_restored() {
    let console = Console::start();
    console.put("/a", "1");
    console.put("b", "2");
    let browser = Browser::start();
    browser.open(&format!("{}/#keys?prefix=", console.url));
    browser.click("Restore \u{2026}");
    let _ = browser.run(LOSE_UNDO);
    browser.click("Show changes");
    browser.see("The member does not respond");
    browser.click("Try again");
    browser.see("All keys will be as they were");
    browser.click("Cancel");
    browser.click("Delete all");
    browser.click("Delete 2 keys");
    browser.see("Deleted 2 keys");
    let _ = browser.run(LOSE_UNDO);
    browser.click("Undo");
    browser.see("it may have happened");
    browser.click("Try again");
    browser.see("Restored 2 keys");
    assert_eq!(["/a", "b"].map(|key| console.get(key)), ["1", "2"].map(|value| Some(value.into())));
}

#[test]
fn recent_changes_are_listed_and_new_ones_appear() {
    let (mut console, browser) = Story::start();
    console.put("/jobs/compacted", "");
    let revision = console.delete("/jobs/compacted");
    console.call(0, "kv/compaction", &json!({"revision": revision}));
    console.put("/jobs/old", "");
    // The page lists the last 50 revisions at first, and then 500.
    for _ in 0..60 {
        console.put("/other", "");
    }
    browser.open(&format!("{}/#changes?prefix=/jobs/", console.url));
    browser.see("No changes since revision");
    browser.click("Earlier changes");
    browser.see("/jobs/old");
    browser.see("Earlier ones were compacted");
    browser.wait("[...document.querySelectorAll('button')].some((one) => one.disabled && one.innerText === 'Earlier changes')");

    console.put("/jobs/new", "waits");
    browser.see("/jobs/new");
    console.kill(Role::Leader);
    console.delete("/jobs/new");
    browser.see("delete");
    browser.see_no("/other");
    browser.see_no("/writer/");
    browser.click("Clear");
    browser.see_no("/jobs/new");
    let revision = console.put("/jobs/last", "waits");
    browser.see("/jobs/last");
    browser.fill("Part of the name", "none");
    browser.see_no("/jobs/last");
    browser.see("0 found in 1 change since revision");
    browser.click("Cluster");
    browser.see("Download snapshot");
    browser.click("Changes");
    // "Earlier changes" still applies too.
    browser.see("0 found in 5 changes since revision");
    browser.type_text("t");
    browser.key(Key::Escape);
    browser.see("/jobs/last");
    console.put("/jobs/last", "runs");
    browser.see("runs");
    // The older change.
    let _ = browser.run("document.querySelectorAll('.feed .row')[1].click()");
    browser.see(&format!("Revision {revision}"));
    browser.see("Restore this state");

    browser.open(&format!("{}/#changes?recent=500", console.url));
    browser.see("/writer/counter");
    browser.choose("Kind", "Only deletions");
    browser.click("Earlier changes");
    browser.see("2 changes since revision");
    browser.see("/jobs/new");
    browser.see_no("/writer/counter");
}

#[test]
fn a_folder_is_restored_to_a_time() {
    let (mut console, browser) = Story::start();
    console.put("/app/a", "old");
    console.kill(Role::Follower);
    browser.open(&format!("{}/#keys?key=/app/a&tab=history", console.url));
    let written =
        browser.wait("Date.parse(document.querySelector('.revision time')?.dateTime) || 0");
    browser.wait(&format!("Date.now() > {written} + 2000"));
    console.put("/app/a", "new");
    browser.open(&format!("{}/#keys?prefix=/app/", console.url));
    browser.click("Restore \u{2026}");
    for (offset, result) in
        [(-86_400_000, "No member knows the revision"), (1500, "1 key restored")]
    {
        browser.see("Or a time");
        let _ = browser.run(&format!(
            "document.querySelector('[type=datetime-local]').value = \
             new Date({written} + {offset}).toLocaleString('sv').replace(' ', 'T')"
        ));
        browser.click("Show changes");
        browser.see(result);
    }
    browser.click("Restore these keys");
    browser.see("Restored 1 key");
    assert_eq!(console.get("/app/a").as_deref(), Some("old"));
}
