//! `recover --cancel`: returns a folder to its state before the last recovery.

use super::cluster_file::ClusterFile;
use super::folder::{Folder, read_settings};
use super::next_steps;
use super::plan::{OnEdit, Plan};
use super::running::{check_is_down, observe};
use cli::new_files;
use cli::{Call, Exit};
use ctl::backups::{Selection, reject_flags};
use doctor::folder::{CLUSTER_FILE, Journal, PUBLIC_KEY_SETTING, State};
use std::path::PathBuf;

fn earlier_file(folder: &Folder, recovery: &str) -> PathBuf {
    folder.admin.join(format!("before-{recovery}.yml"))
}

/// Saves the cluster's file from before a recovery. A repeated command keeps the first one.
pub(super) fn remember(folder: &Folder, recovery: &str, before: &ClusterFile) -> Result<(), Exit> {
    let path = earlier_file(folder, recovery);
    if path.exists() || before.settings.text("recovery").as_deref() == Some(recovery) {
        return Ok(());
    }
    new_files::create(&[(path, before.settings.to_string())])
}

pub(super) async fn cancel(call: &mut Call, mut folder: Folder) -> Result<(), Exit> {
    reject_flags(call, &["dry-run", "to-time", "to-revision"], "cannot be combined with --cancel")?;
    let name = folder
        .file
        .settings
        .text("recovery")
        .ok_or_else(|| Exit::error("the folder has no recovery to cancel"))?;
    let discarded = call.optional_text("discard")?;
    if let Some(other) = discarded.filter(|other| *other != name) {
        return Err(Exit::error(match folder.journal.has(Journal::CANCELED, other) {
            true => format!(
                "{other} is canceled already. `quoratectl deploy` brings the folder to the hosts"
            ),
            false => format!("--discard: the last recovery is {name}"),
        }));
    }
    let path = earlier_file(&folder, &name);
    let mut earlier = read_settings(&path)?.ok_or_else(|| {
        Exit::error(format!(
            "the state before {name} is unknown: save the {CLUSTER_FILE} of that time as {}",
            path.display()
        ))
    })?;

    let token = format!("{}/{name}", folder.file.token);
    let mut states = observe(call, &folder, &[]).await?;
    // Members that still serve the earlier data can continue.
    states.retain(|(_, state)| !matches!(state, State::Running(running) if running.has_token(&token) == Some(false)));
    check_is_down(call, states)?;
    if discarded.is_some() {
        earlier.set("discarded-recovery", &name);
    } else if let Some(sign) = sign_of_use(call, &folder, &name, &token)? {
        return Err(Exit::error(format!(
            "{name} may have served clients: {sign}. To give up all writes since then, and return to the hosts' older data, add --discard {}",
            go::shell_word(&name)
        )));
    }

    folder.public_key.take_if(|_| earlier.text(PUBLIC_KEY_SETTING).is_none());
    folder.file.settings = earlier;
    folder.journal.add(Journal::CANCELED, &name);
    let plan = Plan::new(call, &folder, OnEdit::Fail)?;
    plan.write()?;
    for snapshot in folder
        .host_folders
        .iter()
        .map(|dir| dir.join(format!("{name}.db")))
        .filter(|path| path.exists())
    {
        std::fs::remove_file(&snapshot)
            .map_err(|error| Exit::error(go::path_error_text("remove", &snapshot, &error)))?;
    }
    call.io.print(format!("{name} is canceled, and {CLUSTER_FILE} is as it was before. The hosts return to the data that they had then.\n\n"))?;
    next_steps::print(call, &folder, &plan, false)
}

/// Files can also be copied without the comparison. A host that has served them refuses its older data without `--discard`.
fn sign_of_use(
    call: &Call,
    folder: &Folder,
    name: &str,
    token: &str,
) -> Result<Option<&'static str>, Exit> {
    if folder.journal.has(Journal::COPIED, name) {
        return Ok(Some("a host has received its files"));
    }
    if folder.host_folders.iter().all(|dir| !dir.join(format!("{name}.db")).exists()) {
        return Ok(Some("its snapshots were deleted, as after a complete recovery"));
    }
    let location =
        call.optional_text("from")?.map(str::to_owned).or(folder.file.settings.text("backup-to"));
    let Some(location) = location else { return Ok(None) };
    Ok(match Selection::new(call, &location, backup::Goal::Newest)?.owners() {
        Ok(owners) => owners.contains(&backup::owner(token)).then_some("the backup has its writes"),
        Err(_) => Some("the backup, which would show its writes, cannot be read"),
    })
}
