//! The paths that show the cost of authentication: a put and a range without authentication, and by a user with each
//! kind of token or a certificate.
//!
//! A put includes all stages of a member, which run one after the other. A range includes the whole call, from the
//! request's frames to those of the response.

use crate::measured;
use api::authpb::permission::Type;
use api::authpb::{Permission, UserAddOptions};
use api::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserAddRequest,
    AuthUserGrantRoleRequest, InternalAuthenticateRequest, InternalRaftRequest, PutRequest,
    RangeRequest,
};
use prost::Message as _;
use server::config::{AuthConfig, RaftConfig};
use server::simulated::{Disk, Member, Stage};
use server::{AuthToken, Config, Credentials, Jwt, JwtOptions, Server};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::mpsc::sync_channel;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use vfs::OsFs;

/// The number of counted calls.
const CALLS: u64 = 1000;

/// The random part of a simple token.
const TOKEN_START: &str = "nGxLcPbRkQzWvTsM";

/// How the client authenticates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Credential {
    /// Authentication is disabled.
    None,
    Simple,
    Jwt,
    Certificate,
}

/// The credentials that the client sends.
struct SentCredentials {
    /// The `token` field of a call's metadata.
    token: Option<String>,
    common_name: Option<Arc<str>>,
}

fn config(folder: &Path, credential: Credential) -> Config {
    let secret = folder.join("secret");
    std::fs::write(&secret, "a secret").expect("the file can be written");
    let options = JwtOptions {
        sign_method: "HS256".to_owned(),
        public_key: None,
        private_key: Some(secret),
        ttl: Duration::from_secs(1 << 30),
    };
    Config {
        data_dir: folder.join("data"),
        auth: AuthConfig {
            token: match credential {
                Credential::Jwt => {
                    AuthToken::Jwt(Jwt::open(options).expect("the options are valid"))
                }
                _ => AuthToken::Simple,
            },
            client_cert_auth: credential == Credential::Certificate,
            ..<_>::default()
        },
        raft: RaftConfig { unsafe_no_fsync: true, ..<_>::default() },
        ..Config::default()
    }
}

/// Returns the requests that create the user `ann` with access to all keys of the paths, enable authentication, and log
/// her in.
fn setup_requests(credential: Credential) -> Vec<InternalRaftRequest> {
    let request = InternalRaftRequest::default;
    if credential == Credential::None {
        return Vec::new();
    }
    let mut all = Vec::new();
    for (name, role) in [("root", "root"), ("ann", "app")] {
        let add = AuthUserAddRequest {
            name: name.to_owned(),
            // The user never logs in with a password.
            hashed_password: "eA==".to_owned(),
            options: Some(UserAddOptions { no_password: false }),
            ..Default::default()
        };
        all.push(InternalRaftRequest { auth_user_add: Some(add), ..request() });
        let add = AuthRoleAddRequest { name: role.to_owned() };
        all.push(InternalRaftRequest { auth_role_add: Some(add), ..request() });
        let perm_type = Type::Readwrite.into();
        let perm = Permission { perm_type, key: "/".into(), range_end: "0".into() };
        let grant = AuthRoleGrantPermissionRequest { name: role.to_owned(), perm: Some(perm) };
        all.push(InternalRaftRequest { auth_role_grant_permission: Some(grant), ..request() });
        let grant = AuthUserGrantRoleRequest { user: name.to_owned(), role: role.to_owned() };
        all.push(InternalRaftRequest { auth_user_grant_role: Some(grant), ..request() });
    }
    all.push(InternalRaftRequest { auth_enable: Some(AuthEnableRequest {}), ..request() });
    let (name, simple_token) = ("ann".to_owned(), TOKEN_START.to_owned());
    let login = InternalAuthenticateRequest { name, simple_token, ..Default::default() };
    all.push(InternalRaftRequest { authenticate: Some(login), ..request() });
    all
}

