//! Cases that `tests/process` cannot create in seconds.

use super::*;
use crate::freezes::FrozenPrefix;
use api::quoratepb::{Activity, FailedConnection, LimitUse, Link, RuleUse};
use usage::reserved::Freeze;

fn cluster(change: impl Fn(&mut Observation, &mut FactsResponse)) -> Cluster {
    let member = |id| {
        let links = (1..=3).map(|member| Link { member, round_trip_seconds: 0.001 }).collect();
        let mut facts = FactsResponse {
            release: "1".into(),
            links,
            quota_bytes: 2e9,
            free_disk_bytes: 1e12,
            has_continuous_backup: true,
            status: Some(<_>::default()),
            has_authentication: true,
            ..<_>::default()
        };
        let mut found = Observation { is_serving: true, is_quorate: true, ..<_>::default() };
        (found.status.db_size, found.status.db_size_in_use, found.status.leader) =
            (1_000_000_000, 1_000_000_000, 1);
        if id == 1 {
            change(&mut found, &mut facts);
        }
        Member {
            info: api::etcdserverpb::Member { id, name: format!("m{id}"), ..<_>::default() },
            observation: Ok(Observation { facts: Some(facts), ..found }),
            client_error: None,
            relay_error: None,
        }
    };
    Cluster { members: (1..=3).map(member).collect(), ..<_>::default() }
}

fn findings(change: impl Fn(&mut Observation, &mut FactsResponse)) -> Vec<(&'static str, bool)> {
    cluster(change)
        .report(&Thresholds::default())
        .findings
        .iter()
        .map(|finding| (finding.check, finding.is_problem))
        .collect()
}

fn verdict(cluster: &Cluster) -> Verdict {
    cluster.report(&Thresholds::default()).verdict
}

fn first_command(change: impl Fn(&mut Observation, &mut FactsResponse)) -> String {
    cluster(change).report(&Thresholds::default()).findings.remove(0).command
}

#[test]
fn missing_facts_are_neither_well_nor_a_problem() {
    assert_eq!(verdict(&cluster(|_, _| {})), Verdict::Well);
    assert_eq!(verdict(&cluster(|_, facts| facts.status = None)), Verdict::PartlyExamined);
}

#[test]
fn different_releases_are_named_and_do_not_hold_up_an_upgrade() {
    let mixed = cluster(|_, facts| facts.release = "2".into());
    let report = mixed.report(&Thresholds::default());
    let [finding] = &report.findings[..] else { panic!("{:?}", report.findings) };
    assert_eq!((finding.check, finding.is_problem), ("releases", false));
    assert!(finding.evidence.contains("m1 has Quorate 2"), "{finding:?}");
    assert!(finding.evidence.contains("m2 has Quorate 1"), "{finding:?}");
    assert_eq!(report.verdict, Verdict::Well);
    assert!(mixed.can_stop("m2").unwrap().0);
}

#[test]
fn a_compaction_is_offered_only_if_it_frees_space() {
    let command = |share| {
        first_command(move |_, facts| {
            (facts.quota_bytes, facts.old_revisions, facts.history_share) = (1e9, 9.0, share)
        })
    };
    assert_eq!([0.01, 0.5].map(command), ["usage", "compaction --physical 0"]);
}

#[test]
fn a_limit_hits_the_noisy_client_and_no_other() {
    let command = |user: &str, has_authentication, neighbours: Option<&str>| {
        let row = |user: &str, load| Activity {
            client: "10.0.0.7:1".into(),
            user: user.into(),
            load,
            ..<_>::default()
        };
        first_command(|found, facts| {
            facts.has_authentication = has_authentication;
            found.activity.rows = neighbours.map_or(Vec::new(), |user| vec![row(user, 1.0); 9]);
            found.activity.rows.push(row(user, 1e6));
        })
    };
    assert!(command("", false, None).ends_with("address 10.0.0.7"));
    assert!(command("ann", false, None).ends_with("certificate ann"));
    assert!(command("ann", true, Some("bob")).ends_with("user ann"));
    for (user, has_authentication, others) in
        [("", false, ""), ("root", true, "bob"), ("ann", true, "ann")]
    {
        assert_eq!(command(user, has_authentication, Some(others)), "");
    }
}

