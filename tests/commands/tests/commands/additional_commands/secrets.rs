//! Gives marked secrets to a member and to commands, and searches their output for the mark.

use super::run_command;
use process::{Options, Server, subject};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;

const MARK: &str = "MARKED";

/// Returns the whole response to an HTTP request, which has marked headers.
fn request(server: &Server, method_and_path: &str, token: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(server.client_address()).expect("the member listens");
    let request = format!(
        "{method_and_path} HTTP/1.0\r\nAuthorization: {token}\r\nCookie: a={MARK}\r\nBaggage: a={MARK}\r\n\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).expect("the member reads the request");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("the member responds with text");
    response
}

#[test]
fn no_output_of_a_member_or_a_command_has_a_secret() {
    let folder = tempfile::tempdir().unwrap();
    let [password, audit, bundle] =
        ["password", "audit", "bundle"].map(|name| folder.path().join(name).display().to_string());
    std::fs::write(&password, "MARKED-root").unwrap();
    let flags = [
        "--log-level=debug",
        "--enable-pprof",
        "--bcrypt-cost=4",
        "--warning-apply-duration=1ns",
        "--warning-unary-request-duration=1ns",
        "--initial-cluster-token=MARKED",
        "--discovery-password=MARKED",
        &format!("--root-password-file={password}"),
        &format!("--audit-log={audit}"),
    ];
    let options = Options::without_sync()
        .env("AWS_SECRET_ACCESS_KEY", MARK)
        .env("AWS_SESSION_TOKEN", MARK)
        .env("HTTPS_PROXY", "http://name:MARKED@127.0.0.1:1");
    let server = Server::start(&subject(), flags.into_iter().fold(options, Options::flag));

    let mut outputs = Vec::new();
    for (line, succeeds) in [
        ("--user=root:MARKED-root user add ann:MARKED-ann", true),
        ("--user=root --password=MARKED-root user add bob --new-user-password=MARKED", true),
        ("--user=root:MARKED-root user passwd bob --interactive=false", true),
        ("--user=root:MARKED-root user add ann:MARKED-again", false),
        ("--user=root:MARKED-root member add b --peer-urls=ftp://name:MARKED@127.0.0.1:1", false),
        (
            "--user=root:MARKED-root member add c --learner --peer-urls=http://name:MARKED@127.0.0.1:1",
            true,
        ),
        ("--user=ann:MARKED-ann put a b", false),
        ("--user=ann:MARKED-wrong get a", false),
        ("--auth-jwt-token=MARKED.1 get a", false),
    ] {
        let words = Vec::from_iter(line.split(' ').chain(["--debug"]));
        let (output, code) = run_command(&server, &words, "MARKED-input\n");
        assert_eq!(code == Some(0), succeeds, "{line}: {output}");
        // `member add` prints the settings of the new member, which needs its whole URL.
        if !line.contains("--learner") {
            outputs.push(output);
        }
    }
    let login = r#"{"name":"root","password":"MARKED-root"}"#;
    let login = request(&server, "POST /v3/auth/authenticate", "", login);
    let token = login.split_once(r#""token":""#).unwrap().1.split('"').next().unwrap();
    let put = request(&server, "POST /v3/kv/put", token, r#"{"key":"YQ=="}"#);
    assert!(put.contains("revision"), "{put}");
    for path in ["/metrics", "/debug/vars", "/debug/pprof/cmdline"] {
        let page = request(&server, &format!("GET {path}"), token, "");
        assert!(page.contains(" 200 OK"), "{page}");
        outputs.push(page);
    }
    let doctor = ["--user=root:MARKED-root", "doctor", "--bundle", &bundle];
    outputs.push(run_command(&server, &doctor, "").0);
    let files = Command::new("tar").args(["-xOf", &bundle]).output().unwrap();
    assert!(files.status.success(), "{outputs:?}");
    outputs.push(String::from_utf8_lossy(&files.stdout).into_owned());
    outputs.push(std::fs::read_to_string(audit).unwrap());
    outputs.push(server.log());

    let lines = outputs.iter().flat_map(|output| output.lines());
    let leaks = Vec::from_iter(lines.filter(|line| line.contains(MARK) || line.contains(token)));
    assert!(leaks.is_empty(), "{leaks:#?}");
}
