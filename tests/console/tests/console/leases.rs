//! Leases, locks and their clients.

use quorate_console_tests::{Browser, Console, Role, Story, base64};
use serde_json::json;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

#[test]
fn the_owner_of_a_lock_is_visible() {
    let (mut console, browser) = Story::start_without_lock();
    // Below two minutes, the console shows seconds.
    let leases = [(100, "ann"), (600, "")].map(|(ttl, name)| {
        let lease = console.call(0, "lease/grant", &json!({"TTL": ttl}))["ID"].clone();
        let id = lease.as_str().and_then(|id| id.parse::<i64>().ok()).expect("an id");
        let key = base64(format!("/locks/deploy/{id:x}"));
        console.call(0, "kv/put", &json!({"key": key, "value": base64(name), "lease": lease}));
        lease
    });
    let key = base64("/workers/ann");
    console.call(0, "kv/put", &json!({"key": key, "lease": leases[0]}));
    let remaining_seconds = || -> u64 {
        let reply = console.call(0, "lease/timetolive", &json!({"ID": leases[1]}));
        reply["TTL"].as_str().and_then(|ttl| ttl.parse().ok()).expect("a time to live")
    };
    let before = remaining_seconds();
    browser.open(&format!("{}/#keys?prefix=/locks/deploy/", console.url));
    browser.see("Holds it:");
    let parts = browser.wait(r"document.body.innerText.match(/Waits: .* (\d+) min(?: (\d+) s)? left/)?.slice(1).map((part) => Number(part ?? 0))");
    let [minutes, seconds]: [u64; 2] = serde_json::from_value(parts).expect("two numbers");
    let (shown, after) = (60 * minutes + seconds, remaining_seconds());
    assert!((after..=before).contains(&shown), "{shown} s are not from {after} s to {before} s");
    browser.see("/workers/ann");
    // The server knows the sizes of these short values only approximately, so the tree omits them.
    let sizes = "[...document.querySelectorAll('.tree .leaf .detail')].map((one) => one.innerText).join('')";
    assert_eq!(browser.run(&format!("return {sizes}")), "");
    // The time counts down. The page notices a renewal only if it adds several seconds.
    let time = "document.querySelector('.card li').innerText.match(/(\\d+) s left/)?.[1]";
    browser.wait(&format!("Number({time}) < 96"));
    browser.see("unless renewed");
    console.call(0, "lease/keepalive", &json!({"ID": leases[0]}));
    browser.see("but its client renews it");

    // When the lock changes its owner, the list does too.
    browser.click("Leases");
    browser.see("2 leases");
    browser.wait("document.querySelector('tbody tr')?.innerText.includes('holds the lock: ann')");
    browser.see("waits for the lock");
    console.kill(Role::Leader);
    browser.fill("Lease id or key", "workers/Ann");
    browser.see("2 leases, 1 with");
    browser.click("Leases");
    browser.see("waits for the lock");
    console.call(0, "lease/revoke", &json!({"ID": leases[0]}));
    browser.see("1 lease");
    browser.see("holds the lock");
    browser.see_no("waits for the lock");
    browser.click("Revoke");
    browser.see("A client that uses it for a lock loses the lock");
    let _ = browser.run("document.querySelector('dialog [type=submit]').click()");
    browser.see("There are no leases");
}

#[test]
fn a_slow_response_is_no_renewal() {
    let (console, browser) = (Console::start(), Browser::start());
    console.call(0, "lease/grant", &json!({"ID": 0xa, "TTL": 600}));
    console.call(0, "kv/put", &json!({"key": base64("/lock/a"), "lease": 0xa}));
    // Waits until the page shows a response that was under way for three seconds, and returns the page's text.
    let text_after_slow_response = || {
        let text = browser.run_async(
            r"const send = window.fetch;
              const pause = (time) => new Promise((resolve) => { setTimeout(resolve, time); });
              let reads = 0;
              window.fetch = async (url, options) => {
                const response = await send(url, options);
                if (/(timetolive|usage\/leases)$/.test(url) && ++reads === 1) await pause(3000);
                return response;
              };
              // The page reads again only after it has shown the slow response.
              while (reads < 2) await pause(10);
              window.fetch = send;
              return document.body.innerText;",
        );
        text.as_str().expect("a text").to_owned()
    };
    for page in ["keys?prefix=/lock/", "leases"] {
        browser.open(&format!("{}/#{page}", console.url));
        browser.see("unless renewed");
        let text = text_after_slow_response();
        assert!(text.contains("unless renewed"), "{text}");
    }
    console.call(0, "lease/keepalive", &json!({"ID": 0xa}));
    browser.see("but its client renews it");

    // If a slow reading cannot prove a renewal, the next one does.
    let texts = browser.run_async(
        "const { renewalText } = await import('./lease.js');
         const read = (ttl, delay) => renewalText({ id: 'b', ttl, granted: 600, askedAt: performance.now() - delay });
         return [read(500, 0), read(510, 20_000), read(510, 0)];",
    );
    assert_eq!(texts, json!(["unless renewed", "unless renewed", "but its client renews it"]));
}

