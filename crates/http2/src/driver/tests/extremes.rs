//! Tests a connection's task with messages and options of extreme size.

use super::transport::written;
use super::*;
use crate::buffer::Buffer;
use crate::deadline::STALE_DEADLINES_MAX;
use crate::handler::Route;
use crate::head::Head;
use crate::responder::Responder;
use crate::response_message::ResponseMessage;
use grpc::Code;

/// A message of 4 GiB, which is one byte more than the prefix of a gRPC message can announce.
struct HugeMessage;

impl ResponseMessage for HugeMessage {
    fn encoded_len(&self) -> usize {
        1 << 32
    }

    fn encode(self, _: &mut Buffer) {
        panic!("the prefix of a gRPC message cannot express this length");
    }
}

/// Sends a huge message as the response to each call, and records the status of ended calls.
struct HugeResponses(Vec<Code>);

impl Handler for HugeResponses {
    type Response = HugeMessage;
    type Call = ();

    fn open(&mut self, _: &Head<'_>, responder: &Responder<HugeMessage>) -> Route<()> {
        responder.clone().send_last(HugeMessage);
        Route::Unary(())
    }

    fn message(&mut self, (): &mut (), _: Bytes) {}

    fn half_closed(&mut self, (): &mut ()) {}

    fn closed(&mut self, (): (), code: Code) {
        self.0.push(code);
    }
}

#[tokio::test]
async fn a_message_of_4_gib_resets_its_stream() {
    let call = frame(HEADERS, END_HEADERS, 1, &call("/t.T/Any"));
    let input = [[preface(), call].concat()].into();
    let stream = RecordingTransport { input, ..RecordingTransport::default() };
    let handler = HugeResponses(Vec::new());
    let mut driver = Driver::new(stream, BytesMut::new(), Arc::default(), handler, service);
    poll_once(&mut driver).await;
    let frames = written(&mut driver.stream);
    let last = frames.last().expect("the server resets the stream");
    assert_eq!((last.kind, last.id, last.number(0)), (RST_STREAM, 1, Reason::INTERNAL_ERROR.0));
    assert_eq!(driver.handler.0, [Code::Cancelled]);
}

#[tokio::test]
async fn a_message_of_4_gib_in_small_parts_resets_its_stream() {
    let mut client = Client::open(Options::default()).await;
    // The arguments of `request` are the length of the response, the size of its parts, and the offset of a failure.
    // An offset that equals the length means no failure.
    client.call(1, "/t.T/Parts", &ByteSequence::request(1 << 32, 100, 1 << 32)).await;
    let frames = client.response(1).await;
    assert_eq!((frames.len(), frames[0].kind), (1, RST_STREAM), "{frames:?}");
    assert_eq!(Reason(frames[0].number(0)), Reason::INTERNAL_ERROR);
}

/// Timeouts of `Duration::MAX` must neither expire nor overflow when they are added to a time. For a message in parts,
/// the server also adds extra time to the timeout, depending on the length, and this sum must not overflow either. The
/// test lowers the minimum rate to 1 byte per second, so that even 100 bytes get extra time.
#[tokio::test(start_paused = true)]
async fn all_timeouts_can_be_disabled() {
    let _limit = RESPONSE_BYTES_PER_SECOND_MIN.set(1);
    let never = Duration::MAX;
    let options = Options {
        handshake_timeout: never,
        keepalive_interval: never,
        stall_timeout: never,
        ..Options::default()
    };
    let mut client = Client::open(options).await;
    for id in [1, 3] {
        client.call(id, "/t.T/Parts", &ByteSequence::request(100, 30, 100)).await;
        assert_eq!(data(&client.response(id).await), message(&text(100)));
        tokio::time::advance(Duration::from_secs(1 << 30)).await;
    }
}

/// The three `Echo` calls end at once, and leave their deadlines in the connection's heap. When the first `Never` call
/// expires, the connection removes these stale deadlines. It must keep the deadline of the second `Never` call.
#[tokio::test(start_paused = true)]
async fn removing_stale_deadlines_keeps_the_deadlines_of_open_calls() {
    let _limit = STALE_DEADLINES_MAX.set(1);
    let mut client = Client::open(Options::default()).await;
    let start = Instant::now();
    let calls = [("Never", "1S"), ("Never", "5S"), ("Echo", "3S"), ("Echo", "3S"), ("Echo", "3S")];
    for ((method, timeout), id) in calls.into_iter().zip((1..).step_by(2)) {
        let call = call_with(&format!("/t.T/{method}"), &[("grpc-timeout", timeout)]);
        client.send(&frame(HEADERS, END_HEADERS, id, &call)).await;
        if method == "Echo" {
            client.send(&frame(DATA, END_STREAM, id, &message(b"x"))).await;
            assert!(has(&client.response(id).await, "grpc-status", "0"));
        }
    }
    // Status 4 is `DEADLINE_EXCEEDED`.
    for (id, seconds) in [(1, 1), (3, 5)] {
        assert!(has(&client.response(id).await, "grpc-status", "4"));
        assert_eq!(start.elapsed().as_secs(), seconds);
    }
}
