//! etcd's lock and election services, restricted to the namespace of the proxy.
//!
//! etcd's proxy ignores its namespace for these services, which has two effects. A client receives the key of its lock,
//! but cannot read that key through the proxy. A client can also read keys outside the namespace: a `Leader` request
//! for the election `x` returns the oldest key that starts with `x/`. So this proxy adds the namespace as a prefix to
//! the names and keys in requests, and removes it from responses.

use super::budget::Account;
use super::call::{self, Sent, member_gone};
use super::members::Members;
use super::messages::{self, Messages, frame};
use api::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use api::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use bytes::{Buf as _, Bytes};
use grpc::{Code, Status};
use h2::RecvStream;
use h2::server::SendResponse;
use http::{Request, Response, header};
use prost::Message;
use std::future::poll_fn;
use std::sync::Arc;

/// Returns true for a call about locks or elections.
pub(super) fn is_lock_or_election_method(path: &str) -> bool {
    path.starts_with("/v3lockpb.Lock/") || path.starts_with("/v3electionpb.Election/")
}

/// Returns the status for a method that the proxy does not forward.
pub(super) fn unknown_method(path: &str) -> Status {
    Status::new(Code::Unimplemented, format!("unknown method {path} for this proxy"))
}

/// A call, with the data that is needed to respond to it.
pub(super) struct Call<'a> {
    pub(super) members: &'a Members,
    pub(super) account: &'a Arc<Account>,
    pub(super) request: Request<RecvStream>,
    /// Sends the response to the client.
    pub(super) to: SendResponse<Bytes>,
}

/// Adds and removes the prefix of a namespace.
#[derive(Clone, Copy)]
pub(super) struct Prefix<'a>(pub(super) &'a str);

impl Prefix<'_> {
    fn add(self, name: &mut Bytes) {
        *name = [self.0.as_bytes(), name].concat().into();
    }

    /// Removes as many bytes as the prefix has, without checking that `name` starts with it.
    fn remove(self, name: &mut Bytes) {
        name.advance(self.0.len().min(name.len()));
    }

    fn add_to_leader(self, leader: &mut Option<LeaderKey>) {
        if let Some(leader) = leader {
            self.add(&mut leader.name);
            self.add(&mut leader.key);
        }
    }
}

impl Call<'_> {
    /// Sends the call to a member, and the member's responses to the client.
    pub(super) async fn forward(self, prefix: Prefix<'_>) {
        match self.request.uri().path() {
            "/v3lockpb.Lock/Lock" => {
                let convert_request = |request: &mut LockRequest| prefix.add(&mut request.name);
                let convert_response =
                    |response: &mut LockResponse| prefix.remove(&mut response.key);
                self.forward_converted(convert_request, convert_response).await;
            }
            "/v3lockpb.Lock/Unlock" => {
                let convert_request = |request: &mut UnlockRequest| prefix.add(&mut request.key);
                self.forward_converted(convert_request, |_: &mut UnlockResponse| {}).await;
            }
            "/v3electionpb.Election/Campaign" => {
                let convert_request = |request: &mut CampaignRequest| prefix.add(&mut request.name);
                let convert_response = |response: &mut CampaignResponse| {
                    if let Some(leader) = &mut response.leader {
                        prefix.remove(&mut leader.name);
                        prefix.remove(&mut leader.key);
                    }
                };
                self.forward_converted(convert_request, convert_response).await;
            }
            "/v3electionpb.Election/Proclaim" => {
                let convert_request =
                    |request: &mut ProclaimRequest| prefix.add_to_leader(&mut request.leader);
                self.forward_converted(convert_request, |_: &mut ProclaimResponse| {}).await;
            }
            "/v3electionpb.Election/Resign" => {
                let convert_request =
                    |request: &mut ResignRequest| prefix.add_to_leader(&mut request.leader);
                self.forward_converted(convert_request, |_: &mut ResignResponse| {}).await;
            }
            "/v3electionpb.Election/Leader" | "/v3electionpb.Election/Observe" => {
                let convert_request = |request: &mut LeaderRequest| prefix.add(&mut request.name);
                let convert_response = |response: &mut LeaderResponse| {
                    response.kv.iter_mut().for_each(|kv| prefix.remove(&mut kv.key));
                };
                self.forward_converted(convert_request, convert_response).await;
            }
            path => {
                let status = unknown_method(path);
                messages::respond(self.to, Err(status), self.account).await;
            }
        }
    }

    /// Forwards the call, and converts its request (`Q`) and each message of its response (`A`).
    async fn forward_converted<Q, A>(
        self,
        convert_request: impl Fn(&mut Q),
        convert_response: impl Fn(&mut A),
    ) where
        Q: Message + Default,
        A: Message + Default,
    {
        let Call { members, account, request, to: mut responder } = self;
        let (mut head, body) = request.into_parts();
        // The prefix changes the length of the message.
        head.headers.remove(header::CONTENT_LENGTH);
        // Otherwise, the member could compress its response in a format that only the client can decompress.
        head.headers.remove("grpc-accept-encoding");
        let mut messages = Messages::of_request(&head, body, account);
        // The proxy sends the message uncompressed.
        head.headers.remove("grpc-encoding");
        let mut message: Q = match messages.one().await {
            Ok(message) => message,
            Err(status) => return messages::reject(&mut responder, &status),
        };
        convert_request(&mut message);
        // `false`: the headers do not end the stream, because the message follows.
        let sent = call::send(members, head, false).await;
        // `_activity_guard` counts the call as active until this function returns, so that the proxy pings the member.
        let Sent { response, mut body, call: _activity_guard } = match sent {
            Ok(sent) => sent,
            Err(status) => return messages::reject(&mut responder, &status),
        };
        // An error can be ignored here: if the member has disconnected, `response` fails below.
        drop(body.send_data(frame(&message), true));
        let response = tokio::select! {
            response = response => response,
            // The client has canceled the call. Returning cancels it at the member too. Otherwise,
            // the client could acquire a lock without knowing it.
            _ = poll_fn(|context| responder.poll_reset(context)) => return,
        };
        let Ok(response) = response else {
            return messages::reject(&mut responder, &member_gone());
        };
        let (head, body) = response.into_parts();
        let is_end_stream = body.is_end_stream();
        let mut responses = Messages::new(&head.headers, body, account);
        let Ok(mut stream) = responder.send_response(Response::from_parts(head, ()), is_end_stream)
        else {
            return;
        };
        // A response with only headers already contains the status.
        if is_end_stream {
            return;
        }
        loop {
            let next = tokio::select! {
                next = responses.next::<A>() => next,
                _ = poll_fn(|context| stream.poll_reset(context)) => return,
            };
            match next {
                Ok(Some(mut message)) => {
                    convert_response(&mut message);
                    let data = frame(&message);
                    drop(message);
                    if !account.send(&mut stream, data, Some(responses.window())).await {
                        return;
                    }
                }
                Ok(None) => break,
                // `Messages::next` returns this code if the member has disconnected or has reset the stream.
                Err(status) if status.code == Code::Cancelled => {
                    return messages::finish(&mut stream, Err(member_gone()));
                }
                Err(status) => return messages::finish(&mut stream, Err(status)),
            }
        }
        let trailers = responses.trailers().await;
        let trailers = trailers.unwrap_or_else(|| messages::trailers(&member_gone()));
        drop(stream.send_trailers(trailers));
    }
}

#[cfg(test)]
mod tests;
