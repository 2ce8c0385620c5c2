//! `recover`: adds a state of the backup to the hosts' files, as the data of a new cluster.

use super::folder::{Folder, PUBLIC_KEY_SETTING};
use super::next_steps;
use super::plan::{OnSuspect, Plan};
use crate::restore::progress_logger;
use cli::{Call, Exit};
use ctl::backups::{
    PRIVATE_KEY_FILE, Selection, TEMPORARY_STORE, describe_state, terminal_progress,
};
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::time::Duration;

/// The time within which a running member responds.
const RESPONSE_TIME: Duration = Duration::from_secs(3);

pub(super) async fn recover(call: &mut Call) -> Result<(), Exit> {
    let mut folder = Folder::read(call)?;
    if !folder.admin.exists() {
        return Err(Exit::error(format!(
            "{} has no cluster: name the folder of `prepare`. If that is lost, run `prepare` first, as on the first day",
            folder.path.display()
        )));
    }
    let (old_target, mut hosts) = (folder.file.settings.text("backup-to"), folder.file.hosts()?);
    folder.apply_arguments(call)?;
    let location = call
        .optional_text("from")?
        .map(str::to_owned)
        .or(old_target)
        .or(folder.file.settings.text("backup-to"));
    let location = location.ok_or_else(|| {
        Exit::bad_args("the cluster has no backup-to: name the backup with --from")
    })?;
    let selection =
        Selection::new(call, &location, Selection::goal(call, "to-time", "to-revision")?)?;
    let has = |key| folder.file.settings.text(key).is_some();
    if call.is_set(PRIVATE_KEY_FILE.name) && has("backup-to") && !has(PUBLIC_KEY_SETTING) {
        return Err(Exit::bad_args(format!(
            "the new members would not encrypt their backup: add --{PUBLIC_KEY_SETTING}. The first line of the private key's file has the public key"
        )));
    }
    // The restore takes long, so the mistakes in the folder come first.
    Plan::new(call, &folder, OnSuspect::Fail)?;
    hosts.extend(folder.file.hosts()?);
    check_is_down(hosts.iter().map(|host| host.url(2379)), &folder.admin).await?;

    let (replayed, temporary) = selection.replay_temporarily(terminal_progress()).await?;
    let description = format!(
        "The backup has {}: {} keys. The new cluster starts with this state, at a revision that is a billion higher.\n\n",
        describe_state(&replayed),
        replayed.key_count()
    );
    // The same state gets the same name, so a repeated command changes no host.
    let point =
        format!("{}-{}-{}", replayed.timeline, replayed.position.index, replayed.highest_revision);
    folder
        .file
        .settings
        .set("recovery", &format!("recovery-{:08x}", crc32c::crc32c(point.as_bytes())));
    let plan = Plan::new(call, &folder, OnSuspect::Fail)?;

    let unfinished = folder.admin.join("recovery.tmp");
    // An interrupted command can have left it.
    let _ = fs::remove_file(&unfinished);
    server::offline::write_initial_snapshot(
        replayed,
        &temporary.path().join(TEMPORARY_STORE),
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
    plan.write()?;
    call.io.print(description)?;
    next_steps::print(call, &folder, &plan, false)?;
    call.io.print("The files recovery-*.db have the data without encryption. Delete them here and on the hosts after `quoratectl rehearse` succeeds.\n")
}

/// A running member can have writes that the backup lacks.
async fn check_is_down(endpoints: impl Iterator<Item = String>, admin: &Path) -> Result<(), Exit> {
    let tls = client::Tls::default()
        .ca_file(admin.join("ca.crt"))
        .certificate(admin.join("root.crt"), admin.join("root.key"));
    let Ok(status) =
        client::Config::new(endpoints).tls(tls).timeout(RESPONSE_TIME).connect()?.status().await
    else {
        return Ok(());
    };
    let alternative = match status.leader {
        0 => "To continue with its data, see \"Most hosts are lost\" in docs/production.md",
        _ => "To bring back some keys, use `quoratectl undo --from`",
    };
    Err(Exit::error(format!(
        "a member still runs, at revision {}. {alternative}. To replace all data with the backup's, stop all members first",
        status.header.unwrap_or_default().revision
    )))
}

fn link_or_copy(source: &Path, path: &Path) -> std::io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap_or(path))?;
    if path.exists() {
        fs::remove_file(path)?;
    }
    fs::hard_link(source, path).or_else(|_| fs::copy(source, path).map(drop))
}
