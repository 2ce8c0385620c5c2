//! A member with its ports, for the server program and for programs that embed a member.
//!
//! There are four steps: [`Opened::open`] opens the ports, [`Opened::start`] starts the member,
//! [`Member::serve`] accepts connections, and [`Member::stop`] stops everything. They are separate,
//! so that the server program can write its log lines between them.
//!
//! Futures that run once per member are boxed, to reduce the compile time (`net::boxed`).

use crate::audit::{AuditError, AuditLog};
use crate::call::admission::{Audience, widen_audience};
use crate::config::{ConsoleSettings, Http2Limits, ServerSettings};
use crate::http::console_port::ConsolePort;
use crate::http::during_repair::DuringRepair;
use crate::http::{Access, Http};
use crate::limits::ConnectionPermits;
use crate::metrics::Metrics;
use crate::ports::{ClientPort, Ports, serve_peers_until_started, use_cluster_key};
use crate::relay::RelayedCalls;
use crate::spans::{Exporter, Tracing};
use crate::vitals::{Setup, Vitals};
use crate::{Api, accept};
use client::Config as ClientConfig;
use net::{Boxed, boxed};
use parking_lot::Mutex;
use server::{Config, Fatal, Server, Starting};
use std::sync::Arc;
use tokio::io::{DuplexStream, duplex};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Maximum number of bytes that wait in each direction between the server and a client in the same process.
const IN_PROCESS_BYTES_MAX: usize = 256 << 10;

