//! A running member, with the model of its content.

use crate::users::log_in;
use crate::{Event, Expected};
use api::etcdserverpb as pb;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use process::users::{ROOT_PASSWORD, with_token};
use process::{Options, Program, Server, TIMEOUT};
use testkit::Rng;
use tonic::Request;
use tonic::transport::Channel;

/// The number of log entries after which a member saves a snapshot. The log then keeps this number of older entries.
pub(crate) const SNAPSHOT_ENTRIES: usize = 5;

/// A running member of a cluster, with its expected content.
#[derive(Debug)]
pub struct Member {
    /// The process. Changes that a test sends directly to the process are not in `expected`.
    pub server: Server,
    /// The expected content.
    pub expected: Expected,
    /// The token of `root` while authentication is enabled; otherwise empty.
    pub(crate) token: String,
    pub(crate) channel: Channel,
    /// Determines the details of all events.
    pub(crate) random: Rng,
    /// The seed of the limits of Quorate's buffers, batches and caches.
    limits_seed: u64,
}

impl Member {
    /// Starts a member without a history.
    pub async fn start(program: &Program, seed: u64) -> Self {
        let mut server = Server::prepare(program, options(program, seed));
        server.restart();
        let mut member = Self::new(server, Expected::default(), seed).await;
        member.set_single_member().await;
        member
    }

    /// Creates a member from a running server and its expected content.
    pub(crate) async fn new(server: Server, expected: Expected, seed: u64) -> Self {
        let (channel, token) = (server.channel(), String::new());
        // A copy of a member has the same seed as the original. The revision gives it other random numbers, so that it
        // does not choose the ids of existing leases again.
        let random = Rng::new(seed ^ expected.model.revision.unsigned_abs().rotate_left(32));
        let mut member = Self { server, expected, token, channel, random, limits_seed: seed };
        member.connect().await;
        member
    }

    /// Connects to the server after a start. Tokens from before the start are invalid.
    pub(crate) async fn connect(&mut self) {
        self.channel = self.server.channel();
        self.token.clear();
        if self.expected.users.enabled {
            let token = log_in(&self.channel, "root", ROOT_PASSWORD).await;
            self.token = token.expect("root can log in");
        }
    }

    /// Causes an event, and then sends a few random writes.
    ///
    /// # Panics
    /// If the server rejects a request, or its response differs from the model's.
    pub async fn perform(&mut self, event: Event) {
        match event {
            Event::Recreation => self.recreate_keys().await,
            Event::Compaction => self.compact().await,
            Event::Revocation => self.revoke_leases().await,
            Event::Expiry => self.expire_lease().await,
            Event::UserChanges => self.change_users().await,
            Event::TemporaryAuthentication => self.use_authentication().await,
            Event::PermanentAuthentication => self.enable_authentication().await,
            Event::Alarm => self.raise_alarm().await,
            Event::Defragmentation => {
                let request = self.request(pb::DefragmentRequest {});
                let response = self.maintenance().defragment(request).await;
                response.expect("defragmentation succeeds");
            }
            Event::Removal => self.remove_learner().await,
            Event::Replacement => self.replace().await,
            Event::ShortenedLog => {
                for _ in 0..3 * SNAPSHOT_ENTRIES {
                    self.put_random().await;
                }
                self.restart().await;
            }
            Event::Restart => self.restart().await,
            Event::Kill => self.kill().await,
            Event::Downgrade => self.downgrade().await,
            Event::Restore => self.restore().await,
        }
        self.write().await;
    }

    /// Checks that clients find the expected content.
    ///
    /// # Panics
    /// If a part of the content is missing or differs.
    pub async fn verify(&self) {
        self.expected.verify(&self.channel, &self.token).await;
        self.server.assert_no_panic();
    }

    /// Adds the token of `root` to a request while authentication is enabled.
    #[must_use]
    pub fn request<T>(&self, message: T) -> Request<T> {
        let mut request = with_token(&self.token, message);
        request.set_timeout(TIMEOUT);
        request
    }

    /// Returns the options for another server of this member's cluster.
    pub(crate) fn options(&self, program: &Program) -> Options {
        options(program, self.limits_seed)
    }

    pub(crate) fn maintenance(&self) -> MaintenanceClient<Channel> {
        MaintenanceClient::new(self.channel.clone())
    }
}

/// Returns the options of members: snapshots after few entries, fast elections, and limits of Quorate that the seed
/// determines.
pub(crate) fn options(program: &Program, seed: u64) -> Options {
    let flags = [
        "--heartbeat-interval=30",
        "--election-timeout=300",
        "--bcrypt-cost=4",
        // etcd would wait for five seconds before it removes a member.
        "--strict-reconfig-check=false",
    ];
    let options =
        flags.into_iter().fold(Options::without_sync().with_drawn_workers(seed), Options::flag);
    // This limit is high, so that only the flags determine when a member creates a snapshot.
    let limits = format!("{seed},SNAPSHOT_LOG_BYTES={}", 256 << 20);
    let options = options.env("QUORATE_LIMITS", &limits);
    let options = options.flag(&format!("--snapshot-count={SNAPSHOT_ENTRIES}"));
    // The model has the revisions of etcd, also after a restore.
    let options =
        if program.is_quorate() { options.flag("--revision-floor=false") } else { options };
    if matches!(program.release(), Some("3.4" | "3.5")) {
        return options;
    }
    options.flag(&format!("--snapshot-catchup-entries={SNAPSHOT_ENTRIES}"))
}
