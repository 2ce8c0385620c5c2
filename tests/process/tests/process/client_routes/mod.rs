//! The recipes and layers of the Rust client on each route to a store: at several releases of etcd, through both gRPC
//! proxies, and with their namespaces. Each route starts with a tunnel, and the store advertises the URL of its twin.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

mod checks;

use client::{Client, Config, Namespace};
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use quorate_process::proxy::Proxy;
use quorate_process::{Options, Program, Run, Server, TIMEOUT, free_address, subject};
use std::panic::AssertUnwindSafe;
use tokio::time::timeout;

/// The clients of one check.
struct Route {
    tunnel: Proxy,
    /// Uses the route.
    client: Client,
    /// The prefix of the check's keys on the route.
    prefix: String,
    /// The check's keys on the route.
    keys: Namespace<Client>,
    /// The same keys, without the route.
    direct: Namespace<Client>,
    /// The whole store, without the route.
    store: Client,
}

fn connect(address: &impl ToString) -> Client {
    Config::new([address.to_string()]).timeout(TIMEOUT).connect().unwrap()
}

impl Route {
    async fn new(store: &Server, address: &str, namespace: &str, prefix: String) -> Self {
        let tunnel = Proxy::start(address).await;
        let client = connect(&tunnel.address());
        let keys = Namespace::new(client.clone(), &*prefix);
        let store = connect(&store.client_address());
        let direct = Namespace::new(store.clone(), format!("{namespace}{prefix}"));
        Self { tunnel, client, prefix, keys, direct, store }
    }
}

/// Runs all checks on all routes to a store of `program`. `etcd` has etcd's proxy.
async fn check_routes(program: &Program, etcd: Option<&Program>) {
    let twin = Server::start(program, Options::without_sync());
    let store = twin.start_twin();
    let endpoint = store.client_address().to_string();
    let mut routes = vec![("no proxy".to_owned(), endpoint.clone(), "", None)];
    for proxy in etcd.into_iter().chain([&subject()]) {
        for namespace in ["", "tenant/"] {
            let address = free_address().to_string();
            let args = format!(
                "grpc-proxy start --endpoints={endpoint} --listen-addr={address} --namespace={namespace}"
            );
            let args = Vec::from_iter(args.split(' ').map(str::to_owned));
            let mut run = Run::start(proxy, twin.folder(), &args, &[]);
            assert!(run.wait_for("started gRPC proxy").is_some(), "{:?}", run.output);
            routes.push((
                format!("proxy of {} {namespace}", proxy.name),
                address,
                namespace,
                Some(run),
            ));
        }
    }
    let mut failed = Vec::new();
    for (number, (name, address, namespace, _)) in routes.iter().enumerate() {
        for batch in [checks::CONCURRENT, checks::ALONE] {
            let results = batch.iter().map(async |(check, run)| {
                let route =
                    Route::new(&store, address, namespace, format!("{number}/{check}/")).await;
                let result = timeout(TIMEOUT, AssertUnwindSafe(run(&route)).catch_unwind()).await;
                match result {
                    Ok(Ok(())) => None,
                    Ok(Err(_)) => Some(format!("{name}: {check} fails")),
                    Err(_) => Some(format!("{name}: {check} does not end")),
                }
            });
            failed.extend(join_all(results).await.into_iter().flatten());
        }
    }
    assert!(failed.is_empty(), "at {}: {failed:#?}", program.name);
    let status = connect(&twin.client_address()).status().await.unwrap();
    assert_eq!(status.header.unwrap().revision, 1, "the twin was changed");
}

async fn check_etcd(version: &str) {
    if let Some(etcd) = Program::etcd(version) {
        check_routes(&etcd, Some(&etcd)).await;
    }
}

#[tokio::test]
async fn all_routes_to_etcd_3_4() {
    check_etcd("3.4.23").await;
}

#[tokio::test]
async fn all_routes_to_etcd_3_5() {
    check_etcd("3.5.1").await;
}

#[tokio::test]
async fn all_routes_to_the_current_etcd() {
    check_etcd(api::version::VERSION).await;
}

#[tokio::test]
async fn all_routes_to_quorate() {
    check_routes(&subject(), Program::current_etcd().as_ref()).await;
}
