//! Compares the JSON gateway with the gateway of the real etcd: each route with valid and invalid requests, and typical
//! sequences. Both servers have the same ids, and receive the same requests.

use process::{Options, Program, Server, TIMEOUT, subject};
use std::io::{BufRead as _, BufReader};

/// The status, content type, and text of a response.
type Response = (u16, String, String);

fn agent() -> ureq::Agent {
    let config = ureq::Agent::config_builder().http_status_as_error(false);
    config.timeout_global(Some(TIMEOUT)).build().into()
}

/// Sends a request, and returns the normalized response, or an empty one without a response.
fn post(server: &Server, path: &str, body: &str, token: &str) -> Response {
    let mut request = agent().post(format!("http://{}{path}", server.client_address()));
    if !token.is_empty() {
        request = request.header("Authorization", token);
    }
    // Streams respond only after a valid request, and end with the timeout.
    let Ok(mut response) = request.send(body) else { return (0, String::new(), String::new()) };
    let kind = response.headers().get("content-type").and_then(|kind| kind.to_str().ok());
    let kind = kind.unwrap_or_default().to_owned();
    let text = response.body_mut().read_to_string().expect("the text is UTF-8");
    (response.status().as_u16(), kind, normalize(&text))
}

/// Replaces values that differ between two runs, and Go's random spaces in errors.
fn normalize(text: &str) -> String {
    let text = text.replace('\u{a0}', " ");
    let Ok(mut value) = serde_json::from_str::<serde_json::Value>(&text) else { return text };
    let member_id = value["header"]["member_id"].clone();
    replace_varying(&mut value, &member_id);
    value.to_string()
}

fn replace_varying(value: &mut serde_json::Value, member_id: &serde_json::Value) {
    const VARYING_FIELDS: [&str; 12] = [
        "raft_term",
        "raftTerm",
        "raftIndex",
        "raftAppliedIndex",
        "dbSize",
        "dbSizeInUse",
        "token",
        "hash",
        "blob",
        "remaining_bytes",
        "clientURLs",
        "lease",
    ];
    match value {
        serde_json::Value::Object(members) => {
            let seconds = |name| members.get(name)?.as_str()?.parse::<i64>().ok();
            // The remaining time of a lease.
            if let (Some(ttl), Some(granted)) = (seconds("TTL"), seconds("grantedTTL"))
                && (0..=granted).contains(&ttl)
            {
                members.insert("TTL".to_owned(), "some".into());
            }
            for (name, value) in members {
                if name == "leases"
                    && let Some(leases) = value.as_array_mut()
                {
                    // The order of leases is not defined.
                    leases.sort_by_key(|lease| lease["ID"].as_str().map(str::len));
                }
                let text = value.as_str().unwrap_or_default();
                // Servers assign the ids of leases. The keys of locks contain these ids: they start with `l/` and a
                // digit or a letter, in Base64 with `bC8` or `bC9`.
                let is_assigned = (name == "ID" && text.len() > 15 && value != member_id)
                    || (name == "key" && (text.starts_with("bC8") || text.starts_with("bC9")));
                if is_assigned || VARYING_FIELDS.contains(&&**name) {
                    *value = "some".into();
                }
                replace_varying(value, member_id);
            }
        }
        serde_json::Value::Array(values) => {
            values.iter_mut().for_each(|value| replace_varying(value, member_id))
        }
        _ => {}
    }
}

fn revoke_all_leases(server: &Server) {
    let url = format!("http://{}/v3/lease/leases", server.client_address());
    let mut response = agent().post(url).send("{}").expect("the server responds");
    let list: serde_json::Value = response.body_mut().read_json().expect("the response is JSON");
    for lease in list["leases"].as_array().into_iter().flatten() {
        let (status, _, text) = post(server, "/v3/lease/revoke", &lease.to_string(), "");
        // The lease may just have expired.
        assert!([200, 404].contains(&status), "{status}: {text}");
    }
}

