//! The steps of `docs/production.md`. Each host is an address of the loopback network, with the usual ports.

mod access;
mod deploy;
mod hosts;
mod sequences;
mod slips;
mod worst_day;
mod year;

use client::{Config, Tls};
use quorate_process::{Program, TIMEOUT, free_address, subject};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::task::block_in_place;

struct Site {
    folder: TempDir,
    /// The first three parts of the hosts' addresses.
    network: String,
    members: Vec<Child>,
    /// Further variables for all programs.
    variables: Vec<(&'static str, PathBuf)>,
}

impl Drop for Site {
    fn drop(&mut self) {
        self.members.iter_mut().for_each(|member| drop((member.kill(), member.wait())));
    }
}

impl Site {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("the directory can be created");
        for name in ["quorate", "quoratectl", "quorateutl"] {
            std::os::unix::fs::symlink(subject().path, folder.path().join(name))
                .expect("the link can be created");
        }
        // Concurrent tests need different addresses, because the ports are fixed. No other test has this number.
        let [high, low] = free_address().port().to_be_bytes();
        let network = format!("127.{high}.{low}");
        Self { folder, network, members: Vec::new(), variables: Vec::new() }
    }

    fn shell(&self, script: &str) -> Command {
        let mut shell = Command::new("bash");
        shell
            .args(["-ec", &format!("[ ! -e cluster/admin/env ] || . cluster/admin/env; {script}")])
            .current_dir(&self.folder);
        shell
            .env("PATH", format!("{}:{PROGRAMS}:/usr/bin:/bin", self.folder.path().display()))
            .env("NET", &self.network);
        shell.envs(["ETCDCTL_COMMAND_TIMEOUT", "ETCDCTL_DIAL_TIMEOUT"].map(|name| (name, "20s")));
        shell.envs(self.variables.clone());
        shell
    }

    fn attempt(&self, script: &str) -> Result<String, String> {
        let ended = block_in_place(|| self.shell(script).output()).expect("the shell starts");
        let output = String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned();
        if ended.status.success() { Ok(output) } else { Err(output) }
    }

    fn run(&self, script: &str) -> String {
        self.attempt(script).unwrap_or_else(|output| panic!("{script}: {output}"))
    }

    fn wait_for(&self, script: &str, text: &str) {
        self.wait_within(TIMEOUT, script, text);
    }

    fn wait_within(&self, limit: Duration, script: &str, text: &str) {
        let started = Instant::now();
        loop {
            let (Ok(output) | Err(output)) = self.attempt(&format!("sleep 0.2; {script}"));
            if output.contains(text) {
                return;
            }
            assert!(
                started.elapsed() < limit,
                "expected {text:?} from {script}: {output}{:?}",
                self.attempt("tail -n 5 */log")
            );
        }
    }

    fn prepare(&self, hosts: [u8; 3]) {
        let hosts = hosts.map(|host| format!("m{host}=$NET.{host}")).join(" ");
        self.run(&format!("quorateutl prepare cluster {hosts} --config-dir . --data-dir ."));
    }

    fn start(&mut self, name: &str, command: &str) {
        self.run(&format!("cp -r cluster/{name} ."));
        self.members.push(
            self.shell(&format!("cd {name}; exec {command} 2>log"))
                .spawn()
                .expect("the shell starts"),
        );
    }

    fn start_cluster() -> Self {
        let mut site = Self::new();
        site.prepare([1, 2, 3]);
        ["m1", "m2", "m3"].into_iter().for_each(|name| site.start(name, QUORATE));
        site.wait_for(DOCTOR, "is well. 3 of 3");
        site
    }
}

const QUORATE: &str = "quorate --config-file quorate.yml";

/// The substitutes for `ssh`, `sudo` and the programs of systemd. All hosts share the network of this machine.
const PROGRAMS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/process/production/programs");

/// The other tests make the machine slow.
const DOCTOR: &str =
    "quoratectl doctor --threshold elections=99,sync-seconds=9,round-trip-seconds=9";

