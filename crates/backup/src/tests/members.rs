//! No single member harms the backup, and members notice when it can no longer be restored.

use super::*;
use bytes::Bytes;
use parking_lot::Mutex;

/// A target that calls a function before each request, with the name of the object or an empty one.
struct Watched<F>(Arc<dyn Target>, F);

impl<F: Fn(&str) -> Result<()> + Send + Sync> Target for Watched<F> {
    fn list(&self) -> Result<Vec<(String, u64)>> {
        self.1("").and_then(|()| self.0.list())
    }

    fn get(&self, name: &str) -> Result<Bytes> {
        self.1(name).and_then(|()| self.0.get(name))
    }

    fn put(&self, name: &str, content: Bytes) -> Result<()> {
        self.0.put(name, content)
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.0.delete(name)
    }
}

fn lags(members: &[Member]) -> Vec<bool> {
    members.iter().map(|member| !member.feed().status().lag.is_zero()).collect()
}

fn writers(members: &[Member]) -> Vec<u64> {
    members
        .iter()
        .filter(|member| member.feed().status().is_writing)
        .map(|member| member.id)
        .collect()
}

#[test]
fn a_writer_keeps_its_claim_during_a_slow_request() {
    let (mut site, mut member) = (Site::new(), Member::new());
    let (feed, claims) =
        (Arc::new(Mutex::new(None::<Arc<Feed>>)), Arc::new(Mutex::new(Vec::new())));
    let (clock, shared_feed, shared_claims) = (site.clock.clone(), feed.clone(), claims.clone());
    site.target = Arc::new(Watched(site.target, move |_: &str| {
        clock.fetch_add(20 * SECOND, Relaxed);
        let feed = shared_feed.lock().clone().unwrap();
        feed.polled(feed.now().monotonic, Vec::new(), true);
        shared_claims.lock().push(feed.status().is_writing);
        Ok(())
    }));
    site.start(&mut member);
    *feed.lock() = member.process.as_ref().map(|(feed, _)| feed.clone());
    site.write(&mut member, [1]);
    assert_eq!(claims.lock().first(), Some(&true));
}

#[test]
fn a_shorter_retention_needs_the_agreement_of_all_members() {
    let (mut site, mut members) = (Site::new(), Member::three());
    site.write_together(&mut members, 1..=40, true);
    site.settings.retention /= 10;
    for (hear_each_other, values) in [(true, 41..=50), (false, 51..=60)] {
        members[0].process = None;
        // Only the member with the short retention can write.
        site.start(&mut members[0]);
        for member in &mut members[1..] {
            member.fs.remove_dir_all("/wal".as_ref()).unwrap_or_default();
        }
        site.write_together(&mut members, values, hear_each_other);
        assert_eq!(site.value(Goal::Index(5), None), Ok(5));
    }
    members.iter_mut().for_each(|member| member.process = None);
    site.write_together(&mut members, 61..=120, true);
    assert!((100..105).any(|index| site.value(Goal::Index(index), None).is_err()));
}

#[test]
fn a_member_without_the_key_uploads_nothing_until_all_members_agree() {
    let (mut site, mut members) = (Site::new(), Member::three());
    let is_encrypted = |site: &Site| {
        let header = |name| block::last_block(&*site.target, name).unwrap().header;
        site.names().into_iter().all(|name| !header(name).wrapped_keys.is_empty())
    };
    site.start(&mut members[0]);
    site.use_new_keys();
    for (hear_each_other, values) in [(false, 1..=5), (true, 6..=15), (false, 16..=25)] {
        site.write_together(&mut members, values, hear_each_other);
        assert!(is_encrypted(&site));
        assert!(members[0].feed().status().last_error.contains("uploads nothing"));
    }
    assert_eq!(site.value(Goal::Newest, None), Ok(25));

    site.settings.keys.clear();
    members.iter_mut().for_each(|member| member.process = None);
    site.write_together(&mut members, 26..=30, false);
    assert!(is_encrypted(&site), "silence is no agreement");
    site.write_together(&mut members, 31..=45, true);
    site.private_keys.clear();
    assert_eq!(site.value(Goal::Newest, None), Ok(45));
}

