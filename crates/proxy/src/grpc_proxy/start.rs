//! Reads the flags of `grpc-proxy start`, and runs the proxy. The parameter `cli` is the parsed command line
//! (`cli::Call`). In all other names in this file, "call" means a gRPC call.

use super::accept::accept;
use super::budget::Budget;
use super::keys::KeyViews;
use super::members::{KeepAlive, Members};
use super::proxy::{Port, Proxy};
use super::registry::{Registry, RegistryKeys};
use super::tls;
use crate::address::{listen_url, parse_each, parse_endpoint, without_empty};
use crate::stop::run_until_stopped;
use cli::{Call, Exit};
use client::{Client, Config, Leasing, Ordered, Tls};
use net::{Address, Dialer, Endpoint, Listener, Security, SocketOptions, TlsOptions, boxed};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

limits::limit! {
    /// Default and minimum time between two pings to a member. By default, members accept one ping every five seconds.
    const PROXY_PING_INTERVAL: Duration = Duration::from_secs(10), random_min Duration::from_secs(6);
}

/// Time to live in seconds of the lease with which the proxy owns the keys that it caches
/// (`--experimental-leasing-prefix`). If the proxy crashes, other clients wait this long until they can change these
/// keys. Compat: the default of etcd's sessions.
const LEASING_SECONDS: i64 = 60;

/// The help text of flags that have no effect. `run` recognizes such flags by this text, and logs those that are set.
pub(crate) const NO_EFFECT: &str = "no effect";

/// Runs the command.
pub(crate) fn start(cli: &mut Call) -> Result<(), Exit> {
    cli::block_on(run(cli))
}

/// Runs the proxy until it is stopped.
async fn run(cli: &mut Call) -> Result<(), Exit> {
    let registry_flags = registry_flags(cli)?;
    let budget_bytes = config::memory_budget(cli.text("memory-budget")).map_err(Exit::error)?;
    let command_and_parents = &cli.path;
    for flag in command_and_parents.iter().flat_map(|command| command.flags) {
        let has_effect = flag.about != NO_EFFECT;
        if !has_effect && cli.is_set(flag.name) {
            tracing::info!(setting = flag.name, "setting has no effect");
        }
    }
    // TLS for the connections from the proxy to the members.
    let member_options = tls::member_options(cli)?;
    let is_secure = tls::uses_tls(&member_options);
    // TLS for the connections from clients to the proxy.
    let security = tls::client_security(cli)?;
    let dialer = Dialer::for_http2(&member_options).map_err(failed)?;
    let http1_dialer = Dialer::new(&member_options).map_err(failed)?;
    let metrics_address = metrics_address(cli, &security)?;
    let addresses = member_addresses(cli, is_secure).await?;
    let endpoints: Vec<String> = addresses.iter().map(Address::to_string).collect();
    let upkeep_members =
        Members::new(addresses.clone(), dialer.clone(), http1_dialer.clone(), keep_alive(cli));
    let members = Members::new(addresses, dialer, http1_dialer, keep_alive(cli));
    let config = || Config::new(endpoints.iter().cloned());
    let client = connect(config(), &member_options)?;
    let call_client = connect_for_calls(config(), &member_options)?;
    // All watches of a `Client` share a stream, and members reply to a progress request only if no watch of the stream
    // lags behind. The proxy needs these replies for the watches that it serves. So the registry's watch gets its own
    // `Client`, and thereby its own stream.
    let registry_client = connect(config(), &member_options)?;
    let keys = key_views(cli, client, call_client.clone()).await?;
    let metrics_listener = match metrics_address {
        Some(address) => {
            let security = if address.secure { security.clone() } else { Security::Plain };
            Some(listen(&address.endpoint, security).await?)
        }
        None => None,
    };
    let address = cli.text("listen-addr");
    let listener = listen(&Endpoint::Tcp(address.to_owned()), security).await?;
    let bound_address = listener.local_address().map_err(|error| Exit::from_error(&error))?;
    tls::check_clients_are_verified(cli, &bound_address)?;
    let registry = Arc::new(Registry::new(cli.text("advertise-client-url")));
    // The ports are open, so clients that find the proxy in the registry can connect.
    if let Some((prefix, seconds)) = registry_flags {
        let registry_keys = RegistryKeys { namespace: keys.namespace.clone(), prefix };
        let registration =
            Arc::clone(&registry).register(keys.client.clone(), registry_keys.clone(), seconds);
        tokio::spawn(boxed(registration));
        let registry_watch = Arc::clone(&registry).follow(registry_client.clone(), registry_keys);
        tokio::spawn(boxed(registry_watch));
    }
    let (counters, watches) = (Arc::default(), Mutex::default());
    let budget = Arc::new(Budget::new(budget_bytes));
    let proxy =
        Arc::new(Proxy { members, upkeep_members, budget, keys, registry, counters, watches });
    let sync_interval = cli.duration("endpoints-auto-sync-interval");
    if !sync_interval.is_zero() {
        let other_clients = vec![call_client, registry_client];
        let endpoint_sync =
            follow_members(Arc::clone(&proxy), other_clients, sync_interval, is_secure);
        tokio::spawn(boxed(endpoint_sync));
    }
    if let Some(listener) = metrics_listener {
        tokio::spawn(boxed(accept(listener, Arc::clone(&proxy), Port::Metrics)));
    }
    tracing::info!(address, "started gRPC proxy");
    net::notify_ready();
    run_until_stopped(accept(listener, proxy, Port::Clients)).await
}

