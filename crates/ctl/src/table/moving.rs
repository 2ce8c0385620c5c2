//! The commands `move` and `revision`. etcdctl does not have them.

use super::utility::{
    DEST_CACERT, DEST_CERT, DEST_INSECURE_TRANSPORT, DEST_KEY, DEST_PASSWORD, DEST_USER,
};
use crate::command::Command;
use crate::commands::{block_on, moving, revision};
use crate::flag::{Flag, Kind};

pub(super) static MOVE: Command = Command::leaf(
    |call| block_on(moving::run(call)),
    "move",
    "<prefix>",
    "Moves keys with their leases to a running Quorate, from Quorate, etcd or kine",
)
.details(
    "The global flags name the source. The command raises the destination's revision, copies the keys,\n\
     and then follows their changes. Repeat it after an interruption. With authentication, it needs\n\
     root at the destination.\n\
     \n\
     --finish freezes the prefix at the source, waits for the last change, and compares both sides.\n\
     It can run beside the command that follows. Then point the clients to the destination. Nothing is\n\
     deleted at the source.",
)
.examples(&[
    "move /registry/events/ --dest-endpoints 10.1.0.1:2379 # copies, and follows",
    "move /registry/events/ --dest-endpoints 10.1.0.1:2379 --finish # ends the move",
])
.flags(&[
    Flag::new("dest-endpoints", Kind::List, "", "like --endpoints, for the other cluster"),
    Flag::switch("finish", "freezes the prefix at the source, and ends the move"),
    Flag::switch("writers-stopped", "lets --finish do without a freeze, because no client writes the prefix"),
    Flag::switch("unfreeze", "only lifts the freeze at the source"),
    DEST_CERT,
    DEST_KEY,
    DEST_CACERT,
    DEST_INSECURE_TRANSPORT,
    DEST_USER,
    DEST_PASSWORD,
])
.only_in_quorate();

pub(super) static REVISION: Command = Command::group(
    "revision",
    "Raises the revision of a running cluster",
    &[&Command::leaf(
        |call| block_on(revision::raise(call)),
        "raise",
        "",
        "Raises the revision, and keeps the history",
    )
    .details(
        "Use it after the store has gone back, such as after a restore with etcd's tools. A client that\n\
         remembers a skipped revision then gets the error for a compaction, and lists its keys again.\n\
         All members must respond, and run a current Quorate. With authentication, only root may raise.",
    )
    .examples(&["revision raise # by a billion"])
    .flags(&[
        Flag::number("by", "number of revisions to add").default("1000000000"),
        Flag::number("above", "revision to which they are added, if that is higher than the present one"),
    ])],
)
.only_in_quorate();
