//! Runs the same scenario on two servers, and compares what they recorded.

use api::authpb::{Permission, permission::Type};
use api::etcdserverpb as pb;
use api::etcdserverpb::auth_client::AuthClient;
use api::etcdserverpb::kv_client::KvClient;
use process::{Options, Program, Server, fold, subject};
use std::fmt::Debug;
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};

pub const PASSWORD: &str = "opens 7 locks";

/// Timeout for an expected response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// A server with authentication enabled, and the record of its responses.
pub struct Scenario {
    pub channel: Channel,
    pub root: String,
    pub lines: Vec<String>,
}

/// Runs a scenario on both servers and compares the records.
pub fn compare_servers(
    name: &str,
    options: &Options,
    scenario: impl AsyncFn(Scenario, &mut Server) -> Vec<String>,
) {
    let Some(reference) = Program::current_etcd() else {
        return;
    };
    let lines = [reference, subject()].map(|program| {
        let options = crate::with_unchecked_watches(&program, options.clone());
        let mut server = Server::start(&program, options.flag("--bcrypt-cost=4"));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            scenario(Scenario::start(server.channel()).await, &mut server).await
        })
    });
    assert!(!lines[0].is_empty(), "{name}: the scenario recorded nothing");
    assert_eq!(lines[1], lines[0], "{name}: left is the server under test, right the real etcd");
}

/// Creates a request with a token.
pub fn with_token<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if !token.is_empty() {
        request.metadata_mut().insert("token", token.parse().unwrap());
    }
    request
}

impl Scenario {
    /// Creates a root user and enables authentication.
    pub async fn start(channel: Channel) -> Self {
        let scenario = Self { channel, root: String::new(), lines: Vec::new() };
        scenario.add_user("root", "root").await;
        scenario.auth().auth_enable(pb::AuthEnableRequest {}).await.unwrap();
        let root = scenario.log_in("root").await.unwrap();
        Self { root, ..scenario }
    }

    pub fn auth(&self) -> AuthClient<Channel> {
        AuthClient::new(self.channel.clone())
    }

    pub fn as_root<T>(&self, message: T) -> Request<T> {
        with_token(&self.root, message)
    }

    pub async fn log_in(&self, name: &str) -> Result<String, Status> {
        let login = pb::AuthenticateRequest { name: name.into(), password: PASSWORD.into() };
        Ok(self.auth().authenticate(login).await?.into_inner().token)
    }

    async fn add_user(&self, name: &str, role: &str) {
        let (mut auth, name) = (self.auth(), name.to_owned());
        let add = pb::AuthUserAddRequest {
            name: name.clone(),
            password: PASSWORD.to_owned(),
            ..Default::default()
        };
        auth.user_add(self.as_root(add)).await.unwrap();
        let grant = pb::AuthUserGrantRoleRequest { user: name, role: role.to_owned() };
        auth.user_grant_role(self.as_root(grant)).await.unwrap();
    }

    /// Adds a user with its own role for a range of keys. Returns the user's token.
    pub async fn add_user_with_range(
        &self,
        name: &str,
        key: &'static str,
        end: &'static str,
    ) -> String {
        let role = pb::AuthRoleAddRequest { name: name.to_owned() };
        self.auth().role_add(self.as_root(role)).await.unwrap();
        let (perm_type, key, range_end) = (Type::Readwrite as i32, key.into(), end.into());
        let perm = Some(Permission { perm_type, key, range_end });
        let grant = pb::AuthRoleGrantPermissionRequest { name: name.to_owned(), perm };
        self.auth().role_grant_permission(self.as_root(grant)).await.unwrap();
        self.add_user(name, name).await;
        self.log_in(name).await.unwrap()
    }

    /// Revokes the role of a user that was created by [`Scenario::add_user_with_range`].
    pub async fn revoke(&self, name: &str) {
        let revoke = pb::AuthUserRevokeRoleRequest { name: name.into(), role: name.into() };
        self.auth().user_revoke_role(self.as_root(revoke)).await.unwrap();
    }

    /// Grants the revoked role again.
    pub async fn grant(&self, name: &str) {
        let grant = pb::AuthUserGrantRoleRequest { user: name.into(), role: name.into() };
        self.auth().user_grant_role(self.as_root(grant)).await.unwrap();
    }

    pub async fn delete_user(&self, name: &str) {
        let delete = pb::AuthUserDeleteRequest { name: name.to_owned() };
        self.auth().user_delete(self.as_root(delete)).await.unwrap();
    }

    pub async fn put(&self, key: &str, value: impl Into<bytes::Bytes>, lease: i64) {
        let (key, value) = (key.to_owned().into(), value.into());
        let put = pb::PutRequest { key, value, lease, ..Default::default() };
        KvClient::new(self.channel.clone()).put(self.as_root(put)).await.unwrap();
    }

    /// Records the result of a request.
    pub fn record<T: Debug>(&mut self, request: &str, result: Result<T, Status>) {
        let result = match result {
            Ok(result) => format!("{result:?}"),
            Err(status) => format!("{:?}: {}", status.code(), fold(status.message())),
        };
        self.lines.push(format!("{request}: {result}"));
    }

    /// Records the next message of a stream, after `mask` has removed what differs between servers.
    pub async fn record_next<T: Debug>(
        &mut self,
        request: &str,
        stream: &mut Streaming<T>,
        mask: impl FnOnce(&mut T),
    ) {
        let next = tokio::time::timeout(RESPONSE_TIMEOUT, stream.message()).await;
        let next =
            next.unwrap_or_else(|_| panic!("{request}: no message within {RESPONSE_TIMEOUT:?}"));
        self.record(
            request,
            next.map(|result| {
                result.map(|mut result| {
                    mask(&mut result);
                    result
                })
            }),
        );
    }
}
