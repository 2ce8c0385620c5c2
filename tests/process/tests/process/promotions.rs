//! With authentication, the peer port accepts only promotions that root or a member has requested.

use crate::http::client::send_request;
use crate::rejoin::wait_for_log;
use crate::tls::Files;
use api::etcdserverpb::cluster_client::ClusterClient;
use api::etcdserverpb::{MemberAddRequest, MemberPromoteRequest};
use quorate_process::users::{add_user, enable, log_in, with_token};
use quorate_process::{Cluster, Options, Program, Server, free_address, subject, wait_for_status};

fn options() -> Options {
    Options::without_sync().with_rare_elections().flag("--bcrypt-cost=4")
}

/// Adds a learner without starting it. Returns it with its id.
async fn add_learner(leader: &Server, token: &str) -> (Server, u64) {
    let mut learner =
        Server::prepare(&subject(), Options { name: "learner".to_owned(), ..options() });
    learner.join(&format!("{}={}", leader.name(), leader.peer_url()));
    let add = MemberAddRequest { peer_urls: vec![learner.peer_url()], is_learner: true };
    let added = ClusterClient::new(leader.channel()).member_add(with_token(token, add)).await;
    (learner, added.expect("the URL is new").into_inner().member.expect("the new member").id)
}

/// Sends a promotion to a peer port, and checks the status of the response.
fn assert_status(member: &Server, id: u64, headers: &[&str], expected: &str) {
    let response =
        send_request(member.peer_address(), "POST", &format!("/members/promote/{id}"), headers);
    assert!(response.status.contains(expected), "{headers:?}: {}", response.status);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_peer_port_requires_the_token_of_root() {
    let leader = Server::start(&subject(), options());
    let root = enable(&leader).await;
    add_user(&leader, &root, "guest", "word").await;
    let guest = log_in(&leader, "guest", "word").await.expect("the password is correct");
    let (mut learner, id) = add_learner(&leader, &root).await;
    learner.restart();
    let (guest, sender) = (format!("Authorization: {guest}"), format!("X-Server-From: {id:x}"));
    for member in [&leader, &learner] {
        assert_status(member, id, &[], "500");
        for header in ["Authorization: unknown.1", &guest, &sender] {
            assert_status(member, id, &[header], "500");
        }
    }
    // The promotion of a voter would fail, so the earlier requests had no effect.
    assert_status(&leader, id, &[&format!("Authorization: {root}")], "200");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_promotes_itself_without_a_token() {
    let leader = Server::start(&subject(), options());
    // The leader does not admit this learner itself, so it needs the learner's confirmation.
    let (mut learner, id) = add_learner(&leader, &enable(&leader).await).await;
    learner.add_flag("--initial-cluster-state=auto");
    learner.restart();
    wait_for_log(&learner, "is a voter now").await;
    // The confirmation ends with the request.
    assert_status(&leader, id, &[&format!("X-Server-From: {id:x}")], "500");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_admitted_learner_needs_no_confirmation() {
    let leader = Server::start(&subject(), options());
    let list = format!("--initial-cluster={}={}", leader.name(), leader.peer_url());
    let options = Options { name: "learner".to_owned(), ..options() };
    let learner =
        Server::start(&subject(), options.flag(&list).flag("--initial-cluster-state=auto"));
    wait_for_log(&learner, "is a voter now").await;
    let id = wait_for_status(&learner).await.header.expect("the status has a header").member_id;
    enable(&leader).await;
    // The request is permitted, and fails only because the member is a voter already.
    assert_status(&leader, id, &[], "412");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_certificate_replaces_the_token_that_older_etcd_omits() {
    let Some(etcd) = Program::etcd("3.5.1") else { return };
    let (files, mut options) = (Files::new(), Options { peer_scheme: "https", ..options() });
    options.flags.extend(files.peer_flags());
    let cluster = Cluster::start(&[subject(), etcd], &options);
    cluster.transfer_leadership(0).await;
    let follower = &cluster.members[1];
    let mut members = ClusterClient::new(follower.channel());
    let add = MemberAddRequest {
        peer_urls: vec![format!("https://{}", free_address())],
        is_learner: true,
    };
    let added = ClusterClient::new(cluster.members[0].channel()).member_add(add).await;
    let id = added.expect("the URL is new").into_inner().member.expect("the new member").id;
    let root = enable(follower).await;
    let promoted = members.member_promote(with_token(&root, MemberPromoteRequest { id })).await;
    // Only the leader knows the learner's progress, and it checks the permission first.
    let error = promoted.expect_err("the learner has not started");
    assert_eq!(error.message(), api::Error::LearnerNotReady.text());
}
