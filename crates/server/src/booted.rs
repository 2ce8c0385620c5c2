//! [`Booted`]: the open files of a member, from which its state and its stages are created.

use crate::data_dir::Dirs;
use crate::log_storage::LogStorage;
use apply::RestoredMachine;
use member::Member;
use raft::RawNode;
use wal::internal::stage::WalStage;
use wal::snap::Snapshotter;

/// A member that is ready to run.
pub(crate) struct Booted {
    pub id: u64,
    pub cluster_id: u64,
    pub raw: RawNode<LogStorage>,
    pub wal: WalStage,
    pub snapshotter: Snapshotter,
    pub dirs: Dirs,
    pub restored: RestoredMachine,
    /// Members to which this member must connect before it has received the log entries that add them.
    pub remotes: Vec<Member>,
    /// Index of the snapshot with which the log starts; 0 if there is none.
    pub snapshot_index: u64,
    /// Raft passes the entries after this index to the apply stage. The store may already contain some of them.
    pub applied: u64,
    /// Index of the last durable entry of the log.
    pub durable: u64,
}
