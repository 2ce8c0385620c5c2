//! The commands `ls` and `search`, which find keys, and `undo`, which restores keys. etcdctl does not have them.

use crate::backups;
use crate::command::Command;
use crate::commands::{block_on, explore};
use crate::flag::Flag;

const LIMIT: Flag = Flag::number("limit", "maximum number of results; 0 for all").default("1000");
const REV: Flag = Flag::number("rev", "revision to read; 0 for the latest");
const DELETED: Flag =
    Flag::switch("deleted", "also prints deleted keys, until a compaction removes them");

pub(super) static LS: Command = Command::leaf(
    |call| block_on(explore::ls(call)),
    "ls",
    "[prefix]",
    "Lists the keys and folders directly below a prefix",
)
.details(
    "A folder is the part of a key up to the next slash. For a folder, the command prints only the\n\
     number of its keys, so large folders do not slow it down.",
)
.examples(&[
    "ls /registry/ # the folders with the number of their keys, and the keys with their sizes",
    "ls /registry/pods/ --deleted # with keys that `undo` can restore",
])
.flags(&[LIMIT, REV, DELETED])
.only_in_quorate();

pub(super) static SEARCH: Command = Command::leaf(
    |call| block_on(explore::search(call)),
    "search",
    "<text>...",
    "Finds keys by parts of their names",
)
.details("A key matches if its name contains each text, in any order. Values are not searched.")
.examples(&["search web prod --prefix /registry/pods/ # pods whose name contains web and prod"])
.flags(&[
    Flag::text("prefix", "searches only keys with this prefix; the prefix itself is not searched"),
    Flag::switch("match-case", "distinguishes upper and lower case"),
    LIMIT,
    REV,
    DELETED,
])
.only_in_quorate();

pub(super) static UNDO: Command = Command::leaf(
    |call| block_on(explore::undo(call)),
    "undo",
    "<key>",
    "Restores a key, or all keys with a prefix, as they were at a revision",
)
.details(
    "Keys that did not exist at the revision are deleted. A key that the command recreates gets its\n\
     old lease if that lease still exists; other keys keep their present lease. With --prefix, the\n\
     command names and leaves out locks, new keys with a lease, and the keys of expired leases.\n\
     \n\
     Many keys are restored in several transactions. If another client changes a key at the same time,\n\
     the command names it, restores the other keys, and exits with 1.\n\
     Without --command-timeout, the command waits until all keys are restored.",
)
.examples(&[
    "undo /app/ --prefix --revision 1042 --dry-run # prints the changes without making them",
    "undo /app/name --revision 1042 # restores a single key",
    "undo /app/name --from snapshot.db # takes the value from a snapshot file",
])
.flags(&[
    Flag::number("revision", "revision whose values to restore"),
    Flag::text("at", "time instead of a revision, such as 14:05 or \"10m ago\""),
    crate::old_state::FROM,
    Flag::switch("other-cluster", "accepts a snapshot file that lists none of this cluster's members"),
    crate::old_state::SKIP_HASH_CHECK,
    backups::TIMELINE,
    backups::PRIVATE_KEY_FILE,
    Flag::switch("prefix", "restores all keys with this prefix"),
    Flag::switch("only-deleted", "brings back missing keys, and neither changes nor deletes any other"),
    Flag::switch("include-busy", "also overwrites keys that another client changes at the same time"),
    Flag::switch("include-locks", "also restores and deletes locks; two clients can then hold one"),
    Flag::switch("dry-run", "prints the changes without making them"),
    Flag::switch("diff", "with --dry-run, also prints the lines that would change"),
    super::requests::SHOW_SECRETS,
])
.only_in_quorate();
