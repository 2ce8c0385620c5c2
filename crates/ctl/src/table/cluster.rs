//! The definitions of the commands for the cluster and its members, with their flags and help texts.
//!
//! The arguments of `Command::leaf` are the function that runs the command, its name, the synopsis of its arguments
//! (empty if it has none), and its description. A `shared` flag of a group is also accepted by the group's commands.
//! On a flag of a leaf command, `shared` has no effect. In an example, the text after ` # ` is its explanation.

use super::requests::CONSISTENCY;
use crate::command::Command;
use crate::commands::{block_on, cluster, endpoint, offline, scale_down, snapshot};
use crate::flag::{Flag, Kind};
use api::etcdserverpb::downgrade_request::DowngradeAction;

pub(super) const CLUSTER: Flag =
    Flag::switch("cluster", "uses the endpoints of all members instead of --endpoints").shared();

const PEER_URLS: Flag = Flag::text("peer-urls", "peer URLs of the member, separated by commas");

pub(super) static ALARM: Command = Command::group(
    "alarm",
    "Manages alarms, which report full or corrupt databases",
    &[
        &Command::leaf(|call| block_on(cluster::disarm(call)), "disarm", "", "Disarms all alarms")
            .details(
                "First remove the cause: free space in the database, or replace the corrupt member.",
            ),
        &Command::leaf(|call| block_on(cluster::alarms(call)), "list", "", "Lists all alarms"),
    ],
);

pub(super) static DEFRAG: Command = Command::leaf(
    |call| match call.text("data-dir") {
        "" => block_on(endpoint::defrag(call)),
        _ => offline(call),
    },
    "defrag",
    "",
    "Releases the unused disk space of members",
)
.details(
    "A member of etcd does not respond to clients in the meantime. Quorate releases unused space\n\
     automatically.",
)
.flags(&[
    CLUSTER,
    Flag::text(
        "data-dir",
        "data directory of a stopped server to defragment, instead of the endpoints",
    )
    .removed_from_etcd(),
]);

pub(super) static ENDPOINT: Command = {
    let mut group = Command::group(
        "endpoint",
        "Shows the state of each member",
        &[
            &Command::leaf(
                |call| block_on(endpoint::health(call)),
                "health",
                "",
                "Checks that each member reaches a quorum and reports no alarm",
            )
            .examples(&["endpoint health --cluster # all members; the command fails if a member is unhealthy"]),
            &Command::leaf(
                |call| block_on(endpoint::status(call)),
                "status",
                "",
                "Prints version, database size, leader and raft index of each member",
            )
            .examples(&["endpoint status --cluster -w table # a table with headings"]),
            &Command::leaf(
                |call| block_on(endpoint::hash_kv(call)),
                "hashkv",
                "",
                "Prints the hash of all keys and their history for each member",
            )
            .details("Members with equal data have equal hashes at the same revision.")
            .flags(&[Flag::number(
                "rev",
                "last revision to include; 0 for the current one",
            )
            .shared()]),
        ],
    );
    // Equivalent to `.flags(&[CLUSTER])`. All three commands accept the flag.
    group.flags = &[CLUSTER];
    group
};

pub(super) static MOVE_LEADER: Command = Command::leaf(
    |call| block_on(cluster::move_leader(call)),
    "move-leader",
    "<member>",
    "Transfers the leadership to another member",
)
.details("--endpoints must include the current leader.")
.examples(&["move-leader c89feb932daef420 # `member list` prints the IDs"]);

pub(super) static MEMBER: Command = Command::group(
    "member",
    "Manages the members of the cluster",
    &[
        &Command::leaf(
            |call| block_on(cluster::add(call)),
            "add",
            "<name>",
            "Adds a member to the cluster",
        )
        .details("The command prints the settings with which you must start the new member.")
        .examples(&["member add d --peer-urls http://10.0.0.4:2380 --learner # a member without a vote"])
        .flags(&[PEER_URLS, Flag::switch("learner", "adds the member as a learner, which has no vote until you promote it")]),
        &Command::leaf(
            |call| block_on(cluster::remove(call)),
            "remove",
            "<member>",
            "Removes a member from the cluster; its server then exits",
        ),
        &Command::leaf(
            |call| block_on(cluster::update(call)),
            "update",
            "<member>",
            "Changes the peer URLs of a member",
        )
        .flags(&[PEER_URLS]),
        &Command::leaf(|call| block_on(cluster::list(call)), "list", "", "Lists all members")
            .details(
                "Each line contains the ID, status, name, peer URLs and client URLs of a member, and whether the\n\
                 member is a learner.",
            )
            .flags(&[CONSISTENCY]),
        &Command::leaf(
            |call| block_on(cluster::promote(call)),
            "promote",
            "<member>",
            "Promotes a learner to a voting member",
        ),
        &Command::leaf(
            |call| block_on(scale_down::run(call)),
            "scale-down",
            "<set> <count>",
            "Removes the members whose pods were stopped by scaling down a StatefulSet",
        )
        .details(
            "The pods of a StatefulSet are <set>-0, <set>-1 and so on. The command removes the members with\n\
             such a name and a number of at least <count>, and no other members. It waits until they have\n\
             stopped, and fails if one still runs after 2 minutes, or after --command-timeout if you set it.\n\
             A member on a lost node counts as stopped after 45 seconds without a response. Run the command\n\
             in a pod, because it connects to the peer ports.",
        )
        .examples(&["member scale-down quorate 3 # removes quorate-3, quorate-4 and so on"])
        .only_in_quorate(),
    ],
);

