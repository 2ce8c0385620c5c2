//! Repairs damaged records in a running member. `backend/src/damage.rs` has the part of the store.
//!
//! The repair runs in *rounds*. A round lists the missing records, requests them from the peers, and searches the log
//! for the remaining ones. Readers wait only for the first round after a finding. This file has the decisions, without
//! a network or a clock; `records/task.rs` runs the rounds in a server.

mod messages;
mod own_log;
mod state;
mod task;

pub(crate) use state::{Progress, RecordRepair};
pub(crate) use task::{respond, run};

use crate::repair::findings::{Part, Repairs};
use crate::shared::Shared;
use crate::stages::inputs::ApplyRequest;
use backend::{IndexedRecord, Reader};

/// The start of the finding for [`Part::Store`] that this module reports, and withdraws if the records return.
const NO_COPY: &str = "neither a peer nor the log has a copy of a damaged record";

const NO_PEER: &str =
    "no reachable peer has the damaged records: start or reconnect the other members";

/// One attempt to get the missing records.
#[derive(Debug)]
pub struct Round {
    reader: Reader,
    started_at: Progress,
    missing: Vec<IndexedRecord>,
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
            self.repairs.waits(&go::error_text(&error));
            Vec::new()
        })
    }

    /// Ends a round: searches the log, starts the rewrites, and reports the result. `gives_up` means that no peer will
    /// have the remaining records. Returns true if records are still missing.
    pub(crate) fn end_round(&self, round: Round, gives_up: bool) -> bool {
        let (repair, repairs) = (&self.record_repair, &self.repairs);
        // The log gains no old entries, so one search for each finding is enough.
        if round.started_at.is_repairing() && own_log::patch(&self.dirs, repairs, &round) {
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
        repair.wake_readers();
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
