//! Authentication: identifies clients by their tokens and certificates, and handles logins.
//!
//! Users, roles and permissions are replicated (crate `auth`), and permissions are checked when an entry is applied or
//! keys are read.
//! Clients without credentials are not rejected here, because some calls are open to all.

mod logins;
mod root_password;

use crate::credentials::auth_token::AuthToken;
use crate::credentials::tokens::with_index_offset;
use crate::error::Error;
use crate::server::Server;
use crate::shared::Shared;
use api::etcdserverpb::{InternalRaftRequest, RequestHeader};
use auth::{Access, AuthInfo, AuthStore};
use bytes::Bytes;
use prost::Message as _;
pub(crate) use root_password::RootPassword;
use std::sync::Arc;
use tokio::sync::watch;

/// The end of a token that was issued without the log. No entry has this index.
const LOCAL_TOKEN_SUFFIX: &str = ".0";

/// The credentials of a request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Credentials {
    /// The token that the client has received for a login.
    pub token: Option<Arc<str>>,
    /// The common name in the client certificate. It names the user only if `--client-cert-auth` is set and the request
    /// has no token.
    pub common_name: Option<Arc<str>>,
}

/// The user of a request. The default value is a request without a user.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Identity {
    username: Option<Arc<str>>,
    /// The auth revision, which counts the changes of users and roles, at the time when the user was identified. For a
    /// JWT, it is the revision at which the token was created. 0 without a user.
    revision: u64,
    /// Whether authentication was enabled when the user was identified.
    auth_was_enabled: bool,
    /// Whether `revision` is that of a JWT.
    is_signed: bool,
}

impl Identity {
    /// Returns the name and auth revision for a permission check.
    #[must_use]
    pub fn info(&self) -> AuthInfo<'_> {
        AuthInfo { username: self.username.as_deref().unwrap_or_default(), revision: self.revision }
    }

    /// Returns true if there is no user.
    #[must_use]
    pub fn is_anonymous(&self) -> bool {
        self.username.is_none()
    }

    /// Returns true if the same credentials give the user the present auth revision. With a JWT, it needs a new login.
    #[must_use]
    pub fn follows_auth_revision(&self) -> bool {
        !self.is_anonymous() && !self.is_signed
    }

    /// Returns the header that names the user in an entry of the log, or `None` without a user. Its request id is 0.
    #[must_use]
    pub fn header(&self) -> Option<RequestHeader> {
        let username = self.username.as_deref()?.to_owned();
        Some(RequestHeader { id: 0, username, auth_revision: self.revision })
    }
}

impl Server {
    /// Returns users and roles, as this member has applied them.
    #[must_use]
    pub fn auth(&self) -> Arc<AuthStore> {
        self.shared.auth()
    }

    /// Returns a receiver that is notified after each change of [`Server::auth`].
    #[must_use]
    pub fn auth_changes(&self) -> watch::Receiver<()> {
        self.shared.users.changes.subscribe()
    }

    /// Checks the names of users and roles in a request before the request enters the log.
    ///
    /// etcd 3.6 and older accept names in Latin-1. An entry of the log with such a name is not valid UTF-8, and members
    /// of etcd 3.7 stop when they apply it. So requests with such names are rejected, unless the store already has a
    /// user or role whose name is not valid UTF-8.
    ///
    /// # Errors
    /// [`api::Error::InvalidAuthMgmt`]; `RequestTooLarge` if the name of a new user or role is too long to be stored.
    pub fn check_names(&self, request: &InternalRaftRequest) -> Result<(), Error> {
        apply::check_new_name(request)?;
        let auth = self.auth();
        let is_not_utf8 = |name: &str| *auth::name_to_bytes(name) != *name.as_bytes();
        // A `String` holds a name that is not UTF-8 in an escaped form. `encode_request` restores the original bytes,
        // and `encode_to_vec` does not. So the two encodings differ if the request has such a name.
        if apply::encode_request(request) != request.encode_to_vec()
            && !auth.users().chain(auth.roles()).any(is_not_utf8)
        {
            return Err(api::Error::InvalidAuthMgmt.into());
        }
        Ok(())
    }

    /// Returns true if authentication is enabled.
    #[must_use]
    pub fn is_auth_enabled(&self) -> bool {
        self.shared.users.is_enabled()
    }

    /// Checks whether the result of a read may still be sent to a user. The user was identified before the read, and
    /// users and roles may have changed since.
    ///
    /// # Errors
    /// [`api::Error::UserEmpty`] if authentication has been enabled since the request was identified;
    /// `AuthOldRevision` if users or roles have changed since then.
    pub fn check_auth_unchanged(&self, identity: &Identity) -> Result<(), api::Error> {
        if !identity.auth_was_enabled && self.is_auth_enabled() {
            return Err(api::Error::UserEmpty);
        }
        if self.is_auth_unchanged(identity) { Ok(()) } else { Err(api::Error::AuthOldRevision) }
    }

