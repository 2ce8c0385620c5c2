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
     files would harm a running member. A host that does not respond stops nothing.",
)
.examples(&[
    "compare cluster # lists all differences",
    "compare cluster m1 --restart # before a copy and a restart",
])
.flags(&[
    Flag::switch("restart", "also fails if the quorum needs this member"),
    Flag::new("wait", Kind::Duration, "15s", "time for the other members to become ready"),
    Flag::switch("only-waiting", "also fails if this member has joined its cluster"),
    Flag::switch("force", "permits the copy without a comparison"),
])
.only_in_quorate();
