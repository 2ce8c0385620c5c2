//! Runs the rounds of the repair in a server, serves the requests of peers, and lets readers wait.

use super::Round;
use super::messages::{BATCH_BYTES, RecordsRequest};
use crate::peer_messages::{Path, request_body};
use crate::repair::records::messages;
use crate::server::Server;
use crate::shared::Shared;
use hyper::body::Incoming;
use hyper::{Method, Request, Response, StatusCode};
use peer::internal::{PeerRequest, ResponseBody, http_error, http_response, method_not_allowed};
use prost::Message as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;

/// Time between two rounds while a file is rewritten.
const REWRITE_POLL_PERIOD: Duration = Duration::from_millis(50);
/// Time between two rounds while records are missing.
const RETRY_PERIOD: Duration = Duration::from_millis(500);
/// Number of rounds in a row in which no peer has a record, before the member gives up. During these rounds, it can
/// finish the compaction that has removed the record from the peers.
const FAILED_ROUNDS_MAX: u32 = 4;

/// Repairs records until the member aborts this task.
pub(crate) async fn run(server: Server) {
    let (repair, mut failed_rounds) = (&server.shared.record_repair, 0_u32);
    repair.has_task.store(true, Ordering::Relaxed);
    loop {
        while !repair.is_due() {
            repair.has_finding.notified().await;
        }
        let Some(mut round) = blocking(&server, Shared::begin_round).await else { return };
        let has_failed = fetch(&server, &mut round).await && !round.missing.is_empty();
        failed_rounds = if has_failed { failed_rounds.saturating_add(1) } else { 0 };
        let gives_up = failed_rounds >= FAILED_ROUNDS_MAX;
        let is_missing = blocking(&server, move |shared| shared.end_round(round, gives_up)).await;
        let is_rewriting = is_missing == Some(false) && repair.is_enabled;
        let pause = if is_rewriting { REWRITE_POLL_PERIOD } else { RETRY_PERIOD };
        // A new finding ends the pause.
        let _ = timeout(pause, repair.has_finding.notified()).await;
    }
}

/// Runs disk operations. Returns `None` if the runtime stops.
async fn blocking<T: Send + 'static>(
    server: &Server,
    work: impl FnOnce(&Shared) -> T + Send + 'static,
) -> Option<T> {
    let shared = Arc::clone(&server.shared);
    spawn_blocking(move || work(&shared)).await.ok()
}

/// Requests the missing records from all peers at once. Returns true if no voter will have the remaining ones.
async fn fetch(server: &Server, round: &mut Round) -> bool {
    let (mut from, mut is_final) = (0, true);
    while let Some(body) = messages::records_request(&server.shared, round, from) {
        let (count, bytes) = round.batch(from);
        let later_count = round.missing.len() - from - count;
        // The limit also has space for the text of an error.
        let request = PeerRequest::post_protobuf(
            &Path::Records.to_string(),
            body.into(),
            bytes + BATCH_BYTES,
        );
        let mut responses = JoinSet::new();
        for member in server.cluster().members().filter(|member| member.id != server.id()) {
            let (transport, request) = (server.transport.clone(), request.clone());
            let (id, is_learner, limit) =
                (member.id, member.is_learner, server.config().request_timeout());
            responses.spawn(async move {
                (is_learner, timeout(limit, transport.request(id, &request)).await)
            });
        }
        while round.missing.len() > from + later_count
            && let Some(Ok((is_learner, response))) = responses.join_next().await
        {
            let has_no_more = match response {
                Ok(Ok(response)) if response.status == 200 => {
                    messages::accept_records(&server.shared, round, &request.body, &response.body)
                }
                // The peer runs etcd, or a release without this path.
                Ok(Ok(response)) => response.status == 404,
                _ => false,
            };
            is_final &= has_no_more || is_learner;
        }
        from = round.missing.len() - later_count;
    }
    is_final
}

/// Responds to a peer's request for records.
pub(crate) async fn respond(server: &Server, request: Request<Incoming>) -> Response<ResponseBody> {
    if request.method() != Method::POST {
        return method_not_allowed("POST");
    }
    let bytes_max = server.config().requests.max_request_bytes.saturating_add(BATCH_BYTES);
    let too_large = (StatusCode::PAYLOAD_TOO_LARGE, "too many records: request fewer at once");
    let body = match request_body::read(request.into_body(), bytes_max, too_large).await {
        Ok(body) => body,
        Err(response) => return response,
    };
    let Ok((member, ticket)) =
        RecordsRequest::decode(&body[..]).map(|request| (request.member, request.ticket))
    else {
        return http_error(StatusCode::BAD_REQUEST, "error unmarshalling request");
    };
    if !server.is_ticket_of(member, ticket).await {
        return http_error(StatusCode::FORBIDDEN, "the member does not confirm this request");
    }
    match blocking(server, move |shared| messages::supply_records(shared, &body)).await {
        Some(response) => http_response(StatusCode::OK, "application/protobuf", response),
        None => http_error(StatusCode::SERVICE_UNAVAILABLE, "the member is stopping"),
    }
}
