//! The sender of a call: its connection and its credentials. `connection.rs` creates one [`Caller`]
//! for each connection. Each call adds the credentials in its header fields.

use crate::audit::Requester;
use crate::call::connection::Connection;
use futures_util::future::BoxFuture;
use grpc::Status;
use http::HeaderMap;
use http2::GATEWAY_PREFIX;
use server::{Credentials, Error, Identity, Server, WatchOptions};
use std::sync::Arc;

/// The metadata fields that can contain a token, in the order of the search (etcd
/// `rpctypes/metadatafields.go`).
pub(crate) const TOKEN_FIELDS: [&str; 2] = ["token", "authorization"];

/// The metadata field that a client sets to `true` if its call requires a leader.
pub(crate) const LEADER_FIELD: &str = "hasleader";

/// The sender of a call. The default has no credentials, and its address is unknown.
#[derive(Debug, Clone, Default)]
pub(crate) struct Caller {
    pub connection: Arc<Connection>,
    pub credentials: Credentials,
    /// The call requires a leader: without one, it is rejected, or its stream ends.
    pub needs_leader: bool,
}

impl Caller {
    /// Returns a handle that records the caller's requests in the audit log, or `None` if the connection has no audit
    /// log.
    pub(crate) fn audit_requester(&self) -> Option<Requester> {
        let client = Arc::clone(self.connection.audit.as_ref()?);
        Some(Requester { client, credentials: self.credentials.clone() })
    }

    /// Returns the caller with the token of one call. `value` is the value of one of the [`TOKEN_FIELDS`].
    pub(crate) fn with_token(&self, value: &[u8]) -> Self {
        let mut caller = self.clone();
        // A value that is not UTF-8 needs no error here: it is rejected later, like any other invalid token.
        let text = String::from_utf8_lossy(value);
        caller.credentials.token = Some(text.strip_prefix("Bearer ").unwrap_or(&text).into());
        caller
    }

    /// Returns true if a JSON gateway with a client certificate has forwarded the call. The certificate then identifies
    /// the gateway, and not the user of the call.
    ///
    /// `has_gateway_field` returns true if the call has any field with [`GATEWAY_PREFIX`]. etcd checks only
    /// `grpcgateway-accept`, which is missing if the gateway's client sends no `Accept` header.
    pub(crate) fn is_behind_gateway(&self, has_gateway_field: impl FnOnce() -> bool) -> bool {
        self.credentials.common_name.is_some() && has_gateway_field()
    }

    /// Returns a copy of the caller whose client certificate does not identify a user.
    pub(crate) fn without_certificate(&self) -> Self {
        let mut caller = self.clone();
        caller.credentials.common_name = None;
        caller
    }

    /// Returns the caller of one call: the header fields supply its token and `needs_leader`.
    pub(crate) fn with_headers(&self, headers: &HeaderMap) -> Self {
        let token = TOKEN_FIELDS.iter().find_map(|name| headers.get(*name));
        let has_gateway_field =
            || headers.keys().any(|name| name.as_str().as_bytes().starts_with(GATEWAY_PREFIX));
        let caller = match token {
            Some(token) => self.with_token(token.as_bytes()),
            None if self.is_behind_gateway(has_gateway_field) => self.without_certificate(),
            None => self.clone(),
        };
        let needs_leader = headers.get(LEADER_FIELD).is_some_and(|field| field == "true");
        Self { needs_leader, ..caller }
    }

    /// Returns the error that ends a call without an end of its own, such as a watch, when the client should move to
    /// another member: this member is about to stop, or the call requires a leader and there has been none for three
    /// election timeouts (etcd `v3rpc/interceptor.go: monitorLeader`).
    pub(crate) fn interrupted(&self, server: &Server) -> BoxFuture<'static, api::Error> {
        let (server, connection) = (server.clone(), Arc::clone(&self.connection));
        let needs_leader = self.needs_leader;
        Box::pin(async move {
            tokio::select! {
                () = connection.draining() => api::Error::Stopped,
                () = server.stopping() => api::Error::Stopped,
                () = server.leader_lost(), if needs_leader => api::Error::NoLeader,
            }
        })
    }

    /// Records in the audit log that a watcher was created, or was rejected with `error`.
    pub(crate) fn audit_watch(&self, options: &WatchOptions, error: Option<&Error>) {
        if let Some(requester) = self.audit_requester() {
            let status = error.map(|error| crate::call::status::status(error.clone()));
            requester.watch(options, status.as_ref());
        }
    }

    /// Returns the user. Rejects unauthenticated callers while authentication is enabled.
    pub(crate) async fn authenticated_user(&self, server: &Server) -> Result<Identity, Status> {
        let identity =
            server.identify(&self.credentials).await.map_err(crate::call::status::status)?;
        if server.is_auth_enabled() && identity.is_anonymous() {
            return Err(api::Error::UserEmpty.into());
        }
        Ok(identity)
    }

    /// Rejects all users without the role `root` while authentication is enabled.
    pub(crate) async fn require_admin(&self, server: &Server) -> Result<(), Status> {
        let identity =
            server.identify(&self.credentials).await.map_err(crate::call::status::status)?;
        Ok(server.auth().check_admin(identity.info())?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    #[test]
    fn tokens_are_read_from_both_header_fields() {
        let token = |fields: &[(&'static str, &'static str)]| {
            let fields = fields.iter().map(|(name, value)| {
                (name.parse().expect("the header name is valid"), HeaderValue::from_static(value))
            });
            Caller::default().with_headers(&fields.collect()).credentials.token
        };
        assert_eq!(token(&[]), None);
        assert_eq!(token(&[("token", "a.1")]).as_deref(), Some("a.1"));
        assert_eq!(token(&[("authorization", "Bearer a.1")]).as_deref(), Some("a.1"));
        assert_eq!(token(&[("authorization", "b.2"), ("token", "a.1")]).as_deref(), Some("a.1"));
    }

    #[test]
    fn the_certificate_of_a_gateway_names_no_user() {
        let mut caller = Caller::default();
        caller.credentials.common_name = Some("root".into());
        let name = |field: &'static str| {
            let fields =
                [(field.parse().expect("the header name is valid"), HeaderValue::from_static("x"))];
            caller.with_headers(&fields.into_iter().collect()).credentials.common_name
        };
        assert_eq!(name("accept").as_deref(), Some("root"));
        assert_eq!(name("grpcgateway-accept"), None);
        assert_eq!(name("grpcgateway-user-agent"), None);
    }
}
