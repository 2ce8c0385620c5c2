//! Adds up the responses of members.

use super::prefixes::roll_up;
use super::rates::{Rates, rates};
use super::sum::{Sum, host, limit_levels};
use api::quoratepb::activity_request::Group;
use api::quoratepb::{Activity, ActivityResponse};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The number of rows to request from each member: all that it sends. The load of an omitted row counts for no prefix,
/// although thousands of small prefixes can make their parent the busiest one.
pub const MEMBER_ROWS_MAX: i64 = 10_000;

/// A row of `top`. If the row covers several clients, `client` names the one with more than half of the load, and is
/// empty if no client has that much. The same applies to `user` and `prefix`.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Row {
    /// The amounts per second.
    pub rates: Rates,
    /// The address of the client, or its host if it has several connections.
    pub client: String,
    /// The name of the user.
    pub user: String,
    /// The prefix of the keys.
    pub prefix: Bytes,
}

/// The sums by host, user and prefix. In groups by prefix or user, the other fields are empty.
#[derive(Debug, Default)]
pub struct Sums(BTreeMap<(String, String, Bytes), Sum>);

impl Sums {
    /// Adds the response of a member.
    pub fn add(&mut self, group: Group, response: &ActivityResponse) {
        let seconds = response.period as f64 / 1000.0;
        let mut remaining = response.total.as_ref().map(|total| rates(total, seconds));
        for row in &response.rows {
            let rates = rates(row, seconds);
            if let Some(remaining) = &mut remaining {
                remaining.iter_mut().zip(&rates).for_each(|(left, rate)| *left -= rate);
            }
            self.sum(group, row).add(row, &rates);
        }
        // The load of the rows that the member omits because of the limit. If the member omits no rows, rounding
        // can still leave a tiny remainder, which is ignored.
        let remaining =
            remaining.unwrap_or_default().map(|rate| if rate > 1e-6 { rate } else { 0.0 });
        if remaining.iter().any(|rate| *rate > 0.0) {
            let row = Activity::default();
            self.sum(group, &row).add(&row, &remaining);
        }
    }

    /// Returns the sum to which a member's row belongs.
    ///
    /// A client has a connection to each member, and these have different ports. So rows belong to the same
    /// client if they have the same host (the address without the port), the same user, and the same most used prefix.
    fn sum(&mut self, group: Group, row: &Activity) -> &mut Sum {
        let (client, user, prefix) =
            (host(&row.client), row.user.clone(), limit_levels(&row.prefix));
        let key = match group {
            Group::Client => (client, user, prefix),
            Group::Prefix => (String::new(), String::new(), prefix),
            Group::User => (String::new(), user, Bytes::new()),
        };
        self.0.entry(key).or_default()
    }

    /// Returns the rows in no particular order. A prefix with a small share of the rate at `rate_column` is added to its
    /// parent.
    #[must_use]
    pub fn into_rows(self, group: Group, rate_column: usize) -> Vec<Row> {
        if group == Group::Prefix {
            let sums = self.0.into_iter().map(|((_, _, prefix), sum)| (prefix, sum)).collect();
            let row = |(prefix, sum): (Bytes, Sum)| Row {
                rates: sum.rates,
                client: sum.client(),
                user: sum.users.dominant_name(),
                prefix,
            };
            return roll_up(sums, rate_column).into_iter().map(row).collect();
        }
        let row = |sum: Sum| Row {
            rates: sum.rates,
            client: sum.client(),
            user: sum.users.dominant_name(),
            prefix: sum.prefixes.dominant_name(),
        };
        self.0.into_values().map(row).collect()
    }
}