#[test]
fn a_member_with_a_wrong_clock_leaves_the_backup_to_the_others() {
    for error in [-3_600_000, 20_000, 3_600_000] {
        let (site, mut members) = (Site::new(), Member::three());
        site.write_together(&mut members, 1..=3, true);
        assert_eq!(writers(&members), [1]);
        members[0].clock_error.store(error, Relaxed);
        members.iter_mut().for_each(|member| member.put(4));
        site.write_together(&mut members, 5..=10, true);
        assert_eq!((writers(&members), site.catalog().timelines().len()), (vec![2], 1));
        assert_eq!(site.value(Goal::Time(8_000), None), Ok(9));
        assert!(members[0].feed().status().last_error.contains("clock"));
    }
}

#[test]
fn an_idle_cluster_reports_and_replaces_any_vanished_object() {
    let kinds: [fn(&Name) -> bool; 4] = [
        |_| true,
        |name| name.kind == Kind::LastBasePiece,
        |name| name.end.index == 3,
        |name| name.end.index == 4,
    ];
    for (number, vanishes) in kinds.into_iter().enumerate() {
        let (site, mut members) = (Site::new(), Member::three());
        site.write_together(&mut members, 1..=4, true);
        // The next writer has uploaded nothing yet.
        let members = &mut members[number % 2..];
        (0..4).for_each(|_| site.idle_together(members, true));
        site.names()
            .into_iter()
            .filter(vanishes)
            .for_each(|name| site.target.delete(&name.to_string()).unwrap());
        (0..50).for_each(|_| site.idle_together(members, true));
        assert_eq!(site.value(Goal::Newest, None), Ok(4), "{number}");
        assert!(members.iter().any(|member| member.feed().status().failures > 0), "{number}");
        assert!(!lags(members).contains(&true), "{number}");
    }
}

#[test]
fn members_that_do_not_share_the_folder_have_a_lag() {
    let (mut site, mut members) = (Site::new(), Member::three());
    members[..2].iter_mut().for_each(|member| site.start(member));
    site.target = Site::new().target;
    site.write_together(&mut members, 1..=4, true);
    assert_eq!(lags(&members), [false, false, true]);
    assert!(members[2].feed().status().last_error.contains("must share the folder"));
}

#[test]
fn an_archived_base_is_named_and_replaced_once() {
    let (mut site, mut member) = (Site::new(), Member::new());
    let archived = Arc::new(Mutex::new(Vec::<String>::new()));
    let names = archived.clone();
    site.target = Arc::new(Watched(site.target, move |name: &str| {
        match !name.is_empty() && names.lock().iter().any(|end| name.ends_with(end)) {
            true => Err(Error::Unreadable(name.to_owned(), "archived".to_owned())),
            false => Ok(()),
        }
    }));
    site.write(&mut member, 1..=3);
    *archived.lock() = site.names().iter().map(Name::to_string).collect();
    assert!(site.problems().contains(&format!("{} cannot be read: archived", site.names()[0])));
    (0..10).for_each(|_| site.idle(&mut member));
    assert_eq!(
        (site.value(Goal::Newest, None), member.feed().status().lag),
        (Ok(3), Duration::ZERO)
    );

    let count = site.names().len();
    archived.lock().push(".base".to_owned());
    (0..100).for_each(|_| site.idle(&mut member));
    assert_eq!((site.names().len(), lags(&[member])), (count + 1, vec![true]));
}

#[test]
fn reads_that_fail_stop_no_upload() {
    let (mut site, mut member) = (Site::new(), Member::new());
    let intact = site.target.clone();
    let fails = Arc::new(Mutex::new(false));
    let shared = fails.clone();
    site.target = Arc::new(Watched(site.target, move |_: &str| match *shared.lock() {
        true => Err(Error::Other("the response is not valid".to_owned())),
        false => Ok(()),
    }));
    site.write(&mut member, 1..=2);

    *fails.lock() = true;
    site.write(&mut member, 3..=6);
    assert_eq!(Catalog::read(&*intact).unwrap().timelines()[0].end.index, 6);
    let status = member.feed().status();
    assert!(status.failures > 0 && !status.lag.is_zero(), "{status:?}");

    *fails.lock() = false;
    site.write(&mut member, 7..=8);
    assert_eq!(member.feed().status().lag, Duration::ZERO);
    assert_eq!(site.value(Goal::Newest, None), Ok(8));
}
