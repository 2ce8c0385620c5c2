//! Settings for connections between members.

use net::Dialer;
use std::time::Duration;

/// The settings for all peers.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Timeout for establishing a connection.
    pub dial_timeout: Duration,
    /// Time without any data after which a stream or the body of a request is closed.
    pub read_timeout: Duration,
    /// Time after which a stream is closed if a write does not finish.
    pub write_timeout: Duration,
    /// Establishes the connections.
    pub dialer: Dialer,
}

/// Minimum for the read and write timeouts (etcd's `DefaultConnReadTimeout`).
///
/// Members can have different read timeouts. The heartbeat interval of a stream is a third of the sender's read
/// timeout. The receiver closes the stream if no data arrives within the receiver's read timeout. With this minimum,
/// every receiver waits at least 5 s, which is long enough for every sender with a read timeout below 15 s.
pub const TIMEOUT_MIN: Duration = Duration::from_secs(5);

impl Settings {
    /// Returns the settings for connections without TLS. `dial_timeout` is one second longer than `election_timeout`.
    #[must_use]
    pub fn plain(election_timeout: Duration) -> Settings {
        Settings {
            dial_timeout: Duration::from_secs(1) + election_timeout,
            read_timeout: TIMEOUT_MIN,
            write_timeout: TIMEOUT_MIN,
            dialer: Dialer::plain(),
        }
    }
}
