//! Converts JSON to encoded protobuf messages.
//!
//! Source: `google.golang.org/protobuf/encoding/protojson`, with the option of etcd's gateway that ignores unknown
//! fields. As in that library, most errors contain the position in the JSON text.

use crate::DEPTH_MAX;
use crate::json_values::{StringError, decode_base64, parse_double, parse_integer, unquote};
use crate::scan::{SyntaxError, is_space, value_end};
use crate::wire::put_varint;
use api::schema::{Field, Kind, MESSAGES, Message};

/// Converts the JSON value at the start of `text` to a protobuf message of the type `schema`. Returns the encoded
/// bytes, and the position in `text` after the value. A field with the value `null` counts as absent.
///
/// # Errors
/// Returns the error text of Go's library. For a text without a value, this is `EOF`
/// ([`SyntaxError::Empty`]).
pub fn from_json(schema: &'static Message, text: &[u8]) -> Result<(Vec<u8>, usize), String> {
    let end = value_end(text).map_err(|error: SyntaxError| error.to_string())?;
    let start = text.iter().position(|byte| !is_space(*byte)).unwrap_or(end);
    let mut out = Vec::new();
    // Compat: the positions in errors are counted from the start of the value.
    let mut reader = Reader { text: &text[start..end], position: 0 };
    reader.read_message(schema, &mut out, DEPTH_MAX)?;
    Ok((out, end))
}

/// Reads JSON whose syntax was checked by [`value_end`]. So the reader skips commas and colons without checking them,
/// and relies on every string, object and array being closed.
struct Reader<'a> {
    text: &'a [u8],
    position: usize,
}

/// A piece of JSON syntax, such as a string with its quotes, and the position of its first byte.
#[derive(Clone, Copy)]
struct Token<'a> {
    raw: &'a [u8],
    position: usize,
}

impl Token<'_> {
    fn text(&self) -> String {
        String::from_utf8_lossy(self.raw).into_owned()
    }
}

impl<'a> Reader<'a> {
    /// Skips white space and commas, and returns the next byte without consuming it; 0 at the end of the text.
    fn peek(&mut self) -> u8 {
        while self.text.get(self.position).is_some_and(|byte| is_space(*byte) || *byte == b',') {
            self.position += 1;
        }
        self.text.get(self.position).copied().unwrap_or_default()
    }

