//! A running [`Member`] with its gRPC service, for unit tests.

use crate::call::caller::Caller;
use crate::call::gate::Call;
use crate::call::resources::Resources;
use crate::grpc_service::GrpcService;
use crate::methods::Method;
use crate::metrics::Metrics;
use crate::services::{auth, kv};
use api::authpb::UserAddOptions;
use api::etcdserverpb::{
    AuthEnableRequest, AuthUserAddRequest, AuthUserGrantRoleRequest, PutRequest,
};
use bytes::Bytes;
use mvcc::{RangeQuery, Read as _};
use server::{Config, Server};
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

/// A running member without peers.
pub(crate) struct Member {
    pub server: Server,
    pub grpc: GrpcService,
    _data: TempDir,
}

impl Member {
    pub(crate) async fn start() -> Self {
        Self::start_with(Config::default()).await
    }

    /// Starts a member with these settings, except for the data directory.
    pub(crate) async fn start_with(config: Config) -> Self {
        let data = tempfile::tempdir().expect("a temporary folder");
        let config = Config { data_dir: data.path().join("data"), ..config };
        let server = Server::start(config).await.expect("the member starts");
        assert!(server.ready().await);
        let grpc = GrpcService::new(&server, Arc::clone(&Metrics::new(false).requests));
        Self { server, grpc, _data: data }
    }

    /// Adds a second voter that never responds, so that this member loses its leadership after an election timeout.
    /// Returns the listener at the voter's peer URL, which reserves the port until it is dropped. Adding the voter
    /// requires that [`Config::strict_reconfig_check`] is false.
    pub(crate) async fn add_silent_voter(&self) -> TcpListener {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("a bound socket"));
        // `member::Member` is an entry in the cluster's member list, not a running member. The arguments are the name,
        // the peer URLs, the cluster token and the time. Without a token and a time, the id depends only on the URL.
        let voter = member::Member::new("", vec![url], "", None);
        self.server.add_member(&voter).await.expect("a new member");
        listener
    }

    pub(crate) fn resources(&self) -> &Resources {
        &self.grpc.resources
    }

    /// Returns a call of `method` that `Call::admit` has accepted. Panics if the call is rejected.
    pub(crate) async fn call<'a>(&'a self, caller: &'a Caller, method: Method) -> Call<'a> {
        let call = Call::admit(self.resources(), caller, method).await;
        call.expect("the call is admitted")
    }

    /// Creates the user root, and enables authentication. Returns a caller that is identified as root by a certificate.
    /// The member accepts that caller only with [`Config::client_cert_auth`].
    pub(crate) async fn enable_auth(&self) -> Caller {
        let anonymous = Caller::default();
        let root_name = || "root".to_owned();
        let options = Some(UserAddOptions { no_password: true });
        let add =
            AuthUserAddRequest { name: root_name(), options, ..AuthUserAddRequest::default() };
        let call = self.call(&anonymous, Method::UserAdd).await;
        auth::user_add(call, add).await.expect("a new user");
        let grant = AuthUserGrantRoleRequest { user: root_name(), role: root_name() };
        auth::user_grant_role(call, grant).await.expect("root is a built-in role");
        auth::auth_enable(call, AuthEnableRequest {}).await.expect("there is a root");
        let mut root = Caller::default();
        root.credentials.common_name = Some("root".into());
        root
    }

    /// Waits until the member has exactly `count` keys with this prefix. The prefix must end with `/`, and contain no
    /// other `/`.
    pub(crate) async fn wait_for_keys(&self, prefix: &str, count: i64) {
        let key = Bytes::copy_from_slice(prefix.as_bytes());
        // The character `0` follows `/` in ASCII, so the range contains exactly the keys with the prefix.
        let range_end = Bytes::from(prefix.replace('/', "0"));
        let query = RangeQuery { key, range_end, count_only: true, ..RangeQuery::default() };
        let is_reached =
            || self.server.view().range(&query).is_ok_and(|found| found.count == count);
        let reached = async {
            while !is_reached() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let reached = tokio::time::timeout(Duration::from_secs(20), reached).await;
        assert!(reached.is_ok(), "there are not {count} keys with {prefix}");
    }

    /// Puts a key with a value of `len` bytes.
    pub(crate) async fn put(&self, key: &'static str, len: usize) {
        let caller = Caller::default();
        let call = self.call(&caller, Method::Put).await;
        let put =
            PutRequest { key: key.into(), value: vec![b'v'; len].into(), ..PutRequest::default() };
        kv::put_async(call, put).await.expect("a valid request");
    }
}
