//! Commands that etcdctl does not have. If the program is started as `etcdctl`, they do not exist.
//!
//! The arguments of `Command::leaf` are the function to run, the name, the synopsis of the arguments, and the summary
//! for the help page. In an example, the text after ` # ` is its explanation.

use super::requests::SHOW_SECRETS;
use crate::backups::{PRIVATE_KEY_FILE, TIMELINE};
use crate::command::Command;
use crate::commands::{block_on, compare, files, history, import};
use crate::flag::Flag;
use crate::old_state::{FROM, SKIP_HASH_CHECK};

pub(super) static HISTORY: Command = Command::leaf(
    |call| block_on(history::history(call)),
    "history",
    "<key>",
    "Prints all revisions of a key since the last compaction",
)
.examples(&[
    "history greeting # each line contains a revision, PUT or DELETE, and the value",
    "history app/config --limit 3 --diff # shows the lines that the last three changes have changed",
])
.flags(&[
    Flag::number("limit", "prints only this number of the latest changes; 0 for all"),
    Flag::switch("diff", "prints the lines that differ from the previous value"),
    Flag::switch("decode", "prints Kubernetes objects as YAML, as on a terminal and with --diff"),
    SHOW_SECRETS,
    Flag::switch("times", "starts each line with the time of the change"),
    Flag::text("at", "omits the changes after this time, such as 14:05 or \"10m ago\""),
])
.only_in_quorate();

pub(super) static REVERT: Command = Command::leaf(
    |call| block_on(history::revert(call)),
    "revert",
    "<key> [revision]",
    "Restores an earlier value of a key",
)
.details(
    "Without [revision], the command undoes the last change of the key. If the key did not exist\n\
     before, the command deletes the key. If another client changes the key at the same time, the\n\
     command changes nothing and fails. A deleted key gets its lease back, if that still exists.\n\
     A deleted object of Kubernetes gets its last state without a deletionTimestamp.",
)
.examples(&[
    "revert greeting # undoes the last change; a second revert restores that change",
    "revert greeting 7 # restores the value at revision 7",
])
.only_in_quorate();

pub(super) static TREE: Command = Command::leaf(
    |call| block_on(compare::tree(call)),
    "tree",
    "[prefix]",
    "Prints keys as a tree, with one level per slash",
)
.details("Each key is followed by the size of its value.")
.flags(&[Flag::number(
    "depth",
    "maximum number of levels; the last level shows the number of keys below it",
)])
.only_in_quorate();

pub(super) static DIFF: Command = Command::leaf(
    |call| block_on(compare::diff(call)),
    "diff",
    "<revision> [revision]",
    "Compares the keys of two revisions, or of two clusters",
)
.details(
    "Revision 0 is the latest revision, and the default for the second revision.\n\
     \n\
     A line that begins with - contains a key and its value at the first revision. A line that begins\n\
     with + contains a key and its value at the second revision. Keys with equal values are omitted.\n\
     The exit code is 1 if there is a difference.",
)
.examples(&[
    "diff 120 # all changes since revision 120",
    "diff 0 --with 10.1.0.1:2379 --prefix app/ # compares the latest keys of this cluster and another one",
])
.flags(&[
    Flag::text("prefix", "prefix of the keys to compare"),
    Flag::text("at", "compares this time, such as 14:05 or \"10m ago\", with the latest revision"),
    Flag::switch("decode", "compares Kubernetes objects as YAML, as on a terminal"),
    SHOW_SECRETS,
    Flag::text("with", "endpoint of another cluster, from which the second revision is read"),
])
.only_in_quorate();

pub(super) static EXPORT: Command = Command::leaf(
    |call| block_on(files::export(call)),
    "export",
    "",
    "Prints keys and values as lines of JSON",
)
.details(
    "Each line contains the fields key and value. If a key or value is not valid UTF-8, the line\n\
     contains the field key64 or value64 with the base64 encoding instead. All keys have the values of\n\
     the same revision. A key with a lease also has the field lease, with the id in hexadecimal.",
)
.examples(&["export --prefix app/ > app.jsonl # `import` can read this file"])
.flags(&[
    Flag::text("prefix", "prefix of the keys to print"),
    Flag::switch("skip-leased", "omits keys with a lease, such as locks and heartbeats"),
    Flag::number("rev", "revision to read; 0 for the latest"),
    FROM,
    SKIP_HASH_CHECK,
    TIMELINE,
    PRIVATE_KEY_FILE,
])
.only_in_quorate();

pub(super) static IMPORT: Command = Command::leaf(
    |call| block_on(import::import(call)),
    "import",
    "",
    "Sets keys from the JSON output of `export` or `etcdctl get -w json`",
)
.details(
    "The command reads standard input. After an error, it prints the number of the line and exits.\n\
     If it has to guess the format, it first checks the whole input, and rejects an ambiguous one.\n\
     \n\
     A key that has a lease keeps it. Other keys get the lease in the input. The command names and\n\
     leaves out locks, and the keys whose lease does not exist in this cluster.\n\
     \n\
     With --dry-run, --skip-equal, --prune or a prefix, it checks the whole input before its first\n\
     write. It leaves a key that another client changes at the same time, and then exits with 1.",
)
.flags(&[
    Flag::text("format", "format of the input: export (text), etcdctl (base64) or consul (values in base64)"),
    Flag::number("lease-ttl", "creates missing leases with this time to live in seconds"),
    Flag::switch("include-locks", "also sets the keys of locks and elections"),
    Flag::switch("dry-run", "prints the differences, and changes nothing"),
    Flag::switch("skip-equal", "does not write a key that has its value already"),
    Flag::text("prefix", "prefix that all keys of the input must have"),
    Flag::text("dest-prefix", "prefix that replaces --prefix, or that precedes all keys"),
    Flag::switch("prune", "deletes other keys without a lease below the prefix; implies --skip-equal"),
    Flag::switch("allow-empty", "lets --prune delete all those keys if the input has none"),
    SHOW_SECRETS,
])
.examples(&["import < app.jsonl # keys that are not in the file do not change", "import --prefix app/ --prune --dry-run < app.jsonl # what would make app/ equal the file"])
.only_in_quorate();

pub(super) static EDIT: Command = Command::leaf(
    |call| block_on(files::edit(call)),
    "edit",
    "<key>",
    "Opens the value of a key in an editor, and saves the new value",
)
.details(
    "The editor is $VISUAL, $EDITOR or vi. If another client changes the key in the meantime, the\n\
     command saves nothing, and prints the name of a file with your text. On a terminal, a binary\n\
     value appears as hexadecimal numbers. For objects of Kubernetes, use kubectl.",
)
.only_in_quorate();
