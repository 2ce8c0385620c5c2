//! Metrics of the load that clients cause. etcd does not have them. No label may contain a part of a key, because the
//! page needs no login.

use super::float;
use crate::metrics::text::Page;
use crate::overload::effects::Effects;
use usage::Usage;

pub(in crate::metrics) fn limited_requests(page: &mut Page, effects: &Effects) {
    let help = "Requests that a rule, a fair share or the memory budget has affected.";
    page.family("quorate_limited_requests_total", "counter", help, |family| {
        effects
            .totals()
            .for_each(|(action, count)| family.sample(&[("action", action)], float(count)));
    });
}

pub(in crate::metrics) fn written_bytes(page: &mut Page, usage: &Usage) {
    let help = "Bytes of keys and values that clients of this member have written.";
    page.counter("quorate_usage_written_bytes_total", help, usage.written_bytes());
}
