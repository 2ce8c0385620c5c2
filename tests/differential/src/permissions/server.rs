//! One of the two servers with its users, and the callers of the permission matrix.

use super::accounts::SPARE;
use super::call::{CallResult, Credentials, call};
use super::keys::{GRANTED, restore_keys, restore_leases};
use super::row::{RequestMessages, Row, Undo};
use api::authpb::permission::Type;
use api::authpb::{Permission, UserAddOptions};
use api::etcdserverpb as pb;
use api::etcdserverpb::auth_client::AuthClient;
use api::etcdserverpb::cluster_client::ClusterClient;
use std::collections::BTreeMap;
use tonic::Request;
use tonic::transport::Channel;

/// The URL of a learner that is never started.
pub(super) const LEARNER_URL: &str = "http://127.0.0.1:1";

const PASSWORD: &str = "secret";

/// Users with their own role each, and the types of permission that the role has for [`GRANTED`].
const USERS: [(&str, &[Type]); 7] = [
    ("none", &[]),
    ("reader", &[Type::Read]),
    ("writer", &[Type::Write]),
    ("both", &[Type::Readwrite]),
    // These users lose their role, password or account after they have logged in.
    ("moved", &[Type::Readwrite]),
    ("changed", &[Type::Readwrite]),
    ("gone", &[Type::Readwrite]),
];

/// A kind of caller, and the credentials that it sends.
pub(crate) struct Caller {
    pub name: &'static str,
    credentials: CallerCredentials,
}

