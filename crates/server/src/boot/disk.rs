//! [`Disk`]: collects the [`DiskFacts`] of a start, and keeps the details behind them.

use super::table::{DiskFacts, History, Log, Plan, Store};
use super::without_log;
use crate::config::Config;
use crate::damage::finding::{Finding, Part};
use crate::damage::repairs::Repairs;
use crate::data_dir::{Dirs, history_file};
use crate::error::Fatal;
use crate::membership::decisions::Start;
use crate::membership::intent::{Force, Intent};
use crate::repair::journal;
use crate::repair::own_files::{OwnFiles, store_verifies};
use apply::Floor;
use lineage::{Exit, Record};
use std::sync::Arc;

/// The data directory of a member that starts.
pub(super) struct Disk {
    pub config: Config,
    pub dirs: Dirs,
    pub repairs: Arc<Repairs>,
    pub intent: Intent,
    pub facts: DiskFacts,
    /// The record of the previous start. A record without its log is not used.
    pub saved: Option<Record>,
    /// The reason why the member cannot simply start.
    pub damage: Option<Fatal>,
    /// The part that `damage` concerns, if an earlier process has found it.
    saved_part: Option<Part>,
    /// The result of the examination.
    files: Option<OwnFiles>,
    /// The log is restarted and the store rewound once in a start. If the damage remains, they are no remedy.
    has_restarted_log: bool,
    has_rewound_store: bool,
    has_postponed: bool,
}

impl Disk {
    pub(super) fn read(config: Config, dirs: Dirs, repairs: Arc<Repairs>) -> Result<Self, Fatal> {
        journal::load(&dirs, &repairs);
        let saved = history_file::read(&*dirs.history_fs, &dirs.history)?;
        let history = match saved {
            Some(_) => History::Intact,
            None if dirs.exists(&dirs.history)? => History::Damaged,
            None => History::Missing,
        };
        let intent = Intent::new(&config, saved.as_ref(), history == History::Damaged);
        if intent.force == Force::Ignored && history == History::Damaged {
            // Manual (recovery): `member/history` is damaged, so the flag may be left over from an earlier start.
            // Remedy: Omit the flag. To force a new cluster, delete that file.
            tracing::warn!(
                path = %dirs.history.display(),
                "ignored --force-new-cluster, because a damaged file does not show whether the flag is left over from \
                 an earlier start. To force a new cluster, delete this file"
            );
        } else if intent.force == Force::Ignored {
            // Manual (recovery): The flag was left in place.
            // Remedy: Omit it. To force a new cluster again, first start once without it.
            tracing::warn!(
                "ignored --force-new-cluster, because the previous start had it too: remove the flag. To force a new \
                 cluster again, first start this member once without the flag"
            );
        }
        let facts = DiskFacts {
            log: Log::Missing,
            store: Store::Missing,
            history,
            plan: Plan::None,
            is_alone: false,
        };
        let mut disk = Self {
            config,
            dirs,
            repairs,
            intent,
            facts,
            saved,
            damage: None,
            saved_part: None,
            files: None,
            has_restarted_log: false,
            has_rewound_store: false,
            has_postponed: false,
        };
        disk.refresh()?;
        Ok(disk)
    }

    /// Drops the result of an examination, and lists the names again.
    pub(super) fn refresh(&mut self) -> Result<(), Fatal> {
        (self.files, self.damage, self.saved_part) = (None, None, None);
        if self.repairs.status().plan.is_admitted() {
            (self.facts.plan, self.saved) = (Plan::Admitted, None);
            return Ok(());
        }
        (self.facts.log, self.facts.store) = list(&self.config, &self.dirs)?;
        if self.facts.log == Log::Missing {
            self.saved = None;
        }
        if !self.has_postponed
            && self.repairs.has(Part::Store)
            && store_verifies(&self.config, &self.dirs)
        {
            self.repairs.store_verified();
        }
        (self.saved_part, self.damage) = self.saved_finding()?.unzip();
        self.facts.plan = match self.saved_part {
            None => Plan::None,
            Some(Part::Records | Part::Log | Part::Store) => Plan::ShouldRepair,
            Some(Part::State | Part::Promises) => Plan::MustRepair,
        };
        Ok(())
    }

    /// Returns the damage that the previous process has found, and that opening the files need not reveal.
    fn saved_finding(&self) -> Result<Option<(Part, Fatal)>, Fatal> {
        let status = self.repairs.status();
        let (damage, plan, dirs) = (status.damage, status.plan, &self.dirs);
        let lost = |reason: &str| Fatal::Lost {
            path: self.config.data_dir.clone(),
            reason: reason.to_owned(),
        };
        if self.facts.log == Log::Missing {
            // The flags would give the member its first id again.
            let has_new_id = plan.must_promote && !damage.is_empty();
            return Ok(has_new_id
                .then(|| (Part::Promises, lost("the log of the member's new id is missing"))));
        }
        if let Some(reason) = damage.get(&Part::Promises).filter(|_| !self.has_postponed) {
            // Once the member has requested a new id, the old one may be removed at any time.
            let is_replaced = plan
                .replacement
                .zip(self.saved.as_ref())
                .is_some_and(|(started, record)| started.old_id == record.id);
            let lacks_entry = plan.lost_index > 0
                && wal::internal::Remains::read(&*dirs.fs, &dirs.wal, Some(plan.lost_index))?
                    .last_index()
                    < plan.lost_index;
            if is_replaced || lacks_entry {
                return Ok(Some((Part::Promises, lost(reason))));
            }
            if let Some(record) = self.saved.as_ref().filter(|record| record.has_forgotten) {
                let refusal = Start { config: &self.config }.refusal(record.id, Exit::RolledBack);
                return Ok(Some((Part::Promises, refusal)));
            }
        }
        let mut parts = [Part::State, Part::Store, Part::Log]
            .into_iter()
            .filter(|part| !(self.has_postponed && *part == Part::Store));
        Ok(parts.find_map(|part| Some((part, lost(damage.get(&part)?)))))
    }