/// The flags of `snapshot restore` and `quorate restore`.
pub const RESTORE_FLAGS: &[Flag] = &[
    Flag::text("data-dir", "directory to create; the default is <name>.etcd"),
    Flag::text("wal-dir", "directory for the log; the default is in the data directory"),
    Flag::text("initial-cluster", "name and peer URL of each member")
        .default("default=http://localhost:2380"),
    Flag::text("initial-cluster-token", "distinguishes clusters with the same URLs")
        .default("etcd-cluster"),
    Flag::text("initial-advertise-peer-urls", "peer URLs of this member")
        .default("http://localhost:2380"),
    Flag::text("name", "name of this member").default("default"),
    Flag::switch("skip-hash-check", "accepts a file without a hash, such as a copied database"),
    Flag::switch(
        "skip-if-exists",
        "succeeds without a change if the directory has a member's data",
    ),
    Flag::new("initial-memory-map-size", Kind::Uint, "10737418240", "has no effect"),
    Flag::new(
        "bump-revision",
        Kind::Uint,
        "0",
        "number to add to the revision; 0 also prevents the raise at the first start",
    ),
    Flag::switch(
        "mark-compacted",
        "makes watchers read all keys again; required with --bump-revision",
    ),
];

pub(super) static SNAPSHOT: Command = Command::group(
    "snapshot",
    "Saves, checks and restores backups",
    &[
        &Command::leaf(
            |call| block_on(snapshot::save(call)),
            "save",
            "<file>",
            "Saves a backup of a member's data to a file",
        )
        .details(
            "An incomplete file has the suffix .part. `quorate restore` and `snapshot restore` create\n\
             a new cluster from the file. There is no time limit unless you set --command-timeout.\n\
             Of several endpoints, quoratectl uses the first one whose data is current.",
        )
        .examples(&["snapshot save backup.db --endpoints 10.0.0.1:2379 # the data of this member"])
        .flags(&[Flag::switch("allow-old", "also saves the data of a member that has not caught up since its restart")
            .only_in_quorate()]),
        &Command::leaf(offline, "status", "<file>", "Prints hash, revision, number of items and size of a backup")
            .details(
                "It does not check the hash at the end of the file; `quorateutl verify` does.\n\
                 As in etcdctl 3.5, the total includes old revisions and internal items.\n\
                 `quorateutl snapshot status` counts only the current keys.",
            )
            .removed_from_etcd(),
        &Command::leaf(
            offline,
            "restore",
            "<file>",
            "Creates the data directory of a new cluster's member from a backup",
        )
        .details("The command equals `quorateutl snapshot restore`, and contacts no member.")
        .examples(&["snapshot restore backup.db --data-dir /var/lib/quorate # one member"])
        .flags(RESTORE_FLAGS)
        .removed_from_etcd(),
        &Command::leaf(
            |call| block_on(snapshot::rotate::run(call)),
            "rotate",
            "<folder>",
            "Saves a backup to a new file in a folder, and deletes the oldest backups there",
        )
        .details(
            "The name of the file is the time in UTC, as in 2026-05-31T180000Z.db. The command deletes only\n\
             files with such names, and only after the new backup is complete. It also deletes the\n\
             incomplete files of earlier commands that were killed. Backups with a time in the future count\n\
             as the oldest. The backup with the highest revision is never deleted.",
        )
        .examples(&["snapshot rotate /backups --keep 14 # keeps the 14 newest backups"])
        .flags(&[Flag::number("keep", "number of backups to keep, including the new one").default("7")])
        .only_in_quorate(),
    ],
);

pub(super) static DOWNGRADE: Command = Command::group(
    "downgrade",
    "Manages a downgrade to an older version",
    &[
        &Command::leaf(
            |call| block_on(cluster::downgrade(call, DowngradeAction::Validate)),
            "validate",
            "<version>",
            "Checks whether the cluster supports a downgrade to a version",
        )
        .examples(&["downgrade validate 3.6 # major and minor version"]),
        &Command::leaf(
            |call| block_on(cluster::downgrade(call, DowngradeAction::Enable)),
            "enable",
            "<version>",
            "Starts a downgrade; you can then replace the members one by one",
        ),
        &Command::leaf(
            |call| block_on(cluster::downgrade(call, DowngradeAction::Cancel)),
            "cancel",
            "",
            "Cancels the downgrade",
        ),
    ],
);
