//! Tests of the output formats that the unit tests of the commands do not cover. `tests/commands` compares all formats
//! with those of etcdctl.

use super::*;
use api::etcdserverpb as pb;
use api::etcdserverpb::ResponseHeader;
use api::etcdserverpb::response_op::Response;
use api::mvccpb::{Event, KeyValue};
use prost::Message as _;

/// Returns the output for a response in a format, with or without `--hex`.
fn bytes(response: &impl Printable, format: Format, hex: bool) -> Vec<u8> {
    format.render(response, TextOutput::new(hex, false)).expect("the format is supported")
}

/// Like `bytes`, but returns a string.
fn text(response: &impl Printable, format: Format, hex: bool) -> String {
    String::from_utf8(bytes(response, format, hex)).expect("the output is text")
}

fn kv(key: &'static str, value: &'static str) -> KeyValue {
    KeyValue { key: key.into(), value: value.into(), ..KeyValue::default() }
}

/// With `--hex`, JSON has hexadecimal ids only for responses that set `has_hex_ids`.
#[test]
fn json_ids_are_hexadecimal_only_if_the_response_supports_it() {
    let header = Some(ResponseHeader { member_id: 255, ..ResponseHeader::default() });
    for (has_hex_ids, id) in [(true, "\"ff\""), (false, "255")] {
        let response = pb::MoveLeaderResponse { header };
        let output = Preformatted { text: String::new(), response, has_hex_ids };
        let json = text(&output, Format::Json, true);
        assert!(json.contains(&format!("\"member_id\":{id}")), "{json}");
    }
}

#[test]
fn an_added_learner_is_shown_as_text_json_and_protobuf() {
    let member = pb::Member {
        id: 0xabcd_ef01_2345_6789,
        is_learner: true,
        peer_urls: vec!["http://d:1".to_owned()],
        ..pb::Member::default()
    };
    let header = Some(ResponseHeader { cluster_id: 16, ..ResponseHeader::default() });
    let members = vec![member.clone()];
    let response = pb::MemberAddResponse { header, member: Some(member), members };
    let encoded = response.encode_to_vec();
    let added = AddedMember { name: "d", peer_urls: "http://d:1", response };
    let simple = text(&added, Format::Simple, false);
    let first_line = "Member abcdef0123456789 added as learner to cluster               10\n\n";
    assert!(simple.starts_with(first_line), "{simple}");
    let json = text(&added, Format::Json, true);
    assert!(json.contains("\"ID\":\"abcdef0123456789\""), "{json}");
    assert_eq!(bytes(&added, Format::Protobuf, false), encoded);
}

#[test]
fn previous_key_values_are_shown_for_deletions_and_watch_events() {
    let deleted = pb::DeleteRangeResponse {
        deleted: 1,
        prev_kvs: vec![kv("a", "1")],
        ..pb::DeleteRangeResponse::default()
    };
    let fields = text(&deleted, Format::Fields, false);
    assert!(fields.contains("\"Deleted\" : 1\n\"PrevKey\" : \"a\"\n"), "{fields}");
    let event = Event { kv: Some(kv("a", "2")), prev_kv: Some(kv("a", "1")), ..Event::default() };
    let response = pb::WatchResponse {
        events: vec![event],
        watch_id: 7,
        cancel_reason: "a reason".to_owned(),
        ..pb::WatchResponse::default()
    };
    assert_eq!(text(&WatchEvents(&response), Format::Simple, false), "PUT\na\n1\na\n2\n");
    let fields = text(&WatchEvents(&response), Format::Fields, false);
    assert!(fields.contains("\"Type\" : PUT\n\"PrevKey\" : \"a\"\n"), "{fields}");
    // The format `protobuf` adds a header, and omits `watch_id` and `cancel_reason`.
    let encoded = bytes(&WatchEvents(&response), Format::Protobuf, false);
    let header = Some(ResponseHeader::default());
    let expected =
        pb::WatchResponse { header, events: response.events, ..pb::WatchResponse::default() };
    assert_eq!(pb::WatchResponse::decode(&*encoded), Ok(expected));
}

/// The command `txn` sends no nested transactions. The result of a nested transaction or of an unknown operation is an
/// empty line in the format `simple`, nothing in `fields`, and an empty `Response` in JSON.
#[test]
fn unknown_results_of_a_transaction_are_empty() {
    let nested = Response::ResponseTxn(pb::TxnResponse::default());
    let put = Response::ResponsePut(pb::PutResponse::default());
    let responses = [Some(nested), None, Some(put)].map(|response| pb::ResponseOp { response });
    let response = pb::TxnResponse { responses: responses.into(), ..pb::TxnResponse::default() };
    assert_eq!(text(&response, Format::Simple, false), "FAILURE\n\n\n\nOK\n");
    // The format `fields` omits a revision of 0.
    let header = "\"ClusterID\" : 0\n\"MemberID\" : 0\n\"RaftTerm\" : 0\n";
    let fields = format!("{header}\"Succeeded\" : false\n{header}");
    assert_eq!(text(&response, Format::Fields, false), fields);
    let json = text(&response, Format::Json, false);
    let empty = "{\"Response\":{}}";
    assert!(json.contains(&format!("[{empty},{empty},")), "{json}");
}

