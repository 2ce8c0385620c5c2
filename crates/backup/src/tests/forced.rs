//! A restore returns a forced member's data only if that has replaced its cluster.

use super::*;
use api::etcdserverpb::RevisionRaise;

const NEEDS_CHOICE: &str = "select one with --timeline";
const DAY: u64 = 86_400 * SECOND;

/// Returns a member with the first `values` of a cluster, whose revision a forced start has raised by `amount`.
fn forced(site: &Site, values: u64, amount: i64) -> Member {
    let mut member = Member::new();
    (1..=values).for_each(|value| member.put(value));
    let revision_raise = Some(RevisionRaise { amount, ..<_>::default() });
    let request = InternalRaftRequest { revision_raise, ..<_>::default() };
    member.append(Some(apply::encode_request(&request)));

    site.start(&mut member);
    let mut history = lineage::History::default();
    history.forced_at = values + 1;
    member.feed().set_history(history);
    member
}

#[test]
fn a_copy_that_lacks_changes_needs_a_choice_for_a_day() {
    for amount in [1000, 3_000_000_000_000] {
        let mut site = Site::new();
        site.settings.retention = Duration::from_millis(14 * DAY);
        site.write(&mut Member::new(), 1..=6);
        let before = site.now() - 1000;
        let mut copy = forced(&site, 3, amount);
        site.write(&mut copy, 101..=103);

        for goal in [Goal::Newest, Goal::Time(site.now() - 1000)] {
            assert!(site.error(goal).contains(NEEDS_CHOICE), "{goal:?}");
        }
        assert_eq!(site.value(Goal::Time(before), None), Ok(5));
        let timelines = site.catalog().timelines();
        let newest = timelines.iter().map(|timeline| site.value(Goal::Newest, Some(timeline.id)));
        assert_eq!(Vec::from_iter(newest), [Ok(6), Ok(103)]);

        // Both have the same id, and each reads its own past.
        for (revision, value) in [(7, 6), (amount + 7, 103)] {
            let cluster = Some(RunningCluster { id: 1, revision });
            assert_eq!(site.value_for(cluster, Goal::Newest, None), Ok(value));
        }

        site.clock.fetch_add(DAY, Relaxed);
        site.write(&mut copy, [104]);
        assert_eq!(site.value(Goal::Newest, None), Ok(104));
    }
}

#[test]
fn a_member_that_is_forced_at_its_own_urls_replaces_its_cluster_at_once() {
    for (urls, has_replaced) in [("b", true), ("elsewhere", false)] {
        let (site, mut original) = (Site::new(), Member::new());
        site.start(&mut original);
        original.feed().set_member_urls(["a", "b", "c"].map(str::to_owned));
        site.write(&mut original, 1..=6);

        let mut member = forced(&site, 3, 1000);
        member.feed().set_member_urls([urls.to_owned()]);
        site.write(&mut member, 101..=102);
        assert_eq!(site.value(Goal::Newest, None).ok(), has_replaced.then_some(102));
    }
}

#[test]
fn a_copy_with_all_changes_replaces_its_cluster_unless_that_runs_again() {
    for restarts in [false, true] {
        let mut site = Site::new();
        // No regular check is due during this test.
        site.settings.interval = Duration::from_millis(400);
        let mut original = Member::new();
        site.write(&mut original, 1..=3);
        site.write(&mut forced(&site, 3, 1000), 101..=104);
        assert_eq!(site.value(Goal::Newest, None), Ok(104));

        if restarts {
            original.process = None;
            site.start(&mut original);
            original.append(None);
        }
        (0..2).for_each(|_| site.idle(&mut original));
        assert!(site.error(Goal::Newest).contains(NEEDS_CHOICE), "restarts: {restarts}");
    }
}

#[test]
fn a_copy_of_a_release_that_records_no_raises_needs_a_choice() {
    let site = Site::new();
    site.write(&mut Member::new(), 1..=6);
    site.write(&mut forced(&site, 3, 1_000_000_000), [101]);

    let base = site.catalog().timelines()[1].last_object;
    let mut block = block::last_block(&*site.target, base).unwrap();
    let items = block.take_items(&[]).unwrap();
    block.header.raises.clear();
    block::upload(&*site.target, base, block.header, &items, &[]).unwrap();
    assert!(site.error(Goal::Newest).contains(NEEDS_CHOICE));
}
