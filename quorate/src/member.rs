//! A member that runs inside a program.

use crate::error::Error;
use client::Client;

/// A running member, from [`Config::start`](crate::Config::start). Call [`stop`](Member::stop) for a graceful shutdown.
#[derive(Debug)]
pub struct Member(pub(crate) serve::member::Member);

impl Member {
    /// Returns the id of this member in its cluster.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.0.server().id()
    }

    /// Returns a client in the same process, which needs no port. It has the same permissions as any other client.
    #[must_use]
    pub fn client(&self) -> Client {
        self.0.client()
    }

    /// Returns the configuration of [`Member::client`], to change settings such as the user.
    pub fn client_config(&self) -> client::Config {
        self.0.client_config()
    }

    /// Returns the local addresses of the client ports. For the port 0 in a URL, they have the one that the system has
    /// chosen.
    #[must_use]
    pub fn client_addresses(&self) -> &[String] {
        self.0.client_addresses()
    }

    /// Returns the local addresses of the peer ports.
    #[must_use]
    pub fn peer_addresses(&self) -> &[String] {
        self.0.peer_addresses()
    }

    /// Waits until the member has published its name and URLs in its cluster, which needs a quorum.
    ///
    /// # Errors
    /// The result of [`failure`](Member::failure), if the member fails first.
    pub async fn ready(&self) -> Result<(), Error> {
        tokio::select! {
            biased;
            error = self.failure() => Err(error),
            true = self.0.server().ready() => Ok(()),
        }
    }

    /// Waits until the member cannot continue: it has failed, was removed from its cluster, or needs a new start for a
    /// repair. The program should then call [`stop`](Member::stop).
    pub async fn failure(&self) -> Error {
        let server = self.0.server();
        tokio::select! {
            biased;
            () = server.repairs().wait_for(|status| status.needs_restart) => Error::needs_restart(),
            fatal = server.failure() => Error::member(&fatal),
            // `stop` consumes the member, so only a removal can stop it during this call.
            () = server.stopping() => Error::removed(),
        }
    }

    /// Finishes open requests, and stops the member with all its tasks.
    pub async fn stop(self) {
        self.0.stop().await;
    }
}
