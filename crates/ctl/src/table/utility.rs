//! The flags that all commands accept, and the commands for locks, elections, mirrors, load checks and help.

use crate::command::Command;
use crate::commands::{block_on, check, lock, mirror, options, version};
use crate::flag::Flag;
use crate::flag::Kind;

/// Flags that every command accepts. Each has an environment variable. `shared` passes a flag on to subcommands.
pub const GLOBAL: &[Flag] = &[
    Flag::new(
        "endpoints",
        Kind::List,
        "127.0.0.1:2379",
        "endpoints of the cluster, separated by commas",
    )
    .shared(),
    Flag::switch("debug", "prints all settings to standard error").shared(),
    Flag::text("write-out", "output format: fields, json, protobuf, simple or table")
        .default("simple")
        .short('w')
        .choices(&["fields", "json", "protobuf", "simple", "table"])
        .shared(),
    Flag::switch("hex", "prints keys, values and IDs in hexadecimal").shared(),
    Flag::new("dial-timeout", Kind::Duration, "2s", "time limit for a connection; 0 for no limit")
        .shared(),
    Flag::new("command-timeout", Kind::Duration, "5s", "time limit for a response").shared(),
    Flag::new(
        "keepalive-time",
        Kind::Duration,
        "2s",
        "interval of pings on an idle connection; values below 10s mean 10s",
    )
    .shared(),
    Flag::new("keepalive-timeout", Kind::Duration, "6s", "time limit for the reply to a ping")
        .shared(),
    Flag::number("max-request-bytes", "maximum size of a request in bytes; 0 for 2 MiB").shared(),
    Flag::number("max-recv-bytes", "maximum size of a response in bytes; 0 for 2 GiB").shared(),
    Flag::switch(
        "insecure-transport",
        "uses TLS only for https:// endpoints, or with --cert or --cacert",
    )
    .default("true")
    .shared(),
    Flag::switch(
        "insecure-discovery",
        "accepts members without TLS in the DNS records of --discovery-srv",
    )
    .default("true")
    .shared(),
    Flag::switch("insecure-skip-tls-verify", "accepts any server certificate; for tests only")
        .shared(),
    Flag::text("cert", "file with the client certificate, in PEM format").shared(),
    Flag::text("key", "file with the private key of the client certificate, in PEM format")
        .shared(),
    Flag::text("cacert", "file with the CA certificates that verify the servers, in PEM format")
        .shared(),
    Flag::text("auth-jwt-token", "token for authentication, instead of --user and --password")
        .shared(),
    Flag::text(
        "user",
        "user, as name or name:password; the command prompts for a missing password",
    )
    .shared(),
    Flag::text("password", "password of the user, if --user does not contain the password")
        .shared(),
    Flag::text("discovery-srv", "domain whose DNS records (SRV) list the endpoints of the cluster")
        .short('d')
        .shared(),
    Flag::text(
        "discovery-srv-name",
        "suffix of the service name in SRV records, if the domain has several clusters",
    )
    .shared(),
];

pub(super) static VERSION: Command =
    Command::leaf(version, "version", "", "Prints the version of this program");

pub(super) static MAKE_MIRROR: Command = Command::leaf(
    |call| block_on(mirror::run(call)),
    "make-mirror",
    "<destination>",
    "Copies keys to another cluster, and then copies all changes of these keys",
)
.details("The command runs until you interrupt it. Every 30 seconds, it prints the number of copied changes.")
.examples(&["make-mirror 10.1.0.1:2379 --prefix app/ --dest-prefix copy/ # copies app/a to copy/a"])
.flags(&[
    Flag::text("prefix", "prefix of the keys to copy"),
    Flag::number("rev", "revision of the first change to copy; existing keys are then not copied"),
    Flag::new("max-txn-ops", Kind::Uint, "128", "maximum number of changes in one transaction"),
    Flag::text("dest-prefix", "prefix that replaces the value of --prefix in the copied keys"),
    Flag::switch("no-dest-prefix", "removes --prefix from the copied keys"),
    DEST_CERT,
    DEST_KEY,
    DEST_CACERT,
    DEST_INSECURE_TRANSPORT,
    DEST_USER,
    DEST_PASSWORD,
]);

