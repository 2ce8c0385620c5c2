//! The controllers keep their leadership while a member reaches its clients, but not its peers.

use process::relay::{Pipe, Relay, Unchanged};
use process::subject;
use quorate_kubernetes::{ControlPlane, Store};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::sleep;

/// Returns true if a process has the socket with this local address. TLS hides the sender of a request from a relay.
fn has_socket(pid: u32, address: SocketAddr) -> bool {
    let sockets = std::fs::read_to_string("/proc/net/tcp").expect("the system is Linux");
    let rows = sockets.lines().map(|line| Vec::from_iter(line.split_whitespace()));
    let rows = rows.filter(|row| row[1].ends_with(&format!(":{:04X}", address.port())));
    let names = Vec::from_iter(rows.map(|row| format!("socket:[{}]", row[9])));
    let files = std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    files
        .filter_map(|file| file.path().read_link().ok())
        .any(|link| names.iter().any(|name| link.as_os_str() == &**name))
}

/// Forwards a connection to a member. It falls silent once `is_cut` is set, if `is_affected` selects it by its source.
async fn forward(
    client: TcpStream,
    target: SocketAddr,
    mut is_cut: watch::Receiver<bool>,
    is_affected: impl Fn(SocketAddr) -> bool,
) -> std::io::Result<()> {
    let source = client.peer_addr()?;
    let mut pipes = Pipe::connect(client, target).await?;
    let falls_silent =
        async { is_cut.wait_for(|is_cut| *is_cut).await.is_ok() && is_affected(source) };
    tokio::select! {
        biased;
        true = falls_silent => std::future::pending().await,
        _ = Pipe::carry_both(&mut pipes, [Unchanged; 2]) => Ok(()),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_controller_loses_its_leadership_beside_a_member_that_is_cut_off() {
    let defaults = ["--leader-elect-renew-deadline=10s", "--leader-elect-lease-duration=15s"];
    let Some(mut plane) = ControlPlane::start_with(&subject(), &[], &[], &defaults).await else {
        return;
    };
    let (bad, pid, (cut, is_cut)) = (0, Arc::<AtomicU32>::default(), watch::channel(false));
    let listed = plane.store.query(0, &["member", "list"]);
    let mut relays = Vec::new();
    for member in listed["members"].as_array().expect("the members are listed") {
        let is_bad = member["name"] == format!("m{bad}");
        let pid = Arc::clone(&pid);
        let target =
            member["peerURLs"][0].as_str().unwrap().replace("https://", "").parse().unwrap();
        let is_affected = move |source| is_bad || has_socket(pid.load(Relaxed), source);
        let is_cut = is_cut.clone();
        let serve = move |client, _| forward(client, target, is_cut.clone(), is_affected.clone());
        let relay = Relay::start(serve).await;
        let id = format!("{:x}", member["ID"].as_u64().unwrap());
        let url = format!("--peer-urls=https://{}", relay.address());
        relays.push(relay);
        assert!(plane.store.query(0, &["member", "update", &id, &url]).is_object());
        sleep(Duration::from_secs(6)).await;
    }
    // No connection of this member may remain from the time before the relays.
    plane.store.stop(bad).await;
    plane.store.start().await;
    pid.store(plane.store.process_ids().nth(bad).expect("all members run"), Relaxed);

    cut.send_replace(true);
    sleep(Duration::from_secs(60)).await;
    plane.assert_running();
    let has_leader = |number| {
        plane.store.query(number, &["endpoint", "status"])[0]["Status"]["leader"].is_number()
    };
    assert_eq!(Store::MEMBERS.map(has_leader), Store::MEMBERS.map(|number| number != bad));
}
