//! The reports with which members agree on one writer, and on the settings that can do lasting harm.

/// A member's reply to a poll. A member without a backup sends the default.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Report {
    #[prost(uint64, tag = "1")]
    pub(crate) member: u64,
    /// A hash. Members with different locations write separate backups.
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) location: Vec<u8>,
    #[prost(bool, tag = "3")]
    pub(crate) is_writing: bool,
    /// The last index that this member's writer has found restorable.
    #[prost(uint64, tag = "4")]
    pub(crate) saved: u64,
    /// 0 if the member's release reports none of the remaining fields.
    #[prost(int64, tag = "5")]
    pub(crate) retention_millis: i64,
    #[prost(bool, tag = "6")]
    pub(crate) encrypts: bool,
    /// The member's clock, or 0.
    #[prost(int64, tag = "7")]
    pub(crate) time: i64,
    /// The name of the last piece of the writer's current base.
    #[prost(string, tag = "8")]
    pub(crate) base: String,
    /// Whether the member doubts that the saved entries can be restored.
    #[prost(bool, tag = "9")]
    pub(crate) has_doubt: bool,
    /// The subfolder in which the member has last found its cluster's base. Empty for a bucket.
    #[prost(string, tag = "10")]
    pub(crate) root: String,
}

impl Report {
    /// Returns the report for use in a later poll, in which its time means nothing.
    #[must_use]
    pub fn for_later_poll(&self) -> Self {
        Self { time: 0, ..self.clone() }
    }
}

/// The result of the last poll.
#[derive(Default)]
pub(crate) struct Peers {
    /// The reports of the other members with the same location.
    pub reports: Vec<Report>,
    replies: usize,
    silent: usize,
}

impl Peers {
    /// `replies` has an item for each other member of the cluster.
    pub(crate) fn new(own: &Report, replies: Vec<Option<Report>>) -> Self {
        let silent = replies.iter().filter(|reply| reply.is_none()).count();
        let count = replies.len() - silent;
        let mut reports = Vec::from_iter(replies.into_iter().flatten());
        reports.retain(|peer| peer.location == own.location && peer.member != own.member);
        Self { reports, replies: count, silent }
    }

    /// Returns the report of the writer that has precedence.
    pub(crate) fn writer(&self) -> Option<&Report> {
        self.reports.iter().filter(|peer| peer.is_writing).min_by_key(|peer| peer.member)
    }

    /// Returns true if the settings of all members are known. Silence is no agreement.
    pub(crate) fn are_all_known(&self) -> bool {
        self.silent == 0 && self.reports.iter().all(|peer| peer.retention_millis > 0)
    }

    /// Returns true if this member and those that have replied are a majority.
    pub(crate) fn is_majority_known(&self) -> bool {
        self.replies >= self.silent
    }

    pub(crate) fn any_encrypts(&self) -> bool {
        self.reports.iter().any(|peer| peer.encrypts)
    }

    /// Returns the longest retention that a member has. One that is unknown may still have the `previous` one.
    pub(crate) fn retention(&self, own: i64, previous: i64) -> i64 {
        let least = if self.are_all_known() { own } else { own.max(previous) };
        self.reports.iter().map(|peer| peer.retention_millis).fold(least, i64::max)
    }
}
