//! Forwards a gRPC call to a member, and the response to the client, without parsing their messages.

use super::budget::Account;
use super::members::{Members, Ready};
use super::messages;
use bytes::Bytes;
use client::internal::http2::ActiveCall;
use grpc::{Code, Status};
use h2::client::ResponseFuture;
use h2::server::SendResponse;
use h2::{Reason, RecvStream, SendStream};
use http::request::Parts;
use http::uri::{Authority, Scheme};
use http::{Request, Response, Uri};
use std::future::poll_fn;

/// A call that was sent to a member.
pub(super) struct Sent {
    pub(super) response: ResponseFuture,
    /// Sends the rest of the request.
    pub(super) body: SendStream<Bytes>,
    /// A guard that counts the call as active. It must be kept until the call ends, because by default the proxy pings
    /// only members with active calls.
    pub(super) call: ActiveCall,
}

/// Sends the headers of a request to the next connected member (round robin). `is_end_stream` is true if the request
/// has no body. An error is the status for the client.
pub(super) async fn send(
    members: &Members,
    mut head: Parts,
    is_end_stream: bool,
) -> Result<Sent, Status> {
    let Some(Ready { mut connection, address, call }) = members.ready().await else {
        return Err(Status::new(Code::Unavailable, "no member is reachable"));
    };
    let mut uri = head.uri.into_parts();
    uri.scheme = Some(if address.secure { Scheme::HTTPS } else { Scheme::HTTP });
    // For a unix socket, `name` returns the file name, which may not be a valid authority.
    let authority = Authority::try_from(address.name());
    uri.authority = Some(authority.unwrap_or_else(|_| Authority::from_static("localhost")));
    head.uri = Uri::from_parts(uri)
        .map_err(|_| Status::new(Code::Unavailable, "the request has no path"))?;
    let sent = connection.send_request(Request::from_parts(head, ()), is_end_stream);
    let (response, body) = sent.map_err(|_| member_gone())?;
    Ok(Sent { response, body, call })
}

/// Forwards a request to a member, and the response to the client.
pub(super) async fn forward(
    members: &Members,
    account: &Account,
    request: Request<RecvStream>,
    mut responder: SendResponse<Bytes>,
) {
    let (head, body) = request.into_parts();
    let is_end_stream = body.is_end_stream();
    let Sent { response, body: to_member, call: _call } =
        match send(members, head, is_end_stream).await {
            Ok(sent) => sent,
            Err(status) => return messages::reject(&mut responder, &status),
        };
    let sending = async {
        if !is_end_stream
            && matches!(forward_to_member(body, to_member).await, Err(Disconnected::Source))
        {
            // The client has disconnected, and needs no response. Returning ends the `select!` below, and so the call.
            return;
        }
        // The request is complete, or the member has stopped reading it. The member's response, or its failure, must
        // still reach the client, so only `receiving` may end the call.
        std::future::pending().await
    };
    let receiving = async {
        let response = tokio::select! {
            response = response => response,
            // The client has canceled the call. Returning cancels it at the member too. Otherwise, a canceled `Lock`
            // call could still acquire the lock, without the client knowing it.
            _ = poll_fn(|context| responder.poll_reset(context)) => return,
        };
        let Ok(response) = response else {
            return messages::reject(&mut responder, &member_gone());
        };
        let (head, body) = response.into_parts();
        let is_end_stream = body.is_end_stream();
        if let Ok(mut to_client) =
            responder.send_response(Response::from_parts(head, ()), is_end_stream)
            && !is_end_stream
        {
            to_client = match forward_to_client(body, to_client, account).await {
                // The member has disconnected during its response, and the client's stream is still open.
                Some(to_client) => to_client,
                // The response is complete, or the client has disconnected.
                None => return,
            };
            drop(to_client.send_trailers(messages::trailers(&member_gone())));
        }
    };
    tokio::select! {
        () = sending => {}
        () = receiving => {}
    }
}

/// Returns the status of a call whose member disconnected. Compat: the code is `Unavailable`, which clients that use
/// grpc-go also receive for a lost connection, so they retry the call in the same way.
pub(super) fn member_gone() -> Status {
    Status::new(Code::Unavailable, "member disconnected")
}

/// The reason why a stream was not forwarded completely.
enum Disconnected {
    /// The side from which the data is read has disconnected: the client for a request, the member for a response.
    Source,
    /// The side to which the data is written has disconnected, or has reset the stream.
    Destination,
}

/// Forwards the messages of a client to a member. If the client disconnects, cancels the call at the member.
async fn forward_to_member(
    mut from: RecvStream,
    mut to: SendStream<Bytes>,
) -> Result<(), Disconnected> {
    let copied = copy_stream(&mut from, &mut to, None).await;
    if let Err(Disconnected::Source) = copied {
        to.send_reset(Reason::CANCEL);
    }
    copied
}

/// Forwards the messages of a member to a client. If the member disconnects, returns the client's stream, which the
/// caller must end.
async fn forward_to_client(
    mut from: RecvStream,
    mut to: SendStream<Bytes>,
    account: &Account,
) -> Option<SendStream<Bytes>> {
    match copy_stream(&mut from, &mut to, Some(account)).await {
        Err(Disconnected::Source) => Some(to),
        Ok(()) | Err(Disconnected::Destination) => None,
    }
}

/// Copies the data and the trailers of a stream, and ends `to`. If the source disconnects, `to` remains open.
/// `client` is the account of the destination, or `None` if that is a member.
async fn copy_stream(
    from: &mut RecvStream,
    to: &mut SendStream<Bytes>,
    client: Option<&Account>,
) -> Result<(), Disconnected> {
    loop {
        let next = tokio::select! {
            next = from.data() => next,
            _ = poll_fn(|context| to.poll_reset(context)) => return Err(Disconnected::Destination),
        };
        let Some(next) = next else { break };
        let data = next.map_err(|_| Disconnected::Source)?;
        let len = data.len();
        let is_sent = match client {
            Some(account) => account.send(to, data, Some(&*from.flow_control())).await,
            None => send_to_member(to, data).await,
        };
        if !is_sent {
            return Err(Disconnected::Destination);
        }
        // Reopen the source's flow-control window only now that `to` has accepted the bytes. So a slow destination
        // slows down the source, and the proxy buffers little.
        from.flow_control().release_capacity(len).map_err(|_| Disconnected::Source)?;
    }
    let trailers = from.trailers().await.map_err(|_| Disconnected::Source)?;
    let result = match trailers {
        Some(trailers) => to.send_trailers(trailers),
        None => to.send_data(Bytes::new(), true),
    };
    result.map_err(|_| Disconnected::Destination)
}

/// Sends data as fast as a member accepts it. Returns false if the member has disconnected.
async fn send_to_member(stream: &mut SendStream<Bytes>, mut data: Bytes) -> bool {
    while !data.is_empty() {
        stream.reserve_capacity(data.len());
        let Some(Ok(capacity)) = poll_fn(|context| stream.poll_capacity(context)).await else {
            return false;
        };
        let part = data.split_to(capacity.min(data.len()));
        if stream.send_data(part, false).is_err() {
            return false;
        }
    }
    true
}
