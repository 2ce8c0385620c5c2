//! `deploy`: brings the folder of `quorateutl prepare` to its hosts (`docs/production.md`).
//!
//! ```text
//! log in at all hosts -> compare -> plan -> start, copy, restart one by one -> wait for all
//! ```
//!
//! Invariants:
//! - No host changes before all selected hosts are reached and compared.
//! - A member that serves stops only while all other selected members serve, and the quorum does not need it. So a bad
//!   setting stops one member, however often the command is repeated.

use super::data::{self, HostData};
use super::files;
use super::plan::{Action, Reasons, Step};
use super::quorum::Restart;
use super::readiness::{self, Failure};
use super::remote::{Activity, Remote, Status};
use super::{accesses, describe};
use crate::key_text::message_text;
use crate::{Call, Exit, path};
use client::Config;
use doctor::Access;
use doctor::folder::{ADMIN, Comparison, Difference, Folder, Journal, KEY_FILE, Settings};
use go::path_word;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A member reads a new key within this time.
const RELOAD_TIME: Duration = Duration::from_millis(1500);

const FORCE: &str = "If you are sure that the folder is right, add --force.";

struct Deployment<'a> {
    folder: &'a Folder,
    accesses: Vec<Config>,
    /// One for each host of the folder.
    remotes: Vec<Remote<'a>>,
    /// The places of the hosts that may change.
    selected: Vec<usize>,
    is_forced: bool,
}

pub(crate) async fn deploy(call: &mut Call) -> Result<(), Exit> {
    let dir = call.args.first().map(|word| path(word)).ok_or_else(|| {
        Exit::bad_args("specify the folder of `quorateutl prepare`, as in `deploy cluster`")
    })?;
    let folder = Folder::read(&dir).map_err(Exit::error)?;
    folder.check_is_complete().map_err(Exit::error)?;
    let selected = select(call, &folder)?;
    let bucket = match call.switch("bucket-credentials") {
        true => files::of_bucket(&folder)?,
        false => Vec::new(),
    };
    let _lock = (!call.switch("dry-run")).then(|| lock(&folder)).transpose()?;
    let of_flags = call.prepare_config()?;
    let mut deployment = Deployment {
        folder: &folder,
        accesses: accesses(call, &dir, of_flags)?,
        remotes: Vec::new(),
        selected,
        is_forced: call.switch("force"),
    };
    let statuses = deployment.connect(call).await?;
    let mut steps = deployment.plan(call, &statuses, &bucket).await?;
    for step in &steps {
        call.io.print(step.describe(&folder.hosts[step.index]))?;
    }
    if call.switch("dry-run") {
        return call.io.print("\nNothing was changed.\n");
    }
    call.io.print("\n")?;
    steps.sort_by_key(|step| step.action);
    for step in &steps {
        deployment.execute(call, step).await?;
    }
    if steps.iter().flat_map(|step| &step.files).any(|file| file.name == KEY_FILE) {
        sleep(RELOAD_TIME).await;
    }
    deployment.finish(call).await
}

/// Returns the places of the named hosts, or of all.
fn select(call: &Call, folder: &Folder) -> Result<Vec<usize>, Exit> {
    let names = Vec::from_iter(folder.hosts.iter().map(|host| host.name.as_str()));
    let named = Vec::from_iter(call.args[1..].iter().map(|word| String::from_utf8_lossy(word)));
    if let Some(unknown) = named.iter().find(|name| !names.contains(&name.as_ref())) {
        return Err(Exit::bad_args(format!(
            "the folder has no member {unknown:?}, but {}. Only `quorateutl prepare` changes the members",
            names.join(", ")
        )));
    }
    let is_selected = |name: &str| named.is_empty() || named.iter().any(|named| named == name);
    Ok((0..names.len()).filter(|index| is_selected(names[*index])).collect())
}

