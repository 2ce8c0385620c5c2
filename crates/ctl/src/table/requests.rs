//! The commands `get`, `put` and `del`. The command `txn` reads its operations as lines in the
//! syntax of these commands.
//!
//! The arguments of `Command::leaf` are the function to run, the name, the synopsis of the arguments, and the summary
//! for the help page. In an example, the text after ` # ` is its explanation.

use crate::command::Command;
use crate::commands::{block_on, keys};
use crate::flag::Flag;

/// The root of the commands that are valid in the lines of `txn`.
pub(crate) static TXN_COMMANDS: Command = Command::group("", "", &[&PUT, &GET, &DEL]);

pub(super) const SHOW_SECRETS: Flag =
    Flag::switch("show-secrets", "decodes Kubernetes objects, and shows the values in secrets");

pub(super) const CONSISTENCY: Flag =
    Flag::text("consistency", "l for linearizable, s for serializable (possibly outdated) results")
        .default("l")
        .choices(&["l", "s"]);

pub(super) static GET: Command = Command::leaf(
    |call| block_on(keys::get(call)),
    "get",
    "<key> [range_end]",
    "Gets a key or a range of keys",
)
.details("With [range_end], the command gets all keys from <key> up to [range_end], but not [range_end].")
.examples(&[
    "get greeting # one key",
    "get config/ --prefix --keys-only # all keys that begin with config/, without values",
    "get greeting --rev 7 # the value at revision 7",
    "get \"\" --prefix --count-only -w fields # the number of all keys",
])
.flags(&[
    CONSISTENCY,
    Flag::text("order", "order of the results: ASCEND or DESCEND").choices(&["ASCEND", "DESCEND"]),
    Flag::text("sort-by", "field to sort by: CREATE, KEY, MODIFY, VALUE or VERSION")
        .choices(&["CREATE", "KEY", "MODIFY", "VALUE", "VERSION"]),
    Flag::number("limit", "maximum number of keys; 0 for all"),
    Flag::switch("prefix", "selects all keys that begin with <key>"),
    Flag::switch("from-key", "selects <key> and all keys after it"),
    Flag::number("rev", "revision to read; 0 for the latest"),
    Flag::text("at", "time to read instead of a revision, such as 14:05 or \"10m ago\"").only_in_quorate(),
    Flag::switch("decode", "prints the values as YAML, and decodes Kubernetes objects").only_in_quorate(),
    SHOW_SECRETS.only_in_quorate(),
    Flag::switch("keys-only", "gets only the keys, without values"),
    Flag::switch("count-only", "gets only the number of keys; requires -w fields"),
    Flag::switch("print-value-only", "prints only the values; requires -w simple"),
    Flag::number("min-create-rev", "minimum revision of a key's creation"),
    Flag::number("max-create-rev", "maximum revision of a key's creation"),
    Flag::number("min-mod-rev", "minimum revision of a key's last change"),
    Flag::number("max-mod-rev", "maximum revision of a key's last change"),
    Flag::switch("stream", "receives the response in parts, for large ranges"),
]);

pub(super) static PUT: Command = Command::leaf(
    |call| block_on(keys::put(call)),
    "put",
    "<key> [value]",
    "Sets the value of a key",
)
.details(
    "Without [value], the command reads the value from standard input, including all newlines.\n\
         Put -- before a value that begins with a hyphen.",
)
.examples(&[
    "put greeting hello # sets the key greeting to hello",
    "put config/app < app.yaml # sets the key to the content of a file",
    "put offset -- -5 # a value that begins with a hyphen",
    "put owner me --lease 694d81417acd4754 # the key is deleted when the lease expires",
])
.flags(&[
    Flag::text("lease", "ID of the lease to attach to the key, in hexadecimal").default("0"),
    Flag::switch("prev-kv", "prints the previous key and value"),
    Flag::switch("ignore-value", "keeps the current value, for example to change only the lease"),
    Flag::switch("ignore-lease", "keeps the current lease"),
]);

pub(super) static DEL: Command = Command::leaf(
    |call| block_on(keys::del(call)),
    "del",
    "<key> [range_end]",
    "Deletes a key, or a range of keys",
)
.details(
    "With [range_end], the command deletes all keys from <key> up to [range_end], but not [range_end].\n\
     It first waits two seconds, so that you can interrupt it if you meant two single keys. With\n\
     --range, it does not wait.",
)
.examples(&[
    "del greeting # one key",
    "del config/ --prefix --prev-kv # all keys that begin with config/, and prints them",
    "del a c --range # all keys that begin with a or b",
])
.flags(&[
    Flag::switch("prefix", "selects all keys that begin with <key>"),
    Flag::switch("prev-kv", "prints the deleted keys and values"),
    Flag::switch("from-key", "selects <key> and all keys after it"),
    Flag::switch("range", "confirms that the arguments are a range, and skips the delay"),
]);
