//! Requests for watches.

use super::{Kv, range_options};
use crate::{IntoBytes, Result, Watcher};
use api::etcdserverpb::WatchCreateRequest;
use api::etcdserverpb::watch_create_request::FilterType;
use std::future::{Future, IntoFuture};
use std::pin::Pin;

/// A request for a watch. Awaiting it starts the watch and returns its [`Watcher`].
///
/// ```no_run
/// # async fn run(client: quorate_client::Client) -> quorate_client::Result<()> {
/// let mut watcher = client.watch("config/").prefix().await?;
/// loop {
///     for event in watcher.next().await?.events {
///         println!("{:?}", event.kv);
///     }
/// }
/// # }
/// ```
#[derive(Debug, Clone)]
#[must_use = "the watch does not start until it is awaited"]
pub struct Watch<K> {
    store: K,
    request: WatchCreateRequest,
}

impl<K> Watch<K> {
    pub(super) fn of(store: K, key: impl IntoBytes) -> Watch<K> {
        let request =
            WatchCreateRequest { key: key.into_bytes().into(), ..WatchCreateRequest::default() };
        Watch { store, request }
    }

    range_options!();

    /// Sets the first revision whose events the watch reports. By default, and with 0, the watch reports only changes
    /// that happen after the server has created it.
    pub fn revision(mut self, revision: i64) -> Self {
        self.request.start_revision = revision;
        self
    }

    /// Includes the previous key and value in each event.
    pub fn prev_kv(mut self) -> Self {
        self.request.prev_kv = true;
        self
    }

    /// Requests periodic responses without events while the keys do not change. The revision of such a response shows
    /// up to which revision the watch has reported all events.
    pub fn progress(mut self) -> Self {
        self.request.progress_notify = true;
        self
    }

    /// Omits puts.
    pub fn no_put(mut self) -> Self {
        self.request.filters.push(FilterType::Noput.into());
        self
    }

    /// Omits deletions.
    pub fn no_delete(mut self) -> Self {
        self.request.filters.push(FilterType::Nodelete.into());
        self
    }

    /// Allows the server to split large responses, for proxies that limit the length of messages. The client joins the
    /// fragments.
    pub fn fragment(mut self) -> Self {
        self.request.fragment = true;
        self
    }

    /// Returns the message without sending it.
    #[must_use]
    pub fn into_request(self) -> WatchCreateRequest {
        self.request
    }
}

impl<K: Kv> IntoFuture for Watch<K> {
    type Output = Result<Watcher>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.store.watch_request(self.request).await })
    }
}
