//! The state of a client connection, which all its calls share.

use crate::audit::AuditedClient;
use crate::call::admission::Admission;
use crate::call::watch_attempts::WatchAttempts;
use crate::limits::{ConnectionPermit, PermittedConnection};
use crate::overload::account::{Account, Sender};
use server::{Identity, RevisionReads};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// The state of a client connection that all its calls share, such as its use of the budget and its addresses.
#[derive(Debug, Default)]
pub struct Connection {
    pub(super) budget: BudgetAccount,
    pub(crate) account: Arc<Account>,
    pub(crate) admission: Admission,
    /// Notified when an HTTP/1 client has closed its side of the connection during a request. Most such clients have
    /// left, but a script can still wait for the response.
    pub(crate) half_closed: Notify,
    /// Notified when a call is sent on to another member.
    pub(crate) sent_on: Notify,
    pub(crate) watch_attempts: WatchAttempts,
    /// Set when the client first requests the progress of a watch stream.
    pub(crate) revision_reads: OnceLock<RevisionReads>,
    /// Becomes true when the connection is closed, because the member is about to stop, or because its port is full.
    draining: Option<watch::Receiver<bool>>,
    origin: Origin,
    /// The audit log for the requests of the client, if there is one.
    pub(crate) audit: Option<Arc<AuditedClient>>,
    /// The request statistics of the client (crate `usage`); `None` if the client is unknown.
    pub(crate) usage: Option<usage::Client>,
    /// The local address of the connection, if calls are traced.
    local_address: Option<SocketAddr>,
    /// Counts the connection towards the limit of open connections (`limits.rs`), if there is one.
    permit: Option<ConnectionPermit>,
    activity: Arc<Activity>,
}

/// Shows whether a connection is idle. Each call in progress has a reference to it.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    /// Whether a call has started since [`Connection::take_use`].
    has_new_call: AtomicBool,
}

/// The location of a client.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Origin {
    /// Unknown, for example because a program that embeds the member serves its API with its own HTTP server.
    #[default]
    Unknown,
    /// On this machine: in this process, or connected through a unix socket.
    Local,
    /// At a network address.
    Address(SocketAddr),
}

impl Origin {
    /// Returns the text for the field `remote` of log lines.
    pub(crate) fn text(self) -> String {
        match self {
            // Compat: the text of etcd.
            Self::Unknown => "No remote client info.".to_owned(),
            Self::Local => "@".to_owned(),
            Self::Address(address) => address.to_string(),
        }
    }
}

impl Connection {
    /// Creates the state of a connection from a client at the address `remote`. The address is `None` for a unix socket
    /// or a client in this process.
    #[must_use]
    pub fn from(remote: Option<SocketAddr>) -> Self {
        let origin = remote.map_or(Origin::Local, Origin::Address);
        Self { origin, ..Self::default() }
    }

    /// Adds the request statistics of the client.
    pub(crate) fn with_usage(self, usage: Option<usage::Client>) -> Self {
        Self { usage, ..self }
    }

    pub(crate) fn with_account(self, account: Account) -> Self {
        Self { account: Arc::new(account), ..self }
    }

    pub(crate) fn with_admission(self, admission: Admission) -> Self {
        Self { admission, ..self }
    }

    /// Returns the sender of a request by this user, for fair shares and limits.
    pub(crate) fn sender<'a>(&'a self, identity: &'a Identity) -> Sender<'a> {
        self.account.sender(identity.info().username)
    }

    /// Adds the audit log.
    pub(crate) fn with_audit_log(self, audit: Option<Arc<AuditedClient>>) -> Self {
        Self { audit, ..self }
    }

    /// Adds the permit of the connection, which is kept until all work for the client has ended.
    pub(crate) fn share_with_permit(self, permit: Option<ConnectionPermit>) -> Arc<Self> {
        let connection = Arc::new(Self { permit, ..self });
        if let Some(permit) = &connection.permit {
            permit.attach(Arc::<Self>::downgrade(&connection));
        }
        connection
    }

    /// Marks the connection as in use until the result is dropped.
    #[inline]
    pub(crate) fn start_call(&self) -> Arc<Activity> {
        self.activity.has_new_call.store(true, Ordering::Relaxed);
        Arc::clone(&self.activity)
    }

    /// Adds the signal for [`Connection::draining`].
    pub(crate) fn with_draining(self, draining: watch::Receiver<bool>) -> Self {
        Self { draining: Some(draining), ..self }
    }

    /// Waits until the connection only finishes its open calls.
    pub(crate) async fn draining(&self) {
        // A WebSocket can outlive the sender.
        if let Some(mut draining) = self.draining.clone()
            && draining.wait_for(|draining| *draining).await.is_ok()
        {
            return;
        }
        std::future::pending::<()>().await;
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.draining.as_ref().is_some_and(|draining| *draining.borrow())
    }

    /// Adds the local address of the connection.
    pub(crate) fn with_local_address(self, local_address: Option<SocketAddr>) -> Self {
        Self { local_address, ..self }
    }

    /// Returns the local address of the connection, if calls are traced.
    pub(crate) fn local_address(&self) -> Option<SocketAddr> {
        self.local_address
    }

    /// Returns the location of the client.
    #[must_use]
    pub fn origin(&self) -> Origin {
        self.origin
    }
}

impl PermittedConnection for Connection {
    fn holder(&self) -> u64 {
        self.account.identity()
    }

    fn take_use(&self) -> bool {
        let has_new_call = self.activity.has_new_call.swap(false, Ordering::Relaxed);
        has_new_call || Arc::strong_count(&self.activity) > 1
    }

    fn abort(&self) {
        self.budget.must_close.notify_one();
    }
}

/// The use of the budget by one connection.
#[derive(Debug)]
pub(super) struct BudgetAccount {
    /// The number of responses that have a share of the budget.
    pub large_responses: AtomicU64,
    /// The number of `large_responses` that the server still prepares. The client cannot read them
    /// yet.
    pub in_preparation: AtomicU64,
    pub opened_at: Instant,
    /// The time at which the client last read bytes of a response, or at which a large response became ready to be
    /// sent, in milliseconds since `opened_at`. Only updated while the connection has a share of the budget.
    pub last_progress: AtomicU64,
    /// The connection is in the budget's list of holders.
    pub is_listed: AtomicBool,
    /// Notified when the budget closes the connection, see the method `must_close`.
    pub must_close: Notify,
}

impl Default for BudgetAccount {
    fn default() -> Self {
        Self {
            large_responses: AtomicU64::new(0),
            in_preparation: AtomicU64::new(0),
            opened_at: Instant::now(),
            last_progress: AtomicU64::new(0),
            is_listed: AtomicBool::new(false),
            must_close: Notify::new(),
        }
    }
}
