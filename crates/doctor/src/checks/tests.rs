//! Cases that `tests/process` cannot create in seconds.

use super::*;
use api::quoratepb::{Activity, Link};

fn cluster(change: impl Fn(&mut Observation, &mut FactsResponse)) -> Cluster {
    let member = |id| {
        let links = (1..=3).map(|member| Link { member, round_trip_seconds: 0.001 }).collect();
        let mut facts = FactsResponse {
            release: "1".into(),
            links,
            quota_bytes: 2e9,
            free_disk_bytes: 1e12,
            has_continuous_backup: true,
            ..<_>::default()
        };
        let mut found = Observation { is_serving: true, ..<_>::default() };
        (found.status.db_size, found.status.db_size_in_use, found.status.leader) =
            (1_000_000_000, 1_000_000_000, 1);
        if id == 1 {
            change(&mut found, &mut facts);
        }
        Member {
            info: api::etcdserverpb::Member { id, name: format!("m{id}"), ..<_>::default() },
            observation: Ok(Observation { facts: Some(facts), ..found }),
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
fn only_proven_members_permit_a_stop() {
    let mut hidden = cluster(|_, _| {});
    assert!(hidden.can_stop("m2").unwrap().0 && hidden.can_stop("m4").is_err());
    hidden.members[0].observation = Err(String::new());
    assert!(hidden.report(&Thresholds::default()).is_well(), "the peers reach it");
    for cluster in [
        hidden,
        cluster(|found, _| found.is_serving = false),
        cluster(|found, _| found.status.errors = vec!["damage in log".into()]),
    ] {
        assert_eq!(["m1", "2"].map(|name| cluster.can_stop(name).unwrap().0), [true, false]);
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
