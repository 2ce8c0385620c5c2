//! Compares the log of a server with etcd's: the lines on which users, Helm charts and etcd's tests rely must have the
//! same texts and fields.

use api::etcdserverpb::PutRequest;
use api::etcdserverpb::kv_client::KvClient;
use quorate_process::raw_client::{Call, RawClient};
use quorate_process::{Options, Program, Run, Server, TIMEOUT, fold, free_address, subject};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Map, Value};
use std::os::unix::process::ExitStatusExt as _;
use std::time::Instant;
use tempfile::TempDir;
use tonic::transport::Endpoint;

const READY: &str = "ready to serve client requests";

/// The messages of the compared lines, from a first start and the following stop.
const START: &[&str] = &[
    "Running http and grpc server on single port. This is not recommended for production.",
    "Running: ",
    "Initialize and start etcd server",
    "configuring peer listeners",
    "configuring client listeners",
    "starting an etcd server",
    "starting etcd server",
    "now serving peer/client/metrics",
    "serving peer traffic",
    "started as single-node; fast-forwarding election ticks",
    "added member",
    "setting up initial cluster version using v3 API",
    "published local member to cluster through raft",
    "ready to serve client requests",
    "notifying init daemon",
    "successfully notified init daemon",
    "serving client traffic insecurely; this is strongly discouraged!",
    "received signal; shutting down",
    "closing etcd server",
    "skipped leadership transfer for single voting member cluster",
    "stopped serving peer traffic",
    "closed etcd server",
];

/// The messages of the compared lines, from a restart and the following stop.
const RESTART: &[&str] = &[
    "server has already been initialized",
    "restarting local member",
    "published local member to cluster through raft",
    "ready to serve client requests",
    "serving client traffic insecurely; this is strongly discouraged!",
    "closed etcd server",
];

/// Fields that differ between programs or runs.
const VARIABLE_FIELDS: [&str; 5] = ["ts", "caller", "git-sha", "go-version", "args"];

/// A program with a directory and ports that it keeps when it is restarted.
struct Restartable {
    program: Program,
    folder: TempDir,
    ports: [String; 2],
}

impl Restartable {
    fn new(program: Program) -> Self {
        let ports = [(), ()].map(|()| free_address().to_string());
        Self { program, folder: TempDir::new().expect("a directory can be created"), ports }
    }

    fn start(&self, flags: &[&str], env: &[(&str, &str)]) -> Run {
        let [client, peer] = &self.ports;
        let mut args = vec![
            "--name=m".to_owned(),
            "--data-dir=d".to_owned(),
            format!("--listen-client-urls=http://{client}"),
            format!("--advertise-client-urls=http://{client}"),
            format!("--listen-peer-urls=http://{peer}"),
            format!("--initial-advertise-peer-urls=http://{peer}"),
            "--heartbeat-interval=20".to_owned(),
            "--election-timeout=100".to_owned(),
        ];
        args.extend(flags.iter().map(|flag| (*flag).to_owned()));
        Run::start(&self.program, self.folder.path(), &args, env)
    }

    /// Starts and stops the server. Returns its log lines without the fields in [`VARIABLE_FIELDS`].
    fn run_once(&self) -> Vec<Map<String, Value>> {
        // These are etcd's defaults, but not Quorate's.
        let mut run = self.start(&["--cors=*", "--host-whitelist=*"], &[]);
        wait_until_started(&mut run);
        run.terminate();
        let status = run.wait();
        assert_eq!(
            (status.code(), status.signal()),
            (None, Some(15)),
            "the signal ends the process"
        );
        let parse = |line: &String| {
            let mut fields: Map<String, Value> =
                serde_json::from_str(line).unwrap_or_else(|error| panic!("{line}: {error}"));
            for key in ["level", "ts", "caller", "msg"] {
                assert!(fields[key].as_str().is_some_and(|text| !text.is_empty()), "{line}");
            }
            VARIABLE_FIELDS.iter().for_each(|name| drop(fields.remove(*name)));
            fields
        };
        let masked = run.output.iter().map(|line| {
            let [client, peer] = &self.ports;
            line.replace(client, "{client}").replace(peer, "{peer}")
        });
        masked.map(|line| parse(&line)).collect()
    }
}

