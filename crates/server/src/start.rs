//! Start of a member: opens the data directory, and starts the threads of the stages and the background tasks.
//!
//! Other members connect during the start, and receive the responses of [`Starting`]. [`Server::serve_peers`] serves them
//! afterwards.
//! [`Server::stop`] stops the threads and tasks of the member.

use crate::assemble::{Parts, assemble};
use crate::backup::continuous::open_target;
use crate::boot::auto_join::EmptyMember;
use crate::boot::opening::Opened;
use crate::config::Config;
use crate::corruption::{self, InitialCheck};
use crate::damage::repairs::Repairs;
use crate::data_dir::Dirs;
use crate::error::Fatal;
use crate::membership::intent::FirstStart;
use crate::metrics::Metrics;
use crate::peer_api::{PeerPaths, WithFallback, WithInlineRenewals};
use crate::peers::network::{self, NetworkPeers, RaftThread};
use crate::queues::renewal_queue::RenewalQueue;
use crate::requests::times::keep_times;
use crate::server::backup_thread::BackupThread;
use crate::server::{Running, Server};
use crate::shared::service::Service;
use crate::shared::{Clock, Process};
use crate::spawner::Spawner;
use crate::stages::snapshot::SnapshotTask;
use crate::stages::threads::{self, FailureReporter};
use crate::sync::lock;
use crate::users::RootPassword;
use crate::{boot, leases, log_storage, repair, tasks, watches};
use net::{Boxed, Dialer, Listener, boxed};
use peer::internal::{FallbackHandler, OnRuntime};
use std::sync::Arc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// A member that has not started yet.
#[derive(Clone)]
pub struct Starting {
    config: Config,
    /// `Some` if the member has no data, and must find out whether its cluster exists.
    empty: Option<EmptyMember>,
    repairs: Arc<Repairs>,
}

impl Starting {
    /// Finds out whether the data directory is empty.
    ///
    /// # Errors
    /// [`Fatal`].
    pub async fn new(config: Config) -> Result<Self, Fatal> {
        let empty = EmptyMember::of(&config).await?;
        Ok(Self { config, empty, repairs: Arc::default() })
    }

    /// Returns the damage and the waits of the start, for health checks.
    #[must_use]
    pub fn repairs(&self) -> &Arc<Repairs> {
        &self.repairs
    }

    /// Responds to one request on the peer port, and closes the connection. A start that needs other members proves its
    /// identity to them in this way, so it waits until the caller serves that port.
    #[must_use]
    pub fn respond(&self, incoming: net::Incoming) -> Boxed<'static, ()> {
        match &self.empty {
            Some(empty) => empty.clone().respond(incoming),
            None => Arc::clone(&self.repairs).respond(incoming),
        }
    }

    /// Opens the data directory and starts the member, which serves clients once [`Server::ready`] returns true. The future
    /// is boxed, so that other crates do not compile it again.
    ///
    /// # Panics
    /// Outside of a tokio runtime, or if the system cannot start a thread.
    #[must_use]
    pub fn start(&self) -> Boxed<'static, Result<Server, Fatal>> {
        boxed(self.clone().run())
    }

    async fn run(self) -> Result<Server, Fatal> {
        let Self { config, empty, repairs } = self;
        let root_password =
            config.auth.root_password_file.as_deref().map(RootPassword::read).transpose()?;
        let backup_target = open_target(&config)?;
        let new_dialer = |tls, field| match Dialer::new(tls) {
            Ok(dialer) => Ok(dialer.with_local_address(config.peers.local_address)),
            Err(error) => Err(Fatal::Setting { field, reason: go::error_text(&error) }),
        };
        let dialer = new_dialer(&config.peers.tls, "peer-cert-file")?;
        let client_tls = config.peers.client_tls.as_ref();
        let client_dialer =
            client_tls.map_or(Ok(dialer.clone()), |tls| new_dialer(tls, "cert-file"))?;
        let metrics = Arc::<Metrics>::default();
        let dirs = Dirs::new(&config, &metrics);
        let opened = boot::network::open(
            &config,
            backup_target.clone(),
            dirs,
            repairs,
            &dialer,
            client_dialer,
            empty.as_ref(),
        )
        .await?;
        if opened.is_restart
            && opened.booted.durable > 0
            && config.corruption.check_at_start
            && !(config.bootstrap.force_new_cluster && opened.record.history.is_copy)
        {
            // Compares the hash of this member's keys with those of the other members, to detect corruption.
            InitialCheck::new(&config, &opened.booted, &dialer).check().await?;
        }
        Ok(Server::run(config, opened, dialer, metrics, root_password, backup_target))
    }
}

impl Server {
    /// Runs [`Starting::start`] for a test that serves no peer port during the start.
    ///
    /// # Errors
    /// [`Fatal`].
    pub async fn start(config: Config) -> Result<Server, Fatal> {
        Starting::new(config).await?.start().await
    }

