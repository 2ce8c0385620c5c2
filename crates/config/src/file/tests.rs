//! Tests of configuration files in YAML and JSON. The expected errors have the texts of etcd's Go decoders.

use super::*;
use crate::table::Flag;

fn read(text: &str) -> RawSettings {
    parse(text, "c.yml").unwrap_or_else(|error| panic!("{text}: {error}"))
}

#[test]
fn yaml_and_json_values_are_converted_to_flag_values() {
    let raw = read(
        "name: m\nsnapshot-count: 0x10\npre-vote: no\nlog-outputs: [a.log, stderr]\n\
         compaction-sleep-interval: 1000000\nwal-dir: &dir w\ndata-dir: *dir\n\
         peer-transport-security:\n  cert-file: p.pem\n  allowed-cn: [a, b]\nmax-wals:\n",
    );
    let check = |flag: Flag, want: &str| assert_eq!(raw.get(flag), want, "{flag}");
    check(Flag::Name, "m");
    check(Flag::SnapshotCount, "16");
    check(Flag::PreVote, "false");
    check(Flag::LogOutputs, "a.log,stderr");
    check(Flag::CompactionSleepInterval, "1ms");
    check(Flag::DataDir, "w");
    check(Flag::PeerCertFile, "p.pem");
    check(Flag::PeerCertAllowedCn, "a,b");
    assert!(!raw.has(Flag::MaxWals), "a key without a value leaves the flag unset");
    let raw = read("{\"Name\": \"j\", \"max-wals\": 1e1, \"socket-options\": {}}");
    assert_eq!((raw.get(Flag::Name), raw.get(Flag::MaxWals)), ("j", "10"));
    // The last of two equal keys takes precedence, and only the first document is used.
    assert_eq!(read("name: a\nname: b\n---\nname: c\n").get(Flag::Name), "b");
    assert_eq!(read("<<: {name: q, data-dir: d}\ndata-dir: e\n").get(Flag::DataDir), "e");
    assert_eq!(read("").get(Flag::Name), "default");
    let raw = read("name: !!str 1\nlog-outputs: !!seq [~, a]\n");
    assert_eq!((raw.get(Flag::Name), raw.get(Flag::LogOutputs)), ("1", ",a"));
    // An unknown YAML tag, such as `!own`, is ignored.
    assert_eq!(read("log-outputs: !own [a, b]\n").get(Flag::LogOutputs), "a,b");
}

/// The YAML key `<<` merges other maps into a map. Merged keys replace the keys before `<<`, and the keys after it
/// replace merged ones. In a list of maps, the first map takes precedence.
#[test]
fn merged_maps_have_the_precedence_of_gos_decoder() {
    let names = |text: &str| {
        let raw = read(text);
        [Flag::Name, Flag::DataDir].map(|flag| raw.get(flag).to_owned())
    };
    // This line only defines the anchor `a`. `name` and `data-dir` have no effect inside `client-transport-security`.
    let common = "client-transport-security: &a {name: a, data-dir: d}\n";
    for (text, name) in [
        ("<<: *a\nname: own\n", "own"),
        ("name: own\n<<: *a\n", "a"),
        ("<<: [*a, {name: b}]\n", "a"),
        ("<<: [{name: b}, *a]\n", "b"),
        ("<<: {<<: *a, name: b}\n", "b"),
    ] {
        assert_eq!(names(&format!("{common}{text}")), [name, "d"], "{text}");
    }
    let tls = read("client-transport-security: {<<: [{cert-file: c}, {key-file: k}]}\n");
    assert_eq!((tls.get(Flag::CertFile), tls.get(Flag::KeyFile)), ("c", "k"));
    // In quotes, the key has no special meaning.
    let quoted = read("'<<': {name: a}\n");
    assert_eq!((quoted.get(Flag::Name), &*quoted.notes()[0].setting), ("default", "<<"));
    for text in ["<<: 1", "<<:", "<<: [a]", "<<: [[{name: a}]]"] {
        let error = parse(text, "c.yml").expect_err(text).to_string();
        assert!(
            error.ends_with("map merge requires map or sequence of maps as the value"),
            "{error}"
        );
    }
}

/// A key that is a number, a boolean (`yes`) or null (`~`) is converted to text. The notes about unknown keys show it.
#[test]
fn keys_that_are_not_strings_are_converted_to_text() {
    let raw = read("1: a\nyes: a\n~: a\nx: a\n");
    let keys: Vec<_> = raw.notes().iter().map(|note| &*note.setting).collect();
    assert_eq!(keys, ["1", "null", "true", "x"]);
}