enum CallerCredentials {
    Absent,
    /// A text that is not a valid token.
    Text(&'static str),
    /// The token of a user: header field, prefix of the value, and user.
    Token(&'static str, &'static str, &'static str),
}

const fn user(name: &'static str) -> Caller {
    Caller { name, credentials: CallerCredentials::Token("token", "", name) }
}

/// All callers of the matrix.
pub(crate) const CALLERS: [Caller; 15] = [
    Caller { name: "a caller without a token", credentials: CallerCredentials::Absent },
    Caller { name: "a caller with an empty token", credentials: CallerCredentials::Text("") },
    Caller {
        name: "a caller with an invalid token",
        credentials: CallerCredentials::Text("wrong"),
    },
    Caller {
        name: "a caller with an unknown token",
        credentials: CallerCredentials::Text("wrong.1"),
    },
    user("gone"),
    user("changed"),
    user("moved"),
    user("none"),
    user("reader"),
    user("writer"),
    user("both"),
    user("halves"),
    user("root"),
    Caller {
        name: "root in the authorization field",
        credentials: CallerCredentials::Token("authorization", "", "root"),
    },
    Caller {
        name: "both as Bearer",
        credentials: CallerCredentials::Token("authorization", "Bearer ", "both"),
    },
];

/// A server and the tokens of its users.
pub(crate) struct TestServer {
    channel: Channel,
    tokens: BTreeMap<&'static str, String>,
    /// The last argument of [`TestServer::set_authentication`].
    pub is_enabled: bool,
}

impl TestServer {
    /// Creates keys, users and roles on a new server.
    pub(crate) async fn prepare(channel: Channel) -> Self {
        let mut server = Self { channel, tokens: BTreeMap::new(), is_enabled: false };
        let learner =
            pb::MemberAddRequest { peer_urls: vec![LEARNER_URL.to_owned()], is_learner: true };
        let mut cluster = ClusterClient::new(server.channel.clone());
        cluster.member_add(learner).await.expect("the first learner can be added");
        for undo in restore_leases().chain([restore_keys()]) {
            let result = server.undo(&undo).await;
            assert!(result.is_ok(), "{result:?}");
        }
        server.add_role(SPARE, &[("kept", "", Type::Readwrite)]).await;
        server.add_user(SPARE, &[SPARE]).await;
        for (name, types) in USERS {
            let granted =
                GRANTED.iter().flat_map(|(key, end)| types.iter().map(|t| (*key, *end, *t)));
            server.add_role(name, &granted.collect::<Vec<_>>()).await;
            server.add_user(name, &[name]).await;
        }
        // Can read one range and write another one, which overlap.
        server.add_role("first", &[("b", "e", Type::Read)]).await;
        server.add_role("second", &[("d", "j", Type::Write)]).await;
        server.add_user("halves", &["first", "second"]).await;
        let locked = pb::AuthUserAddRequest {
            name: "locked".to_owned(),
            options: Some(UserAddOptions { no_password: true }),
            ..Default::default()
        };
        server.auth().user_add(locked).await.expect("a user can be added");
        server.add_user("root", &["root"]).await;
        server
    }

    /// Makes a call and returns its result.
    pub(crate) async fn call(
        &self,
        row: &Row,
        request: &RequestMessages,
        caller: &Caller,
    ) -> CallResult {
        let credentials = self.credentials(caller);
        call(
            &self.channel,
            row.path,
            &request.messages,
            &credentials,
            &*row.format_message,
            row.is_last,
        )
        .await
    }

    /// Undoes the changes of a call, as root.
    pub(crate) async fn undo(&mut self, (path, message): &Undo) -> CallResult {
        self.renew_signed_token("root").await;
        // Older releases reject a token while authentication is disabled.
        let token = self.tokens.get("root").filter(|_| self.is_enabled);
        let root = token.map(|token| ("token", token.clone()));
        let messages = [message.clone()];
        call(&self.channel, path, &messages, &root, &|_| String::new(), |_| false).await
    }

    /// Enables or disables authentication, unless it is in this state already. After enabling, all users log in.
    pub(crate) async fn set_authentication(&mut self, enabled: bool) {
        self.is_enabled = enabled;
        // etcd 3.4 has no `AuthStatus`.
        let login = self.auth().authenticate(pb::AuthenticateRequest::default()).await;
        let error = login.expect_err("no user has the empty name");
        if (error.message() != api::Error::AuthNotEnabled.text()) == enabled {
            return;
        }
        if !enabled {
            self.log_in("root").await;
            let disable = self.as_root(pb::AuthDisableRequest {}).await;
            self.auth().auth_disable(disable).await.expect("root can disable authentication");
            return;
        }
        self.auth()
            .auth_enable(pb::AuthEnableRequest {})
            .await
            .expect("authentication can be enabled");
        self.log_in("root").await;
        // If authentication was enabled before, this user was deleted then.
        let add = self.as_root(new_user("gone")).await;
        drop(self.auth().user_add(add).await);
        for name in ["gone", "moved"] {
            let grant = pb::AuthUserGrantRoleRequest { user: name.into(), role: name.into() };
            let grant = self.as_root(grant).await;
            self.auth().user_grant_role(grant).await.expect("root can grant a role");
        }
        for (name, _) in USERS {
            self.log_in(name).await;
        }
        self.log_in("halves").await;
        let delete = self.as_root(pb::AuthUserDeleteRequest { name: "gone".into() }).await;
        self.auth().user_delete(delete).await.expect("root can delete a user");
        let change = pb::AuthUserChangePasswordRequest {
            name: "changed".into(),
            password: PASSWORD.into(),
            ..Default::default()
        };
        let change = self.as_root(change).await;
        self.auth().user_change_password(change).await.expect("root can change a password");
        let revoke = pb::AuthUserRevokeRoleRequest { name: "moved".into(), role: "moved".into() };
        let revoke = self.as_root(revoke).await;
        self.auth().user_revoke_role(revoke).await.expect("root can revoke a role");
        self.renew_signed_tokens().await;
    }

    /// Replaces signed tokens, which become invalid when users or roles change.
    pub(crate) async fn renew_signed_tokens(&mut self) {
        for name in ["none", "reader", "writer", "both", "halves", "root"] {
            self.renew_signed_token(name).await;
        }
    }

    /// Replaces the token of a user if the token is signed.
    async fn renew_signed_token(&mut self, name: &'static str) {
        let is_signed = |token: &String| token.matches('.').count() == 2;
        if self.tokens.get(name).is_some_and(is_signed)
            && let Some(token) = self.new_token(name).await
        {
            self.tokens.insert(name, token);
        }
    }

    fn credentials(&self, caller: &Caller) -> Credentials {
        match caller.credentials {
            CallerCredentials::Absent => None,
            CallerCredentials::Text(text) => Some(("token", text.to_owned())),
            // There are no tokens until authentication was enabled for the first time.
            CallerCredentials::Token(field, prefix, user) => {
                let token = self.tokens.get(user).map_or("early.1", String::as_str);
                Some((field, format!("{prefix}{token}")))
            }
        }
    }

    fn auth(&self) -> AuthClient<Channel> {
        AuthClient::new(self.channel.clone())
    }

    async fn as_root<T>(&mut self, message: T) -> Request<T> {
        self.renew_signed_token("root").await;
        let mut request = Request::new(message);
        let token = self.tokens["root"].parse().expect("tokens are ASCII");
        request.metadata_mut().insert("token", token);
        request
    }

    async fn log_in(&mut self, name: &'static str) {
        let token = self.new_token(name).await.expect("the password is correct");
        self.tokens.insert(name, token);
    }

    /// Logs in and returns the token, or `None` while authentication is disabled.
    async fn new_token(&self, name: &str) -> Option<String> {
        let login = pb::AuthenticateRequest { name: name.into(), password: PASSWORD.into() };
        Some(self.auth().authenticate(login).await.ok()?.into_inner().token)
    }

    async fn add_user(&self, name: &str, roles: &[&str]) {
        let mut auth = self.auth();
        auth.user_add(new_user(name)).await.expect("a user can be added");
        for role in roles {
            let grant = pb::AuthUserGrantRoleRequest { user: name.into(), role: (*role).into() };
            auth.user_grant_role(grant).await.expect("a role can be granted");
        }
    }

    async fn add_role(&self, name: &str, granted: &[(&'static str, &'static str, Type)]) {
        let mut auth = self.auth();
        auth.role_add(pb::AuthRoleAddRequest { name: name.into() })
            .await
            .expect("a role can be added");
        for (key, end, kind) in granted {
            let (key, range_end) = ((*key).into(), (*end).into());
            let perm = Some(Permission { perm_type: *kind as i32, key, range_end });
            let grant = pb::AuthRoleGrantPermissionRequest { name: name.into(), perm };
            auth.role_grant_permission(grant).await.expect("a range can be granted");
        }
    }
}

fn new_user(name: &str) -> pb::AuthUserAddRequest {
    let (name, password) = (name.to_owned(), PASSWORD.to_owned());
    pb::AuthUserAddRequest { name, password, ..Default::default() }
}
