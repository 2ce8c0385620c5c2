//! Tests of `from_json.rs`.

use super::*;
use crate::{Malformed, to_json, to_text};
use api::etcdserverpb as pb;
use proptest::prelude::*;
use prost::Message as _;

fn read<M: prost::Message + Default>(name: &str, text: &str) -> Result<M, String> {
    let message = Message::by_name(name).unwrap();
    from_json(message, text.as_bytes()).map(|(bytes, _)| M::decode(&bytes[..]).unwrap())
}

fn range(text: &str) -> Result<pb::RangeRequest, String> {
    read("etcdserverpb.RangeRequest", text)
}

#[test]
fn common_spellings_are_accepted() {
    let text = r#"{"key": "YQ", "range_end":"Yg==", "limit":"5", "revision":1e1, "sortOrder":"ASCEND",
        "sort_target":2, "serializable":true, "what":{"is":[1,{"this":null}]}, "keysOnly":null}"#;
    let want = pb::RangeRequest {
        key: b"a"[..].into(),
        range_end: b"b"[..].into(),
        limit: 5,
        revision: 10,
        sort_order: 1,
        sort_target: 2,
        serializable: true,
        ..Default::default()
    };
    assert_eq!(range(text), Ok(want));
    assert_eq!(range("{}"), Ok(pb::RangeRequest::default()));
    let key =
        |text: &str| range(&format!("{{\"key\":\"{text}\"}}")).map(|request| request.key.to_vec());
    assert_eq!(key("_-_-"), Ok(vec![0xff, 0xef, 0xfe]), "URL-safe base64 is accepted");
    assert_eq!(key("YWFh\\nYWFh"), Ok(b"aaaaaa".to_vec()), "base64 can contain a line break");
    assert!(key("YQ=").is_err(), "incomplete padding is rejected");
    assert_eq!(key("\\u0059Q=="), Ok(b"a".to_vec()));
}

#[test]
fn a_duplicate_field_is_rejected_also_if_another_field_is_between() {
    let text = r#"{"key":"YQ==","value":"","key":"Yg=="}"#;
    let want = "proto: (line 1:26): duplicate field \"key\"";
    assert_eq!(read::<pb::PutRequest>("etcdserverpb.PutRequest", text), Err(want.to_owned()));
}

