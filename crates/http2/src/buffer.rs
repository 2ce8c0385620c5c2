//! An output buffer: a list of shared byte slices, followed by a tail that encoders write to.
//!
//! - Bytes are sent in the order in which they were added.
//! - Short slices are copied into the tail, because a copy is cheaper than another slice.

use bytes::{Buf as _, Bytes, BytesMut};
use std::collections::VecDeque;
use std::io::IoSlice;

/// An output buffer.
#[derive(Debug, Default)]
pub struct Buffer {
    /// The bytes before the tail.
    pieces: VecDeque<Bytes>,
    /// Total number of bytes in `pieces`.
    pieces_len: usize,
    tail: BytesMut,
}

impl Buffer {
    /// Creates an empty buffer whose tail has a capacity of `len` bytes.
    #[must_use]
    pub fn with_capacity(len: usize) -> Self {
        Self { tail: BytesMut::with_capacity(len), ..Self::default() }
    }

    /// Appends a copy of `bytes`.
    pub fn put_slice(&mut self, bytes: &[u8]) {
        self.tail.extend_from_slice(bytes);
    }

    /// Appends `bytes`. They are copied only if they are shorter than `SHARED_BYTES_MIN`.
    pub fn put(&mut self, bytes: Bytes) {
        if bytes.len() < SHARED_BYTES_MIN.get() {
            self.tail.extend_from_slice(&bytes);
            return;
        }
        self.freeze_tail();
        self.pieces_len += bytes.len();
        self.pieces.push_back(bytes);
    }

    /// Returns the end of the buffer, for encoders that write to a `BufMut`.
    pub fn tail(&mut self) -> &mut BytesMut {
        &mut self.tail
    }

    /// Returns the number of bytes in the buffer.
    #[must_use]
    pub fn len(&self) -> usize {
        self.pieces_len + self.tail.len()
    }

    /// Returns a copy of all bytes.
    #[must_use]
    pub fn to_vec(&self) -> Vec<u8> {
        self.pieces().flatten().copied().collect()
    }

    /// Returns all bytes, as slices in order.
    pub(crate) fn pieces(&self) -> impl Iterator<Item = &[u8]> {
        let tail = Some(&self.tail[..]).filter(|tail| !tail.is_empty());
        self.pieces.iter().map(|piece| &piece[..]).chain(tail)
    }

    /// Returns true if the buffer is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Moves the tail to the end of `pieces`.
    fn freeze_tail(&mut self) {
        if !self.tail.is_empty() {
            let frozen = self.tail.split().freeze();
            self.pieces_len += frozen.len();
            self.pieces.push_back(frozen);
        }
    }

    /// Appends all bytes to `queue`, as slices.
    pub(crate) fn drain_into(mut self, queue: &mut VecDeque<Bytes>) {
        self.freeze_tail();
        queue.append(&mut self.pieces);
    }

    /// Fills `slices` with the first slices of the buffer, for a vectored write. Returns the number of filled elements.
    pub(crate) fn slices<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let mut filled = 0;
        for (slice, bytes) in slices.iter_mut().zip(self.pieces()) {
            *slice = IoSlice::new(bytes);
            filled += 1;
        }
        filled
    }

    /// Returns the first slice.
    pub(crate) fn first(&self) -> &[u8] {
        self.pieces.front().map_or(&self.tail[..], |piece| &piece[..])
    }

    /// Returns true if all bytes are in the tail.
    pub(crate) fn is_contiguous(&self) -> bool {
        self.pieces.is_empty()
    }

    /// Removes the first `count` bytes.
    pub(crate) fn advance(&mut self, mut count: usize) {
        while let Some(piece) = self.pieces.front_mut() {
            if count < piece.len() {
                piece.advance(count);
                self.pieces_len -= count;
                return;
            }
            count -= piece.len();
            self.pieces_len -= piece.len();
            self.pieces.pop_front();
        }
        if count < self.tail.len() {
            self.tail.advance(count);
            return;
        }
        assert_eq!(count, self.tail.len(), "`count` must not exceed the buffer's length");
        self.tail.clear();
        // Frees the memory that a burst needed: the connection may be idle for days. Unlike `capacity`, `try_reclaim`
        // also counts the part of the allocation that partial writes have passed.
        if self.tail.try_reclaim(IDLE_OUTPUT_BYTES_MAX.get() + 1) {
            self.tail = BytesMut::new();
        }
    }
}

