//! Deliberate bugs, which tests enable to prove that the simulator finds them. They require the feature `planted-bugs`.

failpoint::planted_bugs! {
    cfg(feature = "planted-bugs"),
    pub enum Bug {
        /// A rewritten file replaces the old ones before it is synced (etcd issue 14685).
        RewriteNotSynced,
    }
}