    /// Records that a step has failed because of damage.
    pub(super) fn suspect(&mut self, error: Fatal) {
        if self.facts.log == Log::Unread && matches!(error, Fatal::LogBehindStore { .. }) {
            self.facts.log = Log::Short;
        }
        (self.facts.store, self.damage, self.saved_part) = (Store::Suspect, Some(error), None);
    }

    /// Reads all that is readable, and saves the finding.
    pub(super) fn examine(&mut self) -> Result<Option<&OwnFiles>, Fatal> {
        let Some(files) = OwnFiles::read(&self.config, &self.dirs, self.intent)? else {
            self.facts.history = History::Foreign;
            return Ok(None);
        };
        let error = self.damage.as_ref().expect("only damage is examined");
        self.facts.log = match self.saved_part {
            Some(Part::Promises) if error.is_damage() => Log::Lost,
            Some(Part::Promises) => Log::OldCopy,
            _ if files.has_promises() => Log::Complete,
            _ if files.has_read_error() => Log::Lost,
            _ => Log::Cut,
        };
        self.facts.is_alone = files.is_alone;
        let is_alone = files.is_alone || self.intent.is_forced();
        let part = match self.facts.log {
            Log::Lost | Log::OldCopy => Part::Promises,
            Log::Cut if !is_alone => Part::Promises,
            _ if files.has_usable_store() => self.saved_part.unwrap_or(Part::Log),
            _ => self.saved_part.unwrap_or(Part::Store).max(Part::Store),
        };
        if self.saved_part != Some(part) {
            self.repairs.report(Finding::of(part, error));
        }
        if part == Part::Promises && !is_alone {
            self.repairs.lost_entry(files.lost_index());
        }
        self.files = Some(files);
        self.facts.store = self.examined_store();
        self.arm_force_flag()?;
        journal::save(&self.dirs, &self.repairs)?;
        Ok(self.files.as_ref())
    }

    fn examined_store(&self) -> Store {
        let is_usable = self.files().has_usable_store();
        match self.saved_part {
            Some(Part::State) => Store::Diverged,
            None | Some(Part::Log) if is_usable && !self.has_restarted_log => Store::Intact,
            _ if !self.has_rewound_store => Store::Damaged,
            Some(Part::Store) if is_usable && !self.repairs.status().plan.is_store_unusable => {
                Store::BadRecords
            }
            _ => Store::Unusable,
        }
    }

    /// Lets the next `--force-new-cluster` take effect, after a start without the flag that has found damage or failed.
    pub(super) fn arm_force_flag(&mut self) -> Result<(), Fatal> {
        if self.intent.force != Force::No {
            return Ok(());
        }
        self.saved.iter_mut().for_each(|record| record.had_force_flag = false);
        match history_file::read(&*self.dirs.history_fs, &self.dirs.history)? {
            Some(record) if record.had_force_flag => {
                history_file::write(&self.dirs, &Record { had_force_flag: false, ..record })
            }
            _ => Ok(()),
        }
    }

    pub(super) fn files(&self) -> &OwnFiles {
        self.files.as_ref().expect("the table repairs only after an examination")
    }

    pub(super) fn restart_log(&mut self, floor: Floor) -> Result<(), Fatal> {
        self.has_restarted_log = true;
        self.files().repair_log(&self.dirs, floor)?;
        self.repairs.repaired(Part::Log, "the member's store");
        self.refresh()
    }

    pub(super) fn rewind_store(&mut self) -> Result<(), Fatal> {
        self.has_rewound_store = true;
        if !self.files().repair_store(&self.dirs)? {
            self.facts.store = self.examined_store();
            return Ok(());
        }
        self.repairs.repaired(Part::Store, "the member's log");
        self.refresh()
    }

    /// Sets whether the member starts in spite of a saved finding about its store or its promises.
    pub(super) fn postpone(&mut self, is_postponed: bool) -> Result<(), Fatal> {
        self.has_postponed = is_postponed;
        self.refresh()
    }
}

/// Returns the facts that the names of the files show. Fails if the flags name the wrong directory.
fn list(config: &Config, dirs: &Dirs) -> Result<(Log, Store), Fatal> {
    Ok(if dirs.has_log()? {
        (Log::Unread, Store::Unread)
    } else if without_log::has_data(config, dirs)? {
        (Log::Missing, Store::Unread)
    } else {
        (Log::Missing, Store::Missing)
    })
}
