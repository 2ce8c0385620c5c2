//! `salvage`. `server::offline` does the work. Standard output has only the list of keys.

use crate::database::{error_exit, retry_while_locked};
use crate::restore::progress_logger;
use cli::{Call, Exit, path};
use server::offline::{KeyLoss, Salvage, Salvaged, clean_up_on_signals};
use std::path::PathBuf;

/// The word for each kind of loss in the list, and its meaning.
const LOSSES: [(KeyLoss, &str, &str); 5] = [
    (KeyLoss::Lost, "lost", "missing"),
    (KeyLoss::Older, "older", "with an earlier value"),
    (KeyLoss::NoLease, "no-lease", "the lease is lost, so they do not expire"),
    (KeyLoss::Uncertain, "uncertain", "the result of a change or deletion is unknown"),
    (KeyLoss::Unverified, "unverified", "correct unless an unreadable change concerned them"),
];

pub(crate) fn salvage(call: &mut Call) -> Result<(), Exit> {
    let [data_dir, into] = &call.args[..] else {
        return Err(Exit::bad_args(
            "salvage requires two arguments: the data directory of the stopped server, and the new directory",
        ));
    };
    let (data_dir, into) = (path(data_dir), path(into));
    let wal_dir = call.optional_text("wal-dir")?.map(PathBuf::from);
    let options = Salvage {
        data_dir: &data_dir,
        wal_dir: wal_dir.as_deref(),
        into: &into,
        bump_revision: call.number("bump-revision").cast_unsigned(),
        uses_floor: !call.is_set("bump-revision"),
        allow_no_auth: call.switch("allow-no-auth"),
    };
    clean_up_on_signals().map_err(|error| error_exit(&error))?;
    let timeout = call.duration("timeout");
    let salvaged = retry_while_locked(timeout, || {
        server::offline::salvage(&options, &mut progress_logger(call))
    });
    let Salvaged { key_count, revision, keys, gaps, warnings } =
        salvaged.map_err(|error| error_exit(&error))?;
    let (mut list, mut summary) = (
        String::new(),
        vec![format!("Salvaged {key_count} keys. The new revision is {revision}.")],
    );
    for (loss, word, meaning) in LOSSES {
        let listed = keys.iter().filter(|(_, found)| **found == loss);
        let count = listed.clone().count();
        list.extend(listed.map(|(key, _)| format!("{word}\t{}\n", go::quote(key))));
        summary.extend((count > 0).then(|| format!("{word}: {count} keys: {meaning}")));
    }
    if keys.is_empty() && gaps.is_empty() {
        summary.push("The files show no loss of keys.".to_owned());
    }
    summary.extend(gaps.iter().map(|place| {
        format!("Warning: {place}: changes may be missing that the log cannot supply. Keys that they created cannot be listed.")
    }));
    summary.extend(warnings.iter().map(|warning| format!("Warning: {warning}.")));
    let except = if wal_dir.is_some() { ", and without --wal-dir" } else { "" };
    summary.push(format!(
        "Start the member with --data-dir {}{except}.",
        crate::names::path_word(&into)
    ));
    // The warnings must also appear if the reader of the list has exited.
    let printed = call.io.print(list);
    call.io.print_error(&summary.join("\n"));
    printed
}