#[test]
fn a_bucket_without_a_key_gets_advice() {
    for (target, key, is_advised) in
        [("s3://b/p", "none", true), ("s3://b/p", "1a2b", false), ("/folder", "none", false)]
    {
        let found = findings(|_, facts| {
            facts.shared_settings =
                vec![format!("--backup-to={target}"), format!("--backup-public-key-file={key}")];
        });
        assert_eq!(found.contains(&("backup-key", false)), is_advised, "{target} {key}");
    }
}

#[test]
fn a_missing_backup_folder_is_a_problem_before_any_lag() {
    let found = findings(|_, facts| facts.backup_missing_folder = "it is empty".into());
    assert_eq!(found, [("backup-folder", true)]);
}

#[test]
fn differing_targets_of_the_backup_are_a_finding() {
    let mut differing = cluster(|_, _| {});
    for member in &mut differing.members {
        let facts = member.observation.as_mut().unwrap().facts.as_mut().unwrap();
        facts.shared_settings = vec![format!("--backup-to=/{}", member.info.id)];
    }
    assert!(differing.report(&Thresholds::default()).findings[0].text.contains("--backup-to"));
}

#[test]
fn only_a_lasting_trouble_is_a_problem() {
    let growth = |rate, seconds| {
        findings(move |_, facts| {
            (facts.growth_bytes_per_second, facts.growth_seconds) = (rate, seconds)
        })
    };
    assert_eq!([growth(1e6, 60.0), growth(-1e6, 7200.0), growth(0.0, 7200.0)].concat(), []);
    assert_eq!(
        [growth(1e4, 7200.0), growth(1e6, 7200.0)].concat(),
        [("quota", false), ("quota", true)]
    );
    let syncs =
        |count| findings(move |_, facts| (facts.syncs, facts.sync_seconds) = (count, count * 0.1));
    assert_eq!([syncs(1.0), syncs(9.0)].concat(), [("slow-disk", false), ("slow-disk", true)]);
    assert_eq!(
        findings(|_, facts| (facts.old_revisions, facts.seconds_since_compaction) = (1e6, 600.0)),
        []
    );
}

#[test]
fn a_leader_with_slow_links_is_not_replaced_by_a_member_with_a_slow_disk() {
    let mut cluster = cluster(|found, facts| {
        found.url = "http://m1:2379".into();
        facts.links.iter_mut().for_each(|link| link.round_trip_seconds = 1.0);
    });
    let facts = cluster.members[1].observation.as_mut().unwrap().facts.as_mut().unwrap();
    (facts.syncs, facts.sync_seconds) = (1.0, 1.0);
    let findings = cluster.report(&Thresholds::default()).findings;
    let links = findings.iter().find(|finding| finding.check == "slow-link").unwrap();
    assert_eq!(links.command, "move-leader 3");
}

#[test]
fn a_recent_handover_is_advice() {
    let handover = |seconds_ago| {
        findings(move |_, facts| {
            facts.handover = Some(api::quoratepb::Handover { seconds_ago, ..<_>::default() })
        })
    };
    assert_eq!([handover(60.0), handover(86_400.0)], [vec![("handover", false)], vec![]]);
}

#[test]
fn problems_precede_advice() {
    let found = findings(|_, facts| {
        (facts.repairs, facts.elections, facts.free_disk_bytes, facts.open_urls) =
            (1, 5.0, 0.0, vec![String::new()])
    });
    assert_eq!(
        found,
        [("disk-space", true), ("elections", true), ("repairs", false), ("open-ports", false)]
    );
}

#[test]
fn a_member_that_serves_nothing_is_reported_with_its_known_cause() {
    let cluster = cluster(|found, facts| {
        (found.is_serving, facts.write_error) = (false, "its slow store".into())
    });
    assert!(
        format!("{:?}", cluster.report(&Thresholds::default()).findings).contains("its slow store")
    );
}

