//! The commands show and change values alike.

use super::editing::Draft;
use super::{Decoder, document, is_terminating};
use crate::testing::TestServer;
use saphyr::{LoadableYamlNode as _, Yaml};
use serde_json::json;
use std::io::Write as _;

#[test]
fn decoded_objects_are_yaml_with_the_stored_texts() {
    let pieces = [
        "a",
        " ",
        "\n",
        "\r",
        "\t",
        ":",
        "#",
        "-",
        "'",
        "\"",
        "\\",
        "1",
        ".",
        "~",
        "|",
        "\u{928}\u{92e}\u{938}\u{94d}\u{924}\u{947}",
        "\u{2764}\u{fe0f}",
        "\u{85}",
        "\u{7f}",
        "\u{2028}",
        "\u{feff}",
    ];
    let mut rng = testkit::Rng::new(1);
    let texts = Vec::from_iter(
        (0..3000).map(|_| String::from_iter((0..rng.below(6)).map(|_| rng.pick(&pieces)))),
    );
    let test_server = TestServer::start();
    test_server
        .server
        .put("a", &json!({"apiVersion": "x/v1", "kind": "Thing", "texts": texts}).to_string());
    test_server.server.put("b", "plain\ntext");
    let output = test_server.succeed(&["get", "", "--prefix", "--decode"], "");
    let documents = Yaml::load_from_str(&output).unwrap();
    for (position, text) in texts.iter().enumerate() {
        assert_eq!(documents[0]["texts"][position].as_str(), Some(&**text));
    }
    assert_eq!(documents[1].as_str(), Some("plain\ntext"));
    assert!(
        test_server
            .succeed(&["history", "a", "--decode"], "")
            .contains("\u{928}\u{92e}\u{938}\u{94d}\u{924}\u{947}")
    );
}

#[test]
fn every_command_that_decodes_hides_secrets() {
    let test_server = TestServer::start();
    test_server
        .server
        .put("s", r#"{"apiVersion":"v1","kind":"Secret","data":{"password":"c2VjcmV0"}}"#);
    for line in ["get s --decode", "history s --decode", "diff 1 --decode", "import --dry-run"] {
        for (flag, is_shown) in [("--show-secrets=false", false), ("--show-secrets", true)] {
            let output = test_server
                .run(&Vec::from_iter(line.split(' ').chain([flag])), r#"{"key":"s","value":""}"#)
                .output;
            assert!(
                output.contains("password: ") && output.contains("c2VjcmV0") == is_shown,
                "{line}: {output}"
            );
        }
    }
}

#[test]
fn a_revert_skips_the_states_in_which_kubernetes_was_deleting_an_object() {
    let test_server = TestServer::start();
    for mark in [json!(null), json!("now"), json!("now")] {
        test_server.server.put(
            "a",
            &json!({"apiVersion": "v1", "kind": "A", "metadata": {"deletionTimestamp": mark}})
                .to_string(),
        );
    }
    test_server.server.delete("a");
    assert_eq!(test_server.succeed(&["revert", "a"], ""), "Restored the value of revision 2\n");
    assert!(test_server.run(&["revert", "a", "3"], "").errors.contains("will delete"));
}

#[test]
fn an_edit_keeps_what_the_user_has_not_changed() {
    for (old, saved, new) in [
        (&b"a\r\nb"[..], "a\r\nc\r\n", Some(&b"a\r\nc"[..])),
        (b"a\r\nb\r\n", "a\nc\n", Some(b"a\r\nc\r\n")),
        (b"a\r\nb\nc", "a\nb\nd\n", Some(b"a\r\nb\nd")),
        (b"\xff\0", "ff 0A\n", Some(b"\xff\n")),
        (b"\xff\0", "ff 0", None),
        (br#"{"apiVersion":"v1","kind":"A"}"#, "{", None),
    ] {
        let draft = Draft::new(old, true).unwrap();
        assert_eq!(draft.value_of(draft.file()).unwrap(), old);
        assert_eq!(draft.value_of(saved.into()).ok().as_deref(), new, "{saved:?}");
    }
}

#[test]
fn no_binary_form_of_kubernetes_can_be_edited() {
    for (value, form) in [
        (&b"k8s\0\xff"[..], "encoded as protobuf"),
        (b"\xd9\xd9\xf7\xa0", "encoded as CBOR"),
        (b"k8s:enc:aescbc:", "encrypted"),
        (b"\0k8s\x01", "compressed"),
    ] {
        assert!(Draft::new(value, false).is_err_and(|error| error.contains(form)), "{form}");
        let document = document(&mut Decoder::new(false), b"a", value);
        assert!(document.contains(&format!("# a ({form} by the API server)\n")), "{document}");
    }
}

#[test]
fn a_compressed_object_is_decoded() {
    let compress = |plain: &[u8]| {
        let mut value = b"\0k8s\x01....".to_vec();
        prost::encoding::encode_varint(plain.len() as u64, &mut value);
        let mut encoder = flate2::write::DeflateEncoder::new(value, flate2::Compression::fast());
        encoder.write_all(plain).unwrap();
        encoder.finish().unwrap()
    };
    let plain = br#"{"apiVersion":"v1","kind":"A","metadata":{"deletionTimestamp":"now"}}"#;
    let (value, mut decoder) = (compress(plain), Decoder::new(false));
    assert!(is_terminating(&value));
    for stored in [&value[..], &[b"\0k8s\0....", &plain[..]].concat()] {
        assert_eq!(document(&mut decoder, b"a", stored), document(&mut decoder, b"a", plain));
    }
    assert_eq!(decoder.decode(&compress(&[&plain[..], &vec![b' '; 4 << 20]].concat())), None);
    let mut rng = testkit::Rng::new(1);
    let positions = Vec::from_iter(0..value.len());
    for _ in 0..5000 {
        let mut damaged = value.clone();
        damaged[rng.pick(&positions)] ^= rng.pick(&[1, 2, 4, 8, 16, 32, 64, 128, 255]);
        damaged.truncate(rng.pick(&positions) * 2);
        assert!(decoder.decode(&damaged).is_none_or(|text| text.contains("kind:")));
    }
}

#[test]
fn decoded_numbers_keep_their_values() {
    let numbers = Vec::from_iter((1..200).map(|divisor| 1.0 / f64::from(divisor)));
    let object = json!({"apiVersion": "v1", "kind": "A", "weights": numbers}).to_string();
    let text = Decoder::new(false).decode(object.as_bytes()).unwrap();
    let shown = text.lines().filter_map(|line| line.strip_prefix("- ")?.parse::<f64>().ok());
    assert_eq!(Vec::from_iter(shown), numbers);
}