/// The reason why a member cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// An address is in use, or a certificate is invalid.
    #[error(transparent)]
    Ports(#[from] net::Error),
    /// Discovery did not find the other members of a new cluster.
    #[error("{0}")]
    Discovery(String),
    /// The address of the span collector is invalid, or a certificate for it.
    #[error("{0}")]
    Tracing(String),
    /// The audit log cannot be opened, or its rules are invalid.
    #[error(transparent)]
    Audit(#[from] AuditError),
    /// The member itself failed.
    #[error(transparent)]
    Member(#[from] Fatal),
}

/// A member that has not started yet, with its open ports.
pub struct Opened {
    config: Config,
    ports: Ports,
    settings: ApiSettings,
    audit: Option<Arc<AuditLog>>,
}

/// The configuration of the client API.
struct ApiSettings {
    setup: Setup,
    http2: Http2Limits,
    access: Access,
    extensive_metrics: bool,
    /// Whether the JSON gateway to the gRPC API is served.
    gateway: bool,
    /// Whether profiling data is served at `/debug/pprof`.
    profiles: bool,
    tracing: Option<Tracing>,
    console: ConsoleSettings,
}

impl Opened {
    /// Listens on all URLs, and opens the audit log. If a new cluster uses discovery, also finds the other members.
    /// `checked` is the result of [`config::check`].
    ///
    /// # Errors
    /// Returns [`StartError`].
    #[must_use]
    pub fn open(checked: ServerSettings) -> Boxed<'static, Result<Opened, StartError>> {
        boxed(Self::open_inner(checked))
    }

    async fn open_inner(mut checked: ServerSettings) -> Result<Opened, StartError> {
        let member_key = use_cluster_key(&mut checked)?;
        let needs_discovery =
            checked.discovery.is_some() && !Server::is_initialized(&checked.config)?;
        let ports = Ports::open(&checked).await?;
        let setup = Setup::new(&checked, member_key, &ports);
        // The audit log is opened after the ports, so that a second process with the same flags fails on the ports
        // before it writes to the log.
        let audit = checked.audit.clone();
        let audit = audit.map(|audit| AuditLog::open(audit, &checked.config.name)).transpose()?;
        let mut config = checked.config;
        config.peers.tls = ports.peer_tls.clone();
        if let Some(discovery) = checked.discovery.filter(|_| needs_discovery) {
            let (name, urls) = (&config.name, &config.advertise_peer_urls);
            let found = match config.bootstrap.auto_join {
                // Members with `auto_join` often run in new Kubernetes pods, whose DNS records can still be missing.
                true => discovery.wait_for_cluster(name, urls).await,
                false => discovery.cluster(name, urls).await,
            };
            let (cluster, token) = found.map_err(StartError::Discovery)?;
            config.bootstrap.initial_cluster = cluster;
            config.bootstrap.initial_cluster_token =
                token.unwrap_or(config.bootstrap.initial_cluster_token);
        }
        let settings = ApiSettings {
            setup,
            http2: checked.http2,
            access: checked.access,
            extensive_metrics: checked.extensive_metrics,
            gateway: checked.gateway,
            profiles: checked.profiles,
            tracing: checked.tracing,
            console: checked.console,
        };
        Ok(Opened { config, ports, settings, audit })
    }

    /// Sets the text with the flags, without their secrets, for a support bundle.
    #[must_use]
    pub fn with_flags(mut self, flags: String) -> Self {
        self.settings.setup.flags = flags;
        self
    }

    /// Starts the member.
    ///
    /// # Errors
    /// Returns [`StartError::Member`], or `StartError::Tracing` if the address of the span collector is invalid.
    pub async fn start(self) -> Result<Member, StartError> {
        self.start_boxed().await
    }

    fn start_boxed(self) -> Boxed<'static, Result<Member, StartError>> {
        boxed(self.start_inner())
    }

    async fn start_inner(self) -> Result<Member, StartError> {
        let Opened { config, ports, settings, audit } = self;
        // An invalid collector address must be reported before the member starts. Otherwise, the
        // member would have to be stopped again.
        let tracer_and_exporter = settings
            .tracing
            .as_ref()
            .map(Exporter::start)
            .transpose()
            .map_err(StartError::Tracing)?;
        let mode = config.repair;
        let starting = Starting::new(config).await?;
        let during_repair = DuringRepair { repairs: Arc::clone(starting.repairs()), mode };
        let probed = ports.clients.iter().chain(&ports.http).map(|port| &port.listener);
        let probed: Vec<_> = probed.chain(ports.metrics.iter().map(|(port, _)| port)).collect();
        let start = during_repair.serve_until(&probed, starting.start());
        let server = serve_peers_until_started(&ports.peers, &starting, start).await?;
        let metrics = Arc::new(Metrics::new(settings.extensive_metrics));
        metrics.certificates.get_or_init(|| settings.setup.certificates.clone());
        if let Some(audit) = &audit {
            metrics.add_audit_log(Arc::clone(audit));
            // From now on, the audit log also records expired leases.
            audit.attach_server(&server);
        }
        let span_exporter = tracer_and_exporter.map(|(tracer, exporter)| {
            metrics.requests.trace(tracer);
            exporter
        });
        let api = Api::grpc(&server, Arc::clone(&metrics.requests), settings.http2);
        let (audience_sender, audience) = watch::channel(Audience::Nobody);
        let api = api.with_audit_log(audit.clone()).with_audience(audience.clone());
        let mut tasks = JoinSet::new();
        if let Some(grpc) = api.grpc_service() {
            let vitals = Arc::new(Vitals::new(
                server.clone(),
                Arc::clone(&metrics.requests),
                settings.setup,
                audit.clone(),
            ));
            metrics.rules.get_or_init(|| Arc::downgrade(&grpc.resources.rules));
            tasks.spawn(boxed(Arc::clone(&grpc.resources.rules.held).run()));
            tasks.spawn(boxed(Arc::clone(grpc.resources.vitals.get_or_init(|| vitals)).record()));
        }
        let http = Http::new(server.clone(), Arc::clone(&metrics), settings.access)
            .with_profiles(settings.profiles);
        let http = match api.grpc_service() {
            Some(grpc) if settings.gateway => http.with_gateway(grpc),
            _ => http,
        };
        let (stop, stopping) = watch::channel(false);
        tasks.spawn(boxed(widen_audience(server.clone(), audience_sender, stopping.clone())));
        let in_process = InProcessListener {
            audience: audience.clone(),
            api: api.clone(),
            stopping,
            connections: Mutex::default(),
        };
        let peer_addresses =
            ports.peers.iter().map(|port| port.local_address().unwrap_or_default()).collect();
        Ok(Member {
            server,
            apis: Apis {
                grpc: api,
                http,
                metrics,
                http2: settings.http2,
                console: settings.console,
            },
            client_addresses: ports.clients.iter().map(|port| port.address.clone()).collect(),
            ports: Some(ports),
            peer_addresses,
            in_process: Arc::new(in_process),
            audience,
            stop,
            tasks,
            client_ports: JoinSet::new(),
            span_exporter,
            audit,
        })
    }
}

struct Apis {
    grpc: Api,
    http: Http,
    metrics: Arc<Metrics>,
    http2: Http2Limits,
    console: ConsoleSettings,
}

