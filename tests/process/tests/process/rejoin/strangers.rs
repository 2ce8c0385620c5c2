//! Joining needs as much as `member add`, unless the leader has `auto` itself.

use super::mishaps::{id, stop};
use super::*;
use crate::http::client::{HttpResponse, send};
use quorate_process::users;
use testkit::certificates::Authority;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

const REFUSAL: &str = "does not let unknown servers join";

/// Prepares `total` members, and starts the first `count` of them as a cluster without `auto`.
fn members_without_auto(total: usize, count: usize) -> Vec<Server> {
    let mut members = prepare(total, count);
    for member in &mut members[..count] {
        member.take_flag("--initial-cluster-state");
        member.add_flag("--bcrypt-cost=4");
        member.add_flag("--strict-reconfig-check=false");
    }
    start(&mut members[..count]);
    members
}

/// Like [`members_without_auto`], with authentication. Also returns a client of root for the first member.
async fn cluster_with_users(total: usize, count: usize) -> (Vec<Server>, Client) {
    let members = members_without_auto(total, count);
    users::enable(&members[0]).await;
    let config = client::Config::new([members[0].client_address().to_string()]);
    let root = config.user("root", users::ROOT_PASSWORD).connect().expect("the address is valid");
    (members, root)
}

async fn wait_for_voter(member: &Server) {
    wait_for_log(member, "is a voter now").await;
}

/// Sends a request for admission. `query` can have a ticket.
fn request_admission(to: &Server, peer_urls: &[String], query: &str) -> HttpResponse {
    let body = format!(r#"{{"id":0,"peerURLs":{peer_urls:?},"clientURLs":["http://h:1"]}}"#);
    let head = format!(
        "POST /quorate/join{query} HTTP/1.1\r\nHost: h\r\nConnection: close\r\nContent-Length"
    );
    send(to.peer_address(), format!("{head}: {}\r\n\r\n{body}", body.len()).as_bytes(), false)
}

/// Confirms each ticket, and closes other connections, like a member without data.
async fn confirm_tickets(listener: TcpListener) {
    while let Ok((mut stream, _)) = listener.accept().await {
        let mut request = [0; 4096];
        if stream.read(&mut request).await.is_ok() && request.starts_with(b"GET /quorate/ticket/") {
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ntrue").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_joins_a_cluster_with_users_only_after_root_has_added_it() {
    let (mut members, root) = cluster_with_users(2, 1).await;
    members[1].spawn();
    wait_for_log(&members[1], REFUSAL).await;
    wait_for_log(&members[0], "tried to join without being added").await;
    assert_eq!(root.members().await.unwrap().members.len(), 1);
    root.member_add([members[1].peer_url()], true).await.unwrap();
    wait_for_voter(&members[1]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_auto_admits_any_server() {
    let mut members = prepare(2, 1);
    start(&mut members[..1]);
    users::enable(&members[0]).await;
    members[1].spawn();
    wait_for_voter(&members[1]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_verified_peer_certificate_replaces_an_open_client_port() {
    let (folder, authority) = (tempfile::tempdir().unwrap(), Authority::new("ca"));
    let ca = folder.path().join("ca.crt");
    std::fs::write(&ca, authority.pem()).unwrap();
    let (cert, key) = authority.sign("member", &["127.0.0.1"]).write(folder.path(), "member");
    let files = [("cert", cert), ("key", key), ("trusted-ca", ca)];
    for verifies_peers in [false, true] {
        let mut members = prepare(2, 1);
        for member in &mut members {
            member.set_peer_scheme("https");
            for (name, path) in files.iter().filter(|_| verifies_peers) {
                member.add_flag(&format!("--peer-{name}-file={}", path.display()));
            }
            member.add_flag(&format!("--peer-auto-tls={}", !verifies_peers));
        }
        let list = initial_cluster(&members[..1]);
        members.iter_mut().for_each(|member| member.add_flag(&list));
        members[0].take_flag("--initial-cluster-state");
        let url = format!("https://{}", members[0].client_address());
        members[0].add_flag(&format!("--listen-client-urls={url}"));
        members[0].add_flag(&format!("--advertise-client-urls={url}"));
        for (name, path) in &files {
            members[0].add_flag(&format!("--{name}-file={}", path.display()));
        }
        start(&mut members[..1]);
        members[1].spawn();
        wait_for_log(&members[1], if verifies_peers { "is a voter now" } else { REFUSAL }).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_process_at_the_url_of_a_member_replaces_it() {
    let (mut members, root) = cluster_with_users(3, 3).await;
    lose_data(&mut members[2]);
    let urls = [members[2].peer_url()];
    testkit::eventually("the leader rejects a request without a ticket", async || {
        let rejects =
            |to| request_admission(to, &urls, "").body.contains("does not reach this process");
        members[..2].iter().any(rejects)
    })
    .await;
    members[2].add_flag("--initial-cluster-state=auto");
    members[2].spawn();
    wait_for_voter(&members[2]).await;

    // The replacement has left no permission that would undo the decision of an operator.
    lose_data(&mut members[2]);
    let listed = root.members().await.unwrap().members;
    root.member_remove(listed.iter().find(|member| member.name == "m2").unwrap().id).await.unwrap();
    members[2].spawn();
    wait_for_log(&members[2], REFUSAL).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replacement_continues_with_a_later_leader() {
    let mut members = members_without_auto(3, 3);
    // Of two members with the applicant's URLs, the leader examines the one with the lower id.
    let ids = [id(&members[0]).await, id(&members[1]).await, id(&members[2]).await];
    members.swap(2, (0..3).min_by_key(|index| ids[*index]).unwrap());
    lose_data(&mut members[2]);
    // The leader removes the old entry, and then rejects the addition, because the second URL is in use.
    let urls = [members[2].peer_url(), members[0].peer_url()];
    let applicant = TcpListener::bind(members[2].peer_address()).await.unwrap();
    let applicant = tokio::spawn(confirm_tickets(applicant));
    testkit::eventually("the old entry is removed", async || {
        members[..2].iter().for_each(|to| drop(request_admission(to, &urls, "?ticket=7")));
        client(&members[..2]).members().await.is_ok_and(|list| list.members.len() == 2)
    })
    .await;
    applicant.abort();
    assert!(applicant.await.is_err());
    users::enable(&members[0]).await;
    members[..2].iter_mut().for_each(stop);
    start(&mut members[..2]);
    // Another process cannot take the place.
    let is_rejected = |to| request_admission(to, &urls[..1], "").body.contains(REFUSAL);
    assert!(members[..2].iter().any(is_rejected));
    members[2].add_flag("--initial-cluster-state=auto");
    members[2].spawn();
    wait_for_voter(&members[2]).await;
}
