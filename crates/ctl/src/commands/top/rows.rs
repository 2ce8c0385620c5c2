//! Adds up the replies of all members, and returns the rows that `top` shows.

use super::figures::{LOAD, Rates, SortColumn};
use super::members::Reply;
use api::quoratepb::ActivityResponse;
use api::quoratepb::activity_request::Group;
use std::collections::{BTreeMap, BTreeSet};
pub(super) use usage::top::Row;
use usage::top::{Sums, add};

/// The data for one screen of `top`: the load of all members at about the same time.
#[derive(Debug, Default)]
pub(super) struct Snapshot {
    /// The rows in the requested order.
    pub(super) rows: Vec<Row>,
    /// The sum of all rows.
    pub(super) total: Rates,
    /// The number of members that have reported their load.
    pub(super) members: u32,
    /// The endpoints whose requests have failed, with the reasons.
    pub(super) missing: Vec<(String, String)>,
    /// The recently delayed, rejected and reported requests, by client and limit.
    pub(super) limited: BTreeMap<(String, String), [i64; 3]>,
}

/// The names of the counts in [`Snapshot::limited`].
pub(super) const ACTIONS: [&str; 3] = ["delayed", "rejected", "reported"];

impl Snapshot {
    pub(super) fn new<'a>(
        group: Group,
        sort: SortColumn,
        replies: impl IntoIterator<Item = &'a Reply>,
    ) -> Snapshot {
        let (mut snapshot, mut seen, mut sums) =
            (Snapshot::default(), BTreeSet::new(), Sums::default());
        for Reply { endpoint, result, effects } in replies {
            match result {
                // A member can have several endpoints.
                Ok(response) if seen.insert(member_id(response)) => {
                    sums.add(group, response);
                    snapshot.members += 1;
                    for effect in effects {
                        let sum = snapshot
                            .limited
                            .entry((effect.client.clone(), effect.limit.clone()))
                            .or_default();
                        *sum = [
                            sum[0] + effect.delayed,
                            sum[1] + effect.rejected,
                            sum[2] + effect.reported,
                        ];
                    }
                }
                Ok(_) => {}
                Err(why) => snapshot.missing.push((endpoint.clone(), why.clone())),
            }
        }
        snapshot.rows = sums.into_rows(group, sort.figure());
        snapshot.rows.iter().for_each(|row| add(&mut snapshot.total, &row.rates));
        sort_rows(&mut snapshot.rows, sort);
        snapshot
    }

    /// Returns a line for each of the most limited clients, and for each member without figures.
    pub(super) fn notes(&self) -> impl Iterator<Item = String> {
        const LIMITED_MAX: usize = 8;
        let mut limited = Vec::from_iter(&self.limited);
        limited.sort_by_key(|(_, counts)| -counts.iter().sum::<i64>());
        let limited = limited.into_iter().take(LIMITED_MAX).map(|((client, limit), counts)| {
            let counts = counts.iter().zip(ACTIONS).filter(|(count, _)| **count > 0);
            let counts: Vec<_> =
                counts.map(|(count, action)| format!("{count} {action}")).collect();
            format!("{client}: {} ({limit})", counts.join(", "))
        });
        let missing = self.missing.iter().map(|(endpoint, why)| format!("{endpoint}: {why}"));
        limited.chain(missing).map(|note| crate::key_text::message_text(&note))
    }
}

fn member_id(response: &ActivityResponse) -> u64 {
    response.header.map_or(0, |header| header.member_id)
}

/// Sorts by a column: rates in descending order, and names in ascending order. Equal rows are sorted by their load.
fn sort_rows(rows: &mut [Row], SortColumn(column): SortColumn) {
    // The columns with names follow those with rates.
    let name_column = column.checked_sub(Rates::default().len());
    rows.sort_by(|one, two| {
        let by_column = match name_column {
            None => two.rates[column].total_cmp(&one.rates[column]),
            Some(0) => one.client.cmp(&two.client),
            Some(1) => one.user.cmp(&two.user),
            Some(_) => one.prefix.cmp(&two.prefix),
        };
        by_column
            .then_with(|| two.rates[LOAD].total_cmp(&one.rates[LOAD]))
            .then_with(|| (&one.client, &one.prefix).cmp(&(&two.client, &two.prefix)))
    });
}

#[cfg(test)]
mod tests;
