//! A blocking gRPC client for one member, which logs in as `root` when the member requires it.

use api::etcdserverpb as pb;
use process::Server;
use process::users::{ROOT_PASSWORD, with_token};
use prost::Message;
use std::cell::RefCell;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tonic::Status;
use tonic::transport::Channel;

/// Runs the connections of all seeds.
pub(super) static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap());

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// A request or a response. `()` is an empty request, or a response that the caller ignores.
pub(super) trait Payload: Message + Clone + Default + 'static {}

impl<T: Message + Clone + Default + 'static> Payload for T {}

pub(super) struct Client {
    channel: Channel,
    token: RefCell<String>,
}

impl Client {
    pub(super) fn new(server: &Server) -> Self {
        Self { channel: server.channel(), token: RefCell::default() }
    }

    /// Calls a method, such as `KV/Put`.
    pub(super) fn call<R: Payload>(
        &self,
        method: &str,
        request: &impl Payload,
    ) -> Result<R, Status> {
        let send = || self.call_with(&self.token.borrow(), method, request);
        let errors = ["user name is empty", "invalid auth token", "revision of auth store is old"];
        match send() {
            Err(error) if errors.iter().any(|text| error.message().contains(text)) => {
                self.token.replace(self.log_in("root")?);
                send()
            }
            result => result,
        }
    }

    /// Returns a new token. All users have the same password.
    pub(super) fn log_in(&self, name: &str) -> Result<String, Status> {
        let request = pb::AuthenticateRequest { name: name.into(), password: ROOT_PASSWORD.into() };
        Ok(self.call_with::<pb::AuthenticateResponse>("", "Auth/Authenticate", &request)?.token)
    }

    /// Sends one request with a token, which may be empty.
    pub(super) fn call_with<R: Payload>(
        &self,
        token: &str,
        method: &str,
        request: &impl Payload,
    ) -> Result<R, Status> {
        let mut grpc = tonic::client::Grpc::new(self.channel.clone());
        let path = format!("/etcdserverpb.{method}").parse().unwrap();
        let call = async {
            grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
            grpc.unary(with_token(token, request.clone()), path, tonic_prost::ProstCodec::default())
                .await
        };
        let result = RUNTIME.block_on(async { tokio::time::timeout(REQUEST_TIMEOUT, call).await });
        Ok(result.map_err(|_| Status::deadline_exceeded("no response"))??.into_inner())
    }
}
