//! `quoratectl move`, and the copies of `make-mirror` and `Cache`.

use crate::rejoin::client;
use api::etcdserverpb::LeaseGrantRequest;
use client::{Cache, Client, Error, Watcher};
use quorate_process::relay::{Relay, Unchanged, forward};
use quorate_process::{Cluster, Options, Program, Run, Server, subject, users};
use std::collections::BTreeMap;
use std::slice::from_ref;
use testkit::eventually;
use tokio::task::block_in_place;

pub(crate) fn spawn(server: &Server, line: &str) -> Run {
    let link = server.folder().join("quoratectl");
    if !link.exists() {
        let program = std::fs::canonicalize(subject().path).expect("the program exists");
        std::os::unix::fs::symlink(program, &link).expect("the folder is writable");
    }
    let words = line.split_whitespace().map(|word| word.trim_matches('\'').to_owned());
    let args = Vec::from_iter(
        [format!("--endpoints={}", server.client_address())].into_iter().chain(words),
    );
    Run::start_by_name(&link, server.folder(), &args, &[])
}

/// Returns whether `quoratectl` succeeds, and all its output.
pub(crate) fn ctl(server: &Server, line: &str) -> (bool, String) {
    let mut run = spawn(server, line);
    (block_in_place(|| run.wait()).success(), run.output.join("\n"))
}

#[track_caller]
pub(crate) fn assert_succeeds(server: &Server, line: &str, text: &str) -> String {
    let (is_success, output) = ctl(server, line);
    assert!(is_success && output.contains(text), "{line}: {output}");
    output
}

#[track_caller]
pub(crate) fn assert_fails(server: &Server, line: &str, text: &str) -> String {
    let (is_success, output) = ctl(server, line);
    assert!(!is_success && output.contains(text), "{line}: {output}");
    output
}

/// Returns the revision of the put.
pub(crate) async fn put(client: &Client, key: &str) -> i64 {
    client.put(key, "value").await.expect("the put succeeds").header.unwrap_or_default().revision
}

pub(crate) async fn next_keys(watcher: &mut Watcher) -> Vec<String> {
    let events = watcher.next().await.expect("the watch continues").events;
    let keys = events.into_iter().filter_map(|event| event.kv).map(|kv| kv.key);
    keys.map(|key| String::from_utf8_lossy(&key).into_owned()).collect()
}

fn start(program: &Program) -> (Server, Client) {
    let server =
        block_in_place(|| Server::start(program, Options::without_sync().flag("--bcrypt-cost=4")));
    let kv = client(from_ref(&server));
    (server, kv)
}

/// Returns the values and leases of the keys that move.
async fn contents(client: &Client) -> BTreeMap<Vec<u8>, (Vec<u8>, i64)> {
    let kvs = client.get("/a/").prefix().await.expect("the read succeeds").kvs;
    kvs.into_iter().map(|kv| (kv.key.into(), (kv.value.into(), kv.lease))).collect()
}

fn move_to(destination: &Server, flags: &str) -> String {
    format!("move /a/ --dest-endpoints={} {flags}", destination.client_address())
}

