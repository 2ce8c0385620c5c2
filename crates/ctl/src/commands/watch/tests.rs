//! Tests of `watch`: its arguments, its interactive mode, and the programs that it runs.

use super::*;
use crate::testing::{Output, TestServer, connect, millis};
use api::etcdserverpb::WatchRequest;
use api::etcdserverpb::watch_request::RequestUnion;
use fake_server::FakeServer;
use std::io::{BufReader, Cursor, Read};
use std::time::{Duration, Instant};

#[tokio::test]
async fn input_lines_are_read_in_order_through_a_bounded_channel() {
    let text: String = (0..40).map(|nth| format!("line {nth}\n")).collect();
    let io = Io { input: Box::new(Cursor::new(text)), ..Io::none() };
    let (mut call, _) = crate::testing::call("watch -i");
    let mut lines = read_lines(io, &mut call);
    for nth in 0..40 {
        assert_eq!(lines.recv().await, Some(format!("line {nth}").into_bytes()));
    }
    assert_eq!(lines.recv().await, None);
}

#[tokio::test(start_paused = true)]
async fn lines_start_watches_and_request_their_progress() {
    let (server, (mut call, output)) = (FakeServer::default(), crate::testing::call("watch -i"));
    let (client, mut watches) = (connect(&server), Vec::new());
    // The first `progress` has no effect, because no watch exists yet.
    for line in ["progress", "watch a --progress-notify", "watch --help", "progress"] {
        let result = run_line(&mut call, &client, &mut watches, line.as_bytes()).await;
        assert_eq!(result, Ok(()), "{line}");
    }
    assert_eq!(watches.len(), 1);
    let sent: Vec<WatchRequest> = server.requests("Watch");
    let Some(RequestUnion::CreateRequest(request)) = &sent[0].request_union else {
        panic!("{sent:?}")
    };
    assert!(request.progress_notify, "{request:?}");
    let (_, response) = next_response(&mut watches, 0).await;
    show(&mut call, &response.expect("the watch receives a response"), &[])
        .await
        .expect("the response is printed");
    assert_eq!(output.text(), "progress notify: 1\n");
}

#[tokio::test(start_paused = true)]
async fn a_rejected_watch_does_not_end_the_input() {
    let (server, (mut call, _)) = (FakeServer::default(), crate::testing::call("watch -i"));
    let errors = Output::default();
    call.io.errors = Box::new(errors.clone());
    let (client, mut watches) = (connect(&server), Vec::new());
    server.queue_outcome("Watch", fake_server::Outcome::Fail(EtcdError::PermissionDenied));
    for line in ["watch a", "watch b"] {
        let result = run_line(&mut call, &client, &mut watches, line.as_bytes()).await;
        assert_eq!(result, Ok(()), "{line}");
    }
    assert_eq!(watches.len(), 1, "only the second watch exists");
    let error = "watch was canceled (rpc error: code = PermissionDenied desc = etcdserver: permission denied)\n";
    assert_eq!(errors.text(), error);
}

#[test]
fn only_reasons_that_the_server_sends_as_a_status_are_shown_as_one() {
    let canceled = |message: &str| Error::of_status(Code::Cancelled, message.to_owned());
    let denied = "etcdserver: permission denied";
    let denied_status = format!("rpc error: code = PermissionDenied desc = {denied}");
    for (error, shown) in [
        (canceled("mvcc: watcher range is empty"), "mvcc: watcher range is empty"),
        // The server sends no compacted revision if the start revision of the watch is negative.
        (canceled(EtcdError::Compacted.text()), EtcdError::Compacted.text()),
        (canceled(denied), &denied_status),
    ] {
        let ((mut call, _), errors) = (crate::testing::call("watch a"), Output::default());
        call.io.errors = Box::new(errors.clone());
        print_cancellation(&mut call, &error).expect("the cancellation is printed");
        assert_eq!(errors.text(), format!("watch was canceled ({shown})\n"));
    }
}