fn failed(error: net::Error) -> Exit {
    Exit::from_error(&error)
}

async fn listen(endpoint: &Endpoint, security: Security) -> Result<Listener, Exit> {
    Listener::bind(endpoint, SocketOptions::default(), security).await.map_err(failed)
}

/// Returns the key prefix of the registry, and the time to live of this proxy's entry in seconds. The registry is the
/// list of all proxies, stored as keys in the cluster (`registry.rs`). Returns `None` if this proxy does not register.
fn registry_flags(cli: &Call) -> Result<Option<(String, i64)>, Exit> {
    let (prefix, seconds) = (cli.text("resolver-prefix"), cli.number("resolver-ttl"));
    if prefix.is_empty() {
        return match seconds {
            ..=0 => Ok(None),
            _ => Err(Exit::error("invalid resolver-prefix \"\"")),
        };
    }
    if seconds < 1 {
        return Err(Exit::error(format!("invalid resolver-ttl {seconds}")));
    }
    if cli.text("advertise-client-url").is_empty() {
        return Err(Exit::error("invalid advertise-client-url \"\""));
    }
    Ok(Some((prefix.to_owned(), seconds)))
}

/// Returns the address of the additional port for monitoring pages, if there is one.
fn metrics_address(cli: &Call, security: &Security) -> Result<Option<Address>, Exit> {
    let address = match cli.text("metrics-addr") {
        "" => return Ok(None),
        url => listen_url("metrics-addr", url)?,
    };
    if address.secure && matches!(security, Security::Plain) {
        let text =
            "--metrics-addr has https, and there is no certificate: add --cert-file and --key-file";
        return Err(Exit::error(text));
    }
    Ok(Some(address))
}

/// Returns the addresses of the members, from the flags or from DNS. `is_secure` selects TLS for endpoints without a
/// scheme.
async fn member_addresses(cli: &Call, is_secure: bool) -> Result<Vec<Address>, Exit> {
    let endpoints = match cli.text("discovery-srv") {
        "" => without_empty(cli.list("endpoints")),
        domain => {
            let (suffix, allow_insecure) =
                (cli.text("discovery-srv-name"), cli.switch("insecure-discovery"));
            cli::discover(domain, suffix, allow_insecure).await?
        }
    };
    parse_each(&endpoints, |text| parse_endpoint(text, is_secure))
}

