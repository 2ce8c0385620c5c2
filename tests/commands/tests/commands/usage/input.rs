//! Unusual input that users send by mistake: text that was pasted from web pages, saved on Windows, or created by
//! scripts with an unset variable.

use super::{CommandLine, etcdctl, start, value};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

/// Returns the text as UTF-8 and as UTF-16 with a byte-order mark, as Windows saves it.
fn saved_on_windows(text: &str) -> [Vec<u8>; 3] {
    let text = text.replace('\n', "\r\n");
    let units = || std::iter::once(0xfeff).chain(text.encode_utf16());
    [
        [b"\xef\xbb\xbf", text.as_bytes()].concat(),
        units().flat_map(u16::to_le_bytes).collect(),
        units().flat_map(u16::to_be_bytes).collect(),
    ]
}

#[test]
fn flags_with_long_dashes_are_rejected() {
    let server = start();
    for key in ["/app/a", "/other", "z"] {
        etcdctl(&server, &["put", key, "v"]).succeeds();
    }
    for word in ["\u{2014}prefix", "\u{2013}-prefix", "\u{2212}\u{2212}prefix", "\u{2014}recursive"]
    {
        etcdctl(&server, &["del", "/app/", word]).fails("argument 2 looks like the flag --");
    }
    etcdctl(&server, &["del", "/app/\u{a0}--prefix"]).fails("looks like the flag --prefix");
    etcdctl(&server, &["\u{2014}hex", "get", "/app/"]).fails("looks like the flag --hex");
    etcdctl(&server, &["put", "a", "\u{2014}lease=77"]).fails("looks like the flag --lease");
    etcdctl(&server, &["role", "add", "app"]).succeeds();
    let grant = ["role", "grant-permission", "app", "readwrite", "/app/", "\u{2014}prefix"];
    etcdctl(&server, &grant).fails("argument 4 looks like the flag --prefix");
    let txn = CommandLine::new(&server, "etcdctl").input("\ndel /app/ \u{2014}prefix\n\n\n");
    txn.run(["txn"]).fails("invalid txn request");
    assert_eq!(
        etcdctl(&server, &["get", "", "--prefix", "--keys-only"]).succeeds().lines().count(),
        6
    );
    // Text may contain dashes, and after -- all words are accepted.
    etcdctl(&server, &["put", "quote", "\u{2014}Anonymous"]).succeeds();
    etcdctl(&server, &["put", "--", "quote", "\u{2014}prefix"]).succeeds();
    assert_eq!(value(&server, "quote").as_deref(), Some("\u{2014}prefix"));
}

#[test]
fn harmless_additional_arguments_cause_a_warning() {
    let server = start();
    for line in
        ["put greeting hello world", "member list x", "lease list x", "version x", "options x"]
    {
        let text = etcdctl(&server, &line.split(' ').collect::<Vec<_>>()).succeeds();
        assert!(text.contains("Warning: "), "{line}: {text}");
    }
    assert_eq!(value(&server, "greeting").as_deref(), Some("hello world"));
    let text = etcdctl(&server, &["put", "greeting", "hello", "--prev-kv", "true"]).succeeds();
    assert!(!text.contains("Warning"), "{text}");
    assert_eq!(value(&server, "greeting").as_deref(), Some("hello"));
}

#[test]
fn additional_keys_and_endpoints_are_rejected() {
    let server = start();
    for arguments in [
        &["get", "a", "b", "c"][..],
        &["watch", "a", "b", "c"],
        &["role", "grant-permission", "app", "read", "a", "b", "c"],
        &["endpoint", "health", "127.0.0.1:1"],
        &["defrag", "127.0.0.1:1"],
    ] {
        etcdctl(&server, arguments).fails("argument");
    }
}

#[test]
fn curved_quotes_in_names_are_reported() {
    let server = start();
    let text = etcdctl(&server, &["put", "\u{201c}a\u{201d}", "\u{201c}text\u{201d}"]).succeeds();
    assert!(text.contains("Note: argument 1 contains a curved quote"), "{text}");
    assert!(!text.contains("argument 2"), "a value can be any text: {text}");
}