/// A running member with its ports. Call [`stop`](Member::stop) for a graceful shutdown.
pub struct Member {
    server: Server,
    apis: Apis,
    /// `None` after [`serve`](Member::serve) was called.
    ports: Option<Ports>,
    peer_addresses: Vec<String>,
    client_addresses: Vec<String>,
    in_process: Arc<InProcessListener>,
    audience: watch::Receiver<Audience>,
    stop: watch::Sender<bool>,
    /// The tasks of the ports for peers and metrics.
    tasks: JoinSet<()>,
    /// The tasks of the ports that accept calls. Each ends with its last connection.
    client_ports: JoinSet<()>,
    span_exporter: Option<Exporter>,
    audit: Option<Arc<AuditLog>>,
}

impl Member {
    /// Returns the server of this member, whose methods the program can call directly, without a connection.
    #[must_use]
    pub fn server(&self) -> &Server {
        &self.server
    }

    /// Returns the local addresses of the client ports. For the port 0 in a URL, they have the one that the system has chosen.
    #[must_use]
    pub fn client_addresses(&self) -> &[String] {
        &self.client_addresses
    }

    /// Returns the local addresses of the peer ports.
    #[must_use]
    pub fn peer_addresses(&self) -> &[String] {
        &self.peer_addresses
    }

    /// Starts the tasks that serve the ports until the member stops, and returns at once. Further calls have no effect.
    pub fn serve(&mut self) {
        let metrics_port_count = self.ports.as_ref().map_or(0, |ports| ports.metrics.len());
        self.serve_with_permits(&ConnectionPermits::for_open_files_limit(metrics_port_count));
    }

    /// Serves the ports. `permits` limits the connections of clients.
    fn serve_with_permits(&mut self, permits: &ConnectionPermits) {
        let Some(mut ports) = self.ports.take() else { return };
        self.serve_consoles(&mut ports, permits);
        let Ports { peers, clients, http: http_ports, metrics: metrics_ports, .. } = ports;
        let resources = self.apis.grpc.grpc_service().map(|grpc| grpc.resources);
        if let Some(vitals) = resources.as_ref().and_then(|resources| resources.vitals.get()) {
            vitals.client_permits.get_or_init(|| permits.clone());
        }
        for (listener, address) in peers.into_iter().zip(&self.peer_addresses) {
            tracing::info!(address, "serving peer traffic");
            self.tasks.spawn(boxed(
                self.server.clone().serve_peers(listener, RelayedCalls(resources.clone())),
            ));
        }
        let Apis { grpc, http, http2, .. } = &self.apis;
        // With separate HTTP ports, the client ports serve only gRPC.
        let client_api =
            if http_ports.is_empty() { grpc.with_http(http.clone()) } else { grpc.clone() };
        let http_api = Api::http(http.clone(), *http2)
            .with_audit_log(self.audit.clone())
            .with_audience(self.audience.clone());
        let client_ports = clients.into_iter().map(|port| (port, &client_api));
        for (port, api) in client_ports.chain(http_ports.into_iter().map(|port| (port, &http_api)))
        {
            let (server, permits) = (self.server.clone(), permits.clone());
            let (api, stopping) = (api.clone(), self.stop.subscribe());
            let has_data = wait_for_data(self.audience.clone());
            self.client_ports.spawn(boxed(async move {
                let (repairs, mode) = (Arc::clone(server.repairs()), server.config().repair);
                let during_repair = DuringRepair { repairs, mode };
                // Compat: without damage, clients that connect earlier wait in the listen queue.
                if during_repair.serve_until(&[&port.listener], has_data).await {
                    port.announce(api.traffic());
                    accept::run(port.listener, permits, api, stopping).await;
                }
            }));
        }
        let metrics_api = Api::http(http.for_metrics_port(), *http2);
        for (listener, address) in metrics_ports {
            tracing::info!(address, "serving metrics");
            self.tasks.spawn(boxed(accept::run_for_probes(
                listener,
                metrics_api.clone(),
                self.stop.subscribe(),
            )));
        }
    }