/// Two deployments could each stop a member.
fn lock(folder: &Folder) -> Result<std::fs::File, Exit> {
    let path = folder.path.join(ADMIN);
    let admin = std::fs::File::open(&path)
        .map_err(|error| Exit::error(go::path_error_text("open", &path, &error)))?;
    match admin.try_lock() {
        Err(std::fs::TryLockError::WouldBlock) => {
            Err(Exit::error("another `quoratectl deploy` uses this folder: wait for its end"))
        }
        // Some network file systems cannot lock a folder.
        Ok(()) | Err(std::fs::TryLockError::Error(_)) => Ok(admin),
    }
}

impl<'a> Deployment<'a> {
    /// Logs in at all hosts, also at those that are not selected, because the quorum can depend on them.
    async fn connect(&mut self, call: &mut Call) -> Result<Vec<Status>, Exit> {
        let (mut statuses, mut lost, mut reasons) = (Vec::new(), Vec::new(), String::new());
        for (index, host) in self.folder.hosts.iter().enumerate() {
            let mut progress = crate::progress::Progress::new();
            progress.show(|| format!("{}: logging in at {}", host.name, host.address));
            let mut remote = Remote::connect(host, &self.folder.config_dir).await;
            let status = remote.status().await;
            drop(progress);
            let failure = remote.failure().or_else(|| match &status {
                Ok(status) if status.has_unit => None,
                Ok(_) => Some(format!(
                    "{} at {} has no quorate.service, or it is masked: install Quorate's package",
                    host.name, host.address
                )),
                Err(exit) => Some(exit.text.clone()),
            });
            match failure {
                Some(reason) if self.selected.contains(&index) => {
                    reasons += &format!("{reason}\n");
                    lost.push(index);
                }
                Some(reason) => call.io.print_error(&format!("Warning: {reason}")),
                None => {}
            }
            statuses.push(status.unwrap_or_default());
            self.remotes.push(remote);
        }
        if lost.is_empty() {
            return Ok(statuses);
        }
        Err(Exit::error(format!(
            "nothing was changed.\n{reasons}Check the address. sudo must work without a password.{}",
            self.without(&lost)
        )))
    }

    /// Returns a sentence with the command that leaves out some hosts, unless no host would remain.
    fn without(&self, left_out: &[usize]) -> String {
        let others = self.selected.iter().filter(|index| !left_out.contains(index));
        let names = Vec::from_iter(others.map(|index| &*self.folder.hosts[*index].name));
        if names.is_empty() {
            return String::new();
        }
        let folder = path_word(&self.folder.path);
        format!(
            "\nTo deploy only the other hosts, name them: `quoratectl deploy {folder} {}`",
            names.join(" ")
        )
    }

