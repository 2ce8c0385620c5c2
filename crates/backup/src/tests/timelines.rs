//! A restore takes the right timeline, or none.

use super::*;
use crate::name::{Root, Run};

const SEVERAL: &str = "several timelines match";

/// Returns a member of another cluster, whose revisions are higher than any in these tests, as after a restore.
fn copy() -> Member {
    let mut member = Member { id: 9, cluster_id: 2, ..Member::new() };
    (1001..=1100).for_each(|value| member.put(value));
    member
}

#[test]
fn clusters_that_have_run_at_the_same_time_compete_whichever_wrote_last() {
    let (site, mut original, mut copy) = (Site::new(), Member::new(), copy());
    // The log of a restored cluster starts again, so it is the shorter one.
    (0..200).for_each(|_| original.append(None));
    site.write(&mut original, 1..=3);
    let before_copy = site.now() - 1000;
    site.write(&mut copy, 2001..=2002);
    assert_eq!(site.value(Goal::Newest, None), Ok(2002), "the original looks like an ancestor");
    assert_eq!(site.value_of(Some(2), Goal::Time(before_copy), None), Ok(2));

    site.write(&mut original, 4..=5);
    let after_original = site.now();
    site.write(&mut copy, [2003]);
    assert!(site.error(Goal::Newest).contains(SEVERAL));
    assert!(site.error(Goal::Time(after_original)).contains(SEVERAL));
    assert_eq!(site.value(Goal::Time(before_copy), None), Ok(2));

    assert_eq!(site.value_of(Some(1), Goal::Newest, None), Ok(5));
    let too_late = site.value_of(Some(1), Goal::Time(after_original), None);
    assert!(
        matches!(too_late, Err(Error::AfterEnd { end, .. }) if end.revision == 6),
        "{too_late:?}"
    );
    let unrelated = site.value_of(Some(3), Goal::Newest, None).unwrap_err();
    assert!(unrelated.to_string().contains("another cluster"), "{unrelated}");
}

#[test]
fn a_cluster_that_was_created_again_does_not_get_the_states_of_the_first() {
    let site = Site::new();
    site.write(&mut Member::new(), 1..=6);
    site.write(&mut Member::new(), [101]);
    assert!(
        site.value_of(Some(1), Goal::Revision(5), None).unwrap_err().to_string().contains(SEVERAL)
    );
}

#[test]
fn a_timeline_does_not_receive_the_entries_of_a_period_with_other_keys() {
    let (mut site, mut member) = (Site::new(), Member::new());
    site.write(&mut member, 1..=2);
    site.use_new_keys();
    for values in [3..=4, 5..=6] {
        member.process = None;
        site.write(&mut member, values);
        (site.settings.keys, site.private_keys) = <_>::default();
    }
    assert_eq!(site.value(Goal::Newest, None), Ok(6));
    assert!(site.error(Goal::Index(4)).contains("is encrypted"));
}

#[test]
fn an_idle_cluster_shows_once_that_it_is_not_an_ancestor() {
    let (site, mut original, mut copy) = (Site::new(), Member::new(), copy());
    site.write(&mut original, 1..=3);
    site.write(&mut copy, 2001..=2002);
    (0..100).for_each(|_| site.idle(&mut original));
    assert_eq!(site.names().iter().filter(|name| name.is_sign_of_life()).count(), 1);
    site.write(&mut copy, [2003]);
    assert!(site.error(Goal::Newest).contains(SEVERAL));
    assert_eq!(
        (site.value_of(Some(1), Goal::Newest, None), site.problems()),
        (Ok(3), String::new())
    );
}

#[test]
fn a_time_never_selects_the_state_before_a_write_under_a_wrong_clock() {
    for error in [30 * SECOND, 1000 * RETENTION] {
        let (site, mut member) = (Site::new(), Member::new());
        site.write(&mut member, 1..=3);
        member.clock_error.store(error.cast_signed(), Relaxed);
        site.write(&mut member, [4]);
        member.clock_error.store(0, Relaxed);
        site.write(&mut member, 5..=50);
        let restored = Vec::from_iter(
            (5..=50).map(|second| (second, site.value(Goal::Time(second * 1000), None))),
        );
        for (second, value) in &restored {
            assert!(value.is_err() || *value == Ok(second.cast_unsigned()), "{second}: {value:?}");
        }
        assert_eq!(site.value(Goal::Revision(40), None), Ok(39));
    }
}

