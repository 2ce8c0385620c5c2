//! The definitions of the commands `top`, which shows the load by client, prefix or user, and `usage`, which shows the
//! used space by prefix. etcdctl does not have these commands.

use super::cluster::CLUSTER;
use crate::command::Command;
use crate::commands::{block_on, top, usage};
use crate::flag::{Flag, Kind};

pub(super) static TOP: Command = Command::leaf(
    |call| block_on(top::top(call)),
    "top",
    "",
    "Shows which clients, prefixes or users cause the load",
)
.details(
    "On a terminal, the table is updated until you press q. The keys c, p and u change the grouping,\n\
     and < and > the column by which the rows are sorted.\n\
     \n\
     All figures are rates per second. The load estimates the work of the members: a put of a small\n\
     value is 1. In groups by prefix, a prefix with little load is added to its parent prefix. Only\n\
     members of Quorate have these figures. With authentication, only root may see them.",
)
.examples(&[
    "top --cluster # the load of all members, by client",
    "top --cluster --by prefix --sort written-bytes # the prefixes that grow, or change often",
    "top --once --interval 0 # the average since the start of the members",
    "top --cluster --lease 694d77aa9e38260f # the client that holds a lock with this lease",
    "top --once -w json # for programs",
])
.flags(&[
    CLUSTER,
    Flag::text("by", "client, prefix or user").default("client").choices(&["client", "prefix", "user"]),
    Flag::text("sort", "column by which the rows are sorted").default("load").choices(&[
        "load",
        "reads",
        "writes",
        "read-bytes",
        "written-bytes",
        "watches",
        "events",
        "event-bytes",
        "deletes",
        "slow-requests",
        "client",
        "user",
        "prefix",
    ]),
    Flag::new("interval", Kind::Duration, "2s", "time between two updates, from 100ms to 10m; 0 only with --once"),
    Flag::number("limit", "maximum number of rows").default("20"),
    Flag::text("lease", "prints the clients that use the lease with this hexadecimal ID, and exits"),
    Flag::switch("once", "prints one table and exits; the default without a terminal"),
])
.only_in_quorate();

pub(super) static USAGE: Command = Command::leaf(
    |call| block_on(usage::usage(call)),
    "usage",
    "[prefix]",
    "Shows which prefixes need the most space",
)
.details(
    "SIZE and KEYS count the current keys and values. OLD-SIZE and OLD-REVISIONS count earlier\n\
     values and deletions, which the next compaction removes. Only members of Quorate have these\n\
     figures. With authentication, only root may see them.",
)
.examples(&[
    "usage # the largest parts of the store",
    "usage /registry/ --depth 2 # up to the second slash after /registry/",
])
.flags(&[
    Flag::number(
        "depth",
        "number of levels below [prefix] to group by; 0 for the first level at which keys differ",
    ),
    Flag::number("limit", "maximum number of rows").default("20"),
])
.only_in_quorate();
