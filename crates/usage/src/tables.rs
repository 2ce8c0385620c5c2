//! The tables with the request counters of each key prefix and each user. This crate calls the counters *figures*.

use crate::prefix;
use crate::table::{ShardLimits, Table};
use foldhash::fast::RandomState;

limits::limit! {
    /// Maximum number of prefixes with their own figures, in each of 16 shards. This many fill a hash table of 2048
    /// slots. One more would double its size, and the figures of a member would need more than 16 MiB in total.
    const PREFIXES_PER_SHARD_MAX: usize = 1792, random_min 2;

    /// Maximum size in bytes of the names of all prefixes in a shard. A prefix of Kubernetes has about 50 bytes.
    const PREFIX_BYTES_PER_SHARD_MAX: usize = 160 << 10, random_min 1;

    /// Maximum number of users with their own figures, in each of 16 shards.
    pub(crate) const USERS_PER_SHARD_MAX: usize = 56, random_min 2;

    /// Maximum size in bytes of the names of all users in a shard.
    const USER_BYTES_PER_SHARD_MAX: usize = 8 << 10, random_min 1;
}

/// The number of shards of a table. Requests on different processors rarely wait for the same one.
pub(crate) const SHARDS: usize = 16;

/// The request counters by prefix and by user.
#[derive(Debug)]
pub(crate) struct Tables {
    pub prefixes: Table<SHARDS>,
    pub users: Table<SHARDS>,
}

impl Tables {
    pub(crate) fn new(hasher: &RandomState) -> Self {
        let prefix_limits = ShardLimits {
            rows: PREFIXES_PER_SHARD_MAX.get(),
            name_bytes: PREFIX_BYTES_PER_SHARD_MAX.get(),
        };
        let user_limits = ShardLimits {
            rows: USERS_PER_SHARD_MAX.get(),
            name_bytes: USER_BYTES_PER_SHARD_MAX.get(),
        };
        // A full shard merges rows into their parents. The parent of every user is the row without a name.
        Self {
            prefixes: Table::new(prefix_limits, prefix::parent, hasher.clone()),
            users: Table::new(user_limits, |_| b"", hasher.clone()),
        }
    }

    /// Starts a new measurement period. Each row has counters for the current period (`recent`), and for all earlier
    /// periods together (`older`). This adds `recent` to `older`, and resets `recent`.
    pub(crate) fn start_period(&self) {
        self.prefixes.start_period();
        self.users.start_period();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of prefixes and of users that a shard keeps. Their names have six bytes.
    fn rows_per_shard() -> [usize; 2] {
        let tables = Tables::new(&RandomState::default());
        [tables.prefixes.fill_shard(), tables.users.fill_shard()]
    }

    #[test]
    fn a_shard_has_a_maximum_number_of_rows() {
        let _limits = (PREFIXES_PER_SHARD_MAX.set(3), USERS_PER_SHARD_MAX.set(5));
        assert_eq!(rows_per_shard(), [3, 5]);
    }

    #[test]
    fn the_names_in_a_shard_have_a_maximum_size() {
        for (bytes, rows) in [(18, 3), (17, 2)] {
            let _limits =
                (PREFIX_BYTES_PER_SHARD_MAX.set(bytes), USER_BYTES_PER_SHARD_MAX.set(bytes));
            assert_eq!(rows_per_shard(), [rows; 2], "{bytes} bytes");
        }
    }
}
