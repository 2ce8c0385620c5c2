//! The memory of the container and of the machine.

use procfs_core::{FromRead as _, ProcessCGroup, ProcessCGroups};
use std::fs;
use std::path::Path;
use std::sync::LazyLock;

const BUDGET_WITHOUT_LIMIT: u64 = 512 << 20;

/// No member runs in less memory, so a lower figure is wrong.
const PLAUSIBLE_BYTES_MIN: u64 = 8 << 20;

/// Without a limit, watches may use this fraction of the machine's memory, even if the budget is smaller. Each client of a
/// large fleet has its own stream.
const WATCH_SHARE_DIVISOR: u64 = 16;

/// The default of `--memory-budget`.
pub(crate) static MEMORY_BUDGET: LazyLock<u64> = LazyLock::new(|| budget(*LIMIT, &MEMINFO));

/// The memory that watches may use with that default, whatever its size.
pub(crate) static WATCH_BYTES_MIN: LazyLock<u64> =
    LazyLock::new(|| watch_bytes_min(*LIMIT, &MEMINFO));

static LIMIT: LazyLock<Option<u64>> = LazyLock::new(|| {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    group_limit(&groups, Path::new("/sys/fs/cgroup"))
});

static MEMINFO: LazyLock<String> =
    LazyLock::new(|| fs::read_to_string("/proc/meminfo").unwrap_or_default());

/// Half of the memory is for the index of the keys, the log, and the page cache.
fn budget(limit: Option<u64>, meminfo: &str) -> u64 {
    let half = |bytes: Option<u64>| {
        bytes.filter(|bytes| *bytes >= PLAUSIBLE_BYTES_MIN).map(|bytes| bytes / 2)
    };
    half(limit)
        .unwrap_or(BUDGET_WITHOUT_LIMIT)
        .min(half(machine_bytes(meminfo)).unwrap_or(u64::MAX))
}

fn watch_bytes_min(limit: Option<u64>, meminfo: &str) -> u64 {
    machine_bytes(meminfo).filter(|_| limit.is_none()).unwrap_or(0) / WATCH_SHARE_DIVISOR
}

/// `procfs-core` fails unless the file has all fields of Linux, which sandboxes do not provide.
fn machine_bytes(meminfo: &str) -> Option<u64> {
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    Some(total.split_whitespace().next()?.parse::<u64>().ok()?.saturating_mul(1024))
}

/// Returns the lowest memory limit of the process's control groups and their parents, in version 1 or 2.
fn group_limit(groups: &str, root: &Path) -> Option<u64> {
    let limit_of = |group: ProcessCGroup| {
        let controllers = group.controllers.join(",");
        let file = match &group.controllers[..] {
            [] => "memory.max",
            names if names.iter().any(|name| name == "memory") => "memory.limit_in_bytes",
            _ => return None,
        };
        let read = |group| {
            fs::read_to_string(root.join(&controllers).join(group).join(file))
                .ok()?
                .trim()
                .parse::<u64>()
                .ok()
        };
        Path::new(group.pathname.trim_start_matches('/')).ancestors().filter_map(read).min()
    };
    let groups = ProcessCGroups::from_read(groups.as_bytes()).ok()?;
    // Version 1 has a huge number for "no limit".
    groups.into_iter().filter_map(limit_of).min().filter(|limit| *limit < 1 << 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watches_get_a_share_of_a_machine_without_a_limit() {
        let machine = "MemTotal: 16777216 kB";
        assert_eq!(
            [None, Some(1 << 30)].map(|limit| watch_bytes_min(limit, machine)),
            [1 << 30, 0]
        );
    }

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

    #[test]
    fn the_budget_fits_the_machine_and_ignores_impossible_figures() {
        let small_board = "MemTotal:   262144 kB\n";
        assert_eq!(
            [None, Some(0), Some(1 << 40)].map(|limit| budget(limit, small_board)),
            [128 << 20; 3]
        );
        assert_eq!(
            ["", "MemTotal: 0 kB", small_board].map(|machine| budget(Some(64 << 20), machine)),
            [32 << 20; 3]
        );
    }
}
