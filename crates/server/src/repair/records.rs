//! Repairs damaged records in a running member. `backend/src/damage.rs` has the part of the store.
//!
//! The repair runs in *rounds*. A round lists the missing records, requests them from the peers, and searches the log
//! for the remaining ones. Readers wait only for the first round after a finding. This file has the decisions, without
//! a network or a clock; `records/task.rs` runs the rounds in a server.

mod messages;
mod own_log;
mod task;

pub(crate) use task::{respond, run};

use crate::RepairMode;
use crate::repair::findings::{Part, Repairs};
use crate::shared::Shared;
use crate::stages::inputs::ApplyRequest;
use backend::{DamageListener, IndexedRecord, Reader};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;

/// The start of the finding for [`Part::Store`] that this module reports, and withdraws if the records return.
const NO_COPY: &str = "neither a peer nor the log has a copy of a damaged record";

const NO_PEER: &str =
    "no reachable peer has the damaged records: start or reconnect the other members";

/// The state of the repair of records.
#[derive(Debug)]
pub(crate) struct RecordRepair {
    repairs: Arc<Repairs>,
    is_enabled: bool,
    progress: Mutex<Progress>,
    /// The origins of the patches since the last complete repair.
    sources: Mutex<BTreeSet<&'static str>>,
    /// Whether a task runs the rounds. Otherwise, no reader waits.
    has_task: AtomicBool,
    /// Whether watchers wait for a round. Without a peer, it searches the whole log, and they would be silent meanwhile.
    pub has_peers: AtomicBool,
    has_finding: Notify,
}

/// Counters that change whenever a failed read may have another result.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    findings: u64,
    /// The number of findings for which a round has ended.
    handled: u64,
    rounds: u64,
    /// Whether the missing records are not expected to return.
    pub has_given_up: bool,
}

impl Progress {
    pub(crate) fn is_repairing(self) -> bool {
        self.handled < self.findings
    }
}

/// One attempt to get the missing records.
#[derive(Debug)]
pub struct Round {
    reader: Reader,
    started_at: Progress,
    missing: Vec<IndexedRecord>,
}

impl RecordRepair {
    pub(crate) fn new(repairs: &Arc<Repairs>, mode: RepairMode) -> Self {
        let is_enabled = mode != RepairMode::Off;
        Self {
            repairs: Arc::clone(repairs),
            is_enabled,
            progress: Mutex::new(Progress { has_given_up: !is_enabled, ..Progress::default() }),
            sources: Mutex::default(),
            has_task: AtomicBool::new(false),
            has_peers: AtomicBool::new(false),
            has_finding: Notify::new(),
        }
    }

    /// Makes a store report its damage here.
    pub(crate) fn attach(self: &Arc<Self>, reader: &Reader) {
        reader.listen(Arc::clone(self) as _);
    }

    pub(crate) fn progress(&self) -> Progress {
        *self.progress.lock()
    }

    /// Returns true if a round has work.
    pub(crate) fn is_due(&self) -> bool {
        self.progress().is_repairing() || self.repairs.has(Part::Records)
    }
}

impl DamageListener for RecordRepair {
    fn found(&self, error: &backend::Error) {
        self.repairs.report(Part::Records, &go::error_text(error));
        if self.is_enabled {
            let mut progress = self.progress.lock();
            (progress.findings, progress.has_given_up) = (progress.findings + 1, false);
        }
        self.has_finding.notify_one();
    }

    fn is_repairing(&self) -> bool {
        self.has_peers.load(Ordering::Relaxed) && self.progress().is_repairing()
    }

    fn wait(&self, is_patched: &dyn Fn() -> bool) {
        task::wait(self, is_patched);
    }
}

impl Shared {
    /// Starts a round. Reads the files with new findings.
    pub(crate) fn begin_round(&self) -> Round {
        let (repair, view) = (&self.record_repair, self.views.latest());
        let reader = view.reader().clone();
        // The store forgets its damage at a restart, but the saved finding names the file.
        if repair.progress().rounds == 0
            && let Some(finding) = repair.repairs.status().damage.get(&Part::Records)
        {
            let is_named = |name: &std::ffi::OsStr| finding.contains(&*name.to_string_lossy());
            for path in reader.paths().iter().filter(|path| path.file_name().is_some_and(is_named))
            {
                reader.report_damage(path, 0);
            }
        }
        Round { reader, started_at: repair.progress(), missing: self.missing_records(&view) }
    }

    fn missing_records(&self, view: &mvcc::View) -> Vec<IndexedRecord> {
        if !self.record_repair.is_enabled {
            return Vec::new();
        }
        view.missing_records().unwrap_or_else(|error| {
            self.dirs.repairs.waits(&go::error_text(&error));
            Vec::new()
        })
    }

    /// Ends a round: searches the log, starts the rewrites, and reports the result. `gives_up` means that no peer will
    /// have the remaining records. Returns true if records are still missing.
    pub(crate) fn end_round(&self, round: Round, gives_up: bool) -> bool {
        let (repair, repairs) = (&self.record_repair, &self.dirs.repairs);
        // The log gains no old entries, so one search for each finding is enough.
        if round.started_at.is_repairing() && own_log::patch(&self.dirs, &round) {
            repair.sources.lock().insert("the log");
        }
        let view = self.views.latest();
        let is_missing = !self.missing_records(&view).is_empty();
        let damage = view.reader().damage().map(|error| go::error_text(&error));
        let mut progress = repair.progress.lock();
        (progress.handled, progress.rounds) = (round.started_at.findings, progress.rounds + 1);
        // After a new finding, records can be missing that this round has not requested.
        let has_failed = is_missing && !progress.is_repairing();
        progress.has_given_up = !repair.is_enabled || (has_failed && gives_up);
        drop(progress);
        if !is_missing {
            withdraw_failure(repairs);
        }
        let Some(damage) = damage else {
            let sources = Vec::from_iter(std::mem::take(&mut *repair.sources.lock())).join(" and ");
            repairs
                .repaired(Part::Records, if sources.is_empty() { "the store" } else { &sources });
            return false;
        };
        // The end of the previous repair can have removed a concurrent report.
        repairs.report(Part::Records, &damage);
        if has_failed && gives_up {
            repairs.report(Part::Store, &format!("{NO_COPY}: {damage}"));
        } else if has_failed && !round.started_at.is_repairing() && !repairs.has(Part::Store) {
            repairs.waits(NO_PEER);
        }
        // If the queue is full, the next round repeats the request.
        drop(self.apply.try_send(ApplyRequest::EndSegment { before: 0 }));
        is_missing
    }
}

/// Removes the reports of earlier rounds about records that are no longer missing.
fn withdraw_failure(repairs: &Repairs) {
    let status = repairs.status();
    let has_given_up =
        status.damage.get(&Part::Store).is_some_and(|text| text.starts_with(NO_COPY));
    if has_given_up || status.waits_for.as_deref() == Some(NO_PEER) {
        repairs.update(|status| {
            status.damage.retain(|part, _| !(has_given_up && *part == Part::Store));
            status.waits_for = None;
        });
    }
}

#[cfg(test)]
mod tests;