    /// Returns true if users and roles have not changed since the user was identified, or if the request has no user.
    ///
    /// Compat: unlike `check_auth_unchanged`, this function accepts a request that started before authentication was
    /// enabled. `RangeStream` calls it before each chunk, so that such a stream continues.
    #[must_use]
    pub fn is_auth_unchanged(&self, identity: &Identity) -> bool {
        identity.revision == 0 || identity.revision == self.shared.users.revision()
    }

    /// Returns true if the user may read a range with the present permissions, which can differ from those at the time
    /// when the user was identified.
    #[must_use]
    pub fn may_still_read(&self, identity: &Identity, key: &Bytes, range_end: &Bytes) -> bool {
        let auth = self.auth();
        let user = AuthInfo { revision: auth.revision(), ..identity.info() };
        let is_same_user = !self.shared.users.is_added_after(user.username, identity.revision);
        !self.is_auth_enabled() || (is_same_user && auth.check_read(user, key, range_end).is_ok())
    }

    /// Checks the user's permission for all keys that are attached to these leases on this member.
    ///
    /// # Errors
    /// Those of [`AuthStore::check_set`] and of [`Server::keys_of_leases`].
    pub async fn check_leases(
        &self,
        auth: Arc<AuthStore>,
        identity: &Identity,
        access: Access,
        ids: &[i64],
    ) -> Result<(), Error> {
        let (identity, ids) = (identity.clone(), ids.to_vec());
        let checked = self.read_leases(move |lessor| {
            ids.into_iter().try_for_each(|id| {
                auth.check_set(identity.info(), access, |start| lessor.key_from(id, start))
            })
        });
        Ok(checked.await??)
    }

    /// Returns the user with these credentials, or `None` if this member must first apply more entries: see
    /// [`Server::identify`].
    ///
    /// # Errors
    /// [`api::Error::InvalidAuthToken`] for an unknown token.
    #[must_use]
    pub fn identify_now(&self, credentials: &Credentials) -> Option<Result<Identity, Error>> {
        identify_now(&self.shared, credentials)
    }

    /// Returns the user with these credentials. A simple token (not a JWT) is only known to members that have applied
    /// the entry of its login. So this function waits for that entry, at most for the request timeout.
    ///
    /// # Errors
    /// [`api::Error::InvalidAuthToken`].
    pub async fn identify(&self, credentials: &Credentials) -> Result<Identity, Error> {
        if let Some(identity) = self.identify_now(credentials) {
            return identity;
        }
        let index = credentials.token.as_deref().and_then(login_index).unwrap_or_default();
        let applied = async {
            // A quiet cluster may never reach this index. After a linearizable read, an unknown token is invalid.
            let caught_up = async {
                tokio::time::sleep(self.config().raft.heartbeat_interval).await;
                self.linearizable().await
            };
            tokio::select! {
                _ = self.shared.wait_applied(index) => {}
                Ok(()) = Box::pin(caught_up) => {}
            }
        };
        let _ = tokio::time::timeout(self.config().request_timeout(), applied).await;
        self.identify_now(credentials).unwrap_or_else(|| Err(api::Error::InvalidAuthToken.into()))
    }
}

/// See [`Server::identify_now`].
pub(crate) fn identify_now(
    shared: &Shared,
    credentials: &Credentials,
) -> Option<Result<Identity, Error>> {
    if !shared.users.is_enabled() {
        return Some(Ok(Identity::default()));
    }
    let Some(token) = &credentials.token else {
        let username = credentials.common_name.clone();
        let username = username.filter(|_| shared.config.auth.client_cert_auth);
        let revision = if username.is_some() { shared.auth().revision() } else { 0 };
        return Some(Ok(Identity { username, revision, auth_was_enabled: true, is_signed: false }));
    };
    let is_local = token.ends_with(LOCAL_TOKEN_SUFFIX);
    let kind = if is_local { &AuthToken::Simple } else { &shared.config.auth.token };
    let user_and_revision = match kind {
        AuthToken::Simple => {
            // Read the revision before looking up the token. If users or roles change between the two steps,
            // later checks notice the outdated revision.
            let revision = shared.auth().revision();
            let user_of = |token: &str| shared.users.tokens.user(token, shared.now());
            // Compat: up to etcd 3.5.2, the number at the end of a token is higher by one.
            let find_user = || user_of(token).or_else(|| user_of(&with_index_offset(token, -1)?));
            let mut user = find_user();
            if user.is_none()
                && let Some(index) = login_index(token)
            {
                if shared.applied_index() < index {
                    return None;
                }
                // The login may have been applied since the first lookup.
                user = find_user();
            }
            user.map(|user| (user, revision))
        }
        AuthToken::Jwt(jwt) => jwt.user(token),
        AuthToken::None => None,
    };
    Some(match user_and_revision {
        Some((user, revision)) => {
            let is_signed = matches!(kind, AuthToken::Jwt(_));
            Ok(Identity { username: Some(user), revision, auth_was_enabled: true, is_signed })
        }
        None => Err(api::Error::InvalidAuthToken.into()),
    })
}

