//! The command `tenant`. etcdctl does not have it.

use crate::command::Command;
use crate::commands::{block_on, tenant};
use crate::flag::Flag;

const CLUSTER_KEY_FILE: Flag =
    Flag::text("cluster-key-file", "signs a certificate; without it, the user gets a password");
const DAYS: Flag = Flag::number("days", "validity of the certificate").default("3650");
const OUT: Flag =
    Flag::text("out", "folder for the files of its clients; by default, the name of the tenant");

pub(super) static TENANT: Command = Command::group(
    "tenant",
    "Manages prefixes that have their own user and limits",
    &[
        &Command::leaf(|call| block_on(tenant::add(call)), "add", "<name>", "Creates a prefix's role, user and limits, and the files for its clients")
            .details("It needs root. Repeat it after an interruption, or to change the limits that you name.")
            .examples(&[
                "tenant add shop --cluster-key-file cluster/admin/cluster.pem # with a certificate",
                "tenant add shop --bytes 5GB # changes one limit",
            ])
            .flags(&[
                Flag::text("prefix", "start of its keys, up to a slash; by default, /<name>/"),
                Flag::text("bytes", "size of its keys and values; 1GB for a new tenant"),
                Flag::text("keys", "number of its keys; 1000000 for a new tenant"),
                Flag::text("write-rate", "written bytes per second at each member; 10MB for a new tenant"),
                Flag::text("connections", "its connections at each member, instead of the members' default"),
                Flag::text("watches", "its open watchers at each member, instead of the members' default"),
                Flag::text("leases", "number of its leases, instead of the members' default"),
                Flag::switch("existing-keys", "gives the tenant the keys that the prefix already has"),
                CLUSTER_KEY_FILE,
                DAYS,
                OUT,
            ]),
        &Command::leaf(|call| block_on(tenant::list(call)), "list", "", "Lists the tenants with their state, their use of the limits, and all freezes")
            .examples(&["tenant list -w table # with headings"]),
        &Command::leaf(|call| block_on(tenant::freeze(call)), "freeze", "<name>", "Rejects all writes to a tenant's keys, except for an undo of root")
            .examples(&["tenant freeze shop --reason 'restore until 15:00' # reads continue"])
            .flags(&[Flag::text("reason", "text in the errors of its clients").default("an operator has stopped this tenant")]),
        &Command::leaf(|call| block_on(tenant::unfreeze(call)), "unfreeze", "<name>", "Lets a frozen tenant write again")
            .examples(&["tenant unfreeze shop # after the restore"]),
        &Command::leaf(|call| block_on(tenant::rotate(call)), "rotate", "<name>", "Gives a tenant a new user, and ends its old credentials")
            .examples(&[
                "tenant rotate shop --cluster-key-file cluster.pem --keep-old # both users work",
                "tenant rotate shop --finish # when all clients have the new files",
            ])
            .flags(&[
                Flag::switch("keep-old", "lets the old credentials work until --finish"),
                Flag::switch("finish", "only ends the old credentials"),
                CLUSTER_KEY_FILE,
                DAYS,
                OUT,
            ]),
        &Command::leaf(|call| block_on(tenant::remove(call)), "remove", "<name>", "Deletes a tenant with its keys, after a confirmation")
            .examples(&["tenant remove shop # shows what it deletes, and asks"])
            .flags(&[Flag::switch("yes", "does not ask")]),
    ],
)
.only_in_quorate();
