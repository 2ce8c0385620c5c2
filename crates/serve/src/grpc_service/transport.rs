//! Serves gRPC calls that arrive as HTTP requests.
//!
//! The client port (`connection.rs`) passes all calls to this module, except for the frequent ones that `fast_calls`
//! handles without a task for each call. Another HTTP server can use [`GrpcService`] as a `tower` service. In that
//! case, this module serves all calls, including the frequent ones.

use crate::body::{Body, BoxError};
use crate::call::budget::{hold_during, keep_share_until_sent};
use crate::call::caller::Caller;
use crate::grpc::OVERHEAD_BYTES;
use crate::grpc::errors::{self, ContentType};
use crate::grpc::framing;
use crate::grpc::handler::CallReplies;
use crate::grpc_service::GrpcService;
use crate::methods::Method;
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt as _};
use futures_util::stream::{self, StreamExt as _};
use grpc::{Code, Status};
use http::{Request, Response};
use std::convert::Infallible;
use std::future::ready;
use std::pin::pin;
use std::task::{Context, Poll};
use tower_service::Service;

impl GrpcService {
    /// Responds to a call. `caller` contains the state of the connection, and the credentials that apply to all its
    /// calls. The token of a single call is in the headers of `request`.
    pub(crate) async fn handle<B>(&self, request: Request<B>, caller: &Caller) -> Response<Body>
    where
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<BoxError>,
    {
        if let Some(rejection) = errors::reject_non_grpc(&request) {
            return rejection;
        }
        let content_type = ContentType::of(&request);
        let response = self.respond(request.map(Body::new), caller).await;
        content_type.apply(response.unwrap_or_else(|status| framing::status_response(&status)))
    }

    async fn respond(
        &self,
        request: Request<Body>,
        caller: &Caller,
    ) -> Result<Response<Body>, Status> {
        let (head, body) = request.into_parts();
        let path = head.uri.path();
        let Some(method) = Method::of_path(path) else {
            let text = errors::unknown_method_message(path);
            return Err(Status::new(Code::Unimplemented, text));
        };
        let is_compressed = framing::is_compressed(&head.headers)?;
        let limit = self.resources.server().config().requests.max_request_bytes + OVERHEAD_BYTES;
        let memory = self.resources.budget().for_request(&caller.connection);
        let reader = framing::RequestReader::new(method, body, is_compressed, limit, memory);
        let (requests, memory) = reader.messages().await;
        let call = pin!(self.call(method, &head.headers, caller, requests));

        // A large response has a share of the memory budget (`budget.rs`), which must be kept until it is sent.
        let (replies, share) = match hold_during(memory, call).await? {
            CallReplies::One(mut reply) => {
                let share = reply.share.take();
                (stream::once(ready(Ok(reply))).boxed(), share)
            }
            CallReplies::Stream(replies) => (replies, None),
        };
        Ok(keep_share_until_sent(framing::message_response(replies, is_compressed), share))
    }
}

impl<B> Service<Request<B>> for GrpcService
where
    B: http_body::Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<BoxError> + Send,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let service = self.clone();
        // The connection belongs to the other HTTP server, so the memory budget (`budget.rs`) cannot close it if the
        // client stops reading.
        async move { Ok(service.handle(request, &Caller::default()).await) }.boxed()
    }
}