#[test]
fn the_role_root_without_listed_permissions_is_shown_with_access_to_all_keys() {
    let role_text = |name| {
        let response = pb::AuthRoleGetResponse::default();
        text(&RolePermissions { name, response }, Format::Simple, false)
    };
    let all = "Role root\nKV Read:\n\t[, <open ended>\nKV Write:\n\t[, <open ended>\n";
    assert_eq!(role_text("root"), all);
    assert_eq!(role_text("other"), "Role other\nKV Read:\nKV Write:\n");
}

/// A remaining TTL of 0 means less than a second. The server reports an expired lease with a TTL of -1.
#[test]
fn a_lease_has_not_expired_in_its_last_second() {
    let lease_text = |granted_ttl, ttl| {
        let response = pb::LeaseTimeToLiveResponse {
            id: 0x1f,
            ttl,
            granted_ttl,
            keys: vec!["a".into(), "b".into()],
            ..pb::LeaseTimeToLiveResponse::default()
        };
        text(&TimeToLive { response, keys: true }, Format::Simple, false)
    };
    let lease = "lease 000000000000001f";
    let remaining = "granted with TTL(60s), remaining(0s), attached keys([a b])";
    assert_eq!(lease_text(60, 0), format!("{lease} {remaining}\n"));
    assert_eq!(lease_text(0, -1), format!("{lease} already expired\n"));
}

/// Tests `-w protobuf`. For `lease timetolive`, the output contains only the response header, as in etcdctl.
#[test]
fn encoded_responses_can_be_decoded() {
    let expected = ResponseHeader { revision: 7, ..ResponseHeader::default() };
    let header = Some(expected);
    let moved = || pb::MoveLeaderResponse { header };
    let output = Preformatted { text: String::new(), response: moved(), has_hex_ids: false };
    let encoded = bytes(&output, Format::Protobuf, false);
    assert_eq!(pb::MoveLeaderResponse::decode(&*encoded), Ok(moved()));
    let alarms = vec![pb::AlarmMember { member_id: 16, alarm: pb::AlarmType::Nospace.into() }];
    let alarms = pb::AlarmResponse { header, alarms };
    let encoded = bytes(&AlarmList(alarms.clone()), Format::Protobuf, false);
    assert_eq!(pb::AlarmResponse::decode(&*encoded), Ok(alarms));
    let response =
        pb::LeaseTimeToLiveResponse { header, id: 7, ..pb::LeaseTimeToLiveResponse::default() };
    let encoded = bytes(&TimeToLive { response, keys: false }, Format::Protobuf, false);
    assert_eq!(ResponseHeader::decode(&*encoded), Ok(expected));
}

#[test]
fn responses_of_several_members_contain_the_endpoints() {
    let hash = pb::HashKvResponse { hash: 7, ..pb::HashKvResponse::default() };
    let json = text(&HashList(vec![("a:1".to_owned(), hash)]), Format::Json, false);
    assert!(json.starts_with("[{\"Endpoint\":\"a:1\",\"HashKV\":{"), "{json}");
    assert!(json.contains("\"hash\":7"), "{json}");
    let health = |error: &str| Health {
        endpoint: "a:1".to_owned(),
        took: "1ms".to_owned(),
        error: error.to_owned(),
    };
    let fields = text(&HealthList(vec![health(""), health("slow")]), Format::Fields, false);
    let lines = |is_healthy: bool, error: &str| {
        format!(
            "\"Endpoint\" : \"a:1\"\n\"Health\" : {is_healthy}\n\"Took\" : 1ms\n\"Error\" : {error}\n\n"
        )
    };
    assert_eq!(fields, lines(true, "") + &lines(false, "slow"));
}

#[test]
fn the_member_table_has_a_row_for_each_member() {
    let member = |id, name: &str| pb::Member {
        id,
        name: name.to_owned(),
        peer_urls: vec!["http://a:1".to_owned(), "http://a:2".to_owned()],
        is_learner: name.is_empty(),
        ..pb::Member::default()
    };
    let members = vec![member(16, "m"), member(17, "")];
    let list = MemberList(pb::MemberListResponse { members, ..pb::MemberListResponse::default() });
    let table = text(&list, Format::Table, false);
    // The table shows the ids 16 and 17 in hexadecimal. U+2502 is the vertical line between its cells.
    for row in [["10", "started", "m", "false"], ["11", "unstarted", "", "true"]] {
        let has_cells = |line: &str| {
            let cells: Vec<&str> = line.split('\u{2502}').map(str::trim).collect();
            let [_, id, status, name, peer_urls, _, is_learner, _] = cells[..] else {
                return false;
            };
            [id, status, name, is_learner] == row && peer_urls == "http://a:1,http://a:2"
        };
        assert!(table.lines().any(has_cells), "{row:?}: {table}");
    }
}

#[test]
fn a_confirmation_has_the_fields_of_its_header() {
    let header = Some(ResponseHeader { revision: 7, raft_term: 2, ..ResponseHeader::default() });
    let response = pb::AuthUserAddResponse { header };
    let confirmation = Confirmation { text: "User a created".to_owned(), response, header };
    let fields = "\"ClusterID\" : 0\n\"MemberID\" : 0\n\"Revision\" : 7\n\"RaftTerm\" : 2\n";
    assert_eq!(text(&confirmation, Format::Fields, false), fields);
}