#[test]
fn new_passwords_are_complete_lines() {
    let server = start();
    let add = |name: &str, input: &[u8]| {
        let line = CommandLine::new(&server, "etcdctl").input(input);
        line.run(["user", "add", name, "--interactive=false"])
    };
    // Users with an empty password are created, and can get a password later.
    for (name, input) in [("bob", &b"\n"[..]), ("carl", b""), ("dora:", b"")] {
        assert!(add(name, input).succeeds().contains("Warning: the password is empty"), "{name}");
    }
    add("ann", b"Z\xfcrich\n").fails("not valid UTF-8");
    etcdctl(&server, &["user", "add", "ann:secret\r"]).fails("line break");
    add("ann", b" correct horse battery \r\n").succeeds();
    add("eve", b"secret").succeeds();
    for input in saved_on_windows("K\u{f6}nig\n") {
        let passwd = CommandLine::new(&server, "etcdctl").input(input);
        passwd.run(["user", "passwd", "bob", "--interactive=false"]).succeeds();
    }
    let empty = CommandLine::new(&server, "etcdctl").input("\n");
    empty.run(["user", "passwd", "eve", "--interactive=false"]).succeeds();
    etcdctl(&server, &["user", "add", "root:root"]).succeeds();
    etcdctl(&server, &["auth", "enable"]).succeeds();
    for (user, is_known) in [
        ("ann:correct horse battery", true),
        ("ann:correct", false),
        ("eve:secret", false),
        ("bob:K\u{f6}nig", true),
        ("bob:K\u{fffd}nig", false),
    ] {
        let result =
            etcdctl(&server, &["--user", user, "user", "get", user.split_once(':').unwrap().0]);
        assert_eq!(result.code == Some(0), is_known, "{user}: {}", result.text);
    }
}

/// A lossy conversion to UTF-8 would replace all non-ASCII letters with the same character.
#[test]
fn text_in_another_encoding_is_rejected() {
    let server = start();
    let latin = |text: &[u8]| OsString::from_vec(text.to_vec());
    let line = || CommandLine::new(&server, "etcdctl");
    let arguments = |text: &[u8], rest: &[&str]| {
        let first = rest.iter().map(OsString::from);
        first.chain([latin(text)]).collect::<Vec<_>>()
    };
    line().run(arguments(b"ann:z\xfcrich", &["user", "add"])).fails("not valid UTF-8");
    line().run(arguments(b"z\xfcrich", &["role", "add"])).fails("not valid UTF-8");
    let result = line().run(arguments(b"--user=ann:z\xfcrich", &["get", "a"]));
    assert!(!result.text.contains("rich"), "a password is shown: {}", result.text);
    result.fails("flag \"user\" is not valid UTF-8");
    line().run(arguments(b"z\xfcrich", &["get", "a", "--password"])).fails("not valid UTF-8");
    let variable = line().env("ETCDCTL_PASSWORD", latin(b"z\xfcrich"));
    variable.run(["get", "a"]).fails("the variable ETCDCTL_PASSWORD is not valid UTF-8");
    // Keys and values are bytes.
    line().run(arguments(b"\xfc", &["put", "a"])).succeeds();
}

#[test]
fn mistakes_in_transactions_are_reported() {
    let server = start();
    let txn = |input: &[u8]| CommandLine::new(&server, "etcdctl").input(input).run(["txn"]);
    etcdctl(&server, &["put", "state", "closed"]).succeeds();
    let open = "value(\"state\") = \"open\"";
    txn(format!("{open}\n\n\nput mode write\n\nput mode read\n\n").as_bytes())
        .fails("continues after the failure requests: \"put mode read\"");
    let closed = "value(\"state\") = \"closed\"";
    for between in [" ", " && ", ", ", ""] {
        let input = format!("{closed}{between}{open}\n\nput mode write\n\n\n");
        txn(input.as_bytes()).fails("each condition needs its own line");
    }
    txn(format!("{closed}\n\nput mode write\n").as_bytes())
        .fails("an empty line must end the success requests");
    txn("value(\u{201c}state\u{201d}) = \u{201c}open\u{201d}\n\n\n\n".as_bytes())
        .fails("the character U+201C");
    assert_eq!(value(&server, "mode"), None);
    // The last list needs no empty line after it.
    txn(format!("{closed} # a comment\n\nput mode 1\n\nput mode 2").as_bytes()).succeeds();
    assert_eq!(value(&server, "mode").as_deref(), Some("1"));
    txn(format!("{closed}\n\nput mode 3\n\n").as_bytes()).succeeds();
    assert_eq!(value(&server, "mode").as_deref(), Some("3"));
    for input in saved_on_windows(&format!("{open}\n\nput mode 1\n\nput mode K\u{f6}nig\n\n")) {
        txn(&input).succeeds();
        assert_eq!(value(&server, "mode").as_deref(), Some("K\u{f6}nig"));
        etcdctl(&server, &["del", "mode"]).succeeds();
    }
    assert!(txn(b"\nput config {\"a\": 1}\n\n\n").succeeds().contains("Warning: all words"));
    txn(b"\nput config {\"a\": \"b\"}\n\n\n").fails("enclose the whole value in single quotes");
    assert_eq!(value(&server, "config").as_deref(), Some("{\"a\": 1}"));
    txn("\nput\u{a0}a 1\n\n\n".as_bytes()).fails("the character U+00A0");
    txn(b"\nget a b c\n\n\n").fails("get command needs one argument");
}

