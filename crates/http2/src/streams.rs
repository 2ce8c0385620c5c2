//! The open streams of a connection, in reusable slots, with an index by stream id.
//!
//! - Stream ids only increase, so a new id is appended to a sorted list, and a lookup is a binary
//!   search.
//! - The id of a closed stream stays in the list at first. When more than half of the ids belong to closed streams, one
//!   pass removes all of those ids. Ids of closed streams at the end of the list are removed immediately.

use crate::buffer::Buffer;
use crate::flow::{ReceiveWindow, SendWindow};
use crate::response_message::Parts;
use bytes::Bytes;
use grpc::Status;
use std::collections::VecDeque;
use std::time::Instant;

/// Identifies a stream: by its slot in [`Streams`], and by its id, because slots are reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(crate) slot: u32,
    pub(crate) id: u32,
}

/// An open stream. Its request and its response proceed independently:
///
/// ```text
///  request    open --- END_STREAM received ---> request_ended
///
///  response   not started --- HEADERS ---> head_sent --- DATA, END_STREAM ---> removed
///
///  The rest of the response is sent in this order:
///    1. queue           data that waits for the flow-control windows
///    2. pending_parts   data that is produced when the queue is empty
///    3. end             trailers, or END_STREAM on the last DATA frame
/// ```
///
/// A stream is removed from [`Streams`] after the end of the response, or when either side resets
/// the stream.
#[derive(Debug)]
pub(crate) struct Stream<T> {
    pub(crate) id: u32,
    /// The state that the connection's driver (`driver/`) keeps for the stream.
    pub(crate) driver_state: T,
    /// The deadline for a rapid reset. A cancellation before this time, and before `head_sent`, counts as a rapid
    /// reset: the client did not wait for a response. Too many of them close the connection (`connection/flood.rs`).
    pub(crate) rapid_until: Instant,
    /// The client has sent END_STREAM.
    pub(crate) request_ended: bool,
    /// The HEADERS of the response were sent.
    pub(crate) head_sent: bool,
    /// The stream is in one of the connection's two lists of streams: in `sendable` if it has data to send, or in
    /// `unproduced` if the next part of its message must be produced first.
    pub(crate) is_scheduled: bool,
    pub(crate) send_window: SendWindow,
    pub(crate) receive_window: ReceiveWindow,
    /// Received bytes of the request body that the driver has not consumed yet.
    pub(crate) unconsumed: usize,
    /// Remaining bytes of the request body according to `content-length`; `None` if the request has no such header.
    pub(crate) remaining_body: Option<u64>,
    /// Data of the response that waits for the flow-control windows.
    pub(crate) queue: VecDeque<Bytes>,
    /// Bytes in `queue`.
    pub(crate) queued: usize,
    /// The parts of a message that follow the queue and are not produced yet.
    pub(crate) pending_parts: Option<PendingParts>,
    /// The end of the response, after `queue` and `pending_parts`.
    pub(crate) end: ResponseEnd,
}

/// The remaining parts of a message that is produced while the client reads it.
#[derive(Debug)]
pub(crate) struct PendingParts {
    parts: Box<dyn Parts>,
    /// Bytes of the whole message.
    len: usize,
    /// Bytes that are not produced yet, at least one.
    remaining: usize,
}

impl PendingParts {
    /// `len` is the length of the whole message in bytes, and must not be 0.
    pub(crate) fn new(parts: Box<dyn Parts>, len: usize) -> Self {
        Self { parts, len, remaining: len }
    }

    /// Returns the length of the whole message.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns true if no part was produced yet.
    pub(crate) fn is_unstarted(&self) -> bool {
        self.remaining == self.len
    }

    /// Appends the next part to `out`. Returns the rest of the message, if there is more.
    ///
    /// # Errors
    /// Returns an error if the next part cannot be produced.
    pub(crate) fn next(mut self, out: &mut Buffer) -> Result<Option<Self>, Status> {
        let before = out.len();
        self.parts.next(out)?;
        let len = out.len() - before;
        assert!((1..=self.remaining).contains(&len), "a part must have 1 to `remaining` bytes");
        self.remaining -= len;
        Ok((self.remaining > 0).then_some(self))
    }
}

/// The end of a stream's response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ResponseEnd {
    /// The response is not finished yet, so further data can follow.
    Open,
    /// END_STREAM on the last DATA frame.
    NoTrailers,
    /// Trailers with this HPACK-encoded header block.
    Trailers(Bytes),
}

/// The open streams of a connection.
#[derive(Debug)]
pub(crate) struct Streams<T> {
    slots: Vec<Option<Stream<T>>>,
    /// The indexes of the empty slots.
    free: Vec<u32>,
    /// Stream ids with their slots, sorted. The slot of a closed stream is `CLOSED`.
    ids: Vec<(u32, u32)>,
    /// The number of closed streams in `ids`.
    closed: usize,
}

