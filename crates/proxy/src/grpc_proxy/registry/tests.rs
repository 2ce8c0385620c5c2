//! Tests that the list of proxies stays correct when other proxies stop, when this proxy is disconnected, and when its
//! lease expires. The last argument of `register` is the TTL of that lease in seconds.

use super::*;
use client::pb::LeaseGrantRequest;
use client::{Config, EtcdError};
use fake_server::{FakeServer, Outcome};
use net::boxed;
use prost::Message as _;

fn connect(server: &FakeServer) -> Client {
    let server = server.clone();
    Config::in_process(move || server.open()).connect().expect("the settings are valid")
}

/// Returns the names and addresses in the response to a request for the member list.
fn members(registry: &Registry) -> Vec<(String, String)> {
    let frame = registry.member_list_frame();
    let list =
        MemberListResponse::decode(frame.slice(grpc::PREFIX_LEN..)).expect("the response decodes");
    list.members.into_iter().map(|member| (member.name, member.client_urls.concat())).collect()
}

#[tokio::test(start_paused = true)]
async fn the_list_contains_all_running_proxies() {
    let second = Duration::from_secs(1);
    let server = FakeServer::default();
    let registry = Arc::new(Registry::new("own.test:1"));
    let own = (host_name(), "own.test:1".to_owned());
    assert_eq!(
        members(&registry),
        std::slice::from_ref(&own),
        "a proxy that knows no registered proxy lists itself"
    );
    let keys = RegistryKeys { namespace: "ns/".to_owned(), prefix: "proxies".to_owned() };
    // The first registration fails, and is repeated after a second.
    server.queue_outcome("LeaseGrant", Outcome::Fail(EtcdError::PermissionDenied));
    tokio::spawn(boxed(Arc::clone(&registry).register(connect(&server), keys.clone(), 9)));
    // `follow` watches the registry's keys, and updates the list of proxies.
    tokio::spawn(boxed(Arc::clone(&registry).follow(connect(&server), keys)));
    // The JSON value with which another proxy registers.
    let endpoint = |name: &str| {
        let metadata = serde_json::json!({"name": name}).to_string();
        serde_json::json!({"Op": 0, "Addr": format!("{name}.test:1"), "Metadata": metadata})
    };
    for name in ["a", "b"] {
        server.put(&format!("ns/proxies/{name}"), &endpoint(name).to_string());
    }
    let other = |name: &str| (name.to_owned(), format!("{name}.test:1"));
    sleep(2 * second).await;
    assert_eq!(members(&registry), [other("a"), other("b"), own.clone()]);
    server.delete("ns/proxies/a");
    sleep(second).await;
    assert_eq!(members(&registry), [other("b"), own.clone()]);
    // While the proxy is disconnected, `b` is deleted and the event is compacted. So the watch cannot resume, and the
    // proxy must read the list again.
    server.stop();
    server.delete("ns/proxies/b");
    // `put` returns its revision, which is after that of the deletion.
    server.compact(server.put("other", ""));
    server.resume();
    sleep(5 * second).await;
    assert_eq!(members(&registry), std::slice::from_ref(&own));
    // The lease of this proxy, which has the id 1, expires. The next renewal fails, and the proxy registers again.
    server.put("ns/proxies/c", &endpoint("c").to_string());
    server.expire(1);
    sleep(10 * second).await;
    assert_eq!(members(&registry), [other("c"), own]);
    // The failed registration, its retry, and the registration after the expiry.
    assert_eq!(server.requests::<LeaseGrantRequest>("LeaseGrant").len(), 3);
}

#[tokio::test(start_paused = true)]
async fn failed_registrations_and_reads_are_retried_after_the_retry_delay() {
    let server = FakeServer::default();
    for method in ["LeaseGrant", "Range"] {
        for _ in 0..3 {
            server.queue_outcome(method, Outcome::Fail(EtcdError::PermissionDenied));
        }
    }
    let registry = Arc::new(Registry::new("own.test:1"));
    let keys = RegistryKeys { namespace: String::new(), prefix: "proxies".to_owned() };
    let start = tokio::time::Instant::now();
    tokio::spawn(boxed(Arc::clone(&registry).register(connect(&server), keys.clone(), 9)));
    tokio::spawn(boxed(registry.follow(connect(&server), keys)));
    sleep(REGISTRY_RETRY_DELAY * 4).await;
    for method in ["LeaseGrant", "Range"] {
        let times = server.times(method).into_iter().map(|time| (time - start).as_millis());
        assert_eq!(times.collect::<Vec<_>>(), [0, 1000, 2000, 3000], "{method}");
    }
}