    /// Compares the folder with the running members. Fails if the files of the hosts at `indexes` would do harm.
    async fn compare(&self, indexes: &[usize]) -> Result<Comparison<'a>, String> {
        let mut comparison = Comparison::new(self.folder, &self.accesses).await;
        if self.check(&comparison.differences(), indexes).is_err() {
            sleep(RELOAD_TIME).await;
            comparison = Comparison::new(self.folder, &self.accesses).await;
        }
        self.check(&comparison.differences(), indexes).map(|()| comparison)
    }

    fn check(&self, differences: &[Difference], indexes: &[usize]) -> Result<(), String> {
        let stops = |found: &&Difference| {
            indexes.iter().any(|index| found.stops(&self.folder.hosts[*index].name))
        };
        let reasons = String::from_iter(differences.iter().filter(stops).map(describe));
        if reasons.is_empty() || self.is_forced { Ok(()) } else { Err(reasons) }
    }

    async fn plan(
        &mut self,
        call: &Call,
        statuses: &[Status],
        bucket: &[files::File],
    ) -> Result<Vec<Step>, Exit> {
        let refuse =
            |reasons: String| Exit::error(format!("nothing was changed.\n{reasons}{FORCE}"));
        let comparison = self.compare(&self.selected).await.map_err(refuse)?;
        let hosts = self.remotes.iter().zip(statuses).map(|(remote, status)| {
            (remote.host, remote.installed.as_ref(), status.activity.has_joined())
        });
        self.check(&comparison.of_files(hosts), &self.selected).map_err(refuse)?;
        let hosts = self.read_data().await?;
        let witness = comparison.witness("");
        let has_leader = witness.is_some_and(|running| !running.members.is_empty());
        let differences = data::differences(self.folder, &hosts, statuses, has_leader);
        self.check(&differences, &self.selected).map_err(refuse)?;
        self.check_bucket(!bucket.is_empty()).await.map_err(refuse)?;
        let mut steps = Vec::new();
        for &index in &self.selected {
            let remote = &mut self.remotes[index];
            let reasons = Reasons {
                runs_with_other_settings: comparison.runs_with_other_settings(remote.host),
                is_requested: call.switch("restart"),
            };
            steps.push(
                Step::new(self.folder, index, remote, statuses[index], bucket, reasons).await?,
            );
        }
        Ok(steps)
    }

    /// Returns the data on each host. That of a host which is not selected may remain unknown.
    async fn read_data(&mut self) -> Result<Vec<HostData>, Exit> {
        let mut hosts = Vec::new();
        for (index, remote) in self.remotes.iter_mut().enumerate() {
            hosts.push(match self.selected.contains(&index) && !self.is_forced {
                true => HostData::read(remote, true).await?,
                false => HostData::read(remote, false).await.unwrap_or_default(),
            });
        }
        Ok(hosts)
    }

    /// A member with data serves although its backup fails, so no restart would reveal a wrong bucket or secret.
    async fn check_bucket(&self, copies_credentials: bool) -> Result<(), String> {
        if self.is_forced || backup::portable_variables().is_err() {
            return Ok(());
        }
        let target = |config: &Settings| config.text("backup-to");
        let remotes = self.selected.iter().map(|index| &self.remotes[*index]);
        let changed = remotes.filter(|Remote { host, installed, .. }| {
            let earlier = installed.as_ref().and_then(|own| target(&own.config));
            host.has_bucket() && (copies_credentials || earlier != target(&host.config))
        });
        for location in
            BTreeSet::from_iter(changed.filter_map(|remote| target(&remote.host.config)))
        {
            let refusal = tokio::task::spawn_blocking(move || backup::bucket_refusal(&location));
            if let Ok(Some(reason)) = refusal.await {
                return Err(format!(
                    "The bucket cannot be listed with your credentials, so the backup would fail.\n  Evidence: {}\n  \
                     Check backup-to in cluster.yml, and your variables AWS_*.\n",
                    message_text(&reason)
                ));
            }
        }
        Ok(())
    }

    async fn execute(&mut self, call: &mut Call, step: &Step) -> Result<(), Exit> {
        let name = &self.folder.hosts[step.index].name;
        match step.action {
            Action::None => return Ok(()),
            Action::Copy => return self.copy(call, step).await,
            Action::Start | Action::Revive | Action::Restart => {}
        }
        let activity = self.wait_for_turn(call, step).await?;
        self.copy(call, step).await?;
        self.remotes[step.index].restart().await?;
        let verb = if activity == Activity::Stopped { "starts" } else { "restarts" };
        call.io.print(format!("{name} {verb}.\n"))?;
        // Without the others, a member that did not serve, or that has new data, may be unable to become ready.
        if activity.may_serve() && !step.replaces_data {
            self.wait(call, &[step.index]).await?;
        }
        Ok(())
    }

    /// Returns the state of a member once it may stop. It can have changed since the plan.
    async fn wait_for_turn(&mut self, call: &mut Call, step: &Step) -> Result<Activity, Exit> {
        let Status { mut activity, waits_for_restore, .. } =
            self.remotes[step.index].status().await?;
        if activity == Activity::Stopped || waits_for_restore || self.is_forced {
            return Ok(activity);
        }
        if step.action != Action::Restart && !activity.may_serve() {
            activity = self.wait_for_quorum(call, step.index).await?;
            if !activity.may_serve() {
                return Ok(activity);
            }
        }
        let others =
            Vec::from_iter(self.selected.iter().copied().filter(|other| *other != step.index));
        self.wait(call, &others).await?;
        self.wait_for_quorum(call, step.index).await
    }

    async fn wait_for_quorum(&mut self, call: &mut Call, index: usize) -> Result<Activity, Exit> {
        let host = &self.folder.hosts[index];
        let refuse = |reasons: String| format!("{} is left as it is.\n{reasons}", host.name);
        let comparison = self.compare(&[index]).await;
        let comparison = comparison.map_err(|reasons| Exit::error(refuse(reasons) + FORCE))?;
        let witness = comparison.witness(&host.url);
        let mut restart = Restart {
            remotes: &mut self.remotes,
            index,
            access: witness.map(|running| Access::new(running.access.clone())).transpose()?,
            started: Instant::now(),
        };
        restart.wait_for_the_others(call).await?.map_err(|reason| {
            Exit::error(refuse(reason) + "\nStart the others first. To accept an interruption of the service, add --force.")
        })
    }

    async fn copy(&mut self, call: &mut Call, step: &Step) -> Result<(), Exit> {
        if step.files.is_empty() {
            return Ok(());
        }
        // From now on, `recover --cancel` must expect that the recovery has served clients.
        let Folder { journal, recovery, .. } = self.folder;
        if let Some(recovery) = recovery.as_ref().filter(|name| !journal.has(Journal::COPIED, name))
        {
            journal.append(Journal::COPIED, recovery).map_err(|error| {
                Exit::error(go::path_error_text("write", &journal.path, &error))
            })?;
        }
        let remote = &mut self.remotes[step.index];
        files::install(remote, &step.files, step.action != Action::Copy).await?;
        call.io.print(format!("{} has its files.\n", remote.host.name))
    }

    /// Waits until members serve, and returns those that need hosts which this command does not start.
    async fn wait(&mut self, call: &mut Call, indexes: &[usize]) -> Result<Vec<usize>, Exit> {
        let Failure { index, text, lacks_quorum } =
            match readiness::wait(call, &mut self.remotes, indexes).await? {
                Ok(waiting) => return Ok(waiting),
                Err(failure) => failure,
            };
        let advice = match lacks_quorum {
            true => "\nNo member serves. If most have lost their data, see \"The quorum is lost\" in docs/recovery.md".to_owned(),
            false if self.selected.len() == 1 => String::new(),
            false => format!(
                "\nIf the cause is in the folder, it would stop other members too.{}",
                self.without(&[index])
            ),
        };
        Err(Exit::error(format!(
            "{text}No further member was stopped. Correct the cause, and run the same command again.{advice}"
        )))
    }

    async fn finish(&mut self, call: &mut Call) -> Result<(), Exit> {
        let waiting = self.wait(call, &self.selected.clone()).await?;
        let name = |index: &usize| self.folder.hosts[*index].name.as_str();
        if !waiting.is_empty() {
            let names = Vec::from_iter(waiting.iter().map(name)).join(", ");
            return call.io.print(format!(
                "The cluster does not serve yet, because too few members run. These wait for the others: {names}.\n"
            ));
        }
        if let Err(error) = data::record_service(self.folder) {
            let reason = go::path_error_text("write", &self.folder.journal.path, &error);
            call.io.print_error(&format!("Warning: {reason}"));
        }
        for difference in Comparison::new(self.folder, &self.accesses).await.differences() {
            call.io.print(format!("Note: {}", describe(&difference)))?;
        }
        let names = Vec::from_iter(self.selected.iter().map(name)).join(", ");
        let variables = std::path::Path::new(".").join(&self.folder.path).join(ADMIN).join("env");
        call.io.print(format!(
            "These members serve with the folder's files: {names}. Check the cluster:\n\n  . {}\n  quoratectl doctor\n",
            path_word(&variables)
        ))
    }
}
