//! Compares the configuration of Quorate and etcd by flags, environment variables and files: both programs reject the
//! same input with the same errors and exit codes, and otherwise log the same settings.

use api::version::VERSION;
use quorate_process::{Program, Run, free_address, subject};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use tempfile::TempDir;

/// The message with which both programs log their settings.
const STARTING: &str = "starting an etcd server";
const READY: &str = "ready to serve client requests";

/// The result of a start.
#[derive(Debug, PartialEq)]
enum Outcome {
    /// The exit code and the error.
    Rejected(Option<i32>, String),
    /// The settings in the log.
    Started(BTreeMap<String, Value>),
}

/// The configuration of a start.
#[derive(Default, Clone, Copy)]
struct Case<'a> {
    args: &'a str,
    env: &'a [(&'a str, &'a str)],
    file: Option<&'a str>,
}

fn args(line: &'static str) -> Case<'static> {
    Case { args: line, ..Case::default() }
}

fn file(text: &'static str) -> Case<'static> {
    Case { args: "--config-file=c.yml", file: Some(text), ..Case::default() }
}

/// Starts a program, and returns its addresses for clients and peers. They replace `{client}` and `{peer}` in the case.
fn start(program: &Program, folder: &Path, case: Case<'_>) -> (Run, [String; 2]) {
    let ports = [(), ()].map(|()| free_address().to_string());
    let fill = |text: &str| text.replace("{client}", &ports[0]).replace("{peer}", &ports[1]);
    if let Some(text) = case.file {
        std::fs::write(folder.join("c.yml"), fill(text)).expect("the file can be written");
    }
    let args: Vec<String> = case.args.split_whitespace().map(fill).collect();
    let env: Vec<_> = case.env.iter().map(|(name, value)| (*name, fill(value))).collect();
    let env: Vec<_> = env.iter().map(|(name, value)| (*name, value.as_str())).collect();
    (Run::start(program, folder, &args, &env), ports)
}

fn outcome(program: &Program, case: Case<'_>) -> Outcome {
    let folder = TempDir::new().expect("a temporary directory can be created");
    let (mut run, ports) = start(program, folder.path(), case);
    let starting = run.wait_for(STARTING);
    if let Some(line) = starting.filter(|_| run.wait_for(READY).is_some()) {
        let masked = line.replace(&ports[0], "{client}").replace(&ports[1], "{peer}");
        let mut fields: BTreeMap<String, Value> =
            serde_json::from_str(&masked).expect("the log line is JSON");
        // These fields differ between programs. The token is only logged by etcd.
        for ignored_field in ["ts", "caller", "git-sha", "go-version", "initial-cluster-token"] {
            fields.remove(ignored_field);
        }
        // The default of these lists is `*` in etcd, and empty in Quorate.
        for list in ["cors", "host-whitelist"] {
            if fields[list] == serde_json::json!(["*"]) {
                fields.insert(list.to_owned(), serde_json::json!([]));
            }
        }
        return Outcome::Started(fields);
    }
    let status = run.wait();
    let reason = reason(&run.output).replace(&ports[0], "{client}").replace(&ports[1], "{peer}");
    Outcome::Rejected(status.code(), reason)
}

/// Returns the error in the output: the first line that is not a log line, or else the error of the last log line that
/// has one.
fn reason(output: &[String]) -> String {
    let logged = |line: &String| serde_json::from_str::<BTreeMap<String, Value>>(line).ok();
    if let Some(text) = output.iter().find(|line| logged(line).is_none()) {
        // Go programs print a panic with this prefix.
        return text.strip_prefix("panic: ").unwrap_or(text).to_owned();
    }
    let is_bad = |line: &&BTreeMap<String, Value>| {
        matches!(line["level"].as_str(), Some("warn" | "error" | "fatal"))
    };
    let lines: Vec<_> = output.iter().filter_map(logged).collect();
    let with_error = lines.iter().filter(is_bad).rfind(|line| line.contains_key("error"));
    match (with_error, lines.iter().rfind(|line| is_bad(line))) {
        (Some(line), _) => {
            format!(
                "{}: {}",
                line["msg"].as_str().unwrap_or(""),
                line["error"].as_str().unwrap_or("")
            )
        }
        (None, Some(line)) => {
            let variable = line.get("environment-variable").and_then(Value::as_str).unwrap_or("");
            format!("{} {variable}", line["msg"].as_str().unwrap_or(""))
        }
        (None, None) => String::new(),
    }
}

/// Quorate's prefix for all errors of a start.
const NO_START: &str = "failed to start the server";

/// Removes the part of an error that depends on the YAML parser, the resolver or other libraries.
fn without_details(text: &str) -> &str {
    // etcd's prefix for all errors of a start.
    let text =
        text.strip_prefix("discovery failed").or(text.strip_prefix(NO_START)).unwrap_or(text);
    let starts_of_details = [
        "yaml: ",
        "log rotation config: ",
        "=http://127.0.0.1:1 ",
        "auth: invalid auth options",
        "auth: missing key data",
    ];
    let ends = starts_of_details
        .iter()
        .filter_map(|start| text.find(start).map(|index| index + start.trim_end().len()));
    &text[..ends.min().unwrap_or(text.len())]
}

/// Runs both programs with all cases, and fails with a list of all differences.
fn compare(cases: &[Case<'_>]) {
    let different: Vec<String> = cases.iter().filter_map(|case| difference(*case)).collect();
    let (count, all) = (different.len(), cases.len());
    assert!(different.is_empty(), "{count} of {all} differ:\n{}", different.join("\n"));
}

/// Like [`outcome`], but repeats the start if another process uses one of the ports.
fn outcome_with_free_ports(program: &Program, case: Case<'_>) -> Outcome {
    loop {
        match outcome(program, case) {
            Outcome::Rejected(_, reason)
                if reason.to_lowercase().contains("address already in use") => {}
            outcome => return outcome,
        }
    }
}

fn difference(case: Case<'_>) -> Option<String> {
    let name = format!("{} {:?} {:?}", case.args, case.env, case.file);
    let tested = outcome_with_free_ports(&subject(), case);
    let reference = outcome_with_free_ports(&Program::current_etcd()?, case);
    let is_same = match (&tested, &reference) {
        (Outcome::Rejected(code, tested), Outcome::Rejected(etcd_code, reference)) => {
            (code, without_details(tested)) == (etcd_code, without_details(reference))
        }
        (tested, reference) => tested == reference,
    };
    (!is_same).then(|| format!("{name}\n    tested: {tested:?}\n    etcd:   {reference:?}"))
}

#[test]
fn invalid_flags_have_the_same_errors_as_in_etcd() {
    let lines = [
        "--nam=a",
        "--name",
        "run",
        "-",
        "-- run",
        "--force run",
        "--=x",
        "---name=x",
        "--pre-vote=maybe",
        "--heartbeat-interval=x",
        "--heartbeat-interval=-1",
        "--heartbeat-interval=0",
        "--election-timeout=0",
        "--election-timeout=400",
        "-election-timeout 50001",
        "--max-learners=1x",
        "--max-request-bytes=1e3",
        "--snapshot-count=99999999999999999999",
        "--max-concurrent-streams=x",
        "--max-concurrent-streams=99999999999",
        "--compaction-sleep-interval=ten",
        "--compaction-sleep-interval=10",
        "--listen-peer-urls=foo",
        "--listen-peer-urls=http://a",
        "--listen-peer-urls=http://a:1/b",
        "--listen-peer-urls=http://example.com:1",
        "--listen-client-urls=http://example.com:1",
        "--listen-client-urls=http://127.0.0.1:1",
        "--advertise-client-urls=http://:1",
        "--initial-advertise-peer-urls=http://:1",
        "--initial-cluster-state=old",
        "--v2-deprecation=never",
        "--discovery-fallback=x",
        "--logger=x",
        "--log-level=loud",
        "--log-format=x",
        "--log-outputs=default,stdout",
        "--log-outputs=no-such-folder/log",
        "--log-outputs=/",
        "--enable-log-rotation",
        "--enable-log-rotation --log-outputs=a,b",
        "--enable-log-rotation --log-outputs=a --log-rotation-config-json={",
        "--enable-log-rotation --log-outputs=a --log-rotation-config-json={\"maxsize\":\"1\"}",
        "--feature-gates=Foo=true",
        "--feature-gates=LeaseCheckpoint",
        "--feature-gates=LeaseCheckpoint=x",
        "--feature-gates=LeaseCheckpointPersist=true",
        "--auto-compaction-mode=x",
        "--auto-compaction-mode=",
        "--tls-min-version=TLS1.0",
        "--tls-min-version=TLS1.3 --tls-max-version=TLS1.2",
        "--tls-min-version=TLS1.3 --cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
        "--grpc-keepalive-min-time=5",
        "--compact-hash-check-time=0",
        "--compact-hash-check-time=-90s",
        "--raft-read-timeout=soon",
        "--config-file=no-such-file",
        "--config-file=/",
    ];
    compare(&lines.map(args));
    // The programs find these errors only after they have opened their ports.
    let late_errors = [
        "--initial-cluster=a=b",
        "--name=a --initial-cluster=b=http://{peer}",
        "--name=a --initial-cluster=a=http://{peer},b=http://{peer}",
        "--name=a --initial-cluster=a=http://127.0.0.1:1",
        "--name=a --initial-cluster=a=http://{peer},a=http://127.0.0.1:1",
        "--auto-compaction-retention=x",
        "--auto-compaction-retention=1.5",
        "--auto-compaction-retention=-1",
        "--cipher-suites=NONE",
        "--name=a --auth-token=x",
        "--name=a --auth-token=jwt",
        "--name=a --auth-token=jwt,ttl",
        "--name=a --auth-token=jwt,sign-method=RS1",
        "--name=a --auth-token=jwt,sign-method=RS256",
        "--name=a --auth-token=jwt,sign-method=RS256,ttl=soon",
        "--name=a --auth-token=jwt,sign-method=RS256,priv-key=no-such-file",
        "--listen-peer-urls=https://{peer}",
        "--listen-peer-urls=https://{peer} --peer-key-file=k",
    ];
    let late_errors = late_errors.map(|line| format!("{FLAGS} {line}"));
    compare(&late_errors.each_ref().map(|line| Case { args: line, ..Case::default() }));
}

#[test]
fn help_and_version_exit_with_0() {
    let Some(etcd) = Program::current_etcd() else { return };
    for program in [subject(), etcd] {
        for line in ["--help", "-h", "--version", "--name=a -version=1"] {
            let folder = TempDir::new().expect("a temporary directory can be created");
            let (mut run, _) = start(&program, folder.path(), args(line));
            assert_eq!(run.wait().code(), Some(0), "{line}");
            if line.contains("version") {
                let lines: Vec<_> = run.output.iter().map(|line| line.split(": ").next()).collect();
                let expected = ["etcd Version", "Git SHA", "Go Version", "Go OS/Arch"].map(Some);
                assert_eq!(lines, expected);
                assert_eq!(run.output[0], format!("etcd Version: {VERSION}"));
            }
        }
    }
}

#[test]
fn help_lists_every_flag_of_etcd() {
    let Some(etcd) = Program::current_etcd() else { return };
    let [tested, reference] = [subject(), etcd].map(|program| {
        let folder = TempDir::new().expect("a temporary directory can be created");
        let (mut run, _) = start(&program, folder.path(), args("--help"));
        run.wait();
        let names = run.output.iter().filter_map(|line| line.trim_start().strip_prefix("--"));
        // The continuation of a sentence may start with a flag, which is then followed by a parenthesis.
        let names = names.filter_map(|line| line.split_whitespace().next());
        let names = names.filter(|name| !name.ends_with(')')).map(str::to_owned);
        names.collect::<BTreeSet<String>>()
    });
    // etcd's help lists two flags that etcd no longer accepts.
    let missing: Vec<&str> = reference.difference(&tested).map(String::as_str).collect();
    assert_eq!(missing, ["discovery", "discovery-proxy"]);
}

#[test]
fn environment_variables_are_the_same_as_in_etcd() {
    let rejected: &[&[(&str, &str)]] = &[
        &[("ETCD_HEARTBEAT_INTERVAL", "x")],
        &[("ETCD_NAME", "n")],
        &[("ETCD_PRE_VOTE", "maybe"), ("ETCD_NO", "1"), ("ETCD_VERSION", "2")],
        &[("ETCD_PRE_VOTE", "maybe"), ("ETCD_MAX_WALS", "x"), ("ETCD_DATA_DIR", "")],
        &[("ETCD_LISTEN_PEER_URLS", "x")],
        &[("ETCD_CONFIG_FILE", "no-such-file"), ("ETCD_NAME", "n")],
        &[("ETCD_LISTEN_CLIENT_URLS", "http://127.0.0.1:1")],
    ];
    let rejected: Vec<_> = rejected.iter().map(|env| Case { env, ..args("--name=m") }).collect();
    compare(&rejected);
    let env = [
        ("ETCD_NAME", "m"),
        ("ETCD_LISTEN_CLIENT_URLS", "http://{client}"),
        ("ETCD_ADVERTISE_CLIENT_URLS", "http://{client}"),
        ("ETCD_LISTEN_PEER_URLS", "http://{peer}"),
        ("ETCD_INITIAL_ADVERTISE_PEER_URLS", "http://{peer}"),
        ("ETCD_HEARTBEAT_INTERVAL", "20"),
        ("ETCD_ELECTION_TIMEOUT", "100"),
        ("ETCD_UNSAFE_NO_FSYNC", "T"),
        ("ETCD_FORCE", "1"),
        ("ETCD_WAL_DIR", ""),
        ("ETCD_VERIFY", "all"),
        ("NAME", "other"),
    ];
    compare(&[Case { env: &env, ..Case::default() }]);
}

/// The flags of all cases that start: free addresses and a short election timeout.
const FLAGS: &str = "--listen-client-urls=http://{client} --advertise-client-urls=http://{client} \
                     --listen-peer-urls=http://{peer} --initial-advertise-peer-urls=http://{peer} \
                     --heartbeat-interval=20 --election-timeout=100 --unsafe-no-fsync";

#[test]
fn flags_result_in_the_same_settings_as_in_etcd() {
    let lines = [
        "--name=m",
        "-name m --name=n --data-dir d --wal-dir=w --snapshot=3 --v",
        "--name=m --snapshot-count=0x10 --snapshot-catchup-entries=7 --max-snapshots=0 --max-wals=2",
        "--name=m --initial-cluster=m=http://{peer} --initial-cluster-token=t --pre-vote=0",
        "--name=m --quota-backend-bytes=-1 --max-request-bytes=1000000 --max-txn-ops=5",
        "--name=m --auto-compaction-mode=revision --auto-compaction-retention=1000",
        "--name=m --auto-compaction-retention=1",
        "--name=m --auto-compaction-retention=90s --initial-election-tick-advance=false",
        "--name=m --max-learners=3 --feature-gates=AllAlpha=false,FastLeaseKeepAlive=true",
        "--name=m --corrupt-check-time=90s --compact-hash-check-time=1.5h \
         --feature-gates=CompactHashCheck=true,InitialCorruptCheck=true",
        "--name=m --v2-deprecation=gone --strict-reconfig-check=false --log-level=INFO",
        "--name=m --backend-batch-interval=1s --backend-batch-limit=5 --compaction-batch-limit=7",
        "--name=m --bootstrap-defrag-threshold-megabytes=1 --watch-progress-notify-interval=1ms",
        "--name=m --max-concurrent-streams=0 --grpc-keepalive-min-time=-1s",
        "--name=m --max-concurrent-streams=9 --grpc-keepalive-timeout=0 --raft-read-timeout=1s",
        "--name=m --log-outputs=stdout,/dev/stderr --compaction-sleep-interval=1ms",
        "--name=m --snapshot-count=0 --snapshot-catchup-entries=0 --enable-pprof \
         --enable-grpc-gateway=false --bcrypt-cost=12 --auth-token-ttl=600 --auth-token=simple \
         --downgrade-check-time=10s --backend-bbolt-freelist-type=array --feature-gates=\
         StopGRPCServiceOnDefrag=true,TxnModeWriteWithSharedBuffer=false,FastLeaseKeepAlive=false",
    ];
    let lines = lines.map(|line| format!("{line} {FLAGS}"));
    compare(&lines.each_ref().map(|line| Case { args: line, ..Case::default() }));
}

#[test]
fn invalid_files_have_the_same_errors_as_in_etcd() {
    let rejected = [
        "name: yes\n",
        "name: .inf\n",
        "name: {a: b}\n",
        "heartbeat-interval: -1\n",
        "heartbeat-interval: 1.5\n",
        "election-timeout: 400\n",
        "max-learners: 9223372036854775808\n",
        "pre-vote: 2\n",
        "compaction-sleep-interval: long\n",
        "log-outputs: 1\n",
        "log-format: x\n",
        "log-level: loud\n",
        "listen-peer-urls: foo\n",
        "advertise-client-urls: foo\n",
        "listen-peer-urls: http://example.com:1\n",
        "initial-cluster-state: old\n",
        "feature-gates: Foo=true\n",
        "auto-compaction-mode: x\n",
        "peer-transport-security: 1\n",
        "peer-transport-security:\n",
        "client-transport-security: {cert-file: yes}\n",
        "client-transport-security: {allowed-cn: yes}\n",
        "client-transport-security: {allowed-cn: [yes]}\n",
        "client-transport-security: {skip-client-san-verification: 2}\n",
        "tls-min-version: TLS1.0\n",
        "max-concurrent-streams: -1\n",
        "grpc-keepalive-min-time: short\n",
        "discovery-config: {client: {endpoints: 1}}\n",
        "socket-options: 1\n",
        "[a\n",
        "- a\n",
        "? [a]\n: b\n",
    ];
    compare(&rejected.map(file));
}

#[test]
fn files_result_in_the_same_settings_as_in_etcd() {
    let base = "listen-client-urls: http://{client}\nadvertise-client-urls: http://{client}\n\
                listen-peer-urls: http://{peer}\ninitial-advertise-peer-urls: http://{peer}\n\
                heartbeat-interval: 20\nelection-timeout: 100\nunsafe-no-fsync: true\n";
    let rest = [
        "name: m\n",
        "Name: 'm'\nsnapshot-count: 1e3\nmax-wals: 0x10\nmax-snapshots: 017\npre-vote: off\n",
        "name: m\nunknown: 1\nproxy: 'off'\ndata-dir:\nwal-dir: ~\nversion: true\ncors:\n",
        "name: m\nname: n\ndata-dir: &dir d\nwal-dir: w\ninitial-cluster-token: *dir\n",
        "name: m\nlog-outputs: [stdout, /dev/stderr]\nauto-compaction-retention: 1h\n",
        "name: m\ncompaction-sleep-interval: 1000000\nfeature-gates: AllBeta=true\n\
         client-transport-security:\npeer-transport-security: {cert-file: , allowed-cn: }\n\
         discovery-config: {client: {dial-timeout: 2000000000}}\n---\nname: other\n",
        // The settings of etcd's sample file that the texts above do not contain.
        "name: m\nsnapshot-count: 10000\ncors:\ndiscovery:\ndiscovery-fallback: 'proxy'\n\
         discovery-proxy:\ndiscovery-srv:\ninitial-cluster:\nstrict-reconfig-check: false\n\
         enable-pprof: true\nproxy: 'off'\nproxy-failure-wait: 5000\nproxy-read-timeout: 0\n\
         client-transport-security: {cert-file: , client-cert-auth: false, auto-tls: false}\n\
         peer-transport-security: {cert-file: , client-cert-auth: false, auto-tls: false}\n\
         self-signed-cert-validity: 1\nlog-level: debug\nlogger: zap\nlog-outputs: [stderr]\n\
         force-new-cluster: false\nauto-compaction-mode: periodic\n\
         auto-compaction-retention: \"1\"\ntls-min-version: 'TLS1.2'\ntls-max-version: 'TLS1.3'\n\
         cipher-suites: [\n  TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,\n  \
         TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384\n]\n",
        "<<: {name: q, data-dir: d}\ndata-dir: e\nv2-deprecation: gone\ndiscovery-fallback: proxy\n",
    ];
    let texts = rest.map(|text| format!("{base}{text}"));
    compare(&texts.each_ref().map(|text| Case {
        args: "--config-file c.yml --name=ignored",
        env: &[("ETCD_NAME", "ignored")],
        file: Some(text),
    }));
    let json = "{\"name\": \"j\", \"listen-client-urls\": \"http://{client}\", \"max-wals\": 3, \
                \"listen-peer-urls\": \"http://{peer}\", \"election-timeout\": 500, \
                \"initial-advertise-peer-urls\": \"http://{peer}\"}";
    let env = [("ETCD_CONFIG_FILE", "c.yml")];
    compare(&[Case { args: "--name=ignored", env: &env, file: Some(json) }]);
}