/// Waits for the last log lines of a start, whose order varies. The server ignores signals before.
fn wait_until_started(run: &mut Run) {
    let last = [
        READY,
        "serving client traffic insecurely",
        "published local member",
        "successfully notified init daemon",
    ];
    for text in last {
        let exists = run.output.iter().any(|line| line.contains(text));
        assert!(exists || run.wait_for(text).is_some(), "{}", run.output.join("\n"));
    }
}

/// Masks ids, which depend on the ports, and the commit index, which depends on the time of the stop.
fn without_ids(line: &Map<String, Value>) -> Map<String, Value> {
    let mask = |(key, value): (&String, &Value)| {
        let masked = match key.as_str() {
            key if key.ends_with("-id") && value.as_str() != Some("0") => "an id".into(),
            "commit-index" if value.is_u64() => "an index".into(),
            _ => value.clone(),
        };
        (key.clone(), masked)
    };
    line.iter().map(mask).collect()
}

/// Asserts that both logs contain the same lines with these messages.
fn compare(tested: &[Map<String, Value>], reference: &[Map<String, Value>], texts: &[&str]) {
    for text in texts {
        let find = |lines: &[Map<String, Value>]| {
            lines.iter().find(|line| line["msg"] == **text).map(without_ids)
        };
        let (tested, reference) = (find(tested), find(reference));
        assert!(reference.is_some(), "etcd does not log {text:?}");
        assert_eq!(tested, reference, "{text:?}");
    }
}

#[test]
fn log_lines_equal_etcds() {
    let Some(etcd) = Program::current_etcd() else { return };
    let (tested, reference) = (Restartable::new(subject()), Restartable::new(etcd));
    compare(&tested.run_once(), &reference.run_once(), START);
    compare(&tested.run_once(), &reference.run_once(), RESTART);
    let errors = tested.run_once();
    let errors: Vec<_> = errors.iter().filter(|line| line["level"] == "error").collect();
    assert!(errors.is_empty(), "errors without a cause: {errors:?}");
}

#[test]
fn log_files_contain_the_same_lines_as_the_output() {
    let Some(etcd) = Program::current_etcd() else { return };
    for program in [subject(), etcd] {
        let restartable = Restartable::new(program);
        let mut run =
            restartable.start(&["--log-outputs=e.log,stdout", "--log-format=console"], &[]);
        wait_until_started(&mut run);
        run.terminate();
        run.wait();
        let file = std::fs::read_to_string(restartable.folder.path().join("e.log"))
            .expect("the log exists");
        let file = fold(&file);
        // etcd's log contains stack traces of its own stop, which have another format.
        let lines: Vec<&str> = file.lines().filter(|line| line.contains("\tinfo\t")).collect();
        let log_lines: Vec<&str> = run
            .output
            .iter()
            .map(String::as_str)
            .filter(|line| line.contains("\tinfo\t"))
            .collect();
        assert_eq!(lines, log_lines);
        let ready = lines.iter().find(|line| line.ends_with(READY));
        let ready = ready.expect("the line has no fields after its message");
        assert_eq!(ready.split('\t').count(), 4, "{ready}");
        let peers = lines.iter().find(|line| line.contains("configuring peer listeners"));
        let peer = &restartable.ports[1];
        let expected =
            format!("\tconfiguring peer listeners\t{{\"listen-peer-urls\": [\"http://{peer}\"]}}");
        assert!(peers.is_some_and(|line| line.ends_with(&expected)), "{peers:?}");
    }
}

