//! Old names of public items, which other programs may use.

use crate::{
    GetError, MemberResponse, OnRuntime, PeerRequest, PeerResponse, PeerUrl, RequestError,
    Transport,
};
use net::Dialer;
use std::time::Duration;

/// The old name of [`PeerRequest`].
#[deprecated(note = "use `PeerRequest`")]
pub type Question = PeerRequest;

/// The old name of [`PeerResponse`].
#[deprecated(note = "use `PeerResponse`")]
pub type Reply = PeerResponse;

/// The old name of [`RequestError`].
#[deprecated(note = "use `RequestError`")]
pub type AskError = RequestError;

/// The old name of [`MemberResponse`].
#[deprecated(note = "use `MemberResponse`")]
pub type Answer = MemberResponse;

/// The old name of [`OnRuntime`], a wrapper that runs a handler on the runtime on which the wrapper was created.
#[deprecated(note = "use `OnRuntime`")]
pub type Elsewhere<H> = OnRuntime<H>;

/// The old name of [`request_once`](crate::request_once).
///
/// # Errors
/// [`GetError`], but never `GetError::Status`: the function returns the response whatever its HTTP status is.
#[deprecated(note = "use `request_once`")]
pub async fn ask_apart(
    dialer: &Dialer,
    url: &PeerUrl,
    cluster_id: u64,
    request: &PeerRequest,
    timeout: Duration,
) -> Result<PeerResponse, GetError> {
    crate::request_once(dialer, url, cluster_id, request, timeout).await
}

impl Transport {
    /// The old name of [`Transport::request`].
    ///
    /// # Errors
    /// [`RequestError`], if the member is not a peer or the request fails at all its URLs.
    #[deprecated(note = "use `request`")]
    pub async fn ask(&self, to: u64, request: &PeerRequest) -> Result<PeerResponse, RequestError> {
        self.request(to, request).await
    }

    /// The old name of [`Transport::is_continuously_connected`].
    #[deprecated(note = "use `is_continuously_connected`")]
    pub fn is_steady(&self, id: u64) -> bool {
        self.is_continuously_connected(id)
    }
}

#[cfg(test)]
#[expect(deprecated, reason = "the test calls the old names")]
mod tests {
    use super::*;
    use crate::testing::{server, transport};

    #[tokio::test]
    async fn the_old_names_still_work() {
        let ((url, _), transport) = (server(200, "text").await, transport());
        let response_bytes_max = 10;
        let request = Question::get("/version", response_bytes_max);
        let timeout = Duration::from_secs(20);
        let cluster_id = 1;
        let direct = ask_apart(&Dialer::plain(), &url, cluster_id, &request, timeout).await;
        transport.add_peer(2, vec![url]);
        for reply in [
            direct.expect("the server responds"),
            transport.ask(2, &request).await.expect("the peer responds"),
        ] {
            assert_eq!((reply.status, &reply.body[..]), (200, &b"text"[..]));
        }
        // This peer has no URLs, so no task connects to it and changes its state during the test.
        transport.add_peer(3, Vec::new());
        assert!(!transport.is_steady(3));
        transport.shared.peer_state(3).expect("the peer was added").set_active();
        assert!(transport.is_steady(3));
        transport.stop().await;
    }
}