    /// Returns the next token: a brace, a bracket, a string, a number, `true`, `false` or `null`.
    fn next(&mut self) -> Token<'a> {
        let first = self.peek();
        let rest = &self.text[self.position..];
        let len = match first {
            b'{' | b'}' | b'[' | b']' => 1,
            b'"' => {
                let mut len = 1;
                while rest[len] != b'"' {
                    len += if rest[len] == b'\\' { 2 } else { 1 };
                }
                len + 1
            }
            _ => {
                let ends = |byte: &u8| is_space(*byte) || b",:]}".contains(byte);
                rest.iter().position(ends).unwrap_or(rest.len())
            }
        };
        let token = Token { raw: &rest[..len], position: self.position };
        self.position += len;
        token
    }

    /// Skips the colon after a name, and the white space before the colon.
    fn skip_colon(&mut self) {
        self.peek();
        self.position += 1;
    }

    fn skip_value(&mut self) {
        let mut unclosed = 0_usize;
        loop {
            match self.next().raw[0] {
                b'{' | b'[' => unclosed += 1,
                b'}' | b']' => unclosed -= 1,
                _ => {}
            }
            if unclosed == 0 {
                return;
            }
            if self.peek() == b':' {
                self.position += 1;
            }
        }
    }

    /// Formats a position as `(line <line>:<column>)`. Both numbers start at 1, and the column counts characters.
    fn format_position(&self, position: usize) -> String {
        let before = &self.text[..position];
        let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
        let last_line = before.rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
        format!("(line {line}:{})", String::from_utf8_lossy(last_line).chars().count() + 1)
    }

    fn error_at<T>(&self, token: Token<'_>, detail: impl std::fmt::Display) -> Result<T, String> {
        Err(format!("proto: {}: {detail}", self.format_position(token.position)))
    }

    fn unexpected_token<T>(&self, token: Token<'_>) -> Result<T, String> {
        let position = self.format_position(token.position);
        Err(format!("proto: syntax error {position}: unexpected token {}", token.text()))
    }

    /// Returns the content of a string token, without its quotes and with its escapes decoded.
    fn string(&self, token: Token<'_>) -> Result<Vec<u8>, String> {
        unquote(token.raw).map_err(|error| {
            let reason = match error {
                StringError::Utf8 => "invalid UTF-8".to_owned(),
                // Compat: after an unpaired UTF-16 surrogate, Go reports the next six bytes (the length of a `\uXXXX`
                // escape), even if the string ends before them.
                StringError::Surrogate { end } => {
                    match self.text[token.position + end..].get(..6) {
                        Some(next) => format!("invalid escape code {}", go::quote(next)),
                        None => return "proto: unexpected EOF".to_owned(),
                    }
                }
            };
            format!(
                "proto: syntax error {}: {reason} in string",
                self.format_position(token.position)
            )
        })
    }

    /// Converts a JSON object, and appends its encoded fields to `out`. `depth` is the number of levels of nested
    /// messages that are still allowed, including this message.
    fn read_message(
        &mut self,
        schema: &'static Message,
        out: &mut Vec<u8>,
        depth: usize,
    ) -> Result<(), String> {
        let depth = depth.checked_sub(1).ok_or("proto: exceeded max recursion depth")?;
        let token = self.next();
        if token.raw != b"{" {
            return self.unexpected_token(token);
        }
        let mut seen_fields: Vec<&'static Field> = Vec::new();
        let mut used_oneofs: Vec<&'static str> = Vec::new();
        loop {
            let token = self.next();
            if token.raw == b"}" {
                return Ok(());
            }
            let name = self.string(token)?;
            self.skip_colon();
            let named = |field: &&Field| {
                field.json_name.as_bytes() == name || field.name.as_bytes() == name
            };
            let Some(field) = schema.fields.iter().find(named) else {
                self.skip_value();
                continue;
            };
            if seen_fields.iter().any(|seen| seen.number == field.number) {
                return self.error_at(token, format_args!("duplicate field {}", token.text()));
            }
            seen_fields.push(field);
            if self.text[self.position..].trim_ascii_start().starts_with(b"null") {
                self.skip_value();
                continue;
            }
            if field.repeated {
                self.read_list(field, out, depth)?;
                continue;
            }
            if let Some(oneof) = field.oneof {
                if used_oneofs.contains(&oneof) {
                    let (text, name) = (token.text(), schema.name);
                    let detail =
                        format!("error parsing {text}, oneof {name}.{oneof} is already set");
                    return self.error_at(token, detail);
                }
                used_oneofs.push(oneof);
            }
            self.read_value(field, out, depth)?;
        }
    }

    fn read_list(
        &mut self,
        field: &'static Field,
        out: &mut Vec<u8>,
        depth: usize,
    ) -> Result<(), String> {
        let token = self.next();
        if token.raw != b"[" {
            return self.unexpected_token(token);
        }
        while self.peek() != b']' {
            self.read_value(field, out, depth)?;
        }
        self.next();
        Ok(())
    }

    /// Converts a value, and appends it to `out` with the tag of its field. Protobuf encoders usually omit a zero, but
    /// this function does not: in a oneof, a field with the value zero differs from an absent field.
    fn read_value(
        &mut self,
        field: &'static Field,
        out: &mut Vec<u8>,
        depth: usize,
    ) -> Result<(), String> {
        // The wire types of protobuf are 0 for a varint, 1 for 8 bytes, 2 for bytes with a length.
        let tag = |wire_type: u64| u64::from(field.number) << 3 | wire_type;
        if let Kind::Message(index) = field.kind {
            let mut inner = Vec::new();
            self.read_message(&MESSAGES[index], &mut inner, depth)?;
            put_bytes(out, tag(2), &inner);
            return Ok(());
        }
        let token = self.next();
        let unquoted = if token.raw[0] == b'"' { Some(self.string(token)?) } else { None };
        let integer = || match &unquoted {
            Some(text) => parse_integer(text),
            None => parse_integer(token.raw),
        };
        let fits = |number: Option<i128>, range: std::ops::RangeInclusive<i128>| {
            number.filter(|number| range.contains(number))
        };
        let (type_name, number) = match field.kind {
            Kind::Bool => {
                let number = match token.raw {
                    b"false" => Some(0),
                    b"true" => Some(1),
                    _ => None,
                };
                ("bool", number)
            }
            Kind::Int32 => ("int32", fits(integer(), i32::MIN.into()..=i32::MAX.into())),
            Kind::Int64 => ("int64", fits(integer(), i64::MIN.into()..=i64::MAX.into())),
            Kind::Uint32 => ("uint32", fits(integer(), 0..=u32::MAX.into())),
            Kind::Uint64 => ("uint64", fits(integer(), 0..=u64::MAX.into())),
            Kind::Double => {
                let number = match unquoted.as_deref() {
                    Some(b"NaN") => Some(f64::NAN),
                    Some(b"Infinity") => Some(f64::INFINITY),
                    Some(b"-Infinity") => Some(f64::NEG_INFINITY),
                    text => parse_double(text.unwrap_or(token.raw)),
                };
                let Some(number) = number else {
                    return self.invalid_value(token, "double", field);
                };
                put_varint(out, tag(1));
                out.extend(number.to_le_bytes());
                return Ok(());
            }
            Kind::Enum(values) => {
                let number = match &unquoted {
                    Some(name) => {
                        let found = values.iter().find(|(_, known)| known.as_bytes() == name);
                        // Compat: a value with an unknown name is ignored, like an unknown field.
                        let Some((number, _)) = found else { return Ok(()) };
                        Some(i128::from(*number))
                    }
                    None => fits(integer(), i32::MIN.into()..=i32::MAX.into()),
                };
                ("enum", number)
            }
            Kind::String | Kind::Bytes => {
                let (type_name, bytes) = match field.kind {
                    Kind::String => ("string", unquoted),
                    _ => ("bytes", unquoted.and_then(|text| decode_base64(&text))),
                };
                let Some(bytes) = bytes else { return self.invalid_value(token, type_name, field) };
                put_bytes(out, tag(2), &bytes);
                return Ok(());
            }
            Kind::Message(_) => unreachable!("messages were handled above"),
        };
        let Some(number) = number else { return self.invalid_value(token, type_name, field) };
        put_varint(out, tag(0));
        // Encode the low 64 bits of the `i128`. As protobuf requires, a negative number is then in two's complement.
        let bytes = number.to_le_bytes();
        put_varint(out, u64::from_le_bytes(std::array::from_fn(|index| bytes[index])));
        Ok(())
    }

    fn invalid_value<T>(&self, token: Token<'_>, kind: &str, field: &Field) -> Result<T, String> {
        let (name, text) = (field.json_name, token.text());
        self.error_at(token, format_args!("invalid value for {kind} field {name}: {text}"))
    }
}

