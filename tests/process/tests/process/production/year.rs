//! A prepared cluster lives for a year at the long size. All its clocks jump by a day every few seconds.
//!
//! A jump ends all timeouts at once, so several members often write the backup for a moment.

use super::hosts::{Hosts, PREPARE, REHEARSE, list};
use quorate_process::subject;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use testkit::Rng;

const MEMBERS: [u8; 3] = [1, 2, 3];
/// The days write this many keys in turn. The data does not grow after that, so neither may the memory.
const KEYS: u64 = 14;

struct Life {
    hosts: Hosts,
    rng: Rng,
    /// The seconds that `shifted_clock.c` adds.
    clock_offset: File,
}

/// The highest figures of any member, and of any timeline.
#[derive(Debug, Default, Clone, Copy)]
struct Usage {
    descriptors: usize,
    memory_kilobytes: usize,
    objects: usize,
}

impl Life {
    fn start(seed: u64) -> Self {
        let mut hosts = Hosts::start(seed, &list(&MEMBERS), |_| true);
        hosts.wait_until_well(3);
        let folder = hosts.site.folder.path().to_owned();
        fs::write(folder.join("clock.c"), include_str!("shifted_clock.c")).expect("the disk works");
        hosts.site.run("cc -Wall -Wextra -Werror -O -shared -fPIC -o clock.so clock.c -ldl");
        let clock_offset = File::create(folder.join("offset")).expect("the disk works");
        clock_offset.set_len(8).expect("the disk works");
        hosts.site.variables = vec![
            ("LD_PRELOAD", folder.join("clock.so")),
            ("CLOCK_OFFSET_FILE", folder.join("offset")),
        ];
        // A day has few writes. With the usual settings, the log in memory would grow for the whole year.
        hosts.site.run(
            "printf 'snapshot-count: 20\\nsnapshot-catchup-entries: 10\\n' >>cluster/cluster.yml",
        );
        // This restarts each member, now with the library.
        hosts.follow(PREPARE);
        Self { hosts, rng: Rng::new(seed), clock_offset }
    }

    fn live(&mut self, day: u64) {
        self.clock_offset.write_all_at(&(day * 86_400).to_ne_bytes(), 0).expect("the disk works");
        self.put(&format!("day{}", day % KEYS));
        // The first member restarts only for a new key, so that a leak has months to show.
        let host = self.rng.pick(&MEMBERS[1..]);
        match self.rng.below(120) {
            0..8 => self.hosts.restart(host),
            8..16 => self.pause_any_member(),
            16..18 => self.empty_disk(host),
            18 => self.change_backup_key(),
            _ => {}
        }
        // The backup uploads once a second.
        self.hosts.site.run("sleep 1");
        self.put("latest");
    }

    fn put(&self, key: &str) {
        let put = format!("ETCDCTL_COMMAND_TIMEOUT=3s quoratectl put {key} \"$(seq 2000)\"");
        self.hosts.site.wait_for(&put, "OK");
    }

    /// For the others, its links are cut for longer than an election timeout.
    fn pause_any_member(&mut self) {
        let id = self.hosts.process_id(self.rng.pick(&MEMBERS));
        self.hosts.site.run(&format!("kill -STOP {id}; sleep 3; kill -CONT {id}"));
    }

    fn empty_disk(&mut self, host: u8) {
        self.hosts.wait_until_well(3);
        self.hosts.stop(host);
        self.hosts.site.run(&format!("rm -r $NET.{host}/data"));
        self.hosts.restart(host);
        self.hosts.wait_until_well(3);
    }

    fn change_backup_key(&mut self) {
        self.hosts.wait_until_well(3);
        self.hosts.follow(&format!(
            "quorate backup keygen new.key >backup.pub; cat new.key >>backup.key; rm new.key
             {PREPARE} --backup-public-key-file backup.pub"
        ));
        self.hosts.wait_until_well(3);
    }

    fn check(&self, day: u64) {
        let site = &self.hosts.site;
        self.hosts.wait_until_well(3);
        site.wait_for(REHEARSE, &format!("with {} keys", day.min(KEYS) + 1));
        site.run("quorate restore --from mount/backup --private-key-file backup.key --dry-run || ! quorate backup list mount/backup");
    }

    fn usage(&self) -> Usage {
        let site = &self.hosts.site;
        let number = |script: String| site.run(&script).trim().parse::<usize>().expect("a number");
        let mut usage = Usage::default();
        for id in MEMBERS.map(|host| self.hosts.process_id(host)) {
            usage.descriptors = usage.descriptors.max(number(format!("ls /proc/{id}/fd | wc -l")));
            let memory = number(format!("awk '/RssAnon/ {{ print $2 }}' /proc/{id}/status"));
            usage.memory_kilobytes = usage.memory_kilobytes.max(memory);
        }
        // The timelines of a folder share objects, so each counts with an equal part.
        let timelines = site.run("quorate backup list mount/backup");
        for folder in site.run("ls mount/backup").lines() {
            let objects = number(format!("ls mount/backup/{folder} | wc -l"));
            usage.objects = usage.objects.max(objects / timelines.matches(folder).count().max(1));
        }
        usage
    }
}

fn run(seed: u64, days: u64) {
    let mut life = Life::start(seed);
    let mut first_month = None;
    for day in 1..=days {
        life.live(day);
        if day % 30 == 0 || day == days {
            life.check(day);
            let usage = life.usage();
            println!("seed {seed}, day {day}: {usage:?}");
            let first = *first_month.get_or_insert(usage);
            assert!(usage.descriptors <= first.descriptors + 30, "{first:?}");
            // The allocator keeps freed memory for each thread, and a restart draws another number of workers.
            assert!(usage.memory_kilobytes <= first.memory_kilobytes + 30_000, "{first:?}");
            // Each day adds at least three objects.
            assert!(usage.objects <= 200, "{usage:?}");
        }
    }
    let last_line =
        life.hosts.site.run("grep -o '\"ts\":\"[^\"]*' $NET.1/log | tail -n 1 | cut -c 7-");
    let logged_at: chrono::DateTime<chrono::Utc> = last_line.trim().parse().expect("a time");
    assert!(logged_at > chrono::Utc::now(), "{:?} must be linked dynamically", subject().path);
}

#[test]
fn a_prepared_cluster_stays_well_and_restorable_while_it_ages() {
    let days = testkit::scale::size(3, 30, 365);
    let seeds = testkit::seeds_from_environment().unwrap_or(0..testkit::scale::size(1, 1, 3));
    // A cluster mostly waits.
    std::thread::scope(|scope| {
        for seed in seeds {
            let thread = std::thread::Builder::new().name(format!("QUORATE_SEED={seed}"));
            thread.spawn_scoped(scope, move || run(seed, days)).unwrap();
        }
    });
}