/// Returns the credentials of `ann` after the login in the entry at `index`.
fn sent_credentials(
    credential: Credential,
    config: &Config,
    index: u64,
    revision: u64,
) -> SentCredentials {
    let token = match (credential, &config.auth.token) {
        (Credential::Simple, _) => Some(format!("{TOKEN_START}.{}", index - 1)),
        (Credential::Jwt, AuthToken::Jwt(jwt)) => jwt.sign("ann", revision),
        _ => None,
    };
    SentCredentials {
        token,
        common_name: (credential == Credential::Certificate).then(|| "ann".into()),
    }
}

/// Returns a put of 256 bytes to the key with this number.
pub fn put(key: u64) -> PutRequest {
    let key = format!("/registry/pods/namespace/{key:039}").into();
    PutRequest { key, value: vec![b'v'; 256].into(), ..PutRequest::default() }
}

/// Counts a put, from checking the token to the response.
pub fn member_put(folder: &Path, credential: Credential) -> u64 {
    let config = config(folder, credential);
    let disk = Disk {
        fs: Arc::new(OsFs),
        wal: wal::Options { sync: false, ..wal::Options::default() },
        store: backend::Options::default(),
    };
    let member = Member::start(config.clone(), &disk, Arc::new(AtomicU64::new(1000)), None);
    let mut member = member.expect("the member starts");
    while !member.raft().leads {
        member.tick();
        work(&mut member);
    }
    for request in setup_requests(credential) {
        submit(&mut member, request);
    }
    let revision = member.with_machine(|machine| machine.auth().revision());
    let sent_credentials = sent_credentials(credential, &config, member.applied(), revision);
    let mut put_once = |number: u64| {
        // The member does the same for each call on its client port.
        let token = sent_credentials.token.as_deref().map(Into::into);
        let credentials = Credentials { token, common_name: sent_credentials.common_name.clone() };
        let user = member
            .identify(&credentials)
            .expect("the login is applied")
            .expect("the credentials are valid");
        let header = user.header();
        let put = Some(put(number % 100));
        submit(&mut member, InternalRaftRequest { header, put, ..Default::default() });
    };
    (0..100).for_each(&mut put_once);
    measured(&mut || (0..CALLS).for_each(&mut put_once));
    CALLS
}

/// Runs the stages of a member until none has work.
fn work(member: &mut Member) {
    while let Some(stage) =
        [Stage::Driver, Stage::Log, Stage::Apply].into_iter().find(|stage| member.has_work(*stage))
    {
        member.run(stage).expect("the stage succeeds");
    }
}

fn submit(member: &mut Member, request: InternalRaftRequest) {
    let (sender, result) = sync_channel(1);
    let waiter = move |outcome: server::Outcome| drop(sender.send(outcome.answer));
    member.submit(request, Box::new(waiter));
    work(member);
    result.try_recv().expect("the request is applied").expect("the request succeeds");
}

/// Counts a range of one key, as a call on an HTTP/2 connection.
pub fn call_range(folder: &Path, credential: Credential) -> u64 {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("the runtime starts");
    let mut client = runtime.block_on(Client::connect(folder, credential));
    runtime.block_on(client.range());
    let mut ranges = || {
        runtime.block_on(async {
            for _ in 0..CALLS {
                client.range().await;
            }
        });
    };
    ranges();
    measured(&mut ranges);
    CALLS
}

/// A client that sends the same encoded request for every call.
struct Client {
    stream: DuplexStream,
    /// The stream id of the next call.
    call: u32,
    token: Option<String>,
    _server: Server,
    _stopping: tokio::sync::watch::Sender<bool>,
}

/// Frame types and flags (RFC 9113).
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const ACK: u8 = 1;