#[test]
fn log_files_are_rotated() {
    let Some(etcd) = Program::current_etcd() else { return };
    for program in [subject(), etcd] {
        let restartable = Restartable::new(program);
        let path = restartable.folder.path().join("e.log");
        // The file already has the maximum size of a log file with these settings.
        std::fs::write(&path, vec![b'x'; 1 << 20]).expect("the file can be written");
        let rules = "--log-rotation-config-json={\"maxsize\": 1, \"compress\": true}";
        let flags = ["--log-outputs=e.log,stderr", "--enable-log-rotation", rules];
        let mut run = restartable.start(&flags, &[]);
        wait_until_started(&mut run);
        run.terminate();
        run.wait();
        let file = std::fs::read_to_string(&path).expect("the log exists");
        assert!(file.starts_with("{\"level\":") && file.contains("closed etcd server"));
        let names = std::fs::read_dir(restartable.folder.path()).expect("the directory exists");
        let names =
            names.map(|entry| entry.expect("the directory can be read").file_name().into_string());
        let old: Vec<_> = names.flatten().filter(|name| name.starts_with("e-2")).collect();
        assert!(!old.is_empty(), "{}: the full file was not renamed", restartable.program.name);
    }
}

#[test]
fn the_log_level_is_respected() {
    let restartable = Restartable::new(subject());
    let mut run = restartable.start(
        &["--log-level=warn", "--max-snapshots=5", "--v2-deprecation=write-only-drop-data"],
        &[],
    );
    let line = run.wait_for("--max-snapshots is deprecated").expect("the server logs a warning");
    run.wait_for("--v2-deprecation is deprecated").expect("the server logs a warning");
    assert!(line.contains("\"level\":\"warn\""));
    run.terminate();
    run.wait();
    assert!(run.output.iter().all(|line| !line.contains("\"level\":\"info\"")));
    // A fatal error is logged at every level.
    let mut run = restartable.start(&["--log-level=fatal", "--initial-cluster=a=b"], &[]);
    assert_eq!(run.wait().code(), Some(1));
    let last: Value = serde_json::from_str(run.output.last().expect("there is a line"))
        .expect("the line is JSON");
    assert_eq!(last["level"], "fatal");
    assert_eq!(run.output.len(), 1);
}