impl<T> Streams<T> {
    pub(crate) fn new() -> Self {
        Self { slots: Vec::new(), free: Vec::new(), ids: Vec::new(), closed: 0 }
    }

    pub(crate) fn len(&self) -> usize {
        self.ids.len() - self.closed
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds a stream. Its id must be greater than all earlier ones.
    pub(crate) fn insert(&mut self, stream: Stream<T>) -> Key {
        let id = stream.id;
        debug_assert!(self.ids.last().is_none_or(|last| last.0 < id), "stream ids must increase");
        let slot = self.free.pop().unwrap_or_else(|| {
            u32::try_from(self.slots.len()).expect("there are fewer than 2^31 streams")
        });
        match self.slots.get_mut(slot as usize) {
            Some(empty_slot) => *empty_slot = Some(stream),
            None => self.slots.push(Some(stream)),
        }
        self.ids.push((id, slot));
        Key { slot, id }
    }

    pub(crate) fn find(&self, id: u32) -> Option<Key> {
        let index = self.ids.binary_search_by_key(&id, |entry| entry.0).ok()?;
        let slot = self.ids[index].1;
        (slot != CLOSED).then_some(Key { slot, id })
    }

    pub(crate) fn get(&self, key: Key) -> Option<&Stream<T>> {
        let stream = self.slots.get(key.slot as usize)?.as_ref()?;
        (stream.id == key.id).then_some(stream)
    }

    pub(crate) fn get_mut(&mut self, key: Key) -> Option<&mut Stream<T>> {
        let stream = self.slots.get_mut(key.slot as usize)?.as_mut()?;
        (stream.id == key.id).then_some(stream)
    }

    pub(crate) fn remove(&mut self, key: Key) -> Option<Stream<T>> {
        self.get(key)?;
        let stream = self.slots[key.slot as usize].take();
        self.free.push(key.slot);
        let index = self.ids.binary_search_by_key(&key.id, |entry| entry.0);
        self.ids[index.expect("each open stream is in `ids`")].1 = CLOSED;
        self.closed += 1;
        while self.ids.last().is_some_and(|last| last.1 == CLOSED) {
            self.ids.pop();
            self.closed -= 1;
        }
        if self.closed > self.ids.len() / 2 {
            self.ids.retain(|entry| entry.1 != CLOSED);
            self.closed = 0;
        }
        stream
    }

    /// Returns the keys of all open streams, sorted by id.
    pub(crate) fn keys(&self) -> Vec<Key> {
        let live = self.ids.iter().filter(|entry| entry.1 != CLOSED);
        live.map(|&(id, slot)| Key { slot, id }).collect()
    }
}

const CLOSED: u32 = u32::MAX;

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn stream(id: u32) -> Stream<u32> {
        Stream {
            id,
            driver_state: id * 2,
            rapid_until: Instant::now(),
            request_ended: false,
            head_sent: false,
            is_scheduled: false,
            send_window: SendWindow::new(0),
            receive_window: ReceiveWindow::new(0),
            unconsumed: 0,
            remaining_body: None,
            queue: VecDeque::new(),
            queued: 0,
            pending_parts: None,
            end: ResponseEnd::Open,
        }
    }

    #[test]
    fn a_stale_key_does_not_find_the_stream_that_reuses_its_slot() {
        let mut streams = Streams::new();
        let closed = streams.insert(stream(1));
        streams.remove(closed).expect("an open stream");
        let open = streams.insert(stream(3));
        assert_eq!(open.slot, closed.slot, "the slot is reused");
        assert!(streams.get(closed).is_none() && streams.get_mut(closed).is_none());
        assert!(streams.remove(closed).is_none());
        assert_eq!(streams.get_mut(open).map(|stream| stream.id), Some(3));
    }

    proptest! {
        #[test]
        fn streams_match_a_map_model_after_random_operations(steps in prop::collection::vec(any::<u8>(), 0..300)) {
            let (mut streams, mut model) = (Streams::new(), BTreeMap::new());
            let mut id = 1;
            for step in steps {
                if step % 2 == 0 || model.is_empty() {
                    // Ids stay odd, and up to two of them are skipped.
                    id += 2 * u32::from(step / 2 % 3 + 1);
                    model.insert(id, streams.insert(stream(id)));
                } else {
                    let index = usize::from(step) % model.len();
                    let (&id, &key) = model.iter().nth(index).unwrap();
                    model.remove(&id);
                    prop_assert_eq!(streams.remove(key).map(|stream| stream.driver_state), Some(id * 2));
                    prop_assert!(streams.remove(key).is_none());
                    prop_assert!(streams.get_mut(key).is_none());
                }
                prop_assert_eq!(streams.len(), model.len());
                prop_assert_eq!(streams.keys(), model.values().copied().collect::<Vec<_>>());
                for probe in 0..=id + 1 {
                    prop_assert_eq!(streams.find(probe), model.get(&probe).copied());
                }
            }
        }
    }
}