/// Returns the views through which the proxy's clients access keys. A *view* is a wrapper around a `Client`. Each view
/// has a flag that enables it:
/// - The namespace view adds a prefix to all keys.
/// - The leasing view caches keys.
/// - The ordering view ensures that serializable reads never return older data than earlier responses.
async fn key_views(cli: &Call, client: Client, call_client: Client) -> Result<KeyViews, Exit> {
    let namespace = cli.text("namespace").to_owned();
    let leasing = match cli.text("experimental-leasing-prefix") {
        "" => None,
        prefix => {
            // A write through the leasing view continues after the caller has disconnected. So the view uses `client`,
            // which has a time limit, and not `call_client`, which has none.
            let leasing = Leasing::new(&client, format!("{namespace}{prefix}"), LEASING_SECONDS);
            Some(leasing.await.map_err(|error| Exit::from_error(&error))?)
        }
    };
    let is_ordered = cli.switch("experimental-serializable-ordering");
    let ordered = is_ordered.then(|| Ordered::new(call_client.clone()));
    Ok(KeyViews { client, call_client, namespace, ordered, leasing })
}

/// Returns the settings of the pings to members. Without `--dial-keepalive-time`, etcd's proxy sends no pings. This
/// proxy still sends them while calls are active, to detect a member whose machine has failed.
///
/// Compat: as in Go's clients, the minimum interval is ten seconds.
fn keep_alive(cli: &Call) -> KeepAlive {
    // Compat: a timeout of 0 selects the default of Go's clients, which is 20 seconds.
    let timeout = Some(cli.duration("dial-keepalive-timeout")).filter(|timeout| !timeout.is_zero());
    KeepAlive {
        interval: cli.duration("dial-keepalive-time").max(PROXY_PING_INTERVAL.get()),
        timeout: timeout.unwrap_or(Duration::from_secs(20)),
        without_calls: cli.switch("permit-without-stream")
            && !cli.duration("dial-keepalive-time").is_zero(),
    }
}

/// Returns a client without a time limit, with which the proxy executes the calls of its clients.
pub(super) fn connect_for_calls(config: Config, options: &TlsOptions) -> Result<Client, Exit> {
    connect(config.timeout(None), options)
}

/// Returns a client of the members, with the TLS settings in `options`.
fn connect(mut config: Config, options: &TlsOptions) -> Result<Client, Exit> {
    if tls::uses_tls(options) {
        let mut tls = Tls::default();
        if let Some(ca) = &options.trusted_ca_file {
            tls = tls.ca_file(ca);
        }
        if let Some((cert, key)) = options.cert_file.as_ref().zip(options.key_file.as_ref()) {
            tls = tls.certificate(cert, key);
        }
        config =
            config.tls(if options.insecure_skip_verify { tls.insecure_skip_verify() } else { tls });
    }
    config.connect().map_err(|error| Exit::from_error(&error))
}

/// Periodically requests the cluster's member list, and makes its URLs the endpoints of `proxy.members`,
/// `proxy.keys.client` and `other_clients`, which are the remaining `Client`s of the proxy.
async fn follow_members(
    proxy: Arc<Proxy>,
    other_clients: Vec<Client>,
    interval: Duration,
    is_secure: bool,
) {
    let mut last_endpoints = proxy.keys.client.endpoints();
    loop {
        tokio::time::sleep(interval).await;
        let client = &proxy.keys.client;
        // `sync` replaces the endpoints of `client` with the URLs in the member list.
        if let Err(error) = client.sync().await {
            // Manual (proxies): The proxy continues with the endpoints that it knows.
            // Remedy: Follow `error` if the line is repeated.
            tracing::warn!(
                error = go::error_text(&error),
                "cannot request the member list; the endpoints are not changed"
            );
            continue;
        }
        let endpoints = client.endpoints();
        if endpoints != last_endpoints {
            tracing::info!(?endpoints, "the members have changed");
            last_endpoints.clone_from(&endpoints);
        }
        for client in &other_clients {
            client.set_endpoints(&endpoints).expect("`sync` has validated the endpoints");
        }
        let addresses = endpoints.iter().filter_map(|text| parse_endpoint(text, is_secure).ok());
        let addresses = Vec::from_iter(addresses);
        proxy.upkeep_members.set(addresses.clone());
        proxy.members.set(addresses);
    }
}

#[cfg(test)]
mod tests;
