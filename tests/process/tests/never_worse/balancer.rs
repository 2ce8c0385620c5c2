//! haproxy in front of the members' client ports.

use crate::machine::Machine;
use crate::scenario::{Balancer, Scenario};
use std::net::SocketAddr;

/// The lines that the configuration shares with the manual's.
pub const CHECK: &str = "option httpchk GET /readyz";
pub const CHECK_TIMES: &str = "inter 1s fall 2";
pub const ALL_BACKUPS: &str = "option allbackups";
pub const REDISPATCH: &str = "option redispatch 1";

/// Returns the content of haproxy's configuration file.
pub fn configuration(scenario: &Scenario, address: SocketAddr, voters: &[Machine]) -> String {
    let mut lines = vec![
        format!("global\nmaxconn 500\nnbthread 1\nlisten etcd\nbind {address}\nmode tcp"),
        "balance roundrobin\ntimeout connect 5s\ntimeout client 24h\ntimeout server 24h".to_owned(),
        // etcd 3.5.1 has no `/readyz`.
        if scenario.has_old_etcd() { CHECK.replace("readyz", "health") } else { CHECK.to_owned() },
    ];
    if scenario.balancer != Balancer::Checked {
        lines.extend([ALL_BACKUPS, REDISPATCH].map(str::to_owned));
    }
    for Machine { server, endpoint, metrics, .. } in voters {
        let name = server.name();
        if scenario.balancer != Balancer::Unchecked {
            lines.push(format!(
                "server {name} {endpoint} check port {} {CHECK_TIMES}",
                metrics.port()
            ));
        }
        if scenario.balancer != Balancer::Checked {
            lines.push(format!("server {name}-backup {endpoint} backup"));
        }
    }
    lines.join("\n") + "\n"
}
