//! Random states of a backup equal a model, after kills, leader changes and outages of the target.
//!
//! `QUORATE_BACKUP_FAULTS` sets the number of faults. Four states are restored for each.

use super::bucket::{Bucket, CREDENTIALS};
use super::{Backup, get, metric, wait_until_saved};
use crate::rejoin::client;
use chrono::{DateTime, TimeDelta, Utc};
use client::{Client, Compare, Error, EtcdError, Put};
use quorate_process::{Cluster, Rng, subject};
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

async fn run(name: &str, backup: &Backup, set_down: impl Fn(bool)) -> Cluster {
    let faults = std::env::var("QUORATE_BACKUP_FAULTS")
        .map_or(4, |count| count.parse().expect("it is a number"));
    let (mut rng, running) = (Rng::new(1), Arc::new(()));
    let mut cluster = block_in_place(|| Cluster::start(&vec![subject(); 3], &backup.options()));
    wait_until_saved(&cluster.members).await;
    let writing = tokio::spawn(write(client(&cluster.members), Arc::downgrade(&running)));
    for fault in 0..faults {
        sleep(Duration::from_millis(500 + rng.below(2000))).await;
        let (members, other) = (&mut cluster.members, rng.below(3));
        let writer =
            members.iter().position(|member| metric(member, "is_writer") > 0.0).unwrap_or(other);
        match fault % 8 {
            0 | 5 => {
                set_down(true);
                sleep(Duration::from_secs(2)).await;
                set_down(false);
            }
            1 | 6 => cluster.transfer_leadership(other).await,
            kind => block_in_place(|| {
                let killed =
                    if kind == 3 { &mut members[..] } else { &mut members[writer..=writer] };
                killed.iter_mut().for_each(|member| member.kill());
                killed.iter_mut().for_each(|member| member.spawn());
                killed.iter().for_each(|member| member.wait_ready());
            }),
        }
    }
    drop(running);
    let steps = writing.await.expect("the writer does not panic");
    wait_until_saved(&cluster.members).await;

    let (list, mut in_gaps, mut age_max) = (backup.verify(), 0, TimeDelta::zero());
    let last = *steps.keys().last().expect("there are steps");
    for _ in 0..2 * faults {
        let n = 1 + rng.below(last - 1);
        let restored = backup
            .start_restored(&[&format!("--to-revision={}", n + 1)])
            .expect("the logs had all entries");
        assert_eq!(compare(&client(&restored), true).await.ok(), Some(n));

        let time = steps[&n].end;
        let text = &*time.format("%F %T%.3f +00:00").to_string();
        let mut gaps =
            list.lines().filter_map(|line| line.strip_prefix("  gap")?.trim().split_once("  to  "));
        match backup.start_restored(&["--to-time", text]) {
            Ok(restored) => {
                let found = compare(&client(&restored), false).await.expect("the member runs");
                assert!(found <= n, "a later write is restored");
                age_max = age_max.max(time - steps[&(found + 1)].end);
            }
            Err(_) if gaps.any(|(from, to)| (from..to).contains(&text)) => in_gaps += 1,
            Err(error) => panic!("{text}: {error}"),
        }
    }
    assert!(age_max < TimeDelta::seconds(4), "{age_max}");
    let (states, age) = (4 * faults, age_max.num_milliseconds());
    testkit::figures::note(
        name,
        format!(
            "{faults} faults, {states} states, {in_gaps} in listed gaps, at most {age} ms too old"
        ),
    );
    cluster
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
    run("backup-folder", &backup, set_down).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn states_in_an_unreliable_bucket_equal_the_model() {
    let mut backup = Backup::in_folder();
    let Some((bucket, _server)) = Bucket::start(&mut backup).await else { return };
    let cluster =
        run("backup-bucket", &backup, |is_down| bucket.is_down.store(is_down, Relaxed)).await;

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
