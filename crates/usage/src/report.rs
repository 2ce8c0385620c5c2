//! Selects the clients, key prefixes or users with the highest load, for responses and metrics.
//!
//! [`Usage`] has one table for each of these three groups. A row has the name of a client, prefix or user, and its
//! counters (`Figures`).

use crate::figures::{Figures, Ids};
use crate::table::{Row, id};
use crate::usage::Usage;
use api::quoratepb::activity_request::Group;
use api::quoratepb::{Activity, ActivityResponse};
use std::collections::HashMap;

/// Minimum growth, in written bytes, for which [`Usage::most_written_prefixes`] returns a prefix as fast-growing.
/// Without this minimum, the metrics would have a new time series for each prefix that is written once.
const GROWTH_BYTES_MIN: u64 = 1 << 20;

/// A selected row.
struct Selected {
    /// The number by which rows are compared.
    weight: f64,
    name: Box<[u8]>,
    figures: Figures,
    /// See [`Row::inherited_bytes`].
    inherited_bytes: u64,
}

/// The rows with the highest weights, and the sum of all rows.
struct Selection {
    rows: Vec<Selected>,
    limit: usize,
    total: Figures,
}

impl Selection {
    fn new(limit: usize) -> Self {
        Self { rows: Vec::new(), limit, total: Figures::default() }
    }

    /// Adds a row with its figures of the current period if `only_recent` is true, and otherwise with all its figures.
    fn add(&mut self, row: &Row, only_recent: bool, weight: impl Fn(&Figures) -> f64) {
        let figures = row.figures(only_recent);
        if figures.is_empty() {
            return;
        }
        self.total.merge(&figures);
        self.rows.push(Selected {
            weight: weight(&figures),
            name: row.name.clone(),
            figures,
            inherited_bytes: row.inherited_bytes,
        });
        // There are never more than `2 * limit` rows in memory, or 64 if that is more.
        if self.rows.len() >= self.limit.saturating_mul(2).max(64) {
            self.remove_surplus();
        }
    }

    fn remove_surplus(&mut self) {
        // Rows with equal weights have the same order in each response.
        self.rows.sort_unstable_by(|a, b| {
            b.weight.total_cmp(&a.weight).then_with(|| a.name.cmp(&b.name))
        });
        self.rows.truncate(self.limit);
    }

    fn finish(mut self) -> (Vec<Selected>, Figures) {
        self.remove_surplus();
        (self.rows, self.total)
    }
}

impl Usage {
    /// Returns the clients, prefixes or users with the highest load. With `only_recent`, the figures are those since
    /// [`Usage::start_period`], and otherwise since the start of the member. The caller sets the fields `header` and
    /// `period` of the response.
    #[must_use]
    pub fn activity(&self, group: Group, only_recent: bool, limit: usize) -> ActivityResponse {
        let tables = &self.clients.tables;
        self.clients.flush_pending();
        let mut selection = Selection::new(limit);
        let mut add = |row: &Row| selection.add(row, only_recent, Figures::load);
        // `visit` returns an error bound: the maximum load that a row can lack, because tables have a limited size.
        let missing_load = match group {
            Group::Client => self.clients.visit(add),
            Group::Prefix => tables.prefixes.visit(|_, row| add(row)),
            Group::User => tables.users.visit(|_, row| add(row)),
        };
        let (rows, total) = selection.finish();
        // `majorities` returns the ids of the client, prefix and user that have most of a row's requests.
        let names = self.names(rows.iter().map(|row| row.figures.majorities()));
        let rows = rows.into_iter().map(|row| message(group, row, &names)).collect();
        let older = if only_recent { 0.0 } else { missing_load.older };
        ActivityResponse {
            rows,
            total: Some(total.message()),
            error: missing_load.recent + older,
            ..ActivityResponse::default()
        }
    }

