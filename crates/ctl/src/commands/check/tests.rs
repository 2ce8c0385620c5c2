//! Tests `check perf` and `check datascale`, with few keys and a fake server.
//!
//! `check_rate(call, rate, count, writers)` runs `check perf`, and `check_memory(call, count, writers)` runs `check
//! datascale`. Both put `count` keys; `rate` is in puts per second.

use super::*;
use crate::testing::{Output, call};
use api::etcdserverpb::{DefragmentResponse, PutRequest};
use client::EtcdError;
use fake_server::FakeServer;
use std::net::SocketAddr;
use tokio::io::copy_bidirectional;
use tokio::net::TcpListener;

#[test]
fn the_report_has_a_line_for_each_criterion() {
    // Evaluates 20 puts at `rate` per second, against a target of 20 per second. Their durations alternate between
    // `seconds[0]` and `seconds[1]`.
    let check = |rate: u32, seconds: [f64; 2], has_passed: bool, lines: [&str; 3]| {
        let durations = std::iter::repeat_n(seconds, 10).flatten().collect();
        let total = 20 * SECOND / rate;
        let outcome = Outcome { durations, total, ..Outcome::default() };
        let verdict = if has_passed { "PASS\n" } else { "FAIL\n" };
        assert_eq!(evaluate(&outcome, 20.0), (lines.concat() + verdict, has_passed));
    };
    // The report shows the rate plus 1, as etcdctl does.
    let throughput = "PASS: Throughput is 21 writes/s\n";
    let slowest = "PASS: Slowest request took 0.500000s\n";
    let deviation = "PASS: Stddev is 0.000000s\n";
    check(20, [0.5, 0.5], true, [throughput, slowest, deviation]);
    let low = "FAIL: Throughput too low: 17 writes/s\n";
    check(16, [0.5, 0.5], false, [low, slowest, deviation]);
    let slow = "Slowest request took too long: 0.501000s\n";
    check(20, [0.501, 0.501], false, [throughput, slow, deviation]);
    let uneven = "Stddev too high: 0.125000s\n";
    check(20, [0.25, 0.5], false, [throughput, slowest, uneven]);
}

#[test]
fn the_rate_must_exceed_nine_tenths_of_the_target() {
    for (puts, has_passed) in [(18, false), (19, true)] {
        let outcome = Outcome { durations: vec![0.0; puts], total: SECOND, ..Outcome::default() };
        assert_eq!(evaluate(&outcome, 20.0).1, has_passed, "{puts} puts in a second");
    }
}

/// Listens on a free port.
async fn bind() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let address = listener.local_addr().expect("a listener has an address");
    (listener, address)
}

/// Serves gRPC and a metrics page. Each request for the page returns the next size of `memory_usage`, in bytes.
/// After the last size, the connection of such a request is closed without a response.
async fn listen(server: &FakeServer, memory_usage: &'static [u64]) -> SocketAddr {
    let (listener, address) = bind().await;
    let (server, mut sizes) = (server.clone(), memory_usage.iter().copied());
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut first_byte = [0];
            stream.peek(&mut first_byte).await.expect("the client sends a request");
            // A request for the metrics page starts with `GET`, and a gRPC connection with the HTTP/2 preface.
            if first_byte != *b"G" {
                let mut backend = server.open();
                tokio::spawn(async move { copy_bidirectional(&mut stream, &mut backend).await });
            } else if let Some(size) = sizes.next() {
                let mut request = Vec::new();
                while !request.ends_with(b"\r\n\r\n") {
                    stream.read_buf(&mut request).await.expect("the request is complete");
                }
                let page =
                    format!("HTTP/1.0 200 OK\r\n\r\na 1\nprocess_resident_memory_bytes {size}\n");
                stream.write_all(page.as_bytes()).await.expect("the client reads");
            }
        }
    });
    address
}

/// Returns a call of `check` with the subcommand and flags in `words`, and the call's output.
fn check_call(words: &str, address: SocketAddr) -> (Call, Output) {
    call(&format!("check {words} --prefix p/ --endpoints {address}"))
}

#[tokio::test]
async fn a_check_deletes_its_keys_and_reports_the_used_memory() {
    let server = FakeServer::default();
    let address = listen(&server, &[1 << 20, 3 << 20]).await;
    let defragmented = fake_server::Outcome::message(&DefragmentResponse::default());
    server.queue_outcome("Defragment", defragmented);
    let (mut call, output) = check_call("datascale --auto-compact --auto-defrag", address);
    assert_eq!(check_memory(&mut call, 5, 2).await, Ok(()));
    let want = format!(
        "Start data scale check for work load [5 key-value pairs, 1024 bytes per key-value, 2 concurrent \
         clients].\nCompacting with revision 7\nCompacted with revision 7\n\
         Defragmenting \"{address}\"\nDefragmented \"{address}\"\n\
         PASS: Approximate system memory used : 2.00 MB.\n"
    );
    assert_eq!(output.text(), want);
    let puts: Vec<PutRequest> = server.requests("Put");
    // Each key has the prefix `p/` and 512 further bytes.
    assert!(puts.iter().all(|put| put.key.len() == 514 && put.value.len() == 512));
    assert_eq!(puts.len(), 5);
    // `put` returns its revision. The first revision is 1; the five puts, the deletion and this put add one each.
    assert_eq!(server.put("a", ""), 8);
}

