//! Objects that Kubernetes has stored. `kubernetes.json` contains some, with the output of `kubectl get -o yaml`. The
//! program `tests/process/kubernetes/objects` creates it.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use quorate_console_tests::{Browser, Console, Role, Story};
use serde_json::Value;

const OBJECTS: &str = include_str!("kubernetes.json");

/// Returns the stored bytes of the object with a line in its YAML.
fn stored(line: &str) -> Vec<u8> {
    let objects: Vec<Value> = serde_json::from_str(OBJECTS).expect("valid JSON");
    let has_line = |object: &&Value| {
        object["yaml"].as_str().is_some_and(|yaml| yaml.lines().any(|other| other == line))
    };
    let object = objects.iter().find(has_line).expect("an object with this line");
    BASE64_STANDARD.decode(object["value"].as_str().expect("a text")).expect("valid base64")
}

#[test]
fn objects_of_kubernetes_appear_as_in_kubectl() {
    let (mut console, browser) = Story::start();
    console.put("/registry/deployments/default/web", stored("kind: Deployment"));
    console.put("/registry/secrets/default/login", stored("kind: Secret"));
    browser.open(&format!("{}/#keys?key=/registry/deployments/default/web", console.url));
    browser.see("revisionHistoryLimit: 0");
    browser.see("kubectl edit deployment.apps/web --namespace=default");
    browser.see_no("Edit\n");
    assert_eq!(browser.run("return document.querySelector('button.edit')"), Value::Null);

    console.kill(Role::Follower);
    // The password is "hunter2".
    browser.open(&format!("{}/#keys?key=/registry/secrets/default/login", console.url));
    browser.see("password: (hidden value 1)");
    browser.see_no("aHVudGVyMg==");
    // The bytes would show the password.
    browser.see_no("Hex");
    browser.click("Show secret values");
    browser.see("password: aHVudGVyMg==");

    // Kubernetes can also store objects as JSON.
    let secret = r#"{"kind":"Secret","apiVersion":"v1","metadata":{"name":"json","namespace":"default"},"data":{"password":"c2VjcmV0"}}"#;
    console.put("/registry/secrets/default/json", secret);
    browser.open(&format!("{}/#keys?prefix=/registry/secrets/", console.url));
    browser.see("v1 Secret json");
    browser.click("default/json");
    browser.see("password: (hidden value");
    browser.see("kubectl edit secret/json --namespace=default");
    browser.see_no("c2VjcmV0");
    browser.click("Show secret values");
    browser.see("password: c2VjcmV0");

    let wrong = browser.run_async(&format!(
        "const {{ fromBase64 }} = await import('/bytes.js');
         const {{ objectText, prepare }} = await import('/kubernetes.js');
         const objects = {OBJECTS}.map(({{ value, yaml }}) => [fromBase64(value), yaml]);
         await prepare(objects[0][0]);
         for (const [value, yaml] of objects) {{
           const text = objectText(value, {{ showSecrets: true }});
           if (`${{text}}\\n` !== yaml) return text;
         }}
         // An object of another kind keeps its metadata, and has numbers for the rest.
         const other = objects[1][0].slice();
         other[other.indexOf('D'.charCodeAt(0))] += 1;
         const text = objectText(other);
         return /^kind: Eeployment$/m.test(text) && /^  name: web$/m.test(text) && /^\"2\":$/m.test(text) ? 'none' : text;"
    ));
    assert_eq!(wrong, "none");
}

/// Values come from any client, so no bytes may stop the page.
#[test]
fn damaged_objects_are_never_an_error() {
    let console = Console::start();
    let browser = Browser::start();
    browser.open(&console.url);
    let result = browser.run_async(&format!(
        "const {{ fromBase64 }} = await import('/bytes.js');
         const {{ editCommand, objectText, prepare }} = await import('/kubernetes.js');
         const {{ displayText, preview }} = await import('/value.js');
         let seed = 46;
         const below = (bound) => {{ seed = (seed * 48271) % 2147483647; return seed % bound; }};
         const objects = {OBJECTS}.map(({{ value }}) => fromBase64(value));
         await prepare(objects[0]);
         for (let round = 0; round < 5000; round += 1) {{
           const value = objects[below(objects.length)].slice();
           for (let i = below(8); i >= 0; i -= 1) {{
             value[4 + below(value.length - 4)] = below(2) ? below(256) : [0, 8, 10, 18, 127, 255][below(6)];
           }}
           const part = below(4) ? value : value.subarray(0, below(value.length));
           const texts = [displayText(part), preview(part), objectText(part, {{ showSecrets: true }}) ?? '', editCommand(part) ?? ''];
           if (texts.some((text) => typeof text !== 'string')) return Array.from(part);
         }}
         const nested = '['.repeat(1e5) + JSON.stringify('hunter2') + ']'.repeat(1e5);
         const deep = JSON.stringify({{ apiVersion: 'v1', kind: 'Secret', data: 0 }}).replace('0', nested);
         return displayText(new TextEncoder().encode(deep)).includes('hunter2') ? 'visible' : 'fine';"
    ));
    assert_eq!(result, "fine");
}
