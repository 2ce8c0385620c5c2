//! Makes a store that does not open usable again, with the entries that the log still has.

use crate::Fatal;
use crate::boot::dirs::Dirs;

/// Returns true if the store was changed so that it opens at `log_start` or later.
pub(crate) fn make_openable(_dirs: &Dirs, _log_start: u64) -> Result<bool, Fatal> {
    Ok(false)
}
