//! Merging loses no part.

use super::*;
use bytes::Bytes;

/// A target that takes several requests at once, as a bucket does.
struct Bucket {
    inner: Arc<dyn Target>,
    /// Whether it stores merged objects without their last byte.
    cuts_merged_objects: bool,
}

impl Target for Bucket {
    fn list(&self) -> Result<Vec<(String, u64)>> {
        self.inner.list()
    }

    fn concurrency(&self) -> usize {
        3
    }

    fn get(&self, name: &str) -> Result<Bytes> {
        self.inner.get(name)
    }

    fn put(&self, name: &str, mut content: Bytes) -> Result<()> {
        if self.cuts_merged_objects && Name::parse(name).is_some_and(|name| is_merged(&name)) {
            content.truncate(content.len() - 1);
        }
        self.inner.put(name, content)
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.inner.delete(name)
    }
}

fn is_merged(name: &Name) -> bool {
    name.kind == Kind::Merged
}

fn write_to_bucket(cuts_merged_objects: bool) -> Site {
    let mut site = Site::new();
    site.target = Arc::new(Bucket { inner: site.target, cuts_merged_objects });
    site.write(&mut Member::new(), 1..=40);
    assert!(site.names().iter().any(is_merged));
    site
}

fn assert_all_states(site: &Site) {
    for value in 1..=40 {
        assert_eq!(site.value(Goal::Index(value), None), Ok(value));
    }
}

#[test]
fn parts_that_are_downloaded_concurrently_are_merged_in_order() {
    let site = write_to_bucket(false);
    assert_eq!(site.problems(), "");
    assert!(site.names().iter().filter(|name| name.kind == Kind::Part).count() < 15);
    assert_all_states(&site);
}

#[test]
fn the_originals_of_a_damaged_merged_object_stay() {
    let site = write_to_bucket(true);
    for name in site.names().into_iter().filter(is_merged) {
        site.target.delete(&name.to_string()).unwrap();
    }
    assert_all_states(&site);
}
