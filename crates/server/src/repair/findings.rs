//! [`Repairs`], the one place that receives "this is damaged". It has no I/O, so any thread can report to it.

use crate::boot::callers::Callers;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Notify;

/// The part of a member's data that is damaged. Later parts need larger repairs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[non_exhaustive]
pub enum Part {
    /// Records of the store. The member repairs them while it runs.
    Records = 0,
    /// A snapshot file, or a file of the log.
    Log = 1,
    /// The store, in a way that only a whole copy from a peer repairs.
    Store = 2,
    /// The files are intact, but a majority has other keys, users or leases. The member must not serve them.
    State = 3,
    /// Votes or entries that the member has acknowledged. It must not use its id again.
    Promises = 4,
}

impl Part {
    /// All parts.
    pub const ALL: &[Self] = &[Self::Records, Self::Log, Self::Store, Self::State, Self::Promises];

    /// Returns the name in log lines and metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Records => "records",
            Self::Log => "log",
            Self::Store => "store",
            Self::State => "state",
            Self::Promises => "promises",
        }
    }
}

/// The damage of a member, and its repairs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RepairStatus {
    /// The first finding for each part that is not repaired yet. It names files and offsets, and no keys.
    pub damage: BTreeMap<Part, String>,
    /// The number of completed repairs in this data directory.
    pub repaired: BTreeMap<Part, u64>,
    /// The reason why a repair cannot proceed.
    pub waits_for: Option<String>,
    /// Whether the member has reached its limit of repairs for a day.
    pub is_exhausted: bool,
    /// The members that have contradicted this one, with [`Part::State`].
    pub(crate) majority: Vec<u64>,
    /// Whether the member should be stopped and started again, because its start repairs the damage.
    pub needs_restart: bool,
    /// The member's id, while it waits for a new one.
    pub(crate) lost_id: Option<u64>,
    pub(crate) plan: Plan,
}

/// The state of the repairs that span several processes.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Plan {
    /// The Unix times of the latest whole stores and new ids, in seconds.
    #[prost(uint64, repeated, tag = "1")]
    pub replaced_at: Vec<u64>,
    /// Whether damage in the store has stopped the member.
    #[prost(bool, tag = "2")]
    pub is_store_unusable: bool,
    #[prost(message, optional, tag = "3")]
    pub replacement: Option<Replacement>,
    /// Whether the member is a learner that replaces a voter.
    #[prost(bool, tag = "4")]
    pub must_promote: bool,
    /// An entry that the store had, and the log has lost. Further damage can remove it from the store too.
    #[prost(uint64, tag = "5")]
    pub lost_index: u64,
}

impl Plan {
    /// Returns true if the cluster has given this member a new id, with which it has not started yet.
    pub(crate) fn is_admitted(&self) -> bool {
        self.replacement.as_ref().is_some_and(|replacement| replacement.is_admitted)
    }
}

/// A request for a new id that the cluster may have received.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Replacement {
    #[prost(fixed64, tag = "1")]
    pub old_id: u64,
    #[prost(fixed64, tag = "2")]
    pub cluster_id: u64,
    /// The URLs of the other members.
    #[prost(string, repeated, tag = "3")]
    pub peer_urls: Vec<String>,
    #[prost(bool, tag = "4")]
    pub is_voter: bool,
    #[prost(bool, tag = "5")]
    pub is_admitted: bool,
}

/// Maximum number of whole stores and new ids in a day. A failing disk would otherwise load the cluster forever.
const REPLACEMENTS_MAX: usize = 3;
const DAY_SECONDS: u64 = 24 * 60 * 60;

/// The findings of one member. It exists before the member has started, because most repairs are a part of the start.
#[derive(Debug)]
pub struct Repairs {
    status: Mutex<RepairStatus>,
    changed: Notify,
    /// A secret in this member's requests for data. The peer has it confirmed at the member's stored URL, so other
    /// programs that reach a peer port cannot read keys.
    pub(crate) ticket: u64,
    /// The members that have tried to connect while the start waits.
    pub(crate) callers: Arc<Callers>,
}

impl Default for Repairs {
    fn default() -> Self {
        let ticket = getrandom::u64().expect("the system has a source of random numbers");
        Self { status: Mutex::default(), changed: Notify::new(), ticket, callers: Arc::default() }
    }
}

