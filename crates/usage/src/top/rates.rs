//! The figures of a row, as rates per second.

use api::quoratepb::Activity;

/// A figure: a column that shows a rate per second.
#[derive(Debug)]
pub struct Figure {
    /// The name for `--sort`. The heading is the same in capitals, and JSON has `_` for `-`.
    pub name: &'static str,
    /// Whether the column counts bytes.
    pub is_bytes: bool,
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
pub const FIGURES: [Figure; 10] = [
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
pub const LOAD: usize = 0;

/// A rate for each of [`FIGURES`].
pub type Rates = [f64; FIGURES.len()];

/// Returns the rates of a row that covers `seconds`.
pub(super) fn rates(row: &Activity, seconds: f64) -> Rates {
    std::array::from_fn(|at| {
        let rate = (FIGURES[at].read)(row) / seconds;
        if rate.is_finite() { rate } else { 0.0 }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_figures_of_a_server_are_ignored() {
        let row = Activity { load: f64::NAN, reads: 10, ..Activity::default() };
        assert_eq!(rates(&row, 2.0)[..2], [0.0, 5.0]);
        assert_eq!(rates(&row, 0.0), [0.0; FIGURES.len()]);
    }
}
