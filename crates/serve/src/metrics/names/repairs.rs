//! The metrics of damage and repairs, which do not exist in etcd.

use super::{bool_value, float};
use crate::metrics::text::Page;
use server::{DamagedPart, RepairStatus};

pub(in crate::metrics) fn render(page: &mut Page, status: &RepairStatus) {
    let help = "Whether a part of the member's data has damage that is not repaired yet.";
    page.family("quorate_damage", "gauge", help, |family| {
        for part in DamagedPart::ALL {
            family.sample(&[("part", part.name())], bool_value(status.damage.contains_key(part)));
        }
    });
    let help = "Number of completed repairs in this data directory.";
    page.family("quorate_repairs_total", "counter", help, |family| {
        for part in DamagedPart::ALL {
            let count = status.repaired.get(part).copied().unwrap_or_default();
            family.sample(&[("part", part.name())], float(count));
        }
    });
    let help = "Whether a repair cannot proceed. The log has the reason.";
    page.gauge("quorate_repair_waiting", help, bool_value(status.waits_for.is_some()));
    let help =
        "Whether the member has stopped repairing, because it needed too many repairs in one day.";
    page.gauge("quorate_repair_limit_reached", help, bool_value(status.is_exhausted));
}
