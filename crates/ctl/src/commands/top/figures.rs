//! The columns of `top`: rates, and the names of clients, users and prefixes.

use crate::exit::Exit;
use api::quoratepb::Activity;
use cli::size;

/// A figure: a column that shows a rate per second.
#[derive(Debug)]
pub(super) struct Figure {
    /// The name for `--sort`. The heading is the same in capitals, and JSON has `_` for `-`.
    pub(super) name: &'static str,
    /// Whether the column counts bytes.
    is_bytes: bool,
    read: fn(&Activity) -> f64,
}

const fn count(name: &'static str, read: fn(&Activity) -> f64) -> Figure {
    Figure { name, is_bytes: false, read }
}

const fn bytes(name: &'static str, read: fn(&Activity) -> f64) -> Figure {
    Figure { name, is_bytes: true, read }
}

/// The columns with rates, in their order. If the terminal is too narrow, the last ones are omitted.
///
/// `load` is the member's estimate of the work that the requests cause. Its unit is one put of a small value.
pub(super) const FIGURES: [Figure; 10] = [
    count("load", |row| row.load),
    count("reads", |row| row.reads as f64),
    count("writes", |row| row.writes as f64),
    bytes("read-bytes", |row| row.read_bytes as f64),
    bytes("written-bytes", |row| row.written_bytes as f64),
    count("watches", |row| row.watches as f64),
    count("events", |row| row.events as f64),
    bytes("event-bytes", |row| row.event_bytes as f64),
    count("deletes", |row| row.deletes as f64),
    count("slow-requests", |row| row.slow_requests as f64),
];

/// The position of the load in [`Rates`].
pub(super) const LOAD: usize = 0;

/// A rate for each of [`FIGURES`].
pub(super) type Rates = [f64; FIGURES.len()];

/// Returns the rates of a row that covers `seconds`.
pub(super) fn rates(row: &Activity, seconds: f64) -> Rates {
    std::array::from_fn(|at| {
        let rate = (FIGURES[at].read)(row) / seconds;
        if rate.is_finite() { rate } else { 0.0 }
    })
}

impl Figure {
    /// Returns a rate as text.
    #[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
    pub(super) fn text(&self, rate: f64) -> String {
        if self.is_bytes {
            return size(rate as i64);
        }
        if rate > 0.0 && rate < 9.95 { format!("{rate:.1}") } else { format!("{rate:.0}") }
    }
}

/// The columns with names, after those with rates.
pub(super) const NAMES: [&str; 3] = ["client", "user", "prefix"];

/// The column that determines the order of the rows: a position in [`FIGURES`] and then [`NAMES`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SortColumn(pub(super) usize);

impl SortColumn {
    /// Returns the column with this name. The names of the JSON output are accepted too.
    pub(super) fn parse(name: &str) -> Result<SortColumn, Exit> {
        let all = || FIGURES.iter().map(|figure| figure.name).chain(NAMES);
        let wanted = name.replace('_', "-").to_lowercase();
        all().position(|known| known == wanted).map(SortColumn).ok_or_else(|| {
            let all = all().collect::<Vec<_>>().join(", ");
            Exit::bad_flag_value(format!("unknown --sort column {name:?}: choose one of {all}"))
        })
    }

    /// Returns the name of the column.
    pub(super) fn name(self) -> &'static str {
        match self.0.checked_sub(FIGURES.len()) {
            None => FIGURES[self.0].name,
            Some(at) => NAMES[at],
        }
    }

    /// Returns the column that is `steps` columns to the right.
    pub(super) fn moved(self, steps: isize) -> SortColumn {
        let count = FIGURES.len() + NAMES.len();
        SortColumn(self.0.saturating_add_signed(steps).min(count - 1))
    }

    /// Returns the position of this column in [`Rates`], or that of the load for a column with names. `roll_up` uses
    /// this rate to decide which prefixes are too small for a row of their own.
    pub(super) fn figure(self) -> usize {
        if self.0 < FIGURES.len() { self.0 } else { LOAD }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_shown_with_few_digits() {
        let text = |at: usize, rate| FIGURES[at].text(rate);
        assert_eq!(
            [0.0, 0.25, 9.9, 9.96, 12_345.6].map(|rate| text(0, rate)),
            ["0", "0.2", "9.9", "10", "12346"]
        );
        assert_eq!([0.0, 2_100_000.0].map(|rate| text(3, rate)), ["0 B", "2.1 MB"]);
    }

    #[test]
    fn invalid_figures_of_a_server_are_ignored() {
        let row = Activity { load: f64::NAN, reads: 10, ..Activity::default() };
        assert_eq!(rates(&row, 2.0)[..2], [0.0, 5.0]);
        assert_eq!(rates(&row, 0.0), [0.0; FIGURES.len()]);
    }

    #[test]
    fn sort_columns_are_parsed_by_name_and_move_within_bounds() {
        assert_eq!(SortColumn::parse("load"), Ok(SortColumn(LOAD)));
        assert_eq!(SortColumn::parse("read_bytes"), SortColumn::parse("READ-BYTES"));
        let error = SortColumn::parse("size").expect_err("no such column");
        assert!(error.text.contains("one of load, reads, writes"), "{error:?}");
        let last = SortColumn::parse("prefix").expect("the column exists");
        assert_eq!((last.moved(1), last.figure()), (last, LOAD));
        assert_eq!((last.name(), SortColumn(LOAD).name()), ("prefix", "load"));
        assert_eq!(SortColumn(0).moved(-1), SortColumn(0));
        assert_eq!(SortColumn(1).moved(1), SortColumn(2));
    }
}
