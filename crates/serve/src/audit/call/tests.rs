//! Tests of the line that each method adds to the audit log.
//!
//! The argument of `TestLog::open` is the text of the rules: `""` selects the default, and `"log"` logs every call.
//! Semicolons separate rules, and the first rule that matches decides: `log` selects a call, and `skip` omits it.
//!
//! Lines contain ids in hexadecimal, so the id 31 appears as `1f`.

use super::*;
use crate::audit::request::Class::{Change, Read, Sensitive};
use crate::audit::testing::TestLog;
use api::authpb::Permission;
use api::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGetRequest, AuthUserAddRequest,
    AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGetRequest,
    AuthUserGrantRoleRequest, AuthUserRevokeRoleRequest, AuthenticateRequest, LeaseGrantResponse,
    LeaseKeepAliveRequest, LeaseTimeToLiveRequest,
};

/// A call, with its expected class and the expected part of its line.
struct Row {
    method: Method,
    class: Class,
    request: Bytes,
    /// The text after `"request":`: the fields of the request, followed by effects such as the id of a new lease.
    fields: &'static str,
}

fn row(method: Method, class: Class, request: &impl Message, fields: &'static str) -> Row {
    Row { method, class, request: request.encode_to_vec().into(), fields }
}

fn rows() -> Vec<Row> {
    let mut rows = maintenance();
    rows.extend(users());
    rows.extend(reads());
    let without_fields = [
        (Method::Defragment, Change),
        (Method::AuthEnable, Change),
        (Method::AuthDisable, Change),
        (Method::Snapshot, Sensitive),
        (Method::LeaseLeases, Read),
        (Method::Status, Read),
        (Method::Hash, Read),
        (Method::HashKV, Read),
        (Method::MemberList, Read),
        (Method::AuthStatus, Read),
        (Method::UserList, Read),
        (Method::RoleList, Read),
        (Method::UsageActivity, Read),
        (Method::UsageStorage, Read),
        (Method::DoctorFacts, Read),
        (Method::DoctorSeries, Read),
        (Method::LimitsEffects, Read),
        (Method::RulesList, Read),
        (Method::ExaminationCollect, Read),
        (Method::PastTimes, Read),
        (Method::RulesConfirm, Read),
        (Method::UsageLeaseClients, Read),
        (Method::UsageLeases, Read),
    ];
    let hold = api::quoratepb::HoldRequest { key: "k".into(), value: "keys=1".into() };
    rows.push(row(Method::RulesHold, Change, &hold, r#"{"key":"k","limits":"keys=1"}"#));
    let raise = api::quoratepb::RaiseRequest { amount: 5, above: 7, ..<_>::default() };
    rows.push(row(Method::RevisionsRaise, Change, &raise, r#"{"amount":5,"above":7}"#));
    rows.extend(without_fields.map(|(method, class)| row(method, class, &(), "{}")));
    rows
}

/// Returns the calls for leases, members and maintenance.
fn maintenance() -> Vec<Row> {
    let compaction = CompactionRequest { revision: 5, physical: true };
    let alarm = AlarmRequest {
        action: AlarmAction::Activate.into(),
        member_id: 31,
        alarm: AlarmType::Nospace.into(),
    };
    let unknown_alarm = AlarmRequest { alarm: 9, ..AlarmRequest::default() };
    let downgrade =
        |action: DowngradeAction| DowngradeRequest { action: action.into(), version: "3.6".into() };
    let peer_urls = vec!["http://a:1".to_owned(), "http://b:2".to_owned()];
    let member = MemberAddRequest { peer_urls: peer_urls.clone(), is_learner: true };
    let update = MemberUpdateRequest { id: 31, peer_urls };
    vec![
        row(Method::LeaseKeepAlive, Read, &LeaseKeepAliveRequest { id: 31 }, r#"{"lease":"1f"}"#),
        row(
            Method::LeaseTimeToLive,
            Read,
            &LeaseTimeToLiveRequest { id: 31, keys: true },
            r#"{"lease":"1f"}"#,
        ),
        row(Method::Compact, Change, &compaction, r#"{"revision":5}"#),
        row(
            Method::LeaseGrant,
            Change,
            &LeaseGrantRequest { id: 0, ttl: 60 },
            r#"{"ttl":60},"lease":"1f""#,
        ),
        row(Method::LeaseRevoke, Change, &LeaseRevokeRequest { id: 31 }, r#"{"lease":"1f"}"#),
        row(
            Method::Alarm,
            Change,
            &alarm,
            r#"{"action":"ACTIVATE","alarm":"NOSPACE","member":"1f"}"#,
        ),
        row(
            Method::Alarm,
            Read,
            &unknown_alarm,
            r#"{"action":"GET","alarm":"UNKNOWN","member":"0"}"#,
        ),
        row(
            Method::Downgrade,
            Change,
            &downgrade(DowngradeAction::Enable),
            r#"{"action":"ENABLE","version":"3.6"}"#,
        ),
        row(
            Method::Downgrade,
            Read,
            &downgrade(DowngradeAction::Validate),
            r#"{"action":"VALIDATE","version":"3.6"}"#,
        ),
        row(Method::MoveLeader, Change, &MoveLeaderRequest { target_id: 31 }, r#"{"member":"1f"}"#),
        row(
            Method::MemberAdd,
            Change,
            &member,
            r#"{"peer_urls":["http://a:1","http://b:2"],"learner":true}"#,
        ),
        row(
            Method::MemberUpdate,
            Change,
            &update,
            r#"{"member":"1f","peer_urls":["http://a:1","http://b:2"]}"#,
        ),
        row(Method::MemberRemove, Change, &MemberRemoveRequest { id: 31 }, r#"{"member":"1f"}"#),
        row(Method::MemberPromote, Change, &MemberPromoteRequest { id: 31 }, r#"{"member":"1f"}"#),
    ]
}

/// Returns the calls for users and roles. No line contains the password.
fn users() -> Vec<Row> {
    let (user, password, role) = (|| "ann".to_owned(), || "hidden".to_owned(), || "r".to_owned());
    let login = AuthenticateRequest { name: user(), password: password() };
    let add = AuthUserAddRequest { name: user(), password: password(), ..<_>::default() };
    let change =
        AuthUserChangePasswordRequest { name: user(), password: password(), ..<_>::default() };
    let grant_role = AuthUserGrantRoleRequest { user: user(), role: role() };
    let revoke_role = AuthUserRevokeRoleRequest { name: user(), role: role() };
    let perm_type = Type::Readwrite.into();
    let perm = Some(Permission { perm_type, key: "/a/".into(), range_end: "/a0".into() });
    let grant = AuthRoleGrantPermissionRequest { name: role(), perm };
    let unknown = Some(Permission { perm_type: 9, ..Permission::default() });
    let unknown = AuthRoleGrantPermissionRequest { name: role(), perm: unknown };
    let (key, range_end) = ("/a".into(), Bytes::new());
    let revoke = AuthRoleRevokePermissionRequest { role: role(), key, range_end };
    let (only_user, only_role) = (r#"{"user":"ann"}"#, r#"{"role":"r"}"#);
    let user_and_role = r#"{"user":"ann","role":"r"}"#;
    vec![
        row(Method::Authenticate, Sensitive, &login, "{}"),
        row(Method::UserAdd, Change, &add, only_user),
        row(Method::UserChangePassword, Change, &change, only_user),
        row(Method::UserGet, Read, &AuthUserGetRequest { name: user() }, only_user),
        row(Method::UserDelete, Change, &AuthUserDeleteRequest { name: user() }, only_user),
        row(Method::UserGrantRole, Change, &grant_role, user_and_role),
        row(Method::UserRevokeRole, Change, &revoke_role, user_and_role),
        row(Method::RoleAdd, Change, &AuthRoleAddRequest { name: role() }, only_role),
        row(Method::RoleGet, Read, &AuthRoleGetRequest { role: role() }, only_role),
        row(Method::RoleDelete, Change, &AuthRoleDeleteRequest { role: role() }, only_role),
        row(
            Method::RoleGrantPermission,
            Change,
            &grant,
            r#"{"role":"r","permission":"READWRITE","key":"/a/","range_end":"/a0"}"#,
        ),
        row(
            Method::RoleGrantPermission,
            Change,
            &unknown,
            r#"{"role":"r","permission":"UNKNOWN","key":"","range_end":""}"#,
        ),
        row(
            Method::RoleRevokePermission,
            Change,
            &revoke,
            r#"{"role":"r","key":"/a","range_end":""}"#,
        ),
    ]
}

/// Returns the calls that read keys.
fn reads() -> Vec<Row> {
    let (key, range_end) = (|| Bytes::from_static(b"a"), || Bytes::from_static(b"b"));
    let range = RangeRequest { key: key(), range_end: range_end(), ..RangeRequest::default() };
    let search = SearchRequest { prefix: "/a/".into(), ..SearchRequest::default() };
    let history = HistoryRequest { key: key(), ..HistoryRequest::default() };
    let undo = UndoRequest { key: key(), range_end: range_end(), ..UndoRequest::default() };
    let a_to_b = r#"{"key":"a","range_end":"b"}"#;
    vec![
        row(Method::RangeStream, Read, &range, a_to_b),
        // The empty prefix stands for all keys, so the range has no end (`\0`).
        row(
            Method::ExploreList,
            Read,
            &ListRequest::default(),
            r#"{"key":"","range_end":"\u0000"}"#,
        ),
        row(Method::ExploreSearch, Read, &search, r#"{"key":"/a/","range_end":"/a0"}"#),
        row(Method::ExploreHistory, Read, &history, r#"{"key":"a","range_end":""}"#),
        // An undo changes keys, but this line covers only its read. Its transactions have their own lines, as changes.
        row(Method::PastRestore, Read, &undo, a_to_b),
        row(Method::ExploreUndo, Read, &undo, a_to_b),
    ]
}

/// Starts the audit record of a call. Its line is added when the result is passed to `completed`, or when the record is
/// dropped, which counts as a cancellation.
///
/// The second argument of `completed` encodes the response. The responses of these tests are already encoded, so the
/// tests pass `Vec::clone`.
fn start(log: &TestLog, method: Method, request: &Bytes) -> PendingCall {
    let call = log.caller().audit_requester().expect("a log").call(method, request);
    call.expect("the file can be written").expect("the method has a line")
}

#[test]
fn each_method_has_its_fields_and_is_logged_according_to_its_class() {
    let rows = rows();
    for method in Method::all() {
        let has_row = rows.iter().any(|row| row.method == method);
        assert_eq!(class(method, b"").is_some(), has_row, "{method:?}");
    }
    // One response serves for all methods: the log reads only its revision and, for `LeaseGrant`, the lease id.
    let header = Some(ResponseHeader { revision: 9, ..ResponseHeader::default() });
    let response = LeaseGrantResponse { header, id: 31, ..LeaseGrantResponse::default() };
    let response = Ok(response.encode_to_vec());
    let (default, all) = (TestLog::open(""), TestLog::open("log"));
    for row in &rows {
        for log in [&default, &all] {
            start(log, row.method, &row.request).completed(&response, Vec::clone);
        }
    }
    let line = |row: &Row| {
        let (name, fields) = (row.method.short_name(), row.fields);
        format!("\"{name}\",\"request\":{fields},\"revision\":9,\"result\":\"ok\"}}")
    };
    assert_eq!(all.lines(), rows.iter().map(line).collect::<Vec<_>>());
    let logged_by_default = rows.iter().filter(|row| row.class != Read).map(line);
    assert_eq!(default.lines(), logged_by_default.collect::<Vec<_>>());
    // The line of a login has the user name from the request. `TestLog` supplies the address and the certificate.
    let login =
        r#""user":"ann","client":"127.0.0.1:7","certificate":"gateway","method":"Authenticate""#;
    assert!(default.text().contains(login), "{}", default.text());
}

#[test]
fn rejected_and_cancelled_calls_have_their_errors() {
    let (log, empty) = (TestLog::open(""), Bytes::new());
    for (method, error) in [
        (Method::MemberList, api::Error::PermissionDenied),
        (Method::MemberList, api::Error::Timeout),
        (Method::Defragment, api::Error::PermissionDenied),
        (Method::Defragment, api::Error::Timeout),
    ] {
        start(&log, method, &empty).completed(&Err(error.into()), Vec::clone);
    }
    drop(start(&log, Method::AuthEnable, &empty));
    // The `MemberList` that timed out has no line: by default, a read is logged only if it is denied.
    let expected = [
        ("MemberList", "rejected", "etcdserver: permission denied"),
        ("Defragment", "rejected", "etcdserver: permission denied"),
        ("Defragment", "unknown", "etcdserver: request timed out"),
        ("AuthEnable", "unknown", "the client did not wait for the result"),
    ];
    let expected = expected.map(|(name, result, error)| {
        format!("\"{name}\",\"request\":{{}},\"result\":\"{result}\",\"error\":\"{error}\"}}")
    });
    assert_eq!(log.lines(), expected);
}

/// A cancelled revocation can still delete keys, and the audit log does not know which keys. So it is logged if the
/// rules select any key. A revocation that was rejected deletes nothing, and is not logged under these rules.
#[test]
fn a_revocation_with_an_unknown_result_is_logged_if_the_rules_select_any_key() {
    let request: Bytes = LeaseRevokeRequest { id: 31 }.encode_to_vec().into();
    // The first rules select only the keys with the prefix `/s/`. The second rules select nothing.
    for (rules, line_count) in [("log prefix=/s/; skip", 1), ("skip", 0)] {
        let log = TestLog::open(rules);
        drop(start(&log, Method::LeaseRevoke, &request));
        let rejected = Err(api::Error::LeaseNotFound.into());
        start(&log, Method::LeaseRevoke, &request).completed(&rejected, Vec::clone);
        assert_eq!(log.lines().len(), line_count, "{rules}");
    }
}

#[test]
fn passwords_in_urls_are_hidden() {
    let log = TestLog::open("");
    let peer_urls = vec!["http://ann:secret@a:1".to_owned(), "ann:secret@b:2".to_owned()];
    let error = Err(Status::new(Code::Unknown, format!("cannot reach {}", peer_urls[0])));
    let add = MemberAddRequest { peer_urls: peer_urls.clone(), is_learner: false };
    let update = MemberUpdateRequest { id: 1, peer_urls };
    for (method, request) in
        [(Method::MemberAdd, add.encode_to_vec()), (Method::MemberUpdate, update.encode_to_vec())]
    {
        start(&log, method, &request.into()).completed(&error, Vec::clone);
    }
    let text = log.text();
    assert_eq!((text.matches("@a:1").count(), text.contains("secret")), (4, false), "{text}");
}
