//! The common type of the functions that implement methods. A [`Handler`] receives encoded messages
//! and returns messages, independent of the transport. `dispatch.rs` creates the handlers, and
//! `service.rs` calls them.

use crate::call::budget::MemoryShare;
use crate::call::gate::Incoming;
use crate::call::resources::BudgetedResponse;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use grpc::{Code, Status};
use prost::Message;

/// The messages of a client on a stream.
pub(crate) type Messages = BoxStream<'static, Result<Bytes, Status>>;

/// The messages to a client on a stream. After an error, the stream ends.
pub(crate) type Replies = BoxStream<'static, Result<Reply, Status>>;

/// The future that a [`Handler`] returns.
pub(crate) type ResponseFuture<T> = BoxFuture<'static, Result<T, Status>>;

/// The function that implements a method.
#[derive(Clone, Copy)]
pub(crate) enum Handler {
    /// One request, one response.
    Unary(fn(Incoming, Bytes) -> ResponseFuture<Reply>),
    /// One request, a stream of responses.
    ServerStream(fn(Incoming, Bytes) -> ResponseFuture<Replies>),
    /// A stream of requests, a stream of responses: a bidirectional stream in gRPC's terms.
    BothStream(fn(Incoming, Messages) -> ResponseFuture<Replies>),
}

/// A message to a client, which is not encoded yet.
pub(crate) struct Reply {
    message: Box<dyn Encode>,
    /// The memory that a large message has reserved in the member's budget (`budget.rs`); `None` for other messages.
    pub share: Option<MemoryShare>,
}

impl Reply {
    pub(crate) fn new(message: impl Message + 'static) -> Self {
        Self { message: Box::new(message), share: None }
    }

    /// Returns the length of the encoded message.
    pub(crate) fn encoded_len(&self) -> usize {
        self.message.len()
    }

    /// Appends the encoded message.
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        self.message.put(out);
    }
}

impl<T: Message + 'static> From<BudgetedResponse<T>> for Reply {
    fn from(BudgetedResponse { response, share }: BudgetedResponse<T>) -> Self {
        Self { share, ..Self::new(response) }
    }
}

/// Encodes a message of any type.
trait Encode: Send {
    fn len(&self) -> usize;

    fn put(&self, out: &mut Vec<u8>);
}

impl<T: Message> Encode for T {
    fn len(&self) -> usize {
        self.encoded_len()
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.reserve(self.encoded_len());
        self.encode(out).expect("the space was reserved");
    }
}

/// Decodes the message of a unary call.
pub(crate) fn decode<T: Message + Default>(message: Bytes) -> Result<T, Status> {
    T::decode(message).map_err(|_| malformed())
}

/// Decodes a message of a streaming call.
pub(crate) fn decode_on_stream<T: Message + Default>(message: Bytes) -> Result<T, Status> {
    T::decode(message).map_err(|_| malformed_on_stream())
}

/// Returns grpc-go's error for an undecodable message in a unary call.
pub(crate) fn malformed() -> Status {
    let text = "grpc: error unmarshalling request: proto: cannot parse invalid wire-format data";
    Status::new(Code::Internal, text)
}

/// Returns grpc-go's error for an undecodable message in a streaming call.
pub(crate) fn malformed_on_stream() -> Status {
    let text = "grpc: failed to unmarshal the received message: proto: cannot parse invalid wire-format data";
    Status::new(Code::Internal, text)
}
