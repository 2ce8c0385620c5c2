//! Random sequences of the page's procedures, whose commands are repeated, left out and killed, and of slips.

use super::DOCTOR;
use super::hosts::{Hosts, PREPARE, RECOVER, REHEARSE, assert_has, list};
use parking_lot::Mutex;
use std::time::Duration;
use testkit::Rng;

const STEPS: usize = 4;

type Procedure = (&'static str, fn(&mut Operator));

const PROCEDURES: &[Procedure] = &[
    ("change setting", Operator::change_setting),
    ("replace key", Operator::replace_key),
    ("lose one", Operator::lose_one),
    ("lose two", Operator::lose_two),
    ("lose all", Operator::lose_all),
    ("lose folder", Operator::lose_folder),
    ("use older folder", Operator::use_older_folder),
    ("use no folder", Operator::use_no_folder),
    ("name only new members", Operator::name_only_new_members),
    ("mistype address", Operator::mistype_address),
    ("let old hosts return", Operator::let_old_hosts_return),
    ("cancel second recovery", Operator::cancel_second_recovery),
];

/// A sequence mostly waits.
const CONCURRENT_SEQUENCES: usize = 10;

struct Operator {
    hosts: Hosts,
    rng: Rng,
    members: Vec<u8>,
    last_host: u8,
    quota: u64,
    keys: usize,
    /// The folders with certificates of root from keys that were replaced.
    old_certificates: Vec<String>,
}

impl Operator {
    /// Returns the output of the last complete run.
    fn carelessly(&mut self, command: &str) -> String {
        match self.rng.below(3) {
            0 => drop(
                self.hosts
                    .site
                    .attempt(&format!("timeout -s KILL 0.{:03} {command}", 1 + self.rng.below(60))),
            ),
            1 => drop(self.hosts.site.run(command)),
            _ => {}
        }
        self.hosts.site.run(command)
    }

    fn any_member(&mut self) -> u8 {
        self.rng.pick(&self.members)
    }

    /// Gives the hosts new addresses and names, in half of the cases.
    fn successors(&mut self, lost: &[u8]) -> Vec<u8> {
        let is_moved = self.rng.one_in(2);
        let slots = self.members.iter_mut().filter(|host| lost.contains(host));
        slots
            .map(|host| {
                self.last_host += 1;
                *host = if is_moved { self.last_host } else { *host };
                *host
            })
            .collect()
    }

    fn prepare(&mut self) -> String {
        self.carelessly(&format!("{PREPARE} {}", list(&self.members)))
    }

    fn change_setting(&mut self) {
        self.quota += 1;
        self.hosts
            .site
            .run(&format!("echo quota-backend-bytes: {} >>cluster/cluster.yml", self.quota));
        let (printed, forgotten) = (self.prepare(), self.any_member());
        self.hosts.install(&printed, |host| host != forgotten);
        self.hosts.site.wait_for(DOCTOR, "different quotas");
        self.hosts.install(&printed, |host| host == forgotten);
    }

    fn replace_key(&mut self) {
        let old = format!("old{}", self.old_certificates.len());
        self.hosts.site.run(&format!("cp -rT cluster/admin {old}"));
        let command = |step| format!("quorateutl cluster-key {step} cluster/admin/cluster.pem");
        let steps = self.rng.pick(&[
            &["add", "switch", "finish"][..],
            &["add", "switch", "finish"],
            &["add", "switch", "switch --back", "abandon"],
        ]);
        for &step in steps {
            if step == "switch" {
                assert!(
                    self.hosts
                        .site
                        .attempt(&command("finish"))
                        .is_err_and(|error| error.contains("cluster-key switch"))
                );
            }
            self.carelessly(&command(step));
            let (printed, forgotten) = (self.prepare(), self.any_member());
            self.hosts.install(&printed, |host| host != forgotten);
            if step == "finish" {
                self.hosts.site.wait_for(
                    DOCTOR,
                    &format!("PROBLEM  The old cluster key still works at m{forgotten}."),
                );
                self.hosts.site.wait_for(DOCTOR, "3 of 3");
                assert_eq!(self.hosts_that_accept(&old), [forgotten]);
                self.old_certificates.push(old.clone());
            } else {
                self.hosts.site.wait_for(DOCTOR, "different cluster keys");
            }
            self.hosts.install(&printed, |host| host == forgotten);
            self.hosts.site.wait_for(
                &format!("{DOCTOR} >report; grep -q 'different cluster' report || cat report"),
                "is well. 3 of 3",
            );
            if self.rng.one_in(4) {
                self.rng.pick(&[Self::lose_folder, Self::lose_one, Self::lose_all])(self);
                self.hosts.wait_until_well(3);
            }
        }
    }

    fn hosts_that_accept(&self, folder: &str) -> Vec<u8> {
        let accepts = |host: &u8| {
            self.hosts.site.attempt(&format!("curl -sfk --cert {folder}/root.crt --key {folder}/root.key https://$NET.{host}:2379/version")).is_ok()
        };
        self.members.iter().copied().filter(accepts).collect()
    }

    fn lose_one(&mut self) {
        let lost = self.any_member();
        self.hosts.lose(&[lost]);
        if self.successors(&[lost]) != [lost] {
            self.hosts.remove(lost);
        }
        let printed = self.prepare();
        self.hosts.install(&printed, |_| true);
    }

    fn lose_two(&mut self) {
        let survivor = self.any_member();
        let lost = Vec::from_iter(self.members.iter().copied().filter(|host| *host != survivor));
        // A killed follower may not have saved the last commit index.
        self.hosts.site.run(REHEARSE);
        self.hosts.lose(&lost);
        self.hosts.site.run(&format!("echo force-new-cluster: true >>$NET.{survivor}/quorate.yml"));
        self.hosts.restart(survivor);
        self.hosts.site.wait_for(DOCTOR, "1 of 1");
        self.hosts.site.run(&format!("sed -i /force-new-cluster/d $NET.{survivor}/quorate.yml"));
        self.hosts.restart(survivor);
        self.hosts.site.wait_for(DOCTOR, "1 of 1");
        self.successors(&lost);
        let printed = self.prepare();
        self.hosts.install(&printed, |_| true);
    }

    fn lose_all(&mut self) {
        self.hosts.site.run(REHEARSE);
        self.hosts.lose(&self.members);
        self.successors(&self.members.clone());
        if self.rng.one_in(2) {
            let printed = self.prepare();
            assert_has(&self.hosts.try_install(&printed, |_| true), "quorateutl recover");
        }
        let printed = self.carelessly(&format!("{RECOVER} {}", list(&self.members)));
        for _ in 0..=self.rng.below(2) {
            self.hosts.install(&printed, |_| true);
        }
    }

    fn lose_folder(&mut self) {
        let host = self.any_member();
        self.hosts.site.run(&format!("rm -r cluster; mkdir -p cluster/m{host}; cd $NET.{host}; cp *.yml *.pem *.pub root-password ../cluster/m{host}"));
        self.carelessly(PREPARE);
    }

    fn use_older_folder(&mut self) {
        self.hosts.site.run("rm -rf copy; cp -a cluster copy");
        self.rng.pick(&[Self::change_setting, Self::replace_key, Self::lose_all])(self);
        self.hosts.wait_until_well(3);
        let refused = self
            .hosts
            .try_follow("echo max-txn-ops: 256 >>copy/cluster.yml; quorateutl prepare copy");
        if refused.is_empty() {
            // The copy was not outdated, or has only reached hosts that are no longer in use.
            self.hosts.site.run("echo max-txn-ops: 256 >>cluster/cluster.yml");
            self.hosts.stop_all_but(&self.members);
            self.check_data();
            self.hosts.follow(PREPARE);
        }
    }

    fn use_no_folder(&mut self) {
        self.hosts.try_follow(&format!(
            "rm -rf new; quorateutl prepare new {} --config-dir . --data-dir data",
            list(&self.members)
        ));
    }

    /// A backup would make the new hosts wait.
    fn name_only_new_members(&mut self) {
        self.hosts.try_follow("rm -rf copy; cp -a cluster copy; sed -i /^backup-/d copy/cluster.yml; quorateutl prepare copy a=$NET.201 b=$NET.202");
        let read = self
            .hosts
            .site
            .attempt("quoratectl get key1 --endpoints $NET.201:2379 --command-timeout 8s");
        assert_ne!(read, Ok(String::new()), "a second cluster serves");
    }

    fn mistype_address(&mut self) {
        let right = format!("{} ", list(&self.members));
        let wrong = right.replace(&format!(".{} ", self.any_member()), ".200 ");
        self.hosts.try_follow(&format!("{PREPARE} {wrong}"));
        self.hosts.follow(&format!("{PREPARE} {right}"));
    }

    fn stop_all(&mut self) {
        self.hosts.site.run(REHEARSE);
        self.hosts.stop_all_but(&[]);
    }

    fn let_old_hosts_return(&mut self) {
        self.stop_all();
        self.last_host += 3;
        let old = std::mem::replace(
            &mut self.members,
            Vec::from_iter(self.last_host - 2..=self.last_host),
        );
        self.hosts.follow(&format!(
            "echo backup-interval: 100ms >>cluster/cluster.yml; {RECOVER} {}",
            list(&self.members)
        ));
        self.hosts.site.wait_for(REHEARSE, "hash equals");
        old.iter().for_each(|host| self.hosts.restart(*host));
        // The old hosts can have the default interval, for which the manual promises two minutes.
        self.hosts.site.wait_within(
            Duration::from_mins(2),
            DOCTOR,
            "PROBLEM  Another cluster runs",
        );
        self.hosts.lose(&old);
        // Otherwise, a later recovery would need `--timeline`.
        self.hosts.site.run("cd mount/backup; ls | sort -t _ -k 2 -n | head -n -1 | xargs rm -r");
    }

    fn cancel_second_recovery(&mut self) {
        self.stop_all();
        self.hosts.follow(RECOVER);
        self.hosts.wait_until_well(3);
        self.put();
        self.stop_all();
        self.hosts.site.run(&format!("{RECOVER}; cp cluster/cluster.yml saved"));
        let by_hand =
            format!("sed -i /^recovery:/d cluster/cluster.yml; rm -r cluster/m*; {PREPARE}");
        if self.rng.one_in(2) {
            self.hosts.follow(&format!("{RECOVER} --cancel"));
        } else if !self.hosts.try_follow(&by_hand).is_empty() {
            self.hosts.follow(&format!("cp saved cluster/cluster.yml; {RECOVER} --cancel --discard $(grep '^recovery:' saved | cut -d '\"' -f 2)"));
        }
    }

    fn put(&mut self) {
        self.keys += 1;
        self.hosts.site.run(&format!("quoratectl put key{} value", self.keys));
    }

    fn check_data(&self) {
        let Self { hosts: Hosts { site, .. }, keys, .. } = self;
        for host in &self.members {
            let at_host = format!("ETCDCTL_ENDPOINTS=https://$NET.{host}:2379 quoratectl");
            assert_eq!(
                site.run(&format!("{at_host} get key --prefix --print-value-only")),
                "value\n".repeat(*keys)
            );
            assert!(
                site.run(&format!("{at_host} endpoint status -w json"))
                    .contains(&format!("\"dbSizeQuota\":{}", self.quota))
            );
        }
        self.old_certificates
            .iter()
            .for_each(|old| assert!(self.hosts_that_accept(old).is_empty()));
        assert!(site.run("quoratectl auth status").contains("true"));
        assert!(site.run(REHEARSE).contains(&format!("with {keys} keys")));
        assert!(!site.run("quorate backup list mount/backup").contains("not encrypted"));
    }
}

fn run(seed: u64) {
    let members = vec![1, 2, 3];
    let mut rng = Rng::new(seed);
    let third = rng.pick(&[3, 3, 3, 200]);
    let mut hosts =
        Hosts::start(seed, &format!("m1=$NET.1 m2=$NET.2 m3=$NET.{third}"), |host| host <= 3);
    if third != 3 {
        println!("seed {seed}: a wrong address on the first day");
        hosts.wait_for_log(2, ".200");
        hosts.follow(&format!("{PREPARE} {}", list(&members)));
    }
    hosts.wait_until_well(3);
    let mut operator = Operator {
        hosts,
        rng,
        keys: 0,
        members,
        last_host: 3,
        quota: 2 << 30,
        old_certificates: Vec::new(),
    };
    for _ in 0..STEPS {
        let (name, procedure) = operator.rng.pick(PROCEDURES);
        println!("seed {seed}: {name}");
        operator.put();
        procedure(&mut operator);
        operator.hosts.wait_until_well(3);
        operator.check_data();
    }
}

#[test]
fn a_careless_operator_loses_neither_data_nor_settings() {
    let seeds = testkit::seeds_from_environment().unwrap_or(0..testkit::scale::size(2, 2, 50));
    let seeds = Mutex::new(seeds);
    let failed = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..CONCURRENT_SEQUENCES {
            scope.spawn(|| {
                for seed in std::iter::from_fn(|| seeds.lock().next()) {
                    let sequence = std::thread::Builder::new()
                        .name(format!("QUORATE_SEED={seed}"))
                        .spawn(move || run(seed));
                    let result = sequence.unwrap().join();
                    failed.lock().extend(result.is_err().then_some(seed));
                }
            });
        }
    });
    assert_eq!(failed.into_inner(), [0; 0], "these seeds have failed");
}
