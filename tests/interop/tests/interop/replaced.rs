//! Replaces all members of a running etcd cluster with Quorate, one by one, and then with etcd again, while clients
//! write, read, watch and keep a lease alive. `cargo xtask cluster --replace` does the same interactively.

use api::etcdserverpb as pb;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use process::{Cluster, ConsistencyLoad, Options, Program, Watchers, subject};
use testkit::figures;

const LEASE: i64 = 77;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_are_replaced_under_load_in_both_directions() {
    let (Some(old), Some(new)) = (Program::etcd("3.5.1"), Program::etcd("3.7.5")) else {
        return;
    };
    let mut cluster = Cluster::start(
        &[old.clone(), old.clone(), old],
        &Options::default().with_drawn_workers(testkit::first_seed()),
    );
    let channels = cluster.channels();
    let grant = pb::LeaseGrantRequest { ttl: 3600, id: LEASE };
    LeaseClient::new(channels[0].clone()).lease_grant(grant).await.unwrap();
    let put = pb::PutRequest { key: "leased".into(), lease: LEASE, ..Default::default() };
    KvClient::new(channels[0].clone()).put(put).await.unwrap();

    let (load, clients) = ConsistencyLoad::start(&channels);
    let watchers = Watchers::start(&load, &channels);
    load.wait_for_progress().await;
    let to_quorate = cluster.migrate_members(&subject(), &load).await;
    let to_etcd = cluster.migrate_members(&new, &load).await;
    load.end(clients).await;
    watchers.end().await;
    let revision = cluster.equal_hashes().await;

    let times = pb::LeaseTimeToLiveRequest { id: LEASE, keys: true };
    let times = LeaseClient::new(channels[2].clone()).lease_time_to_live(times).await.unwrap();
    let times = times.into_inner();
    assert!(times.ttl > 0 && times.keys == ["leased"], "{times:?}");
    figures::note(
        "replaced-members",
        format!(
            "{} writes, {} reads, revision {revision}; write interruptions while each member is replaced \
             with Quorate {to_quorate:.0?}, with etcd {to_etcd:.0?}",
            load.written(),
            load.reads()
        ),
    );
}