pub(super) const DEST_CERT: Flag = Flag::text("dest-cert", "like --cert, for the other cluster");
pub(super) const DEST_KEY: Flag = Flag::text("dest-key", "like --key, for the other cluster");
pub(super) const DEST_CACERT: Flag =
    Flag::text("dest-cacert", "like --cacert, for the other cluster");
pub(super) const DEST_INSECURE_TRANSPORT: Flag =
    Flag::switch("dest-insecure-transport", "like --insecure-transport, for the other cluster")
        .default("true");
pub(super) const DEST_USER: Flag = Flag::text("dest-user", "like --user, for the other cluster");
pub(super) const DEST_PASSWORD: Flag =
    Flag::text("dest-password", "like --password, for the other cluster");

pub(super) static LOCK: Command = Command::leaf(
    |call| block_on(lock::lock(call)),
    "lock",
    "<name> [command ...]",
    "Acquires a lock, and holds the lock while another command runs",
)
.details(
    "Without [command], the program prints the key of the lock, and holds the lock until you interrupt\n\
     the program.\n\
     \n\
     The environment of the command contains ETCD_LOCK_KEY, the key of the lock, and ETCD_LOCK_REV, a\n\
     revision that increases with each holder. The standard input of the command is empty. The exit\n\
     code is that of the command. Put -- before a command with flags.\n\
     \n\
     If the lock is lost while the command runs, the exit code is 1. Under the name quoratectl, the\n\
     program also sends SIGTERM to the command.",
)
.examples(&["lock nightly -- rsync -a /data backup: # waits while another machine holds the lock"])
.flags(&[Flag::number("ttl", "seconds until the lock is released if this program crashes").default("10")]);

pub(super) static ELECT: Command = Command::leaf(
    |call| block_on(lock::elect(call)),
    "elect",
    "<election> [proposal]",
    "Takes part in an election, or prints its leaders",
)
.details(
    "The command waits until your proposal is elected. It then prints the key and the proposal, and\n\
     remains the leader until you interrupt the command.",
)
.examples(&[
    "elect primary $(hostname) # waits until this machine is the leader",
    "elect -l primary # prints the current leader and each new one",
])
.flags(&[Flag::switch("listen", "only prints the leaders").short('l')]);

const COMPACT: Flag = Flag::switch("auto-compact", "compacts the history after the check");
const DEFRAG: Flag = Flag::switch("auto-defrag", "releases unused disk space after the check");
const LOAD: Flag =
    Flag::text("load", "size of the load: s (small), m (medium), l (large) or xl (xLarge)")
        .default("s")
        .choices(&["small", "medium", "large", "xLarge"]);

pub(super) static CHECK: Command = Command::group(
    "check",
    "Tests the performance of a cluster",
    &[
        &Command::leaf(
            |call| block_on(check::datascale(call)),
            "datascale",
            "",
            "Measures how much memory a member needs for many keys",
        )
        .details(
            "The command writes 10,000 (s), 100,000 (m), 1 million (l) or 3 million (xl) keys of 1 KiB, and\n\
             then deletes them. It reads the memory usage of the first member in --endpoints from /metrics.",
        )
        .flags(&[
            LOAD,
            Flag::text("prefix", "prefix of the keys to write").default("/etcdctl-check-datascale/"),
            COMPACT,
            DEFRAG,
        ]),
        &Command::leaf(|call| block_on(check::perf(call)), "perf", "", "Checks whether writes are fast enough")
            .details(
                "The command writes 150 (s), 1,000 (m), 8,000 (l) or 15,000 (xl) keys per second for a minute,\n\
                 and then deletes them. The cluster passes if it reaches more than 90 % of this rate, no write\n\
                 takes longer than 0.5 seconds, and the standard deviation of these times is at most 0.1 seconds.",
            )
            .flags(&[
                LOAD,
                Flag::text("prefix", "prefix of the keys to write").default("/etcdctl-check-perf/"),
                COMPACT,
                DEFRAG,
            ]),
    ],
);

pub(super) static OPTIONS: Command =
    Command::leaf(options, "options", "", "Lists the flags that all commands accept");
