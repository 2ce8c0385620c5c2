//! Reads one byte of the current base from time to time. So members notice an emptied bucket, an archived base, and a
//! folder that is no longer mounted or that they do not share.

use super::Context;
use crate::name::Name;
use crate::{Error, POLL_PERIOD, Result};
use std::time::Duration;

const INTERVALS_PER_PROBE: u32 = 10;
const PERIOD_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Probe {
    due_at: Duration,
    base: Option<Name>,
    /// The number of the last probes that have not found their base usable.
    pub misses: u32,
    /// Whether the writer's last probe has failed without a result.
    pub has_failed: bool,
    /// The base that the last probe has found, until the writer has recorded its folder.
    pub found: Option<Name>,
}

impl Probe {
    /// Calls `check` if a period has passed, or if the base is new.
    fn when_due(
        &mut self,
        context: &Context,
        base: Option<Name>,
        check: impl FnOnce() -> Result<()>,
    ) -> Option<Result<()>> {
        let feed = &context.feed;
        if std::mem::replace(&mut self.base, base) == base && feed.now().monotonic < self.due_at {
            return None;
        }
        let result = check();
        let period = (feed.settings.interval * INTERVALS_PER_PROBE).clamp(POLL_PERIOD, PERIOD_MAX);
        self.due_at = feed.now().monotonic + period;
        self.found = base.filter(|_| result.is_ok());
        Some(result)
    }

    /// Returns true if the writer should upload a new base. It does so once, because the next may be unreadable too.
    pub(super) fn check_as_writer(&mut self, context: &Context, base: Name) -> Result<bool> {
        let check = || context.target.probe(&base.to_string());
        let Some(result) = self.when_due(context, Some(base), check) else { return Ok(false) };
        self.has_failed = false;
        match result {
            Ok(()) => self.misses = 0,
            Err(error @ Error::Missing(_)) => return Err(error),
            Err(error) if error.bad_object().is_some() => {
                context.feed.failed(&error);
                self.misses += 1;
            }
            // The uploads may still work, and can do no harm. If they fail too, they end the claim.
            Err(error) => {
                context.feed.failed(&error);
                self.has_failed = true;
                return Ok(false);
            }
        }

        let conflict = context.feed.lock().conflict.clone();
        if conflict.is_some_and(|conflict| {
            matches!(context.target.probe(&conflict.object.to_string()), Err(Error::Missing(_)))
        }) {
            context.feed.lock().conflict = None;
        }
        Ok(self.misses == 1)
    }

    /// Looks for the base of the member that writes, and reports why this one could not take over.
    pub(super) fn check_as_standby(&mut self, context: &Context) {
        let Context { feed, target, .. } = context;
        let writer = feed.lock().peers.writer().cloned();
        let base = writer.as_ref().and_then(|writer| Name::parse(&writer.base));
        // The member that writes reports it.
        feed.lock().conflict.take_if(|_| base.is_some());
        let check = || {
            feed.check_may_upload()?;
            base.map_or(Ok(()), |base| target.probe(&base.to_string()))
        };
        match (self.when_due(context, base, check), &writer) {
            (None, _) => {}
            (Some(Err(Error::Missing(name))), Some(writer)) => {
                self.misses += 1;
                // After the first miss, the writer has time to notice a loss itself.
                if self.misses > 1 {
                    feed.failed(&Error::Other(format!(
                        "{name} is missing here, although the member {:x} has written it: all members must share the \
                         folder or the bucket",
                        writer.member
                    )));
                }
            }
            (Some(result), _) => {
                self.misses = 0;
                result.unwrap_or_else(|error| feed.failed(&error));
            }
        }
        if let Some(writer) = writer {
            let now = feed.now().monotonic;
            feed.lock().set_restorable(!writer.has_doubt && self.misses <= 1, now);
        }
    }
}