    /// Serves the ports of the web console, once the member has data. They do not wait until it has caught up.
    fn serve_consoles(&mut self, ports: &mut Ports, permits: &ConnectionPermits) {
        let Apis { grpc, metrics, http2, console: settings, .. } = &self.apis;
        for (listener, url) in std::mem::take(&mut ports.consoles) {
            // `Api::grpc` always has a service.
            let Some(grpc) = grpc.grpc_service() else { continue };
            let mut port = ConsolePort::new(grpc, ports.client_tls.clone(), &url, settings);
            if ports.clients.iter().any(ClientPort::is_plain_tcp) {
                port.allow_without_certificate();
            }
            let (server, metrics, http2) = (self.server.clone(), Arc::clone(metrics), *http2);
            let (permits, stopping) = (permits.clone(), self.stop.subscribe());
            let audit = self.audit.clone();
            let has_data = wait_for_data(self.audience.clone());
            self.client_ports.spawn(boxed(async move {
                if has_data.await {
                    port.announce(&url.text);
                    let api = Api::http(Http::only_console(server, metrics, port), http2);
                    let api = api.with_audit_log(audit);
                    accept::run(listener, permits, api, stopping).await;
                }
            }));
        }
    }

    /// Returns a client in the same process, which needs no port. It has the same permissions as
    /// any other client.
    #[must_use]
    pub fn client(&self) -> client::Client {
        let config = self.client_config();
        config.connect().expect("a configuration without addresses is valid")
    }

    /// Returns the configuration of [`Member::client`], to change settings such as the user.
    pub fn client_config(&self) -> ClientConfig {
        let in_process = Arc::clone(&self.in_process);
        ClientConfig::in_process(move || in_process.connect())
    }

    /// Finishes open requests, and stops the member with all its tasks.
    pub async fn stop(self) {
        self.stop_boxed().await;
    }

    fn stop_boxed(self) -> Boxed<'static, ()> {
        boxed(self.stop_all())
    }

    async fn stop_all(mut self) {
        self.stop.send_replace(true);
        let mut in_process = std::mem::take(&mut *self.in_process.connections.lock());
        // Clients cannot repeat a write whose result is unknown, so the member runs until it has responded to the open
        // calls. `CLIENT_STOP_TIMEOUT` limits this time.
        tokio::select! {
            () = join([&mut self.client_ports, &mut in_process]) => {}
            _ = self.server.failure() => {}
        }
        self.server.stop().await;
        join([&mut self.client_ports, &mut in_process, &mut self.tasks]).await;
        if let Some(grpc) = self.apis.grpc.grpc_service() {
            grpc.resources.refusals.flush();
        }
        if let Some(span_exporter) = self.span_exporter {
            span_exporter.end().await;
        }
        if let Some(audit) = self.audit {
            // The only possible error is that the runtime is shutting down.
            let _ = tokio::task::spawn_blocking(move || audit.close()).await;
        }
    }
}

/// Waits until the member has data for any client. Returns false if it is stopped first.
async fn wait_for_data(mut audience: watch::Receiver<Audience>) -> bool {
    audience.wait_for(|audience| *audience != Audience::Nobody).await.is_ok()
}

/// Waits until all tasks have ended.
async fn join<const N: usize>(sets: [&mut JoinSet<()>; N]) {
    for tasks in sets {
        while tasks.join_next().await.is_some() {}
    }
}

impl std::fmt::Debug for Member {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Member").field("peers", &self.peer_addresses).finish_non_exhaustive()
    }
}

/// Accepts connections of clients in the same process.
struct InProcessListener {
    audience: watch::Receiver<Audience>,
    api: Api,
    stopping: watch::Receiver<bool>,
    connections: Mutex<JoinSet<()>>,
}

impl InProcessListener {
    /// Serves a new connection, and returns its client side.
    fn connect(&self) -> DuplexStream {
        let (client_side, server_side) = duplex(IN_PROCESS_BYTES_MAX);
        let has_data = wait_for_data(self.audience.clone());
        let api = self.api.clone();
        let stopping = self.stopping.clone();
        let mut connections = self.connections.lock();
        // Remove the tasks of closed connections, so that the set does not grow.
        while connections.try_join_next().is_some() {}
        if *stopping.borrow() {
            // The server side is dropped, so the client's connection fails.
            return client_side;
        }
        connections.spawn(boxed(async move {
            if has_data.await {
                // `crate::Client` describes the remote side of a connection. The default has no address and no TLS.
                api.serve(server_side, crate::Client::default(), stopping).await;
            }
        }));
        client_side
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Action, check, parse};
    use crate::limits::METRICS_CONNECTIONS_MAX;
    use std::path::Path;
    use std::time::Duration;
    use testkit::ports::free_address;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;
    use tokio::time::timeout;

