//! Records whose requests were delayed or rejected, and by which limit.

use super::account::{Sender, hash};
use crate::methods::Method;
use api::quoratepb::Effect;
use grpc::Status;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// The names of the limits that need no rule.
pub(crate) const FAIR_SHARE: &str = "fair share";
pub(crate) const MEMORY_BUDGET: &str = "memory budget";

/// The time after its last request at which a row is forgotten.
const RECENT: Duration = Duration::from_secs(60);

/// Further clients count only in the totals.
const ROWS_MAX: usize = 1000;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Action {
    Delayed,
    Rejected,
    Reported,
}

#[derive(Debug, Default)]
pub(crate) struct Effects(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    rows: HashMap<u64, (Instant, Effect)>,
    totals: [u64; 3],
    /// The calls that a rule or a freeze has rejected, by the index of their method.
    rejected_calls: HashMap<usize, u64>,
    pruned_at: Option<Instant>,
}

impl Effects {
    pub(crate) fn record(&self, limit: &str, sender: Sender<'_>, action: Action) {
        self.add(limit, "", sender, action);
    }

    /// Like [`Effects::record`], for a limit in the operator's rule for `target`.
    pub(crate) fn record_rule(
        &self,
        limit: &str,
        target: &str,
        sender: Sender<'_>,
        action: Action,
    ) {
        self.add(&format!("{limit} of {target}"), target, sender, action);
    }

    fn add(&self, limit: &str, target: &str, sender: Sender<'_>, action: Action) {
        let (now, id) = (Instant::now(), hash((limit, sender.account.flow().identity)));
        let mut state = self.0.lock();
        state.totals[action as usize] += 1;
        state.prune(now);
        if state.rows.len() >= ROWS_MAX && !state.rows.contains_key(&id) {
            return;
        }
        let new = || Effect {
            limit: limit.to_owned(),
            target: target.to_owned(),
            client: sender.name(),
            ..Effect::default()
        };
        let (time, row) = state.rows.entry(id).or_insert_with(|| (now, new()));
        *time = now;
        *[&mut row.delayed, &mut row.rejected, &mut row.reported][action as usize] += 1;
    }

    /// Counts a failed call if a rule or a freeze has rejected it. Alerts subtract these from the failures of the cluster.
    pub(crate) fn count_call(&self, method: Method, error: &Status) {
        if !error.details.is_empty() {
            *self.0.lock().rejected_calls.entry(method.index()).or_default() += 1;
        }
    }

    pub(crate) fn rejected_calls(&self, method: Method) -> u64 {
        self.0.lock().rejected_calls.get(&method.index()).copied().unwrap_or_default()
    }

    /// Returns the rows with the most requests first.
    pub(crate) fn recent(&self) -> Vec<Effect> {
        let mut state = self.0.lock();
        state.prune(Instant::now());
        let mut rows: Vec<Effect> = state.rows.values().map(|(_, row)| row.clone()).collect();
        rows.sort_by_key(|row| -(row.delayed + row.rejected + row.reported));
        rows
    }

    /// Returns the requests since the start, by action.
    pub(crate) fn totals(&self) -> impl Iterator<Item = (&'static str, u64)> {
        ["delayed", "rejected", "reported"].into_iter().zip(self.0.lock().totals)
    }
}

impl State {
    fn prune(&mut self, now: Instant) {
        if self.pruned_at.is_none_or(|time| now > time + Duration::from_secs(1)) {
            self.rows.retain(|_, (time, _)| now < *time + RECENT);
            self.pruned_at = Some(now);
        }
    }
}
