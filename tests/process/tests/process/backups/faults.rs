//! After faults of the members and the target, each restore equals a model, or fails with its cause.
//!
//! Four states are restored for each fault.

use super::bucket::{Bucket, CREDENTIALS};
use super::{Backup, get, metric, wait_until_saved};
use crate::rejoin::client;
use chrono::{DateTime, TimeDelta, Utc};
use client::{Client, Compare, Error, EtcdError, Put};
use quorate_process::{Cluster, Options, Rng, Server, subject};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::task::block_in_place;
use tokio::time::sleep;

const KEYS: i64 = 20;
const STEPS_PER_USER: i64 = 25;

/// Step `n` adds a lease, sometimes a user, and then creates revision `n + 1`. A repetition has no effect.
async fn step(client: &Client, n: i64) -> client::Result<()> {
    let unless_repeated = |error| match error {
        Error::Refused(EtcdError::LeaseExist | EtcdError::UserAlreadyExist) => Ok(()),
        error => Err(error),
    };
    client
        .grant_request(api::etcdserverpb::LeaseGrantRequest { id: n, ttl: 100_000 })
        .await
        .map(drop)
        .or_else(unless_repeated)?;
    if n % STEPS_PER_USER == 0 {
        client.user_add(&n.to_string(), "password").await.map(drop).or_else(unless_repeated)?;
    }
    let txn = client.txn().when(Compare::version("steps").equal(n - 1)).then(Put::new("steps", ""));
    txn.then(Put::new(format!("k{}", n % KEYS), n.to_string()).lease(n)).await?;
    if n % 100 == 0 {
        drop(client.compact(n).await);
    }
    Ok(())
}

/// Returns the duration of each step.
async fn write(client: Client, running: Weak<()>) -> BTreeMap<i64, Range<DateTime<Utc>>> {
    let mut steps = BTreeMap::new();
    for n in (1..).take_while(|_| running.strong_count() > 0) {
        let start = Utc::now();
        while step(&client, n).await.is_err() {}
        steps.insert(n, start..Utc::now());
        sleep(Duration::from_millis(20)).await;
    }
    steps
}

/// Compares a state with the model, and returns its last step. With `is_exact`, the next one must not have started.
async fn compare(client: &Client, is_exact: bool) -> client::Result<i64> {
    let n = client.get("steps").await?.kvs.first().map_or(0, |kv| kv.version);
    let keys = client
        .get("k")
        .prefix()
        .await?
        .kvs
        .into_iter()
        .map(|kv| (kv.key, (kv.value, kv.lease, kv.mod_revision)));
    let expected =
        (1..=n).map(|n| (format!("k{}", n % KEYS).into(), (n.to_string().into(), n, n + 1)));
    assert_eq!(BTreeMap::from_iter(keys), BTreeMap::from_iter(expected));
    let counts = [
        (client.leases().await?.leases.len(), 1),
        (client.user_list().await?.users.len(), STEPS_PER_USER),
    ];
    for (count, period) in counts {
        assert!(
            [n / period, (n + i64::from(!is_exact)) / period]
                .map(usize::try_from)
                .contains(&Ok(count)),
            "{counts:?} at {n}"
        );
    }
    Ok(n)
}

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    Outage,
    NewLeader,
    KilledWriter,
    AllKilled,
    WrongClock,
    /// One member lacks the key, and has a short retention.
    OtherFlags,
    SecondCluster,
    SlowRequests,
    VanishedObject,
}

const FAULTS: [Fault; 12] = {
    use Fault::*;
    [
        Outage,
        NewLeader,
        KilledWriter,
        AllKilled,
        WrongClock,
        VanishedObject,
        OtherFlags,
        Outage,
        SecondCluster,
        SlowRequests,
        KilledWriter,
        NewLeader,
    ]
};

const KEY: &str = "--private-key-file=backup.key";
const KEY_FLAG: &str = "--backup-public-key-file";

/// The faults of the target.
struct Controls<'a> {
    set_down: &'a dyn Fn(bool),
    set_delay: &'a dyn Fn(u64),
}

struct Run<'a> {
    backup: &'a Backup,
    controls: Controls<'a>,
    options: Options,
    cluster: Cluster,
    rng: Rng,
    /// The member with other flags, and the path of its key.
    odd: Option<(usize, String)>,
    copy: Option<[Server; 1]>,
    injected: Vec<Fault>,
}

