//! [`Watchers`]: a watch stream that is only read while a method waits, so that it can also be a client that has stalled.

use crate::data::signed;
use anyhow::{Context as _, Result, ensure};
use api::etcdserverpb::watch_client::WatchClient;
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{WatchCancelRequest, WatchCreateRequest, WatchRequest, WatchResponse};
use futures_util::stream::poll_fn;
use std::net::SocketAddr;
use tokio::sync::mpsc;
use tonic::Streaming;
use tonic::transport::{Channel, Endpoint};

/// More than any scene sends before it reads.
const REQUESTS_MAX: usize = 1 << 24;

pub struct Watchers {
    requests: mpsc::Sender<WatchRequest>,
    responses: Streaming<WatchResponse>,
    created: usize,
    canceled: usize,
    events: usize,
}

/// Returns a new connection. The window of its streams is fixed, so that a stream stalls if it is not read. That of the
/// connection is large, because the library derives from it how many small frames may wait.
pub async fn dial(address: SocketAddr) -> Result<Channel> {
    let endpoint = Endpoint::try_from(format!("http://{address}"))?;
    let endpoint =
        endpoint.initial_stream_window_size(1 << 20).initial_connection_window_size(1 << 30);
    Ok(endpoint.connect().await?)
}

pub fn of_key(key: impl Into<String>) -> WatchCreateRequest {
    WatchCreateRequest { key: key.into().into(), ..WatchCreateRequest::default() }
}

pub fn of_range(key: impl Into<String>, end: &'static str) -> WatchCreateRequest {
    WatchCreateRequest { range_end: end.into(), ..of_key(key) }
}

pub fn of_prefix(prefix: impl Into<String>) -> WatchCreateRequest {
    let request = of_key(prefix);
    WatchCreateRequest { range_end: client::prefix_end(&request.key), ..request }
}

pub fn since(start_revision: i64, request: WatchCreateRequest) -> WatchCreateRequest {
    WatchCreateRequest { start_revision, ..request }
}

impl Watchers {
    /// Opens a stream on a new connection, and creates `count` watchers.
    pub async fn open(
        address: SocketAddr,
        count: usize,
        request: impl Fn(usize) -> WatchCreateRequest,
    ) -> Result<Self> {
        Self::open_on(dial(address).await?, count, request).await
    }

    /// `count` must be above 0, because etcd starts the response only with its first message.
    pub async fn open_on(
        channel: Channel,
        count: usize,
        request: impl Fn(usize) -> WatchCreateRequest,
    ) -> Result<Self> {
        let (requests, mut receiver) = mpsc::channel(REQUESTS_MAX);
        for number in 0..count {
            let request_union = Some(RequestUnion::CreateRequest(request(number)));
            requests.try_send(WatchRequest { request_union })?;
        }
        let mut client = WatchClient::new(channel).max_decoding_message_size(usize::MAX);
        let responses = client.watch(poll_fn(move |cx| receiver.poll_recv(cx))).await?.into_inner();
        let mut watchers = Self { requests, responses, created: 0, canceled: 0, events: 0 };
        watchers.read_until(|watchers| watchers.created == count).await?;
        Ok(watchers)
    }

    pub fn send(&self, request: RequestUnion) -> Result<()> {
        Ok(self.requests.try_send(WatchRequest { request_union: Some(request) })?)
    }

    pub async fn cancel_all(&mut self) -> Result<()> {
        for watch_id in (0..self.created).rev().map(signed) {
            self.send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id }))?;
        }
        self.read_until(|watchers| watchers.canceled == watchers.created).await
    }

    /// Waits until the stream has received this number of events in total.
    pub async fn events(&mut self, count: usize) -> Result<()> {
        self.read_until(|watchers| watchers.events >= count).await
    }

    async fn read_until(&mut self, is_done: impl Fn(&Self) -> bool) -> Result<()> {
        while !is_done(self) {
            let response = self.responses.message().await?.context("the stream has ended")?;
            ensure!(!(response.created && response.canceled), "{}", response.cancel_reason);
            self.created += usize::from(response.created);
            self.canceled += usize::from(response.canceled);
            self.events += response.events.len();
        }
        Ok(())
    }
}
