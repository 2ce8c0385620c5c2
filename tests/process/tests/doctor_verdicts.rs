//! Holds the verdicts of `quoratectl doctor` against reality, in clusters with random troubles. `QUORATE_SEEDS=3..4` repeats
//! one draw. The program needs fail points.

use client::{Client, Config, Tls};
use futures_util::StreamExt as _;
use futures_util::future::{join_all, select_ok};
use quorate_process::proxy::{Fault, Rule};
use quorate_process::{Cluster, MemberFault, Options, Server, subject};
use serde_json::Value;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};
use testkit::Rng;
use testkit::certificates::{Authority, params};
use tokio::task::block_in_place;
use tokio::time::sleep;

const CONCURRENT_DRAWS: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Trouble {
    Killed,
    Paused,
    Damaged,
    Disk(&'static str),
    FullStore,
    FullAuditLog,
    StoppedClients,
    Links(MemberFault),
    OneLinkCut,
    Expired(&'static str),
    OtherAuthority(&'static str),
}

const TROUBLES: [Trouble; 8] = [
    Trouble::Killed,
    Trouble::Paused,
    Trouble::Damaged,
    Trouble::Disk("sleep(600000)"),
    Trouble::Disk("sleep(150)"),
    Trouble::FullStore,
    Trouble::FullAuditLog,
    Trouble::StoppedClients,
];

/// These need proxies that can read the requests between the members.
const WITHOUT_TLS: [Trouble; 7] = [
    Trouble::Links(MemberFault::Disconnected),
    Trouble::Links(MemberFault::Blocked),
    Trouble::Links(MemberFault::InboundBlocked),
    Trouble::Links(MemberFault::OutboundBlocked),
    Trouble::Links(MemberFault::LargePacketsDropped),
    Trouble::Links(MemberFault::Delayed(Duration::from_millis(200))),
    Trouble::OneLinkCut,
];

const WITH_TLS: [Trouble; 4] = [
    Trouble::Expired("client"),
    Trouble::Expired("peer"),
    Trouble::OtherAuthority("client"),
    Trouble::OtherAuthority("peer"),
];

struct Draw {
    cluster: Cluster,
    authority: Option<Authority>,
    has_users: bool,
}

fn issue(member: &Server, authority: &Authority, port: &str, is_valid: bool) {
    let (mut params, day) = (params("member", &["127.0.0.1"]), Duration::from_secs(86_400));
    params.not_after =
        if is_valid { SystemTime::now() + day * 365 } else { SystemTime::now() - day }.into();
    drop(authority.sign_with(params, &rcgen::PKCS_ECDSA_P256_SHA256).write(member.folder(), port));
}

impl Draw {
    async fn start(seed: u64, size: usize, has_tls: bool, has_users: bool) -> Self {
        let mut options = Options { with_failpoints: true, ..Options::default() }
            .with_drawn_workers(seed)
            .flag("--quota-backend-bytes=8MB");

        let (programs, authority) = (vec![subject(); size], has_tls.then(|| Authority::new("ca")));
        let cluster = if let Some(authority) = &authority {
            (options.client_schemes, options.peer_scheme) = (vec!["https"], "https");
            let flags = "--cert-file=client.crt --key-file=client.key --peer-cert-file=peer.crt --peer-key-file=peer.key \
                --peer-trusted-ca-file=ca.crt --peer-client-cert-auth";
            options.flags.extend(flags.split(' ').map(str::to_owned));
            block_in_place(|| {
                Cluster::start_on(&programs, &options, |member, _| {
                    std::fs::write(member.folder().join("ca.crt"), authority.pem())
                        .expect("the folder exists");
                    issue(member, authority, "client", true);
                    issue(member, authority, "peer", true);
                })
            })
        } else {
            Cluster::start_with_proxies(&programs, &options).await
        };
        let draw = Self { cluster, authority, has_users: false };
        if has_users {
            let client = draw.new_client(0);
            client.user_add("root", "secret").await.expect("the cluster works");
            client.user_grant_role("root", "root").await.expect("the user exists");
            client.auth_enable().await.expect("root exists");
        }
        Self { has_users, ..draw }
    }

    fn url(&self, index: usize) -> String {
        let scheme = if self.authority.is_some() { "https" } else { "http" };
        format!("{scheme}://{}", self.cluster.members[index].client_address())
    }

    fn new_client(&self, index: usize) -> Client {
        let mut config = Config::new([self.url(index)]).timeout(Duration::from_secs(5));
        if self.authority.is_some() {
            config =
                config.tls(Tls::default().ca_file(self.cluster.members[0].folder().join("ca.crt")));
        }
        if self.has_users { config.user("root", "secret") } else { config }
            .connect()
            .expect("the settings are valid")
    }

    fn doctor(&self, index: usize, flags: &[&str]) -> Value {
        let mut command = Command::new(subject().path);
        command
            .arg0("quoratectl")
            .args(["doctor", "-wjson", "--endpoints", &self.url(index)])
            .args(flags);
        command
            .args(self.has_users.then_some("--user=root:secret"))
            .args(self.authority.as_ref().map(|_| "--cacert=ca.crt"));
        let output =
            block_in_place(|| command.current_dir(self.cluster.members[0].folder()).output())
                .expect("the program exists");
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
    }

    /// The troubles of the whole cluster need members that work, so they must come first.
    async fn inject(&mut self, trouble: Trouble, index: usize) {
        let (client, other) = (self.new_client(index), (index + 1) % self.cluster.members.len());
        let member = &mut self.cluster.members[index];
        match trouble {
            Trouble::Killed => member.kill(),
            Trouble::Paused => member.pause(),
            Trouble::Damaged => {
                member.kill();
                member.damage_store_and_log();
                member.add_flag("--repair=off");
                member.spawn();
            }
            Trouble::Disk(terms) => {
                member.set_failpoint("diskSync", terms).expect("the program has fail points")
            }
            Trouble::FullStore => {
                for number in 0.. {
                    if client.put(format!("large{number}"), vec![0; 1 << 20]).await.is_err() {
                        break;
                    }
                }
            }
            Trouble::FullAuditLog => {
                member.kill();
                member.add_flag("--audit-log=/dev/full");
                member.add_flag("--audit-log-on-error=reject");
                member.spawn();
            }
            Trouble::StoppedClients => {
                drop(client.put("__quorate/limits/address/127.0.0.0/8", "request-rate=0").await)
            }
            Trouble::Links(fault) => self.cluster.set_fault(index, Some(fault)),
            Trouble::OneLinkCut => {
                for (from, to) in [(index, other), (other, index)] {
                    let rule = Rule {
                        from: Some(self.cluster.id(from)),
                        request: None,
                        fault: Fault::BlackHole,
                    };
                    self.cluster.proxy(to).set_rules(&[rule]);
                }
            }
            Trouble::Expired(port) => {
                issue(member, self.authority.as_ref().expect("it has TLS"), port, false)
            }
            Trouble::OtherAuthority(port) => issue(member, &Authority::new("other"), port, true),
        }
    }

    /// Returns true if any member accepts a write soon. A call for the alarms stands in for puts that are rejected on purpose.
    async fn accepts_writes(&self, rejects_puts: bool) -> bool {
        let started = Instant::now();
        while started.elapsed() < Duration::from_secs(15) {
            let writes = (0..self.cluster.members.len()).map(|index| {
                let client = self.new_client(index);
                Box::pin(async move {
                    if rejects_puts {
                        client.alarms().await.map(drop)
                    } else {
                        client.put("key", "").await.map(drop)
                    }
                })
            });
            if select_ok(writes).await.is_ok() {
                return true;
            }
            sleep(Duration::from_millis(100)).await;
        }
        false
    }
}

/// Returns a line about the draw, as an error if the doctor was wrong.
async fn check(seed: u64) -> Result<String, String> {
    let mut rng = Rng::new(seed);
    let (size, has_tls, has_users) = (rng.pick(&[3, 3, 5]), rng.one_in(3), rng.one_in(2));
    let choices = [&TROUBLES[..], if has_tls { &WITH_TLS } else { &WITHOUT_TLS }].concat();
    let (count, first) = (rng.pick(&[0, 1, 1, 2, 2]), rng.below(size));
    let mut troubles =
        Vec::from_iter((0..count).map(|number| (rng.pick(&choices), (first + number) % size)));
    let rejects_puts =
        |trouble: &Trouble| matches!(trouble, Trouble::FullStore | Trouble::StoppedClients);
    troubles.sort_by_key(|(trouble, _)| !rejects_puts(trouble));
    let is_distant = !has_tls && troubles.is_empty() && rng.one_in(2);
    let setup = format!(
        "seed {seed}: {size} members, TLS {has_tls}, users {has_users}, distant {is_distant}, {troubles:?}"
    );

    let mut draw = Draw::start(seed, size, has_tls, has_users).await;
    for index in (0..size).filter(|_| is_distant) {
        draw.cluster.proxy(index).set_fault(Fault::Delay(Duration::from_millis(15)));
    }
    for (trouble, index) in &troubles {
        draw.inject(*trouble, *index).await;
    }
    sleep(Duration::from_secs(if troubles.is_empty() { 0 } else { rng.pick(&[0, 1, 5]) })).await;

    let (endpoint, stopped) = (rng.below(size), rng.below(size));
    let report = draw.doctor(endpoint, &[]);
    if report["well"] == true {
        let calls = (0..size).map(|index| draw.new_client(index)).map(async |client| {
            client.put("key", vec![0; 3000]).await?;
            client.get("key").await
        });
        if let Some(error) = join_all(calls).await.into_iter().find_map(Result::err) {
            return Err(format!("{setup}: {error} after {report}"));
        }
    }
    let permission = draw.doctor(endpoint, &["--before-stop", &format!("m{stopped}")]);
    if troubles.is_empty() && (report["verdict"] != "well" || permission["can_stop"] != true) {
        return Err(format!("{setup}: {report} {permission}"));
    }
    if permission["can_stop"] == true {
        draw.cluster.members[stopped].kill();
        if !draw.accepts_writes(troubles.iter().any(|(trouble, _)| rejects_puts(trouble))).await {
            return Err(format!("{setup}: no write after {permission}"));
        }
    }
    Ok(format!(
        "{setup}: {} {}, can stop: {}",
        report["verdict"], report["findings"][0]["check"], permission["can_stop"]
    ))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn the_verdicts_hold() {
    let draws = testkit::seeds_up_to(10, 100).map(|seed| tokio::spawn(check(seed)));
    let results =
        futures_util::stream::iter(draws).buffer_unordered(CONCURRENT_DRAWS).map(|result| {
            let result = result.unwrap_or_else(|panic| Err(panic.to_string()));
            println!("{result:?}");
            result.err()
        });
    assert_eq!(results.filter_map(std::future::ready).collect::<Vec<_>>().await, [""; 0]);
}
