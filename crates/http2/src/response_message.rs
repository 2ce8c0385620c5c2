//! Messages to clients: encoded at once ([`ResponseMessage`]), or produced in parts while the client
//! reads them ([`Parts`]).

use crate::buffer::Buffer;
use bytes::Bytes;
use grpc::Status;
use std::fmt;

/// A message to the client.
pub trait ResponseMessage: Send + 'static {
    /// Returns the exact number of bytes that [`ResponseMessage::encode`] writes.
    fn encoded_len(&self) -> usize;

    /// Writes the message.
    fn encode(self, out: &mut Buffer);
}

/// A message that is produced in parts while the client reads it. Only the part that is being sent
/// is in memory, so a large message needs no more memory than a small one.
///
/// The length of the whole message is passed to `Responder::send_in_parts` together with this value. The message ends
/// when its parts have reached that length.
///
/// The connection's task calls [`Parts::next`] after the previous part was sent. Connections share
/// a limited number of permits to produce a part ([`crate::Turns`]), so `next` must not block for
/// long. The task drops this value after the last part, or as soon as the call has ended. If a
/// client reads much too slowly, its call is cancelled, so that this value is not kept for long.
pub trait Parts: fmt::Debug + Send + 'static {
    /// Writes the next part: at least one byte, and at most the rest of the message. The part stays
    /// in memory until the client reads it, so it should have some tens of KiB.
    ///
    /// # Errors
    /// Returns an error if the next part cannot be produced. If this is the first part, the call
    /// ends with the returned status. If a part was already sent, the stream is reset, because a
    /// status cannot follow an incomplete message.
    fn next(&mut self, out: &mut Buffer) -> Result<(), Status>;
}

/// A message that is already encoded.
impl ResponseMessage for Bytes {
    fn encoded_len(&self) -> usize {
        self.len()
    }

    fn encode(self, out: &mut Buffer) {
        out.put(self);
    }
}