impl Run<'_> {
    async fn inject(&mut self, fault: Fault, delay_max: u64) {
        let (members, other) = (&mut self.cluster.members, self.rng.below(3));
        let writer =
            members.iter().position(|member| metric(member, "is_writer") > 0.0).unwrap_or(other);
        match fault {
            Fault::Outage => {
                (self.controls.set_down)(true);
                sleep(Duration::from_secs(2)).await;
                (self.controls.set_down)(false);
            }
            Fault::NewLeader => self.cluster.transfer_leadership(other).await,
            Fault::KilledWriter => restart(&mut members[writer..=writer]),
            Fault::AllKilled => restart(members),
            Fault::WrongClock if !members[writer].require_failpoints() => return,
            Fault::WrongClock => {
                let seconds = [10, -10, 365 * 86_400, -3600][self.rng.below(4_usize)];
                members[writer]
                    .set_failpoint("wallClock", &format!("return(\"{seconds}000\")"))
                    .expect("the member runs");
                sleep(Duration::from_millis(self.rng.below(4000))).await;
                members[writer].clear_failpoint("wallClock").expect("the member runs");
            }
            Fault::OtherFlags => self.change_flags(writer),
            Fault::SecondCluster => self.start_copy(),
            Fault::SlowRequests => {
                let delay = delay_max - self.rng.below(delay_max / 2);
                (self.controls.set_delay)(delay);
                sleep(Duration::from_millis(delay)).await;
                (self.controls.set_delay)(0);
            }
            Fault::VanishedObject => {
                let objects = self.backup.objects();
                let object = &objects[objects.len() - 1 - self.rng.below(objects.len().min(20))];
                // MinIO has a directory for each object.
                drop(std::fs::remove_file(object).or_else(|_| std::fs::remove_dir_all(object)));
            }
        }
        self.injected.push(fault);
        if let Some(copy) = &self.copy {
            client(copy).put("k0", "of the copy").await.expect("the copy runs");
        }
    }

    fn correct_flags(&mut self) {
        let members = &mut self.cluster.members;
        if let Some((previous, key)) = self.odd.take() {
            members[previous].take_flag("--backup-retention");
            members[previous].add_flag(&format!("{KEY_FLAG}={key}"));
            restart(&mut members[previous..=previous]);
        }
    }

    fn change_flags(&mut self, next: usize) {
        self.correct_flags();
        let members = &mut self.cluster.members;
        self.odd = members[next].take_flag(KEY_FLAG).map(|key| (next, key));
        members[next].add_flag("--backup-retention=5s");
        restart(&mut members[next..=next]);
    }

    /// Restores a copy with the same flags, as for a rehearsal.
    fn start_copy(&mut self) {
        let mut copy = Server::prepare(&subject(), self.options.clone());
        let cluster = format!("{}={}", copy.name(), copy.peer_url());
        let restored = self.backup.restore_member(&copy, &cluster, &[KEY, "--to-revision=2"]);
        if restored.is_ok() {
            block_in_place(|| copy.restart());
            self.copy = Some([copy]);
        }
    }

    /// Restores a state as an operator would, who selects a timeline of the cluster when asked. Returns `None` if the
    /// error names a fault that has happened.
    fn restore(&self, goal: &[&str], timelines: &[&str]) -> Result<Option<[Server; 1]>, String> {
        let attempt = |more: &[&str]| self.backup.start_restored(&[&[KEY], goal, more].concat());
        let mut result = attempt(&[]);
        if result.as_ref().is_err_and(|error| error.contains("select one with --timeline")) {
            for timeline in timelines {
                result = result.or_else(|_| attempt(&["--timeline", timeline]));
            }
        }
        let has_lost_object = self.injected.contains(&Fault::VanishedObject);
        match result {
            Err(error)
                if has_lost_object
                    && error.lines().next().is_some_and(|line| line.contains("missing")) =>
            {
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}

fn restart(members: &mut [Server]) {
    block_in_place(|| {
        members.iter_mut().for_each(Server::kill);
        members.iter_mut().for_each(Server::spawn);
        members.iter().for_each(Server::wait_ready);
    });
}

/// Injects faults, beginning with `FAULTS[first]`.
async fn run(name: &str, backup: &Backup, first: usize, controls: Controls<'_>) -> Cluster {
    // Two tests share the kinds of faults.
    let half = FAULTS.len() as u64 / 2;
    let faults: usize = testkit::scale::size(half, half, 50);
    let seed = testkit::first_seed();
    let options = Options { with_failpoints: true, ..backup.options() }
        .with_drawn_workers(seed)
        .flag(&backup.create_key("backup"));
    let cluster = block_in_place(|| Cluster::start(&vec![subject(); 3], &options));
    wait_until_saved(&cluster.members).await;
    let (live, running) = (client(&cluster.members), Arc::new(()));
    let writing = tokio::spawn(write(live.clone(), Arc::downgrade(&running)));
    let mut run = Run {
        backup,
        controls,
        options,
        cluster,
        rng: Rng::new(seed),
        odd: None,
        copy: None,
        injected: Vec::new(),
    };
    let delay_max = (400 * faults as u64).min(20_000);
    for &fault in FAULTS.iter().cycle().skip(first).take(faults) {
        sleep(Duration::from_millis(500 + run.rng.below(2000))).await;
        run.inject(fault, delay_max).await;
    }
    run.correct_flags();
    drop(running);
    let steps = writing.await.expect("the writer does not panic");
    wait_until_saved(&run.cluster.members).await;

    if !run.injected.contains(&Fault::VanishedObject) {
        backup.verify();
    }
    let list =
        backup.run("quorate", &["backup", "list", &backup.location]).expect("there is a backup");
    let header = live.get("steps").await.expect("a quorum runs").header.unwrap_or_default();
    let own = list
        .split("timeline ")
        .filter(|text| text.contains(&format!(" {:x} with", header.cluster_id)));
    let timelines = Vec::from_iter(own.filter_map(|text| text.split(',').next()));
    let (mut in_gaps, mut missing, mut age_max) = (0, 0, TimeDelta::zero());
    let last = *steps.keys().last().expect("there are steps");
    for _ in 0..2 * faults {
        let n = 1 + run.rng.below(last - 1);
        match run
            .restore(&[&format!("--to-revision={}", n + 1)], &timelines)
            .expect("the logs had all entries")
        {
            Some(restored) => assert_eq!(compare(&client(&restored), true).await.ok(), Some(n)),
            None => missing += 1,
        }

        let time = steps[&n].end;
        let text = &*time.format("%F %T%.3f +00:00").to_string();
        let mut gaps =
            list.lines().filter_map(|line| line.strip_prefix("  gap")?.trim().split_once("  to  "));
        match run.restore(&["--to-time", text], &timelines) {
            Ok(Some(restored)) => {
                let found = compare(&client(&restored), false).await.expect("the member runs");
                assert!(found <= n, "a later write is restored");
                age_max = age_max.max(time - steps[&(found + 1)].end);
            }
            Ok(None) => missing += 1,
            Err(_) if gaps.any(|(from, to)| (from..to).contains(&text)) => in_gaps += 1,
            Err(error) => panic!("{text}: {error}"),
        }
    }
    let (states, age) = (4 * faults, age_max.num_milliseconds());
    assert!(
        age < 4000 && missing + in_gaps < states / 2,
        "{age} ms, {missing} + {in_gaps} failures: {list}"
    );
    testkit::figures::note(
        name,
        format!(
            "{faults} faults, {states} states, {missing} with a missing object, {in_gaps} in listed gaps, at most {age} ms too old"
        ),
    );
    run.cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn states_in_a_folder_equal_the_model() {
    let backup = Backup::in_folder();
    std::fs::create_dir(backup.folder.path().join("disk")).unwrap();
    std::fs::write(backup.folder.path().join("file"), "").unwrap();
    let set_down = |is_down| {
        let mut link = std::process::Command::new("ln");
        assert!(
            link.args(["-sfn", if is_down { "file" } else { "disk" }, &backup.location])
                .status()
                .unwrap()
                .success()
        );
    };
    set_down(false);
    run("backup-folder", &backup, 0, Controls { set_down: &set_down, set_delay: &|_| {} }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn states_in_an_unreliable_bucket_equal_the_model() {
    let mut backup = Backup::in_folder();
    let Some((bucket, _server)) = Bucket::start(&mut backup).await else { return };
    let controls = Controls {
        set_down: &|is_down| bucket.is_down.store(is_down, Relaxed),
        set_delay: &|millis| bucket.delay.store(millis, Relaxed),
    };
    let cluster = run("backup-bucket", &backup, FAULTS.len() / 2, controls).await;

    bucket.is_down.store(true, Relaxed);
    client(&cluster.members).put("k", "").await.unwrap();
    let mut shown = backup.restore(&["--dry-run"]).unwrap_err();
    for member in &cluster.members {
        let deadline = std::time::Instant::now() + quorate_process::TIMEOUT;
        while !member.log().contains("AccessDenied") {
            assert!(std::time::Instant::now() < deadline, "{}", member.log());
            sleep(Duration::from_millis(100)).await;
        }
        let command_line =
            std::fs::read_to_string(format!("/proc/{}/cmdline", member.pid())).unwrap();
        shown.extend([member.log(), get(member.client_address(), "/metrics"), command_line]);
    }
    assert!(!CREDENTIALS.iter().any(|secret| shown.contains(secret)), "{shown}");
}
