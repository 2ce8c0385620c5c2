//! Runs the scripts of the Debian package in a temporary folder that stands for the root of a host. `deb-systemd-helper` is the real
//! program; the other commands of the system only print their arguments.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

const PACKAGING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../packaging");

struct Host(TempDir);

impl Host {
    /// On a system without Debian's tools, reports the test as skipped and returns `None`.
    fn new() -> Option<Host> {
        if !Path::new("/usr/bin/deb-systemd-helper").exists() {
            testkit::installed::report_missing("deb-systemd-helper (package init-system-helpers)");
            return None;
        }
        let host = Host(tempfile::tempdir().unwrap());
        let unit = fs::read_to_string(Path::new(PACKAGING).join("quorate.service")).unwrap();
        host.write("usr/lib/systemd/system/quorate.service", &unit);
        host.write("run/systemd/system/other.service", "");
        Some(host)
    }

    /// Returns the path of a file, and creates its folder.
    fn path(&self, name: &str) -> PathBuf {
        let path = self.0.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        path
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    /// Runs a script, and returns its output.
    fn run(&self, name: &str, args: &[&str]) -> String {
        let mut script = fs::read_to_string(Path::new(PACKAGING).join(name)).unwrap();
        for folder in ["etc", "opt", "proc", "run", "snap", "usr", "var"] {
            for before in [' ', '='] {
                script = script.replace(
                    &format!("{before}/{folder}/"),
                    &format!("{before}$DPKG_ROOT/{folder}/"),
                );
            }
        }
        for program in ["install", "systemctl", "timeout", "update-alternatives", "useradd"] {
            script.insert_str(0, &format!("alias {program}='echo {program}'\n"));
        }
        let mut shell = Command::new("sh");
        shell.env("DPKG_ROOT", self.0.path()).env("DPKG_MAINTSCRIPT_PACKAGE", "quorate");
        let output = shell.args(["-c", &script, name]).args(args).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn install(&self) -> String {
        self.run("preinst", &["install"]);
        self.run("postinst", &["configure", ""])
    }

    fn is_enabled(&self) -> bool {
        self.path("etc/systemd/system/multi-user.target.wants/quorate.service").is_symlink()
    }
}

const START: &str = "restart quorate.service";

#[test]
fn the_service_starts_on_a_host_without_etcd() {
    let Some(host) = Host::new() else { return };
    // A client of etcd, with a connection to another host.
    host.write("usr/bin/etcdctl", "");
    host.write("proc/net/tcp", "0: 0100000A:8000 0200000A:094B 01 0");
    assert!(host.install().contains(START) && host.is_enabled());
    host.write("var/lib/etcd/member", "");
    host.run("preinst", &["install", "1"]);
    assert!(host.run("postinst", &["configure", "1"]).contains(START) && host.is_enabled());
}

#[test]
fn the_service_stays_off_on_a_host_with_etcd() {
    for (sign, text) in [
        ("proc/net/tcp", "0: 0100007F:094B 00000000:0000 0A 0"),
        ("proc/net/tcp6", &format!("0: {0:032}:094C {0:032}:0000 0A 0", 0)),
        ("var/lib/etcd", ""),
        ("var/lib/rancher/k3s/server/db/etcd", ""),
        ("etc/etcd.env", ""),
        ("etc/kubernetes/manifests/etcd.yaml", ""),
        ("etc/systemd/system/etcd-member.service", ""),
        ("usr/lib/systemd/system/etcd.service", ""),
        ("usr/local/bin/etcd", ""),
    ] {
        let Some(host) = Host::new() else { return };
        host.write(sign, text);
        let output = host.install();
        assert!(!output.contains(START) && !host.is_enabled(), "{sign}: {output}");
        assert!(output.contains("seems to have etcd"), "{output}");
        fs::remove_file(host.path(sign)).unwrap();
        let upgrade = host.run("postinst", &["configure", "1"]);
        assert!(!upgrade.contains(START) && !host.is_enabled(), "{sign}: {upgrade}");
    }
}

#[test]
fn the_tools_of_etcd_keep_their_names() {
    for (link, target, is_linked) in [
        ("usr/bin/etcdctl", "usr/bin/quorate", true),
        ("usr/bin/etcdctl", "srv/etcdctl", false),
        ("snap/bin/etcdctl", "usr/bin/snap", false),
        ("opt/etcd/bin/etcdctl", "srv/etcdctl", false),
    ] {
        let Some(host) = Host::new() else { return };
        host.write(target, "");
        symlink(host.path(target), host.path(link)).unwrap();
        let output = host.install();
        assert_eq!(output.contains("/usr/bin/etcdctl etcdctl"), is_linked, "{link}: {output}");
        assert!(output.contains("/usr/bin/etcdutl etcdutl"), "{output}");
    }
}
