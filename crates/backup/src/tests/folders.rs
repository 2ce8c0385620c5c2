//! Members upload nothing to a folder that has lost their backup.

use super::*;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// A folder of this machine, and the other disk that can appear in its place.
struct Mount(TempDir);

impl Mount {
    fn new(site: &mut Site) -> Self {
        let mount = Self(tempfile::tempdir().unwrap());
        std::fs::create_dir(mount.path("other")).unwrap();
        mount.select(site, "mnt");
        mount
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn select(&self, site: &mut Site, name: &str) {
        site.target = open(self.path(name).to_str().unwrap(), |_| ()).unwrap();
    }

    fn swap_disks(&self) {
        for (from, to) in [("mnt", "swap"), ("other", "mnt"), ("swap", "other")] {
            vfs::OsFs.rename(&self.path(from), &self.path(to)).unwrap();
        }
    }

    fn is_empty(&self) -> bool {
        self.path("mnt").read_dir().unwrap().next().is_none()
    }
}

fn restart(members: &mut [Member]) {
    members.iter_mut().for_each(|member| member.process = None);
}

fn count_missing(members: &[Member]) -> usize {
    members.iter().filter(|member| member.feed().status().missing_folder.is_some()).count()
}

/// Does what the member's printed command does.
fn accept(member: &Member) {
    let text = member.feed().status().missing_folder.unwrap();
    let path = text.split('`').nth(1).unwrap().strip_prefix("mkdir -p ").unwrap();
    std::fs::create_dir_all(Path::new(path.trim_matches('\''))).unwrap();
}

#[test]
fn all_members_wait_for_the_disk_and_then_continue_their_timeline() {
    for restarts in [false, true] {
        let (mut site, mut members) = (Site::new(), Member::three());
        let mount = Mount::new(&mut site);
        site.write_together(&mut members, 1..=2, true);

        mount.swap_disks();
        if restarts {
            restart(&mut members);
        }
        // Each member has its own record.
        site.write_together(&mut members, 3..=8, false);
        assert!(mount.is_empty());
        assert_eq!(count_missing(&members), 3);
        assert!(members.iter().all(|member| !member.feed().status().lag.is_zero()));

        mount.swap_disks();
        site.write_together(&mut members, 9..=10, true);
        assert_eq!(count_missing(&members), 0);
        assert_eq!(site.catalog().timelines().len(), 1);
        assert_eq!(site.value(Goal::Index(5), None), Ok(5));
    }
}

#[test]
fn a_new_member_learns_of_the_backup_from_its_peers() {
    let (mut site, mut members) = (Site::new(), Member::three());
    let mount = Mount::new(&mut site);
    site.write_together(&mut members, 1..=2, true);

    mount.swap_disks();
    members[2].process = None;
    members[2].fs.remove("/backup-folders".as_ref()).unwrap();
    site.write_together(&mut members, 3..=8, true);
    assert!(mount.is_empty());
    assert_eq!(count_missing(&members), 3);
}

#[test]
fn one_command_accepts_an_emptied_folder_once_for_all_members() {
    let (mut site, mut members) = (Site::new(), Member::three());
    let mount = Mount::new(&mut site);
    site.write_together(&mut members, 1..=2, true);
    mount.swap_disks();
    site.write_together(&mut members, [3], true);

    accept(&members[2]);
    site.write_together(&mut members, 4..=12, true);
    assert_eq!(count_missing(&members), 0);
    assert_eq!(site.value(Goal::Newest, None), Ok(12));
    assert_eq!(site.problems(), "");

    // The folder of the old timeline proves nothing any more.
    mount.swap_disks();
    site.write_together(&mut members, [13], true);
    assert_eq!(count_missing(&members), 3);
}

#[test]
fn a_member_that_has_missed_a_new_timeline_needs_no_command() {
    let (mut site, mut members) = (Site::new(), Member::three());
    let mount = Mount::new(&mut site);
    site.write_together(&mut members, 1..=2, true);
    let old = site.catalog().timelines()[0].folder();

    restart(&mut members);
    site.use_new_keys();
    site.write_together(&mut members[..2], 3..=10, true);
    std::fs::remove_dir_all(mount.path("mnt").join(old)).unwrap();
    (3..=10).for_each(|value| members[2].put(value));
    site.write_together(&mut members, [11], true);
    assert_eq!(members[2].feed().status().failures, 0);
}

#[test]
fn another_folder_is_a_first_start_and_the_earlier_one_stays_recorded() {
    let (mut site, mut member) = (Site::new(), Member::new());
    let mount = Mount::new(&mut site);
    site.write(&mut member, 1..=2);
    mount.swap_disks();

    member.process = None;
    mount.select(&mut site, "new");
    site.write(&mut member, 3..=4);
    assert_eq!(site.value(Goal::Newest, None), Ok(4));

    member.process = None;
    mount.select(&mut site, "mnt/");
    site.write(&mut member, 5..=6);
    assert!(mount.is_empty());
}

#[test]
fn a_damaged_record_does_not_count_as_a_first_start() {
    let (mut site, mut member) = (Site::new(), Member::new());
    let mount = Mount::new(&mut site);
    let file = member.fs.open("/backup-folders".as_ref(), vfs::OpenMode::Create).unwrap();
    file.write_at(&[0xff; 3], 0).unwrap();
    site.write(&mut member, 1..=2);
    assert!(!mount.path("mnt").exists());
    assert!(member.feed().status().last_error.contains("delete this file"));
}