#[test]
fn keys_are_imported_from_files_of_other_programs() {
    let server = start();
    let import =
        |input: &[u8]| CommandLine::new(&server, "quoratectl").input(input).run(["import"]);
    for input in saved_on_windows("{\"key\":\"city\",\"value\":\"Z\u{fc}rich\"}\n") {
        assert_eq!(import(&input).succeeds(), "1 keys set\n");
        assert_eq!(value(&server, "city").as_deref(), Some("Z\u{fc}rich"));
        etcdctl(&server, &["del", "city"]).succeeds();
    }
    import(b"{\"key\":\"city\",\"value\":\"Z\xfcrich\"}")
        .fails("line 1: the text is not valid UTF-8");
    import(b"\n\n{\"key\":\"a\",\"value\":\"1\"}\n\n{\"key\":\"b\",\"value\":2}\n").fails(
        "line 5: the object needs one string field, value or value64; 1 keys were set before",
    );
    import(b"\n{\"key\":\"a\",\n\"value\":}")
        .fails("line 3: the text is not valid JSON: expected value");
    import(b"key,value\n").fails("line 1: the text is not valid JSON");
    // The whole response, or its keys one by one, in base64.
    etcdctl(&server, &["put", "app/\u{fc}", "blue"]).succeeds();
    etcdctl(&server, &["put", "app/empty", ""]).succeeds();
    let response = etcdctl(&server, &["get", "app/", "--prefix", "-w", "json"]).succeeds();
    etcdctl(&server, &["del", "app/", "--prefix"]).succeeds();
    assert_eq!(import(response.as_bytes()).succeeds(), "2 keys set\n");
    assert_eq!(value(&server, "app/\u{fc}").as_deref(), Some("blue"));
    assert_eq!(value(&server, "app/empty").as_deref(), Some(""));
}

#[test]
fn unusual_endpoints_are_accepted() {
    let server = start();
    let address = server.client_address();
    etcdctl(&server, &["put", "a", "1"]).succeeds();
    for endpoints in [
        format!("http://{address},http://{address},"),
        format!(",{address}"),
        format!("HTTP://{address}"),
        format!("http://{address}/v3"),
    ] {
        etcdctl(&server, &["get", "a"]).succeeds();
        let line = CommandLine::new(&server, "etcdctl").env("ETCDCTL_ENDPOINTS", &endpoints);
        assert_eq!(line.run(["get", "a"]).succeeds(), "a\n1\n", "{endpoints}");
        let line = CommandLine::new(&server, "etcdctl").env("ETCDCTL_ENDPOINTS", &endpoints);
        line.run(["endpoint", "health"]).succeeds();
    }
}

#[test]
fn flags_override_variables_in_quoratectl() {
    let server = start();
    let line = |name| CommandLine::new(&server, name).env("ETCDCTL_WRITE_OUT", "json");
    line("etcdctl").run(["get", "a", "-w", "simple"]).fails("conflicting environment variable");
    assert_eq!(line("quoratectl").run(["get", "a", "-w", "simple"]).succeeds(), "");
    etcdctl(&server, &["user", "add", "root:root"]).succeeds();
    etcdctl(&server, &["auth", "enable"]).succeeds();
    for (variable, value) in
        [("ETCDCTL_PASSWORD", "x"), ("ETCDCTL_USER", "x:x"), ("ETCDCTL_AUTH_JWT_TOKEN", "x")]
    {
        let line = CommandLine::new(&server, "quoratectl").env(variable, value);
        assert_eq!(line.run(["--user", "root:root", "get", "a"]).succeeds(), "", "{variable}");
    }
}

#[test]
fn leases_are_granted_for_a_duration() {
    let server = start();
    let grant = |name, ttl| CommandLine::new(&server, name).run(["lease", "grant", ttl]);
    for (ttl, seconds) in [("60", "60s"), ("5m", "300s"), ("1h30m", "5400s"), ("2500ms", "3s")] {
        let text = grant("quoratectl", ttl).succeeds();
        assert!(text.contains(&format!("TTL({seconds})")), "{ttl}: {text}");
    }
    grant("etcdctl", "5m").fails("bad TTL (strconv.ParseInt: parsing \"5m\": invalid syntax)");
    grant("quoratectl", "-5m").fails("unknown");
    grant("quoratectl", "soon").fails("bad TTL");
}

#[test]
fn errors_suggest_similar_commands_and_flags() {
    let server = start();
    let run = |arguments: &[&str]| CommandLine::new(&server, "quoratectl").run(arguments);
    run(&["get", "a", "--perfix"])
        .fails("unknown flag: --perfix\n\nDid you mean this?\n\t--prefix\n");
    run(&["get", "a", "--write_out=json"]).fails("Did you mean this?\n\t--write-out\n");
    run(&["member", "lst"]).fails("Did you mean this?\n\tlist\n");
    run(&["gte", "a"]).fails("Did you mean this?\n\tget\n");
    let result = run(&["get", "a", "--nothing"]);
    assert_eq!(result.text.lines().count(), 2, "{}", result.text);
    result.fails("Run 'quoratectl get --help'");
}
