//! Responses to HTTP requests of other members. Status codes and texts are etcd's, because members that run etcd read
//! them.

use super::leader;
use crate::corruption::{DIGEST_BYTES_MAX, DigestRequest};
use crate::peer_messages::RENEWALS_PATH;
use crate::peer_messages::bodies::JSON;
use crate::peer_messages::{HashKvRequest, HashKvResponse, Path, Versions, request_body};
use crate::server::Server;
use hyper::body::{Body as _, Incoming};
use hyper::{Method, Request, Response, StatusCode};
use mvcc::Read as _;
use peer::BoxFuture;
use peer::internal::{
    FallbackHandler, ResponseBody, http_error, http_response, method_not_allowed,
};
use prost::Message as _;

limits::limit! {
    /// Maximum size in bytes of another member's request for the hash of all keys. It contains one number.
    const HASH_REQUEST_BYTES_MAX: usize = 64 << 10, random_min 64;
}

/// Maximum size of a batch of renewals that the driver's thread serves itself. A lease needs 8 bytes.
const INLINE_BATCH_BYTES_MAX: u64 = 1024;

/// Maximum number of leases with which the driver's thread serves renewals. A renewal can wait for work on all leases,
/// such as a list of them, and must not delay the heartbeats.
const INLINE_LEASES_MAX: usize = 10_000;

/// The HTTP API for other members, in addition to the peer protocol, which carries raft messages.
/// [`Server::serve_peers`] includes it.
#[derive(Debug, Clone)]
pub struct PeerPaths(pub Server);

/// Handles the requests for which the peer protocol has no path. The result is `None` if the path is unknown here too.
impl FallbackHandler for PeerPaths {
    fn answer(&self, request: Request<Incoming>) -> BoxFuture<'_, Option<Response<ResponseBody>>> {
        match Path::parse(request.uri().path()) {
            Some(path) => Box::pin(async { Some(respond(&self.0, path, request).await) }),
            None => Box::pin(std::future::ready(None)),
        }
    }
}

/// A chain of two handlers for the requests that are not part of the peer protocol. [`PeerPaths`] serves the paths that
/// it knows. All other paths go to `O`, the handler that the embedding program adds to the peer port.
#[derive(Debug, Clone)]
pub(crate) struct WithFallback<O>(pub PeerPaths, pub O);

impl<O: FallbackHandler> FallbackHandler for WithFallback<O> {
    fn answer(&self, request: Request<Incoming>) -> BoxFuture<'_, Option<Response<ResponseBody>>> {
        match Path::parse(request.uri().path()) {
            Some(_) => self.0.answer(request),
            None => self.1.answer(request),
        }
    }
}

/// Serves small batches of renewals on the thread of the peer port, which also runs the driver. Passes all other requests
/// to `O`. A batch on another thread needs four more wake-ups, which cost more than its work.
#[derive(Debug, Clone)]
pub(crate) struct WithInlineRenewals<O>(pub PeerPaths, pub O);

impl<O: FallbackHandler> FallbackHandler for WithInlineRenewals<O> {
    fn answer(&self, request: Request<Incoming>) -> BoxFuture<'_, Option<Response<ResponseBody>>> {
        let Self(paths @ PeerPaths(server), other) = self;
        let is_quick = request.uri().path() == RENEWALS_PATH
            && request
                .body()
                .size_hint()
                .upper()
                .is_some_and(|bytes| bytes <= INLINE_BATCH_BYTES_MAX)
            && server.shared.try_lease_count().is_some_and(|count| count <= INLINE_LEASES_MAX);
        if is_quick { paths.answer(request) } else { other.answer(request) }
    }
}

async fn respond(
    server: &Server,
    path: Path,
    request: Request<Incoming>,
) -> Response<ResponseBody> {
    match path {
        Path::Version => get_only(&request, || {
            json(server.versions().with_server(server.version_for_peers()).to_json())
        }),
        Path::Members => get_only(&request, || members(server)),
        Path::Identity => get_only(&request, || {
            http_response(
                StatusCode::OK,
                "application/protobuf",
                server.shared.cluster_identity().encode_to_vec(),
            )
        }),
        Path::HashKv => hash_kv(server, request).await,
        Path::DowngradeEnabled => downgrade_enabled(server, &request).await,
        Path::Renew => leader::renew(server, request).await,
        // A `LeaseTimeToLive` request that another member has forwarded.
        Path::LeaseTimes => leader::lease_times(server, request).await,
        Path::Promote(id) => leader::promote(server, &request.into_parts().0, &id).await,
        Path::Promoting(id) => get_only(&request, || {
            json(server.shared.changes.promotions.is_forwarding(id).to_string())
        }),
        Path::Ticket(ticket) => {
            get_only(&request, || json((ticket == server.repairs().ticket).to_string()))
        }
        Path::MemberId | Path::AcceptsStream | Path::AcceptsLz4 => get_only(&request, || {
            http_response(StatusCode::OK, "text/plain", member::format_id(server.id()))
        }),
        Path::Reaches(_) if request.method() != Method::GET => method_not_allowed("GET"),
        Path::Reaches(id) => json(server.reaches_at_stored_url(id).await.to_string()),
        Path::Times(after) => get_only(&request, || {
            http_response(
                StatusCode::OK,
                "application/octet-stream",
                server.shared.times.response_for_peer(after),
            )
        }),
        Path::Backup => get_only(&request, || {
            let report =
                server.shared.backup.as_ref().map(|feed| feed.report()).unwrap_or_default();
            http_response(StatusCode::OK, "application/protobuf", report.encode_to_vec())
        }),
        Path::AwaitsRaise => {
            get_only(&request, || json(server.shared.due_raise.holds_clients().to_string()))
        }
        Path::RenewMany => leader::renew_many(server, request).await,
        Path::Join | Path::Digest | Path::Records if has_other_cluster_id(server, &request) => {
            http_error(StatusCode::PRECONDITION_FAILED, "cluster ID mismatch")
        }
        Path::Image => super::image::respond(server, request).await,
        Path::Digest => digest(server, request).await,
        Path::Records => crate::repair::records::respond(server, request).await,
        Path::Join => leader::admit(server, request).await,
        // With this path, a starting member finds out whether the other members have no data either, so that they can
        // create a cluster. Only a member without data serves it (`boot/auto_join/empty_member.rs`).
        Path::NewCluster | Path::LostId => http_error(StatusCode::NOT_FOUND, "404 page not found"),
    }
}

