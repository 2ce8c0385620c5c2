//! Prints which hosts have changed, and the command that brings the changes to them.

use super::folder::Folder;
use super::plan::{HostChange, Plan};
use crate::names::path_word;
use cli::{Call, Exit};
use doctor::folder::{CLUSTER_FILE, TOKEN_SETTING};
use std::collections::BTreeSet;

fn describe(HostChange { host, is_new, changed }: &HostChange) -> String {
    let change = if changed.iter().any(|key| key == TOKEN_SETTING) {
        "changes to other data".to_owned()
    } else if *is_new {
        "is new".to_owned()
    } else if changed.is_empty() {
        "is unchanged".to_owned()
    } else {
        format!("has changed in {}", changed.join(", "))
    };
    format!("{} {change}.\n", host.name)
}

pub(super) fn print(
    call: &mut Call,
    folder: &Folder,
    plan: &Plan,
    is_rebuilt: bool,
) -> Result<(), Exit> {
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

    let path = path_word(&folder.path);
    let deploy = format!(
        "With Quorate's package on each host, deploy the folder:\n\n  quoratectl deploy {path}\n"
    );
    let steps = if is_rebuilt {
        "The folder is complete again. The hosts need no change.\n".to_owned()
    } else if plan.hosts.iter().all(|change| !change.is_new && change.changed.is_empty()) {
        format!("No host has changed.\n\n{deploy}")
    } else {
        format!("{}\n{deploy}", String::from_iter(plan.hosts.iter().map(describe)))
    };
    let backup = match folder.file.settings.text("backup-to") {
        None => "These members write no backup: see --backup-to.",
        Some(target) if target.starts_with("s3:") => {
            "New hosts need credentials for the bucket. To give them yours, add --bucket-credentials to that command."
        }
        Some(_) => {
            "All hosts must mount the folder of the backup, and the user quorate must be able to write it."
        }
    };
    call.io.print(format!(
        "{steps}\n{backup}\nThe settings are in {}. Keep {} safe: it gives access to all data.\n",
        folder.path.join(CLUSTER_FILE).display(),
        folder.path.display()
    ))
}