    /// Returns true if the data directory contains a log. Flags that describe a new cluster then have no effect.
    ///
    /// # Errors
    /// [`Fatal`].
    pub fn is_initialized(config: &Config) -> Result<bool, Fatal> {
        Dirs::new(config, &Arc::default()).has_log()
    }

    /// Starts the threads and tasks of a member.
    fn run(
        config: Config,
        opened: Opened,
        dialer: Dialer,
        metrics: Arc<Metrics>,
        root_password: Option<RootPassword>,
        backup_target: Option<Arc<dyn backup::Target>>,
    ) -> Server {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let unix_millis = u64::try_from(since_epoch.as_millis()).unwrap_or_default();
        // The real clock, not a simulated one. It measures the time since the start of the member.
        let clock = Clock::Since(Instant::now());
        let restored_alarms = tasks::space::restored_alarms(&opened.booted.restored.machine);
        let joined_version = opened.joined_version;
        let joining_log = opened
            .may_join_older_etcd()
            .then(|| Vec::from_iter(log_storage::batches(&opened.booted.raw).flatten()));
        let gate = joining_log.map(|entries| (config.migration.clone(), entries));
        let raft_thread = RaftThread::start();
        let process = Process { config, metrics, clock, started_unix_millis: unix_millis };
        let parts = assemble(process, opened, |shared| {
            if let Some((migration, entries)) = gate {
                shared.join_gate.close(shared.id, migration, &shared.v2_keys, &entries);
            }
            let transport = network::transport(&raft_thread.runtime, shared, dialer.clone());
            NetworkPeers { shared: Arc::clone(shared), transport, runtime: Handle::current() }
        });
        let Parts {
            shared,
            peers,
            watches,
            driver_loop,
            driver_channels,
            stages,
            task_channels,
            ..
        } = parts;
        shared.times.open(&*shared.dirs.history_fs, &shared.dirs.times(), shared.views.revision());
        let transport = peers.transport;
        let (failure_tx, failure) = watch::channel(None);
        let reporter = FailureReporter::new(Arc::clone(&shared), failure_tx);
        let store = parts.store.expect("`assemble` has created it");
        let driver =
            reporter.spawn_driver(&raft_thread.runtime, driver_loop, driver_channels, &stages);
        // The raft thread runs at least until this task has ended.
        raft_thread.driver.send(driver).expect("the thread runs until it has received the driver");
        // The hub is the stage that distributes events to watchers.
        let mut threads = vec![watches::spawn(parts.hub), raft_thread.thread];
        threads.extend(threads::start(
            &reporter,
            stages,
            store,
            parts.receivers,
            task_channels.store.clone(),
        ));
        let (renewals, renewal_queue) = RenewalQueue::channel();
        let server = Server {
            shared: Arc::clone(&shared),
            transport,
            dialer,
            peer_runtime: raft_thread.runtime,
            watches,
            renewals: Arc::new(renewals),
            running: Arc::default(),
            failure,
        };
        let snapshots = SnapshotTask {
            snapshot_writer: parts.snapshot_writer,
            store: task_channels.store.clone(),
            wal: task_channels.wal,
        };
        let mut spawner = Spawner { server: &server, reporter, tasks: JoinSet::new() };
        tasks::raise::spawn(&mut spawner, backup_target.clone());
        spawner.run(|server| tasks::publish::run(server, joined_version, root_password));
        spawner.run(async |server| {
            tokio::select! {
                () = snapshots.run() => {}
                () = server.service_is(Service::is_log_deleted) => {}
            }
        });
        spawner.run(keep_times);
        if FirstStart::of(&shared.config) == FirstStart::Search {
            spawner.run(tasks::promotion::promote_after_delay);
            spawner.run(tasks::history::delete_superseded_data);
        }
        spawner.supervise("history", async |server| Err(tasks::history::run(server).await));
        tasks::spawn(&mut spawner, restored_alarms);
        leases::spawn(&mut spawner, task_channels.terms, renewal_queue);
        tasks::older_etcd::spawn(&mut spawner);
        corruption::spawn(&mut spawner);
        repair::spawn(&mut spawner);
        let mut tasks = spawner.tasks;
        let running = Running {
            backup: backup_target.and_then(|target| {
                BackupThread::start(server.clone_for_task(), target, &mut tasks)
            }),
            threads,
            tasks,
            stop_driver: task_channels.stop,
            stop_raft_thread: raft_thread.stop,
            store: task_channels.store,
        };
        *lock(&server.running) = Some(running);
        server
    }

    /// Serves the peer port until the member stops. Paths that the member does not serve itself go to `fallback`.
    pub async fn serve_peers(self, listener: Listener, fallback: impl FallbackHandler) {
        let paths = PeerPaths(self.clone_for_task());
        // Long work runs on the runtime of the caller, and not on the driver's thread.
        let fallback = OnRuntime::new(WithFallback(paths.clone(), fallback));
        let fallback = WithInlineRenewals(paths, fallback);
        let stopping = self.shared.life.stopping.subscribe();
        network::serve_peers(&self.peer_runtime, self.transport, listener, stopping, fallback)
            .await;
    }
}
