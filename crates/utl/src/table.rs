//! The table of all commands and flags of `quorateutl`, the equivalent of `etcdutl`.
//!
//! The arguments of `Command::leaf` are the function to run, the name, the synopsis of the arguments, and the summary
//! for the help page. Those of `Flag::new` are the name, the kind, the default and the help text. A command marked
//! `only_in_quorate` is not available if the program is started as `etcdutl`.

use crate::{defrag, dump_db, dump_logs, hashkv, migrate, restore, salvage, status, verify};
use api::version::{API_VERSION, QUORATE_VERSION, VERSION};
use cli::completion::COMPLETION;
use cli::{Call, Command, Exit, Flag, Kind};
use ctl::table::RESTORE_FLAGS;

/// The flags that all commands accept. `shared` passes a flag on to subcommands, and lets an environment variable
/// set it.
const GLOBAL: &[Flag] = &[
    TIMEOUT,
    Flag::text("write-out", "output format: fields, json, protobuf, simple or table")
        .default("simple")
        .short('w')
        .choices(&["fields", "json", "protobuf", "simple", "table"])
        .shared(),
];

pub(crate) const TIMEOUT: Flag = Flag::new(
    "timeout",
    Kind::Duration,
    "10s",
    "how long to wait for a database that a server uses; 0 for no limit",
)
.shared();

/// The root of the command tree.
pub(crate) static ROOT: Command = {
    let mut root = Command::group(
        "",
        "Checks, restores and shows files of etcd and Quorate that no server is using.",
        &[
            &DEFRAG,
            &SNAPSHOT,
            &HASHKV,
            &VERSION_COMMAND,
            &COMPLETION,
            &cli::help::HELP,
            &MIGRATE,
            &VERIFY,
            &SALVAGE,
            &DUMP_DB,
            &DUMP_LOGS,
            &crate::prepare::PREPARE,
            &crate::prepare::RECOVER,
            &crate::cluster_key::CLUSTER_KEY,
        ],
    );
    root.flags = GLOBAL;
    root.details = cli::help::MANUAL;
    root.topics = &[
        ("Backups", &["snapshot"]),
        ("Data directories", &["defrag", "migrate", "hashkv"]),
        ("More", &["completion", "version", "help"]),
    ];
    root
};

const DATA_DIR: Flag = Flag::text("data-dir", "data directory of a stopped server").required();

static DEFRAG: Command =
    Command::leaf(defrag::defrag, "defrag", "", "Removes the unused space from a database")
        .details(
            "The old database is replaced once the new one is complete.\n\
             A running Quorate server reclaims unused space by itself.",
        )
        .examples(&["defrag --data-dir /var/lib/etcd # the server must be stopped"])
        .flags(&[DATA_DIR]);

static MIGRATE: Command = Command::leaf(
    migrate::migrate,
    "migrate",
    "",
    "Prepares a data directory of etcd for another version",
)
.details("For a data directory of Quorate, use `quorate export --to-version`.")
.examples(&["migrate --data-dir /var/lib/etcd --target-version 3.6 # before a downgrade from 3.7"])
.flags(&[
    DATA_DIR,
    Flag::text("target-version", "version of etcd, such as 3.6; at least 3.5").required(),
    Flag::switch("force", "sets the version even if it does not support all of the data"),
]);

static HASHKV: Command = Command::leaf(
    hashkv::hashkv,
    "hashkv",
    "<file>",
    "Prints the hash of all keys and their history",
)
.details("`etcdctl endpoint hashkv` prints the same hash for a running member with the same data.")
.flags(&[Flag::number("rev", "last revision to include; 0 for the current one")])
.takes_one_argument();

static SNAPSHOT: Command = Command::group(
    "snapshot",
    "Restores and checks backups",
    &[
        &Command::leaf(
            restore::restore,
            "restore",
            "<file>",
            "Creates the data directory of a new cluster's member from a snapshot",
        )
        .details(
            "For several members, run it once for each of them, with the same file and the same\n\
             --initial-cluster. Both Quorate and etcd can use the directory.",
        )
        .examples(&["snapshot restore backup.db --data-dir /var/lib/quorate # one member"])
        .flags(RESTORE_FLAGS),
        &Command::leaf(
            status::status,
            "status",
            "<file>",
            "Prints hash, revision, number of keys and size",
        )
        .details(
            "It reads the whole database, and fails if the hash at the end of the file is wrong.",
        ),
    ],
);