#[test]
fn only_proven_members_permit_a_stop() {
    let mut hidden = cluster(|_, _| {});
    assert!(hidden.can_stop("m2").unwrap().0 && hidden.can_stop("m4").is_err());
    hidden.members[0].observation = Err(String::new());
    assert_eq!(verdict(&hidden), Verdict::PartlyExamined, "the peers reach it");
    hidden.members[0].relay_error = Some(String::new());
    assert_eq!(verdict(&hidden), Verdict::Problems);
    for cluster in [
        hidden,
        cluster(|found, _| found.is_serving = false),
        cluster(|_, facts| facts.write_error = "its disk hangs".into()),
        cluster(|_, facts| facts.rejections = vec![<_>::default()]),
        cluster(|_, facts| facts.links.retain(|link| link.member != 3)),
        cluster(|_, facts| {
            facts.failed_connections = vec![FailedConnection { member: 3, error: "expired".into() }]
        }),
        cluster(|found, _| found.status.errors = vec!["damage in log".into()]),
    ] {
        assert_eq!(["m1", "2"].map(|name| cluster.can_stop(name).unwrap().0), [true, false]);
        let report = cluster.report(&Thresholds::default());
        assert_eq!((report.verdict, report.tolerated_failures), (Verdict::Problems, 0));
    }
}

#[test]
fn a_user_name_stays_one_word_of_the_command() {
    let noisy = cluster(|found, _| {
        found.activity.rows = vec![Activity { user: "-a'; rm".into(), load: 1e6, ..<_>::default() }]
    });
    assert!(
        noisy.report(&Thresholds::default()).findings[0].command.ends_with(r"-- user '-a'\''; rm'")
    );
}

#[test]
fn clocks_that_agree_can_still_be_wrong() {
    let clock =
        |seconds: f64| findings(move |found, _| found.clock = Some(seconds..=seconds + 1.0));
    assert_eq!([clock(-3600.0), clock(5.0), clock(3600.0)].concat(), [("clock", false); 2]);
}

#[test]
fn a_member_with_a_deleted_log_must_keep_running() {
    let deleted = cluster(|_, facts| facts.damage = format!("the log {}", api::LOG_DELETED));
    let finding = &deleted.report(&Thresholds::default()).findings[0];
    assert!(finding.is_problem && finding.remedy.contains("A deleted log"), "{finding:?}");
}

#[test]
fn a_deleted_log_is_not_reported_as_a_broken_network_or_a_stall() {
    let found = findings(|found, facts| {
        facts.damage = format!("the log {}", api::LOG_DELETED);
        facts.links.clear();
        found.is_serving = false;
    });
    assert_eq!(found, [("damage", true)]);
}

#[test]
fn the_verdict_on_damage_does_not_depend_on_its_description() {
    let damaged =
        cluster(|_, facts| (facts.damage, facts.is_repair_off) = ("any words".into(), true));
    let finding = &damaged.report(&Thresholds::default()).findings[0];
    assert!(finding.is_problem && finding.remedy.contains("without --repair=off"), "{finding:?}");
}

#[test]
fn old_copies_are_named_only_while_the_cluster_has_no_problem() {
    for (free_disk_bytes, expected) in [(1e12, ("old-copies", false)), (1.0, ("disk-space", true))]
    {
        let mut found = findings(|_, facts| {
            facts.old_copies = vec!["member/snap/db.imported".to_owned()];
            facts.free_disk_bytes = free_disk_bytes;
        });
        found.dedup();
        assert_eq!(found, [expected]);
    }
}

/// Returns a cluster in which m1 serves nothing, and has no link to the others.
fn partitioned() -> Cluster {
    let mut cluster = cluster(|found, _| found.is_serving = false);
    for (from, to) in [(1, 2), (1, 3), (2, 1), (3, 1)] {
        break_link(&mut cluster, from, to);
    }
    cluster
}

fn facts_of(cluster: &mut Cluster, id: u64) -> &mut FactsResponse {
    let member = cluster.members.iter_mut().find(|member| member.info.id == id);
    member
        .and_then(|member| member.observation.as_mut().ok()?.facts.as_mut())
        .expect("it has facts")
}

fn break_link(cluster: &mut Cluster, from: u64, to: u64) {
    let facts = facts_of(cluster, from);
    facts.links.retain(|link| link.member != to);
    facts.failed_connections.push(FailedConnection { member: to, error: "timed out".into() });
}

