//! Tests of the calls that need no cluster.

use super::describe::describe;
use super::import::read_file;
use super::*;
use serde_json::json;

fn secret(password: &str) -> String {
    let object =
        json!({"apiVersion": "v1", "kind": "Secret", "data": {"a": "same", "b": password}});
    BASE64_STANDARD.encode(object.to_string())
}

#[test]
fn two_secrets_share_the_numbers_of_their_hidden_values() {
    let response = describe(&json!({"values": [secret("old"), secret("new")], "texts": true}));
    let response = response.unwrap();
    for (position, number) in [(0, 2), (1, 3)] {
        let text = response["values"][position]["object"]["text"].as_str().unwrap();
        let hidden = format!("a: (hidden value 1)\n  b: (hidden value {number})\n");
        assert!(text.contains(&hidden), "{text}");
    }
}

#[test]
fn the_number_of_described_values_is_limited() {
    for (count, texts, is_accepted) in
        [(2, true, true), (3, true, false), (100, false, true), (101, false, false)]
    {
        let response = describe(&json!({"values": vec![secret("a"); count], "texts": texts}));
        assert_eq!(response.is_ok(), is_accepted, "{count}");
    }
}

#[test]
fn a_request_with_very_many_fields_is_not_parsed() {
    let request = json!({"values": vec![0; 10_000]}).to_string();
    assert_eq!(parse(request.as_bytes()), Err("the request has too many fields".to_owned()));
}

#[test]
fn the_largest_import_of_the_smallest_keys_fits_into_the_default_budget() {
    let line = r#"{"key":"a","value":""}"#;
    let file = line.repeat(REQUEST_BYTES_MAX / line.len());
    assert!(memory_bytes("read-file", file.as_bytes(), 0) <= 256 << 20);
}

#[test]
fn an_item_has_a_missing_value_as_null_and_its_lease_as_text() {
    let response = read_file(br#"{"key":"L2E=","mod_revision":2,"lease":7}"#).unwrap();
    assert_eq!(response, r#"{"items":[{"key":"L2E=","value":null,"lease":"7"}]}"#);
    assert_eq!(read_file(b" ").unwrap(), r#"{"items":[]}"#);
}

#[test]
fn a_file_keeps_its_order_and_the_last_value_of_a_key() {
    let line = |key, value| json!({"key": key, "value": value}).to_string();
    let file = [line("/b", "1"), line("/c", "2"), line("/a", "3"), line("/b", "4")].join("\r\n");
    let response: Value = serde_json::from_str(&read_file(file.as_bytes()).unwrap()).unwrap();
    let values = response["items"].as_array().unwrap().iter().map(|item| bytes_of(&item["value"]));
    assert_eq!(values.flatten().flatten().collect::<Vec<u8>>(), b"234");
    assert!(read_file(format!("{file}\n{{}}").as_bytes()).unwrap_err().starts_with("line 5: "));
}
