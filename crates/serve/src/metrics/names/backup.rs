//! The metrics of the continuous backup, which do not exist in etcd. They are 0 without a backup.

use super::bool_value;
use crate::metrics::text::Page;

pub(super) fn render(page: &mut Page, status: &backup::Status) {
    let help = "Time for which the continuous backup may have lacked a change or an object.";
    page.gauge("quorate_backup_lag_seconds", help, status.lag.as_secs_f64());
    let help = "Whether this member writes the continuous backup.";
    page.gauge("quorate_backup_is_writer", help, bool_value(status.is_writing));
    let help = "Whether this member has found another cluster that writes to the same backup.";
    page.gauge("quorate_backup_is_shared", help, bool_value(status.rival.is_some()));
    let help = "Number of failed attempts to write or clean up the continuous backup.";
    page.counter("quorate_backup_failures_total", help, status.failures);
}
