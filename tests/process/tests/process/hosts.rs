//! Hardened hosts, small quotas, and a copy beside its cluster.

use client::Client;
use futures_util::future::try_join_all;
use quorate_process::{Cluster, Options, Server, subject};
use std::process::Command;
use testkit::until;

fn client(server: &Server) -> Client {
    client::Config::new([server.client_address().to_string()])
        .timeout(quorate_process::TIMEOUT)
        .connect()
        .expect("the address is valid")
}

#[test]
fn a_member_works_under_the_system_calls_of_a_hardened_service() {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/hardened.py");
    let ports = [(); 2].map(|()| quorate_process::free_address().port().to_string());
    let output = Command::new("/usr/bin/python3")
        .arg(script)
        .arg(subject().path)
        .args(ports)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_leases_do_not_fill_the_quota_but_live_ones_do() {
    let server =
        Server::start(&subject(), Options::without_sync().flag("--quota-backend-bytes=60000"));
    let client = client(&server);
    for _ in 0..100 {
        try_join_all((0..40).map(async |_| client.revoke(client.grant(600).await?.id).await))
            .await
            .unwrap();
    }
    let started = std::time::Instant::now();
    while client.status().await.unwrap().db_size > 45_000 {
        assert!(started.elapsed() < quorate_process::TIMEOUT, "the space is not freed");
    }
    while try_join_all((0..40).map(|_| client.grant(600))).await.is_ok() {
        assert!(client.status().await.unwrap().db_size < 6_000_000, "the quota has no effect");
    }
    assert_eq!(client.alarms().await.unwrap().alarms.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_at_other_urls_serves_without_touching_its_cluster_or_the_backup() {
    let backup = tempfile::tempdir().unwrap();
    let options = Options::default().flag(&format!("--backup-to={}", backup.path().display()));
    let mut cluster = Cluster::start(&[subject(), subject(), subject()], &options);
    client(&cluster.members[2]).put("key", "shared").await.unwrap();
    until("a base", || {
        cluster.members.iter().any(|member| member.log().contains("uploaded a base"))
    });
    cluster.members[2].stop();
    let mut copy = Server::prepare(&subject(), options.flag("--force-new-cluster"));
    assert!(
        Command::new("cp")
            .arg("-rT")
            .args([cluster.members[2].data_dir(), copy.data_dir()])
            .status()
            .unwrap()
            .success()
    );
    client(&cluster.members[0]).get("key").await.unwrap();

    copy.add_flag(&format!(
        "--advertise-client-urls=http://localhost:{}",
        cluster.members[2].client_address().port()
    ));
    copy.spawn();
    copy.wait_for_exit();
    assert!(copy.log().contains("URLs that no member has"), "{}", copy.log());
    copy.take_flag("--advertise-client-urls");

    cluster.members[2].restart();
    for _ in 0..2 {
        copy.restart();
        assert_eq!(client(&copy).get("key").await.unwrap().kvs[0].value, "shared");
        client(&copy).put("own", "").await.unwrap();
        until("the refusal", || copy.log().contains("this cluster is a copy"));
        assert!(
            !copy.log().contains("starting peer") && !copy.log().contains("continuing the backup")
        );
        copy.kill();
    }
    assert_eq!(cluster.equal_hashes().await, 2);
    assert!(cluster.members.iter().all(|member| !member.log().contains("different history")));
}
