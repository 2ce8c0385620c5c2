//! The repairs of a simulated member that need a start, and its help for those of others.

use super::{Disk, Launch, Member, Stage};
use crate::boot::decisions::KnownCluster;
use crate::boot::join::JoinedCluster;
use crate::metrics::Metrics;
use crate::repair::at_start::Opening;
use crate::repair::journal;
use crate::repair::neighbours::{ImageRefusal, ImageRequest, Neighbours};
use crate::sync::lock;
use crate::{Config, Fatal, RepairStatus, Repairs};
use std::sync::Arc;

/// A process whose member has not started yet.
pub struct Starting {
    config: Config,
    opening: Opening,
    metrics: Arc<Metrics>,
    repairs: Arc<Repairs>,
}

impl std::fmt::Debug for Starting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Starting").field("status", &self.repairs.status()).finish_non_exhaustive()
    }
}

impl Starting {
    /// The arguments are those of [`Member::start_with`].
    ///
    /// # Errors
    /// [`Fatal`].
    pub fn new(
        config: Config,
        disk: &Disk,
        admitted: Option<(u64, KnownCluster)>,
        random: u64,
    ) -> Result<Self, Fatal> {
        let joined = admitted.map(|(id, cluster)| {
            JoinedCluster::new(id, cluster.id, cluster.version, cluster.members)
        });
        let metrics = Arc::default();
        let dirs = Member::dirs(&config, disk, &metrics);
        journal::load(&dirs);
        let repairs = Arc::clone(&dirs.repairs);
        Ok(Self {
            opening: Opening::new(config.clone(), dirs, joined.transpose()?, random),
            config,
            metrics,
            repairs,
        })
    }

    /// Returns the member, or `None` if its repair waits. `now` is the time in seconds for the limit of repairs.
    ///
    /// # Errors
    /// [`Fatal`].
    pub fn advance(
        &mut self,
        neighbours: &mut dyn Neighbours,
        now: u64,
        launch: Launch,
    ) -> Result<Option<Member>, Fatal> {
        let booted = self.opening.advance(neighbours, now)?;
        Ok(booted.map(|booted| {
            Member::assembled(self.config.clone(), booted, Arc::clone(&self.metrics), launch)
        }))
    }

    /// Returns the member's id if it waits for a new one.
    #[must_use]
    pub fn lost_id(&self) -> Option<u64> {
        self.repairs.status().lost_id
    }

    /// Returns the damage for which the start waits.
    #[must_use]
    pub fn repair_status(&self) -> RepairStatus {
        self.repairs.status()
    }
}

impl Member {
    /// Returns the member's damage and repairs.
    #[must_use]
    pub fn repair_status(&self) -> RepairStatus {
        self.shared().dirs.repairs.status()
    }

    /// Returns the response to a request for the whole store.
    ///
    /// # Errors
    /// [`ImageRefusal`].
    pub fn image_response(&self, request: &ImageRequest) -> Result<Vec<u8>, ImageRefusal> {
        self.shared().check_image_request(request)?;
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
        self.shared().finish_new_id();
    }

    /// Closes the log and the store as a stopping server does, and records what its next start must repair.
    pub fn stop_for_repair(&mut self, failure: Option<&Fatal>) {
        // The server also only logs these errors.
        let _ = self.run(Stage::Log);
        let _ = lock(&self.parts.stages.log).end_damaged_segment(&self.shared().dirs.repairs);
        let _ = lock(&self.store.0).as_mut().map(|store| store.write().and_then(|()| store.sync()));
        self.shared().prepare_repair(failure);
    }
}
