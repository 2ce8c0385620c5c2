//! Stops the thread that `continuous.rs` starts.

use std::sync::mpsc::SyncSender;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// The time for which a stopping member waits for its last upload.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct BackupThread {
    pub(crate) stop: SyncSender<()>,
    pub(crate) stopped: oneshot::Receiver<()>,
}

impl BackupThread {
    pub(crate) async fn stop(self) {
        drop(self.stop);
        // The next writer uploads the remaining entries.
        let _ = timeout(STOP_TIMEOUT, self.stopped).await;
    }
}
