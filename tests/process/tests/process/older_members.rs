//! Precautions in clusters with members of etcd 3.4 and 3.5.

use crate::rejoin::wait_for_log;
use api::etcdserverpb as pb;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::request_op::Request as Op;
use quorate_process::users::{ROOT_PASSWORD, add_user, enable, log_in, permit, with_token};
use quorate_process::{Cluster, Options, Program, subject};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_with_etcd_3_4_causes_a_warning() {
    let Some(etcd) = Program::etcd("3.4.23") else { return };
    let cluster = Cluster::start(&[etcd, subject()], &Options::default());
    wait_for_log(&cluster.members[1], "this new cluster has a member of etcd 3.4").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_3_5_stays_equal_while_users_share_a_lease() {
    let Some(etcd) = Program::etcd("3.5.1") else { return };
    let options = Options::without_sync().with_rare_elections().flag("--bcrypt-cost=4");
    let mut cluster = Cluster::start(&[subject(), etcd], &options);
    let quorate = &mut cluster.members[0];
    quorate.kill();
    quorate.add_flag("--audit-log=audit.log");
    quorate.restart();
    cluster.transfer_leadership(0).await;
    let quorate = &cluster.members[0];
    let grant = pb::LeaseGrantRequest { id: 7, ttl: 600 };
    LeaseClient::new(quorate.channel()).lease_grant(grant).await.expect("the id is new");
    let root = enable(quorate).await;
    add_user(quorate, &root, "app", "word").await;
    permit(quorate, &root, "app").await;
    let app = log_in(quorate, "app", "word").await.expect("the password is correct");

    let put =
        |key: &'static str| pb::PutRequest { key: key.into(), lease: 7, ..Default::default() };
    let success = vec![pb::RequestOp { request: Some(Op::RequestPut(put("/own"))) }];
    let txn =
        || with_token(&app, pb::TxnRequest { success: success.clone(), ..Default::default() });
    let [mut app_kv, mut root_kv] = [(); 2].map(|()| KvClient::new(quorate.channel()));
    app_kv.txn(txn()).await.expect("the lease has no other key");
    let line = crate::audit::wait_for(quorate, |line| line["method"] == "Txn").await;
    assert_eq!(line["user"], "app");
    for _ in 0..200 {
        let (written, attached) =
            tokio::join!(app_kv.txn(txn()), root_kv.put(with_token(&root, put("other"))));
        attached.expect("root may write all keys");
        let denied = app_kv.txn(txn()).await.expect_err("the lease has a key of root");
        for error in written.err().into_iter().chain([denied]) {
            assert_eq!(error.code(), tonic::Code::PermissionDenied);
        }
        let delete = pb::DeleteRangeRequest { key: "other".into(), ..Default::default() };
        root_kv.delete_range(with_token(&root, delete)).await.expect("root may write all keys");
    }
    let mut found = Vec::new();
    for member in &cluster.members {
        let root = log_in(member, "root", ROOT_PASSWORD).await.expect("the password is correct");
        let read = with_token(&root, pb::RangeRequest { key: "/own".into(), ..Default::default() });
        found.push(
            KvClient::new(member.channel()).range(read).await.expect("a quorum").into_inner().kvs,
        );
    }
    assert_eq!(found[0], found[1]);
}
