//! A start repeats reads that fail, so that its decisions rest only on errors that last.

use std::time::Duration;
use vfs::ReadRetries;

/// A network volume can fail for a while. A longer time would delay the repair of a bad sector.
const READ_RETRY_TIME: Duration = Duration::from_secs(60);

pub(crate) fn read_retries() -> ReadRetries {
    ReadRetries::new(READ_RETRY_TIME, |error| {
        tracing::warn!(
            error = go::error_text(error),
            "a read has failed: repeating it for up to a minute"
        );
    })
}
