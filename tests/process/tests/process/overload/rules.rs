//! The rules of `quoratectl limit`.

use super::*;
use client::{Config, Error, EtcdError};
use quorate_process::Program;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// Runs `quoratectl`, and returns all its output.
fn run(server: &Server, line: &str) -> String {
    let mut command = Command::new(subject().path);
    command
        .arg0("quoratectl")
        .arg(format!("--endpoints={}", server.client_address()))
        .args(line.split(' '));
    let output = block_in_place(|| command.output()).expect("the program exists");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

fn is_refused<T>(result: &client::Result<T>, expected: EtcdError) -> bool {
    matches!(result, Err(Error::Refused(error)) if *error == expected)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_prefix_stops_only_its_own_writes_and_members_of_etcd_keep_equal_hashes() {
    let Some(etcd) = Program::current_etcd() else { return };
    let options =
        Options::without_sync().with_rare_elections().flag("--quota-backend-bytes=50000000");
    let mut members = Cluster::prepare(&[subject(), subject(), etcd], &options);
    // With such large values, etcd's file is up to 11 MB larger than ours, which is more than the last fifth of the quota.
    members[2].add_flag("--quota-backend-bytes=100000000");
    let mut cluster = block_in_place(|| Cluster::start_prepared(members));
    cluster.transfer_leadership(0).await;
    let set = run(&cluster.members[2], "limit set prefix /noise/ --bytes 4MB");
    assert!(set.contains("bytes=4MB") && set.contains("this member ignores limits"), "{set}");
    cluster.members[1].kill();
    block_in_place(|| cluster.members[1].restart());
    let (quiet, mut rejections) = (client(&cluster.members[..1]), Greedy::default());
    for noisy in cluster.members[..2].chunks(1).cycle().take(8).map(client) {
        rejections.add(move || {
            let noisy = noisy.clone();
            async move {
                // Above 80 % of the quota, the history of this key counts.
                is_refused(&noisy.put("/noise/a", vec![0; 256 << 10]).await, EtcdError::NoSpace)
            }
        });
    }
    eventually("more than the quota is rejected", async || {
        quiet.put("/quiet", "1").await.unwrap();
        rejections.successes() > 400
    })
    .await;
    drop(rejections);
    assert_eq!(quiet.alarms().await.unwrap().alarms, []);
    assert!(
        run(&cluster.members[1], "top --once --interval 0")
            .contains("rejected (bytes of prefix /noise/)")
    );
    let hidden = quiet.txn().or_else(Put::new("/noise/b", vec![0; 1 << 20])).await;
    assert!(is_refused(&hidden, EtcdError::NoSpace));
    cluster.equal_hashes().await;
    quiet.compact(quiet.delete("/noise/a").await.unwrap().header.unwrap().revision).await.unwrap();
    eventually("the prefix has room", async || {
        quiet.put("/noise/a", vec![0; 1 << 20]).await.is_ok()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_client_keeps_its_lease_and_an_operator_cannot_lock_themselves_out() {
    let server = Server::start(&subject(), Options::without_sync());
    let client = client(from_ref(&server));
    let lease = client.grant(600).await.unwrap().id;
    run(&server, "limit set address 127.0.0.1 --request-rate 0 --report-only");
    client.put("a", "1").await.unwrap();
    assert_eq!(client.admin().limit_effects().await.unwrap().rows[0].reported, 1);
    assert!(run(&server, "limit set address 127.0.0.1 --request-rate 0").contains("this replaces"));
    assert!(is_refused(&client.get("a").await, EtcdError::TooManyRequests));
    assert!(is_refused(
        &client.get("__quorate/limits/").until("z").await,
        EtcdError::TooManyRequests
    ));
    assert_eq!(client.keep_alive_once(lease).await.unwrap().ttl, 600);
    assert!(run(&server, "endpoint health").contains("is healthy"));
    assert_eq!(run(&server, "limit list"), "address  127.0.0.1  request-rate=0\n");
    run(&server, "limit remove address 127.0.0.1");
    client.put("a", "2").await.unwrap();
    run(&server, "limit set prefix a --keys 1 --write-rate 1kB");
    assert!(is_refused(&client.put("ab", "").await, EtcdError::NoSpace));
    client.put("a", vec![0; 100_000]).await.unwrap();
    assert!(is_refused(&client.put("a", "").await, EtcdError::TooManyRequests));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_stays_within_its_counts_and_cannot_change_its_rule() {
    let server = Server::start(&subject(), Options::without_sync().flag("--bcrypt-cost=4"));
    let root = users::enable(&server).await;
    users::add_user(&server, &root, "ann", "secret").await;
    users::permit(&server, &root, "ann").await;
    run(&server, "--user=root:secret role grant-permission ann readwrite / --from-key");
    assert!(
        run(&server, "--user=root:secret limit set user anne --leases 1")
            .contains("nobody can log in")
    );
    run(&server, "--user=root:secret limit set user ann --leases 1 --watches 1 --connections 1");
    let connect = || {
        Config::new([format!("http://{}", server.client_address())])
            .user("ann", "secret")
            .connect()
            .unwrap()
    };
    let ann = connect();
    ann.put("_a", "").await.unwrap();
    assert!(is_refused(&connect().get("_a").await, EtcdError::TooManyRequests));
    assert!(is_refused(&ann.delete("_").prefix().await, EtcdError::PermissionDenied));
    assert!(
        run(&server, "--user=ann:secret limit set user ann --leases 9")
            .contains("permission denied")
    );
    let lease = ann.grant(600).await.unwrap().id;
    assert!(is_refused(&ann.grant(600).await, EtcdError::TooManyRequests));
    ann.revoke(lease).await.unwrap();
    ann.grant(600).await.unwrap();
    let watcher = ann.watch("/a").await.unwrap();
    assert!(ann.watch("/b").await.unwrap_err().to_string().contains("too many requests"));
    drop(watcher);
    eventually("the next watcher", async || ann.watch("/b").await.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rule_holds_in_a_full_store_through_restarts_and_is_written_later() {
    let options = Options::without_sync().flag("--quota-backend-bytes=3MB");
    let mut cluster = block_in_place(|| Cluster::start(&vec![subject(); 3], &options));
    let all = client(&cluster.members);
    for number in 0.. {
        if is_refused(
            &all.put(format!("/full/{number}"), vec![0; 200_000]).await,
            EtcdError::NoSpace,
        ) {
            break;
        }
    }
    for name in ["127.0.0.0/8", "10.0.0.7:51234"] {
        let output =
            run(&cluster.members[0], &format!("limit set address {name} --request-rate 0"));
        assert!(output.contains("in memory"), "{output}");
    }
    assert!(run(&cluster.members[1], "limit remove address 10.0.0.7").contains("request-rate=0"));
    for member in &mut cluster.members {
        member.kill();
        member.add_flag("--quota-backend-bytes=30MB");
        block_in_place(|| member.restart());
        let own = client(from_ref(member));
        eventually("the member has the rule", async || {
            is_refused(&own.get("a").await, EtcdError::TooManyRequests)
        })
        .await;
    }
    eventually("the rule is written", async || {
        run(&cluster.members[0], "alarm disarm");
        run(&cluster.members[2], "limit list") == "address  127.0.0.0/8  request-rate=0\n"
    })
    .await;
    assert_eq!(all.get("__quorate/limits/").prefix().await.unwrap().count, 1);
    cluster.members.iter().for_each(|member| drop(run(member, "limit remove address 127.0.0.0/8")));
    eventually("the rule has ended", async || all.put("a", "").await.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_team_sees_the_use_of_its_own_limits() {
    let server = Server::start(&subject(), Options::without_sync().flag("--bcrypt-cost=4"));
    assert!(run(&server, "limit set prefix /teams/* --keys 1").contains("no wildcard"));
    for line in [
        "limit set prefix / --keys 2",
        "limit set prefix /a/ --keys 4",
        "limit set user ann --leases 2",
        "limit set user bob --leases 2",
        "put /a/1 x",
        "user add ann:pw",
        "role add a",
        "role grant-permission a readwrite /a/ --prefix",
        "user grant-role ann a",
    ] {
        run(&server, line);
    }
    users::enable(&server).await;
    run(&server, "--user=ann:pw lease grant 600");
    assert_eq!(
        run(&server, "--user=ann:pw limit list"),
        "prefix  /    keys=2    keys 50 %\nprefix  /a/  keys=4    keys 25 %\nuser    ann  leases=2  leases 50 %\n"
    );
    assert!(run(&server, "--user=ann:pw limit remove user ann").contains("permission denied"));
    run(
        &server,
        &format!("--user=root:{} limit set user ann --request-rate 0", users::ROOT_PASSWORD),
    );
    assert!(run(&server, "--user=ann:pw doctor").contains("rejects all requests"));
}
