//! `recover`: adds a state of the backup to the hosts' files, as the data of a new cluster.

use super::folder::Folder;
use super::plan::{OnEdit, Plan};
use super::running::{check_is_down, observe};
use super::{cancel, next_steps};
use crate::restore::progress_logger;
use backup::Replayed;
use cli::{Call, Exit};
use ctl::backups::{
    PRIVATE_KEY_FILE, Selection, TEMPORARY_STORE, describe_state, reject_flags, terminal_progress,
};
use doctor::folder::{Journal, PUBLIC_KEY_SETTING};
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

pub(super) async fn recover(call: &mut Call) -> Result<(), Exit> {
    let mut folder = Folder::read(call)?;
    if !folder.admin.exists() {
        return Err(Exit::error(format!(
            "{} has no cluster: name the folder of `prepare`. If that is lost, run `prepare` first, as on the first day",
            folder.path.display()
        )));
    }
    if call.switch("cancel") {
        return cancel::cancel(call, folder).await;
    }
    reject_flags(call, &["discard"], "requires --cancel")?;
    let before = folder.file.clone();
    folder.apply_arguments(call)?;
    let location = call
        .optional_text("from")?
        .map(str::to_owned)
        .or(before.settings.text("backup-to"))
        .or(folder.file.settings.text("backup-to"));
    let location = location.ok_or_else(|| {
        Exit::bad_args("the cluster has no backup-to: name the backup with --from")
    })?;
    if Path::new(&location).is_file() {
        return Err(Exit::bad_args(format!(
            "--from: {location} is a file, not a continuous backup. For a snapshot, see \"All hosts are lost\" in docs/recovery.md"
        )));
    }
    let selection =
        Selection::new(call, &location, Selection::goal(call, "to-time", "to-revision")?)?;
    let has = |key| folder.file.settings.text(key).is_some();
    if call.is_set(PRIVATE_KEY_FILE.name) && has("backup-to") && !has(PUBLIC_KEY_SETTING) {
        return Err(Exit::bad_args(format!(
            "the new members would not encrypt their backup: add --{PUBLIC_KEY_SETTING}. The first line of the private key's file has the public key"
        )));
    }
    // The restore takes long, so the mistakes in the folder come first.
    Plan::new(call, &folder, OnEdit::Fail)?;
    let is_dry_run = call.switch("dry-run");
    if !is_dry_run {
        check_is_down(call, observe(call, &folder, &before.hosts()?).await?)?;
    }

    let (replayed, temporary) = selection.clone().replay_temporarily(terminal_progress()).await?;
    let is_own = is_own(&folder, &replayed) || is_new_folder(&folder, &location, &selection)?;
    let description = describe(&replayed);
    let foreign = "This is another cluster than the folder's: check --from and --timeline. To give its data and its users to these hosts, add --other-cluster";
    if is_dry_run {
        let note = if is_own { String::new() } else { format!("{foreign}.\n") };
        return call.io.print(format!("{description}{note}Nothing was changed.\n"));
    } else if !is_own && !call.switch("other-cluster") {
        call.io.print(description)?;
        return Err(Exit::error(foreign));
    }
    // The same state gets the same name, so a repeated command changes no host.
    let point =
        format!("{}-{}-{}", replayed.timeline, replayed.position.index, replayed.highest_revision);
    let canceled = String::from_iter(folder.journal.values(Journal::CANCELED));
    let name = format!("recovery-{:08x}", crc32c::crc32c((point + &canceled).as_bytes()));
    folder.file.settings.set("recovery", &name);
    let plan = Plan::new(call, &folder, OnEdit::Fail)?;

    let unfinished = folder.admin.join("recovery.tmp");
    // An interrupted command can have left it.
    let _ = fs::remove_file(&unfinished);
    server::offline::write_initial_snapshot(
        replayed,
        &temporary.path().join(TEMPORARY_STORE),
        None,
        &unfinished,
        &mut progress_logger(call),
    )
    .map_err(|error| Exit::from_error(&error))?;
    for change in &plan.hosts {
        let path = folder
            .path
            .join(&change.host.name)
            .join(folder.file.snapshot_name().unwrap_or_default());
        link_or_copy(&unfinished, &path)
            .map_err(|error| Exit::error(go::path_error_text("write", &path, &error)))?;
    }
    fs::remove_file(&unfinished).map_err(|error| Exit::from_error(&error))?;
    cancel::remember(&folder, &name, &before)?;
    plan.write()?;
    call.io.print(format!("{description}The new cluster starts with this state, at a revision that is a billion higher.\n\n"))?;
    next_steps::print(call, &folder, &plan, false)?;
    call.io.print("The files recovery-*.db have the data without encryption. Delete them here and on the hosts after `quoratectl rehearse` succeeds.\nKeep the old hosts off. `quorateutl recover <folder> --cancel` cancels this recovery.\n")
}

fn describe(replayed: &Replayed) -> String {
    let members = replayed
        .store
        .machine
        .cluster()
        .members()
        .map(|member| format!("{}={}", member.name, member.peer_urls.join(",")));
    format!(
        "The backup has {}: {} keys. Its store has {}.\nAt its last base, the members were {}.\n",
        describe_state(replayed),
        replayed.key_count(),
        cli::size(replayed.store.reader.usage().in_use_bytes().cast_signed()),
        Vec::from_iter(BTreeSet::from_iter(members)).join(" ").escape_debug()
    )
}

fn is_own(folder: &Folder, replayed: &Replayed) -> bool {
    if !replayed.owner.is_empty() {
        return replayed.owner.starts_with(&backup::owner(&folder.file.token));
    }
    // Format: earlier releases record no owner.
    let mut urls =
        replayed.store.machine.cluster().members().flat_map(|member| &member.client_urls);
    urls.any(|url| folder.journal.has(Journal::HOST, url))
}

/// Returns true if the folder was prepared for this target, and its hosts have never written to it. Then it replaces a lost one.
fn is_new_folder(folder: &Folder, location: &str, selection: &Selection) -> Result<bool, Exit> {
    let own = backup::owner(&folder.file.token);
    Ok(folder.journal.values(Journal::BACKUP).eq([location])
        && selection.owners()?.iter().all(|owner| !owner.starts_with(&own)))
}

fn link_or_copy(source: &Path, path: &Path) -> std::io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap_or(path))?;
    if path.exists() {
        fs::remove_file(path)?;
    }
    fs::hard_link(source, path).or_else(|_| fs::copy(source, path).map(drop))
}