#[test]
fn each_file_key_maps_back_to_its_flag() {
    for flag in FLAGS.iter().filter(|flag| !flag.row().key.is_empty()) {
        let found = flag_of_key(flag.row().key).map(AnyFlag::name);
        assert_eq!(found, Some(flag.name()), "{}", flag.row().key);
    }
}

#[test]
fn errors_for_wrong_types_have_gos_text() {
    let check = |text: &str, want: &str| {
        let error = parse(text, "c.yml").expect_err(text).to_string();
        let error = error.strip_prefix(&format!("{DECODING}: json: cannot unmarshal "));
        assert_eq!(error, Some(want), "{text}");
    };
    check("name: no", "bool into Go struct field configYAML.Config.name of type string");
    check("max-wals: x", "string into Go struct field configYAML.Config.max-wals of type uint");
    check("cors: yes", "bool into Go struct field configYAML.configJSON.cors of type string");
    check("max-wals: -1", "number -1 into Go struct field configYAML.Config.max-wals of type uint");
    check(
        "client-transport-security: {auto-tls: 2}",
        "number into Go struct field \
         securityConfig.configJSON.client-transport-security.auto-tls of type bool",
    );
    check(
        "compaction-sleep-interval: long",
        "string into Go struct field configYAML.Config.compaction-sleep-interval of type \
         time.Duration",
    );
    check(
        "log-outputs: 1",
        "number into Go struct field configYAML.Config.log-outputs of type []string",
    );
    check("[a]", "array into Go value of type embed.configYAML");
    check(
        "compaction-sleep-interval: 1.5",
        "number 1.5 into Go struct field configYAML.Config.compaction-sleep-interval of type \
         time.Duration",
    );
    for (number, shown) in [
        ("1e21", "1e+21"),
        ("-1.5e300", "-1.5e+300"),
        ("1e20", "100000000000000000000"),
        ("1e-6", "0.000001"),
        ("9e-7", "9e-7"),
    ] {
        let field = "into Go struct field configYAML.Config.max-wals of type uint";
        check(&format!("max-wals: {number}"), &format!("number {shown} {field}"));
    }
    for (key, go_type) in [
        ("snapshot-count", "uint64"),
        ("max-concurrent-streams", "uint32"),
        ("backend-batch-limit", "int"),
        ("quota-backend-bytes", "int64"),
    ] {
        let field = format!("configYAML.Config.{key} of type {go_type}");
        check(&format!("{key}: x"), &format!("string into Go struct field {field}"));
    }
}

#[test]
fn invalid_files_are_rejected() {
    let check = |text: &str, want: &str| {
        let error = parse(text, "c.yml").expect_err(text).to_string();
        assert!(error.starts_with(want), "{text}: {error}");
    };
    check("name: [a", "error converting YAML to JSON: yaml: c.yml: ");
    let spaces =
        parse("name:\u{a0}a\nwal-dir: b\n", "c.yml").expect_err("the YAML is invalid").to_string();
    assert!(spaces.ends_with("line 1 has a no-break space after the colon"), "{spaces}");
    check("? [a]\n: b\n", "error converting YAML to JSON: yaml: invalid map key");
    // A recursive alias: the list contains itself.
    check("name: &a [*a]", "error converting YAML to JSON: yaml: no value");
    // Six levels of nine aliases each would expand to 9^6 values.
    let levels = (1..7)
        .map(|level| format!("a{level}: &a{level} [{}]\n", format!("*a{},", level - 1).repeat(9)));
    let expanding = "a0: &a0 x\n".to_owned() + &levels.collect::<String>();
    check(&expanding, "error converting YAML to JSON: yaml: c.yml: alias expansion exceeded");
    for (value, name) in [(".inf", "+Inf"), ("-.inf", "-Inf"), (".nan", "NaN")] {
        let want = format!("error converting YAML to JSON: json: unsupported value: {name}");
        check(&format!("max-wals: {value}"), &want);
    }
    check("listen-peer-urls: foo", "unexpected error setting up listen-peer-urls: URL scheme");
    // Compat: etcd's error names the wrong key.
    check("advertise-client-urls: x", "unexpected error setting up advertise-peer-urls: URL");
    check("feature-gates: Foo=true", "unrecognized feature gate: Foo");
    check("peer-transport-security:", "invalid peer-transport-security");
}

