//! Settings of a raft node, passed to [`crate::RawNode::new`].

/// How a leader verifies, before it serves a read, that it is still the leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ReadOnlyOption {
    /// The leader confirms its leadership with a quorum (thesis section 6.4). Independent of clocks.
    #[default]
    Safe,
    /// The leader assumes that no other leader is elected within an election timeout after it last heard from a quorum
    /// (leader lease). Stale reads are possible if clock drift is unbounded. Requires `check_quorum`.
    LeaseBased,
}

/// The settings of one node. Times are in ticks, sizes in bytes.
#[derive(Debug, Clone)]
pub struct Config {
    /// The node's id. Must not be 0 or one of the ids reserved for the storage threads ([`crate::LOCAL_APPEND_THREAD`],
    /// [`crate::LOCAL_APPLY_THREAD`]).
    pub id: u64,
    /// Minimum number of ticks without a message from a leader before a node starts an election. The actual timeout is
    /// drawn at random from `[election_tick, 2 * election_tick)`, and drawn again for each election.
    pub election_tick: u32,
    /// Ticks between a leader's heartbeats.
    pub heartbeat_tick: u32,
    /// The last applied index, on restart. Entries up to it are not returned for applying again.
    pub applied: u64,
    /// Return storage and apply work as messages to [`crate::LOCAL_APPEND_THREAD`] and [`crate::LOCAL_APPLY_THREAD`],
    /// which are acknowledged when done. Otherwise the application must finish each `Ready` before it calls `advance`.
    pub async_storage_writes: bool,
    /// With `async_storage_writes`: return committed entries for applying before they are durable on this node. The
    /// application must then not persist any state that is ahead of its durable log.
    ///
    /// Without `async_storage_writes`, this setting is not used, and must be false. In that mode, a `Ready` can always
    /// contain committed entries that are not durable yet. This is safe because the application stores the entries of
    /// a `Ready` before it applies any.
    pub apply_unstable: bool,
    /// With `async_storage_writes`: request votes before this node's term, vote and log are durable, as etcd-io/raft
    /// does. This is unsafe: a candidate that crashes before they are durable can campaign again in the same term,
    /// possibly with a shorter log, and receive the same votes (see 0003 in `docs/decisions`).
    pub early_vote_requests: bool,
    /// Maximum encoded bytes of the entries in one append message. A single larger entry is still sent, so 0 means one
    /// entry per append.
    pub max_size_per_msg: u64,
    /// Maximum encoded bytes of entries that are returned for applying and not yet applied. As in etcd, the limit
    /// applies to the sum over all `Ready`s. A single larger entry is still returned. 0 means `max_size_per_msg`.
    pub max_committed_size_per_ready: u64,
    /// Maximum payload bytes of a leader's proposals that are not yet applied (as in etcd, committed ones count
    /// too). Further proposals are dropped. If all earlier proposals are applied, a proposal of any size is accepted. 0
    /// means no limit.
    pub max_uncommitted_entries_size: u64,
    /// Maximum number of in-flight appends per follower.
    pub max_inflight_msgs: usize,
    /// Maximum payload bytes in flight per follower; 0 means no limit.
    pub max_inflight_bytes: u64,
    /// A leader steps down if it does not hear from a quorum for an election timeout, and a follower that hears from
    /// its leader ignores vote requests, except those of a leadership transfer.
    pub check_quorum: bool,
    /// Run a pre-vote before each election (thesis section 9.6), so that a node that rejoins the cluster does not
    /// disrupt a working leader.
    pub pre_vote: bool,
    /// How reads are made linearizable.
    pub read_only_option: ReadOnlyOption,
    /// A leader responds to a follower's read without a round of heartbeats, if the two are a quorum. Independent of
    /// clocks. etcd-io/raft always sends the heartbeats.
    pub senders_confirm_reads: bool,
    /// Drop proposals made on a follower instead of forwarding them to the leader.
    pub disable_proposal_forwarding: bool,
    /// Append membership changes to the log without checking them against the current configuration, and even if
    /// another change is in progress. The application must then not propose changes that cannot be applied.
    pub disable_conf_change_validation: bool,
    /// A leader that is removed or demoted to a learner steps down.
    pub step_down_on_removal: bool,
    /// Seed of the randomized election timeouts, combined with `id`. Everything else is deterministic.
    pub seed: u64,
}

