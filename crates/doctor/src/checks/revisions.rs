//! Recoveries after which clients may remember revisions that the cluster uses again.

use super::Checks;
use std::time::{Duration, UNIX_EPOCH};

/// The end of the year 9999, after which no date can be printed.
const DATE_MILLIS_MAX: i64 = 253_402_300_799_000;

const REMEDY: &str = "Restart the clients that watch. Or run `quoratectl revision raise --above <the highest revision \
    that a client has seen>`, once all members run Quorate.";

pub(super) fn missing_raise(checks: &mut Checks<'_>) {
    if let Some((member, _, facts)) =
        checks.cluster.facts().find(|(_, _, facts)| facts.unraised_revision != 0)
    {
        // Manual (findings): Advice: the cluster went back to earlier data, and serves without a raise of its revision.
        // Remedy: See [Revisions never go back](guarantees.md#revisions-never-go-back). A raise ends this advice.
        checks
            .advice("revision", "The revision was not raised after a recovery, so watchers may miss changes.")
            .evidence(format!(
                "{} has continued from revision {}. A member of etcd, a leader of Quorate 0.4, or a backup that could \
                 not be listed has prevented the raise",
                member.name(),
                facts.unraised_revision
            ))
            .remedy(REMEDY);
    }
}

pub(super) fn rejected_clock(checks: &mut Checks<'_>) {
    if let Some((_, _, facts)) =
        checks.cluster.facts().find(|(_, _, facts)| facts.rejected_clock != 0)
    {
        let millis = facts.rejected_clock.clamp(0, DATE_MILLIS_MAX).unsigned_abs();
        let time = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis(millis));
        // Manual (findings): Advice: a recovery has added only a billion to the revision, because the clock gave no floor.
        // Remedy: See [Revisions never go back](guarantees.md#revisions-never-go-back). A raise ends this advice.
        checks
            .advice("revision", "The clock gave no floor for the last recovery, so revisions of an earlier one may repeat.")
            .evidence(format!(
                "the clock showed {time}: either it was wrong, or a move or --bump-revision had taken the revision ahead of it"
            ))
            .remedy(format!("Correct the clock if it is wrong. {REMEDY}"));
    }
}