static VERIFY: Command = Command::leaf(
    verify::verify,
    "verify",
    "<file|data-dir>",
    "Checks files for damage, and shows the remedy",
)
.details(
    "It changes nothing. The exit code is 1 if a server could not start with the files, or would\n\
     lose data.",
)
.examples(&["verify /var/lib/etcd # the database and the log of a stopped member"])
.takes_one_argument()
.only_in_quorate();

static SALVAGE: Command = Command::leaf(
    salvage::salvage,
    "salvage",
    "<data-dir> <new-dir>",
    "Copies the readable data of a damaged member to a new directory",
)
.details(
    "It is for a single member without a backup. It lists the keys that are lost or may be outdated,\n\
     and does not change the old directory.",
)
.examples(&["salvage /var/lib/etcd /mnt/new/etcd # the server must be stopped"])
.flags(&[
    Flag::text("wal-dir", "directory of the old log, if it is not in the data directory"),
    Flag::new("bump-revision", Kind::Uint, "1000000000", "if set, is added to the revision, instead of using the clock"),
    Flag::switch("allow-no-auth", "turns authentication off if its setting or root is lost"),
])
.only_in_quorate();

const LIMIT: Flag = Flag::new("limit", Kind::Uint, "0", "maximum number of items; 0 for all");

static DUMP_DB: Command = Command::group(
    "dump-db",
    "Prints the content of a database, like etcd-dump-db",
    &[
        &Command::leaf(
            dump_db::list,
            "list-bucket",
            "<file|data-dir>",
            "Prints the names of the buckets",
        ),
        &Command::leaf(
            dump_db::iterate,
            "iterate-bucket",
            "<file|data-dir> <bucket>",
            "Prints the items of a bucket in descending order",
        )
        .examples(&["dump-db iterate-bucket /var/lib/etcd key --decode --limit 5 # the last five"])
        .flags(&[LIMIT, Flag::switch("decode", "decodes the items")]),
        &Command::leaf(
            dump_db::scan,
            "scan-keys",
            "<file|data-dir> <revision>",
            "Prints all changes of keys, starting at a revision",
        ),
        &Command::leaf(dump_db::hash, "hash", "<file|data-dir>", "Prints the hash of all buckets"),
    ],
)
.only_in_quorate();

static DUMP_LOGS: Command = Command::leaf(
    dump_logs::dump_logs,
    "dump-logs",
    "<data-dir>",
    "Prints the entries of the log, like etcd-dump-logs",
)
.examples(&["dump-logs /var/lib/etcd --entry-type IRRPut,IRRTxn # only these changes"])
.flags(&[
    Flag::text("start-snap", "prints the entries after this snapshot, a file in member/snap"),
    Flag::new("start-index", Kind::Uint, "0", "index of the first entry; not with --start-snap"),
    Flag::new("end-index", Kind::Uint, "18446744073709551615", "index after the last entry"),
    Flag::text("wal-dir", "directory of the log, if it is not in the data directory"),
    Flag::text("entry-type", "types of entries, separated by commas; a wrong name lists all types")
        .default("Normal,ConfigChange"),
    Flag::text(
        "stream-decoder",
        "program that decodes entries; reads lines of hex digits, writes lines status|data",
    ),
])
.only_in_quorate();

static VERSION_COMMAND: Command =
    Command::leaf(version, "version", "", "Prints the version of this program");

fn version(call: &mut Call) -> Result<(), Exit> {
    let program = call.program;
    let version = match program {
        "etcdutl" => VERSION.to_owned(),
        _ => format!("{QUORATE_VERSION}, with all of etcdutl {VERSION}"),
    };
    call.io.print(format!("{program} version: {version}\nAPI version: {API_VERSION}\n"))
}