/// Starts a move, and waits until it follows.
fn follow(source: &Server, destination: &Server) -> Run {
    let mut run = spawn(source, &move_to(destination, ""));
    assert!(block_in_place(|| run.wait_for("copied and compared")).is_some(), "{:?}", run.output);
    run
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_under_load_loses_no_acknowledged_write() {
    let sources = block_in_place(|| Cluster::start(&vec![subject(); 3], &Options::without_sync()));
    let (source, from) = (&sources.members[0], client(&sources.members));
    let (destination, to) = start(&subject());
    let lease = from.grant(3600).await.unwrap().id;
    for number in 0..300 {
        from.put(format!("/a/old/{number}"), vec![1; number * 50])
            .lease(lease * (number as i64 % 2))
            .await
            .unwrap();
    }
    let remembered = put(&from, "/b/stays").await;
    let mut neighbour = to.watch("/b/").prefix().await.unwrap();
    let writers =
        Vec::from_iter(sources.members.chunks(1).map(client).enumerate().map(|(writer, from)| {
            tokio::spawn(async move {
                for number in 0_u64.. {
                    let written = match number % 3 {
                        2 => from.delete(format!("/a/new/{writer}/{}", number - 2)).await.map(drop),
                        _ => from.put(format!("/a/new/{writer}/{number}"), "").await.map(drop),
                    };
                    if let Err(error) = written {
                        return error.to_string();
                    }
                }
                unreachable!("the freeze ends the loop")
            })
        }));
    drop(follow(source, &destination));
    let mut follower = follow(source, &destination);
    assert_succeeds(source, &move_to(&destination, "--finish"), "Moved");
    assert!(block_in_place(|| follower.wait()).success(), "{:?}", follower.output);
    for writer in writers {
        let error = writer.await.unwrap();
        assert!(error.contains("is frozen: it moves to"), "{error}");
    }
    assert_eq!(contents(&to).await, contents(&from).await);
    assert_eq!(to.time_to_live(lease, false).await.unwrap().granted_ttl, 3600);
    assert!(from.delete("/").prefix().await.is_err());
    put(&from, "/b/still-writable").await;

    let mut resumed = to.watch("/a/").prefix().revision(remembered + 1).await.unwrap();
    assert!(matches!(resumed.next().await, Err(Error::Compacted(_))));
    put(&to, "/b/own").await;
    assert_eq!(next_keys(&mut neighbour).await, ["/b/own"]);

    to.delete("/a/").prefix().await.unwrap();
    for flags in ["", "--finish"] {
        assert_succeeds(source, &move_to(&destination, flags), "is finished");
    }
    assert_eq!(contents(&to).await.len(), 0, "a finished move writes nothing");
    assert_fails(source, &move_to(&start(&subject()).0, "--finish"), "another move has frozen");
    assert_succeeds(source, "move /a/ --unfreeze", "accepts writes again");
    put(&from, "/a/again").await;
    assert_fails(source, &move_to(&destination, "--finish"), "lacks all later writes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_overwrites_no_other_client() {
    let ((source, from), (destination, to)) = (start(&subject()), start(&subject()));
    assert_fails(&source, &move_to(&destination, ""), "the source has no key");
    put(&from, "/a/1").await;
    assert_fails(&source, &move_to(&source, ""), "names another cluster");
    put(&to, "/a/other").await;
    assert_fails(&source, &move_to(&destination, ""), "already has 1 keys");
    to.delete("/a/other").await.unwrap();

    let mut follower = follow(&source, &destination);
    to.put("/a/1", "of another client").await.unwrap();
    from.put("/a/1", "later").await.unwrap();
    assert!(!block_in_place(|| follower.wait()).success());
    assert_fails(
        &source,
        &move_to(&destination, "--finish"),
        "another client has written to the destination, such as /a/1",
    );
    assert_eq!(to.get("/a/1").await.unwrap().kvs[0].value, "of another client");
    put(&from, "/a/2").await;

    // The last comparison finds a missing key.
    to.delete("/a/1").await.unwrap();
    drop(follow(&source, &destination));
    to.delete("/a/2").await.unwrap();
    assert_succeeds(&source, &move_to(&destination, "--finish"), "copied again");
    assert_eq!(contents(&to).await, contents(&from).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_waits_for_locks_and_renewed_leases() {
    let ((source, from), (destination, to)) = (start(&subject()), start(&subject()));
    let (finish, lease) = (move_to(&destination, "--finish"), from.grant(600).await.unwrap().id);
    from.put(format!("/a/lock/{lease:x}"), "").lease(lease).await.unwrap();
    assert_fails(&source, &finish, "belongs to a lock");
    from.revoke(lease).await.unwrap();

    // Another client of the destination has a lease with the same id.
    for kv in [&from, &to] {
        kv.grant_request(LeaseGrantRequest { id: 7, ttl: 4 }).await.unwrap();
    }
    let renewals = [from.keep_alive(7), to.keep_alive(7)];
    from.put("/a/service", "").lease(7).await.unwrap();
    assert_fails(&source, &finish, "still renews the lease 7 of /a/service");
    put(&from, "/a/not-frozen").await;
    let copy = to.get("/a/service").await.unwrap().kvs[0].lease;
    assert!(![0, 7].contains(&copy));

    // Without a running command, the copy expires. The next one restores it, and keeps it.
    eventually("the copy expires", async || to.get("/a/service").await.unwrap().count == 0).await;
    let follower = follow(&source, &destination);
    let restored =
        eventually("the key returns", async || to.get("/a/service").await.unwrap().kvs.pop()).await;
    tokio::time::sleep(std::time::Duration::from_secs(6)).await;
    assert_eq!(to.get("/a/service").await.unwrap().kvs, [restored]);
    drop((renewals, follower));
    assert_succeeds(&source, &finish, "Moved");
    eventually("the key is not permanent", async || to.get("/a/service").await.unwrap().count == 0)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_from_etcd_needs_stopped_writers_and_misses_no_compacted_deletion() {
    for version in ["3.4.23", "3.5.1", "3.6.17", "3.7.5"] {
        let Some(etcd) = Program::etcd(version) else { continue };
        let ((source, from), (destination, to)) = (start(&etcd), start(&subject()));
        from.put("/a/leased", "").lease(from.grant(600).await.unwrap().id).await.unwrap();
        put(&from, "/a/deleted").await;
        drop(follow(&source, &destination));
        let deletion = from.delete("/a/deleted").await.unwrap().header.unwrap().revision;
        assert_succeeds(&source, &format!("compaction --physical {deletion}"), "compacted");
        let follower = follow(&source, &destination);
        eventually(version, async || contents(&to).await == contents(&from).await).await;
        drop(follower);

        assert_fails(&source, &move_to(&destination, "--finish"), "add --writers-stopped");
        let (finish, writer) = (move_to(&destination, "--finish --writers-stopped"), from.clone());
        let writer = tokio::spawn(async move { while writer.put("/a/busy", "").await.is_ok() {} });
        assert_fails(&source, &finish, "a client has just written /a/busy");
        writer.abort();
        assert_succeeds(&source, &finish, "Moved 2 keys");
        assert_eq!(contents(&to).await, contents(&from).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_notice_a_deletion_that_an_old_etcd_has_compacted() {
    let Some(etcd) = Program::etcd("3.5.1") else { return };
    let ((source, from), (destination, _)) = (start(&etcd), start(&subject()));
    put(&from, "/a/deleted").await;
    // The relay forwards only while the switch is on.
    let (switch, target) = (tokio::sync::watch::Sender::new(true), source.client_address());
    let state = switch.subscribe();
    let relay = Relay::start(move |connection, _| {
        let mut state = state.clone();
        async move {
            tokio::select! {
                biased;
                _ = state.wait_for(|is_on| !is_on) => {}
                () = forward(connection, target, [Unchanged, Unchanged]) => {}
            }
        }
    })
    .await;
    let relayed = Client::connect([format!("http://{}", relay.address())]).unwrap();
    let cache = Cache::new(relayed, "/a/").await.unwrap();
    cache.wait_for(put(&from, "/a/kept").await).await.unwrap();
    switch.send_replace(false);
    let deletion = from.delete("/a/deleted").await.unwrap().header.unwrap().revision;
    assert_succeeds(&source, &format!("compaction --physical {deletion}"), "compacted");
    switch.send_replace(true);
    eventually("the cache drops the key", async || cache.get("/a/deleted").is_none()).await;
    let mirror = format!("make-mirror {} --rev {deletion}", destination.client_address());
    assert_fails(&source, &mirror, "compacted");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_freeze_needs_all_members_and_each_side_has_its_user() {
    let options = Options::without_sync().flag("--bcrypt-cost=4");
    let mut sources = block_in_place(|| Cluster::start(&vec![subject(); 3], &options));
    let (destination, _) = start(&subject());
    let stopped = (sources.leader().await + 1) % 3;
    put(&client(&sources.members), "/a/1").await;
    let root = users::enable(&sources.members[0]).await;
    users::add_user(&sources.members[0], &root, "ann", "secret").await;
    users::enable(&destination).await;
    sources.members[stopped].kill();
    let source = (stopped + 1) % 3;
    let finish = format!(
        "--user root:secret move '' --finish --dest-user root:secret --dest-endpoints={}",
        destination.client_address()
    );
    assert_fails(&sources.members[source], &finish, "does not respond");
    block_in_place(|| sources.members[stopped].restart());
    let source = &sources.members[source];
    assert_succeeds(source, "--user root:secret limit set prefix /a/ --keys 9", "keys=9");
    eventually("the move finishes", async || ctl(source, &finish).0).await;
    assert_fails(source, "--user root:secret put /a/2 x", "is frozen");
    assert_fails(source, "--user root:secret undo /a/ --prefix --revision 1", "is frozen");
    assert_fails(source, &finish.replacen("root", "ann", 1), "a freeze needs root");
    assert_fails(source, "--user ann:secret put /a/2 x", "permission denied");
    assert_fails(source, "--user ann:secret move '' --unfreeze", "permission denied");
    let export = assert_succeeds(source, "--user root:secret export", "/a/1");
    assert!(!export.contains("frozen"), "{export}");
}
