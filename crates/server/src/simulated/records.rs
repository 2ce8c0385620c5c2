//! The rounds that repair damaged records (`repair/records.rs`). The caller delivers requests and responses.

use super::Member;
use crate::repair::records::{Round, messages};

impl Member {
    /// Starts a round if records are reported as damaged. Call this at intervals: a later round reports the end of the
    /// repair, after the stages `ApplyRequests` and `Store` have rewritten the file.
    #[must_use]
    pub fn begin_record_repair(&self) -> Option<Round> {
        self.shared().record_repair.is_due().then(|| self.shared().begin_round())
    }

    /// Returns the request for the records that are still missing, if there are any.
    #[must_use]
    pub fn records_request(&self, round: &Round) -> Option<Vec<u8>> {
        messages::records_request(self.shared(), round, 0)
    }

    /// Returns the response to a peer's request.
    #[must_use]
    pub fn supply_records(&self, request: &[u8]) -> Vec<u8> {
        messages::supply_records(self.shared(), request)
    }

    /// Receives a peer's response. Returns true if that peer will never have the remaining records.
    pub fn accept_records(&self, round: &mut Round, request: &[u8], response: &[u8]) -> bool {
        messages::accept_records(self.shared(), round, request, response)
    }

    /// Ends a round with a search of the log. With `gives_up`, remaining records count as damage of the whole store.
    pub fn end_record_repair(&self, round: Round, gives_up: bool) {
        self.shared().end_round(round, gives_up);
    }

    /// Returns true if an entry waits for a record. [`Member::with_machine`] then shows an incomplete batch.
    #[must_use]
    pub fn is_stalled(&self) -> bool {
        self.apply().is_stalled()
    }
}
