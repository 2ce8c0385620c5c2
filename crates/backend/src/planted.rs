//! Deliberate bugs, which tests enable to prove that the simulator finds them. They require the feature `planted-bugs`.

failpoint::planted_bugs! {
    cfg(feature = "planted-bugs"),
    pub enum Bug {
        /// The new file of a rewrite (`compact.rs`) replaces the old files before it is synced. A rewrite corresponds
        /// to etcd's defragmentation. In etcd issue 14685, a crash during a defragmentation changed the revision.
        RewriteNotSynced,
    }
}