#[test]
fn keys_that_have_no_flag_are_read_and_type_checked() {
    let raw =
        read("client-transport-security: {allowed-cn: [a, b], skip-client-san-verification: true}");
    assert_eq!(
        (raw.client_allowed_cns(), raw.file()),
        (vec!["a".into(), "b".into()], Some("c.yml"))
    );
    let one = read("client-transport-security: {allowed-cn: a, allowed-hostname: ''}");
    assert_eq!(
        (one.client_allowed_cns(), one.get(Flag::ClientCertAllowedHostname)),
        (vec!["a".into()], "")
    );
    assert!(read("client-transport-security: {allowed-cn: }").client_allowed_cns().is_empty());
    let check = |text: &str, want: &str| {
        let error = parse(text, "c.yml").expect_err(text).to_string();
        assert!(error.ends_with(want), "{text}: {error}");
    };
    check("client-transport-security: {allowed-cn: yes}", "allowed-cn of type []string");
    check(
        "client-transport-security: {skip-client-san-verification: 2}",
        "skip-client-san-verification of type bool",
    );
}

#[test]
fn byte_order_marks_select_the_encoding() {
    let folder = tempfile::tempdir().expect("the temporary folder is created");
    let path = folder.path().join("c.yml");
    let read = |bytes: Vec<u8>| {
        std::fs::write(&path, bytes).expect("the file is written");
        read_file(&path).map_err(|error| error.to_string())
    };
    let text = "data-dir: Z\u{fc}rich\r\nname: m\r\n";
    let utf16 = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.as_bytes().to_vec(), format!("\u{feff}{text}").into(), utf16] {
        let raw = read(bytes).expect("the byte order mark selects the encoding");
        assert_eq!((raw.get(Flag::DataDir), raw.get(Flag::Name)), ("Z\u{fc}rich", "m"));
    }
    let wrong = read(b"name: m\ndata-dir: Z\xfcrich\n".to_vec()).expect_err("Latin-1 is rejected");
    assert!(wrong.contains("c.yml: line 2: the text is not valid UTF-8"), "{wrong}");
}

/// The notes for the log report a misspelled key, a duration that is implausibly short as nanoseconds, and typographic
/// quotes, which are removed.
#[test]
fn probable_mistakes_are_noted() {
    let raw = read("data_dir: d\ngrpc-keepalive-interval: 5\nwal-dir: \u{201c}/w\u{201d}\n");
    assert_eq!(raw.get(Flag::WalDir), "/w");
    // The log also shows the `message` of each note. For the duration, it states that the unit is nanoseconds.
    let notes: Vec<_> = raw.notes().iter().map(|note| (&*note.setting, &*note.reason)).collect();
    assert_eq!(
        notes,
        [
            ("data_dir", "did you mean data-dir?"),
            ("grpc-keepalive-interval", "5 means 5ns; add a unit, as in 5s"),
            ("--wal-dir", "\"\u{201c}/w\u{201d}\" is read as \"/w\""),
        ]
    );
}

#[test]
fn keys_of_earlier_versions_are_read_as_their_successors() {
    let raw = read(
        "experimental-watch-progress-notify-interval: 5000000000\n\
         experimental-initial-corrupt-check: true\nproxy: 'off'\nproxy-failure-wait: 5000\n\
         discovery:\nenable-v2: true\n",
    );
    assert_eq!(raw.get(Flag::WatchProgressNotifyInterval), "5s");
    assert_eq!(raw.get(Flag::FeatureGates), "InitialCorruptCheck=true");
}

#[test]
fn an_item_of_a_list_can_contain_a_comma() {
    let allowed = |names: &str| {
        let raw = read(&format!("peer-transport-security: {{allowed-cn: {names}}}"));
        crate::check(&raw).expect("the settings are valid").tls.peer.allowed_cns
    };
    assert_eq!(allowed("['Doe, Jane', b, '']"), ["Doe, Jane", "b"]);
    assert_eq!(allowed("'Doe, Jane'"), ["Doe, Jane"]);
    assert!(allowed("").is_empty());
}

#[test]
fn a_list_of_only_empty_names_does_not_allow_all_certificates() {
    let tls = |raw: &RawSettings| crate::check(raw).expect("the settings are valid").tls;
    for (list, expected) in [("['']", &[""][..]), ("[~, '']", &["", ""]), ("[]", &[]), ("''", &[])]
    {
        let names = tls(&read(&format!("peer-transport-security: {{allowed-cn: {list}}}")));
        assert_eq!(names.peer.allowed_cns, expected, "{list}");
        let hosts = tls(&read(&format!(
            "peer-transport-security: {{allowed-hostname: {list}}}\n\
             client-transport-security: {{allowed-hostname: {list}}}"
        )));
        assert_eq!(hosts.peer.allowed_hostnames, expected, "{list}");
        assert_eq!(hosts.client.allowed_hostnames, expected, "{list}");
    }
}

