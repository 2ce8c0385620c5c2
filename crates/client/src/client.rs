//! [`Client`], whose clones share its connections, watches and lease renewals.
//!
//! This file creates clients and changes their endpoints. The methods for requests are in the file of each service,
//! such as `kv/mod.rs` or `lease.rs`. They send their requests with the [`Caller`].

use crate::call::Caller;
use crate::config::{parse, parse_all};
use crate::keep_alive::Renewals;
use crate::method::Method;
use crate::watch::Hub;
use crate::{Config, Error, Result};
use api::etcdserverpb as pb;
use net::boxed;
use prost::Message;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// A client of a cluster. Clones are cheap, and share all connections.
///
/// ```no_run
/// # async fn run() -> quorate_client::Result<()> {
/// use quorate_client::Client;
///
/// let client = Client::connect(["http://127.0.0.1:2379"])?;
/// client.put("greeting", "hello").await?;
/// let found = client.get("greeting").await?;
/// assert_eq!(found.kvs[0].value, "hello");
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Client(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    config: Config,
    caller: Caller,
    /// Multiplexes all watches of the client on one stream.
    watches: Hub,
    renewals: Renewals,
    /// The original client, if this client comes from [`Client::with_token`] and `Config::sync_every` was called. Both
    /// clients share their endpoints, which the task `follow_members` updates. That task stops when the original client
    /// is dropped, so this reference keeps it running.
    sync_task_owner: Option<Client>,
}

impl Client {
    /// Returns a client with default settings. Each endpoint is a URL or `host:port`. For other settings, use
    /// [`Config`].
    ///
    /// # Errors
    /// [`Error::Invalid`], if an endpoint is not valid.
    pub fn connect<E: Into<String>>(endpoints: impl IntoIterator<Item = E>) -> Result<Client> {
        Config::new(endpoints).connect()
    }

    pub(crate) fn new(config: Config) -> Result<Client> {
        let caller = Caller::new(&config)?;
        let client = Client::from_parts(config, caller, None);
        // `sync_interval` is the value that the builder method `Config::sync_every` has set.
        if let Some(interval) = client.0.config.sync_interval {
            let runtime = tokio::runtime::Handle::try_current().map_err(|_| {
                Error::Invalid("with `sync_every`, connect within a Tokio runtime".to_owned())
            })?;
            runtime.spawn(boxed(follow_members(Arc::downgrade(&client.0), interval)));
        }
        Ok(client)
    }

    /// Creates a client without a task that updates the endpoints.
    fn from_parts(config: Config, caller: Caller, sync_task_owner: Option<Client>) -> Client {
        let watches = Hub::new(caller.clone());
        let renewals = Renewals::new(caller.clone());
        Client(Arc::new(Inner { config, caller, watches, renewals, sync_task_owner }))
    }

    pub(crate) fn caller(&self) -> &Caller {
        &self.0.caller
    }

    pub(crate) fn watches(&self) -> &Hub {
        &self.0.watches
    }

    pub(crate) fn renewals(&self) -> &Renewals {
        &self.0.renewals
    }

    /// Logs in with the user from [`Config::user`]. Does nothing if there is no such user. This call is optional:
    /// without it, the first request logs in, and fails if the login fails.
    ///
    /// # Errors
    /// [`Error::Refused`], if the user name or the password is wrong.
    pub async fn log_in(&self) -> Result<()> {
        self.caller().log_in().await
    }

    /// Calls a method that is not part of etcd's API, by its path `/package.Service/Method`. If an endpoint fails, the
    /// request is repeated at the next one, even if a member may have processed it.
    ///
    /// # Errors
    /// The error that the server returns, or an error of the connection.
    pub async fn call<Q: Message, A: Message + Default>(
        &self,
        path: &'static str,
        request: &Q,
    ) -> Result<A> {
        self.caller().unary(Method::repeatable(path), request).await
    }

    /// Returns the endpoints in use.
    #[must_use]
    pub fn endpoints(&self) -> Vec<Arc<str>> {
        self.0.caller.pool().urls()
    }

    /// Replaces the endpoints.
    ///
    /// # Errors
    /// [`Error::Invalid`], if an endpoint is not valid. The client then keeps its endpoints.
    pub fn set_endpoints<E: AsRef<str>>(
        &self,
        endpoints: impl IntoIterator<Item = E>,
    ) -> Result<()> {
        self.0.caller.pool().set_endpoints(parse_all(endpoints, self.0.config.tls.is_some())?);
        Ok(())
    }

    /// Replaces the endpoints by the client URLs in the cluster's member list. Skips learners, and members that have
    /// never started. If no URL remains, the client keeps its endpoints.
    ///
    /// # Errors
    /// The errors of [`members`](Client::members).
    pub async fn sync(&self) -> Result<()> {
        let members = self.members().await?.members;
        // A member has no name until its first start.
        let voters = members.iter().filter(|member| !member.name.is_empty() && !member.is_learner);
        let urls: Vec<&String> =
            voters.flat_map(|member: &pb::Member| &member.client_urls).collect();
        if urls.is_empty() {
            return Ok(());
        }
        self.set_endpoints(urls)
    }

    /// Returns a client that authenticates with `token` instead of this client's user. Both clients use the same
    /// connections.
    ///
    /// # Errors
    /// [`Error::Invalid`], if the token contains invalid characters.
    pub fn with_token(&self, token: impl Into<String>) -> Result<Client> {
        let config = Config { user: None, token: Some(token.into()), ..self.0.config.clone() };
        let caller = self.0.caller.with_login(&config)?;
        // The new client refers to the client whose task updates the endpoints, which need not be `self`. If it always
        // referred to `self`, the chain of clients would grow with each new token.
        let owner = self.0.sync_task_owner.as_ref().unwrap_or(self);
        let sync_task_owner = config.sync_interval.is_some().then(|| owner.clone());
        Ok(Client::from_parts(config, caller, sync_task_owner))
    }

    /// Returns a client with the same settings and a single endpoint, for requests about one member, such as
    /// [`status`](Client::status). No background task replaces this endpoint by those in the member list.
    ///
    /// # Errors
    /// [`Error::Invalid`], if the endpoint is not valid.
    pub fn at(&self, endpoint: impl AsRef<str>) -> Result<Client> {
        let address = parse(endpoint.as_ref(), self.0.config.tls.is_some())?;
        let caller = self.0.caller.with_endpoints(vec![address]);
        Ok(Client::from_parts(self.0.config.clone(), caller, None))
    }
}

impl Config {
    /// Creates the client. It connects with the first call, so the cluster need not be running yet.
    ///
    /// # Errors
    /// [`Error::Invalid`], if an endpoint is not valid, if a certificate cannot be read, or if `sync_every` is set and
    /// the caller is not within a Tokio runtime.
    pub fn connect(self) -> Result<Client> {
        Client::new(self)
    }
}

/// Replaces the endpoints by those in the member list every `interval`, until the last client that uses them is
/// dropped.
async fn follow_members(client: Weak<Inner>, interval: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        let Some(client) = client.upgrade().map(Client) else { return };
        if let Err(error) = client.sync().await {
            tracing::debug!(
                error = go::error_text(&error),
                "cannot read the member list; keeping the current endpoints"
            );
        }
    }
}

#[cfg(test)]
mod tests;
