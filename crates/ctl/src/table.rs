//! The table of all commands and flags. The parser, the help pages, the completion and the tests read it.
//!
//! The order of the commands in [`ROOT`] matters: it is the order in which etcdctl lists its suggestions for a mistyped
//! command.
//!
//! Three modules define the commands that etcdctl does not have: `usage` (`top` and `usage`, which show usage
//! statistics), `explore` (`ls`, `search` and `undo`), and `additional` (all others).

mod additional;
mod cluster;
mod console;
mod explore;
mod folder;
mod keys;
mod moving;
mod rehearse;
pub(crate) mod requests;
mod tenant;
mod usage;
mod users;
mod utility;

pub use cli::completion::COMPLETION;
pub use cluster::RESTORE_FLAGS;
pub use utility::GLOBAL;

use crate::command::Command;

/// The group that contains all top-level commands. Its name is empty, and every command accepts its flags.
pub static ROOT: Command = {
    let mut root = Command::group(
        "",
        "Reads and changes the keys of a cluster of Quorate or etcd, and manages the cluster.",
        &[
            &requests::GET,
            &requests::PUT,
            &requests::DEL,
            &keys::TXN,
            &keys::COMPACTION,
            &cluster::ALARM,
            &cluster::DEFRAG,
            &cluster::ENDPOINT,
            &cluster::MOVE_LEADER,
            &keys::WATCH,
            &utility::VERSION,
            &keys::LEASE,
            &cluster::MEMBER,
            &cluster::SNAPSHOT,
            &utility::MAKE_MIRROR,
            &utility::LOCK,
            &utility::ELECT,
            &users::AUTH,
            &users::USER,
            &users::ROLE,
            &utility::CHECK,
            &COMPLETION,
            &cluster::DOWNGRADE,
            &utility::OPTIONS,
            &cli::help::HELP,
            &additional::HISTORY,
            &additional::REVERT,
            &additional::TREE,
            &additional::DIFF,
            &additional::EXPORT,
            &additional::IMPORT,
            &additional::EDIT,
            &usage::DOCTOR,
            &usage::TOP,
            &usage::USAGE,
            &usage::LIMIT,
            &tenant::TENANT,
            &explore::LS,
            &explore::SEARCH,
            &explore::UNDO,
            &moving::MOVE,
            &moving::REVISION,
            &rehearse::REHEARSE,
            &console::CONSOLE,
            &folder::DEPLOY,
            &folder::COMPARE,
        ],
    );
    root.flags = GLOBAL;
    root.details = cli::help::MANUAL;
    root.topics = TOPICS;
    root
};

/// The headings of the main help page, and the commands below each heading. The commands that etcdctl does not have are
/// not listed here: `help.rs` adds them under a heading of their own.
const TOPICS: &[(&str, &[&str])] = &[
    ("Keys", &["get", "put", "del", "txn", "watch", "compaction", "lease"]),
    ("Cluster", &["member", "endpoint", "alarm", "defrag", "snapshot", "move-leader", "downgrade"]),
    ("Concurrency", &["lock", "elect"]),
    ("Authentication", &["auth", "user", "role"]),
    ("More", &["make-mirror", "check", "completion", "version", "options", "help"]),
];
