//! JSON clients, the gRPC proxy and `quoratectl console` at a prepared cluster.

use super::hosts::Hosts;

const CURL: &str = "curl -sm 20 --cacert app/ca.crt --cert app/app.crt --key app/app.key";

/// A put of `/app/x`.
const PUT: &str = r#"{"key":"L2FwcC94"}"#;

fn with_client() -> Hosts {
    let hosts = Hosts::first_day(&[1]);
    hosts.site.run(
        "quorateutl cluster-key client cluster/admin/cluster.pem app --out app
         quoratectl user add app:word; quoratectl user add guest:word; quoratectl role add app
         quoratectl role grant-permission app readwrite /app/ --prefix; quoratectl user grant-role app app",
    );
    hosts
}

#[test]
fn a_certificate_names_the_user_of_json_requests_that_are_its_holders_own() {
    let mut hosts = with_client();
    // Without this, the member rejects other origins before it looks at the certificate.
    hosts.site.run("echo \"cors: '*'\" >>$NET.1/quorate.yml");
    hosts.restart(1);
    let site = &hosts.site;
    site.wait_for("quoratectl user list", "guest");
    let token = |user| {
        site.run(&format!(r#"{CURL} https://$NET.1:2379/v3/auth/authenticate -d '{{"name":"{user}","password":"word"}}' | sed 's/.*"token":"\([^"]*\).*/\1/'"#))
    };
    let post = |fields: &str| {
        site.run(&format!(
            "{CURL} https://$NET.1:2379/v3/kv/put -d '{PUT}' -H @<(printf \"{fields}\")"
        ))
    };
    let web_socket = |fields: &str| {
        let upgrade = r"Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==";
        site.run(&format!(
            r#": >response; printf "GET /v3/kv/put HTTP/1.1\r\nHost: $NET.1:2379\r\n{upgrade}\r\n{fields}\r\n\r\n\x81\x{:x}\0\0\0\0%s" '{PUT}' |
               timeout 20 openssl s_client -quiet -connect $NET.1:2379 -cert app/app.crt -key app/app.key 2>/dev/null >response &
               until grep -aq 'another Origin\|}}' response || ! kill -0 $!; do sleep 0.05; done; kill $! || true; cat response"#,
            0x80 + PUT.len()
        ))
    };
    let with_token = |token: String| format!(r"Authorization: {token}\r\nCookie: token={token}");
    for (fields, expected) in [
        ("Accept: */*", "revision"),
        ("Origin: https://$NET.1:2379", "revision"),
        ("Origin: https://other.test", "another Origin"),
        ("Origin: https://$NET.1:8443", "another Origin"),
        ("Origin: null", "another Origin"),
        ("Sec-Fetch-Site: cross-site", "another Origin"),
        (&format!(r"Origin: https://other.test\r\n{}", with_token(token("app"))), "revision"),
        (&with_token(token("guest")), "permission denied"),
        (&with_token("wrong".to_owned()), "invalid auth token"),
        ("Authorization: wrong", "etcdserver: "),
        ("Grpcgateway-Accept: x", "user name is empty"),
        ("Grpc-Metadata-Grpcgateway-Accept: x", "user name is empty"),
        ("X-Forwarded-For: 10.0.0.1", "user name is empty"),
    ] {
        for response in [post(fields), web_socket(fields)] {
            assert!(response.contains(expected), "{fields}: {response}");
        }
    }
    site.run("quoratectl auth disable");
    assert!(post(r"Origin: https://other.test\r\nAuthorization: any").contains("another Origin"));
}

#[test]
fn the_grpc_proxy_lends_no_rights() {
    let site = &mut with_client().site;
    let flags =
        site.run("quorateutl cluster-key proxy cluster/admin/cluster.pem $NET.9 --out proxy");
    let start = format!(
        "exec 2>proxy/log quorate grpc-proxy start --endpoints https://$NET.1:2379 --listen-addr $NET.9:2379 {flags}"
    );
    site.members.push(site.shell(&start).spawn().unwrap());
    let through = "ETCDCTL_ENDPOINTS=https://$NET.9:2379 quoratectl";
    site.wait_for(&format!("{through} --user app:word put /app/x 1"), "OK");
    assert!(
        site.attempt(&format!("{through} --user app:word put /other 1"))
            .unwrap_err()
            .contains("permission denied")
    );
    assert!(
        site.attempt(&format!("{through} get /app/x")).unwrap_err().contains("permission denied")
    );
    let response = site.run(&format!("{CURL} --http1.1 https://$NET.9:2379/v3/kv/put -d '{PUT}'"));
    assert!(!response.contains("revision"), "{response}");
}

#[test]
fn the_local_console_has_the_operators_rights_only_for_its_own_page() {
    let site = &mut with_client().site;
    site.members.push(site.shell("ETCDCTL_CERT=app/app.crt ETCDCTL_KEY=app/app.key exec quoratectl console >url 2>/dev/null").spawn().unwrap());
    site.wait_for("cat url", "http://127.0.0.1:");
    let (url, origin) = ("$(cat url)", "$(cut -d / -f 1-3 url)");
    let put = |url: &str, origin: &str, more: &str| {
        site.run(&format!(
            "curl -si {url}v3/kv/put -H 'X-Quorate-Console: 1' -H Origin:{origin} {more}"
        ))
    };
    let body = format!("-d '{PUT}'");
    let response = put(url, origin, &body);
    assert!(response.contains("revision") && !response.contains("cookie"), "{response}");
    assert!(put(url, origin, r#"-d '{"key":"YQ=="}'"#).contains("permission denied"));
    for response in [
        put(&format!("{origin}/"), origin, &body),
        put(&format!("{origin}/{}/", "0".repeat(32)), origin, &body),
        put(url, "http://other.test", &body),
        put(url, "http://other.test", &format!("{body} -H Host:other.test")),
    ] {
        assert!(response.starts_with("HTTP/1.1 403"), "{response}");
    }
}
