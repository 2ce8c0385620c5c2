//! Members with default flags repair their damaged files at the start, while a client writes.

use super::mishaps::{assert_refused, id, roll_back, save_copy, stop};
use super::*;
use quorate_process::{Cluster, Program, users};
use std::fs;
use std::io::{Read as _, Write as _};
use std::path::PathBuf;

async fn cluster() -> Vec<Server> {
    let mut members = prepare(3, 3);
    for member in &mut members {
        member.add_flag("--initial-cluster-state=new");
    }
    start(&mut members);
    client(&members).put("old", "marked value").await.expect("the cluster has a quorum");
    equal_hashes(&members.iter().map(Server::channel).collect::<Vec<_>>()).await;
    members
}

fn log_file(member: &Server) -> PathBuf {
    let files = fs::read_dir(member.data_dir().join("member/wal")).expect("the member has a log");
    let paths = files.flatten().map(|file| file.path());
    paths.filter(|path| path.extension() == Some("wal".as_ref())).max().expect("it has a file")
}

/// Stops a member, and changes its log at the marked value.
fn damage_log(member: &mut Server, change: fn(&mut Vec<u8>, usize)) {
    stop(member);
    let mut bytes = fs::read(log_file(member)).expect("the log is readable");
    let at =
        bytes.windows(12).position(|bytes| bytes == b"marked value").expect("it has the value");
    change(&mut bytes, at);
    fs::write(log_file(member), bytes).expect("the log is writable");
}

fn delete_store(member: &mut Server) {
    stop(member);
    fs::remove_dir_all(member.data_dir().join("member/store")).expect("the member has a store");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_keeps_its_id_and_fetches_at_most_three_stores_a_day() {
    let mut members = cluster().await;
    let (writer, old_id) = (Writer::start(client(&members[..2])), id(&members[2]).await);
    damage_log(&mut members[2], |bytes, at| bytes[at] ^= 1);
    start(&mut members[2..]);
    // The repaired log lacks the first entries, so only the remaining peer has them.
    stop(&mut members[1]);
    for _ in 0..3 {
        delete_store(&mut members[2]);
        start(&mut members[2..]);
    }
    start(&mut members[1..2]);
    assert_eq!(id(&members[2]).await, old_id);
    assert!(writer.check(&members).await > 0);
    delete_store(&mut members[2]);
    members[2].spawn();
    wait_for_log(&members[2], "three times in a day").await;
    stop(&mut members[2]);
    members[2].assert_no_panic();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_the_end_of_its_log_gets_a_new_id_only_if_that_is_permitted_and_safe() {
    let mut members = cluster().await;
    let (writer, old_id) = (Writer::start(client(&members[..2])), id(&members[2]).await);
    damage_log(&mut members[2], Vec::truncate);
    let damaged = fs::read(log_file(&members[2])).unwrap();
    for (mode, remedy) in
        [("off", "quorateutl salvage".to_owned()), ("keep-id", format!("member remove {old_id:x}"))]
    {
        members[2].add_flag(&format!("--repair={mode}"));
        assert_refused(&mut members[2], &remedy);
    }
    stop(&mut members[1]);
    members[2].add_flag("--repair=all");
    members[2].spawn();
    wait_for_log(&members[2], "they have no quorum").await;
    assert_eq!(fs::read(log_file(&members[2])).unwrap(), damaged);
    start(&mut members[1..2]);
    wait_for_log(&members[2], "is a voter now").await;
    assert_ne!(id(&members[2]).await, old_id);
    assert!(members[2].data_dir().join("member.removed/store").exists());
    assert!(writer.check(&members).await > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_knows_no_address_is_repaired_by_the_peers_that_connect() {
    let mut members = cluster().await;
    let only_itself = initial_cluster(&members[2..]);
    damage_log(&mut members[2], |bytes, at| bytes[at] ^= 1);
    fs::remove_dir_all(members[2].data_dir().join("member/store")).unwrap();
    members[2].add_flag(&only_itself);
    // If the damaged entry is the last one, the repair is a new id.
    start(&mut members[2..]);
    equal_hashes(&members.iter().map(Server::channel).collect::<Vec<_>>()).await;
    assert_eq!(client(&members).get("old").await.unwrap().kvs[0].value, "marked value");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_on_an_old_copy_replaces_itself_but_a_removed_one_does_not() {
    let mut members = cluster().await;
    let writer = Writer::start(client(&members[..2]));
    save_copy(&mut members[2]);
    roll_back(&mut members[2]);
    members[2].spawn();
    wait_for_log(&members[2], "is a voter now").await;
    assert!(writer.check(&members).await > 0);
    roll_back(&mut members[2]);
    fs::File::create(log_file(&members[2])).unwrap().write_all(b"other bytes").unwrap();
    assert_refused(&mut members[2], "the member was removed from its cluster");
    assert!(!members[2].data_dir().join("member.removed").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_initial_check_of_kubeadm_does_not_prevent_the_repair_of_a_record() {
    let mut members = cluster().await;
    // A fetched store is sealed, so the start reads none of its records.
    damage_log(&mut members[2], |bytes, at| bytes[at] ^= 1);
    start(&mut members[2..]);
    delete_store(&mut members[2]);
    start(&mut members[2..]);
    stop(&mut members[2]);
    for file in fs::read_dir(members[2].data_dir().join("member/store")).unwrap().flatten() {
        let mut bytes = fs::read(file.path()).unwrap();
        if let Some(at) = bytes.windows(6).position(|bytes| bytes == b"marked") {
            bytes[at] ^= 1;
            fs::write(file.path(), bytes).unwrap();
        }
    }
    members[2].add_flag("--feature-gates=InitialCorruptCheck=true");
    start(&mut members[2..]);
    wait_for_log(&members[2], r#""source":"a peer""#).await;
    assert_eq!(client(&members[2..]).get("old").await.unwrap().kvs[0].value, "marked value");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_member_receives_the_store() {
    let members = cluster().await;
    let body = [&[9][..], &id(&members[1]).await.to_le_bytes()].concat();
    let mut stream = std::net::TcpStream::connect(members[0].peer_address()).unwrap();
    let head =
        "POST /quorate/image HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: 9\r\n\r\n";
    stream.write_all(&[head.as_bytes(), &body].concat()).unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 403");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn beside_etcd_a_lost_store_leads_to_a_new_id_unless_etcd_refuses() {
    let Some(etcd) = Program::current_etcd() else { return };
    let options = Options::without_sync().flag("--bcrypt-cost=4");
    let mut cluster = block_in_place(|| Cluster::start(&[etcd.clone(), etcd, subject()], &options));
    let members = &mut cluster.members;
    client(&members[2..]).put("old", "marked value").await.unwrap();
    let writer = Writer::start(client(&members[..2]));
    damage_log(&mut members[2], |bytes, at| bytes[at] ^= 1);
    start(&mut members[2..]);
    delete_store(&mut members[2]);
    members[2].spawn();
    wait_for_log(&members[2], "is a voter now").await;
    assert!(writer.check(members).await > 0);
    let commands = format!("etcdctl member remove {:x}", id(&members[2]).await);
    client(&members[2..]).put("old", "marked value").await.unwrap();
    users::enable(&members[0]).await;
    damage_log(&mut members[2], Vec::truncate);
    members[2].spawn();
    wait_for_log(&members[2], &commands).await;
    assert!(!members[2].data_dir().join("member.removed-1").exists());
}
