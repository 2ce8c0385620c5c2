//! The controllers keep their leadership while a member reaches its clients, but not its peers.

use process::{free_address, subject};
use quorate_kubernetes::{ControlPlane, Store};
use std::net::SocketAddr;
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
    let files = std::fs::read_dir(format!("/proc/{pid}/fd")).expect("the member runs").flatten();
    files
        .filter_map(|file| file.path().read_link().ok())
        .any(|link| names.iter().any(|name| link.as_os_str() == &**name))
}

/// Forwards connections to a member. Once `is_cut` is set, those that `is_affected` selects by their source fall silent.
async fn relay(
    listener: TcpListener,
    target: String,
    is_cut: watch::Receiver<bool>,
    is_affected: impl Fn(SocketAddr) -> bool,
) {
    while let Ok((mut client, source)) = listener.accept().await {
        let mut member = TcpStream::connect(&target).await.expect("the member runs");
        let (is_affected, mut is_cut) = (is_affected(source), is_cut.clone());
        tokio::spawn(async move {
            drop((client.set_nodelay(true), member.set_nodelay(true)));
            tokio::select! {
                biased;
                _ = is_cut.wait_for(|is_cut| *is_cut), if is_affected => {}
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
    let (bad, (cut, is_cut)) = (plane.store.leader().await, watch::channel(false));
    let pid = plane.store.process_ids().nth(bad).expect("all members run");
    let listed = plane.store.query(0, &["member", "list"]);
    for member in listed["members"].as_array().expect("the members are listed") {
        let (address, is_bad) = (free_address(), member["name"] == format!("m{bad}"));
        let target = member["peerURLs"][0].as_str().unwrap().replace("https://", "");
        let listener = TcpListener::bind(address).await.unwrap();
        tokio::spawn(relay(listener, target, is_cut.clone(), move |source| {
            is_bad || has_socket(pid, source)
        }));
        let (id, url) = (
            format!("{:x}", member["ID"].as_u64().unwrap()),
            format!("--peer-urls=https://{address}"),
        );
        assert!(plane.store.query(0, &["member", "update", &id, &url]).is_object());
        sleep(Duration::from_secs(6)).await;
    }

    cut.send_replace(true);
    sleep(Duration::from_secs(60)).await;
    plane.assert_running();
    let has_leader = |number| {
        plane.store.query(number, &["endpoint", "status"])[0]["Status"]["leader"].is_number()
    };
    assert_eq!(Store::MEMBERS.map(has_leader), Store::MEMBERS.map(|number| number != bad));
}
