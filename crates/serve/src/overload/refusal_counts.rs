//! Counts repeated refusals, so that a log needs one line for the first, and a summary for the rest.
//!
//! Invariants:
//! - Each refusal is either a first one, or counts in exactly one summary.
//! - The table has a limit. Beyond it, refusals count without their prefix, and finally without their user.
//! - One user cannot take the rows of the others.

use crate::methods::Method;
use crate::overload::account::hash;
use grpc::Status;
use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};
use usage::prefix;

/// The refusals of one log.
#[derive(Debug, Default)]
pub(crate) struct RefusalCounts {
    rows: HashMap<u64, Row>,
    /// The number of rows with a prefix, for each [`Row::client`].
    rows_by_client: HashMap<u64, usize>,
    checked_at: Option<Instant>,
}

impl RefusalCounts {
    pub(crate) fn add(&mut self, refusal: Refusal<'_>, now: Instant) -> Counted {
        let Refusal { user, address, method, prefix, error } = refusal;
        let address = address.filter(|_| user.is_empty());
        let client = hash((user, address));
        let of_prefix = hash((client, method.index(), prefix, &error.message, &error.details));
        let of_client = hash((client, method.index()));

        let has_own_rows =
            self.rows_by_client.get(&client).is_none_or(|rows| *rows < CLIENT_ROWS_MAX);
        let id = if self.rows.contains_key(&of_prefix)
            || (has_own_rows && self.rows.len() < PREFIX_ROWS_MAX)
        {
            of_prefix
        } else if self.rows.contains_key(&of_client) || self.rows.len() < ROWS_MAX {
            of_client
        } else {
            hash(method.index())
        };
        if let Some(row) = self.rows.get_mut(&id) {
            return Counted::Repeated { delay: row.repeat(now) };
        }

        let has_prefix = id == of_prefix;
        let has_client = has_prefix || id == of_client;
        let summary = Summary {
            user: has_client.then(|| shortened(user)),
            address: address.filter(|_| has_client),
            method: method.short_name(),
            prefix: has_prefix.then(|| prefix.to_vec()),
            error: has_prefix.then(|| shortened(&error.message)),
            count: 0,
        };
        if has_prefix {
            *self.rows_by_client.entry(client).or_default() += 1;
        }
        let report_at = now + FIRST_SUMMARY_DELAY;
        self.rows.insert(id, Row { summary, client, report_at, last_at: now, busy_until: now });
        Counted::First
    }

    /// Returns the summaries that are due, and forgets the refusals that have ended. The owner must call this each
    /// [`CHECK_PERIOD`], unless the table is empty.
    pub(crate) fn take_due(&mut self, now: Instant) -> Vec<Summary> {
        if self.checked_at.is_some_and(|checked_at| now < checked_at + CHECK_PERIOD) {
            return Vec::new();
        }
        self.checked_at = Some(now);

        let mut summaries = Vec::new();
        let due =
            self.rows.values_mut().filter(|row| row.summary.count > 0 && row.report_at <= now);
        for row in due.take(SUMMARIES_PER_CHECK_MAX) {
            summaries.push(row.summary.clone());
            row.summary.count = 0;
            row.report_at = now + SUMMARY_PERIOD;
        }
        summaries.sort();

        self.rows.retain(|_, row| row.summary.count > 0 || now < row.last_at + SUMMARY_PERIOD);
        self.rows_by_client.clear();
        for row in self.rows.values().filter(|row| row.summary.prefix.is_some()) {
            *self.rows_by_client.entry(row.client).or_default() += 1;
        }
        summaries
    }

    /// Empties the table, and returns the remaining summaries.
    pub(crate) fn take_all(&mut self) -> Vec<Summary> {
        let summaries = std::mem::take(self).rows.into_values().map(|row| row.summary);
        let mut summaries = Vec::from_iter(summaries.filter(|summary| summary.count > 0));
        summaries.sort();
        summaries
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }
}

/// The properties in which a refusal must equal an earlier one to be a repetition.
#[derive(Clone, Copy)]
pub(crate) struct Refusal<'a> {
    pub user: &'a str,
    /// Distinguishes only the clients without a user.
    pub address: Option<IpAddr>,
    pub method: Method,
    /// See [`CommonPrefix`].
    pub prefix: &'a [u8],
    pub error: &'a Status,
}

/// The result of [`RefusalCounts::add`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Counted {
    /// The refusal needs its own line.
    First,
    /// `delay` would slow down a client that repeats the call in a loop.
    Repeated { delay: Duration },
}

/// The repetitions of a refusal since its last line. A field is `None` if the table had no space to distinguish it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Summary {
    pub user: Option<String>,
    /// Also `None` if there is a user.
    pub address: Option<IpAddr>,
    pub method: &'static str,
    pub prefix: Option<Vec<u8>>,
    pub error: Option<String>,
    pub count: u64,
}

/// The common start of a request's keys, up to a slash, as in the usage statistics.
#[derive(Default)]
pub(crate) struct CommonPrefix(Option<Vec<u8>>);

impl CommonPrefix {
    pub(crate) fn add(&mut self, key: &[u8], range_end: &[u8]) {
        let added = prefix::of_range(key, range_end);
        let common = self.0.get_or_insert_with(|| added.to_vec());
        let len = prefix::common(common, added).len();
        common.truncate(len);
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        self.0.as_deref().unwrap_or_default()
    }
}

#[derive(Debug)]
struct Row {
    summary: Summary,
    /// A hash of the user, or else of the address.
    client: u64,
    report_at: Instant,
    last_at: Instant,
    /// The time at which the repetitions would end if they were [`REPETITION_INTERVAL`] apart.
    busy_until: Instant,
}

impl Row {
    /// Counts a repetition, and returns its delay.
    fn repeat(&mut self, now: Instant) -> Duration {
        self.summary.count += 1;
        self.last_at = now;

        let burst = REPETITION_INTERVAL * UNDELAYED_REPETITIONS;
        let start = self.busy_until.max(now);
        // The upper limit also ends the delays as soon as the loop does.
        self.busy_until = (start + REPETITION_INTERVAL).min(now + burst + DELAY_MAX);
        (start - now).saturating_sub(burst).min(DELAY_MAX)
    }
}

fn shortened(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

pub(crate) const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// The time from the first refusal to its first summary.
const FIRST_SUMMARY_DELAY: Duration = Duration::from_secs(10);

/// The time between further summaries. After this time without a repetition, a refusal is a first one again.
const SUMMARY_PERIOD: Duration = Duration::from_secs(60);

/// The logger would omit further lines of one kind in a second.
const SUMMARIES_PER_CHECK_MAX: usize = 100;

/// The rows with a prefix, for one client and for all.
const CLIENT_ROWS_MAX: usize = 100;
const PREFIX_ROWS_MAX: usize = 2000;

/// All rows, except for one for each method.
const ROWS_MAX: usize = 4000;

/// The name in a login can be as large as a request.
const TEXT_BYTES_MAX: usize = 256;

/// The repetitions in a burst that are not delayed, such as the open calls of a client whose token expires.
pub(crate) const UNDELAYED_REPETITIONS: u32 = 500;

/// Repetitions that are further apart are never delayed.
const REPETITION_INTERVAL: Duration = Duration::from_millis(50);

/// The longest delay. It is far below the deadlines of clients, so that they still receive the error.
const DELAY_MAX: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests;
