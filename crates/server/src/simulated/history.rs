//! The guard of a simulated member, and its replies to members that start.

use super::Member;
use crate::error::{Error, Fatal};
use crate::membership::decisions::KnownCluster;
use crate::requests::admission::{self, Admission, Predecessor};
use hyper::{HeaderMap, StatusCode};
use lineage::{Channel, Greeting, Work};

impl Member {
    /// Returns the id of the cluster.
    #[must_use]
    pub fn cluster_id(&self) -> u64 {
        self.shared().cluster_id
    }

    /// Returns the greeting for the member `to`.
    #[must_use]
    pub fn greeting(&self, to: u64) -> Greeting {
        self.shared().greeting(to)
    }

    /// Receives the greeting of the member `from`. Returns true if its request or response may be used.
    #[must_use]
    pub fn accepts(&self, from: u64, greeting: Greeting, channel: Channel) -> bool {
        self.shared().receive_greeting(from, Some(greeting), channel).is_ok()
    }

    /// Returns true if the transport takes this response of a proxy as a report of the member's removal.
    #[must_use]
    pub fn takes_as_removal(&self, status: u16, body: &str) -> bool {
        let local = peer::Local { id: self.id(), cluster_id: self.cluster_id(), urls: Vec::new() };
        StatusCode::from_u16(status)
            .is_ok_and(|status| local.is_removal(status, &HeaderMap::new(), body))
    }

    /// Saves the guard's record if that is due, and returns its remaining work.
    ///
    /// # Errors
    /// Errors of the disk.
    pub fn poll_guard(&self) -> Result<Work, Fatal> {
        let (shared, cluster) = (self.shared(), self.cluster());
        let mut work = shared.history.guard().poll(&cluster, shared.now());
        work.save.take().map_or(Ok(()), |record| shared.save_record(record))?;
        Ok(work)
    }

    /// Returns true if the guard's task would be woken now.
    #[must_use]
    pub fn is_guard_urgent(&self) -> bool {
        self.shared().history.guard().is_urgent()
    }

    /// Does the last work of a member that stops, which can set its data aside.
    pub fn close_directory(self) {
        self.shared().close_directory();
    }

    /// Deletes old data that was set aside. The member must be a healthy voter.
    ///
    /// # Errors
    /// Errors of the disk.
    pub fn delete_superseded_data(&self) -> vfs::Result<()> {
        self.shared().delete_superseded_data()
    }

    /// Returns the reply to a starting member that has used `url`, or `None` while the list of members is empty.
    #[must_use]
    pub fn report(&self, url: &str) -> Option<KnownCluster> {
        let ((id, members), version) = (self.join_response(), self.cluster().version());
        let identity = Some(self.shared().cluster_identity());
        (!members.is_empty()).then(|| KnownCluster {
            url: url.to_owned(),
            id,
            members,
            version,
            identity,
        })
    }

    /// Returns the decision of this leader about an applicant. `is_connected` receives the id of a member, and
    /// `is_at_url` is true if the applicant's URL leads to it.
    ///
    /// # Errors
    /// The leader's refusal.
    pub fn admission(
        &self,
        applicant: &member::Member,
        is_connected: impl Fn(u64) -> bool,
        is_at_url: bool,
    ) -> Result<Admission, Error> {
        let cluster = self.cluster();
        let old = admission::predecessor_of(&cluster, applicant).map(|old| {
            let matched = self
                .parts
                .driver_loop
                .driver
                .log_positions(old.id)
                .and_then(|(matched, _)| matched);
            Predecessor {
                id: old.id,
                has_been_active: admission::has_been_active(self.shared(), old, applicant, matched),
                runs: old.id == self.id() || is_connected(old.id),
                is_applicant_at_url: is_at_url,
            }
        });
        admission::decide(&cluster, old, self.shared().config.raft.max_learners)
    }
}
