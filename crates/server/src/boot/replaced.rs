//! Keeps a data directory from serving after `quorateutl recover` has given its member another one.
//!
//! The directories of a member are `<first>`, and `<first>-recovery-<id>` or `<first>/recovery-<id>`. A start from a recovery
//! puts a mark into the others.

use crate::data_dir::{Layout, log_failed_cleanup};
use crate::error::Fatal;
use std::path::{Path, PathBuf};
use vfs::{Fs, OpenMode};

/// The content of this file is the path of the directory in use.
const MARK: &str = "replaced-by";
const RECOVERY: &str = "recovery-";

fn mark(dir: &Path) -> PathBuf {
    Layout::new(dir, None).member.join(MARK)
}

/// Fails if `dir` was replaced, unless the operator has discarded that recovery.
pub(super) fn check(fs: &dyn Fs, dir: &Path, discarded_recovery: &str) -> Result<(), Fatal> {
    let path = mark(dir);
    // The start reports and repairs the faults of the disk.
    if !fs.exists(&path).unwrap_or(false) {
        return Ok(());
    }
    let content = fs.read(&path).map_err(Fatal::disk(&path))?;
    let successor = String::from_utf8_lossy(&content);
    if !discarded_recovery.is_empty() && successor.ends_with(discarded_recovery) {
        mark_others(fs, dir);
        return fs.remove(&path).map_err(Fatal::disk(&path));
    }
    let reason = format!(
        "{} has old data: since a recovery, this member uses {successor}. Deploy the newest folder of \
         `quorateutl prepare`. To serve the old data on purpose, run `quorateutl recover <folder> --cancel`, or delete {}",
        dir.display(),
        path.display()
    );
    Err(Fatal::Refused { field: "data-dir", reason })
}

/// Marks the member's directories other than `dir`.
pub(super) fn mark_others(fs: &dyn Fs, dir: &Path) {
    let Ok(dir) = std::path::absolute(dir) else { return };
    let first = first_directory(&dir);
    let entries = |parent: &Path| {
        Vec::from_iter(fs.read_dir(parent).unwrap_or_default().iter().map(|name| parent.join(name)))
    };
    for other in first.ancestors().take(2).flat_map(entries) {
        let member = Layout::new(&other, None).member;
        if other != dir && first_directory(&other) == first && fs.exists(&member).unwrap_or(false) {
            let write = || {
                let file = fs.open(&mark(&other), OpenMode::Truncate)?;
                file.write_at(dir.as_os_str().as_encoded_bytes(), 0)?;
                file.sync_all()?;
                fs.sync_dir(&member)
            };
            log_failed_cleanup(write().map_err(Fatal::disk(&other)));
        }
    }
}

fn first_directory(dir: &Path) -> PathBuf {
    match dir.to_string_lossy().rsplit_once(RECOVERY) {
        Some((first, id)) if id.len() == 8 && id.chars().all(|c| c.is_ascii_hexdigit()) => {
            first.strip_suffix('-').unwrap_or(first).into()
        }
        _ => dir.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vfs::MemFs;

    #[test]
    fn replaced_data_serves_again_only_if_the_recovery_that_replaced_it_is_discarded() {
        let fs = MemFs::new();
        let [first, recovered] = ["/hosts/data", "/hosts/data-recovery-0000000b"].map(Path::new);
        for dir in [first, recovered] {
            fs.create_dir_all(&dir.join("member")).unwrap();
        }
        mark_others(&fs, recovered);
        let starts = |dir, discarded: &str| check(&fs, dir, discarded).is_ok();
        assert!(!starts(first, "") && !starts(first, "recovery-0000000a"));
        assert!(starts(recovered, "recovery-0000000a"));
        assert!(starts(first, "recovery-0000000b"));
        assert!(starts(first, "") && !starts(recovered, ""));
    }
}
