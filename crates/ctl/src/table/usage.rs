//! The definitions of the commands `top`, which shows the load by client, prefix or user, `usage`, which shows the
//! used space by prefix, and `limit`, which limits both. etcdctl does not have these commands.

use super::cluster::CLUSTER;
use crate::command::Command;
use crate::commands::{block_on, limit, top, usage};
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

pub(super) static LIMIT: Command = Command::group(
    "limit",
    "Limits the space of a prefix or the load of a client",
    &[
        &Command::leaf(|call| block_on(limit::set(call)), "set", "<prefix|tenant|user|certificate|address> <name>", "Sets or replaces the limits of a target")
        .details(
            "The rule holds at once on all members of Quorate. The limits of a client, and all rates,\n\
             count for each member separately. `top` shows who is delayed or rejected.\n\
             A tenant counts as one client, and keeps the default of each limit that its rule omits.",
        )
        .examples(&[
            "limit set prefix /teams/a/ --bytes 1GB # at most 1 GB of keys and values",
            "limit set address 10.0.0.7 --request-rate 0 # stop this client",
            "limit set address 10.0.1.0/24 --connections 500 # for all clients of this subnet together",
            "limit set tenant shop --leases 500000 # for all users of this tenant together",
            "limit set user ann --watches 1000 --report-only # try a limit",
        ])
        .flags(&[
            Flag::text("bytes", "of a prefix: size of its keys and values, such as 1GB"),
            Flag::text("keys", "of a prefix: number of keys"),
            Flag::text("write-rate", "of a prefix: written bytes per second, such as 5MB"),
            Flag::text("request-rate", "of a client: requests per second"),
            Flag::text("connections", "of a client: connections whose requests are served"),
            Flag::text("watches", "of a client: open watchers"),
            Flag::text("leases", "of a client: leases that it was granted"),
            Flag::switch("report-only", "counts the requests above a limit, but serves them"),
        ]),
        &Command::leaf(|call| block_on(limit::list(call)), "list", "", "Lists the limits with their use at one member").examples(&["limit list -w json # for programs"]),
        &Command::leaf(|call| block_on(limit::remove(call)), "remove", "<prefix|tenant|user|certificate|address> <name>", "Removes the limits of a target").examples(&["limit remove address 10.0.0.7 # serve this client again"]),
    ],
)
.only_in_quorate();

pub(super) static DOCTOR: Command = Command::leaf(
    |call| block_on(crate::commands::doctor::doctor(call)),
    "doctor",
    "[bundle-file]",
    "Examines the cluster, and prints its problems with their remedies",
)
.details("It changes no data. The exit code is 1 if there is a problem; advice does not change it.")
.examples(&[
    "doctor # one endpoint is enough",
    "doctor --before-stop m2 # fails if the cluster needs m2 now",
])
.flags(&[
    Flag::new("before-stop", Kind::List, "", "only checks that the quorum survives a stop of this member"),
    Flag::new("bundle", Kind::OptionalText, "", "also writes an archive for a support request, without secrets; the file - is standard output"),
    Flag::switch("include-key-names", "keeps the names of keys in the bundle"),
    Flag::new("threshold", Kind::List, "", "changes thresholds, as in sync-seconds=0.1"),
])
.only_in_quorate();