#[test]
fn base64_lines_can_end_with_cr_lf() {
    let request = range(r#"{"key":"YWFh\r\nYmJi\r\n"}"#).unwrap();
    assert_eq!(&request.key[..], b"aaabbb");
}

#[test]
fn spellings_of_older_releases_are_accepted() {
    let want = pb::RangeRequest { key: b"a\xff"[..].into(), limit: 5, ..Default::default() };
    for key in [r#""Yf8=\n""#, r#""Yf\r\n8=""#, "[97,255]", "[ 97 , 255 ]"] {
        assert_eq!(range(&format!(r#"{{"key":{key},"limit":5}}"#)), Ok(want.clone()), "{key}");
    }
    for text in ["null", " null\n", r#"{"key":[]}"#] {
        assert_eq!(range(text), Ok(pb::RangeRequest::default()), "{text}");
    }
    for key in ["[256]", "[-1]", "[1.5]", r#"["97"]"#, "[[97]]", "[{}]", "[null]"] {
        let want = "proto: (line 1:8): invalid value for bytes field key: [";
        assert_eq!(range(&format!(r#"{{"key":{key}}}"#)), Err(want.to_owned()), "{key}");
    }
}

#[test]
fn unknown_lists_are_ignored() {
    for list in ["[]", "[1, 2]", r#"[["a"], {"b": [null]}]"#] {
        let found = range(&format!(r#"{{"unknown": {list}, "limit": 5}}"#));
        assert_eq!(found, Ok(pb::RangeRequest { limit: 5, ..Default::default() }), "{list}");
    }
}

#[test]
fn unknown_names_of_values_are_rejected() {
    let want = "proto: (line 1:11): invalid value for enum field result: \"not_equal\": \
        expected one of EQUAL, GREATER, LESS, NOT_EQUAL";
    let compare = read::<pb::Compare>("etcdserverpb.Compare", r#"{"result":"not_equal"}"#);
    assert_eq!(compare, Err(want.to_owned()));
    let watch = r#"{"create_request":{"filters":["NOPUT","nodelete"]}}"#;
    assert!(read::<pb::WatchRequest>("etcdserverpb.WatchRequest", watch).is_err());
}

#[test]
fn unknown_fields_are_rejected_in_the_requests_of_quorate() {
    for (name, text, want) in [
        ("UndoRequest", r#"{"dry-run":true}"#, "\"dry-run\": expected one of key, range_end,"),
        ("RestoreRequest", r#"{"keys":[{"old":{"valeu":""}}]}"#, "unknown field \"valeu\""),
        ("EffectsRequest", r#"{"limit":1}"#, "expected none"),
    ] {
        let message = Message::by_name(&format!("quoratepb.{name}")).unwrap();
        let error = from_json(message, text.as_bytes()).unwrap_err();
        assert!(error.contains(want), "{error}");
    }
}

#[test]
fn a_oneof_accepts_only_one_of_its_fields() {
    let text = r#"{"compare":[{"key":"YQ==","result":"EQUAL","target":"VERSION","version":"0"}],
        "success":[{"requestPut":{"key":"YQ==","value":"YQ=="}}],"failure":[{"request_range":{}}]}"#;
    let txn: pb::TxnRequest = read("etcdserverpb.TxnRequest", text).unwrap();
    assert_eq!(txn.compare[0].target_union, Some(pb::compare::TargetUnion::Version(0)));
    assert_eq!((txn.success.len(), txn.failure.len()), (1, 1));
    let twice = r#"{"version":1,"lease":2}"#;
    let want = "proto: (line 1:14): error parsing \"lease\", oneof etcdserverpb.Compare.target_union is already set";
    assert_eq!(read::<pb::Compare>("etcdserverpb.Compare", twice), Err(want.to_owned()));
}

#[test]
fn errors_contain_the_position() {
    for (text, want) in [
        (r#"{"key":1}"#, "proto: (line 1:8): invalid value for bytes field key: 1"),
        ("{\n  \"key\": \"*\"}", "proto: (line 2:10): invalid value for bytes field key: \"*\""),
        (r#"{"limit":1.5}"#, "proto: (line 1:10): invalid value for int64 field limit: 1.5"),
        (r#"{"limit":" 1"}"#, "proto: (line 1:10): invalid value for int64 field limit: \" 1\""),
        (
            r#"{"serializable":"true"}"#,
            "proto: (line 1:17): invalid value for bool field serializable: \"true\"",
        ),
        (r#"{"key":"","key":""}"#, "proto: (line 1:11): duplicate field \"key\""),
        (r#"{"range_end":"","rangeEnd":""}"#, "proto: (line 1:17): duplicate field \"rangeEnd\""),
        (r#"[]"#, "proto: syntax error (line 1:1): unexpected token ["),
        (r#"{"key""#, "unexpected EOF"),
        ("", "EOF"),
    ] {
        assert_eq!(range(text), Err(want.to_owned()), "{text}");
    }
    let txn = Message::by_name("etcdserverpb.TxnRequest").unwrap();
    for (text, want) in [
        (&b"{\"success\":{}}"[..], "(line 1:12): unexpected token {"),
        (b"{\"success\":[], \"\xff\":1}", "(line 1:16): invalid UTF-8 in string"),
    ] {
        assert_eq!(from_json(txn, text), Err(format!("proto: syntax error {want}")));
    }
}

/// The errors are those of Go's `protojson`: they quote the six bytes after the unpaired surrogate (`next`), or
/// report EOF if the text has fewer.
#[test]
fn an_unpaired_surrogate_is_an_error() {
    for (key, next) in [
        (r"\ud800abdc00", "abdc00"),
        (r"\ud800abcd", r#"abcd\"}"#),
        (r"\ud800\u0041", r"\\u0041"),
        (r"\udc00\udc00", r"\\udc00"),
        (r"\ud800\ud83d\ude00", r"\\ud83d"),
        (r"\ud800\n\u20ac", r"\\n\\u20"),
    ] {
        let want =
            format!("proto: syntax error (line 1:8): invalid escape code \"{next}\" in string");
        assert_eq!(range(&format!("{{\"key\":\"{key}\"}}")), Err(want), "{key}");
    }
    for text in [r#"{"key":"\ud800"}"#, r#"{"key":"\ud800abc"}"#] {
        assert_eq!(range(text), Err("proto: unexpected EOF".to_owned()), "{text}");
    }
}

/// Returns JSON with `depth` levels of messages. The levels alternate between `TxnRequest` and `RequestOp`.
fn nested_transactions(depth: usize) -> String {
    (1..depth).rev().fold("{}".to_owned(), |inner, level| match level % 2 {
        1 => format!("{{\"success\":[{inner}]}}"),
        _ => format!("{{\"request_txn\":{inner}}}"),
    })
}

#[test]
fn the_depth_of_messages_is_limited() {
    let txn = Message::by_name("etcdserverpb.TxnRequest").unwrap();
    let json = nested_transactions(DEPTH_MAX);
    let (bytes, _) = from_json(txn, json.as_bytes()).unwrap();
    let mut converted = Vec::new();
    to_json(txn, &bytes, &mut converted).unwrap();
    assert_eq!(String::from_utf8(converted), Ok(json));
    assert!(to_text(txn, &bytes).is_ok());

    let deeper = from_json(txn, nested_transactions(DEPTH_MAX + 1).as_bytes());
    assert_eq!(deeper, Err("proto: exceeded max recursion depth".to_owned()));
    let op = Message::by_name("etcdserverpb.RequestOp").unwrap();
    let field = op.fields.iter().find(|field| field.name == "request_txn").unwrap();
    let mut deeper = Vec::new();
    put_bytes(&mut deeper, u64::from(field.number) << 3 | 2, &bytes);
    assert_eq!(to_json(op, &deeper, &mut Vec::new()), Err(Malformed));
    assert_eq!(to_text(op, &deeper), Err(Malformed));
}

#[test]
fn numbers_are_limited_by_the_type_of_their_field() {
    for (name, field, least, greatest) in [
        ("LeaseGrantRequest", "TTL", i64::MIN.into(), i64::MAX.into()),
        ("MemberRemoveRequest", "ID", 0, u64::MAX.into()),
        ("HashResponse", "hash", 0, u32::MAX.into()),
        ("RangeRequest", "sort_target", i32::MIN.into(), i128::from(i32::MAX)),
    ] {
        let message = Message::by_name(&format!("etcdserverpb.{name}")).unwrap();
        for (number, is_valid) in
            [(least - 1, false), (least, true), (greatest, true), (greatest + 1, false)]
        {
            let json = format!("{{\"{field}\":{number}}}");
            assert_eq!(from_json(message, json.as_bytes()).is_ok(), is_valid, "{name}: {json}");
        }
    }
}

#[test]
fn doubles_are_converted() {
    // `error` is an ordinary field of the type double: the margin of error of the measured load. It is no failure.
    let message = Message::by_name("quoratepb.ActivityResponse").unwrap();
    for (json, number, text) in [
        (r#"{"error":2.5}"#, 2.5, "error:2.5"),
        (r#"{"error":-1000}"#, -1000.0, "error:-1000"),
        (r#"{"error":"-Infinity"}"#, f64::NEG_INFINITY, "error:-inf"),
        (r#"{"error":"Infinity"}"#, f64::INFINITY, "error:inf"),
        (r#"{"error":"NaN"}"#, f64::NAN, "error:nan"),
    ] {
        let (bytes, _) = from_json(message, json.as_bytes()).unwrap();
        let response = api::quoratepb::ActivityResponse::decode(&bytes[..]).unwrap();
        assert_eq!(response.error.to_bits(), number.to_bits());
        let mut converted = Vec::new();
        to_json(message, &bytes, &mut converted).unwrap();
        assert_eq!(String::from_utf8(converted).unwrap(), json);
        assert_eq!(to_text(message, &bytes).unwrap(), text);
    }
    for invalid in ["\"\"", "\"x\"", "true", "1e999", "{}"] {
        let json = format!("{{\"error\":{invalid}}}");
        assert!(from_json(message, json.as_bytes()).is_err(), "{json}");
    }
    // The field `error` (number 5) must be encoded as eight bytes. These are wrong encodings: a varint (wire type
    // 0), and three bytes with a length (wire type 2).
    for bytes in [&[5 << 3, 1][..], &[5 << 3 | 2, 3, 1, 1, 1]] {
        assert_eq!(to_json(message, bytes, &mut Vec::new()), Err(Malformed));
    }
}

#[test]
fn parse_integer_accepts_only_json_numbers_with_an_integer_value() {
    for (text, want) in [
        ("0", Some(0)),
        ("-12", Some(-12)),
        ("1.0", Some(1)),
        ("1.50e1", Some(15)),
        ("120e-1", Some(12)),
        ("1e99", None),
        ("1e-1", None),
        ("0e99", Some(0)),
        ("01", None),
        ("+1", None),
        ("true", None),
        ("", None),
    ] {
        assert_eq!(parse_integer(text.as_bytes()), want, "{text}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..Default::default() })]

    #[test]
    fn json_round_trip(key: Vec<u8>, value: Vec<u8>, lease: i64, ignore_value: bool, ver in ".*") {
        let put = pb::PutRequest {
            key: key.into(), value: value.into(), lease, ignore_value, ..Default::default()
        };
        let set = api::membershippb::ClusterVersionSetRequest { ver };
        let request = pb::InternalRaftRequest {
            put: Some(put), cluster_version_set: Some(set), ..Default::default()
        };
        let message = Message::by_name("etcdserverpb.InternalRaftRequest").unwrap();
        let mut json = Vec::new();
        to_json(message, &request.encode_to_vec(), &mut json).unwrap();
        let (bytes, end) = from_json(message, &json).unwrap();
        prop_assert_eq!(end, json.len());
        prop_assert_eq!(pb::InternalRaftRequest::decode(&bytes[..]).unwrap(), request);
    }

    #[test]
    fn invalid_input_does_not_panic(text in "[\\[\\]{},:\"\\\\a-z0-9.eu -]{0,40}", bytes: Vec<u8>) {
        let message = Message::by_name("etcdserverpb.TxnRequest").unwrap();
        let _ = from_json(message, text.as_bytes());
        let _ = from_json(message, &bytes);
        let _ = to_json(message, &bytes, &mut Vec::new());
    }
}
