//! Compares the server's receive windows with those that a simulated client tracks, over random sequences of actions.
//! No matter how requests and responses end, the client must be able to send again after the server has consumed the
//! data.

use super::test_peer::{REQUEST, TestConnection};
use crate::connection::Event;
use crate::connection::closing::CLOSING_STREAMS_MAX;
use crate::error::Reason;
use crate::frame;
use crate::options::Options;
use crate::streams::Key;
use std::collections::BTreeMap;
use testkit::Rng;

const CONNECTION_WINDOW: usize = 65_535;
const STREAM_WINDOW: usize = 20_000;

/// A stream that the server has not closed.
struct ServerStream {
    key: Key,
    /// Received bytes that were not consumed yet.
    unconsumed: usize,
    /// Consumed bytes for which the window of the stream was not reopened yet.
    withheld: usize,
}

/// The connection under test (in `peer`), the client's view of the windows, and the server's view of the streams.
struct Windows {
    peer: TestConnection,
    /// The window of each stream on which the client can still send.
    client_windows: BTreeMap<u32, usize>,
    client_connection_window: usize,
    server_streams: Vec<ServerStream>,
    next_id: u32,
}

impl Windows {
    fn new() -> Self {
        let options = Options {
            stream_window: u32::try_from(STREAM_WINDOW).expect("the window size fits into u32"),
            connection_window: u32::try_from(CONNECTION_WINDOW)
                .expect("the window size fits into u32"),
            ..Options::default()
        };
        Self {
            peer: TestConnection::new(options),
            client_windows: BTreeMap::new(),
            client_connection_window: CONNECTION_WINDOW,
            server_streams: Vec::new(),
            next_id: 1,
        }
    }

    /// Performs one random action of the client or of the server.
    fn step(&mut self, rng: &mut Rng) {
        let client_ids: Vec<u32> = self.client_windows.keys().copied().collect();
        match rng.below(16_u32) {
            // The ranges overlap on purpose: if the client has five streams, 0 and 1 also send data.
            0..=1 if client_ids.len() < 5 => self.open(),
            0..=6 if !client_ids.is_empty() => self.send_data(rng.pick(&client_ids), rng),
            7 if !client_ids.is_empty() => {
                let id = rng.pick(&client_ids);
                self.client_windows.remove(&id);
                // The error code 8 is CANCEL.
                self.pass_to_server(frame::RST_STREAM, 0, id, &[0, 0, 0, 8]);
            }
            8 => self.pass_to_client(),
            9..=12 if !self.server_streams.is_empty() => self.consume(rng),
            13 if !self.server_streams.is_empty() => {
                let index = rng.below(self.server_streams.len());
                let stream = &mut self.server_streams[index];
                let withheld = std::mem::take(&mut stream.withheld);
                self.peer.connection.reopen_stream_window(stream.key, withheld);
            }
            14 if !self.server_streams.is_empty() => {
                let key = self.server_streams[rng.below(self.server_streams.len())].key;
                // A complete response, with only the field `:status: 200`.
                self.peer.connection.send_head(key, b"\x88", true);
            }
            15 if !self.server_streams.is_empty() => {
                let key = self.server_streams[rng.below(self.server_streams.len())].key;
                self.peer.connection.reset(key, Reason::INTERNAL_ERROR);
            }
            _ => {}
        }
        while self.peer.connection.next_closed().is_some() {}
        let connection = &self.peer.connection;
        self.server_streams.retain(|stream| connection.stream(stream.key).is_some());
    }

    fn open(&mut self) {
        let id = self.next_id;
        self.next_id += 2;
        self.pass_to_server(frame::HEADERS, frame::END_HEADERS, id, REQUEST);
        self.client_windows.insert(id, STREAM_WINDOW);
    }

