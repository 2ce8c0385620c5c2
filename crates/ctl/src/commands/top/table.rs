//! The output of `top` in all formats.
//!
//! `FIGURES` lists the columns with rates, such as reads per second. `NAMES` lists the columns with the client, the
//! user and the prefix. A `Snapshot` is one measurement of the load, not a snapshot of the database or of raft.

use super::figures::{FIGURES, LOAD, NAMES, Rates, SortColumn, rate_text};
use super::rows::{Row, Snapshot};
use crate::key_text::key_text;
use crate::output::{Json, Object, Printable, Rows, TextOutput, align};
use api::quoratepb::activity_request::Group;

/// The width that is reserved for the columns with the client, the user and the prefix.
const NAMES_WIDTH: usize = 40;

/// The width of a column with a rate, including the space before the next one.
const RATE_WIDTH: usize = 9;

/// The rows of one measurement of the load, with the options for printing them.
#[derive(Debug)]
pub(super) struct Table<'a> {
    pub(super) snapshot: &'a Snapshot,
    pub(super) group: Group,
    pub(super) sort: SortColumn,
    /// The maximum number of rows.
    pub(super) limit: usize,
    /// The width of the terminal, or `None` if the output is a file or a pipe.
    pub(super) width: Option<usize>,
}

/// The headings for `-w table` ([`Printable::rows`]): the columns with rates ([`FIGURES`]), and then those with the
/// client, the user and the prefix ([`NAMES`]).
const HEAD: [&str; FIGURES.len() + NAMES.len()] = {
    let mut head = [""; FIGURES.len() + NAMES.len()];
    let mut at = 0;
    while at < head.len() {
        head[at] = if at < FIGURES.len() { FIGURES[at].name } else { NAMES[at - FIGURES.len()] };
        at += 1;
    }
    head
};

impl Table<'_> {
    fn limited_rows(&self) -> &[Row] {
        &self.snapshot.rows[..self.snapshot.rows.len().min(self.limit)]
    }

    /// Returns the positions in `FIGURES` of the rates to show. The load and the sort column are always included. Other
    /// columns are omitted if their total is zero, and are dropped from the right if the terminal is narrow.
    fn shown_rate_columns(&self) -> Vec<usize> {
        let total = &self.snapshot.total;
        let needed = |at: &usize| *at == LOAD || *at == self.sort.0 || total[*at] > 0.0;
        let mut columns: Vec<usize> = (0..FIGURES.len()).filter(needed).collect();
        let space = self.width.unwrap_or(usize::MAX).saturating_sub(NAMES_WIDTH);
        while columns.len() > 1 && columns.len() * RATE_WIDTH > space {
            let Some(last) = columns.iter().rposition(|at| *at != LOAD && *at != self.sort.0)
            else {
                break;
            };
            columns.remove(last);
        }
        columns
    }

    /// Returns the headings and the rows as lines of text.
    pub(super) fn lines(&self) -> Vec<String> {
        let columns = self.shown_rate_columns();
        let has_users =
            self.group == Group::User || self.snapshot.rows.iter().any(|row| !row.user.is_empty());
        let shown_names = |all: [String; 3]| {
            let [client, user, prefix] = all;
            [Some(client), has_users.then_some(user), Some(prefix)].into_iter().flatten()
        };
        let rate_headings = columns.iter().map(|at| FIGURES[*at].name.to_uppercase());
        let head = rate_headings.chain(shown_names(NAMES.map(str::to_uppercase))).collect();
        let total = self.snapshot.total[LOAD];
        let row = |row: &Row| {
            let cell = |at: &usize| match *at {
                LOAD => format!(
                    "{} {:>3}%",
                    rate_text(&FIGURES[LOAD], row.rates[LOAD]),
                    percent(row.rates[LOAD], total)
                ),
                at => rate_text(&FIGURES[at], row.rates[at]),
            };
            columns.iter().map(cell).chain(shown_names(self.name_cells(row))).collect()
        };
        let rows: Vec<Vec<String>> =
            std::iter::once(head).chain(self.limited_rows().iter().map(row)).collect();
        // The columns with rates are aligned to the right.
        align(&rows, columns.len())
    }

    /// Returns the texts for the client, the user and the prefix of a row.
    fn name_cells(&self, row: &Row) -> [String; 3] {
        let text = |name: &[u8], placeholder: &str| match name {
            b"" => placeholder.to_owned(),
            name => key_text(name),
        };
        // Each member reports a limited number of rows. The sum of all omitted rows is the row without a client.
        let is_rest = self.group == Group::Client && row.client.is_empty();
        let client = text(row.client.as_bytes(), if is_rest { "(other)" } else { "-" });
        // With `--by prefix`, the empty prefix is the parent of all others. In other groupings, it means that no single
        // prefix has most of the row's load.
        let prefix = text(&row.prefix, if self.group == Group::Prefix { "\"\"" } else { "-" });
        [client, text(row.user.as_bytes(), "-"), prefix]
    }
}

fn percent(part: f64, total: f64) -> String {
    if total > 0.0 { format!("{:.0}", part / total * 100.0) } else { "0".to_owned() }
}

/// Writes the fields of `rates`, with three decimal places.
fn write_rates(object: &mut Object<'_>, rates: &Rates) {
    for (figure, rate) in FIGURES.iter().zip(rates) {
        object.field(&figure.name.replace('-', "_"), &((rate * 1000.0).round() / 1000.0));
    }
}

impl Printable for Table<'_> {
    fn simple(&self, out: &mut TextOutput) {
        self.lines().iter().for_each(|line| out.line(format_args!("{line}")));
    }

    fn json(&self, json: &mut Json) {
        json.object(|object| {
            object.field_with("rows", |json| {
                json.list(self.limited_rows(), |json, row| {
                    json.object(|object| {
                        object.field("client", &row.client);
                        object.field("user", &row.user);
                        object.field("prefix", &row.prefix);
                        write_rates(object, &row.rates);
                    });
                });
            });
            object.field_with("total", |json| {
                json.object(|object| write_rates(object, &self.snapshot.total));
            });
            object.field("members", &self.snapshot.members);
            if !self.snapshot.limited.is_empty() {
                object.field_with("limited", |json| {
                    json.list(
                        &Vec::from_iter(&self.snapshot.limited),
                        |json, ((client, limit), counts)| {
                            json.object(|object| {
                                object.field("client", client);
                                object.field("limit", limit);
                                for (action, count) in super::rows::ACTIONS.into_iter().zip(*counts)
                                {
                                    object.field(action, count);
                                }
                            });
                        },
                    );
                });
            }
            object.field_with("missing", |json| {
                json.list(&self.snapshot.missing, |json, (endpoint, reason)| {
                    json.object(|object| {
                        object.field("endpoint", endpoint);
                        object.field("error", reason);
                    });
                });
            });
        });
    }

    fn rows(&self) -> Option<Rows> {
        let row = |row: &Row| {
            let rates = FIGURES.iter().zip(row.rates).map(|(figure, rate)| rate_text(figure, rate));
            rates.chain(self.name_cells(row)).collect()
        };
        Some(Rows { head: &HEAD, rows: self.limited_rows().iter().map(row).collect() })
    }
}

#[cfg(test)]
mod tests;
