//! Objects that Kubernetes has stored. `kubernetes.json` contains some, with the output of `kubectl get -o yaml`. The
//! program `tests/process/kubernetes/objects` creates it.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use quorate_console_tests::{Browser, Console, Role, Story};
use serde_json::{Value, json};
use std::io::Write as _;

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
         const {{ describe }} = await import('/kubernetes.js');
         const textOf = async (value) => (await describe([value], {{ showSecrets: true }}))[0].object.text;
         const objects = {OBJECTS}.map(({{ value, yaml }}) => [fromBase64(value), yaml]);
         for (const [value, yaml] of objects) {{
           if (await textOf(value) !== yaml) return textOf(value);
         }}
         // An object of another kind keeps its metadata, and has numbers for the rest.
         const other = objects[1][0].slice();
         other[other.indexOf('D'.charCodeAt(0))] += 1;
         const text = await textOf(other);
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
         const {{ describe, editCommand }} = await import('/kubernetes.js');
         const {{ displayText, previews }} = await import('/value.js');
         let seed = 46;
         const below = (bound) => {{ seed = (seed * 48271) % 2147483647; return seed % bound; }};
         const objects = {OBJECTS}.map(({{ value }}) => fromBase64(value));
         const values = Array.from({{ length: 5000 }}, () => {{
           const value = objects[below(objects.length)].slice();
           for (let i = below(8); i >= 0; i -= 1) {{
             value[4 + below(value.length - 4)] = below(2) ? below(256) : [0, 8, 10, 18, 127, 255][below(6)];
           }}
           return below(4) ? value : value.subarray(0, below(value.length));
         }});
         const texts = await previews(values);
         for (const value of values.slice(0, 200)) {{
           const [description] = await describe([value]);
           texts.push(displayText(value, description), description.object ? editCommand(description.object) : '');
         }}
         return texts.every((text) => typeof text === 'string') ? 'fine' : 'A value has no text.';"
    ));
    assert_eq!(result, "fine");
}

/// Returns a short value in the form in which the API server compresses objects.
fn compressed(plain: &[u8]) -> Vec<u8> {
    let [low, high] = u16::try_from(plain.len()).expect("a short value").to_le_bytes();
    let header = [&b"\0k8s\x01...."[..], &[low | 0x80, high << 1 | low >> 7]].concat();
    let mut encoder = flate2::write::DeflateEncoder::new(header, flate2::Compression::none());
    encoder.write_all(plain).expect("memory has space");
    encoder.finish().expect("memory has space")
}

#[test]
fn all_stored_forms_are_treated_as_by_quoratectl() {
    let (console, browser) = (Console::start(), Browser::start());
    let secret = br#"{"apiVersion":"v1","kind":"Secret","metadata":{"name":"a"},"data":{"password":"aHVudGVyMg=="}}"#;
    for (key, value, form) in [
        ("/forms/deployment", compressed(&stored("kind: Deployment")), None),
        ("/forms/secret", compressed(&stored("kind: Secret")), None),
        ("/forms/json", compressed(secret), None),
        ("/forms/small", [&b"\0k8s\0...."[..], secret].concat(), None),
        ("/forms/encrypted", b"k8s:enc:aescbc:v1:key1:abcdef".to_vec(), Some("encrypted")),
        ("/forms/cbor", b"\xd9\xd9\xf7\xa1\x44kind\x41A".to_vec(), Some("encoded as CBOR")),
    ] {
        console.put(key, value);
        browser.open(&format!("{}/#keys?key={key}", console.url));
        browser.wait(&format!("document.querySelector('.key-name')?.innerText === '{key}'"));
        browser.see("Edit this one with kubectl");
        assert_eq!(browser.run("return document.querySelector('button.edit')"), Value::Null);
        assert!(console.quoratectl(&["edit", key]).contains("use `kubectl edit`"), "{key}");
        let decoded = console.quoratectl(&["get", key, "--decode"]);
        if let Some(form) = form {
            browser.see(&format!("This value is {form} by the API server"));
            assert!(decoded.contains(&format!("({form} by the API server)")), "{decoded}");
        } else {
            let shown = browser.run("return document.querySelector('pre.value').textContent");
            assert_eq!(Some(shown), decoded.splitn(3, '\n').last().map(|text| json!(text)));
        }
        browser.see_no("aHVudGVyMg==");
    }
    for page in ["keys?prefix=/forms/", "changes?prefix=/forms/"] {
        browser.open(&format!("{}/#{page}", console.url));
        for text in ["v1 Secret a", "apps/v1 Deployment web", "encrypted by the API server"] {
            browser.see(text);
        }
        browser.see_no("aHVudGVyMg==");
    }

    // As with `edit`, an object in JSON can be changed, but must stay valid.
    console.put("/widget", r#"{"apiVersion":"example.com/v1","kind":"Widget"}"#);
    browser.open(&format!("{}/#keys?key=/widget", console.url));
    browser.click("Edit");
    browser.fill("Value", "{");
    browser.click("Review changes");
    browser.see("Kubernetes could not read this");
    browser.see_no("Save it anyway");
}