    /// Returns the prefixes with the most written bytes since the start of the member, and those whose written bytes
    /// grow fastest: at most `limit` of each. A number grows only by bytes that were written since the previous call.
    ///
    /// Without the fast-growing prefixes, a new prefix would be missing until it has more written bytes than old
    /// prefixes have collected in months.
    ///
    /// The growth is measured between calls of this function, independently of [`Usage::start_period`]. So each call
    /// affects the result of the next one.
    #[must_use]
    pub fn most_written_prefixes(&self, limit: usize) -> Vec<(Box<[u8]>, u64)> {
        let tables = &self.clients.tables;
        self.clients.flush_pending();
        let (mut since_start, mut growing) = (Selection::new(limit), Selection::new(limit));
        tables.prefixes.visit(|_, row| {
            let written = row.recent.written_bytes() + row.older.written_bytes();
            let growth = written.saturating_sub(row.earlier_written_bytes);
            // The baseline advances by only half of the growth, so that one caller does not hide it from another
            // caller. `growth` is thus a decaying sum: the bytes since the previous call, plus half of its `growth`.
            row.earlier_written_bytes += growth.div_ceil(2);
            row.reported_bytes = written;
            since_start.add(row, false, |_| byte_weight(written - row.inherited_bytes));
            if growth >= GROWTH_BYTES_MIN {
                growing.add(row, false, |_| byte_weight(growth));
            }
        });
        let (mut rows, _) = since_start.finish();
        let (growing, _) = growing.finish();
        let is_new = |other: &Selected| rows.iter().all(|row| row.name != other.name);
        let growing: Vec<Selected> = growing.into_iter().filter(is_new).collect();
        rows.extend(growing);
        let rows = rows
            .into_iter()
            .map(|row| (row.name, row.figures.written_bytes() - row.inherited_bytes));
        rows.filter(|(_, bytes)| *bytes > 0).collect()
    }

    /// Returns the written bytes of all prefixes since the start of the member.
    #[must_use]
    pub fn written_bytes(&self) -> u64 {
        self.clients.flush_pending();
        let mut sum = 0;
        self.clients.tables.prefixes.visit(|_, row| {
            sum += row.recent.written_bytes() + row.older.written_bytes();
        });
        sum
    }

    /// Returns the names of the rows with these ids.
    fn names(&self, ids: impl Iterator<Item = Ids>) -> Names {
        let (tables, mut names) = (&self.clients.tables, Names::default());
        for ids in ids {
            names.clients.insert(ids.client, Vec::new());
            names.prefixes.insert(ids.prefix, Vec::new());
            names.users.insert(ids.user, Vec::new());
        }
        self.clients.visit_ids(|id, name| set_name(&mut names.clients, id, name));
        tables.prefixes.visit(|hash, row| set_name(&mut names.prefixes, id(hash), &row.name));
        tables.users.visit(|hash, row| set_name(&mut names.users, id(hash), &row.name));
        names
    }
}

/// The names of clients, prefixes and users by their ids. For example, the figures of a prefix contain the ids of the
/// client and the user that sent most of its requests.
#[derive(Default)]
struct Names {
    clients: HashMap<u32, Vec<u8>>,
    prefixes: HashMap<u32, Vec<u8>>,
    users: HashMap<u32, Vec<u8>>,
}

/// Sets the name for `id`, if `names` contains the id and has no name for it yet.
fn set_name(names: &mut HashMap<u32, Vec<u8>>, id: u32, name: &[u8]) {
    if let Some(slot) = names.get_mut(&id).filter(|name| name.is_empty()) {
        slot.extend_from_slice(name);
    }
}

/// Returns the weight of a row that is compared by a number of bytes.
#[allow(clippy::cast_precision_loss, reason = "rows with almost equal weights can have any order")]
fn byte_weight(bytes: u64) -> f64 {
    bytes as f64
}

/// Returns the message for a row.
fn message(group: Group, row: Selected, names: &Names) -> Activity {
    let ids = row.figures.majorities();
    let look_up = |by_id: &HashMap<u32, Vec<u8>>, id| by_id.get(&id).cloned().unwrap_or_default();
    let (mut client, mut prefix, mut user) = (
        look_up(&names.clients, ids.client),
        look_up(&names.prefixes, ids.prefix),
        look_up(&names.users, ids.user),
    );
    let own = match group {
        Group::Client => &mut client,
        Group::Prefix => &mut prefix,
        Group::User => &mut user,
    };
    *own = row.name.into_vec();
    // Names of clients and users are always UTF-8, so nothing is lost.
    let text = |name: Vec<u8>| String::from_utf8_lossy(&name).into_owned();
    let (prefix, client, user) = (prefix.into(), text(client), text(user));
    Activity { prefix, client, user, ..row.figures.message() }
}