impl Repairs {
    /// Returns the present state.
    #[must_use]
    pub fn status(&self) -> RepairStatus {
        self.status.lock().clone()
    }

    /// Waits until the state satisfies a condition.
    pub async fn wait_for(&self, condition: impl Fn(&RepairStatus) -> bool) {
        loop {
            let changed = self.changed.notified();
            if condition(&self.status.lock()) {
                return;
            }
            changed.await;
        }
    }

    pub(crate) fn has(&self, part: Part) -> bool {
        self.status.lock().damage.contains_key(&part)
    }

    /// Reports damage. Further reports for the same part have no effect until it is repaired.
    pub(crate) fn report(&self, part: Part, finding: &str) {
        if !self.has(part) {
            tracing::error!(part = part.name(), finding, "found damage");
            self.update(|status| _ = status.damage.insert(part, finding.to_owned()));
        }
    }

    /// Reports that the members in `majority` have another state than this one.
    pub(crate) fn report_difference(&self, finding: &str, majority: Vec<u64>) {
        self.update(|status| status.majority = majority);
        self.report(Part::State, finding);
    }

    /// Reports that all known damage of a part is gone. `source` says where the intact data came from.
    pub(crate) fn repaired(&self, part: Part, source: &str) {
        self.update(|status| {
            if status.damage.remove(&part).is_some() {
                tracing::warn!(part = part.name(), source, "repaired the damage");
                *status.repaired.entry(part).or_default() += 1;
                (status.waits_for, status.is_exhausted) = (None, false);
            }
        });
    }

    /// Withdraws the findings about the store, because all of it can be read now. Their cause has passed.
    pub(crate) fn store_verified(&self) {
        self.update(|status| status.plan.is_store_unusable = false);
        for part in [Part::Records, Part::Store] {
            self.repaired(part, "the store, which is readable again");
        }
    }

    /// Records that the store has had the entry `index`, and the log has lost it.
    pub(crate) fn lost_entry(&self, index: u64) {
        self.update(|status| status.plan.lost_index = status.plan.lost_index.max(index));
    }

    /// Lets other damaged members know that the member `id` will not vote again.
    pub(crate) fn needs_new_id(&self, id: u64) {
        self.update(|status| status.lost_id = Some(id));
    }

    pub(crate) fn requests_new_id(&self, replacement: Replacement) {
        self.update(|status| status.plan.replacement = Some(replacement));
    }

    /// Records that the member has started.
    pub(crate) fn opened(&self, is_forced: bool) {
        if is_forced {
            self.repaired(Part::State, "--force-new-cluster");
        }
        self.update(|status| {
            (status.lost_id, status.plan.is_store_unusable, status.plan.lost_index) =
                (None, false, 0);
            let ended = status.plan.replacement.take_if(|started| is_forced || started.is_admitted);
            if let Some(admitted) = ended.filter(|ended| ended.is_admitted) {
                status.plan.must_promote = admitted.is_voter;
            }
        });
    }

    /// Returns true if the member may get a whole store or a new id at the Unix time `now`.
    pub(crate) fn may_replace_data(&self, now: u64) -> bool {
        self.update(|status| {
            // The clock may have been set back.
            status.plan.replaced_at.retain(|time| time.abs_diff(now) < DAY_SECONDS);
            status.is_exhausted = status.plan.replaced_at.len() >= REPLACEMENTS_MAX;
        });
        !self.status().is_exhausted
    }

    /// Reports that the member has a new store and a new log.
    pub(crate) fn replaced_data(&self, source: &str, now: u64) {
        self.update(|status| {
            status.plan.replaced_at.push(now);
            status.waits_for = None;
        });
        for part in [Part::Records, Part::Log, Part::Store, Part::State] {
            self.repaired(part, source);
        }
    }

    /// Reports why a repair cannot proceed, with the remedy. Logs the reason if it is new.
    pub(crate) fn waits(&self, reason: &str) {
        self.update(|status| {
            if status.waits_for.replace(reason.to_owned()).as_deref() != Some(reason) {
                tracing::error!(reason, "the repair waits");
            }
        });
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut RepairStatus)) {
        change(&mut self.status.lock());
        self.changed.notify_waiters();
    }
}