    /// Starts the only member of a new cluster, with its data in `folder` and with the additional `flags`.
    async fn start(folder: &Path, flags: &[String]) -> Member {
        let peer = free_address();
        let cluster = [
            format!("--data-dir={}", folder.join("data").display()),
            format!("--listen-peer-urls=http://{peer}"),
            format!("--initial-advertise-peer-urls=http://{peer}"),
            format!("--initial-cluster=default=http://{peer}"),
        ];
        let flags = cluster.iter().chain(flags);
        let Action::Run(settings) = parse(flags, []).expect("valid flags") else {
            panic!("the flags do not start a member")
        };
        let opened = Opened::open(check(&settings).expect("valid settings")).await;
        opened.expect("free ports").start().await.expect("the member starts")
    }

    /// Sends a request, checks that the response has the status 200, and returns the open connection.
    async fn send(address: &str, request: &str) -> TcpStream {
        let request = async {
            let mut stream = TcpStream::connect(address).await?;
            stream.write_all(request.as_bytes()).await?;
            let mut status = [0; 15];
            stream.read_exact(&mut status).await?;
            assert_eq!(String::from_utf8_lossy(&status), "HTTP/1.1 200 OK", "{address}");
            Ok::<_, std::io::Error>(stream)
        };
        let response = timeout(Duration::from_secs(20), request).await;
        response.expect("a response in time").expect("an open connection")
    }

    const HEALTH: &str = "GET /health HTTP/1.1\r\nHost: localhost\r\n\r\n";

    /// The metrics port must respond even if clients have reached their connection limit, because Kubernetes restarts a
    /// member whose health checks fail.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn health_checks_succeed_while_clients_use_all_connections() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let [client, metrics] = [(); 2].map(|()| free_address().to_string());
        let flags = [
            format!("--listen-client-urls=http://{client}"),
            format!("--advertise-client-urls=http://{client}"),
            format!("--listen-metrics-urls=http://{metrics}"),
        ];
        let mut member = start(folder.path(), &flags).await;
        member.serve_with_permits(&ConnectionPermits::with_limit(1));
        let _only_client = send(&client, HEALTH).await;
        for _ in 0..3 {
            drop(send(&metrics, HEALTH).await);
        }
        member.stop().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn health_checks_succeed_while_clients_use_all_connections_of_a_metrics_port() {
        let _limit = METRICS_CONNECTIONS_MAX.set(2);
        let folder = tempfile::tempdir().expect("a temporary folder");
        let [client, busy, other] = [(); 3].map(|()| free_address().to_string());
        let flags = [
            format!("--listen-client-urls=http://{client}"),
            format!("--advertise-client-urls=http://{client}"),
            format!("--listen-metrics-urls=http://{busy},http://{other}"),
        ];
        let mut member = start(folder.path(), &flags).await;
        member.serve();
        assert!(member.server().ready().await);
        // These two connections stay open, and exhaust the limit of the port `busy`.
        let _idle = [send(&busy, HEALTH).await, send(&busy, HEALTH).await];
        drop(send(&other, HEALTH).await);
        drop(send(&busy, HEALTH).await);
        member.stop().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_audit_log_has_the_changes_from_all_ports() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let [client, http, console] = [(); 3].map(|()| free_address().to_string());
        let audit = folder.path().join("audit.log");
        let flags = [
            format!("--listen-client-urls=http://{client}"),
            format!("--advertise-client-urls=http://{client}"),
            format!("--listen-client-http-urls=http://{http}"),
            format!("--listen-console-urls=http://{console}"),
            format!("--audit-log={}", audit.display()),
        ];
        let mut member = start(folder.path(), &flags).await;
        member.serve();
        for address in [&http, &console] {
            let body = r#"{"key":"YQ=="}"#;
            let request = format!(
                "POST /v3/kv/put HTTP/1.1\r\nHost: {address}\r\nOrigin: http://{address}\r\n\
                 X-Quorate-Console: 1\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
            drop(send(address, &request).await);
        }
        let scrape = "GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
        let (mut response, mut page) = (send(&http, scrape).await, String::new());
        response.read_to_string(&mut page).await.expect("a whole page");
        assert!(page.contains("\nquorate_audit_log_lost_lines_total 0\n"), "{page}");
        member.stop().await;
        let text = std::fs::read_to_string(audit).expect("the audit log is readable");
        assert_eq!(text.matches(r#""method":"Put""#).count(), 2, "{text}");
    }
}
