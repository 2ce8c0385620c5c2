//! The layout in narrow windows, and after changes of the page.

use quorate_console_tests::{Browser, Console, Key};
use serde_json::Value;

/// Entries of menus that are chosen must not become wider, because the others would move.
#[test]
fn a_choice_does_not_move_the_other_choices() {
    let console = Console::start();
    let browser = Browser::start();
    browser.open(&format!("{}/#usage", console.url));
    browser.see("Since the start of the member");
    let positions = |selector| {
        browser.run(&format!(
            "return [...document.querySelectorAll('{selector}')].map((one) => one.getBoundingClientRect().left)"
        ))
    };
    for (selector, choices) in
        [("main .segments button", ["Client", "Now"]), ("#views a", ["Cluster", "Keys"])]
    {
        let before = positions(selector);
        assert!(before.as_array().is_some_and(|all| all.len() > 4), "{before}");
        for choice in choices {
            browser.click(choice);
            browser.wait("document.querySelector('main h1')");
            assert_eq!(positions(selector), before, "{choice}");
        }
    }
}

#[test]
fn a_narrow_window_shows_everything() {
    let console = Console::start();
    for index in 0..50 {
        console.put(format!("/jobs/{index}"), "waits");
    }
    let browser = Browser::start();
    browser.resize(420, 600);
    browser.open(&format!("{}/#usage", console.url));
    browser.see("Load is an estimate");
    browser.see("/jobs/");
    let fits = "[...document.querySelectorAll('main td')].every((one) => one.getBoundingClientRect().right <= innerWidth)";
    browser.wait(fits);
    browser.click("Storage");
    browser.see("a stronger colour mean more bytes");
    browser.wait(fits);
    browser.open(&format!("{}/#keys?prefix=/jobs/", console.url));
    browser.wait("document.querySelector('.tree .selected')");
    browser.click("\u{2190} Keys");
    browser
        .wait("document.activeElement.querySelector('.row.active')?.innerText.startsWith('jobs/')");
    browser.key(Key::Enter);
    browser.click("Delete all");
    browser.click("Delete 50 keys");
    browser.see("Deleted 50 keys");
    let is_below = browser.run(
        "const [main, note] = ['main', '.toast'].map((one) => document.querySelector(one).getBoundingClientRect());
         return main.bottom <= note.top && note.bottom <= innerHeight;",
    );
    assert_eq!(is_below, true);
    browser.click("Undo");
    browser.see("Restored 50 keys");
    // A message without a button disappears.
    browser.see_no("Restored 50 keys");
    let label = "return document.querySelector('label[for=revision]').checkVisibility()";
    assert_eq!(browser.run(label), true);
}

#[test]
fn a_tab_in_the_background_sends_no_requests() {
    let console = Console::start();
    let browser = Browser::start();
    browser.open(&console.url);
    let order = browser.run_async(
        "const { pause } = await import('/timer.js');
         let isHidden = true;
         Object.defineProperty(document, 'hidden', { get: () => isHidden });
         const order = [];
         const paused = pause(0).then(() => order.push('request'));
         // Timers of the same length run in order.
         for (let i = 0; i < 3; i += 1) await new Promise((resolve) => { setTimeout(resolve, 0); });
         order.push('visible');
         isHidden = false;
         document.dispatchEvent(new Event('visibilitychange'));
         await paused;
         return order;",
    );
    assert_eq!(order, Value::from(vec!["visible", "request"]));
}
