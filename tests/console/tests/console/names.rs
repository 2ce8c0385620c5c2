//! Unusual keys and values, and many of them.

use quorate_console_tests::{Browser, Console, Key, base64};
use serde_json::{Value, json};
use std::time::Instant;
use testkit::figures;

#[test]
fn markup_and_hidden_characters_are_shown_as_text() {
    let console = Console::start();
    let names: [(&[u8], &str); 6] = [
        (b"<img src=x onerror=document.title='run'>", "<img src=x onerror=document.title='run'>"),
        (b"<script>document.title='run'", "<script>document.title='run'"),
        ("file\u{202e}txt.exe".as_bytes(), "file\\u{202e}txt.exe"),
        (b"\xff\x00", "\\xff\\x00"),
        (b"line\nbreak ", "line\\x0abreak\\x20"),
        (b"back\\x00", "back\\\\x00"),
    ];
    for (name, _) in names {
        console.put([b"/", name].concat(), name);
    }
    let browser = Browser::start();
    browser.open(&format!("{}/#keys", console.url));
    for (name, shown) in names {
        browser.click(shown);
        browser
            .wait(&format!("document.querySelector('h1 > span')?.innerText === {}", json!(shown)));
        browser.click("Value");
        // A link to the key works.
        let link = browser.run("return location.href");
        browser.open("about:blank");
        browser.open(link.as_str().expect("an address"));
        let text = String::from_utf8_lossy(name);
        if !text.contains('\0') {
            browser.see(text.trim_end());
        }
    }
    assert_ne!(browser.run("return document.title"), "run");
}

#[test]
fn a_large_value_does_not_block_the_page() {
    let console = Console::start();
    console.put("/line", "0123456789".repeat(100_000));
    console.put("/lines", format!("{}\n", "0123456789".repeat(6)).repeat(16_000));
    console.put("/json", format!("[{}1]", "{\"a\": [1, 2]}, ".repeat(60_000)));
    let browser = Browser::start();
    for key in ["/line", "/lines", "/json"] {
        browser.open("about:blank");
        browser.open(&format!("{}/#keys?key={key}", console.url));
        browser.see("Download");
        // The text area appears later.
        let dialog = browser.run(
            "document.querySelector('button.edit').click();
             return document.querySelector('dialog').innerText;",
        );
        assert!(dialog.as_str().is_some_and(|text| text.contains("Opening the text")), "{dialog}");
        browser.wait("document.querySelector('dialog textarea')");
        // Chromium would compute the positions of all lines again when a scroll bar appears.
        let has_same_size = browser.run(
            "const area = document.querySelector('dialog textarea');
             const size = () => `${area.clientWidth} ${area.clientHeight}`;
             const full = size();
             area.value = '';
             const isSame = size() === full;
             document.querySelector('dialog').close();
             return isSame;",
        );
        assert_eq!(has_same_size, true, "{key}");
    }

    // The copy of a selected line has no additional line breaks.
    browser.open("about:blank");
    browser.open(&format!("{}/#keys?key=/line", console.url));
    browser.see("Download");
    let is_exact = browser.run(
        "const value = document.querySelector('pre.value');
         getSelection().selectAllChildren(value);
         const copy = new ClipboardEvent('copy', { clipboardData: new DataTransfer(), bubbles: true });
         value.dispatchEvent(copy);
         return copy.clipboardData.getData('text/plain') === value.textContent;",
    );
    assert_eq!(is_exact, true);
}

#[test]
fn many_keys_below_one_prefix_can_be_browsed_and_searched() {
    let count: usize = testkit::scale::size(20_000, 20_000, 1_000_000);
    let console = Console::start();
    console.put("/z", "last");
    let keys: Vec<usize> = (0..count).collect();
    for keys in keys.chunks(128) {
        let put = |key: &usize| json!({"request_put": {"key": base64(format!("/many/{key:08}"))}});
        console.call(
            0,
            "kv/txn",
            &json!({"success": keys.iter().map(put).collect::<Vec<Value>>()}),
        );
    }
    let browser = Browser::start();
    browser.open(&format!("{}/#keys?key=/many/00000000", console.url));
    // The end of the list can be reached although the folder is long.
    browser.see("00000001");
    browser.type_text("t");
    browser.key(Key::End);
    browser.wait("document.querySelector('.tree .active')?.innerText === 'z'");
    for page in 1..3 {
        browser.click("Show more");
        browser.see(&format!("{:08}", page * 500));
        browser.key(Key::End);
    }
    browser.key(Key::Up);
    browser.key(Key::Up);
    browser.wait("document.querySelector('.tree .active')?.innerText === '00001499'");
    browser.key(Key::Left);
    browser.wait("document.querySelector('.tree .active')?.innerText.startsWith('many/')");
    let rows = browser.run("return document.querySelectorAll('.row').length");
    assert!(rows.as_u64().is_some_and(|rows| rows < 200), "{rows} elements");
    let text = format!("{:05}", (count - 1) / 10);
    browser.fill("Search names", &text);
    // The driver needs longer to type than the server to search.
    let start = Instant::now();
    browser.wait(&format!("document.querySelector('.results mark')?.innerText === '{text}'"));
    let first = start.elapsed();
    browser.see(&format!("/many/{:08}", count - 1));
    let (all, memory) = (start.elapsed(), console.cluster.members[0].memory_peak_mib());
    figures::note(
        "console-search",
        format!("{count} keys: first results after {first:.1?}, all after {all:.1?}, {memory} MiB"),
    );

    browser.fill("Search names", "many");
    browser.see("The first 1,000 results; scroll for more");
    browser.fill("Search names", &text);

    // Without the search, the tree shows the chosen key, which is on a page that was not loaded.
    let last = format!("{:08}", count - 1);
    browser.click(&format!("/many/{last}"));
    browser.wait("location.hash.includes('key=')");
    browser.type_text("/");
    browser.key(Key::Escape);
    browser.wait(&format!("document.querySelector('.tree .selected')?.innerText === '{last}'"));

    browser.open(&format!("{}/#keys?prefix=/many/", console.url));
    browser.wait("[...document.querySelectorAll('td.preview')].filter((one) => one.innerText === '(empty)').length === 50");
    browser.click("Delete all");
    browser.see("type /many/");
    browser.key(Key::Enter);
    browser.type_text("/many/");
    assert!(console.get("/many/00000000").is_some());
    browser.key(Key::Enter);
    browser.see(" keys below /many/");
    assert!(console.get("/many/00000000").is_none());
}
