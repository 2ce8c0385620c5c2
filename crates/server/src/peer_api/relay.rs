//! `POST /quorate/relay/<name>`: a call that a member relays to a peer, after it has checked the rights of its own caller.
//! The program that serves the peer port defines the calls. A peer responds only if the sender confirms its ticket.

use crate::peer_messages::request_body;
use crate::server::Server;
use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Method, Request, Response, StatusCode};
use peer::internal::{PeerRequest, ResponseBody, http_error, method_not_allowed};
use prost::Message;
use std::time::Duration;

/// The start of the paths of relayed calls.
pub const RELAY_PREFIX: &str = "/quorate/relay/";

const MESSAGE_BYTES_MAX: usize = 4 << 20;

#[derive(Message)]
struct Envelope {
    #[prost(fixed64, tag = "1")]
    member: u64,
    #[prost(fixed64, tag = "2")]
    ticket: u64,
    #[prost(bytes = "bytes", tag = "3")]
    request: Bytes,
}

impl Server {
    /// Relays a call to the member `id`. Returns `None` if that runs etcd, or a release without the call.
    pub async fn relay<R: Message + Default>(
        &self,
        id: u64,
        name: &str,
        request: &impl Message,
        limit: Duration,
    ) -> Result<Option<R>, String> {
        let envelope = Envelope {
            member: self.id(),
            ticket: self.repairs().ticket,
            request: request.encode_to_vec().into(),
        };
        let (path, body) = (format!("{RELAY_PREFIX}{name}"), envelope.encode_to_vec().into());
        let request = PeerRequest::post_protobuf(&path, body, MESSAGE_BYTES_MAX);
        let response = tokio::time::timeout(limit, self.transport.request(id, &request)).await;
        let response =
            response.map_err(|_| "no response")?.map_err(|error| go::error_text(&error))?;
        match response.status {
            200 => R::decode(response.body).map(Some).map_err(|error| go::error_text(&error)),
            404 => Ok(None),
            _ => Err(String::from_utf8_lossy(&response.body).trim_end().to_owned()),
        }
    }

    /// Returns the request of a relayed call, or else the response that rejects it.
    pub async fn accept_relayed(
        &self,
        request: Request<Incoming>,
    ) -> Result<Bytes, Response<ResponseBody>> {
        if request.method() != Method::POST {
            return Err(method_not_allowed("POST"));
        }
        let too_large = (StatusCode::PAYLOAD_TOO_LARGE, request_body::UNREADABLE);
        let body = request_body::read(request.into_body(), MESSAGE_BYTES_MAX, too_large).await?;
        let Envelope { member, ticket, request } = Envelope::decode(body).unwrap_or_default();
        if !self.is_ticket_of(member, ticket).await {
            let text = "the sender has not confirmed the request at its peer URL";
            return Err(http_error(StatusCode::FORBIDDEN, text));
        }
        Ok(request)
    }
}
