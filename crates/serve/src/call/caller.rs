//! The sender of a call: its connection and its credentials. `connection.rs` creates one [`Caller`]
//! for each connection. Each call adds the credentials in its header fields.

use crate::audit::Requester;
use crate::call::connection::Connection;
use crate::call::sending_on::{self, RepeatingClient};
use crate::spans::PARENT_HEADER;
use futures_util::future::BoxFuture;
use grpc::Status;
use http::{HeaderMap, HeaderValue};
use http2::{GATEWAY_PREFIX, Head};
use server::{Credentials, Error, Identity, Server, Service, WatchOptions};
use std::sync::Arc;
use std::time::Duration;

/// A field of the metadata of a call (etcd `rpctypes/metadatafields.go`).
#[derive(Clone, Copy)]
pub(crate) enum Field {
    HasLeader,
    Version,
    Token,
    Authorization,
}

/// The name of each [`Field`]. HTTP/2 connections find these fields while they decode a request.
pub(crate) const FIELD_NAMES: &[&str] =
    &["hasleader", "client-api-version", "token", "authorization"];

/// The header fields of a call.
pub(crate) trait Metadata {
    fn field(&self, field: Field) -> Option<&[u8]>;

    fn trace_parent(&self) -> Option<&[u8]>;

    fn user_agent(&self) -> &[u8];

    fn timeout(&self) -> Option<Duration>;

    fn repeating_client(&self) -> Option<RepeatingClient> {
        RepeatingClient::of(self.user_agent(), self.field(Field::Version).is_some(), self.timeout())
    }

    /// Returns true if any name has [`GATEWAY_PREFIX`]. etcd checks only `grpcgateway-accept`, which is missing if the
    /// gateway's client sends no `Accept` header.
    fn has_gateway_field(&self) -> bool;

    fn token(&self) -> Option<&[u8]> {
        self.field(Field::Token).or_else(|| self.field(Field::Authorization))
    }

    fn needs_leader(&self) -> bool {
        self.field(Field::HasLeader) == Some(b"true")
    }
}

impl Metadata for Head<'_> {
    fn timeout(&self) -> Option<Duration> {
        Head::timeout(self)
    }

    fn field(&self, field: Field) -> Option<&[u8]> {
        self.named(field as usize)
    }

    fn trace_parent(&self) -> Option<&[u8]> {
        self.get(PARENT_HEADER)
    }

    fn user_agent(&self) -> &[u8] {
        Head::user_agent(self).as_bytes()
    }

    fn has_gateway_field(&self) -> bool {
        Head::has_gateway_field(self)
    }
}

impl Metadata for HeaderMap {
    fn timeout(&self) -> Option<Duration> {
        let (unit, digits) = self.get("grpc-timeout")?.as_bytes().split_last()?;
        http2::timeout_unit(*unit)?.checked_mul(str::from_utf8(digits).ok()?.parse().ok()?)
    }

    fn field(&self, field: Field) -> Option<&[u8]> {
        self.get(FIELD_NAMES[field as usize]).map(HeaderValue::as_bytes)
    }

    fn trace_parent(&self) -> Option<&[u8]> {
        self.get(PARENT_HEADER).map(HeaderValue::as_bytes)
    }

    fn user_agent(&self) -> &[u8] {
        self.get(http::header::USER_AGENT).map_or(&[], HeaderValue::as_bytes)
    }

    fn has_gateway_field(&self) -> bool {
        self.keys().any(|name| name.as_str().as_bytes().starts_with(GATEWAY_PREFIX))
    }
}

/// The sender of a call. The default has no credentials, and its address is unknown.
#[derive(Debug, Clone, Default)]
pub(crate) struct Caller {
    pub connection: Arc<Connection>,
    pub credentials: Credentials,
    /// The call requires a leader: without one, it is rejected, or its stream ends.
    pub needs_leader: bool,
    /// The call renews leases for a client that opens its stream again at another member.
    pub moves_renewals: bool,
    /// Whether the protocol can send a response while its records are read.
    pub accepts_parts: bool,
    /// The client's timeout for a defragmentation.
    pub timeout: Option<Duration>,
    /// Set if the member repeats a write for the client: the deadline of the first attempt.
    pub repeat_until: Option<tokio::time::Instant>,
}

impl Caller {
    /// Returns a handle that records the caller's requests in the audit log, or `None` if the connection has no audit
    /// log.
    pub(crate) fn audit_requester(&self) -> Option<Requester> {
        let client = Arc::clone(self.connection.audit.as_ref()?);
        Some(Requester { client, credentials: self.credentials.clone() })
    }