#[test]
fn two_writers_of_one_history_need_no_choice_also_after_the_retention() {
    for first in [1, 4] {
        let (mut site, mut members) = (Site::new(), Member::three());
        site.use_new_keys();
        site.write_together(&mut members, 1..first, true);
        site.write_together(&mut members, first..=20, false);
        assert!(site.catalog().timelines().len() > 1);
        assert_eq!(site.value(Goal::Newest, None), Ok(20));
        assert_eq!(site.value(Goal::Time(15_000), None), Ok(15));

        for start in (21..400).step_by(40) {
            site.write_together(&mut members, start..start + 40, true);
            members[0].process = None;
        }
        assert!(site.value(Goal::Index(100), None).is_err(), "the retention has run");
        assert_eq!((site.value(Goal::Newest, None), site.problems()), (Ok(420), String::new()));
        assert_eq!(site.value(Goal::Time(410_000), None), Ok(410));
    }
}

#[test]
fn a_backup_that_appears_during_the_first_upload_is_reported() {
    let (site, mut new) = (Site::new(), Member { cluster_id: 2, ..Member::new() });
    site.write(&mut Member::new(), 1..=3);
    let hidden = Vec::from_iter(
        site.names()
            .iter()
            .map(|name| (name.to_string(), site.target.get(&name.to_string()).unwrap())),
    );
    hidden.iter().for_each(|(name, _)| site.target.delete(name).unwrap());
    site.start(&mut new);
    let mut history = lineage::History::default();
    history.origin = Some(lineage::EMPTY_ORIGIN);
    new.feed().set_history(history);
    new.put(9);
    let (feed, writer) = new.process.as_mut().unwrap();
    while !matches!(writer.step(), Step::NeedsImage) {
        site.clock.fetch_add(SECOND / 20, Relaxed);
        feed.polled(feed.now().monotonic, Vec::new(), true);
    }
    hidden.into_iter().for_each(|(name, content)| site.target.put(&name, content).unwrap());
    assert_eq!(new.feed().status().conflict, None);
    site.idle(&mut new);
    assert!(new.feed().status().conflict.is_some_and(|text| text.contains("began empty")));
}

#[test]
fn two_idle_clusters_report_each_other_until_one_stops() {
    let site = Site::new();
    let mut clusters = [Member::new(), copy()];
    site.write(&mut clusters[0], 1..=3);
    clusters[0].process = None;
    site.write(&mut clusters[1], 2001..=2010);
    assert_eq!(clusters[1].feed().status().rival, None, "an ancestor is no rival");

    site.write(&mut clusters[0], [4]);
    for round in 0..30 {
        for cluster in &mut clusters {
            site.idle(cluster);
            assert!(round < 5 || cluster.feed().status().rival.is_some(), "round {round}");
        }
    }
    (0..20).for_each(|_| site.idle(&mut clusters[1]));
    assert_eq!((clusters[1].feed().status().rival, site.problems()), (None, String::new()));
}

#[test]
fn members_of_one_cluster_are_no_rivals() {
    let site = Site::new();
    let mut members = Member::three();
    for value in 1..40 {
        site.write_together(&mut members, [value], value % 20 < 10);
        assert!(members.iter().all(|member| member.feed().status().rival.is_none()), "{value}");
    }
}

#[test]
fn a_part_that_was_cut_has_a_time_after_the_earlier_parts_have_expired() {
    let root = Root { id: 1, revision: 1 };
    let first = Run { root, id: 1, parent: 0, start: 0 };
    let second = Run { id: 2, parent: 1, start: 15, ..first };
    let name = |run, kind, after, index: u64| {
        let end =
            Position { index, revision: index.cast_signed(), time: index.cast_signed() * 1000 };
        (Name { run, after, end, kind }.to_string(), 1)
    };
    let timeline = |base| {
        let names = [base, name(first, Kind::Merged, 10, 20), name(second, Kind::LatePart, 15, 30)];
        Catalog::new(names).timeline(2).unwrap()
    };
    let with_earlier_base = timeline(name(first, Kind::LastBasePiece, 0, 10));
    assert_eq!(with_earlier_base.began(), 10_000);
    assert_eq!(with_earlier_base.spans()[0].time_gaps().next(), Some(10_001..30_000));
    assert_eq!(timeline(name(second, Kind::LastBasePiece, 0, 30)).began(), 20_000);
}

#[test]
fn a_restored_cluster_needs_no_choice_while_its_writers_overlap_and_objects_expire() {
    for seed in testkit::seeds(10) {
        let mut rng = testkit::Rng::new(seed);
        let site = Site::new();
        site.write(&mut Member { cluster_id: 2, ..Member::new() }, 1..=3);
        let mut members = Member::three();
        for member in &mut members {
            (10..20).for_each(|value| member.put(value));
        }
        let mut last = 20;
        while last < 400 {
            for hear_each_other in [last > 150 || rng.one_in(2), true] {
                if rng.one_in(2) {
                    members[rng.pick(&[0, 1, 2])].process = None;
                }
                let count = rng.pick(&[8, 11, 15]);
                site.write_together(&mut members, last + 1..=last + count, hear_each_other);
                last += count;
            }
            assert_eq!(site.value(Goal::Newest, None), Ok(last), "QUORATE_SEED={seed}");
        }
    }
}