/// Returns the checks of the causes, each with the number of its effects.
fn causes(cluster: &Cluster) -> Vec<(&'static str, usize)> {
    let causes = cluster.report(&Thresholds::default()).causes;
    causes.iter().map(|cause| (cause.check, cause.effects.len())).collect()
}

#[test]
fn a_member_that_is_cut_off_is_one_problem_with_three_entries() {
    let report = partitioned().report(&Thresholds::default());
    assert_eq!(
        report.summary,
        "The cluster has 1 problem. 2 of 3 voting members run and are connected. Further failures tolerated: 0."
    );
    assert_eq!(causes(&partitioned()), [("member-down", 3)]);
    let checks = Vec::from_iter(report.findings.iter().map(|finding| finding.check));
    assert_eq!(checks, ["slow-link", "stalled", "peer-connection"]);
}

#[test]
fn a_cause_hides_no_other_trouble() {
    let mut both = partitioned();
    facts_of(&mut both, 2)
        .failed_connections
        .push(FailedConnection { member: 3, error: "expired".into() });
    assert_eq!(causes(&both), [("member-down", 2), ("peer-connection", 0)]);

    let mut slow_disk = cluster(|found, _| found.is_serving = false);
    (facts_of(&mut slow_disk, 2).syncs, facts_of(&mut slow_disk, 2).sync_seconds) = (1.0, 9.0);
    assert_eq!(causes(&slow_disk), [("slow-disk", 0), ("stalled", 0)]);
}

#[test]
fn a_hanging_disk_and_a_broken_link_are_one_problem_each() {
    let hanging = cluster(|found, facts| {
        (found.is_serving, facts.syncs, facts.sync_seconds) = (false, 1.0, 9.0)
    });
    assert_eq!(causes(&hanging), [("slow-disk", 1)]);
    let mut broken = cluster(|_, _| {});
    break_link(&mut broken, 2, 3);
    assert_eq!(causes(&broken), [("slow-link", 1)]);
}

#[test]
fn measurements_override_the_totals_of_metrics() {
    let mut mixed = cluster(|_, facts| {
        (facts.release, facts.elections) = (String::new(), 9.0);
        facts.links.iter_mut().for_each(|link| link.round_trip_seconds = 1.0);
    });
    assert_eq!(verdict(&mixed), Verdict::Well);
    (2..=3).for_each(|id| facts_of(&mut mixed, id).release.clear());
    let findings = mixed.report(&Thresholds::default()).findings;
    assert_eq!(findings.iter().filter(|finding| finding.remedy.contains(SINCE_START)).count(), 2);
}

#[test]
fn each_freeze_is_advice_with_its_reason_and_its_own_remedy() {
    for (cause, tenant, command) in [
        (Freeze::Move, Some("a"), "move /a/ --unfreeze"),
        (Freeze::Tenant, Some("a"), "tenant unfreeze a"),
        (Freeze::Tenant, None, "del __quorate/frozen/tenant//a/"),
    ] {
        let tenant = tenant.map(str::to_owned);
        let frozen = FrozenPrefix { cause, prefix: "/a/".into(), reason: "a test".into(), tenant };
        // Each member reports the same freeze.
        let examined = cluster(|found, _| found.freezes = vec![frozen.clone(); 2]);

        let report = examined.report(&Thresholds::default());
        let findings = report.findings.iter().map(|found| (&*found.evidence, &*found.command));
        assert_eq!(Vec::from_iter(findings), [("a test", command)]);
        assert_eq!(report.verdict, Verdict::Well);
    }
}

#[test]
fn the_default_limit_of_a_tenant_is_raised_because_it_cannot_be_removed() {
    let command = |leases_max: u64| {
        let limit = |name: &str, max| LimitUse { name: name.into(), used: 5, max, rejected: 0 };
        let limits = vec![limit("watches", 9), limit("leases", leases_max)];
        let rule = RuleUse { target: "tenant a".into(), limits, ..RuleUse::default() };
        first_command(|_, facts| facts.rules = vec![rule.clone()])
    };
    assert_eq!(command(5), "limit set --watches 9 --leases 10 -- tenant a");
    assert_eq!(command(0), "limit remove -- tenant a");
}