#[test]
fn header_fields_are_logged_on_request() {
    let Some(etcd) = Program::current_etcd() else { return };
    // Only etcd writes tokens to its log.
    for (program, logs_tokens) in [(subject(), false), (etcd, true)] {
        let restartable = Restartable::new(program);
        let mut run = restartable.start(&[], &[("GODEBUG", "http2debug=2")]);
        run.wait_for(READY).expect("the server starts");
        let address = restartable.ports[0].parse().expect("the address is valid");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let response = runtime.expect("the runtime starts").block_on(async {
            let put = Call::new("/etcdserverpb.KV/Put", b"\x0a\x01k");
            RawClient::connect(address).await.call(put.header("token", Some("secret"))).await
        });
        assert_eq!(response.expect("the call has a response").code, Some(0));
        let start = "http2: decoded hpack field header field";
        let line =
            run.wait_for(&format!("{start} \":authority\"")).expect("the server logs the field");
        assert!(line.ends_with(&format!(" = {:?}", restartable.ports[0])), "{line}");
        let line =
            run.wait_for(&format!("{start} \"token\" = ")).expect("the server logs the field");
        assert_eq!(line.contains("secret"), logs_tokens, "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_line_of_a_slow_write_has_the_time_in_each_stage() {
    if !quorate_process::require_quorate() {
        return;
    }
    let options = Options::default().flag("--warning-unary-request-duration=1ns");
    let server = tokio::task::block_in_place(|| Server::start(&subject(), options));
    let put = PutRequest { key: "a".into(), ..PutRequest::default() };
    KvClient::new(server.channel()).put(put).await.expect("a valid request");
    let deadline = Instant::now() + TIMEOUT;
    let line = loop {
        if let Some(line) = server.log().lines().find(|line| line.contains("etcdserverpb.KV/Put")) {
            break serde_json::from_str::<Value>(line).expect("JSON");
        }
        assert!(Instant::now() < deadline, "the line is missing in {}", server.log());
        tokio::task::yield_now().await;
    };
    for stage in ["queue", "log", "raft", "apply", "response"] {
        assert!(line[format!("{stage} time")].is_string(), "{stage}: {line}");
    }
    assert_ne!(line["log time"], "0s", "the log was synced: {line}");
}

#[test]
fn systemd_is_notified() {
    let restartable = Restartable::new(subject());
    let path = restartable.folder.path().join("notify");
    let socket = std::os::unix::net::UnixDatagram::bind(&path).expect("the socket is bound");
    socket.set_read_timeout(Some(TIMEOUT)).expect("a timeout can be set");
    let _run = restartable
        .start(&[], &[("NOTIFY_SOCKET", path.to_str().expect("the path is valid UTF-8"))]);
    let mut message = [0; 32];
    let len = socket.recv(&mut message).expect("the server sends a notification");
    assert_eq!(&message[..len], b"READY=1");
}

#[test]
fn auto_compaction_runs() {
    let Some(etcd) = Program::current_etcd() else { return };
    let text = "completed auto periodic compaction";
    let lines = [subject(), etcd].map(|program| {
        let restartable = Restartable::new(program);
        let mut run = restartable.start(&["--auto-compaction-retention=1s"], &[]);
        run.wait_for("serving client traffic").expect("the server starts");
        let endpoint = Endpoint::from_shared(format!("http://{}", restartable.ports[0]));
        let endpoint = endpoint.expect("the URL is valid");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("the runtime starts").block_on(async {
            let mut client = KvClient::new(endpoint.connect_lazy());
            for _ in 0..3 {
                let put = PutRequest { key: "k".into(), ..PutRequest::default() };
                client.put(put).await.expect("the put succeeds");
            }
        });
        // Revision 4 is that of the last put. The first compaction may have an earlier one.
        let line = loop {
            let line = run.wait_for(text).expect("the server compacts");
            let line: Map<String, Value> = serde_json::from_str(&line).expect("the line is JSON");
            if line["revision"] == 4 {
                break line;
            }
        };
        assert!(run.output.iter().any(|line| line.contains("starting auto periodic compaction")));
        let mut line = without_ids(&line);
        for name in VARIABLE_FIELDS.iter().chain(&["took"]) {
            line.remove(*name);
        }
        line
    });
    assert_eq!(lines[0], lines[1]);
}

#[test]
fn signals_that_etcd_ignores_are_ignored() {
    let Some(etcd) = Program::current_etcd() else { return };
    for program in [subject(), etcd] {
        let restartable = Restartable::new(program);
        let mut run = restartable.start(&[], &[]);
        wait_until_started(&mut run);
        let pid =
            i32::try_from(run.id()).ok().and_then(Pid::from_raw).expect("the process id is valid");
        let ignored = [
            Signal::ALARM,
            Signal::IO,
            Signal::POWER,
            Signal::PROF,
            Signal::USR1,
            Signal::USR2,
            Signal::VTALARM,
            Signal::XCPU,
            Signal::XFSZ,
        ];
        for signal in ignored {
            kill_process(pid, signal).expect("a signal can be sent");
        }
        run.terminate();
        // The exit status contains the first signal that was not ignored.
        assert_eq!(run.wait().signal(), Some(Signal::TERM.as_raw()));
    }
}

#[test]
fn the_limit_of_open_files_is_raised() {
    let restartable = Restartable::new(subject());
    let mut run = restartable.start(&[], &[]);
    run.wait_for(READY).expect("the server starts");
    let limits =
        std::fs::read_to_string(format!("/proc/{}/limits", run.id())).expect("the process runs");
    let files = limits
        .lines()
        .find(|line| line.starts_with("Max open files"))
        .expect("the file contains the limit");
    let numbers: Vec<&str> = files.split_whitespace().skip(3).take(2).collect();
    assert_eq!(numbers[0], numbers[1], "{files}");
}