/// An input that blocks until the output contains the text (at most 60 s), and then reports its end. `watch -i`
/// exits with code 3 at the end of its input, so this keeps it running until it has printed the expected events.
struct EndAfter(Output, &'static str);

impl Read for EndAfter {
    fn read(&mut self, _: &mut [u8]) -> std::io::Result<usize> {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !self.0.text().contains(self.1) {
            assert!(Instant::now() < deadline, "the output never contains {:?}", self.1);
            std::thread::yield_now();
        }
        Ok(0)
    }
}

#[test]
fn the_other_watches_continue_after_one_is_canceled() {
    let test_server = TestServer::start();
    for value in ["1", "2"] {
        test_server.server.put("a", value);
        test_server.server.put("b", value);
    }
    // The puts have the revisions 2 to 5, so only the first watch starts at a compacted revision.
    test_server.server.compact(4);
    let output = Output::default();
    let lines = Cursor::new("watch a --rev 2\nwatch b --rev 5\n");
    let input = lines.chain(EndAfter(output.clone(), "PUT\nb\n2\n"));
    let input = Box::new(BufReader::new(input));
    let result = test_server.run_with_io(&["watch", "-i"], input, output);
    let compacted = "watch was canceled (etcdserver: mvcc: required revision has been compacted)";
    let end = "Error: error reading watch request line: EOF";
    assert_eq!((result.code, result.errors), (3, format!("{compacted}\n{end}\n")));
}

#[test]
fn a_later_watch_continues_after_a_running_one_is_canceled() {
    let test_server = TestServer::start();
    let server = test_server.server.clone();
    let compaction = std::thread::spawn(move || {
        let deadline = Instant::now() + Duration::from_secs(60);
        while server.requests::<WatchRequest>("Watch").len() < 2 && Instant::now() < deadline {
            std::thread::yield_now();
        }
        // The fake server can compact future revisions, unlike etcd. The puts get the revisions 2 to 4, so the
        // first put is already compacted when it is written. Only the first watch needs that revision.
        server.compact(3);
        for value in ["0", "1", "2"] {
            server.put("b", value);
        }
    });
    let output = Output::default();
    let lines = Cursor::new("watch a --rev 2\nwatch b --rev 3\n");
    let input = Box::new(BufReader::new(lines.chain(EndAfter(output.clone(), "PUT\nb\n2\n"))));
    let result = test_server.run_with_io(&["watch", "-i"], input, output);
    compaction.join().expect("the thread does not panic");
    assert!(result.errors.contains("required revision has been compacted"), "{result:?}");
    assert_eq!(result.output, "PUT\nb\n1\nPUT\nb\n2\n");
}

/// Starts a watch for each of these keys.
async fn watch_keys(server: &FakeServer, keys: &[&str]) -> Vec<WatchWithProgram> {
    let mut watches = Vec::new();
    for key in keys {
        let watcher = connect(server).watch(*key).await.expect("the server responds");
        watches.push(WatchWithProgram { watcher, program: Vec::new() });
    }
    watches
}

/// After a watch is removed, the position at which `next_response` starts can be beyond the end of the list.
#[tokio::test(start_paused = true)]
async fn next_response_wraps_around_after_a_watch_is_removed() {
    let server = FakeServer::default();
    let mut watches = watch_keys(&server, &["a", "b"]).await;
    server.put("b", "1");
    let (last, response) = next_response(&mut watches, 0).await;
    assert!(last == 1 && response.is_ok());
    watches.remove(0);
    // No event exists when the wait starts.
    let ((at, response), _) =
        tokio::join!(next_response(&mut watches, last + 1), async { server.put("b", "2") });
    assert!(at == 0 && response.is_ok());
}

#[tokio::test(start_paused = true)]
async fn watches_with_events_are_read_round_robin() {
    let server = FakeServer::default();
    let mut watches = watch_keys(&server, &["a", "b"]).await;
    for value in ["1", "2", "3"] {
        server.put("a", value);
        server.put("b", value);
    }
    // All events arrive before the clock advances.
    tokio::time::sleep(millis(1)).await;
    let (mut positions, mut poll_start) = (Vec::new(), 0);
    for _ in 0..6 {
        let (at, _) = next_response(&mut watches, poll_start).await;
        positions.push(at);
        poll_start = at + 1;
    }
    assert_eq!(positions, [0, 1, 0, 1, 0, 1]);
}

#[test]
fn a_later_watch_runs_the_program_from_its_own_line() {
    let test_server = TestServer::start();
    for key in ["a", "b"] {
        test_server.server.put(key, "1");
    }
    let folder = tempfile::tempdir().expect("the temporary folder is created");
    let file = folder.path().join("file");
    let output = Output::default();
    let lines = format!("watch a --rev 1\nwatch b --rev 1 -- touch {}\n", file.display());
    let input = Cursor::new(lines).chain(EndAfter(output.clone(), "PUT\nb\n1\n"));
    let input = Box::new(BufReader::new(input));
    assert_eq!(test_server.run_with_io(&["watch", "-i"], input, output).code, 3);
    assert!(file.exists(), "the program of the second watch has not run");
}
