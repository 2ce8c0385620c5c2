//! The interface for fast calls, which are gRPC calls that a [`Handler`] processes inside the connection's task.
//! `crates/serve/src/fast_calls` implements it for the client port. All other requests are processed by a
//! [`crate::Service`], called "the service" below.
//!
//! - The methods of a handler run in the order of the received frames. They must not block: long
//!   work belongs on another thread, which responds through the call's [`Responder`].
//! - `closed` is called exactly once for each call that `open` accepted.

use crate::head::Head;
use crate::responder::Responder;
use crate::response_message::ResponseMessage;
use bytes::Bytes;
use grpc::{Code, Status};

/// Processes the fast calls of one connection.
pub trait Handler: Send + 'static {
    /// A message to the client.
    type Response: ResponseMessage;
    /// The state that the handler stores for a call.
    type Call: Send + 'static;

    /// Decides how a request is processed. A handler that accepts it as a fast call keeps a clone of `responder`.
    ///
    /// This is called only for valid gRPC requests. Invalid ones are rejected before, and requests
    /// that are not gRPC are passed to the service.
    fn open(&mut self, head: &Head<'_>, responder: &Responder<Self::Response>)
    -> Route<Self::Call>;

    /// Processes a complete message from the client.
    ///
    /// The message can be a slice of the connection's read buffer, and then keeps the whole buffer in memory. A handler
    /// that stores a small field of the message for a long time should therefore copy that field.
    fn message(&mut self, call: &mut Self::Call, message: Bytes);

    /// Called once for a message of `len` bytes that has not arrived in one frame, so that the connection must store it.
    /// If the message of a unary call exceeds the window of a stream, the client may send the rest at once, unless the
    /// handler pauses the call ([`Responder::pause`]).
    ///
    /// # Errors
    /// An error rejects the message.
    fn message_started(&mut self, call: &mut Self::Call, len: usize) -> Result<(), Status> {
        let _ = (call, len);
        Ok(())
    }

    /// Called instead of [`Handler::message`] for a message that is too large, invalid or rejected. The call then ends
    /// with `status`.
    fn message_rejected(&mut self, call: &mut Self::Call, status: &Status) {
        let _ = (call, status);
    }

    /// Called after a large message was not paused. Returns a window for the connection, within which the client may send its
    /// next large messages without waiting, until a call is paused.
    fn wide_window(&mut self) -> Option<u32> {
        None
    }

    /// Called when the client of a [`Route::Streaming`] call has sent its last message.
    fn half_closed(&mut self, call: &mut Self::Call);

    /// Called once for each response message, before it is sent. `bytes` is the length of the whole message.
    ///
    /// `message` is not encoded yet. It is `None` for a large message that is produced in parts while the client reads
    /// it. In that case, this method is called after the first part was produced.
    fn sent(&mut self, call: &mut Self::Call, message: Option<&Self::Response>, bytes: usize) {
        let _ = (call, message, bytes);
    }

    /// Called when the call has ended: its last byte is in the connection's output buffer, or it was cancelled, or it
    /// exceeded its deadline, or the connection was closed. `code` is the status that was sent, or `Cancelled` if none
    /// was sent.
    fn closed(&mut self, call: Self::Call, code: Code);

    /// Called after all frames of one read from the socket were processed. A handler that collects requests can now
    /// process them together.
    fn batch_end(&mut self) {}
}

/// The decision of a handler about a request. `C` is the state that the handler stores for a fast call.
#[derive(Debug)]
pub enum Route<C> {
    /// A fast call with one message from the client. Further messages are ignored.
    Unary(C),
    /// A fast call with any number of messages.
    Streaming(C),
    /// The call is rejected with this status.
    Reject(Status),
    /// The request is passed to the service.
    Service,
}

/// An optional handler. Without one, all requests are passed to the service.
impl<H: Handler> Handler for Option<H> {
    type Response = H::Response;
    type Call = H::Call;

    fn open(&mut self, head: &Head<'_>, responder: &Responder<H::Response>) -> Route<H::Call> {
        self.as_mut().map_or(Route::Service, |handler| handler.open(head, responder))
    }

    fn message(&mut self, call: &mut H::Call, message: Bytes) {
        self.as_mut().expect("only a handler opens fast calls").message(call, message);
    }

    fn message_started(&mut self, call: &mut H::Call, len: usize) -> Result<(), Status> {
        self.as_mut().expect("only a handler opens fast calls").message_started(call, len)
    }

    fn wide_window(&mut self) -> Option<u32> {
        self.as_mut()?.wide_window()
    }

    fn message_rejected(&mut self, call: &mut H::Call, status: &Status) {
        self.as_mut().expect("only a handler opens fast calls").message_rejected(call, status);
    }

    fn half_closed(&mut self, call: &mut H::Call) {
        self.as_mut().expect("only a handler opens fast calls").half_closed(call);
    }

    fn sent(&mut self, call: &mut H::Call, message: Option<&H::Response>, bytes: usize) {
        self.as_mut().expect("only a handler opens fast calls").sent(call, message, bytes);
    }

    fn closed(&mut self, call: H::Call, code: Code) {
        self.as_mut().expect("only a handler opens fast calls").closed(call, code);
    }

    fn batch_end(&mut self) {
        if let Some(handler) = self {
            handler.batch_end();
        }
    }
}

/// A handler without fast calls: all requests are passed to the service.
#[derive(Debug, Clone, Copy)]
pub struct NoFastCalls;

impl Handler for NoFastCalls {
    type Response = Bytes;
    type Call = ();

    fn open(&mut self, _: &Head<'_>, _: &Responder<Bytes>) -> Route<()> {
        Route::Service
    }

    fn message(&mut self, (): &mut (), _: Bytes) {}

    fn half_closed(&mut self, (): &mut ()) {}

    fn closed(&mut self, (): (), _: Code) {}
}
