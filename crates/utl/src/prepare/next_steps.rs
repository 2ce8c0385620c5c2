//! Prints which hosts have changed, and the commands that bring the changes to them.

use super::folder::Folder;
use super::host::{Host, PASSWORD_FILE};
use super::plan::{Action, HostChange, Plan, UNREPORTED};
use crate::names::path_word;
use cli::{Call, Exit};
use doctor::folder::{ADMIN, CLUSTER_FILE, CONFIG_FILE, KEY_FILE, RESTARTS};
use go::shell_word;
use std::collections::BTreeSet;
use std::path::Path;

/// Returns one chain, so that a refusal stops the copy and the restart.
///
/// Only `compare` finds out whether the restart can wait for the member, so it writes the flags of `systemctl`.
fn commands(folder: &Folder, Host { name, address }: &Host, action: Action) -> String {
    let dir = folder.path.join(name);
    let optional =
        folder.public_key.iter().map(|(_, name)| name.clone()).chain(folder.file.snapshot_name());
    let optional = String::from_iter(
        optional
            .filter(|file| dir.join(file).exists())
            .map(|file| format!(" {}", shell_word(&file))),
    );
    let copy = format!(
        "tar -c -C {} --owner=quorate:0 --group=quorate:0 {CONFIG_FILE} {KEY_FILE} {PASSWORD_FILE}{optional} | ssh {address} sudo tar -x -C {}",
        path_word(&dir),
        shell_word(&shell_word(&folder.file.dir("config-dir")))
    );
    let compare = format!("quoratectl compare {} {name}={address}", path_word(&folder.path));
    let conditions = match action {
        Action::None | Action::Copy => return format!("  {compare} && {copy}\n"),
        Action::Restart => "--restart --step change",
        Action::Start => "--restart --step start",
        Action::EndWait => "--only-waiting --step start",
    };
    let flags = path_word(&folder.path.join(ADMIN).join(RESTARTS).join(format!("{name}.flags")));
    // Otherwise, ssh would read the following lines from the terminal.
    let restart = format!("ssh {address} sudo systemctl restart $(cat {flags}) quorate </dev/null");
    format!("  {compare} {conditions} && {copy} && {restart} && {compare} --step done\n")
}

/// Deletes the records of earlier lines, so that their failure does not hold back the new ones.
fn forget_restarts(folder: &Folder) -> Result<(), Exit> {
    let path = folder.admin.join(RESTARTS);
    match std::fs::remove_dir_all(&path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(Exit::error(go::path_error_text("remove", &path, &error)))
        }
        _ => Ok(()),
    }
}

pub(super) fn print(
    call: &mut Call,
    folder: &Folder,
    plan: &Plan,
    is_rebuilt: bool,
) -> Result<(), Exit> {
    forget_restarts(folder)?;
    let mut warnings = BTreeSet::from_iter(plan.warnings.clone());
    if plan.hosts.len() < 3 || plan.hosts.len().is_multiple_of(2) {
        warnings.insert(
            "use three or five members, so that the cluster continues when one or two of them fail"
                .to_owned(),
        );
    }
    for dir in folder
        .host_folders
        .iter()
        .filter(|dir| plan.hosts.iter().all(|change| !dir.ends_with(&change.host.name)))
    {
        warnings.insert(format!("{} belongs to no listed member. If that is a mistake, name all members. Otherwise, remove that one if `quoratectl member list` has it, and delete the folder", dir.display()));
    }
    warnings.iter().for_each(|warning| call.io.print_error(&format!("Warning: {warning}")));

    let mut text = String::new();
    let mut section = |heading: &str, lines: String| {
        text.extend((!lines.is_empty()).then(|| format!("{heading}\n\n{lines}\n")))
    };
    let with = |action| {
        String::from_iter(
            plan.hosts
                .iter()
                .filter(|change| change.action == action)
                .map(|change| commands(folder, &change.host, action)),
        )
    };
    if is_rebuilt {
        text += "The folder is complete again. The hosts need no change.\n\n";
    } else if plan.was_interrupted || plan.hosts.iter().all(|change| change.action == Action::None)
    {
        call.io.print(if plan.was_interrupted {
            "The last command was interrupted, so each host may have changed.\n"
        } else {
            "No host has changed.\n"
        })?;
        section(
            "For a host that lacks its files or a restart, run its line:",
            plan.hosts.iter().map(|change| commands(folder, &change.host, Action::Start)).collect(),
        );
    } else {
        let describe = |HostChange { host, action, changed }: &HostChange| match action {
            Action::None => format!("{} is unchanged.\n", host.name),
            Action::Start if changed.iter().any(|key| key == "initial-cluster-token") => {
                format!("{} changes to other data.\n", host.name)
            }
            Action::Start => format!("{} is new.\n", host.name),
            _ if changed.is_empty() => format!("{} has changed in its comments.\n", host.name),
            _ => format!("{} has changed in {}.\n", host.name, changed.join(", ")),
        };
        call.io.print(String::from_iter(plan.hosts.iter().map(describe)) + "\n")?;
        section(
            "With Quorate's package on each host, copy its files and start it:",
            with(Action::Start),
        );
        section(
            "Copy these files. The members of a running cluster need no restart:",
            with(Action::Copy),
        );
        let has_new_list = |change: &&HostChange| {
            change.action == Action::Copy
                && change.changed.iter().any(|key| key == "initial-cluster")
        };
        section(
            "A member that has not joined the cluster yet needs a start with the new list. These lines leave the others alone:",
            plan.hosts
                .iter()
                .filter(has_new_list)
                .map(|change| commands(folder, &change.host, Action::EndWait))
                .collect(),
        );
        section(
            "Copy these files, and restart one member after the other. Repeat a line that has waited for the others in vain:",
            with(Action::Restart),
        );
    }
    let backup = match folder.file.settings.text("backup-to") {
        None => "These members write no backup: see --backup-to.",
        Some(target) if target.starts_with("s3:") => {
            "The members need the variables AWS_* for the backup: see docs/production.md."
        }
        Some(_) => {
            "All hosts must mount the folder of the backup, and the user quorate must be able to write it."
        }
    };
    call.io.print(format!(
        "{text}Then check the cluster:\n\n  . {}\n  quoratectl doctor\n\n{backup}\nThe settings are in {}. Keep {} safe: it gives access to all data.\n",
        path_word(&Path::new(".").join(&folder.path).join(ADMIN).join("env")),
        folder.path.join(CLUSTER_FILE).display(),
        folder.path.display()))?;
    std::fs::remove_file(folder.admin.join(UNREPORTED)).map_err(|error| Exit::from_error(&error))
}
