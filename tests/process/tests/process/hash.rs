//! The hash of all stored data (`Maintenance.Hash`) equals etcd's after the same requests.
//!
//! The data includes the members, so both servers have the same name and URLs, and receive the same requests.

use api::etcdserverpb as pb;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_process::{Options, Program, Rng, Server, TIMEOUT, subject};
use std::time::Instant;
use testkit::figures;

/// The number of different keys, and of random requests.
const KEYS: usize = 50;
const STEPS: usize = 400;

fn start(program: &Program) -> Server {
    let options = Options::without_sync()
        .flag("--initial-advertise-peer-urls=http://127.0.0.1:1")
        .flag("--initial-cluster=m=http://127.0.0.1:1")
        .flag("--advertise-client-urls=http://127.0.0.1:2");
    Server::start(program, options)
}

/// Runs puts, deletions, leases, an alarm and compactions. Returns the hashes at several points, with their revisions.
async fn hashes(server: &Server) -> Vec<(u32, i64)> {
    let channel = server.channel();
    let mut kv = KvClient::new(channel.clone());
    let mut leases = LeaseClient::new(channel.clone());
    let mut maintenance = MaintenanceClient::new(channel);
    // The cluster version may be set only after the server has reported that it is ready.
    let deadline = Instant::now() + TIMEOUT;
    while maintenance
        .status(pb::StatusRequest {})
        .await
        .expect("the request succeeds")
        .into_inner()
        .storage_version
        != "3.7.0"
    {
        assert!(Instant::now() < deadline, "no storage version: {}", server.log());
    }
    for id in 1..=3 {
        leases
            .lease_grant(pb::LeaseGrantRequest { ttl: 1000 + id, id })
            .await
            .expect("the request succeeds");
    }
    let (mut rng, mut hashes) = (Rng::new(7), Vec::new());
    for step in 1..=STEPS {
        let key = format!("key/{}", rng.below(KEYS)).into_bytes().into();
        if rng.one_in(4) {
            let delete = pb::DeleteRangeRequest { key, ..Default::default() };
            kv.delete_range(delete).await.expect("the request succeeds");
        } else {
            let value = vec![b'v'; rng.below(100)].into();
            let put = pb::PutRequest { key, value, lease: rng.between(0, 3), ..Default::default() };
            kv.put(put).await.expect("the request succeeds");
        }
        if step == STEPS / 2 {
            leases
                .lease_revoke(pb::LeaseRevokeRequest { id: 2 })
                .await
                .expect("the request succeeds");
            leases
                .lease_grant(pb::LeaseGrantRequest { ttl: 1000, id: 2 })
                .await
                .expect("the request succeeds");
            let alarm = pb::AlarmRequest { action: 1, member_id: 77, alarm: 1 };
            maintenance.alarm(alarm).await.expect("the request succeeds");
            let alarm = pb::AlarmRequest { action: 2, ..alarm };
            maintenance.alarm(alarm).await.expect("the request succeeds");
        }
        if step % 100 == 0 {
            let hash = maintenance
                .hash(pb::HashRequest {})
                .await
                .expect("the request succeeds")
                .into_inner();
            let revision = hash.header.expect("the response has a header").revision;
            hashes.push((hash.hash, revision));
            let compaction = pb::CompactionRequest { revision: revision - 30, physical: true };
            kv.compact(compaction).await.expect("the request succeeds");
            let hash = maintenance
                .hash(pb::HashRequest {})
                .await
                .expect("the request succeeds")
                .into_inner();
            hashes.push((hash.hash, hash.header.expect("the response has a header").revision));
        }
    }
    hashes
}

#[test]
fn the_hash_of_all_data_equals_etcds() {
    let Some(etcd) = Program::current_etcd() else { return };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (tested, reference) = (start(&subject()), start(&etcd));
    let (tested, reference) =
        runtime.block_on(async { (hashes(&tested).await, hashes(&reference).await) });
    assert_eq!(tested, reference);
    figures::note("hash", format!("{} hashes of all buckets equal etcd's", tested.len()));
}
