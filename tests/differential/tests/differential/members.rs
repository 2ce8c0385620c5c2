//! Compares membership changes with the real etcd, valid and invalid ones: a cluster with one voter, a learner that is
//! never started, and all errors that are possible in this state.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use api::etcdserverpb::cluster_client::ClusterClient;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::{
    Member, MemberAddRequest, MemberListRequest, MemberPromoteRequest, MemberRemoveRequest,
    MemberUpdateRequest, PutRequest,
};
use process::{Options, Program, Server, fold, subject};
use testkit::figures;
use tonic::Status;

/// An id that no member has.
const UNKNOWN_ID: u64 = 7;

/// A server, with the log of requests and responses.
struct Recorder {
    cluster: ClusterClient<tonic::transport::Channel>,
    kv: KvClient<tonic::transport::Channel>,
    lines: Vec<String>,
}

impl Recorder {
    fn record(&mut self, request: &str, result: Result<Vec<Member>, Status>) -> Vec<Member> {
        let (text, members) = match result {
            Ok(mut members) => {
                // Ids depend on the time, and ports are random.
                members.sort_by_key(|member| (member.is_learner, member.peer_urls.clone()));
                let text = members.iter().map(|member| {
                    let urls = if member.is_learner { &member.peer_urls[..] } else { &[] };
                    format!("{:?} learner {} {urls:?}", member.name, member.is_learner)
                });
                (text.collect::<Vec<_>>().join(", "), members)
            }
            Err(status) => (format!("{:?}: {}", status.code(), fold(status.message())), Vec::new()),
        };
        self.lines.push(format!("{request}: {text}"));
        members
    }

    async fn add(&mut self, urls: &[&str], is_learner: bool) -> Vec<Member> {
        let peer_urls = urls.iter().map(|&url| url.to_owned()).collect();
        let added = self.cluster.member_add(MemberAddRequest { peer_urls, is_learner }).await;
        let result = added.map(tonic::Response::into_inner);
        if let Ok(result) = &result {
            let member = result.member.as_ref().unwrap();
            assert_eq!((member.is_learner, &*member.name), (is_learner, ""));
            assert_eq!(result.header.as_ref().unwrap().revision, 0);
        }
        self.record(&format!("add {urls:?} {is_learner}"), result.map(|result| result.members))
    }

    async fn update(&mut self, member: &str, id: u64, urls: &[&str]) {
        let peer_urls = urls.iter().map(|&url| url.to_owned()).collect();
        let updated = self.cluster.member_update(MemberUpdateRequest { id, peer_urls }).await;
        let result = updated.map(|result| result.into_inner().members);
        self.record(&format!("update {member} {urls:?}"), result);
    }

    async fn promote(&mut self, member: &str, id: u64) {
        let promoted = self.cluster.member_promote(MemberPromoteRequest { id }).await;
        let result = promoted.map(|result| result.into_inner().members);
        self.record(&format!("promote {member}"), result);
    }

    async fn remove(&mut self, member: &str, id: u64) {
        let removed = self.cluster.member_remove(MemberRemoveRequest { id }).await;
        let result = removed.map(|result| result.into_inner().members);
        self.record(&format!("remove {member}"), result);
    }

    async fn list(&mut self) -> Vec<Member> {
        let listed = self.cluster.member_list(MemberListRequest { linearizable: true }).await;
        self.record("list", listed.map(|result| result.into_inner().members))
    }

    async fn put(&mut self) {
        let put = self.kv.put(PutRequest { key: "a".into(), ..PutRequest::default() }).await;
        self.record("put", put.map(|_| Vec::new()));
    }

    async fn run_changes(mut self) -> Vec<String> {
        let contacted = self.list().await[0].clone();
        for urls in [&[][..], &[""], &["h:1"], &["http://h"], &["http://h:1/path"], &["ftp://h:1"]]
        {
            self.add(urls, true).await;
        }
        let own_urls: Vec<&str> = contacted.peer_urls.iter().map(String::as_str).collect();
        let added = self.add(&own_urls, false).await;
        assert!(added.is_empty());
        let urls = ["http://127.0.0.1:2", "http://127.0.0.1:1"];
        let members = self.add(&urls, true).await;
        let learner = members.iter().find(|member| member.is_learner).unwrap().id;
        self.put().await;
        self.add(&["http://127.0.0.1:3"], true).await;
        self.add(&["http://127.0.0.1:1"], false).await;
        self.promote("the learner", learner).await;
        self.promote("an unknown member", UNKNOWN_ID).await;
        self.promote("the voter", contacted.id).await;
        self.update("the learner", learner, &["http://127.0.0.1:9"]).await;
        self.update("the learner", learner, &own_urls).await;
        self.update("an unknown member", UNKNOWN_ID, &["http://127.0.0.1:9"]).await;
        self.list().await;
        self.remove("an unknown member", UNKNOWN_ID).await;
        self.remove("the learner", learner).await;
        self.remove("the learner", learner).await;
        self.update("the removed learner", learner, &["http://127.0.0.1:9"]).await;
        self.promote("the removed learner", learner).await;
        self.remove("the voter", contacted.id).await;
        self.put().await;
        self.list().await;
        let port = contacted.peer_urls[0].rsplit_once(':').unwrap().1.to_owned();
        self.lines.iter().map(|line| line.replace(&port, "PORT")).collect()
    }
}

async fn run_changes(server: &Server) -> Vec<String> {
    let (cluster, kv) = (ClusterClient::new(server.channel()), KvClient::new(server.channel()));
    Recorder { cluster, kv, lines: Vec::new() }.run_changes().await
}

#[test]
fn membership_changes_have_equal_responses() {
    let Some(reference) = Program::current_etcd() else { return };
    let servers =
        [reference, subject()].map(|program| Server::start(&program, Options::without_sync()));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let [expected, actual] = runtime
        .block_on(async { [run_changes(&servers[0]).await, run_changes(&servers[1]).await] });
    for (expected, actual) in expected.iter().zip(&actual) {
        assert_eq!(expected, actual);
    }
    let errors = expected.iter().filter(|line| line.contains("etcdserver: ")).count();
    figures::note("members", format!("{} equal responses, {errors} of them errors", actual.len()));
}
