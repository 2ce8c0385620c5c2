//! Limits and timeouts of a connection. The defaults for pings, the handshake, and the sizes of frames and messages are
//! those of grpc-go. The flow-control windows are larger than grpc-go's initial windows. Some other limits are lower
//! than in grpc-go, or do not exist in grpc-go.

use crate::turns::Turns;
use std::time::Duration;
use tokio::runtime::Handle;

/// Limits and timeouts of a connection.
#[derive(Debug, Clone)]
pub struct Options {
    /// Maximum number of concurrent streams of a client (`SETTINGS_MAX_CONCURRENT_STREAMS`). `u32::MAX` means no limit,
    /// and the setting is not sent.
    pub concurrent_streams_max: u32,
    /// Initial window of a stream: bytes of a request that a client may send before the server
    /// reads any of them.
    pub stream_window: u32,
    /// Window of the connection, for all requests together.
    pub connection_window: u32,
    /// Largest payload of a frame from the client, at least 16,384.
    pub frame_bytes_max: u32,
    /// Maximum size in bytes of a request's header fields, counted as in RFC 9113 (32 additional bytes for each field).
    pub header_list_bytes_max: u32,
    /// Largest message from the client in a fast call, in bytes. A fast call is a gRPC call that the [`crate::Handler`]
    /// processes in the connection's task.
    pub message_bytes_max: usize,
    /// Time without a frame from the client after which the server sends a ping.
    pub keepalive_interval: Duration,
    /// Time in which the client must reply to that ping.
    pub keepalive_timeout: Duration,
    /// Minimum time between two pings of a client with open calls. A client that repeatedly pings more often is
    /// disconnected.
    pub ping_interval_min: Duration,
    /// Applies `ping_interval_min` to clients without open calls, too. Otherwise, such a client may
    /// ping only every two hours.
    pub ping_without_calls: bool,
    /// Time without calls after which the connection is closed gracefully; `None` for no limit.
    pub idle_max: Option<Duration>,
    /// Time in which a client must send its preface and SETTINGS, and acknowledge the server's
    /// SETTINGS.
    pub handshake_timeout: Duration,
    /// Time after which the connection is closed if the transport accepts no output. It also limits a large response
    /// message that is produced in parts: the call is cancelled unless the client reads the message within this time
    /// plus one second for each 64 KiB (`RESPONSE_BYTES_PER_SECOND_MIN`).
    pub stall_timeout: Duration,
    /// Bytes of responses that can be queued for a client. Above this, the connection is closed.
    pub queued_bytes_max: usize,
    /// Limit for the count of requests that the client cancels immediately, or that the server resets because they are
    /// invalid or exceed a limit. Above this, the connection is closed. The count decreases by one with each finished
    /// call, and by one per millisecond.
    pub cancelled_max: u32,
    /// Limit for the count of received frames that neither start nor continue a request, such as PING. Above this, the
    /// connection is closed. A frame of a request or a response resets the count. It also decreases by one every 10 ms.
    pub idle_frames_max: u32,
    /// A semaphore that limits how many connections produce parts of large responses at the same time. A *turn* is one
    /// of its permits. All connections that use these options or a clone of them share the semaphore.
    pub turns: Turns,
    /// Names of the header fields that the handler reads with [`crate::Head::named`]: at most eight, in lower case.
    /// `named(i)` returns the value of the field `names[i]`. Do not list a field that this crate reads itself, such as
    /// `user-agent` (see `hpack/name.rs`), because `named` would not find it.
    pub names: &'static [&'static str],
}

impl Default for Options {
    fn default() -> Self {
        let workers = Handle::try_current().map_or(0, |runtime| runtime.metrics().num_workers());
        Self {
            concurrent_streams_max: u32::MAX,
            stream_window: 1 << 20,
            connection_window: 4 << 20,
            frame_bytes_max: 16_384,
            header_list_bytes_max: 1 << 20,
            message_bytes_max: 4 << 20,
            keepalive_interval: Duration::from_secs(2 * 60 * 60),
            keepalive_timeout: Duration::from_secs(20),
            ping_interval_min: Duration::from_secs(5 * 60),
            ping_without_calls: false,
            idle_max: None,
            handshake_timeout: Duration::from_secs(120),
            stall_timeout: Duration::from_secs(60),
            queued_bytes_max: 512 << 20,
            cancelled_max: 2_000,
            idle_frames_max: 10_000,
            turns: Turns::new(LARGE_RESPONSES_MAX.get().max(workers / 2)),
            names: &[],
        }
    }
}

limits::limit! {
    /// Maximum number of connections that produce parts of large responses at once, unless half of the runtime's workers are
    /// more. A limit of 1 would leave a second processor idle. The other workers stay free for small calls.
    const LARGE_RESPONSES_MAX: usize = 2, random_min 1;
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::timeout;

    #[tokio::test(start_paused = true)]
    async fn the_number_of_concurrent_large_responses_is_limited() {
        let _limit = LARGE_RESPONSES_MAX.set(2);
        let turns = Options::default().turns;
        let next = || timeout(Duration::from_secs(1), turns.clone().acquire());
        let first = next().await.expect("the first permit is free");
        let _second = next().await.expect("the second permit is free");
        assert!(next().await.is_err(), "the third connection waits");
        drop(first);
        next().await.expect("the first permit was released");
    }
}
