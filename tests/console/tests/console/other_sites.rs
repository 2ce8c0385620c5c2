//! Pages of other sites, which send requests to the client port and the peer port.

use quorate_console_tests::{Browser, Console};

/// Lets the open page delete the key `a` in each way. Returns the ways in which it has received a response.
fn delete(browser: &Browser, address: &str) -> String {
    let script = format!(
        r#"const [url, body, ways] = ["//{address}/v3/kv/deleterange", '{{"key":"YQ=="}}', []];
           const post = (way, options) => fetch(url, {{ method: "POST", body, ...options }})
             .then((response) => response.ok && ways.push(way), () => {{}});
           await post("text");
           await post("json", {{ headers: {{ "content-type": "application/json" }} }});
           await post("opaque", {{ mode: "no-cors", referrerPolicy: "no-referrer" }});
           await new Promise((done) => {{
             const socket = new WebSocket("ws:" + url);
             socket.onopen = () => socket.send(body);
             socket.onmessage = () => done(ways.push("socket"));
             socket.onclose = done;
           }});
           return ways.join(" ");"#
    );
    browser.run_async(&script).as_str().expect("the script returns text").to_owned()
}

#[test]
fn only_a_listed_origin_reaches_the_keys() {
    let console = Console::start();
    let (browser, member) = (Browser::start(), &console.cluster.members[0]);
    console.put("a", "kept");
    // Browsers resolve all names below `localhost` to this machine.
    let rebound = format!("rebound.localhost:{}", member.client_address().port());
    browser.open(&format!("http://{rebound}/version"));
    assert_eq!(delete(&browser, &member.client_address().to_string()), "", "another origin");
    assert_eq!(delete(&browser, &rebound), "", "DNS rebinding");
    assert_eq!(console.get("a").as_deref(), Some("kept"));

    browser.open(&format!("http://rebound.localhost:{}/version", member.peer_address().port()));
    browser.see("the peer port serves no browsers");
    let status = "return (await fetch('/members', { headers: { 'accept-language': '' } })).status";
    assert_eq!(browser.run_async(status), 403);

    let other = Console::start_cluster_with(&[&format!("--cors=http://{rebound}")]);
    other.put("a", "deleted");
    browser.open(&format!("http://{rebound}/version"));
    let address = other.cluster.members[0].client_address().to_string();
    assert_eq!(delete(&browser, &address), "text json socket");
    assert_eq!(other.get("a"), None);
}