limits::limit! {
    /// Minimum size in bytes of a piece of a message that is sent without a copy. Copying a shorter piece is faster
    /// than sending it as a separate slice.
    pub(crate) const SHARED_BYTES_MIN: usize = 4 << 10, random_min 1;

    /// Maximum capacity in bytes that the tail keeps once the buffer is empty.
    const IDLE_OUTPUT_BYTES_MAX: usize = 64 << 10, random_min 1;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contents(buffer: &Buffer) -> Vec<u8> {
        let mut slices = [IoSlice::new(&[]); 8];
        let filled = buffer.slices(&mut slices);
        slices[..filled].iter().flat_map(|slice| slice.iter().copied()).collect()
    }

    #[test]
    fn large_pieces_are_not_copied() {
        let _limit = SHARED_BYTES_MIN.set(3);
        let mut buffer = Buffer::default();
        for piece in [&b"ab"[..], b"cd", b"efg", b"h"] {
            buffer.put(Bytes::from_static(piece));
        }
        assert_eq!(buffer.pieces().collect::<Vec<_>>(), [&b"abcd"[..], b"efg", b"h"]);
    }

    #[test]
    fn the_memory_of_a_large_output_is_freed() {
        let _limit = IDLE_OUTPUT_BYTES_MAX.set(10);
        for (len, kept) in [(10, 10), (11, 0)] {
            let mut buffer = Buffer::with_capacity(len);
            buffer.put_slice(&vec![0; len]);
            buffer.advance(len);
            assert_eq!(buffer.tail.capacity(), kept);
        }
        let mut buffer = Buffer::with_capacity(100);
        buffer.put_slice(&[0; 100]);
        buffer.advance(95);
        buffer.advance(5);
        assert_eq!(buffer.tail.capacity(), 0, "the output was written in two parts");
    }

    #[test]
    fn a_buffer_matches_a_vec_model_after_random_operations() {
        let _limits = [SHARED_BYTES_MIN.set(5), IDLE_OUTPUT_BYTES_MAX.set(8)];
        let (mut rng, mut buffer, mut model) =
            (testkit::Rng::new(1), Buffer::default(), Vec::<u8>::new());
        for step in 0..5000_usize {
            let piece = vec![step.to_le_bytes()[0]; rng.below(12)];
            match rng.below(6_u8) {
                0 => buffer.put_slice(&piece),
                1 => buffer.tail().extend_from_slice(&piece),
                2 => buffer.put(piece.clone().into()),
                _ => {
                    let count = rng.below(model.len().min(25) + 1);
                    buffer.advance(count);
                    model.drain(..count);
                    assert_eq!(buffer.to_vec(), model, "step {step}");
                    assert_eq!((buffer.len(), buffer.is_empty()), (model.len(), model.is_empty()));
                    assert!(model.starts_with(buffer.first()));
                    assert!(buffer.is_empty() || !buffer.first().is_empty());
                    continue;
                }
            }
            model.extend_from_slice(&piece);
        }
        let mut queue = VecDeque::from([Bytes::from_static(b"first")]);
        buffer.drain_into(&mut queue);
        assert_eq!(
            queue.into_iter().flatten().collect::<Vec<_>>(),
            [&b"first"[..], &model].concat()
        );
    }

    #[test]
    fn pieces_keep_their_order() {
        let large = Bytes::from(vec![7; 4096]);
        let mut buffer = Buffer::default();
        buffer.put_slice(b"ab");
        buffer.put(Bytes::from_static(b"c"));
        buffer.put(large.clone());
        buffer.put_slice(b"d");
        let mut expected = [b"abc".to_vec(), large.to_vec(), b"d".to_vec()].concat();
        assert_eq!((buffer.len(), contents(&buffer)), (expected.len(), expected.clone()));
        assert!(buffer.pieces.iter().any(|piece| piece.as_ptr() == large.as_ptr()));
        for count in [0, 1, 3, 4094, 2] {
            buffer.advance(count);
            expected.drain(..count);
            assert_eq!((buffer.len(), contents(&buffer)), (expected.len(), expected.clone()));
        }
        assert!(buffer.is_empty());
    }
}
