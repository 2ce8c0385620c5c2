//! The columns of `top`: rates, and the names of clients, users and prefixes.

use crate::exit::Exit;
use cli::size;
pub(super) use usage::top::{FIGURES, Figure, LOAD, Rates};

/// Returns a rate as text.
#[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
pub(super) fn rate_text(figure: &Figure, rate: f64) -> String {
    if figure.is_bytes {
        return size(rate as i64);
    }
    if rate > 0.0 && rate < 9.95 { format!("{rate:.1}") } else { format!("{rate:.0}") }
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
        let text = |at: usize, rate| rate_text(&FIGURES[at], rate);
        assert_eq!(
            [0.0, 0.25, 9.9, 9.96, 12_345.6].map(|rate| text(0, rate)),
            ["0", "0.2", "9.9", "10", "12346"]
        );
        assert_eq!([0.0, 2_100_000.0].map(|rate| text(3, rate)), ["0 B", "2.1 MB"]);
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