/// Invalid requests, which are sent to every route.
const INVALID_BODIES: [&str; 7] =
    ["{", "[]", "x", "{\"key\":7}", "{\"name\":7}", "{\"ID\":\"x\"}", "{\"ID\":1.5,}"];

/// Typical requests, in this order.
const LINES: &str = r#"
kv/put {"key":"Zm9v","value":"YmFy"}
kv/put {"key":"Zm9v","value":"YmFy","prevKv":true}
kv/put {"key":"Zm9v","value":"YmFy","prev_kv":true,"lease":"77"}
kv/put {"value":"YmFy"}
kv/put {"key":"*"}
kv/range {"key":"Zm9v"}
kv/range {"key":"AA==","range_end":"AA==","limit":1,"sort_order":"DESCEND","sortTarget":"MOD"}
kv/range {"key":"AA==","range_end":"AA==","sort_order":"SIDEWAYS"}
kv/range {"key":"Zm9v","revision":"99"}
kv/range {"key":"Zm9v","count_only":true}
kv/range {"key":"Zm9v","key":"Zm9v"}
kv/range {"key":null,"unknown":[{"a":1}]}
kv/range {"key":"Zm9v"} {"key":"trailing"}
kv/txn {"compare":[{"result":"EQUAL","target":"CREATE","key":"Zm9v","create_revision":"2"}],"success":[{"requestRange":{"key":"Zm9v"}},{"request_put":{"key":"YQ==","value":"Yg=="}}]}
kv/txn {"compare":[{"target":"VALUE","key":"Zm9v","value":"eA=="}],"failure":[{"request_delete_range":{"key":"YQ==","prev_kv":true}}]}
kv/txn {"success":[{"request_put":{"key":"YQ=="}},{"request_put":{"key":"YQ=="}}]}
kv/txn {"compare":[{"version":"1","lease":"2"}]}
kv/deleterange {"key":"YQ=="}
kv/compaction {"revision":"3"}
kv/compaction {"revision":"2"}
kv/range {"key":"Zm9v","revision":"2"}
lease/grant {"TTL":"100","ID":"7"}
lease/grant {"TTL":"100","ID":"7"}
lease/grant {"TTL":"100"}
lease/timetolive {"ID":"7","keys":true}
kv/lease/timetolive {"ID":"8"}
lease/leases {}
kv/lease/leases {}
lease/keepalive {"ID":"7"}
lease/keepalive {"ID":"8"}
lease/revoke {"ID":7}
lease/revoke {"ID":"7"}
cluster/member/list {}
cluster/member/add {"peerURLs":["x"]}
cluster/member/add {}
cluster/member/remove {"ID":"1"}
cluster/member/promote {"ID":"1"}
maintenance/status {}
maintenance/alarm {}
maintenance/alarm {"action":"ACTIVATE","alarm":"NOSPACE"}
maintenance/alarm {"action":"DEACTIVATE","alarm":"NOSPACE"}
maintenance/hash {}
maintenance/hashkv {}
maintenance/hashkv {"revision":"99"}
maintenance/defragment {}
maintenance/transfer-leadership {"targetID":"1"}
maintenance/downgrade {"action":"VALIDATE","version":"3.6"}
maintenance/downgrade {"action":"VALIDATE","version":"x"}
lock/lock {"name":"bA=="}
lock/unlock {"key":"bA=="}
election/leader {"name":"bA=="}
election/leader {}
election/proclaim {}
election/resign {}
auth/status {}
auth/user/add {"name":"root","password":"pw"}
auth/user/add {"name":"root","password":"pw"}
auth/user/add {}
auth/role/add {"name":"root"}
auth/user/grant {"user":"root","role":"root"}
auth/role/add {"name":"r"}
auth/role/grant {"name":"r","perm":{"permType":"READWRITE","key":"YQ==","range_end":"Yg=="}}
auth/role/get {"role":"r"}
auth/role/list {}
auth/role/revoke {"role":"r","key":"YQ==","range_end":"Yg=="}
auth/user/list {}
auth/user/get {"name":"root"}
auth/user/changepw {"name":"root","password":"pw2"}
auth/user/revoke {"name":"root","role":"r"}
auth/user/delete {"name":"nobody"}
auth/role/delete {"role":"r"}
auth/enable {}
kv/range {"key":"Zm9v"}
auth/authenticate {"name":"root","password":"wrong"}
auth/authenticate {"name":"root","password":"pw2"}
nothing {}
kv {}
"#;

