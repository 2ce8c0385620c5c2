//! Flow-control windows (RFC 9113, section 5.2), of a connection or of a stream.
//!
//! - A window never exceeds 2^31-1. A send window can become negative when the peer reduces
//!   SETTINGS_INITIAL_WINDOW_SIZE.
//! - A WINDOW_UPDATE is only sent once half of the receive window has been consumed, not for each DATA frame.

/// The receive window: the bytes that a peer may still send.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReceiveWindow {
    /// Bytes that were received, and that no WINDOW_UPDATE has returned yet.
    used: usize,
    /// Bytes that were consumed since the last WINDOW_UPDATE.
    consumed: usize,
    /// The full size of the window.
    size: usize,
}

impl ReceiveWindow {
    pub(crate) fn new(size: u32) -> Self {
        let size = size as usize;
        Self { used: 0, consumed: 0, size }
    }

    /// Counts `len` received bytes. If they exceed the window, returns false and leaves the window unchanged.
    #[must_use]
    pub(crate) fn receive(&mut self, len: usize) -> bool {
        self.receive_with_credit(len, 0)
    }

    /// Like [`Self::receive`], for a window that is larger by `credit`.
    #[must_use]
    pub(crate) fn receive_with_credit(&mut self, len: usize, credit: usize) -> bool {
        let fits = len <= (self.size + credit).saturating_sub(self.used);
        if fits {
            self.used += len;
        }
        fits
    }

    pub(crate) fn size(&self) -> usize {
        self.size
    }

    /// Counts `len` received bytes as consumed: the server has processed or dropped them, so the peer may send as many
    /// again. Returns the increment for a WINDOW_UPDATE, if one is due.
    #[must_use]
    pub(crate) fn consume(&mut self, len: usize) -> Option<u32> {
        self.consumed += len;
        debug_assert!(self.consumed <= self.used, "received bytes must be consumed only once");
        if self.consumed < self.size / 2 {
            return None;
        }
        let update = std::mem::take(&mut self.consumed);
        self.used -= update;
        Some(u32::try_from(update).expect("a window is smaller than 2^31"))
    }

    /// Enlarges the window to `size`. Returns the increment for a WINDOW_UPDATE, unless the window has that size.
    #[must_use]
    pub(crate) fn enlarge(&mut self, size: usize) -> Option<u32> {
        let increment = size.min(i32::MAX as usize).saturating_sub(self.size);
        self.size += increment;
        u32::try_from(increment).ok().filter(|increment| *increment > 0)
    }

    /// Counts all received bytes as consumed. Returns the increment for a WINDOW_UPDATE, if one is due.
    #[must_use]
    pub(crate) fn consume_all(&mut self) -> Option<u32> {
        // `used` includes the bytes in `consumed`, so they must not be counted twice.
        self.consumed = 0;
        self.consume(self.used)
    }
}

/// The send window: the bytes that may still be sent to a peer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SendWindow(i64);

impl SendWindow {
    pub(crate) fn new(size: u32) -> Self {
        Self(i64::from(size))
    }

    /// Returns the number of bytes that may be sent.
    pub(crate) fn available(self) -> usize {
        usize::try_from(self.0).unwrap_or(0)
    }

    pub(crate) fn send(&mut self, len: usize) {
        debug_assert!(len <= self.available(), "the data must fit into the window");
        self.0 -= len as i64;
    }

    /// Changes the window by `difference` bytes. Returns false if the window then exceeds `WINDOW_MAX`.
    #[must_use]
    pub(crate) fn adjust(&mut self, difference: i64) -> bool {
        self.0 += difference;
        self.0 <= WINDOW_MAX
    }
}

const WINDOW_MAX: i64 = (1 << 31) - 1;

/// The initial size of each window, which SETTINGS and WINDOW_UPDATE change.
pub(crate) const WINDOW_DEFAULT: u32 = 65_535;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receive_window_is_reopened_when_half_of_it_is_consumed() {
        let mut window = ReceiveWindow::new(100);
        assert!(window.receive(60));
        assert_eq!(window.consume(49), None);
        assert_eq!(window.consume(1), Some(50));
        assert!(window.receive(90));
        assert!(!window.receive(1));
    }

    #[test]
    fn send_windows_can_be_negative_and_have_a_maximum() {
        let mut window = SendWindow::new(10);
        window.send(10);
        assert!(window.adjust(-5));
        assert_eq!(window.available(), 0);
        assert!(window.adjust(7));
        assert_eq!(window.available(), 2);
        assert!(window.adjust(WINDOW_MAX - 2));
        assert!(!window.adjust(1));
    }
}