#[tokio::test]
async fn failed_puts_and_missing_metrics_fail_the_check() {
    let server = FakeServer::default();
    let start = "Start data scale check for work load [1 key-value pairs, 1024 bytes per key-value, 1 concurrent \
                 clients].\n";
    let failed = |output: &str| (Err(Exit::silent(1)), output.to_owned());

    let address = listen(&server, &[1, 1]).await;
    server.queue_outcome("Put", fake_server::Outcome::Fail(EtcdError::NoSpace));
    let (mut call, output) = check_call("datascale", address);
    let result = check_memory(&mut call, 1, 1).await;
    let error =
        "FAIL: too many errors\nFAIL: ERROR(etcdserver: mvcc: database space exceeded) -> 1\n";
    assert_eq!((result, output.text()), failed(&format!("{start}{error}")));

    // The metrics page is served before the puts, but not after them.
    let address = listen(&server, &[1]).await;
    let (mut call, output) = check_call("datascale", address);
    let result = check_memory(&mut call, 1, 1).await;
    let error = "fetch error: connection reset by peer\n\
                 FAIL: Could not read process_resident_memory_bytes after the put operations.\n";
    assert_eq!((result, output.text()), failed(&format!("{start}{error}")));
}

#[test]
fn loads_have_short_and_long_names() {
    // `level_for_load` uses `--load` to select one of four values, here the numbers 1 to 4.
    let select = |load| level_for_load(&call(&format!("check perf --load {load}")).0, [1, 2, 3, 4]);
    for (expected, names) in
        [(1, ["s", "small"]), (2, ["m", "medium"]), (3, ["l", "large"]), (4, ["xl", "xLarge"])]
    {
        assert_eq!(names.map(select), [Ok(expected), Ok(expected)]);
    }
    assert_eq!(select("x"), Err(Exit::bad_flag_value("unknown load option x")));
}

/// The exit code shows scripts whether the cluster is fast enough.
#[tokio::test]
async fn the_exit_code_matches_the_verdict_of_the_report() {
    let server = FakeServer::default();
    let address = server.listen().await;
    for slow in [false, true] {
        if slow {
            // The check fails if a request takes longer than 0.5 seconds.
            server.queue_outcome("Put", fake_server::Outcome::Delay(SECOND * 3 / 5));
        }
        let (mut call, output) = check_call("perf", address);
        let result = check_rate(&mut call, 1, 1, 1).await;
        // On a busy machine, the check can fail even without the delay, so read the verdict from the output.
        let has_passed = output.text().ends_with("\nPASS\n");
        assert!(!(slow && has_passed), "{}", output.text());
        assert_eq!(result, if has_passed { Ok(()) } else { Err(Exit::silent(1)) });
    }
}

#[tokio::test]
async fn a_failed_cleanup_is_reported() {
    let server = FakeServer::default();
    let address = server.listen().await;
    server.queue_outcome("DeleteRange", fake_server::Outcome::Fail(EtcdError::NoSpace));
    let (mut call, output) = check_call("perf", address);
    // The result depends on the speed of this machine.
    let _ = check_rate(&mut call, 1000, 2, 1).await;
    let error = "FAIL: Cleanup failed during key deletion: ERROR(etcdserver: mvcc: database space exceeded)\n";
    assert!(output.text().starts_with(error), "{}", output.text());
    // The keys were not deleted, so the next check rejects the prefix.
    let (mut call, _) = check_call("perf", address);
    let text = "prefix \"p/\" has keys. Delete with 'etcdctl del --prefix p/' first";
    assert_eq!(check_rate(&mut call, 1000, 2, 1).await, Err(Exit::invalid_input(text)));
}

#[tokio::test]
async fn failures_to_fetch_the_metrics_are_reported_and_tls_flags_select_https() {
    let (_silent, address) = bind().await;
    for (flags, error) in [
        (format!("{address} --command-timeout 10ms"), "context deadline exceeded"),
        (format!("ftp://{address}"), "must start with http://"),
        (
            format!("https://{address} --cacert /nowhere"),
            "open /nowhere: no such file or directory",
        ),
        (format!("https://{address} --cacert /dev/null"), "/dev/null"),
    ] {
        let (call, _) = call(&format!("check datascale --endpoints {flags}"));
        let message = metrics(&call).await.expect_err(&flags);
        assert!(message.contains(error), "{message}");
    }
    // With TLS flags, an endpoint without a scheme uses HTTPS. This needs a new listener, because the connection that
    // timed out above is still in the accept queue of the first one.
    let (listener, address) = bind().await;
    let (call, _) = call(&format!(
        "check datascale --insecure-skip-tls-verify --insecure-transport=false --endpoints {address}"
    ));
    let (result, first_byte) = tokio::join!(metrics(&call), async {
        let (mut stream, _) = listener.accept().await.expect("the client connects");
        let mut first_byte = [0];
        stream.read_exact(&mut first_byte).await.expect("the client sends data");
        first_byte[0]
    });
    result.expect_err("the handshake fails");
    assert_eq!(first_byte, 22, "22 is the record type of a TLS handshake");
}
