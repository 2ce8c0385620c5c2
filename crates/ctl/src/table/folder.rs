//! The commands for the folder of `quorateutl prepare`. etcdctl does not have them.

use crate::command::Command;
use crate::commands::{block_on, folder};
use crate::flag::{Flag, Kind};

pub(super) static DEPLOY: Command = Command::leaf(
    |call| block_on(folder::deploy(call)),
    "deploy",
    "<folder> [<name>...]",
    "Copies the folder of `quorateutl prepare` to its hosts, and starts or restarts the members",
)
.details(
    "It runs `ssh <host> sudo bash`. It changes nothing if the folder is outdated. It starts stopped\n\
     members first, and then restarts changed ones one at a time, while the others form a quorum.\n\
     It stops at the first failure. After a failure or Ctrl-C, the same command continues.",
)
.examples(&[
    "deploy cluster # all hosts",
    "deploy cluster --dry-run # only shows the differences",
    "deploy cluster m1 m2 # while the host of m3 is down",
])
.flags(&[
    Flag::switch("dry-run", "shows the plan and the differences, and changes nothing"),
    Flag::switch("bucket-credentials", "also copies your variables AWS_* or your profile, for the backup"),
    Flag::switch("restart", "also restarts members whose files and program are unchanged"),
    Flag::new("start-timeout", Kind::Duration, "5m", "time for a member to become ready"),
    Flag::new("wait", Kind::Duration, "15s", "time for the others to form a quorum without a member"),
    Flag::switch("force", "continues although the folder seems outdated, or the quorum needs a member"),
])
.only_in_quorate();

pub(super) static COMPARE: Command = Command::leaf(
    |call| block_on(folder::compare(call)),
    "compare",
    "<folder>",
    "Compares the folder of `quorateutl prepare` with the running cluster",
)
.details(
    "It takes the hosts and the certificate from the folder, and needs no ssh. The exit code is 1 if\n\
     a copy of the files would harm a running member.",
)
.examples(&["compare cluster # lists all differences"])
.takes_one_argument()
.advice("To copy the files and restart members, run `quoratectl deploy <folder> [<name>...]`.")
.only_in_quorate();
