//! During an alarm, a member accepts and rejects the same requests as etcd, with the same errors.

use api::etcdserverpb as pb;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use api::etcdserverpb::request_op::Request as Op;
use api::v3lockpb;
use api::version::VERSION;
use futures_util::StreamExt as _;
use quorate_process::{Options, Program, Server, fold, subject};
use std::fmt::Debug;
use testkit::figures;
use tonic::{Code, Response, Status};

/// The requests, with the code and message of each response.
type Responses = Vec<(&'static str, Code, String)>;

struct Recorder(Responses);

impl Recorder {
    fn add<T: Debug>(&mut self, request_name: &'static str, result: Result<Response<T>, Status>) {
        let (code, text) = match result {
            Ok(_) => (Code::Ok, String::new()),
            Err(status) => (status.code(), fold(status.message()).into_owned()),
        };
        self.0.push((request_name, code, text));
    }
}

fn put(key: &'static str) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), ..Default::default() }
}

fn txn(op: Op) -> pb::TxnRequest {
    let success = vec![pb::RequestOp { request: Some(op) }];
    pb::TxnRequest { success, ..Default::default() }
}

async fn send_key_requests(server: &Server, recorder: &mut Recorder) {
    let mut kv = KvClient::new(server.channel());
    let range = pb::RangeRequest { key: "a".into(), ..Default::default() };
    let delete = pb::DeleteRangeRequest { key: "a".into(), ..Default::default() };
    recorder.add("put", kv.put(put("b")).await);
    recorder.add("range", kv.range(range.clone()).await);
    let local = pb::RangeRequest { serializable: true, ..range.clone() };
    recorder.add("serializable range", kv.range(local).await);
    recorder.add("delete", kv.delete_range(delete.clone()).await);
    recorder.add("txn that puts", kv.txn(txn(Op::RequestPut(put("b")))).await);
    recorder.add("txn that deletes", kv.txn(txn(Op::RequestDeleteRange(delete))).await);
    recorder.add("txn that reads", kv.txn(txn(Op::RequestRange(range))).await);
    let compaction = pb::CompactionRequest { revision: 2, physical: false };
    recorder.add("compaction", kv.compact(compaction).await);
    let future = pb::CompactionRequest { revision: 99, physical: false };
    recorder.add("compaction of a future revision", kv.compact(future).await);
}

async fn send_lease_requests(server: &Server, recorder: &mut Recorder) {
    let mut leases = LeaseClient::new(server.channel());
    recorder.add("grant", leases.lease_grant(pb::LeaseGrantRequest { ttl: 500, id: 8 }).await);
    let renewal = futures_util::stream::iter([pb::LeaseKeepAliveRequest { id: 7 }]);
    let mut renewed =
        leases.lease_keep_alive(renewal).await.expect("the stream starts").into_inner();
    recorder.add(
        "renewal",
        renewed.next().await.expect("the renewal has a response").map(Response::new),
    );
    let times = pb::LeaseTimeToLiveRequest { id: 7, keys: true };
    recorder.add("time to live", leases.lease_time_to_live(times).await);
    recorder.add("leases", leases.lease_leases(pb::LeaseLeasesRequest {}).await);
    recorder.add("revocation", leases.lease_revoke(pb::LeaseRevokeRequest { id: 7 }).await);
    let mut locks = v3lockpb::lock_client::LockClient::new(server.channel());
    let lock = v3lockpb::LockRequest { name: "l".into(), lease: 7 };
    recorder.add("lock", locks.lock(lock).await);
}

async fn responses(server: &Server) -> Responses {
    let mut recorder = Recorder(Vec::new());
    KvClient::new(server.channel()).put(put("a")).await.expect("a put without an alarm succeeds");
    let mut operator = MaintenanceClient::new(server.channel());
    for kind in [pb::AlarmType::Corrupt, pb::AlarmType::Nospace] {
        let grant = pb::LeaseGrantRequest { ttl: 500, id: 7 };
        // This fails if the lease still exists.
        drop(LeaseClient::new(server.channel()).lease_grant(grant).await);
        let alarm = |action| pb::AlarmRequest { action, member_id: 0, alarm: kind as i32 };
        recorder.add("alarm on", operator.alarm(alarm(1)).await);
        send_key_requests(server, &mut recorder).await;
        send_lease_requests(server, &mut recorder).await;
        recorder.add("status", operator.status(pb::StatusRequest {}).await);
        recorder.add("hash", operator.hash(pb::HashRequest {}).await);
        recorder.add("hash of keys", operator.hash_kv(pb::HashKvRequest { revision: 0 }).await);
        recorder.add("defragment", operator.defragment(pb::DefragmentRequest {}).await);
        recorder.add("alarm off", operator.alarm(alarm(2)).await);
        recorder.add("put after the alarm", KvClient::new(server.channel()).put(put("c")).await);
    }
    recorder.0
}

#[test]
fn alarms_reject_the_same_requests_as_in_etcd() {
    let Some(etcd) = Program::current_etcd() else {
        return;
    };
    let runtime = tokio::runtime::Runtime::new().expect("the runtime starts");
    let [tested, reference] = [subject(), etcd].map(|program| {
        let server = Server::start(&program, Options::without_sync());
        runtime.block_on(responses(&server))
    });
    assert_eq!(tested, reference);
    let data_loss = tested.iter().filter(|(_, code, _)| *code == Code::DataLoss).count();
    assert!(data_loss > 0, "a corrupt cluster rejects no request: {tested:?}");
    figures::note(
        "alarms",
        format!("{} responses during alarms equal those of etcd {VERSION}", tested.len()),
    );
}
