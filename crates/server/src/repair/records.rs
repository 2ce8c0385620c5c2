//! Repairs damaged records in a running member. `backend/src/damage.rs` has the part of the store.
//!
//! The repair runs in *rounds*. A round lists the missing records, requests them from the peers, and searches the log
//! for the remaining ones. Readers wait only for the first round after a finding. This file has the decisions, without
//! a network or a clock; `records/task.rs` runs the rounds in a server.

pub(crate) mod messages;
mod own_log;
mod task;

pub(crate) use task::{respond, run};

use crate::damage::finding::{Finding, Part, Wait};
use crate::damage::records::Progress;
use crate::queues::inputs::ApplyRequest;
use crate::shared::Shared;
use backend::{IndexedRecord, Reader};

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
        if repair.progress().rounds == 0 {
            let status = self.repairs.status();
            for path in reader
                .paths()
                .iter()
                .filter(|path| status.files(Part::Records).any(|file| path.ends_with(file)))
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
            self.repairs.waits(Wait::Other(go::error_text(&error)));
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
        let damage = view.reader().damage().map(|error| Finding::in_store(Part::Records, &error));
        let mut progress = repair.progress.lock();
        (progress.handled, progress.rounds) = (round.started_at.findings, progress.rounds + 1);
        // After a new finding, records can be missing that this round has not requested.
        let has_failed = is_missing && !progress.is_repairing();
        progress.has_given_up = !repair.is_enabled || (has_failed && gives_up);
        drop(progress);
        repair.wake_readers();
        if !is_missing {
            repairs.records_returned();
        }
        let Some(damage) = damage else {
            let sources = Vec::from_iter(std::mem::take(&mut *repair.sources.lock())).join(" and ");
            repairs
                .repaired(Part::Records, if sources.is_empty() { "the store" } else { &sources });
            return false;
        };
        // The end of the previous repair can have removed a concurrent report.
        repairs.report(damage.clone());
        if has_failed && gives_up {
            repairs.report(damage.without_copy());
        } else if has_failed && !round.started_at.is_repairing() && !repairs.has(Part::Store) {
            repairs.waits(Wait::Records);
        }
        // If the queue is full, the next round repeats the request.
        drop(self.queues.apply.try_send(ApplyRequest::EndSegment { before: 0 }));
        is_missing
    }
}

#[cfg(test)]
mod tests;