/// Removes the field `error` if it repeats `message`, because only releases before 3.6 have it.
fn without_repeated_error(text: &str) -> String {
    let Ok(serde_json::Value::Object(mut fields)) = serde_json::from_str(text) else {
        return text.to_owned();
    };
    if fields.get("error") == fields.get("message") {
        fields.remove("error");
    }
    serde_json::Value::Object(fields).to_string()
}

/// Requests whose responses differ, with the reasons.
const DIFFERENT: &[(&str, &str)] = &[(
    r#"kv/range {"key":"AA==","range_end":"AA==","sort_order":"SIDEWAYS"}"#,
    "etcd ignores an unknown name of a value, so a misspelled comparison can succeed; 3.5 rejects it too",
)];

#[test]
fn responses_equal_etcds() {
    let Some(etcd) = Program::current_etcd() else { return };
    compare_responses(etcd, |line, responses| {
        let [quorate, etcd] = responses
            .clone()
            .map(|(status, kind, text)| (status, kind, without_repeated_error(&text)));
        (quorate == etcd) != DIFFERENT.iter().any(|(listed, _)| *listed == line)
    });
}

/// Requests whose responses differ from those of etcd 3.4 and 3.5: the newest such release, the start of the request, and
/// the change. `docs/migrating.md` lists the changes that clients can depend on.
const CHANGED: &[(&str, &str, &str)] = &[
    ("3.4", "auth/role/grant {\"key", "the permission is checked before the role"),
    ("3.4", "auth/role/grant {\"ID", "the permission is checked before the role"),
    ("3.4", "auth/status", "the path is new"),
    ("3.4", "maintenance/alarm", "the response has a header"),
    ("3.4", "maintenance/downgrade", "the path is new"),
    (
        "3.5",
        r#"maintenance/downgrade {"action":"VALIDATE","version":"3.6"}"#,
        "the target is valid",
    ),
    ("3.5", "maintenance/hashkv", "the path is new"),
    ("3.5", "maintenance/status", "another version, and further fields"),
    ("3.5", r#"kv/range {"key":"Zm9v","key":"Zm9v"}"#, "a repeated field is rejected"),
    ("3.5", r#"kv/txn {"compare":[{"version":"1","lease":"2"}]}"#, "a oneof has only one field"),
    ("3.5", "kv ", "the error for an unknown path is JSON"),
    ("3.5", "nothing", "the error for an unknown path is JSON"),
    ("3.5", "GET", "the status is 501 instead of 405"),
];

#[test]
fn responses_differ_from_older_releases_only_as_listed() {
    for (release, version) in [("3.4", "3.4.23"), ("3.5", "3.5.1")] {
        let Some(etcd) = Program::etcd(version) else { continue };
        compare_responses(etcd, |line, [quorate, etcd]| {
            // The status for a failed precondition in etcd 3.4.
            let status = if etcd.0 == 412 { 400 } else { etcd.0 };
            // The texts of the errors for invalid JSON are those of another library.
            let are_invalid = [etcd, quorate].iter().all(|(_, _, text)| {
                text.starts_with(r#"{"code":3,"error":"#) && !text.contains("etcdserver: ")
            });
            let is_equal =
                status == quorate.0 && etcd.1 == quorate.1 && (etcd.2 == quorate.2 || are_invalid);
            is_equal
                || CHANGED
                    .iter()
                    .any(|(newest, start, _)| release <= *newest && line.starts_with(start))
        });
    }
}

/// Sends all requests to the server under test and to `etcd`. `is_accepted` receives each request with their responses.
fn compare_responses(etcd: Program, is_accepted: impl Fn(&str, &[Response; 2]) -> bool) {
    let name = etcd.name.clone();
    let options = || Options::without_sync().flag("--bcrypt-cost=4");
    let mut servers = [subject(), etcd].map(|program| Server::prepare(&program, options()));
    let url = servers[0].peer_url();
    for server in &mut servers {
        server.set_advertised_peer_url(url.clone());
        server.restart();
    }
    let mut differences = Vec::new();
    let mut compare = |line: &str, responses: [Response; 2]| {
        if !is_accepted(line, &responses) {
            let [quorate, etcd] = responses;
            differences.push(format!("{line}\nquorate: {quorate:?}\n{name}: {etcd:?}"));
        }
    };
    let paths: std::collections::BTreeSet<&str> =
        LINES.lines().filter_map(|line| Some(line.split_once(' ')?.0)).collect();
    for path in paths {
        for body in INVALID_BODIES {
            // Streams wait for a valid request, and a lock waits for the previous one.
            if !["lease/keepalive", "lock/lock"].contains(&path) {
                let line = format!("{path} {body}");
                let path = format!("/v3/{path}");
                compare(&line, servers.each_ref().map(|server| post(server, &path, body, "")));
            }
        }
    }
    // Unknown fields are ignored, so some of these bodies have created leases with the minimum TTL. They would expire
    // during the next requests, at different times in the two servers.
    servers.iter().for_each(revoke_all_leases);
    for line in LINES.lines().filter(|line| !line.is_empty()) {
        let (path, body) = line.split_once(' ').expect("the line has a path and a body");
        let path = format!("/v3/{path}");
        compare(line, servers.each_ref().map(|server| post(server, &path, body, "")));
    }
    // With a token, and with the path of earlier versions.
    let with_token = servers.each_ref().map(|server| {
        let login = "{\"name\":\"root\",\"password\":\"pw2\"}";
        let mut response = agent()
            .post(format!("http://{}/v3/auth/authenticate", server.client_address()))
            .send(login)
            .expect("the server responds");
        let response: serde_json::Value =
            response.body_mut().read_json().expect("the response is JSON");
        let token = response["token"].as_str().expect("the response has a token");
        post(server, "/v3beta/kv/range", "{\"key\":\"Zm9v\"}", token)
    });
    assert_eq!(with_token[0].0, 200);
    compare("with a token", with_token);
    let get = servers.each_ref().map(|server| {
        let url = format!("http://{}/v3/kv/range", server.client_address());
        let mut response = agent().get(url).call().expect("the server responds");
        let text = response.body_mut().read_to_string().expect("the text is UTF-8");
        (response.status().as_u16(), String::new(), normalize(&text))
    });
    compare("GET", get);
    assert!(differences.is_empty(), "{} differ:\n{}", differences.len(), differences.join("\n"));
}

/// A request: its path, headers and body.
type Request = (&'static str, &'static [(&'static str, &'static str)], &'static str);

/// Requests with headers that the gateway interprets or rejects.
const WITH_HEADERS: &[Request] = &[
    ("lock/lock", &[("Grpc-Timeout", "200m")], "{\"name\":\"bA==\"}"),
    ("watch", &[("Grpc-Timeout", "2S")], "{\"create_request\":{\"key\":\"YQ==\"}}"),
    ("kv/range", &[("Grpc-Timeout", "5S")], "{\"key\":\"YQ==\"}"),
    ("kv/range", &[("Grpc-Timeout", "0S")], "{\"key\":\"YQ==\"}"),
    ("kv/range", &[("Grpc-Timeout", "-1S")], "{\"key\":\"YQ==\"}"),
    ("kv/range", &[("Grpc-Timeout", "5")], "{\"key\":\"YQ==\"}"),
    ("kv/range", &[("Grpc-Timeout", "5s")], "{\"key\":\"YQ==\"}"),
    ("watch", &[("Grpc-Timeout", "soon")], "{\"create_request\":{\"key\":\"YQ==\"}}"),
    // These headers are reserved for the gateway's own call to the member, so clients cannot set them.
    ("kv/range", &[("Grpc-Metadata-Grpc-Encoding", "gzip")], "{\"key\":\"YQ==\"}"),
    ("kv/range", &[("Grpc-Metadata-Grpc-Timeout", "1n")], "{\"key\":\"YQ==\"}"),
    ("kv/range", &[("Grpc-Metadata-Te", "x")], "{\"key\":\"YQ==\"}"),
    ("kv/range", &[("Grpc-Metadata-HasLeader", "true")], "{\"key\":\"YQ==\"}"),
    ("kv/range", &[("Content-Type", "text/xml"), ("Accept", "text/xml")], "{\"key\":\"YQ==\"}"),
    ("kv/%72ange", &[], "{\"key\":\"YQ==\"}"),
    ("kv/put", &[], "{}"),
];

#[test]
fn headers_have_the_same_effect_as_in_etcd() {
    let Some(etcd) = Program::current_etcd() else { return };
    let servers = [subject(), etcd].map(|program| Server::start(&program, Options::without_sync()));
    for server in &servers {
        assert_eq!(
            post(server, "/v3/lock/lock", "{\"name\":\"bA==\"}", "").0,
            200,
            "the lock is free"
        );
    }
    let names = ["content-type", "grpc-metadata-content-type", "www-authenticate"];
    for (path, headers, body) in WITH_HEADERS {
        let [quorate, reference] = servers.each_ref().map(|server| {
            let mut request = agent().post(format!("http://{}/v3/{path}", server.client_address()));
            for (name, value) in *headers {
                request = request.header(*name, *value);
            }
            let mut response = request.send(*body).expect("the server responds in time");
            let headers = names.map(|name| response.headers().get(name).cloned());
            let text = response.body_mut().read_to_string().expect("the text is UTF-8");
            // etcd returns either text, depending on which event its client notices first.
            let reset = "stream terminated by RST_STREAM with error code: CANCEL";
            let text = text.replace(reset, "context deadline exceeded");
            let lines: Vec<String> = text.lines().map(without_header).collect();
            (response.status(), headers, lines)
        });
        assert_eq!(quorate, reference, "{path} {headers:?} {body}");
    }
}

/// Returns a line of JSON without the ids, the revision and the term in its header.
fn without_header(line: &str) -> String {
    let mut value: serde_json::Value = serde_json::from_str(line).expect("each line is JSON");
    for path in ["/header", "/result/header"] {
        if let Some(header) = value.pointer_mut(path) {
            *header = "some".into();
        }
    }
    without_repeated_error(&value.to_string())
}

#[test]
fn errors_have_the_fields_and_codes_that_clients_of_all_releases_read() {
    if !process::require_quorate() {
        return;
    }
    let voter = Server::start(&subject(), Options::without_sync());
    let existing_cluster = format!("{}={}", voter.name(), voter.peer_url());
    let options = Options { name: "learner".into(), existing_cluster, ..Options::without_sync() };
    let mut learner = Server::prepare(&subject(), options);
    let add = format!(r#"{{"peerURLs":["{}"],"isLearner":true}}"#, learner.peer_url());
    assert_eq!(post(&voter, "/v3/cluster/member/add", &add, "").0, 200);
    learner.restart();
    let unary = |code, text| format!(r#"{{"code":{code},"message":"{text}","error":"{text}"}}"#);
    let rejected = "etcdserver: rpc not supported for learner";
    let stream = format!("{{\"error\":{{\"code\":14,\"message\":\"{rejected}\"}}}}\n");
    for (server, path, status, expected) in [
        (&voter, "auth/authenticate", 400, unary(9, "etcdserver: authentication is not enabled")),
        (&learner, "cluster/member/list", 503, unary(14, rejected)),
        (&learner, "lease/keepalive", 503, stream.clone()),
        (&learner, "watch", 503, stream),
    ] {
        let url = format!("http://{}/v3/{path}", server.client_address());
        let mut response = agent().post(url).send("{}").expect("the server responds");
        let text = response.body_mut().read_to_string().expect("the text is UTF-8");
        assert_eq!((response.status().as_u16(), text), (status, expected), "{path}");
    }
    // An old Patroni leaves a learner only after an error of the connection.
    let read = r#"{"key":"YQ==","serializable":true}"#;
    for (server, release, path, expected) in [
        (&learner, "3.0.2", "lease/keepalive", None),
        (&learner, "4.1.0", "kv/put", None),
        (&learner, "4.1.0", "kv/range", Some(200)),
        (&learner, "4.1.1", "lease/keepalive", Some(503)),
        (&voter, "3.0.2", "kv/put", Some(200)),
    ] {
        let request = agent().post(format!("http://{}/v3/{path}", server.client_address()));
        let request =
            request.header("User-Agent", format!("Patroni/{release} Python/3.11.2 Linux"));
        let status = request.send(read).and_then(|mut response| {
            response.body_mut().read_to_string()?;
            Ok(response.status().as_u16())
        });
        assert_eq!(status.ok(), expected, "{release} {path}");
    }
}

#[test]
fn a_watch_returns_a_line_for_each_change() {
    let server = Server::start(&subject(), Options::without_sync());
    let url = format!("http://{}/v3/watch", server.client_address());
    let create = "{\"create_request\":{\"key\":\"YQ==\"}}";
    let response = agent().post(url).send(create).expect("the server responds");
    let mut lines = BufReader::new(response.into_body().into_reader()).lines();
    let mut next = || lines.next().expect("the response continues").expect("the line is readable");
    assert!(next().contains("\"created\":true"));
    for value in ["MQ==", "Mg=="] {
        let put = format!("{{\"key\":\"YQ==\",\"value\":\"{value}\"}}");
        assert_eq!(post(&server, "/v3/kv/put", &put, "").0, 200);
        assert!(next().contains(&format!("\"value\":\"{value}\"")));
    }
}

#[test]
fn a_browser_watches_over_a_web_socket() {
    use tokio_tungstenite::tungstenite::{Message, client};
    let server = Server::start(&subject(), Options::without_sync());
    let address = server.client_address();
    let stream = std::net::TcpStream::connect(address).expect("the server listens");
    let (mut socket, _) =
        client(format!("ws://{address}/v3/watch"), stream).expect("the server accepts WebSockets");
    let create = "{\"create_request\":{\"key\":\"YQ==\"}}";
    socket.send(Message::text(create)).expect("the message is sent");
    let mut expect_message = |expected: &str| {
        let text =
            socket.read().expect("a message arrives").into_text().expect("the text is UTF-8");
        assert!(text.contains(expected) && !text.ends_with('\n'), "{text}");
    };
    expect_message("\"created\":true");
    assert_eq!(post(&server, "/v3/kv/put", "{\"key\":\"YQ==\",\"value\":\"MQ==\"}", "").0, 200);
    expect_message("\"value\":\"MQ==\"");
    socket.send(Message::text("{\"cancel_request\":{}}")).expect("the message is sent");
    let text = socket.read().expect("a message arrives").into_text().expect("the text is UTF-8");
    assert!(text.contains("\"canceled\":true"), "{text}");
}

#[test]
fn deep_nesting_is_rejected() {
    let server = Server::start(&subject(), Options::without_sync());
    let deep = |levels: usize| {
        let (open, close) = ("{\"success\":[{\"request_txn\":", "}]}");
        format!("{}{{}}{}", open.repeat(levels), close.repeat(levels))
    };
    assert_eq!(post(&server, "/v3/kv/txn", &deep(2), "").0, 200);
    let (status, _, text) = post(&server, "/v3/kv/txn", &deep(9000), "");
    assert!(status == 400 && text.contains("exceeded max"), "{status}: {text}");
    assert_eq!(
        post(&server, "/v3/kv/range", "{\"key\":\"YQ==\"}", "").0,
        200,
        "the server still responds"
    );
}
