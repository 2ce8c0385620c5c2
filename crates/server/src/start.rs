//! Start of a member: opens the data directory, and starts the threads of the stages and the background tasks.
//!
//! Programs call [`Server::start`], and then [`Server::serve_peers`] for the connections of other members.
//! [`Server::stop`] stops the threads and tasks of the member.

use crate::Options;
use crate::assemble::{Parts, assemble};
use crate::backup::continuous::open_target;
use crate::boot::auto_join::EmptyMember;
use crate::boot::network::Ports;
use crate::boot::opening::Opened;
use crate::corruption::{self, InitialCheck};
use crate::data_dir::Dirs;
use crate::membership::intent::FirstStart;
use crate::metrics::Metrics;
use crate::peer_api::{PeerPaths, WithFallback, WithInlineRenewals};
use crate::peers::network::{self, NetworkPeers, RaftThread};
use crate::queues::renewal_queue::RenewalQueue;
use crate::requests::times::keep_times;
use crate::server::Running;
use crate::server::backup_thread::BackupThread;
use crate::shared::{Clock, Process};
use crate::spawner::Spawner;
use crate::stages::snapshot::SnapshotTask;
use crate::stages::threads::{self, FailureReporter};
use crate::sync::lock;
use crate::users::RootPassword;
use crate::{Config, Fatal, Repairs, Server, boot, leases, log_storage, repair, tasks, watches};
use net::{Boxed, Dialer, Listener, boxed};
use peer::{FallbackHandler, OnRuntime};
use std::sync::Arc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;

impl Server {
    /// Opens the data directory and starts the member, which serves clients once [`Server::ready`] returns true.
    ///
    /// # Errors
    /// [`Fatal`].
    ///
    /// # Panics
    /// Outside of a tokio runtime, or if the system cannot start a thread.
    pub async fn start(config: Config) -> Result<Server, Fatal> {
        let empty = EmptyMember::of(&config).await?;
        Self::start_with(config, empty).await
    }

    /// Like [`Server::start`], for a caller that serves the peer port with `empty` until the member has started. The
    /// future is boxed, so that other crates do not compile it again.
    pub fn start_with(
        config: Config,
        empty: Option<EmptyMember>,
    ) -> Boxed<'static, Result<Server, Fatal>> {
        boxed(Self::start_inner((config, Options::default()), empty, Arc::default(), Ports::Closed))
    }

    /// Like [`Server::start_with`]. The start waits for repairs that need other members, so the caller must serve the
    /// peer port with [`Repairs::respond`].
    pub fn start_observed(
        settings: (Config, Options),
        empty: Option<EmptyMember>,
        repairs: Arc<Repairs>,
    ) -> Boxed<'static, Result<Server, Fatal>> {
        boxed(Self::start_inner(settings, empty, repairs, Ports::Served))
    }

    async fn start_inner(
        (config, options): (Config, Options),
        empty: Option<EmptyMember>,
        repairs: Arc<Repairs>,
        ports: Ports,
    ) -> Result<Server, Fatal> {
        let root_password =
            config.root_password_file.as_deref().map(RootPassword::read).transpose()?;
        let backup_target = open_target(&config)?;
        let new_dialer = |tls, field| match Dialer::new(tls) {
            Ok(dialer) => Ok(dialer.with_local_address(config.local_address)),
            Err(error) => Err(Fatal::Config { field, reason: go::error_text(&error) }),
        };
        let dialer = new_dialer(&config.peer_tls, "peer-cert-file")?;
        let client_dialer = options
            .member_key
            .as_ref()
            .map_or(Ok(dialer.clone()), |(_, tls)| new_dialer(tls, "cert-file"))?;
        let metrics = Arc::<Metrics>::default();
        let dirs = (Dirs::new(&config, &metrics), repairs);
        let opened = boot::network::open(
            &config,
            &options,
            backup_target.clone(),
            dirs,
            (&dialer, client_dialer),
            empty.as_ref(),
            ports,
        )
        .await?;
        if opened.is_restart
            && opened.booted.durable > 0
            && config.check_at_start
            && !(config.force_new_cluster && opened.record.history.is_copy)
        {
            // Compares the hash of this member's keys with those of the other members, to detect corruption.
            InitialCheck::new(&config, &opened.booted, &dialer).check().await?;
        }
        Ok(Self::run(config, options, opened, dialer, metrics, root_password, backup_target))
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
        options: Options,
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
        let gate = joining_log.map(|entries| (options.clone(), entries));
        let raft_thread = RaftThread::start();
        let process = Process { config, options, metrics, clock, started_unix_millis: unix_millis };
        let parts = assemble(process, opened, |shared| {
            if let Some((options, entries)) = gate {
                shared.join_gate.close(shared.id, options, &shared.v2_keys, &entries);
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
        spawner.run(|server| tasks::publish::run(server, joined_version, root_password));
        spawner.run(async |server| {
            tokio::select! {
                () = snapshots.run() => {}
                () = server.log_deleted() => {}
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
