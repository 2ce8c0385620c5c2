//! The command lines of old etcd releases, used with a server of Quorate.

use process::{Options, Program, Server, subject};
use std::process::Command;

/// Commands that call one endpoint. For them, etcdctl 3.4 sends its endpoint as the authority of the request.
const COMMANDS: [&str; 8] = [
    "endpoint status",
    "endpoint hashkv",
    "endpoint health",
    "defrag",
    "member list",
    "alarm list",
    "put key value",
    "get key",
];

#[test]
fn old_command_lines_accept_endpoints_with_and_without_a_scheme() {
    let server = Server::start(&subject(), Options::without_sync());
    let address = server.client_address().to_string();
    for version in ["3.4.23", "3.5.1"] {
        let Some(etcd) = Program::etcd(version) else { continue };
        for endpoint in [format!("http://{address}"), address.clone()] {
            for command in COMMANDS {
                let mut etcdctl = Command::new(etcd.path.with_file_name("etcdctl"));
                etcdctl.env("ETCDCTL_API", "3").args(["--endpoints", &endpoint]);
                etcdctl.args(["--dial-timeout=60s", "--command-timeout=60s"]);
                let output = etcdctl.args(command.split(' ')).output().unwrap();
                let errors = String::from_utf8_lossy(&output.stderr);
                assert!(output.status.success(), "{version}: {endpoint}: {command}: {errors}");
            }
        }
    }
}
