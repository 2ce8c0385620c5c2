//! The parts that only Quorate's own crates use. Any release can change them.

use crate::{Client, Config};
use net::{Dialer, TlsOptions};
use std::time::Duration;

pub use crate::concurrency::queue::QueueEntry;
pub use crate::concurrency::store::{Events, Store};
pub use crate::transport::{admit_responses, http2};

/// The operations of locks and elections as functions, for implementations of [`Store`]. A function such as `lock` or
/// `campaign` runs the complete operation.
pub mod steps {
    pub use crate::concurrency::election::{campaign, leader, proclaim, resign};
    pub use crate::concurrency::lock::lock;
    pub use crate::concurrency::queue::{entry_key, prefix};
}

/// Returns a dialer for HTTP/1.1, with the certificates and the proxy of `config`.
///
/// # Errors
/// If a certificate or a key cannot be read.
pub fn http1_dialer(config: &Config) -> Result<Dialer, net::Error> {
    Ok(Dialer::new(&config.tls_options())?.with_proxy(config.proxy.clone()))
}

/// Logs in like [`Client::log_in`], but waits at most for `limit`.
///
/// # Errors
/// Those of [`Client::log_in`]. Unlike a timer around that call, a timeout contains its cause.
pub async fn log_in_within(client: &Client, limit: Duration) -> crate::Result<()> {
    client.caller().log_in_within(limit).await
}

/// Returns the files for TLS.
#[must_use]
pub fn tls_options(config: &Config) -> TlsOptions {
    config.tls_options()
}