impl Server {
    /// Returns the versions of this member, of its cluster and of its store, in the format of `/version`.
    #[must_use]
    pub fn versions_json(&self) -> String {
        self.versions().to_json()
    }

    fn versions(&self) -> Versions {
        let cluster = self.cluster();
        Versions::of_this_member(cluster.version(), cluster.storage_version())
    }
}

fn get_only(
    request: &Request<Incoming>,
    respond: impl FnOnce() -> Response<ResponseBody>,
) -> Response<ResponseBody> {
    if request.method() == Method::GET { respond() } else { method_not_allowed("GET") }
}

fn members(server: &Server) -> Response<ResponseBody> {
    let cluster = server.cluster();
    if cluster.members().len() == 0 {
        // This member is still joining the cluster, like the requesting member. An error makes the requesting member
        // try the next member, whereas an empty list would make its start fail.
        return http_error(
            StatusCode::SERVICE_UNAVAILABLE,
            "this member is still joining the cluster and has no data yet",
        );
    }
    json(member::members_json(cluster.members()))
}

/// Returns whether a downgrade is in progress. Members of etcd request this when they join. After `true`, they expect a
/// cluster version above their own. So while a new member is expected, a downgrade counts only until the version is lowered.
async fn downgrade_enabled(server: &Server, request: &Request<Incoming>) -> Response<ResponseBody> {
    if request.method() != Method::GET {
        return method_not_allowed("GET");
    }
    if let Err(error) = server.linearizable().await {
        let text = format!("failed linearized read: {error}");
        return http_error(StatusCode::INTERNAL_SERVER_ERROR, &text);
    }
    let cluster = server.cluster();
    let expects_member = cluster.members().any(|member| member.client_urls.is_empty());
    let target = cluster.downgrade().target;
    let enabled = target.is_some() && !(expects_member && cluster.version() == target);
    http_response(StatusCode::OK, "text/plain", enabled.to_string())
}

/// Returns the hash of all keys at the requested revision. Compat: as in etcd, the request is a GET with a JSON body.
async fn hash_kv(server: &Server, request: Request<Incoming>) -> Response<ResponseBody> {
    if request.method() != Method::GET {
        return method_not_allowed("GET");
    }
    if has_other_cluster_id(server, &request) {
        return http_error(StatusCode::PRECONDITION_FAILED, "cluster ID mismatch");
    }
    let too_large = (StatusCode::BAD_REQUEST, request_body::UNREADABLE);
    let body = request_body::read(request.into_body(), HASH_REQUEST_BYTES_MAX.get(), too_large);
    let body = match body.await {
        Ok(body) => body,
        Err(failure) => return failure,
    };
    let Some(HashKvRequest { revision }) = HashKvRequest::read(&body) else {
        return http_error(StatusCode::BAD_REQUEST, "error unmarshalling request");
    };
    let current_revision = server.view().revision();
    let Some(hashed) = server.hash_by_revision(revision).await else {
        return http_error(StatusCode::INTERNAL_SERVER_ERROR, "failed to compute the hash");
    };
    match hashed {
        Ok(hash) => json(HashKvResponse { hash, revision: current_revision }.to_json()),
        Err(failure) => http_error(StatusCode::BAD_REQUEST, &go::error_text(&failure)),
    }
}

/// Returns the digest of this member's state.
async fn digest(server: &Server, request: Request<Incoming>) -> Response<ResponseBody> {
    if request.method() != Method::POST {
        return method_not_allowed("POST");
    }
    let too_large = (StatusCode::BAD_REQUEST, request_body::UNREADABLE);
    let body = match request_body::read(request.into_body(), DIGEST_BYTES_MAX, too_large).await {
        Ok(body) => body,
        Err(failure) => return failure,
    };
    let Ok(request) = DigestRequest::decode(&body[..]) else {
        return http_error(StatusCode::BAD_REQUEST, "error unmarshalling request");
    };
    if request.release != api::version::QUORATE_VERSION {
        return http_error(StatusCode::NOT_FOUND, "this member runs another release");
    }
    match server.digest_for_peer(&request).await {
        Some(digest) => {
            http_response(StatusCode::OK, "application/protobuf", digest.encode_to_vec())
        }
        None => {
            http_error(StatusCode::SERVICE_UNAVAILABLE, "this member has no digest for the entry")
        }
    }
}

/// Returns true if the request names another cluster. A request with a missing or empty cluster id is accepted.
fn has_other_cluster_id(server: &Server, request: &Request<Incoming>) -> bool {
    let cluster_id = member::format_id(server.cluster_id());
    let requested = request.headers().get("x-etcd-cluster-id");
    requested.is_some_and(|id| !id.is_empty() && id.as_bytes() != cluster_id.as_bytes())
}

fn json(text: String) -> Response<ResponseBody> {
    http_response(StatusCode::OK, JSON, text)
}

#[cfg(test)]
mod tests;
