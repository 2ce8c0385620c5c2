//! Decides whether a promotion that arrives on the peer port is permitted while authentication is enabled.
//!
//! As in etcd, a valid token decides: its user needs the role `root`. etcd rejects all other requests. But legitimate
//! ones can lack a token, or have one that only the forwarding member knows. So one of these proofs is accepted too:
//!
//! - The sender has a peer certificate that this member has verified. Older releases of etcd forward no token.
//! - This member has admitted the learner, which promotes itself in any case (`--initial-cluster-state auto`).
//! - The member that the request names as its sender confirms it. That member has checked its client, or promotes
//!   itself. Any program can send the name, so the confirmation is requested at the member's known peer URL.

use crate::error::Error;
use crate::peer_messages::Path;
use crate::server::Server;
use crate::users::Credentials;
use hyper::http::request::Parts;
use peer::internal::PeerRequest;
use tokio::time::timeout;

/// Checks whether `request` may promote `learner`.
pub(super) async fn check(server: &Server, request: &Parts, learner: u64) -> Result<(), Error> {
    // A lagging member may not know the token yet, or that authentication is enabled.
    server.linearizable().await?;
    if !server.is_auth_enabled() {
        return Ok(());
    }
    let credentials = Credentials { token: token(request).map(Into::into), common_name: None };
    let error = match server.identify_now(&credentials) {
        Some(Ok(user)) if user.is_anonymous() => api::Error::UserEmpty,
        Some(Ok(user)) => return Ok(server.auth().check_admin(user.info())?),
        Some(Err(_)) | None => api::Error::InvalidAuthToken,
    };
    let is_permitted = request.extensions.get::<net::ClientCertificate>().is_some()
        || server.shared.changes.promotions.is_admitted(learner)
        || is_confirmed_by_sender(server, request, learner).await;
    if is_permitted { Ok(()) } else { Err(error.into()) }
}

/// Returns the client's token. Compat: as in etcd, the header has no scheme.
pub(super) fn token(request: &Parts) -> Option<&str> {
    header(request, "authorization")
}

async fn is_confirmed_by_sender(server: &Server, request: &Parts, learner: u64) -> bool {
    let Some(sender) = header(request, "x-server-from").and_then(member::parse_id) else {
        return false;
    };
    let request = PeerRequest::get(&Path::Promoting(learner).to_string(), "false".len());
    let reply = server.transport.request(sender, &request);
    let reply = timeout(server.config().request_timeout(), reply).await;
    matches!(reply, Ok(Ok(reply)) if reply.status == 200 && reply.body == "true")
}

fn header<'a>(request: &'a Parts, name: &str) -> Option<&'a str> {
    request.headers.get(name)?.to_str().ok()
}