#[test]
fn a_lock_that_changes_hands_shows_its_new_queue() {
    let (mut console, browser) = Story::start_without_lock();
    console.call(0, "lease/grant", &json!({"ID": 1, "TTL": 600}));
    // The order of the queue is not that of the ids.
    for id in [0xc, 0xa, 0xd, 0xb] {
        console.call(0, "lease/grant", &json!({"ID": id, "TTL": 600}));
        console.call(0, "kv/put", &json!({"key": base64(format!("/lock/{id:x}")), "lease": id}));
    }
    let see_queue = |lines: &[&str]| {
        browser.wait(&format!(
            "[...document.querySelectorAll('tbody td.mono')].map((cell) => cell.innerText).join() === {}",
            json!(lines.join(","))
        ));
    };
    browser.open(&format!("{}/#leases", console.url));
    see_queue(&[
        "/lock/c holds the lock",
        "/lock/a waits for the lock as number 1",
        "/lock/d waits for the lock as number 2",
        "/lock/b waits for the lock as number 3",
        "none",
    ]);
    console.kill(Role::Leader);
    // The lease stays, as after an unlock.
    console.delete("/lock/c");
    see_queue(&[
        "/lock/a holds the lock",
        "/lock/d waits for the lock as number 1",
        "/lock/b waits for the lock as number 2",
        "none",
        "none",
    ]);
}

#[test]
fn one_of_many_leases_is_found_with_one_request() {
    let (console, browser) = (Console::start(), Browser::start());
    for id in 0x1_0000..0x1_0000 + 1200 {
        console.call(0, "lease/grant", &json!({"ID": id, "TTL": 600}));
    }
    console.call(0, "kv/put", &json!({"key": base64("/Last"), "lease": 0x1_04af}));
    for text in ["104af", "last"] {
        browser.open("about:blank");
        browser.open(&format!("{}/#leases?id={text}", console.url));
        browser.see("1,200 leases, 1 with");
        browser.see("/Last");
        let requests = "return performance.getEntriesByType('resource').filter(({ name }) => name.includes('/v3/lease/')).length";
        assert_eq!(browser.run(requests), 0);
        browser.see_no("quorum");
    }
    browser.click("Leases");
    browser.see("The table has the first 100");
    browser.click("Show 100 more");
    browser.see("The table has the first 200");
}

/// Sends a request for a lease on a new connection. Returns the open connection, and its address.
fn connect(
    console: &Console,
    member: usize,
    token: &str,
    path: &str,
    id: u32,
) -> (TcpStream, String) {
    let address = console.cluster.members[member].client_address();
    let mut stream = TcpStream::connect(address).expect("the member runs");
    let body =
        if path == "grant" { json!({"ID": id, "TTL": 600}) } else { json!({"ID": id}) }.to_string();
    let head =
        format!("Host: {address}\r\nAuthorization: {token}\r\nContent-Length: {}", body.len());
    let request = format!("POST /v3/lease/{path} HTTP/1.1\r\n{head}\r\n\r\n{body}");
    stream.write_all(request.as_bytes()).expect("the member runs");
    let mut response = String::new();
    while !response.contains(r#""TTL":"600""#) {
        let mut part = [0; 1024];
        let length = stream.read(&mut part).expect("the member responds");
        response += &String::from_utf8_lossy(&part[..length]);
        assert!(length > 0 && !response.contains("\"message\""), "{response}");
    }
    let own = stream.local_addr().expect("an address").to_string();
    (stream, own)
}

#[test]
fn the_client_that_holds_a_lock_is_found() {
    let (mut console, browser) = Story::start_without_lock();
    let token = console.enable_auth().to_owned();
    browser.open(&format!("{}/#leases", console.url));
    browser.log_in("root");
    browser.see("There are no leases");
    let ids = [0x1000_000a, 0x1000_000b];
    let [(_holder, holder), (waiter_stream, waiter)] =
        [(2, ids[0]), (1, ids[1])].map(|(member, id)| {
            let client = connect(&console, member, &token, "grant", id);
            console.call(
                1,
                "kv/put",
                &json!({"key": base64(format!("/locks/a/{id:x}")), "lease": id}),
            );
            client
        });
    let see_clients = |texts: &[&str]| {
        let shown =
            "[...document.querySelectorAll('.clients')].map((one) => one.innerText).join('|')";
        browser.wait(&format!("{shown} === {}", json!(texts.join("|"))));
    };
    let waiter = format!("{waiter} as user root on m1");
    browser.open(&format!("{}/#keys?prefix=/locks/a/", console.url));
    see_clients(&[&format!("{holder} as user root on m2"), &waiter]);

    console.kill(Role::Leader);
    let unknown = "no client is known (no information from m2)";
    browser.open(&format!("{}/#leases", console.url));
    see_clients(&[unknown, &waiter]);
    // The holder renews its lease on another member, and the other client exits.
    drop(waiter_stream);
    let (_holder, holder) = connect(&console, 0, &token, "keepalive", ids[0]);
    let holder = format!("{holder} as user root on m0");
    see_clients(&[&holder, unknown]);
    browser.click("/locks/a/1000000a");
    see_clients(&[&holder]);
}