#[tokio::test(flavor = "multi_thread")]
async fn a_prepared_cluster_admits_only_its_own_and_replaces_a_host() {
    let mut site = Site::start_cluster();
    assert_eq!(site.run("find cluster -perm /077"), "");
    assert!(site.run("quorateutl prepare cluster").contains("No host has changed"));
    site.run(
        "quorateutl cluster-key client cluster/admin/cluster.pem app --out app --days 3
         quoratectl user add app --no-password; quoratectl role add app
         quoratectl role grant-permission app readwrite /app/ --prefix; quoratectl user grant-role app app",
    );
    let as_app = "ETCDCTL_CERT=app/app.crt ETCDCTL_KEY=app/app.key quoratectl";
    site.run(&format!("{as_app} put /app/a 1"));
    assert!(
        site.attempt(&format!("{as_app} put /other 1")).unwrap_err().contains("permission denied")
    );
    site.wait_for(
        &format!("{as_app} watch /app/ >/dev/null 2>&1 & trap 'kill $!' EXIT; {DOCTOR}"),
        "\"app\" expires in 3 days",
    );

    site.run(
        "quorateutl cluster-key member cluster/admin/cluster.pem $NET.1 --out own
         quorateutl cluster-key new other.pem; quorateutl cluster-key member other.pem $NET.1 --out other",
    );
    let reaches = |port, name| {
        site.attempt(&format!(
            "curl -sfk --cert {name}.crt --key {name}.key https://$NET.1:{port}/version"
        ))
        .is_ok()
    };
    let names = [
        "cluster/admin/root",
        "own/member",
        "own/peer-member",
        "other/member",
        "other/peer-member",
    ];
    assert_eq!(names.map(|name| reaches(2380, name)), [false, false, true, false, false]);
    assert_eq!(names.map(|name| reaches(2379, name)), [true, true, false, false, false]);
    assert!(
        site.attempt(
            "ETCDCTL_CERT=own/member.crt ETCDCTL_KEY=own/member.key quoratectl get /app/a"
        )
        .is_err()
    );
    let secrets = format!(
        "{DOCTOR} --bundle - | tar -xzO | cat - */log | grep -cF -e \"$(sed -n '/PRIVATE/{{n;p;q}}' m1/cluster.pem)\" -f m1/root-password || true"
    );
    assert_eq!(site.run(&secrets), "0\n");

    site.members[2].kill().unwrap();
    site.wait_for(
        "quoratectl member remove $(quoratectl member list | grep m3 | cut -d , -f 1)",
        "removed",
    );
    site.prepare([1, 2, 4]);
    site.start("m4", QUORATE);
    site.wait_for(DOCTOR, "is well. 3 of 3");
    site.members[0].kill().unwrap();
    site.members[0].wait().unwrap();
    site.run("rm -r m1");
    site.start("m1", QUORATE);
    site.wait_for("ETCDCTL_ENDPOINTS=https://$NET.1:2379 quoratectl get /app/a", "/app/a\n1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_of_the_key_fails_no_call_on_a_new_connection() {
    let (site, is_done) = (Site::start_cluster(), AtomicBool::new(false));
    let (current, network) = (site.folder.path().join("current"), site.network.clone());
    // A link replaces the three files of the client at once.
    let renew_client = |step| {
        site.run(&format!(
            "quorateutl cluster-key client cluster/admin/cluster.pem root --out cluster/admin --replace; cp -r cluster/admin {step}; ln -s {step} new; mv -T new current"
        ))
    };
    renew_client("first");
    let put = async |folder: &Path, host| {
        let tls = Tls::default()
            .ca_file(folder.join("ca.crt"))
            .certificate(folder.join("root.crt"), folder.join("root.key"));
        Config::new([format!("https://{network}.{host}:2379")])
            .tls(tls)
            .timeout(Duration::from_secs(20))
            .connect()?
            .put("key", "")
            .await
    };
    let runtime = tokio::runtime::Handle::current();
    std::thread::scope(|scope| {
        let started = Instant::now();
        let (is_done, current) = (&is_done, &current);
        let load = scope.spawn(move || {
            let hosts = (1..=3).cycle().enumerate().take_while(|&(sent, _)| {
                (sent <= 10 || !is_done.load(Relaxed)) && started.elapsed() < TIMEOUT * 3
            });
            hosts
                .map(|(_, host)| runtime.block_on(put(&current.canonicalize().unwrap(), host)))
                .collect::<Result<Vec<_>, _>>()
        });
        for (step, finding) in
            [("add", "in progress"), ("switch", "in progress"), ("finish", "is well")]
        {
            site.run(&format!("quorateutl cluster-key {step} cluster/admin/cluster.pem; cp cluster/admin/cluster.pem m1"));
            site.wait_for(DOCTOR, "different cluster keys");
            site.run("for host in m2 m3; do cp cluster/admin/cluster.pem $host; done");
            site.wait_for(
                &format!("{DOCTOR} >report; grep -q 'different cluster' report || cat report"),
                finding,
            );
            renew_client(step);
        }
        is_done.store(true, Relaxed);
        assert!(load.join().unwrap().unwrap().len() > 10);
    });
    assert!(
        site.attempt(
            "curl -sfk --cert first/root.crt --key first/root.key https://$NET.1:2379/version"
        )
        .is_err()
    );
    site.run(": >m2/cluster.pem");
    site.wait_for(DOCTOR, "m2 cannot read its cluster key");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_of_etcd_takes_part_with_ordinary_files() {
    let (Some(etcd), mut site) = (Program::current_etcd(), Site::new()) else { return };
    site.prepare([1, 2, 3]);
    // Connections between loopback addresses come from 127.0.0.1, which each member's certificate has.
    let files =
        site.run("quorateutl cluster-key member cluster/admin/cluster.pem $NET.3 --out $PWD/files");
    let flags = "--name m3 --listen-client-urls https://$NET.3:2379 --advertise-client-urls https://$NET.3:2379 \
        --listen-peer-urls https://$NET.3:2380 --initial-advertise-peer-urls https://$NET.3:2380 \
        $(sed -nE 's/^(initial-cluster(-token)?): \"(.*)\"/--\\1=\\3/p' quorate.yml)";
    site.start("m3", &format!("{} {flags} {}", etcd.path.display(), files.trim()));
    ["m1", "m2"].into_iter().for_each(|name| site.start(name, QUORATE));
    site.wait_for(DOCTOR, "partly examined, and has no known problem. 3 of 3");
    site.wait_for(DOCTOR, "found equal to Quorate's up to revision");
    site.run("ETCDCTL_ENDPOINTS=https://$NET.3:2379 quoratectl put key 1");
}
