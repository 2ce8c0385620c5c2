//! `quorate restore --from`.

use crate::print_to_stderr;
use crate::progress::Printer;
use backup::{Goal, Replayed};
use ctl::backups::{Selection, describe_state, reject_flags};
use ctl::{Call, Exit, block_on};
use server::offline::{
    Progress, RAISE_AMOUNT, Restore, RestoredMember, clean_up_on_signals, create_snapshot_file,
    restore_replayed,
};
use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::time::SystemTime;

/// Everything that must be equal for all members of the restored cluster.
#[derive(Clone, Copy)]
struct Point {
    timeline: u64,
    index: u64,
    new_revision: i64,
}

impl Point {
    fn of(call: &Call, replayed: &Replayed) -> Self {
        let new_revision = replayed.next_revision(call.number("bump-revision"));
        Self { timeline: replayed.timeline, index: replayed.position.index, new_revision }
    }

    fn parse(text: &str) -> Option<Self> {
        let [timeline, index, revision] = text.trim().split('-').collect::<Vec<_>>()[..] else {
            return None;
        };
        let point = Self {
            timeline: u64::from_str_radix(timeline, 16).ok()?,
            index: index.parse().ok()?,
            new_revision: revision.parse().ok()?,
        };
        (point.new_revision > RAISE_AMOUNT).then_some(point)
    }

    /// Applies `--point`, if it is set.
    fn select(call: &Call, selection: &mut Selection) -> Result<Option<Self>, Exit> {
        let Some(text) = call.optional_text("point")? else { return Ok(None) };
        reject_flags(
            call,
            &["to-time", "to-revision", "timeline", "bump-revision"],
            "is already part of --point",
        )?;
        let point = Self::parse(text)
            .ok_or_else(|| Exit::bad_flag_value("--point must be the whole output of --dry-run"))?;
        (selection.timeline, selection.goal) = (Some(point.timeline), Goal::Index(point.index));
        Ok(Some(point))
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{}-{}", self.timeline, self.index, self.new_revision)
    }
}

fn progress() -> impl FnMut(u64, u64) {
    let mut printer = Printer::default();
    move |done, total| printer.print(Progress { step: "reading the backup", done, total })
}

/// Prints what the state contains, and returns its point.
fn report(call: &Call, replayed: &Replayed, requested: Option<Point>) -> Point {
    let (machine, point) =
        (&replayed.store.machine, requested.unwrap_or(Point::of(call, replayed)));
    print_to_stderr(&format!(
        "The backup has {}: {} keys, {} leases, {} users.\nPasswords and locks return as they were then; alarms do not. Revisions continue from {}.\n",
        describe_state(replayed),
        replayed.key_count(),
        machine.lessor().list().count(),
        machine.auth().users().count(),
        point.new_revision,
    ));
    if point.new_revision < replayed.highest_revision {
        print_to_stderr(
            "Warning: a cluster has already passed that revision. Unless this member joins it, repeat the dry run.\n",
        );
    }
    point
}

pub(super) fn dry_run(call: &mut Call, mut selection: Selection) -> Result<(), Exit> {
    let requested = Point::select(call, &mut selection)?;
    block_on(async {
        let (replayed, _directory) = selection.replay_temporarily(progress()).await?;
        let point = report(call, &replayed, requested);
        call.io.print(format!("{point}\n"))
    })
}

/// Writes the state as a snapshot file.
pub(super) fn write_file(call: &Call) -> Result<(), Exit> {
    let selection = Selection::from_flags(call, "to-time", "to-revision")?;
    let selection = selection.ok_or_else(|| Exit::bad_args("--to-file requires --from"))?;
    let member_flags = Vec::from_iter(utl::RESTORE_FLAGS.iter().map(|flag| flag.name));
    reject_flags(
        call,
        &member_flags,
        "does not apply to --to-file: pass it to the restore of that file",
    )?;
    reject_flags(call, &["dry-run", "point"], "cannot be combined with --to-file")?;
    let file = call.optional_text("to-file")?.filter(|name| *name != "-");
    let file =
        file.ok_or_else(|| Exit::bad_flag_value("--to-file must be the name of a new file"))?;
    clean_up_on_signals().map_err(|error| Exit::from_error(&error))?;
    let prefix = call.optional_text("prefix")?.map(str::as_bytes);
    if prefix.is_some_and(|prefix| !prefix.ends_with(b"/")) {
        return Err(Exit::bad_flag_value(
            "--prefix must end with a slash, because /shop would include /shopping/",
        ));
    }
    let replay = |dir: &Path| {
        let replayed = selection.replay(dir, &mut progress()).map_err(|error| error.text)?;
        let Some(prefix) = prefix else {
            report(call, &replayed, None);
            return Ok(replayed);
        };
        let (state, end) = (describe_state(&replayed), client::prefix_end(prefix));
        let first = replayed
            .page(prefix.to_vec().into(), end, 1)
            .map_err(|error| Exit::from_error(&error).text)?;
        if first.is_empty() {
            return Err(format!("the backup has {state}, without a key that starts with --prefix"));
        }
        print_to_stderr(&format!(
            "The backup has {state}. The file gets only the keys with the prefix, and their leases.\n"
        ));
        Ok(replayed)
    };
    let mut printer = Printer::default();
    create_snapshot_file(file.as_ref(), prefix, replay, &mut |progress| printer.print(progress))
        .map_err(|error| Exit::from_error(&error))?;
    print_to_stderr(&format!(
        "created the snapshot file {file}. It is unencrypted, and only you can read it: delete it and its copies after the restore\n"
    ));
    Ok(())
}

pub(super) fn restore(
    call: &Call,
    mut selection: Selection,
    mut options: Restore<'_>,
) -> Result<RestoredMember, Exit> {
    let requested = Point::select(call, &mut selection)?;
    let names: BTreeSet<_> = options
        .initial_cluster
        .split(',')
        .filter_map(|member| Some(member.split_once('=')?.0))
        .collect();
    // The new cluster id keeps out surviving old members, and members that were restored from another point.
    options.initial_cluster_token += &match requested {
        Some(point) => point.to_string(),
        None if names.len() <= 1 => format!("{:?}", SystemTime::now()),
        None => {
            return Err(Exit::bad_args(
                "all members must restore the same state: add --dry-run once, and pass its output to each member's --point",
            ));
        }
    };
    clean_up_on_signals().map_err(|error| Exit::from_error(&error))?;
    let restored = restore_replayed(&options, |dir| {
        let replayed = selection.replay(dir, &mut progress()).map_err(|error| error.text)?;
        let point = report(call, &replayed, requested);
        Ok((replayed, point.new_revision))
    });
    restored.map_err(|error| Exit::from_error(&error))
}