/// Returns the log index of the login that issued a simple token, or `None` if the token is malformed. The token has
/// the form `<letters>.<number>`, where the number is that index minus 1.
fn login_index(token: &str) -> Option<u64> {
    let (_, number) = token.split_once('.')?;
    number.parse::<u64>().ok()?.checked_add(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{AuthConfig, Config};
    use crate::simulated::testing::{SingleMember, enable_auth};
    use api::authpb::permission::Type;
    use api::authpb::{Permission, UserAddOptions};
    use api::etcdserverpb::{
        AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserAddRequest,
        AuthUserGrantRoleRequest, AuthUserRevokeRoleRequest, InternalAuthenticateRequest,
    };

    #[tokio::test]
    async fn identifying_a_token_waits_until_its_login_is_applied() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let config = Config { data_dir: dir.path().to_owned(), ..Config::default() };
        let server = Server::start(config).await.expect("the directory is new");
        assert!(server.ready().await);
        for request in enable_auth() {
            server.propose(request).await.expect("authentication is disabled");
        }
        let letters = "abcdefghijklmnop";
        let credentials = |index: u64| Credentials {
            token: Some(format!("{letters}.{index}").into()),
            common_name: None,
        };
        let login = InternalAuthenticateRequest {
            name: auth::ROOT.to_owned(),
            simple_token: letters.to_owned(),
            ..InternalAuthenticateRequest::default()
        };
        let login = InternalRaftRequest { authenticate: Some(login), ..<_>::default() };
        // The login will be the next entry, so its token will end with the index that is applied now.
        let token = credentials(server.status().applied);
        let (identity, issued) = tokio::join!(server.identify(&token), server.propose(login));
        issued.expect("the user exists");
        assert_eq!(identity.expect("the token was issued").info().username, auth::ROOT);
        let of_old_etcd = credentials(server.status().applied);
        assert!(matches!(server.identify_now(&of_old_etcd), Some(Ok(_))));
        let token = Some(format!("fromBeforeRestart.{}", server.status().applied).into());
        let unknown = Credentials { token, common_name: None };
        let result =
            tokio::time::timeout(server.config().request_timeout() / 2, server.identify(&unknown))
                .await;
        assert_eq!(result, Ok(Err(api::Error::InvalidAuthToken.into())));
        // The log never reaches this index.
        tokio::time::pause();
        let never_issued = server.identify(&credentials(1 << 40)).await;
        assert_eq!(never_issued, Err(api::Error::InvalidAuthToken.into()));
        tokio::time::resume();
        server.stop().await;
    }

    #[tokio::test]
    async fn names_in_latin_1_are_rejected_unless_the_store_has_such_names() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let config = Config { data_dir: dir.path().to_owned(), ..Config::default() };
        let server = Server::start(config).await.expect("the directory is new");
        assert!(server.ready().await);
        let add = |name: String| {
            let auth_role_add = Some(AuthRoleAddRequest { name });
            InternalRaftRequest { auth_role_add, ..InternalRaftRequest::default() }
        };
        // `name_from_bytes` escapes the byte 0xfc, which is valid in Latin-1 but not in UTF-8.
        let latin_1 = add(auth::name_from_bytes(b"M\xfcller").into_owned());
        // The same name in UTF-8 is accepted.
        assert_eq!(server.check_names(&add("M\u{fc}ller".to_owned())), Ok(()));
        let rejected = server.check_names(&latin_1);
        assert_eq!(rejected, Err(api::Error::InvalidAuthMgmt.into()));
        server.propose(latin_1.clone()).await.expect("a direct proposal skips the name check");
        assert_eq!(server.check_names(&latin_1), Ok(()));
        server.stop().await;
    }

    #[tokio::test]
    async fn may_still_read_depends_on_the_present_permissions_and_not_on_the_auth_revision() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let config = Config { data_dir: dir.path().to_owned(), ..Config::default() };
        let server = Server::start(config).await.expect("the directory is new");
        assert!(server.ready().await);
        let new = InternalRaftRequest::default;
        let (user, role) = ("ann".to_owned(), "role".to_owned());
        let perm = Permission { perm_type: Type::Read.into(), key: "key".into(), ..<_>::default() };
        let permission = AuthRoleGrantPermissionRequest { name: role.clone(), perm: Some(perm) };
        let options = Some(UserAddOptions { no_password: true });
        let add = AuthUserAddRequest { name: user.clone(), options, ..<_>::default() };
        let grant = AuthUserGrantRoleRequest { user: user.clone(), role: role.clone() };
        let add_role = |name: &str| Some(AuthRoleAddRequest { name: name.to_owned() });
        let requests = [
            InternalRaftRequest { auth_role_add: add_role(&role), ..new() },
            InternalRaftRequest { auth_role_grant_permission: Some(permission), ..new() },
            InternalRaftRequest { auth_user_add: Some(add), ..new() },
            InternalRaftRequest { auth_user_grant_role: Some(grant), ..new() },
        ];
        for request in requests.into_iter().chain(enable_auth()) {
            server.propose(request).await.expect("authentication is disabled");
        }
        let identity = |name: &str| {
            let revision = server.auth().revision();
            Identity {
                username: Some(name.into()),
                revision,
                auth_was_enabled: true,
                is_signed: false,
            }
        };
        let ann = identity(&user);
        let may_read =
            || ["key", "other"].map(|key| server.may_still_read(&ann, &key.into(), &Bytes::new()));
        assert_eq!((may_read(), server.check_auth_unchanged(&ann)), ([true, false], Ok(())));
        // An unrelated change makes the auth revision of `ann` outdated, but does not affect her permissions.
        let header = identity(auth::ROOT).header();
        let auth_role_add = add_role("other");
        let request = InternalRaftRequest { header, auth_role_add, ..new() };
        server.propose(request).await.expect("root may add roles");
        let outdated = Err(api::Error::AuthOldRevision);
        assert_eq!((may_read(), server.check_auth_unchanged(&ann)), ([true, false], outdated));
        let header = identity(auth::ROOT).header();
        let auth_user_revoke_role = Some(AuthUserRevokeRoleRequest { name: user, role });
        let request = InternalRaftRequest { header, auth_user_revoke_role, ..new() };
        server.propose(request).await.expect("root may revoke roles");
        assert_eq!(may_read(), [false, false]);
        server.stop().await;
    }

    #[test]
    fn a_client_without_a_token_is_identified_by_its_certificate() {
        for client_cert_auth in [true, false] {
            let mut single = SingleMember::start(Config {
                auth: AuthConfig { client_cert_auth, ..<_>::default() },
                ..Config::default()
            });
            let identify = |single: &SingleMember, token: Option<&str>| {
                let (token, common_name) = (token.map(Into::into), Some("bob".into()));
                let identity = single.member.identify(&Credentials { token, common_name });
                let identity =
                    identity.expect("all entries are applied").expect("the credentials are valid");
                let AuthInfo { username, revision } = identity.info();
                (username.to_owned(), revision)
            };
            assert_eq!(identify(&single, None), (String::new(), 0), "authentication is disabled");
            for request in enable_auth() {
                single.propose(request).expect("authentication is disabled");
            }
            let shared = single.member.shared();
            shared.users.tokens.assign("letters.1", "ann", shared.now());
            let revision = shared.auth().revision();
            let expected = if client_cert_auth { ("bob", revision) } else { ("", 0) };
            assert_eq!(identify(&single, None), (expected.0.to_owned(), expected.1));
            assert_eq!(identify(&single, Some("letters.1")), ("ann".to_owned(), revision));
        }
    }

    #[test]
    fn an_unknown_token_is_rejected_unless_a_future_entry_could_issue_it() {
        let mut single = SingleMember::start(Config::default());
        for request in enable_auth() {
            single.propose(request).expect("authentication is disabled");
        }
        let identify = |token: String| {
            let credentials = Credentials { token: Some(token.into()), common_name: None };
            single.member.identify(&credentials)
        };
        // The next entry could issue a token that ends with the applied index, so the result is not known yet.
        let applied = single.member.applied();
        assert_eq!(identify(format!("letters.{applied}")), None);
        let unknown = Some(Err(api::Error::InvalidAuthToken.into()));
        // These tokens are malformed, or name an entry that is applied and has not issued them.
        for suffix in ["", ".", ".7.7", &format!(".{}", applied - 1), &format!(".{}", u64::MAX)] {
            assert_eq!(identify(format!("letters{suffix}")), unknown, "{suffix}");
        }
    }
}
