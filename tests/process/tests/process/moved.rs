//! Members that restart with other peer URLs than the member list has.

use crate::http::client::get;
use crate::rejoin::{client, initial_cluster, prepare, start, wait_for_log};
use crate::restore::run;
use crate::tls::Files;
use quorate_process::proxy::{Fault, Proxy, RequestKind, Rule};
use quorate_process::{
    Cluster, Options, Program, Server, TIMEOUT, free_address, subject, wait_for_status,
};
use serde_json::json;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const KEPT: &str = "kept the stored peer URLs";

/// Waits until the member list of `member` has these peer URLs.
async fn wait_for_urls(member: &Server, mut expected: Vec<String>) {
    expected.sort();
    let client = client(std::slice::from_ref(member));
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let listed = client.members().await.map(|list| list.members).unwrap_or_default();
        let mut urls: Vec<_> = listed.into_iter().flat_map(|member| member.peer_urls).collect();
        urls.sort();
        if urls == expected {
            return;
        }
        assert!(Instant::now() < deadline, "{urls:?} is not {expected:?}");
        sleep(Duration::from_millis(50)).await;
    }
}

async fn wait_for_flag_urls(members: &[Server]) {
    wait_for_urls(&members[0], members.iter().map(Server::peer_url).collect()).await;
}

async fn id(member: &Server) -> u64 {
    wait_for_status(member).await.header.expect("the status has a header").member_id
}

/// Sets the flags for TLS between members. They take effect at each member's next start.
fn enable_tls(members: &mut [Server], files: &Files) {
    members.iter_mut().for_each(|member| member.set_peer_scheme("https"));
    let flags = [files.peer_flags(), vec![initial_cluster(members)]].concat();
    for member in members {
        flags.iter().for_each(|flag| member.add_flag(flag));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_moved_member_without_a_quorum_names_both_urls_and_the_remedy() {
    let mut cluster = Cluster::start(&[subject(), subject()], &Options::without_sync());
    let id = id(&cluster.members[0]).await;
    cluster.members.iter_mut().for_each(Server::kill);
    let member = &mut cluster.members[0];
    let old = member.peer_url();
    member.set_peer_address(free_address());
    member.spawn();
    let remedy = format!("member update {id:x} --peer-urls={}", member.peer_url());
    wait_for_log(member, &remedy).await;
    assert!(member.log().lines().any(|line| line.contains(&remedy) && line.contains(&old)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovered_only_member_takes_the_url_of_its_flag_once() {
    if !quorate_process::require_quorate() {
        return;
    }
    let mut member = Server::start(&subject(), Options::without_sync());
    run(&member, &format!("etcdctl --endpoints={} snapshot save backup", member.client_address()));
    let (name, old) = (member.name().to_owned(), member.peer_url());
    let identity =
        format!("--name={name} --initial-cluster={name}={old} --initial-advertise-peer-urls={old}");
    let listed_urls = async |member: &Server| {
        let list = client(std::slice::from_ref(member)).members().await;
        list.expect("the member serves").members.remove(0).peer_urls
    };

    for is_forced in [false, true] {
        member.kill();
        if is_forced {
            member.add_flag("--force-new-cluster");
        } else {
            member.delete_data();
            run(&member, &format!("etcdutl snapshot restore backup --data-dir=data {identity}"));
        }
        member.set_peer_address(free_address());
        member.restart();
        assert_eq!(listed_urls(&member).await, [member.peer_url()], "forced: {is_forced}");

        let client = client(std::slice::from_ref(&member));
        client.member_update(id(&member).await, [&old]).await.expect("the URL is unused");
        member.kill();
        member.restart();
        assert_eq!(listed_urls(&member).await, [&*old], "forced: {is_forced}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_members_change_their_address_and_then_their_scheme_at_once() {
    let (mut members, files) = (prepare(3, 3), Files::new());
    members[0].add_flag("--audit-log=audit.log");
    start(&mut members);
    wait_for_flag_urls(&members).await;
    members.iter_mut().for_each(Server::kill);
    members.iter_mut().for_each(|member| member.set_peer_address(free_address()));
    let list = initial_cluster(&members);
    members.iter_mut().for_each(|member| member.add_flag(&list));
    start(&mut members);
    wait_for_flag_urls(&members).await;
    let line = crate::audit::wait_for(&members[0], |line| line["method"] == "MemberUpdate").await;
    assert_eq!(line["request"]["peer_urls"], json!([members[0].peer_url()]));

    members.iter_mut().for_each(Server::kill);
    enable_tls(&mut members, &files);
    start(&mut members);
    wait_for_flag_urls(&members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_enable_tls_one_at_a_time() {
    let (mut members, files) = (prepare(3, 3), Files::new());
    start(&mut members);
    enable_tls(&mut members, &files);
    for member in &mut members {
        member.terminate();
        member.wait_for_exit();
        member.restart();
        wait_for_log(member, "updated the peer URLs of this member").await;
    }
    wait_for_flag_urls(&members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_moved_member_receives_a_snapshot_at_its_new_url() {
    let mut members = prepare(3, 3);
    for member in &mut members {
        member.add_flag("--snapshot-count=10");
        member.add_flag("--snapshot-catchup-entries=1");
    }
    start(&mut members);
    members[2].terminate();
    members[2].wait_for_exit();
    let client = client(&members[..2]);
    for _ in 0..300 {
        client.put("key", "value").await.expect("the others are a quorum");
    }
    members[2].set_peer_address(free_address());
    members[2].spawn();
    wait_for_log(&members[2], "applied snapshot").await;
    wait_for_flag_urls(&members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_update_to_a_working_url_is_not_undone() {
    let mut members = prepare(2, 2);
    start(&mut members);
    let proxy = Proxy::start(&members[0].peer_address().to_string()).await;
    let id = id(&members[0]).await;
    client(&members).member_update(id, [proxy.url()]).await.expect("the URL is new");
    members[0].kill();
    members[0].restart();
    wait_for_log(&members[0], KEPT).await;
    wait_for_urls(&members[0], vec![proxy.url(), members[1].peer_url()]).await;

    let reaches = || get(members[1].peer_address(), &format!("/quorate/reaches/{id:x}"));
    assert_eq!(reaches().trim(), "true");
    proxy.set_rules(&[Rule { from: None, request: None, fault: Fault::Cut }]);
    assert_eq!(reaches().trim(), "false");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_url_that_works_only_for_other_members_is_kept() {
    let Some(etcd) = Program::current_etcd() else { return };
    let programs = [subject(), etcd];
    let mut cluster = Cluster::start_with_proxies(&programs, &Options::without_sync()).await;
    let stored = cluster.members.iter().map(Server::peer_url).collect();
    // The member's own probes fail, and the streams of the other member work.
    cluster.proxy(0).set_rules(&[Rule {
        from: None,
        request: Some(RequestKind::Other),
        fault: Fault::Cut,
    }]);
    let member = &mut cluster.members[0];
    member.kill();
    member.set_advertised_peer_url(format!("http://{}", member.peer_address()));
    member.add_flag("--initial-cluster-state=auto");
    member.restart();
    wait_for_log(member, KEPT).await;
    wait_for_urls(member, stored).await;
}
