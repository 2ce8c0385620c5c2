//! Forwards calls of the web console to another member. The console's page shows the whole cluster, and a leadership
//! transfer must be requested from the leader.
//!
//! This member first checks a call as if it executed the call itself. Then it sends the request to the client URLs of
//! the other member, as `etcdctl` would. If those do not respond, it relays a read of the member's state to its peer port.
//! The target must be a member of the cluster, so this is no general proxy.

use crate::call::caller::Caller;
use crate::call::gate::Call;
use crate::grpc::handler::{CallReplies, Messages, Reply};
use crate::grpc_service::GrpcService;
use crate::methods::Method;
use crate::relay;
use crate::services::doctor::collect;
use crate::status::malformed;
use api::DAMAGE_PREFIX;
use api::etcdserverpb::{
    MoveLeaderRequest, MoveLeaderResponse, ResponseHeader, StatusRequest, StatusResponse,
};
use api::quoratepb::{
    ActivityRequest, ActivityResponse, EffectsRequest, EffectsResponse, FactsRequest,
    LeaseClientsRequest, LeaseClientsResponse, SeriesRequest, SeriesResponse,
};
use client::{Client, Config, Tls};
use futures_util::future::FusedFuture as _;
use futures_util::{FutureExt as _, StreamExt as _};
use grpc::{Code, Status};
use http::HeaderMap;
use net::TlsOptions;
use prost::Message;
use server::Server;
use std::time::Duration;

limits::limit! {
    /// Timeout of a forwarded call. The console then shows the member as unreachable. A user of the console would not
    /// wait longer.
    pub(super) const REMOTE_CALL_TIMEOUT: Duration = Duration::from_secs(5), random_min Duration::from_secs(2);
}

/// Time after which the cause of a missing status is examined, and the time for that. The console waits for 2 s.
const DAMAGE_CHECK_TIME: Duration = Duration::from_millis(700);

/// Time after which a call is also relayed to the peer port.
const RELAY_DELAY: Duration = Duration::from_millis(300);

/// The HTTP header with the decimal id of the member that shall execute the call.
const MEMBER: &str = "x-quorate-member";

/// The token that is sent if the caller has none. The other member ignores it while authentication is disabled, and
/// rejects it otherwise. Without a token, that member would run the call as the user in this server's certificate.
const INVALID_TOKEN: &str = "console";

/// The member that shall execute a call. The console passes it to the JSON gateway in `http::Request::extensions`.
#[derive(Debug, Clone)]
pub(super) struct Remote {
    pub id: u64,
    pub tls: TlsOptions,
}

/// Returns the id in the `MEMBER` header, or `None` without this header.
pub(super) fn member_id(headers: &HeaderMap) -> Option<u64> {
    // An invalid number becomes 0, which is the id of no member, so the call fails.
    headers.get(MEMBER).map(|id| id.to_str().ok().and_then(|id| id.parse().ok()).unwrap_or(0))
}