#[test]
fn an_empty_list_of_urls_is_the_default() {
    let raw = read("listen-peer-urls: ''\n");
    assert!(!raw.has(Flag::ListenPeerUrls));
    assert_eq!(raw.get(Flag::ListenPeerUrls), "http://localhost:2380");
}

#[test]
fn sizes_and_durations_can_have_units() {
    for (flag, text, expected) in [
        (Flag::QuotaBackendBytes, "8GB", "8000000000"),
        (Flag::MaxRequestBytes, "1.5 Mi", "1572864"),
        (Flag::BackupRetention, "1d12h", "36h0m0s"),
        (Flag::ElectionTimeout, "2s", "2000"),
    ] {
        assert_eq!(
            parse(&format!("{}: {text}", flag.name()), "c.yml").unwrap().get(flag),
            expected
        );
    }
    assert!(parse("quota-backend-bytes: 99EB", "c.yml").is_err());
}

#[test]
fn each_wrong_type_has_a_suggestion() {
    for (text, advice) in [
        ("grpc-keepalive-interval: 5 secs", "write a duration such as 5s, 1h30m or 1d"),
        ("grpc-keepalive-interval: '5'", "write a duration"),
        ("max-wals: 5s", "write a whole number that is not negative"),
        ("max-wals: '010'", "write a whole number"),
        ("quota-backend-bytes: ''", "write a whole number;"),
        ("force-new-cluster: maybe", "write true or false"),
        ("force-new-cluster: ''", "write true or false"),
        ("backup-to: false", "write a single text"),
        ("name: [a, b]", "write a single text"),
        ("log-outputs: {a: b}", "write a list"),
        ("client-transport-security: on", "write its settings on the following lines"),
        ("name=m1", "write each setting on its own line"),
    ] {
        let hint = parse(text, "c.yml").expect_err(text).hint().unwrap_or_default();
        assert!(hint.starts_with(advice), "{text}: {hint}");
    }
}

#[test]
fn values_of_another_type_are_accepted_if_their_meaning_is_certain() {
    for (text, flag, expected) in [
        ("auto-compaction-retention: 1", Flag::AutoCompactionRetention, "1"),
        ("name: 007", Flag::Name, "007"),
        ("initial-cluster-token: 1e3", Flag::InitialClusterToken, "1e3"),
        ("data-dir: 2024.10", Flag::DataDir, "2024.10"),
        ("repair: off", Flag::Repair, "off"),
        ("quota-backend-bytes: \"8589934592\"", Flag::QuotaBackendBytes, "8589934592"),
        ("max-wals: '3'", Flag::MaxWals, "3"),
        ("grpc-keepalive-interval: '5000000000'", Flag::GrpcKeepaliveInterval, "5s"),
        ("pre-vote: 'false'", Flag::PreVote, "false"),
        ("pre-vote: 'no'", Flag::PreVote, "false"),
        ("pre-vote: 0", Flag::PreVote, "false"),
        (
            "listen-client-urls:\n- http://a:1\n- http://b:1",
            Flag::ListenClientUrls,
            "http://a:1,http://b:1",
        ),
        (
            "initial-cluster: [a=http://a:1, b=http://b:1]",
            Flag::InitialCluster,
            "a=http://a:1,b=http://b:1",
        ),
        ("cors: [http://a, http://b]", Flag::Cors, "http://a,http://b"),
        ("audit-log-rules:\n- log user=a,b\n- skip", Flag::AuditLogRules, "log user=a,b; skip"),
        ("host-whitelist: [a, b]", Flag::HostWhitelist, "a,b"),
        (
            "feature-gates: {InitialCorruptCheck: yes}",
            Flag::FeatureGates,
            "InitialCorruptCheck=true",
        ),
        (
            "feature-gates: [InitialCorruptCheck=true]",
            Flag::FeatureGates,
            "InitialCorruptCheck=true",
        ),
        ("log-outputs: stderr, a.log", Flag::LogOutputs, "stderr,a.log"),
        ("peer-transport-security: {allowed-cn: 01}", Flag::PeerCertAllowedCn, "01"),
    ] {
        assert_eq!(read(text).get(flag), expected, "{text}");
    }
}

#[test]
fn a_file_of_variables_is_recognized() {
    for text in ["#[Member]\nETCD_NAME=\"a\"\n#\nETCD_DATA_DIR=d\n", "\nexport ETCD_NAME=a\n"] {
        let error = parse(text, "etcd.conf").expect_err(text).to_string();
        assert!(error.starts_with("etcd.conf has environment variables"), "{error}");
    }
    assert_eq!(read("ETCD_X: a=b\nname: m\n").get(Flag::Name), "m");
}
