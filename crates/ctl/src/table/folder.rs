//! The command `compare`, for the folder of `quorateutl prepare`. etcdctl does not have it.

use crate::command::Command;
use crate::commands::{block_on, folder};
use crate::flag::{Flag, Kind};

pub(super) static COMPARE: Command = Command::leaf(
    |call| block_on(folder::compare(call)),
    "compare",
    "<folder> [<name>[=<host>]]",
    "Compares the folder of `quorateutl prepare` with the running cluster",
)
.details(
    "It takes the hosts and the certificate from the folder. The exit code is 1 if a copy of the\n\
     files would harm a running member. A host that does not respond stops no copy. The lines of\n\
     `prepare` have --step, with which it also asks such hosts through ssh, and records the restart.",
)
.examples(&[
    "compare cluster # lists all differences",
    "compare cluster m1 --restart # before a copy and a restart",
])
.flags(&[
    Flag::switch("restart", "also fails if the quorum needs this member"),
    Flag::new("wait", Kind::Duration, "15s", "time for the other members to become ready"),
    Flag::switch("only-waiting", "also fails if this member has joined its cluster"),
    Flag::text("step", "place in a line of `prepare`: start or change before the copy, done at the end"),
    Flag::switch("force", "permits the copy without a comparison"),
])
.only_in_quorate();