    /// Returns the caller with the token of one call. `value` is the value of [`Metadata::token`].
    pub(crate) fn with_token(&self, value: &[u8]) -> Self {
        let mut caller = self.clone();
        // A value that is not UTF-8 needs no error here: it is rejected later, like any other invalid token.
        let text = String::from_utf8_lossy(value);
        caller.credentials.token = Some(text.strip_prefix("Bearer ").unwrap_or(&text).into());
        caller
    }

    /// Returns true if a JSON gateway with a client certificate has forwarded the call. The certificate then identifies
    /// the gateway, and not the user of the call.
    pub(crate) fn is_behind_gateway(&self, metadata: &impl Metadata) -> bool {
        self.credentials.common_name.is_some() && metadata.has_gateway_field()
    }

    /// Returns a copy of the caller whose client certificate does not identify a user.
    pub(crate) fn without_certificate(&self) -> Self {
        let mut caller = self.clone();
        caller.credentials.common_name = None;
        caller
    }

    /// Returns the caller of one call: the header fields supply its token and `needs_leader`.
    pub(crate) fn with_metadata(&self, metadata: &impl Metadata) -> Self {
        let caller = match metadata.token() {
            Some(token) => self.with_token(token),
            None if self.is_behind_gateway(metadata) => self.without_certificate(),
            None => self.clone(),
        };
        Self { needs_leader: self.needs_leader || metadata.needs_leader(), ..caller }
    }

    /// Returns the error that ends a call without an end of its own, such as a watch, when the client should move to
    /// another member: this member is about to stop, or the call requires a leader and there has been none for three
    /// election timeouts (etcd `v3rpc/interceptor.go: monitorLeader`), or this member has fallen behind it.
    pub(crate) fn interrupted(&self, server: &Server) -> BoxFuture<'static, Status> {
        let (server, connection) = (server.clone(), Arc::clone(&self.connection));
        let Self { needs_leader, moves_renewals, .. } = *self;
        Box::pin(async move {
            let cut_off = async {
                // With a leader, renewals may still succeed: see `renewal_overdue`.
                loop {
                    server.service_is(Service::is_cut_off).await;
                    tokio::time::sleep(sending_on::PAUSE).await;
                    if !server.has_leader() {
                        break;
                    }
                }
                connection.sent_on.notify_one();
            };
            tokio::select! {
                // After `NoLeader`, the Go client would give up the leases that require a leader.
                () = cut_off, if moves_renewals => sending_on::stream_redirect(),
                () = connection.draining() => api::Error::Stopped.into(),
                () = server.stopping() => api::Error::Stopped.into(),
                () = server.service_is(Service::is_log_deleted) => api::Error::Stopped.into(),
                () = server.service_is(|service| service == Service::Behind), if needs_leader && !moves_renewals => api::Error::NoLeader.into(),
                () = server.leader_lost(), if needs_leader => api::Error::NoLeader.into(),
            }
        })
    }

    /// Waits until this member is cut off and an election timeout has passed. The error makes the client try another member.
    /// Call it only while a renewal waits, because the next member may not serve at all.
    pub(crate) async fn renewal_overdue(&self, server: &Server) -> Status {
        let due = tokio::time::Instant::now() + server.config().election_timeout();
        server.service_is(Service::is_cut_off).await;
        tokio::time::sleep_until(due).await;
        self.connection.sent_on.notify_one();
        sending_on::stream_redirect()
    }

    /// Records in the audit log that a watcher was created, or was rejected with `error`.
    pub(crate) fn audit_watch(&self, options: &WatchOptions, error: Option<&Error>) {
        if let Some(requester) = self.audit_requester() {
            let status = error.map(|error| crate::status::status(error.clone()));
            requester.watch(options, status.as_ref());
        }
    }

    /// Returns the user. Rejects unauthenticated callers while authentication is enabled.
    pub(crate) async fn authenticated_user(&self, server: &Server) -> Result<Identity, Status> {
        let identity = server.identify(&self.credentials).await.map_err(crate::status::status)?;
        if server.is_auth_enabled() && identity.is_anonymous() {
            return Err(api::Error::UserEmpty.into());
        }
        Ok(identity)
    }

    /// Rejects all users without the role `root` while authentication is enabled.
    pub(crate) async fn require_admin(&self, server: &Server) -> Result<(), Status> {
        let identity = server.identify(&self.credentials).await.map_err(crate::status::status)?;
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
            Caller::default().with_metadata(&fields.collect::<HeaderMap>()).credentials.token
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
            caller.with_metadata(&fields.into_iter().collect::<HeaderMap>()).credentials.common_name
        };
        assert_eq!(name("accept").as_deref(), Some("root"));
        assert_eq!(name("grpcgateway-accept"), None);
        assert_eq!(name("grpcgateway-user-agent"), None);
    }
}
