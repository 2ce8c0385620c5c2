//! The backup keeps up with a slow target, and with its own age.

use super::*;
use bytes::Bytes;

/// Counts the listed names, and lets each download take time.
struct Distant {
    inner: Arc<dyn Target>,
    clock: Arc<AtomicU64>,
    download_millis: AtomicU64,
    listed: AtomicU64,
}

impl Distant {
    fn replace(site: &mut Site) -> Arc<Self> {
        let inner = site.target.clone();
        let target = Arc::new(Self {
            inner,
            clock: site.clock.clone(),
            download_millis: 0.into(),
            listed: 0.into(),
        });
        site.target = target.clone();
        target
    }
}

impl Target for Distant {
    fn list(&self) -> Result<Vec<(String, u64)>> {
        let all = self.inner.list()?;
        self.listed.fetch_add(all.len() as u64, Relaxed);
        Ok(all)
    }

    fn list_after(&self, name: &str) -> Result<(Vec<(String, u64)>, bool)> {
        let (mut page, _) = self.inner.list_after(name)?;
        let has_more = page.len() > 5;
        page.truncate(5);
        self.listed.fetch_add(page.len() as u64, Relaxed);
        Ok((page, has_more))
    }

    fn get(&self, name: &str) -> Result<Bytes> {
        self.clock.fetch_add(self.download_millis.load(Relaxed), Relaxed);
        self.inner.get(name)
    }

    fn put(&self, name: &str, content: Bytes) -> Result<()> {
        self.inner.put(name, content)
    }

    /// Keeps all objects, as in a backup with a long retention.
    fn delete(&self, _: &str) -> Result<()> {
        Ok(())
    }
}

#[test]
fn a_check_skips_old_objects_but_notices_the_loss_of_a_needed_one() {
    let mut site = Site::new();
    let target = Distant::replace(&mut site);
    let mut member = Member::new();
    site.write(&mut member, 1..=204);
    let objects = site.names().len() as u64;
    target.listed.store(0, Relaxed);
    (0..2).for_each(|_| site.idle(&mut member));
    assert!(
        (1..objects * 2 / 3).contains(&target.listed.load(Relaxed)),
        "{:?} of {objects}",
        target.listed
    );
    assert_eq!(member.feed().status().failures, 0);

    for name in site.names().iter().filter(|name| name.end.index == 204) {
        target.inner.delete(&name.to_string()).unwrap();
    }
    (0..20).for_each(|_| site.idle(&mut member));
    assert_eq!(site.value(Goal::Newest, None), Ok(204));
}

#[test]
fn slow_merging_leaves_time_for_bases() {
    let mut site = Site::new();
    let target = Distant::replace(&mut site);
    let mut member = Member::new();
    site.write(&mut member, 1..=60);
    target.download_millis.store(SECOND, Relaxed);
    for value in 61..100 {
        let started = site.now();
        site.write(&mut member, [value]);
        assert!(site.now() - started < 30_000, "one write has taken {} ms", site.now() - started);
    }
    assert!(site.catalog().timelines()[0].bases.last().unwrap().end.index > 90);
}

#[test]
fn an_overdue_base_is_reported() {
    let site = Site::new();
    let mut member = Member::new();
    site.write(&mut member, 1..=3);
    for value in 4..40 {
        site.clock.fetch_add(SECOND, Relaxed);
        member.put(value);
        let (feed, writer) = member.process.as_mut().unwrap();
        feed.polled(feed.now().monotonic, Vec::new(), true);
        // No job ends.
        drop(writer.step());
    }
    assert!(member.feed().status().last_error.contains("a base is overdue"));
}