impl Remote {
    /// Calls a method on the member `self.id`. If that is another member, only the methods in the `match` below are
    /// supported.
    pub(super) async fn call(
        &self,
        grpc: &GrpcService,
        method: Method,
        headers: &HeaderMap,
        caller: &Caller,
        requests: Messages,
    ) -> Result<CallReplies, Status> {
        let server = grpc.resources.server();
        if self.id == server.id() {
            return grpc.call(method, headers, caller, requests).await;
        }
        let caller = caller.with_metadata(headers);
        Call::admit(&grpc.resources, &caller, method).await?;
        let cluster = server.cluster();
        let member = cluster.members().find(|member| member.id == self.id);
        let member = member.ok_or(api::Error::MemberNotFound)?;
        let urls = member.client_urls.clone();
        if urls.is_empty() {
            let text = format!("the member {:x} has not published its client URLs yet", self.id);
            return Err(Status::new(Code::Unavailable, text));
        }
        let token = caller.credentials.token.as_deref().unwrap_or(INVALID_TOKEN);
        let client = self.connect(urls.clone(), token).map_err(status)?;
        let reply = match method {
            Method::Status => {
                let path = "/etcdserverpb.Maintenance/Status";
                let direct = async {
                    let response = tokio::select! {
                        response = forward::<StatusRequest, StatusResponse>(&client, path, requests) => response?,
                        Some(damage) = self.damage(urls, token) => return Err(Status::new(Code::Unavailable, damage)),
                    };
                    check_responder(self.id, response.header.as_ref()).map(|()| response)
                };
                Reply::new(self.or_relayed(server, relay::STATUS, &StatusRequest {}, direct).await?)
            }
            Method::MoveLeader => {
                let path = "/etcdserverpb.Maintenance/MoveLeader";
                let response =
                    forward::<MoveLeaderRequest, MoveLeaderResponse>(&client, path, requests)
                        .await?;
                check_responder(self.id, response.header.as_ref())?;
                Reply::new(response)
            }
            Method::LimitsEffects => {
                let path = "/quoratepb.Limits/Effects";
                let response =
                    forward::<EffectsRequest, EffectsResponse>(&client, path, requests).await?;
                check_responder(self.id, response.header.as_ref())?;
                Reply::new(response)
            }
            Method::UsageLeaseClients => {
                let path = "/quoratepb.Usage/LeaseClients";
                let response =
                    forward::<LeaseClientsRequest, LeaseClientsResponse>(&client, path, requests)
                        .await?;
                check_responder(self.id, response.header.as_ref())?;
                Reply::new(response)
            }
            Method::DoctorSeries => {
                let request: SeriesRequest = decode(requests).await?;
                let direct = async {
                    check_responder(
                        self.id,
                        client.status().await.map_err(status)?.header.as_ref(),
                    )?;
                    client
                        .call::<_, SeriesResponse>("/quoratepb.Doctor/Series", &request)
                        .await
                        .map_err(status)
                };
                Reply::new(self.or_relayed(server, relay::SERIES, &request, direct).await?)
            }
            _ => {
                let text = format!("the console sends {} only to its own member", method.name());
                return Err(Status::new(Code::Unimplemented, text));
            }
        };
        Ok(CallReplies::One(reply))
    }

    /// Returns the activity of the member at its client URLs.
    pub(super) async fn activity(
        &self,
        urls: Vec<String>,
        caller: &Caller,
        request: ActivityRequest,
    ) -> Result<ActivityResponse, Status> {
        let token = caller.credentials.token.as_deref().unwrap_or(INVALID_TOKEN);
        let client = self.connect(urls, token).map_err(status)?;
        let response = client.admin().activity(&request).await.map_err(status)?;
        check_responder(self.id, response.header.as_ref()).map(|()| response)
    }

    /// Returns the response of `direct`, or that of the relayed call if it succeeds sooner or alone.
    async fn or_relayed<R: Message + Default>(
        &self,
        server: &Server,
        name: &str,
        request: &impl Message,
        direct: impl Future<Output = Result<R, Status>>,
    ) -> Result<R, Status> {
        let mut relayed = std::pin::pin!(
            async {
                tokio::time::sleep(RELAY_DELAY).await;
                server.relay(self.id, name, request, DAMAGE_CHECK_TIME).await.ok().flatten()
            }
            .fuse()
        );
        let result = tokio::select! {
            result = direct => result,
            Some(response) = &mut relayed => Ok(response),
        };
        match result {
            Err(error) if !relayed.is_terminated() => relayed.await.ok_or(error),
            result => result,
        }
    }

