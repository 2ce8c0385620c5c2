//! [`Step`]: what a deployment does on one host. It follows from the state of the host, and from no record of earlier
//! commands, so a repeated command continues an interrupted one.

use super::files::{self, File};
use super::remote::{Activity, Remote, Status};
use crate::Exit;
use crate::key_text::message_text;
use doctor::folder::{
    CONFIG_FILE, Folder, Host, KEY_FILE, KEYS_WITHOUT_RESTART, PASSWORD_FILE, TOKEN_SETTING,
};

/// The variants are in the order of a deployment. Members that do not serve come first, because they add to the quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    Start,
    Copy,
    /// The restart of a member that does not serve.
    Revive,
    Restart,
    None,
}

pub(super) struct Step {
    /// The place of the host in the folder.
    pub index: usize,
    pub action: Action,
    /// The files that differ.
    pub files: Vec<File>,
    /// Whether the member gets other data, as in a recovery.
    pub replaces_data: bool,
    activity: Activity,
    /// One line for each difference.
    differences: Vec<String>,
}

/// The reasons for a restart that the files do not show.
pub(super) struct Reasons {
    /// The member reports other settings than the folder has.
    pub runs_with_other_settings: bool,
    pub is_requested: bool,
}

impl Step {
    pub(super) async fn new(
        folder: &Folder,
        index: usize,
        remote: &mut Remote<'_>,
        status: Status,
        bucket: &[File],
        reasons: Reasons,
    ) -> Result<Self, Exit> {
        let Status { activity, .. } = status;
        let keys =
            remote.installed.as_ref().map(|own| own.config.differing_keys(&remote.host.config));
        let replaces_data =
            keys.as_ref().is_none_or(|keys| keys.iter().any(|key| key == TOKEN_SETTING));
        let mut files = Vec::new();
        for file in [bucket, &files::of_host(folder, remote.host)].concat() {
            // The snapshot is not encrypted, and only a member without data needs it.
            let is_useless = Some(&file.name) == folder.snapshot_name().as_ref()
                && activity.has_joined()
                && !replaces_data;
            if !is_useless && !file.is_on(remote).await? {
                files.push(file);
            }
        }

        let keys = keys.unwrap_or_default();
        let mut differences = Vec::new();
        for File { name, .. } in &files {
            match name == CONFIG_FILE && !replaces_data && !keys.is_empty() {
                true => differences.extend(keys.iter().map(|key| describe_setting(remote, key))),
                false => differences.push(format!("the file {name}")),
            }
        }
        // A member reloads its key, and reads the password only when it creates the user.
        let files_need_restart = keys.iter().any(|key| !KEYS_WITHOUT_RESTART.contains(&&**key))
            || replaces_data
            || files
                .iter()
                .any(|file| ![CONFIG_FILE, KEY_FILE, PASSWORD_FILE].contains(&&*file.name));
        let further_reasons = [
            (status.has_old_program, "another program is installed than the one that runs"),
            (
                (status.needs_restart || reasons.runs_with_other_settings) && !files_need_restart,
                "it has not restarted since its files have changed",
            ),
            (reasons.is_requested, "--restart is set"),
        ];
        let further_reasons = further_reasons.iter().filter(|(holds, _)| *holds);
        let needs_restart = files_need_restart || further_reasons.clone().next().is_some();
        if activity != Activity::Stopped {
            differences.extend(further_reasons.map(|(_, text)| (*text).to_owned()));
        }
        let action = action(activity, !files.is_empty(), needs_restart);
        Ok(Self { index, action, files, replaces_data, activity, differences })
    }

    pub(super) fn describe(&self, host: &Host) -> String {
        let work = match (self.action, self.files.is_empty()) {
            (Action::None, _) => "nothing to do",
            (Action::Copy, _) => "copy, without a restart",
            (Action::Start, true) => "start",
            (Action::Start, false) => "copy, and start",
            (Action::Revive | Action::Restart, true) => "restart",
            (Action::Revive | Action::Restart, false) => "copy, and restart",
        };
        let lines = self.differences.iter().map(|line| format!("  {}\n", message_text(line)));
        let state = self.activity.describe();
        format!("{} at {} {state}: {work}.\n{}", host.name, host.address, String::from_iter(lines))
    }
}

fn action(activity: Activity, has_new_files: bool, needs_restart: bool) -> Action {
    match activity {
        Activity::Stopped => Action::Start,
        // Until it has joined, a member also depends on the settings that apply only to a start.
        Activity::Waiting if has_new_files => Action::Revive,
        _ if needs_restart && activity.may_serve() => Action::Restart,
        _ if needs_restart => Action::Revive,
        _ if has_new_files => Action::Copy,
        _ => Action::None,
    }
}

fn describe_setting(remote: &Remote<'_>, key: &str) -> String {
    let before = remote.installed.as_ref().and_then(|own| own.config.text(key));
    let values = [before, remote.host.config.text(key)];
    if values.iter().flatten().any(|value| format!("{key}{value}").contains("password")) {
        return format!("{key} changes");
    }
    let [before, after] = values.map(|value| value.unwrap_or_else(|| "(not set)".to_owned()));
    format!("{key}: {before} -> {after}")
}
