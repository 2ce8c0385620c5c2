//! Tests of members inside this program: a single one, and a cluster of three.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use quorate::client::Client;
use quorate::{Config, ErrorKind, Member};
use std::time::Duration;
use testkit::ports::free_address;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_ports_keeps_its_data() {
    let folder = tempfile::tempdir().unwrap();
    for run in 1..=2 {
        let member = Config::new(folder.path().join("data")).start().await.unwrap();
        let client = member.client();
        let mut watcher = client.watch("a").await.unwrap();
        let put = client.put("a", run.to_string()).prev_kv().await.unwrap();
        assert_eq!(put.prev_kv.map_or(0, |kv| kv.version), run - 1);
        let seen = timeout(TIMEOUT, watcher.next()).await.unwrap().unwrap();
        assert_eq!(seen.events[0].kv.as_ref().unwrap().value, run.to_string());
        let mut backup = client.snapshot().await.unwrap();
        while timeout(TIMEOUT, backup.next()).await.unwrap().unwrap().is_some() {}
        timeout(TIMEOUT, member.stop()).await.expect("a watch does not keep it");
        let late = timeout(Duration::from_millis(200), client.get("a")).await;
        assert!(!matches!(late, Ok(Ok(_))), "nobody is there to answer");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_members_in_one_program_form_a_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let members = ["a", "b", "c"].map(|name| (name, format!("http://{}", free_address())));
    let cluster = members.each_ref().map(|(name, url)| (*name, url.as_str()));
    let client_url = format!("http://{}", free_address());
    let mut running: Vec<Member> = Vec::new();
    for (name, url) in &members {
        let config = Config::new(folder.path().join(name)).name(name).peer_url(url);
        let config = config.cluster(cluster).set("unsafe-no-fsync", "true");
        let config = if running.is_empty() { config.client_url(&client_url) } else { config };
        // The start does not wait for the other members.
        running.push(config.start().await.unwrap());
    }
    timeout(TIMEOUT, running[1].client().put("a", "1")).await.unwrap().unwrap();
    let outside = Client::connect([&client_url]).unwrap();
    assert_eq!(outside.get("a").await.unwrap().kvs[0].value, "1");
    assert_eq!(running[2].client().members().await.unwrap().members.len(), 3);
    // Two members continue without the third one.
    running.remove(0).stop().await;
    timeout(TIMEOUT, running[0].client().put("a", "2")).await.unwrap().unwrap();
    assert_eq!(running[1].client().get("a").await.unwrap().kvs[0].value, "2");
    for member in running {
        timeout(TIMEOUT, member.stop()).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_joins_a_running_cluster_receives_its_data_and_reports_its_removal() {
    let folder = tempfile::tempdir().unwrap();
    let urls = [(); 2].map(|()| format!("http://{}", free_address()));
    let cluster = [("a", urls[0].as_str()), ("b", &urls[1])];
    let config =
        |name| Config::new(folder.path().join(name)).name(name).set("unsafe-no-fsync", "true");
    // Otherwise, a removal is rejected until the members have been connected for some seconds.
    let first = config("a").set("strict-reconfig-check", "false");
    let first = first.peer_url(&urls[0]).cluster([cluster[0]]).start().await.unwrap();
    first.client().put("key", "value").await.unwrap();
    timeout(TIMEOUT, first.client().member_add([&urls[1]], false)).await.unwrap().unwrap();
    let second = config("b").peer_url(&urls[1]).cluster(cluster).join().start().await.unwrap();
    let read = timeout(TIMEOUT, second.client().get("key")).await.unwrap().unwrap();
    assert_eq!(read.kvs[0].value, "value");
    assert_eq!(second.client().members().await.unwrap().members.len(), 2);
    timeout(TIMEOUT, second.ready()).await.unwrap().unwrap();
    let members = first.client().members().await.unwrap().members;
    assert!(members.iter().any(|member| member.id == second.id() && member.name == "b"));

    timeout(TIMEOUT, first.client().member_remove(second.id())).await.unwrap().unwrap();
    let failure = timeout(TIMEOUT, second.failure()).await.unwrap();
    assert_eq!(failure.kind(), ErrorKind::Removed);
    assert!(failure.to_string().contains("removed"), "{failure}");
    assert!(second.ready().await.is_err());
    for member in [second, first] {
        timeout(TIMEOUT, member.stop()).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_of_settings_and_of_the_data_have_different_kinds() {
    let folder = tempfile::tempdir().unwrap();
    let config = Config::new(folder.path().join("data"));
    let error = config.clone().set("colour", "red").start().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Setting);
    let member = config.clone().start().await.unwrap();
    let error = config.start().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Member);
    assert!(error.to_string().contains("Stop the other process"), "{error}");
    member.stop().await;
}

#[tokio::test]
async fn a_port_in_use_is_reported() {
    let folder = tempfile::tempdir().unwrap();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", taken.local_addr().unwrap());
    let error = Config::new(folder.path()).client_url(url).start().await.unwrap_err();
    assert!(error.kind() == ErrorKind::Port && error.to_string().contains("in use"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_reports_the_port_that_the_system_has_chosen() {
    let folder = tempfile::tempdir().unwrap();
    let member = Config::new(folder.path().join("data"))
        .client_url("http://127.0.0.1:0")
        .start()
        .await
        .unwrap();
    let key = String::from("key");
    Client::connect(member.client_addresses()).unwrap().put(&key, &key).await.unwrap();
    assert_eq!(member.client().get(&key).await.unwrap().kvs[0].value, key);
    member.stop().await;
}
