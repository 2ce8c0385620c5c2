//! Lets a client send large requests without a round trip for each window, while the server has memory for them.
//!
//! The window of a stream is accounted as if it had its usual size, and a wider initial window is a credit on top. So a change
//! visits no stream. After a return to the usual size, the client can overdraw only what the connection's window still allows,
//! because it receives the setting before the next update of that window.

use super::{Connection, StreamData};
use crate::frame::{self, FrameHead};

#[derive(Debug, Default)]
pub(super) struct Credit {
    /// The bytes by which each stream may exceed its window.
    bytes: usize,
    /// After the credit was withdrawn: the bytes of the connection for which it still applies.
    remaining: Option<usize>,
}

impl Credit {
    /// Returns the credit for a received frame of `len` bytes.
    pub(super) fn for_frame(&mut self, len: usize) -> usize {
        match &mut self.remaining {
            Some(0) => *self = Self::default(),
            Some(remaining) => *remaining = remaining.saturating_sub(len),
            None => {}
        }
        self.bytes
    }
}

impl<T: StreamData> Connection<T> {
    pub(crate) fn widen_windows(&mut self, connection_window: u32) {
        let largest_request = self.options.message_bytes_max.saturating_add(grpc::PREFIX_LEN);
        // A stream's window also grows by the size of its request, and the sum must fit into 31 bits.
        let Ok(largest_request @ ..0x4000_0000) = u32::try_from(largest_request) else { return };
        // A few streams that nobody reads must not use up the connection's window.
        let window = largest_request.min(connection_window / 4);
        if self.credit.bytes > 0 || window <= self.options.stream_window {
            return;
        }
        self.credit.bytes = (window - self.options.stream_window) as usize;
        self.send_initial_window(window);
        if let Some(increment) = self.receive_window.enlarge(connection_window as usize) {
            self.put_window_update(0, increment);
        }
    }

    pub(crate) fn narrow_windows(&mut self) {
        if self.credit.bytes > 0 && self.credit.remaining.is_none() {
            self.credit.remaining = Some(self.receive_window.size());
            self.send_initial_window(self.options.stream_window);
        }
    }

    fn send_initial_window(&mut self, window: u32) {
        self.put_frame(FrameHead {
            len: frame::SETTING_LEN,
            kind: frame::SETTINGS,
            flags: 0,
            id: 0,
        });
        self.out.put_slice(&frame::SETTINGS_INITIAL_WINDOW_SIZE.to_be_bytes());
        self.out.put_slice(&window.to_be_bytes());
    }
}