impl Default for Config {
    /// Returns the settings of an etcd server, without an id: the caller must set it.
    fn default() -> Self {
        Config {
            id: crate::NONE,
            election_tick: 10,
            heartbeat_tick: 1,
            applied: 0,
            async_storage_writes: false,
            apply_unstable: false,
            early_vote_requests: false,
            max_size_per_msg: 1 << 20,
            max_committed_size_per_ready: 0,
            max_uncommitted_entries_size: 0,
            max_inflight_msgs: 512,
            max_inflight_bytes: 0,
            check_quorum: true,
            pre_vote: true,
            read_only_option: ReadOnlyOption::Safe,
            senders_confirm_reads: false,
            disable_proposal_forwarding: false,
            disable_conf_change_validation: false,
            step_down_on_removal: false,
            seed: 0,
        }
    }
}

/// An invalid setting, or an error while reading the stored state.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// A field has an invalid value.
    #[error("raft config {field}: {fix}")]
    Invalid {
        /// The field's name.
        field: &'static str,
        /// How to fix the value, stated as a requirement, such as "must be at least 1".
        fix: &'static str,
    },
    /// The storage could not be read.
    #[error("raft cannot read its storage")]
    Storage(#[from] crate::StorageError),
    /// The stored configuration is not valid for any cluster.
    #[error("the stored configuration is not valid")]
    ConfState(#[from] crate::confchange::ChangeError),
    /// The stored commit index or applied index is not within the log.
    #[error("{what} {index} is out of range [{low}, {high}] of the stored log")]
    OutOfLog {
        /// The name of the index.
        what: &'static str,
        /// Its value.
        index: u64,
        /// The lowest valid value.
        low: u64,
        /// The highest valid value.
        high: u64,
    },
}

impl Config {
    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        // Each rule consists of a condition that must be true, the field's name, and the error text.
        let rules = [
            (self.id != crate::NONE, "id", "must not be 0, which means no node"),
            (!crate::is_local_target(self.id), "id", "must not be a storage thread's id"),
            (self.heartbeat_tick > 0, "heartbeat_tick", "must be at least 1"),
            (
                self.election_tick > self.heartbeat_tick,
                "election_tick",
                "must be greater than heartbeat_tick; ten times as much is usual",
            ),
            (self.max_inflight_msgs > 0, "max_inflight_msgs", "must be at least 1"),
            (
                self.max_inflight_bytes == 0 || self.max_inflight_bytes >= self.max_size_per_msg,
                "max_inflight_bytes",
                "must be 0 or at least max_size_per_msg",
            ),
            (
                self.read_only_option == ReadOnlyOption::Safe || self.check_quorum,
                "check_quorum",
                "must be set when read_only_option is lease based",
            ),
            (
                self.async_storage_writes || !self.apply_unstable,
                "apply_unstable",
                "must be false unless async_storage_writes is set",
            ),
        ];
        match rules.into_iter().find(|(holds, ..)| !holds) {
            Some((_, field, fix)) => Err(ConfigError::Invalid { field, fix }),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_settings_are_rejected() {
        let good = || Config { id: 1, ..Config::default() };
        assert!(good().validate().is_ok());
        let lease_based = ReadOnlyOption::LeaseBased;
        for (config, wanted) in [
            (Config::default(), "id"),
            (Config { id: crate::LOCAL_APPEND_THREAD, ..good() }, "id"),
            (Config { heartbeat_tick: 0, ..good() }, "heartbeat_tick"),
            (Config { heartbeat_tick: 10, ..good() }, "election_tick"),
            (Config { max_inflight_msgs: 0, ..good() }, "max_inflight_msgs"),
            (Config { max_inflight_bytes: 1, ..good() }, "max_inflight_bytes"),
            (
                Config { read_only_option: lease_based, check_quorum: false, ..good() },
                "check_quorum",
            ),
            (Config { apply_unstable: true, ..good() }, "apply_unstable"),
        ] {
            let result = config.validate();
            let is_named =
                matches!(&result, Err(ConfigError::Invalid { field, .. }) if *field == wanted);
            assert!(is_named, "{wanted}: {result:?}");
        }
    }
}
