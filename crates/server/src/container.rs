//! The memory limit of the container.

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

/// The limit in bytes, if there is one.
pub(crate) static MEMORY_LIMIT: LazyLock<Option<u64>> = LazyLock::new(|| {
    group_limit(&fs::read_to_string("/proc/self/cgroup").ok()?, Path::new("/sys/fs/cgroup"))
});

/// Returns the lowest memory limit of the process's control groups and their parents, in version 1 or 2.
fn group_limit(groups: &str, root: &Path) -> Option<u64> {
    let limit_of = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let file = match controllers {
            "" => "memory.max",
            "memory" => "memory.limit_in_bytes",
            _ => return None,
        };
        let read = |group| {
            fs::read_to_string(root.join(controllers).join(group).join(file))
                .ok()?
                .trim()
                .parse::<u64>()
                .ok()
        };
        Path::new(group.trim_start_matches('/')).ancestors().filter_map(read).min()
    };
    // Version 1 has a huge number for "no limit".
    groups.lines().filter_map(limit_of).min().filter(|limit| *limit < 1 << 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_a_group_and_its_parents_counts() {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in [
            ("pod/member/memory.max", "max\n"),
            ("pod/memory.max", "1000\n"),
            ("memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("memory/old/memory.limit_in_bytes", "2000\n"),
        ] {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let groups = ["0::/pod/member", "3:cpu:/pod\n4:memory:/old", "4:memory:/other\n0::/", ""];
        assert_eq!(
            groups.map(|groups| group_limit(groups, root.path())),
            [Some(1000), Some(2000), None, None]
        );
    }
}
