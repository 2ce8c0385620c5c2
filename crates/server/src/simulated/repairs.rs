//! The repairs of a simulated member that need a start, and its help for those of others.

use super::{Member, Stage};
use crate::damage::repairs::RepairStatus;
use crate::error::Fatal;
use crate::membership::neighbours::{ImageRefusal, ImageRequest};
use crate::repair::whole_store;
use crate::sync::lock;

impl Member {
    /// Returns the member's damage and repairs.
    #[must_use]
    pub fn repair_status(&self) -> RepairStatus {
        self.shared().repairs.status()
    }

    /// Returns the response to a request for the whole store.
    ///
    /// # Errors
    /// [`ImageRefusal`].
    pub fn image_response(&self, request: &ImageRequest) -> Result<Vec<u8>, ImageRefusal> {
        whole_store::check_image_request(self.shared(), request)?;
        if self.is_stalled() {
            return Err(ImageRefusal::Other("it waits for a record".to_owned()));
        }
        let (mut image, mut response) = (self.with_machine(|machine| machine.image()), Vec::new());
        apply::stream::write(&mut image, self.shared().usage().in_use_bytes(), &mut response)
            .map_err(|error| ImageRefusal::Other(go::error_text(&error)))?;
        Ok(response)
    }

    /// Deletes a damaged file that is obsolete, and saves the findings.
    pub fn handle_findings(&self) {
        self.shared().remove_obsolete_damage();
        self.shared().save_findings();
    }

    /// Records that a member with a new id is a voter again.
    pub fn finish_new_id(&self) {
        self.shared().repairs.finished_new_id();
    }

    /// Closes the log and the store as a stopping server does, and records what its next start must repair.
    pub fn stop_for_repair(&mut self, failure: Option<&Fatal>) {
        // The server also only logs these errors.
        let _ = self.run(Stage::Log);
        let _ = lock(&self.parts.stages.log).end_damaged_segment(&self.shared().repairs);
        let _ = lock(&self.store.0).as_mut().map(|store| store.write().and_then(|()| store.sync()));
        self.shared().prepare_repair(failure);
    }
}
