//! The calls that peers relay to this member (`server/src/peer_api/relay.rs`). The peer has checked the caller's rights.

use crate::call::resources::Resources;
use crate::overload::held_rules;
use crate::services::{doctor, maintenance, revisions, rules};
use crate::status::malformed;
use api::quoratepb::SeriesRequest;
use bytes::Bytes;
use grpc::{Code, Status};
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use peer::BoxFuture;
use peer::internal::{FallbackHandler, ResponseBody, http_error, http_response};
use prost::Message;

pub(crate) const SERIES: &str = "series";
pub(crate) const STATUS: &str = "status";

#[derive(Clone)]
pub(crate) struct RelayedCalls(pub Option<Resources>);

impl FallbackHandler for RelayedCalls {
    fn answer(&self, request: Request<Incoming>) -> BoxFuture<'_, Option<Response<ResponseBody>>> {
        Box::pin(async {
            let name = request.uri().path().strip_prefix(server::RELAY_PREFIX)?.to_owned();
            let resources = self.0.clone()?;
            let request = match resources.server().accept_relayed(request).await {
                Ok(request) => request,
                Err(response) => return Some(response),
            };
            // The threads of the peer port belong to raft.
            let call = resources
                .runtime
                .clone()
                .spawn(async move { execute(&resources, &name, request).await });
            match call.await.ok()? {
                Ok(response) => {
                    Some(http_response(StatusCode::OK, "application/protobuf", response))
                }
                Err(status) if status.code == Code::Unimplemented => None,
                Err(status) => Some(http_error(StatusCode::BAD_REQUEST, &status.message)),
            }
        })
    }
}

async fn execute(resources: &Resources, name: &str, request: Bytes) -> Result<Vec<u8>, Status> {
    Ok(match name {
        doctor::FACTS_CALL => doctor::own_facts(resources, decode(request)?).await?.encode_to_vec(),
        SERIES => doctor::vitals(resources)?
            .series(decode::<SeriesRequest>(request)?.after)
            .encode_to_vec(),
        STATUS => maintenance::own_status(resources.server()).encode_to_vec(),
        held_rules::CALL => resources.rules.held.merge(decode(request)?).encode_to_vec(),
        rules::ENFORCE_CALL => rules::enforce_freezes(resources).await?.encode_to_vec(),
        server::CAN_RAISE_CALL => Vec::new(),
        revisions::RAISE_CALL => {
            revisions::raise_as_leader(resources.server(), decode(request)?).await?.encode_to_vec()
        }
        _ => return Err(Status::new(Code::Unimplemented, "unknown call")),
    })
}

fn decode<M: Message + Default>(bytes: Bytes) -> Result<M, Status> {
    M::decode(bytes).map_err(|_| malformed())
}
