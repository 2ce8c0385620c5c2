//! A proxy within the process, for the tests of all modules.

use super::accept::serve;
use super::budget::{Account, Budget};
use super::keys::KeyViews;
use super::members::{KeepAlive, Members};
use super::proxy::{Port, Proxy};
use super::registry::Registry;
use super::start::connect_for_calls;
use client::{Client, Config};
use net::{Address, Dialer, TlsOptions};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{DuplexStream, duplex};

/// Returns a proxy for the member to which `dial_member` connects. By default, the proxy has no namespace, no leasing
/// and no advertised address. `configure` can change any of its fields.
pub(super) fn proxy(
    dial_member: impl Fn() -> DuplexStream + Clone + Send + Sync + 'static,
    configure: impl FnOnce(&mut Proxy),
) -> Arc<Proxy> {
    let dialer = Dialer::in_process(dial_member.clone());
    let address = Address::parse("http://member.test:1").expect("a URL");
    let time = Duration::from_secs(10);
    let keep_alive = KeepAlive { interval: time, timeout: time, without_calls: false };
    let [members, upkeep_members] = [(); 2]
        .map(|()| Members::new(vec![address.clone()], dialer.clone(), dialer.clone(), keep_alive));
    let client = Config::in_process(dial_member.clone()).connect().expect("the settings are valid");
    // Unlike `client`, this one has no timeout.
    let call_client = connect_for_calls(Config::in_process(dial_member), &TlsOptions::default());
    let call_client = call_client.expect("the settings are valid");
    let namespace = String::new();
    let keys = KeyViews { client, call_client, namespace, ordered: None, leasing: None };
    let registry = Arc::new(Registry::new(""));
    let (counters, watches) = (Arc::default(), Mutex::default());
    let mut proxy =
        Proxy { members, upkeep_members, budget: budget(), keys, registry, counters, watches };
    configure(&mut proxy);
    Arc::new(proxy)
}

/// Returns the default budget of a machine without a memory limit.
pub(super) fn budget() -> Arc<Budget> {
    Arc::new(Budget::new(512 << 20))
}

/// Returns the account of the only client of such a budget.
pub(super) fn account() -> Arc<Account> {
    Arc::new(Account::new(&budget()))
}

/// Opens a connection to a port of a proxy, and returns the client's end.
pub(super) fn open(proxy: &Arc<Proxy>, port: Port) -> DuplexStream {
    let (near, far) = duplex(1 << 16);
    let serving = serve(far.into(), Arc::clone(proxy), port);
    // The client can disconnect at any time.
    tokio::spawn(async move { drop(serving.await) });
    near
}

/// Returns the settings of a client of a proxy.
pub(super) fn config(proxy: &Arc<Proxy>) -> Config {
    let proxy = Arc::clone(proxy);
    Config::in_process(move || open(&proxy, Port::Clients))
}

/// Returns a client of a proxy.
pub(super) fn connect(proxy: &Arc<Proxy>) -> Client {
    config(proxy).connect().expect("the settings are valid")
}