/// Appends a field: its tag, the length of `bytes`, and `bytes`.
fn put_bytes(out: &mut Vec<u8>, tag: u64, bytes: &[u8]) {
    put_varint(out, tag);
    put_varint(out, bytes.len() as u64);
    out.extend(bytes);
}

#[cfg(test)]
mod tests {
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
        let key = |text: &str| {
            range(&format!("{{\"key\":\"{text}\"}}")).map(|request| request.key.to_vec())
        };
        assert_eq!(key("_-_-"), Ok(vec![0xff, 0xef, 0xfe]), "URL-safe base64 is accepted");
        assert_eq!(key("YWFh\\nYWFh"), Ok(b"aaaaaa".to_vec()), "base64 can contain a line break");
        assert!(key("YQ==\\n").is_err(), "a line break after padding is rejected, as in Go");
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
    fn unknown_lists_are_ignored() {
        for list in ["[]", "[1, 2]", r#"[["a"], {"b": [null]}]"#] {
            let found = range(&format!(r#"{{"unknown": {list}, "limit": 5}}"#));
            assert_eq!(found, Ok(pb::RangeRequest { limit: 5, ..Default::default() }), "{list}");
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
            (
                "{\n  \"key\": \"*\"}",
                "proto: (line 2:10): invalid value for bytes field key: \"*\"",
            ),
            (r#"{"limit":1.5}"#, "proto: (line 1:10): invalid value for int64 field limit: 1.5"),
            (
                r#"{"limit":" 1"}"#,
                "proto: (line 1:10): invalid value for int64 field limit: \" 1\"",
            ),
            (
                r#"{"serializable":"true"}"#,
                "proto: (line 1:17): invalid value for bool field serializable: \"true\"",
            ),
            (r#"{"key":"","key":""}"#, "proto: (line 1:11): duplicate field \"key\""),
            (
                r#"{"range_end":"","rangeEnd":""}"#,
                "proto: (line 1:17): duplicate field \"rangeEnd\"",
            ),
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
}
