//! [`BackupListing`]: finds out whether the target of the continuous backup has data, for a member that has none.

use backup::{Catalog, Target};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Duration;

/// The time for which one round of a start waits for the listing. A network file system can block forever, so the listing
/// has its own thread, and the member keeps asking its peers.
const ROUND_TIME: Duration = Duration::from_secs(1);

/// A listing that is repeated until it succeeds.
pub(super) struct BackupListing {
    target: Arc<dyn Target>,
    attempt: Option<Receiver<backup::Result<Catalog>>>,
    /// The first success is final, so that a disk that is unmounted later does not end a wait.
    result: Result<Option<i64>, Option<String>>,
}

impl BackupListing {
    pub(super) fn new(target: Arc<dyn Target>) -> Self {
        Self { target, attempt: None, result: Err(None) }
    }

    /// Returns the highest revision that can be restored, or `None` if there is no backup. Until a listing has succeeded,
    /// fails with the last error, if there was one.
    pub(super) fn highest_revision(&mut self) -> Result<Option<i64>, Option<String>> {
        if self.result.is_err() {
            let attempt = self.attempt.take().unwrap_or_else(|| self.start());
            match attempt.recv_timeout(ROUND_TIME) {
                Ok(Ok(catalog)) => self.result = Ok(highest_revision(&catalog)),
                Ok(Err(error)) => self.result = Err(Some(go::error_text(&error))),
                Err(RecvTimeoutError::Timeout) => self.attempt = Some(attempt),
                Err(RecvTimeoutError::Disconnected) => {}
            }
        }
        self.result.clone()
    }

    fn start(&self) -> Receiver<backup::Result<Catalog>> {
        let (sender, listing) = sync_channel(1);
        let target = Arc::clone(&self.target);
        std::thread::spawn(move || drop(sender.send(Catalog::read(&*target))));
        listing
    }
}

fn highest_revision(catalog: &Catalog) -> Option<i64> {
    let timelines = catalog.timelines();
    timelines.iter().filter_map(|timeline| Some(timeline.spans().last()?.end.revision)).max()
}
