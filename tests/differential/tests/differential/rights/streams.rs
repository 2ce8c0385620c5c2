//! Streams that stay open while their user loses permissions or is deleted.

use super::scenario::{Scenario, compare_servers, with_token};
use api::etcdserverpb as pb;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use api::etcdserverpb::watch_client::WatchClient;
use api::etcdserverpb::watch_request::RequestUnion;
use api::v3electionpb::election_client::ElectionClient;
use api::v3electionpb::{LeaderRequest, LeaderResponse};
use futures_util::stream;
use process::Options;
use tokio::sync::mpsc::{Sender, channel};
use tonic::{Response, Status, Streaming};

/// Capacity of the queue of requests that the server has not read yet.
const WAITING_MAX: usize = 4;

/// Creates a channel whose receiver is a stream of requests.
fn request_stream<T>() -> (Sender<T>, impl stream::Stream<Item = T>) {
    let (sender, mut request_stream) = channel(WAITING_MAX);
    (sender, stream::poll_fn(move |context| request_stream.poll_recv(context)))
}

fn create(key: &'static str, range_end: &'static str) -> RequestUnion {
    let (key, range_end) = (key.into(), range_end.into());
    RequestUnion::CreateRequest(pb::WatchCreateRequest { key, range_end, ..Default::default() })
}

#[test]
fn watch_permissions_are_checked_at_creation() {
    compare_servers("watch", &Options::without_sync(), async |mut scenario, _| {
        let token = scenario.add_user_with_range("guest", "b", "d").await;
        let (sender, requests) = request_stream();
        let mut client = WatchClient::new(scenario.channel.clone());
        let request = |union| {
            sender
                .try_send(pb::WatchRequest { request_union: Some(union) })
                .expect("the queue accepts a request");
        };
        request(create("b", "d"));
        let mut watch = client.watch(with_token(&token, requests)).await.unwrap().into_inner();
        let remove_header = |result: &mut pb::WatchResponse| result.header = None;
        scenario.record_next("create", &mut watch, remove_header).await;
        scenario.put("b", "1", 0).await;
        scenario.record_next("an event", &mut watch, remove_header).await;

        scenario.revoke("guest").await;
        scenario.put("b", "2", 0).await;
        scenario.record_next("an event without permission", &mut watch, remove_header).await;
        request(create("b", ""));
        scenario.record_next("another watcher without permission", &mut watch, remove_header).await;

        scenario.grant("guest").await;
        request(create("c", ""));
        scenario
            .record_next("another watcher with permission again", &mut watch, remove_header)
            .await;
        request(create("b", "\0"));
        scenario
            .record_next("a watcher of more than the permitted keys", &mut watch, remove_header)
            .await;

        scenario.delete_user("guest").await;
        scenario.put("b", "3", 0).await;
        scenario.record_next("an event without the user", &mut watch, remove_header).await;
        request(create("b", ""));
        scenario.record_next("another watcher without the user", &mut watch, remove_header).await;
        request(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
        scenario.record_next("progress without the user", &mut watch, remove_header).await;
        request(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: 0 }));
        scenario.record_next("cancel without the user", &mut watch, remove_header).await;
        scenario.lines
    });
}

#[test]
fn each_renewal_of_a_lease_is_checked() {
    compare_servers("keep-alive", &Options::without_sync(), async |mut scenario, _| {
        let token = scenario.add_user_with_range("guest", "b", "d").await;
        let mut leases = LeaseClient::new(scenario.channel.clone());
        let grant = pb::LeaseGrantRequest { ttl: 1000, id: 5 };
        leases.lease_grant(scenario.as_root(grant)).await.unwrap();
        scenario.put("b", "1", 5).await;
        let remove_header = |result: &mut pb::LeaseKeepAliveResponse| result.header = None;
        for removed in ["the role", "the user"] {
            let (sender, requests) = request_stream();
            sender.try_send(pb::LeaseKeepAliveRequest { id: 5 }).unwrap();
            let renewals = leases.lease_keep_alive(with_token(&token, requests)).await;
            let mut renewals = renewals.unwrap().into_inner();
            scenario.record_next("renewed", &mut renewals, remove_header).await;
            match removed {
                "the role" => scenario.revoke("guest").await,
                _ => scenario.delete_user("guest").await,
            }
            sender.try_send(pb::LeaseKeepAliveRequest { id: 5 }).unwrap();
            scenario
                .record_next(&format!("renewed without {removed}"), &mut renewals, remove_header)
                .await;
            if removed == "the role" {
                scenario.grant("guest").await;
            }
        }
        scenario.lines
    });
}

async fn observe(scenario: &Scenario, token: &str) -> Result<Streaming<LeaderResponse>, Status> {
    let mut client = ElectionClient::new(scenario.channel.clone());
    let observe = client.observe(with_token(token, LeaderRequest { name: "b".into() })).await;
    observe.map(Response::into_inner)
}