    /// Examines the cluster as `quoratectl doctor` does, and returns the same JSON.
    pub(super) async fn examine(
        &self,
        grpc: &GrpcService,
        caller: &Caller,
    ) -> Result<String, Status> {
        let call = Call::admit(&grpc.resources, caller, Method::ExaminationCollect).await?;
        let urls = grpc
            .resources
            .server()
            .cluster()
            .members()
            .flat_map(|member| member.client_urls.clone())
            .collect::<Vec<_>>();
        let program = format!("quoratectl --endpoints={}", doctor::shell_word(&urls.join(",")));
        let access = doctor::Access::new(
            self.config(urls, caller.credentials.token.as_deref().unwrap_or(INVALID_TOKEN)),
        )
        .map_err(status)?;
        let collected = collect(call, FactsRequest::default()).map(Result::ok);
        let cluster = doctor::examine_with(&access, FactsRequest::default(), collected)
            .await
            .map_err(status)?;
        let mut report = cluster.report(&doctor::Thresholds::default()).to_json(&program);
        report["members"] = cluster.members_json();
        Ok(report.to_string())
    }

    /// Returns the certificates of this server for connections to other members.
    pub(super) fn certificates(&self) -> Tls {
        let TlsOptions { cert_file, key_file, client_cert_file, client_key_file, .. } = &self.tls;
        let mut tls = Tls::default();
        if let Some(ca) = &self.tls.trusted_ca_file {
            tls = tls.ca_file(ca);
        }
        let client_pair = client_cert_file.as_ref().zip(client_key_file.as_ref());
        if let Some((cert, key)) = client_pair.or(cert_file.as_ref().zip(key_file.as_ref())) {
            tls = tls.certificate(cert, key);
        }
        // With `--auto-tls`, no authority has signed the certificates of the members.
        if self.tls.insecure_skip_verify { tls.insecure_skip_verify() } else { tls }
    }

    /// Returns a client for the member.
    pub(super) fn connect(&self, urls: Vec<String>, token: &str) -> client::Result<Client> {
        self.config(urls, token).connect()
    }

    /// Returns the damage for which a member rejects connections (`during_repair.rs`), if it does.
    async fn damage(&self, urls: Vec<String>, token: &str) -> Option<String> {
        tokio::time::sleep(DAMAGE_CHECK_TIME).await;
        let client = self.config(urls, token).timeout(DAMAGE_CHECK_TIME).connect().ok()?;
        let Err(client::Error::TimedOut { cause: Some(cause), .. }) = client.status().await else {
            return None;
        };
        // The library for HTTP/2 puts the reason in quotes and parentheses.
        Some(cause[cause.find(DAMAGE_PREFIX)?..].trim_end_matches("\")").to_owned())
    }

    fn config(&self, urls: Vec<String>, token: &str) -> Config {
        let is_secure = urls.iter().any(|url| url.starts_with("https:"));
        let timeout = REMOTE_CALL_TIMEOUT.get();
        let config = Config::new(urls).token(token).timeout(timeout).connect_timeout(timeout);
        let config = config.allow_old();
        if is_secure { config.tls(self.certificates()) } else { config }
    }
}

/// Sends a request to another member, and returns its response.
async fn forward<Request, Response>(
    client: &Client,
    path: &'static str,
    requests: Messages,
) -> Result<Response, Status>
where
    Request: Message + Default,
    Response: Message + Default + 'static,
{
    client.call(path, &decode::<Request>(requests).await?).await.map_err(status)
}

async fn decode<Request: Message + Default>(mut requests: Messages) -> Result<Request, Status> {
    Request::decode(requests.next().await.transpose()?.unwrap_or_default()).map_err(|_| malformed())
}

/// Fails if `header` shows that another member than `id` has responded. This happens if members advertise the same
/// client URL, such as `localhost:2379` or that of a load balancer.
pub(super) fn check_responder(id: u64, header: Option<&ResponseHeader>) -> Result<(), Status> {
    let responder = header.map_or(0, |header| header.member_id);
    if responder == 0 || responder == id {
        return Ok(());
    }
    let text = format!(
        "the client URLs of the member {id:x} lead to the member {responder:x}: give each member its own \
         --advertise-client-urls"
    );
    Err(Status::new(Code::Unavailable, text))
}

/// Converts an error of the forwarded call to a gRPC status.
fn status(error: client::Error) -> Status {
    Status::new(error.code(), go::error_text(&error))
}
