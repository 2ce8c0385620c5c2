//! Tests that the clients of a namespace neither list nor revoke a lease with keys outside of it.

use super::failures::{call, with_namespace};
use super::*;

fn direct(server: &FakeServer) -> Client {
    client::Config::in_process(dial(server)).connect().expect("the settings are valid")
}

async fn grant_with_keys(direct: &Client, keys: &[&str]) -> i64 {
    let id = direct.grant(60).await.unwrap().id;
    for key in keys {
        direct.put(*key, "").lease(id).await.unwrap();
    }
    id
}

async fn listed(client: &Client) -> Vec<i64> {
    client.leases().await.unwrap().leases.iter().map(|lease| lease.id).collect()
}

#[tokio::test(start_paused = true)]
async fn a_namespace_lists_and_revokes_only_its_own_leases() {
    let server = FakeServer::default();
    server.require_login("ann", "secret");
    // The fake server accepts the token "0" without a login.
    let direct = direct(&server).with_token("0").unwrap();
    let client = connect(&with_namespace(&server, "ns/")).with_token("0").unwrap();

    let own = [grant_with_keys(&direct, &["ns/a"]).await, grant_with_keys(&direct, &[]).await];
    let mut foreign = Vec::new();
    for keys in [&["other/a"][..], &["ns/b", "other/b"], &["ns"], &["a", "ns/c"]] {
        foreign.push(grant_with_keys(&direct, keys).await);
    }
    assert_eq!(listed(&client).await, own);

    for id in &foreign {
        assert_eq!(client.revoke(*id).await.unwrap_err().code(), Code::PermissionDenied);
    }
    for id in own {
        client.revoke(id).await.unwrap();
    }
    assert_eq!(listed(&direct).await, foreign);
    assert_eq!(direct.get("ns/a").await.unwrap().count, 0);
}

#[tokio::test(start_paused = true)]
async fn a_lease_whose_keys_are_unknown_is_neither_listed_nor_revoked() {
    let server = FakeServer::default();
    let proxy = with_namespace(&server, "ns/");
    let client = connect(&proxy);
    let id = grant_with_keys(&direct(&server), &["other/a"]).await;

    let expired = pb::LeaseTimeToLiveResponse { id, ttl: -1, ..<_>::default() };
    for (outcome, code) in [
        (Outcome::Fail(EtcdError::PermissionDenied), Code::PermissionDenied),
        (Outcome::message(&expired), Code::NotFound),
    ] {
        server.queue_outcome("LeaseTimeToLive", outcome.clone());
        assert!(listed(&client).await.is_empty());
        server.queue_outcome("LeaseTimeToLive", outcome);
        assert_eq!(client.revoke(id).await.unwrap_err().code(), code);
    }

    for _ in 0..2 {
        server.queue_outcome("LeaseTimeToLive", Outcome::Fail(EtcdError::Corrupt));
    }
    assert!(client.leases().await.is_err() && client.revoke(id).await.is_err());
    assert!(server.requests::<pb::LeaseRevokeRequest>("LeaseRevoke").is_empty());

    let (_, status) = call(&proxy, "/etcdserverpb.Lease/LeaseOther", &[0; 5]).await;
    assert_eq!(status.code, Code::Unimplemented);
    assert!(server.times("LeaseOther").is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_leases_of_a_list_are_checked_concurrently() {
    let server = FakeServer::default();
    let direct = direct(&server);
    let mut all = Vec::new();
    for _ in 0..200 {
        all.push(grant_with_keys(&direct, &[]).await);
        server.queue_outcome("LeaseTimeToLive", Outcome::Delay(SECOND / 10));
    }

    let start = Instant::now();
    assert_eq!(listed(&connect(&with_namespace(&server, "ns/"))).await, all);
    assert!(start.elapsed() < SECOND, "{:?}", start.elapsed());
}