impl Client {
    async fn connect(folder: &Path, credential: Credential) -> Self {
        let config = config(folder, credential);
        let server = Server::start(config.clone()).await.expect("the member starts");
        assert!(server.ready().await, "the member becomes the leader");
        let first = InternalRaftRequest { put: Some(put(0)), ..Default::default() };
        for request in std::iter::once(first).chain(setup_requests(credential)) {
            server.propose(request).await.expect("the request succeeds");
        }
        // The login was the last request, and the member itself writes no entries after it is ready.
        let index = server.status().applied;
        let SentCredentials { token, common_name } =
            sent_credentials(credential, &config, index, server.auth().revision());
        let limits = serve::config::Http2Limits {
            max_concurrent_streams: u32::MAX,
            keepalive_min_time: Duration::ZERO,
            keepalive_interval: Duration::from_secs(1 << 20),
            keepalive_timeout: Duration::from_secs(1 << 20),
        };
        let metrics = Arc::new(serve::metrics::Metrics::new(false));
        let api = serve::Api::grpc(&server, Arc::clone(&metrics.requests), limits);
        let (stream, other) = tokio::io::duplex(1 << 20);
        let certificate = common_name.map(|common_name| net::ClientCertificate { common_name });
        let client = serve::Client { address: None, secure: false, certificate };
        let (stop, stopping) = tokio::sync::watch::channel(false);
        tokio::spawn(async move { api.serve(other, client, stopping).await });
        let mut client = Self { stream, call: 1, token, _server: server, _stopping: stop };
        let mut opening = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        opening.extend(frame(SETTINGS, 0, 0, &[]));
        opening.extend(frame(SETTINGS, ACK, 0, &[]));
        opening.extend(frame(WINDOW_UPDATE, 0, 0, &(1_u32 << 30).to_be_bytes()));
        client.stream.write_all(&opening).await.expect("the server reads the connection");
        client
    }

    /// Sends a range request and reads the whole response.
    async fn range(&mut self) {
        let range = RangeRequest { key: put(0).key, ..RangeRequest::default() }.encode_to_vec();
        let length = u32::try_from(range.len()).expect("the message is short");
        let message = [&[0][..], &length.to_be_bytes(), &range].concat();
        let mut request = frame(HEADERS, END_HEADERS, self.call, &self.headers());
        request.extend(frame(DATA, END_STREAM, self.call, &message));
        self.stream.write_all(&request).await.expect("the server reads the connection");
        let (mut payload, mut data_bytes) = (Vec::new(), 0);
        loop {
            let mut head = [0; 9];
            self.stream.read_exact(&mut head).await.expect("the response is complete");
            let [a, b, c, kind, flags, ..] = head;
            payload.resize(u32::from_be_bytes([0, a, b, c]) as usize, 0);
            self.stream.read_exact(&mut payload).await.expect("the response is complete");
            data_bytes += if kind == DATA { payload.len() } else { 0 };
            if kind == HEADERS && flags & END_STREAM != 0 {
                break;
            }
        }
        assert!(data_bytes > 256, "the response has no value");
        self.call += 2;
    }

    /// Returns the header block of a request. The first request adds the fields to the dynamic table, and all others
    /// refer to them, as clients do (RFC 7541).
    fn headers(&self) -> Vec<u8> {
        let fields = [
            (":method", Some("POST")),
            (":scheme", Some("http")),
            (":path", Some("/etcdserverpb.KV/Range")),
            (":authority", Some("localhost:2379")),
            ("content-type", Some("application/grpc")),
            ("te", Some("trailers")),
            ("token", self.token.as_deref()),
        ];
        let fields = fields.into_iter().filter_map(|(name, value)| Some((name, value?)));
        if self.call > 1 {
            // The newest entry of the table has index 62, and older ones have higher indexes.
            let mut block: Vec<u8> = fields.zip(0x80 | 62..).map(|(_, index)| index).collect();
            block.reverse();
            return block;
        }
        let mut block = Vec::new();
        for (name, value) in fields {
            block.push(0x40);
            for text in [name, value] {
                let rest = text.len().checked_sub(127);
                match rest.map(|rest| [127, 0x80 | (rest & 127), rest >> 7]) {
                    None => block.push(byte(text.len())),
                    Some(length) => block.extend(length.map(byte)),
                }
                block.extend(text.as_bytes());
            }
        }
        block
    }
}

fn byte(number: usize) -> u8 {
    u8::try_from(number).expect("the number fits into a byte")
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("the frame is short").to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}
