//! The command `rehearse`, which tests a continuous backup. etcdctl does not have it.

use crate::backups::{PRIVATE_KEY_FILE, TIMELINE};
use crate::command::Command;
use crate::commands::{block_on, rehearse};
use crate::flag::{Flag, Kind};

pub(super) static REHEARSE: Command = Command::leaf(
    |call| block_on(rehearse::rehearse(call)),
    "rehearse",
    "",
    "Restores the continuous backup into a temporary folder, and compares it with the cluster",
)
.details(
    "It changes neither the cluster nor the backup. TMPDIR needs as much space as the store.\n\
     The exit code is 1 if the backup cannot restore the cluster's present keys.",
)
.examples(&["rehearse --private-key-file backup.key # for cron"])
.flags(&[
    Flag::text("from", "continuous backup, if its location here is not the members' --backup-to"),
    TIMELINE,
    PRIVATE_KEY_FILE,
    Flag::new(
        "wait",
        Kind::Duration,
        "1m30s",
        "time for which the backup may lag behind the cluster",
    ),
])
.only_in_quorate();