#[test]
fn observers_have_equal_responses_after_a_revocation() {
    compare_servers("observe", &Options::without_sync(), async |mut scenario, _| {
        let token = scenario.add_user_with_range("guest", "b", "d").await;
        let remove_header = |result: &mut LeaderResponse| result.header = None;
        scenario.put("b/1", "first", 0).await;
        let mut leaders = observe(&scenario, &token).await.unwrap();
        scenario.record_next("the leader", &mut leaders, remove_header).await;
        // etcd starts its watch after the first response. The second one proves that the watch runs.
        scenario.put("b/1", "second", 0).await;
        scenario.record_next("the leader's new value", &mut leaders, remove_header).await;
        scenario.revoke("guest").await;
        scenario.put("b/1", "again", 0).await;
        scenario.record_next("the leader after the revocation", &mut leaders, remove_header).await;
        match observe(&scenario, &token).await {
            Ok(mut error) => {
                scenario.record_next("another observer", &mut error, remove_header).await
            }
            Err(status) => scenario.record::<()>("another observer", Err(status)),
        }
        scenario.lines
    });
}

/// The store must be too large to be sent at once.
const VALUES: usize = 64;
const VALUE_BYTES: usize = 64 << 10;

/// Fills the store, and limits the receive window so that the server must wait for the client to read.
async fn with_slow_client(scenario: &mut Scenario, server: &process::Server) {
    for index in 0..VALUES {
        scenario.put(&format!("b{index:02}"), vec![b'v'; VALUE_BYTES], 0).await;
    }
    let endpoint = server.endpoint().initial_connection_window_size(1 << 16);
    scenario.channel = endpoint.initial_stream_window_size(1 << 16).connect_lazy();
}

#[test]
fn a_range_stream_ends_with_an_error_after_a_revocation() {
    compare_servers("range-stream", &Options::without_sync(), async |mut scenario, server| {
        let token = scenario.add_user_with_range("guest", "b", "d").await;
        let admin = Scenario {
            channel: scenario.channel.clone(),
            root: scenario.root.clone(),
            lines: vec![],
        };
        with_slow_client(&mut scenario, server).await;
        let list = || pb::RangeRequest { key: "b".into(), range_end: "d".into(), ..<_>::default() };
        for is_revoked in [false, true] {
            let mut client = KvClient::new(scenario.channel.clone());
            client = client.max_decoding_message_size(usize::MAX);
            let mut messages =
                client.range_stream(with_token(&token, list())).await.unwrap().into_inner();
            let mut keys = 0;
            let mut count = |message: &Option<pb::RangeStreamResponse>| {
                let range = message.as_ref().and_then(|message| message.range_response.as_ref());
                keys += range.map_or(0, |range| range.kvs.len());
                message.is_some()
            };
            count(&messages.message().await.unwrap());
            if is_revoked {
                admin.revoke("guest").await;
            }
            let end = loop {
                match messages.message().await {
                    Ok(message) if count(&message) => {}
                    Ok(_) => break Ok(()),
                    Err(status) => break Err(status),
                }
            };
            scenario.record(&format!("a range stream, permission revoked: {is_revoked}"), end);
            if !is_revoked {
                scenario.lines.push(format!("{keys} keys"));
            } else if server.program().is_quorate() {
                // Compat: etcd sends all keys, and ends with the same error.
                assert!(
                    keys < VALUES,
                    "the server sent all keys after it had revoked the permission"
                );
            }
        }
        scenario.lines
    });
}

#[test]
fn a_started_snapshot_is_completed() {
    compare_servers("snapshot", &Options::without_sync(), async |mut scenario, server| {
        let admin = scenario.add_user_with_range("admin", "b", "d").await;
        let grant = pb::AuthUserGrantRoleRequest { user: "admin".into(), role: "root".into() };
        scenario.auth().user_grant_role(scenario.as_root(grant)).await.unwrap();
        let admin_scenario = Scenario {
            channel: scenario.channel.clone(),
            root: scenario.root.clone(),
            lines: vec![],
        };
        with_slow_client(&mut scenario, server).await;
        let mut client = MaintenanceClient::new(scenario.channel.clone());
        let mut parts =
            client.snapshot(with_token(&admin, pb::SnapshotRequest {})).await.unwrap().into_inner();
        parts.message().await.unwrap().expect("a snapshot has at least one message");
        admin_scenario.delete_user("admin").await;
        let end = loop {
            match parts.message().await {
                Ok(Some(_)) => {}
                Ok(None) => break Ok(()),
                Err(status) => break Err(status),
            }
        };
        scenario.record("a snapshot after its user was deleted", end);
        let error = client.snapshot(with_token(&admin, pb::SnapshotRequest {})).await;
        let error = match error {
            Ok(result) => result.into_inner().message().await.map(drop),
            Err(status) => Err(status),
        };
        scenario.record("another snapshot", error);
        scenario.lines
    });
}
