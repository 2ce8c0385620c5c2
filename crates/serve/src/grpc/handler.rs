//! The common type of the functions that implement methods. A [`Handler`] receives encoded messages
//! and returns messages, independent of the transport. `dispatch.rs` creates the handlers, and
//! `service.rs` calls them.

use crate::call::budget::MemoryShare;
use crate::call::encode::CallResponse;
use crate::call::gate::OpenCall;
use crate::call::resources::BudgetedResponse;
use crate::grpc::large_message::{Delivered, LargeResponse};
use crate::status::{malformed_on_stream, undecodable};
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use grpc::{Code, Status};
use http2::{Buffer, ResponseMessage};
use prost::Message;
use std::task::{Context, Poll};

/// The messages of a client on a stream.
pub(crate) type Messages = BoxStream<'static, Result<Bytes, Status>>;

/// The messages to a client on a stream. After an error, the stream ends.
pub(crate) type Replies = BoxStream<'static, Result<Reply, Status>>;

/// The function that implements a method, with its steps through the gate.
#[derive(Clone, Copy)]
pub(crate) enum Handler {
    /// One request, one response.
    Unary(fn(&mut OpenCall, Bytes) -> ResponseFuture<'_, Reply>),
    /// A stream of responses.
    Stream(fn(&mut OpenCall, Messages) -> ResponseFuture<'_, Box<dyn Responses>>),
}

/// Runs the method of a call, and reports its messages and its end to the gate.
pub(crate) async fn execute(
    mut call: OpenCall,
    handler: Handler,
    requests: Messages,
) -> Result<CallReplies, Status> {
    match handler {
        Handler::Unary(handler) => {
            let reply = match single(&mut call, requests).await {
                Ok(request) => handler(&mut call, request).await,
                Err(error) => Err(error),
            };
            let delay = call.executed(&reply, Reply::to_vec);
            delay.wait().await;
            let reply = reply?;
            call.sent(reply.encoded_len());
            call.close(Code::Ok);
            Ok(CallReplies::One(reply))
        }
        Handler::Stream(handler) => {
            let responses = handler(&mut call, requests).await;
            let delay = call.executed(&responses, |_| Vec::new());
            delay.wait().await;
            let mut open = Some((call, responses?));
            let replies = stream::poll_fn(move |context| {
                let Some((call, responses)) = &mut open else { return Poll::Ready(None) };
                let reply = std::task::ready!(responses.poll_response(call, context));
                match &reply {
                    Some(Ok(reply)) => call.sent(reply.encoded_len()),
                    Some(Err(status)) => call.stream_failed(status),
                    None => call.close(Code::Ok),
                }
                if !matches!(reply, Some(Ok(_))) {
                    open = None;
                }
                Poll::Ready(reply)
            });
            Ok(CallReplies::Stream(replies.boxed()))
        }
    }
}

/// The response to a call.
pub(crate) enum CallReplies {
    One(Reply),
    Stream(Replies),
}

impl CallReplies {
    /// Returns the responses for a caller in this process.
    pub(crate) fn decoded<T: Message + Default + 'static>(
        self,
    ) -> BoxStream<'static, Result<T, Status>> {
        let replies = match self {
            Self::One(reply) => stream::iter([Ok(reply)]).boxed(),
            Self::Stream(replies) => replies,
        };
        replies.map(|reply| decode(reply?.to_vec().into())).boxed()
    }
}

/// The future that a [`Handler`] returns.
pub(crate) type ResponseFuture<'a, T> = BoxFuture<'a, Result<T, Status>>;

/// The source of a stream of responses.
pub(crate) trait Responses: Send {
    /// Returns the next response. Reports the requests that it reads to `call`.
    fn poll_response(
        &mut self,
        call: &OpenCall,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Reply, Status>>>;
}

impl<T: Message + 'static> Responses for BoxStream<'static, Result<T, Status>> {
    fn poll_response(
        &mut self,
        _: &OpenCall,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Reply, Status>>> {
        self.poll_next_unpin(context).map_ok(Reply::new)
    }
}

/// A message to a client, which is not encoded yet.
pub(crate) struct Reply {
    message: Box<dyn Encode>,
    /// The memory that a large message has reserved in the member's budget (`budget.rs`); `None` for other messages.
    pub share: Option<MemoryShare>,
    /// Replaces `message`, only for a caller that accepts parts.
    pub parts: Option<Box<LargeResponse>>,
}

impl Reply {
    pub(crate) fn new(message: impl Message + 'static) -> Self {
        Self { message: Box::new(message), share: None, parts: None }
    }

    /// Returns the length of the encoded message.
    pub(crate) fn encoded_len(&self) -> usize {
        self.parts.as_ref().map_or_else(|| self.message.len(), |parts| parts.encoded_len())
    }

    pub(crate) fn to_vec(&self) -> Vec<u8> {
        let mut message = Vec::new();
        self.put(&mut message);
        message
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

impl<T: Message + 'static> From<Delivered<T>> for Reply {
    fn from(response: Delivered<T>) -> Self {
        match response {
            Delivered::Whole(response) => response.into(),
            Delivered::Parts(parts) => Self { parts: Some(parts), ..Self::new(()) },
        }
    }
}

impl From<CallResponse> for Reply {
    fn from(response: CallResponse) -> Self {
        let mut buffer = Buffer::with_capacity(0);
        ResponseMessage::encode(response, &mut buffer);
        Self { message: Box::new(Encoded(buffer.to_vec())), share: None, parts: None }
    }
}

struct Encoded(Vec<u8>);

impl Encode for Encoded {
    fn len(&self) -> usize {
        self.0.len()
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0);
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

/// Returns the first message of a call, and reads no others. Without one, returns the error of grpc-go.
pub(crate) async fn single(call: &mut OpenCall, mut requests: Messages) -> Result<Bytes, Status> {
    let request = requests.next().await.unwrap_or_else(|| {
        Err(if call.method().is_unary() {
            Status::new(Code::Unknown, "EOF")
        } else {
            Status::new(Code::Internal, NO_REQUEST)
        })
    });
    call.received(request.as_ref().map_or(0, Bytes::len));
    request
}

pub(crate) const NO_REQUEST: &str =
    "cardinality violation: received no request message from non-client-streaming RPC";

/// Decodes the message of a unary call.
pub(crate) fn decode<T: Message + Default>(message: Bytes) -> Result<T, Status> {
    T::decode(message).map_err(|error| undecodable(&error))
}

/// Decodes a message of a streaming call.
pub(crate) fn decode_on_stream<T: Message + Default>(message: Bytes) -> Result<T, Status> {
    T::decode(message).map_err(|_| malformed_on_stream())
}