    /// Sends DATA within the windows and the default frame size of 16,384 bytes, sometimes with padding.
    fn send_data(&mut self, id: u32, rng: &mut Rng) {
        let window = self.client_windows[&id].min(self.client_connection_window).min(16_384);
        let (len, is_padded, ends) = (rng.below(window + 1), rng.one_in(3), rng.one_in(20));
        let mut payload = vec![0; len];
        let mut flags = if ends { frame::END_STREAM } else { 0 };
        if is_padded && len > 0 {
            flags |= frame::PADDED;
            payload[0] =
                u8::try_from(rng.below(len.min(256))).expect("the padding length is below 256");
        }
        self.client_connection_window -= len;
        *self.client_windows.get_mut(&id).expect("an open stream") -= len;
        if ends {
            self.client_windows.remove(&id);
        }
        self.pass_to_server(frame::DATA, flags, id, &payload);
    }

    /// Passes a frame of the client to the server.
    fn pass_to_server(&mut self, kind: u8, flags: u8, id: u32, payload: &[u8]) {
        let events = self.peer.receive_frame(kind, flags, id, payload);
        for event in events.expect("the client respects all windows") {
            match event {
                Event::Head { key, .. } => {
                    self.server_streams.push(ServerStream { key, unconsumed: 0, withheld: 0 });
                }
                Event::Data { key, data, .. } => {
                    let stream = self.server_streams.iter_mut().find(|stream| stream.key == key);
                    stream.expect("an open stream").unconsumed += data.len();
                }
                Event::Trailers { .. } => panic!("the client sends no trailers"),
            }
        }
    }

    /// Consumes some received bytes of a random stream. In half of the cases, this reopens only the window of the
    /// connection, and a later step reopens the window of the stream.
    fn consume(&mut self, rng: &mut Rng) {
        let index = rng.below(self.server_streams.len());
        let stream = &mut self.server_streams[index];
        let len = rng.below(stream.unconsumed + 1);
        stream.unconsumed -= len;
        if rng.one_in(2) {
            self.peer.connection.consume(stream.key, len);
        } else {
            self.peer.connection.consume_connection_window(stream.key, len);
            stream.withheld += len;
        }
    }

    /// Passes the frames of the server to the client, and checks the windows. The client learns of a reset only here,
    /// so until then it can send on a stream that the server has closed.
    fn pass_to_client(&mut self) {
        for (head, payload) in self.peer.frames() {
            let number = || frame::read_u32(&payload);
            match head.kind {
                frame::WINDOW_UPDATE if head.id == 0 => {
                    self.client_connection_window += number() as usize;
                }
                frame::WINDOW_UPDATE => {
                    let window = self.client_windows.get_mut(&head.id);
                    window.into_iter().for_each(|window| *window += number() as usize);
                }
                frame::RST_STREAM => {
                    let reason = Reason(number());
                    assert!([Reason::NO_ERROR, Reason::INTERNAL_ERROR].contains(&reason));
                    self.client_windows.remove(&head.id);
                }
                frame::HEADERS => {}
                other => panic!("unexpected frame of type {other}"),
            }
        }
        // The server sends WINDOW_UPDATE once half of a window is consumed. So the bytes that the client may send and
        // those that the server has not consumed must add up to more than half of the window, and at most all of it.
        let unconsumed: usize = self.server_streams.iter().map(|stream| stream.unconsumed).sum();
        let available = self.client_connection_window + unconsumed;
        assert!(available > CONNECTION_WINDOW / 2, "only {available} bytes on the connection");
        assert!(available <= CONNECTION_WINDOW, "{available} bytes on the connection");
        for (id, window) in &self.client_windows {
            let stream = self.server_streams.iter().find(|stream| stream.key.id == *id);
            let unreleased = stream.map_or(0, |stream| stream.unconsumed + stream.withheld);
            let available = window + unreleased;
            assert!(available > STREAM_WINDOW / 2, "only {available} bytes on stream {id}");
            assert!(available <= STREAM_WINDOW, "{available} bytes on stream {id}");
        }
    }
}

#[test]
fn no_part_of_a_receive_window_is_lost() {
    for seed in 0..40 {
        // With the limit 2, the server must reset half-closed streams, whose response has ended before their request.
        let _limit = CLOSING_STREAMS_MAX.set(if seed % 2 == 0 { 2 } else { 1000 });
        let (mut rng, mut windows) = (Rng::new(seed), Windows::new());
        for _ in 0..500 {
            windows.step(&mut rng);
        }
        windows.pass_to_client();
    }
}
