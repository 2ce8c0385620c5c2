//! The controllers keep their leadership while a member reaches its clients, but not its peers.

use process::{free_address, subject};
use quorate_kubernetes::{ControlPlane, Store};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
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

/// Forwards connections to a member. Once `is_cut` is set, those that `is_affected` selects by their source fall silent.
async fn relay(
    listener: TcpListener,
    target: SocketAddr,
    is_cut: watch::Receiver<bool>,
    is_affected: impl Fn(SocketAddr) -> bool + Clone + Send + Sync + 'static,
) {
    while let Ok((mut client, source)) = listener.accept().await {
        let Ok(mut member) = TcpStream::connect(target).await else { continue };
        let (is_affected, mut is_cut) = (is_affected.clone(), is_cut.clone());
        tokio::spawn(async move {
            drop((client.set_nodelay(true), member.set_nodelay(true)));
            let falls_silent =
                async { is_cut.wait_for(|is_cut| *is_cut).await.is_ok() && is_affected(source) };
            tokio::select! {
                biased;
                true = falls_silent => {}
                _ = tokio::io::copy_bidirectional(&mut client, &mut member) => return,
            }
            std::future::pending::<()>().await;
        });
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
    for member in listed["members"].as_array().expect("the members are listed") {
        let (address, is_bad, pid) =
            (free_address(), member["name"] == format!("m{bad}"), Arc::clone(&pid));
        let target =
            member["peerURLs"][0].as_str().unwrap().replace("https://", "").parse().unwrap();
        let is_affected = move |source| is_bad || has_socket(pid.load(Relaxed), source);
        tokio::spawn(relay(
            TcpListener::bind(address).await.unwrap(),
            target,
            is_cut.clone(),
            is_affected,
        ));
        let (id, url) = (
            format!("{:x}", member["ID"].as_u64().unwrap()),
            format!("--peer-urls=https://{address}"),
        );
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
