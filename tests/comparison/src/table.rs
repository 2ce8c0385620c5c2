//! Formats the figures of a row as a table.

use crate::results::{self, Rate, Results, median};
use crate::rows::Row;
use anyhow::Result;
use std::fmt::Write as _;

/// Returns the table of a row, and the number of figures that miss their target.
pub fn show(row: &Row, results: &Results) -> Result<(String, usize)> {
    let mut text = String::new();
    let (pairs, seconds) = (results.pairs.len(), results.seconds());
    writeln!(text, "\n{} {}: {}", row.group, row.name, row.title)?;
    write!(text, "{pairs} pairs of {seconds} s")?;
    if let Some(Rate { rate, sustained, closed }) = results.rate {
        write!(
            text,
            ", {rate} per second: etcd sustains {sustained}, and {closed} if each client waits for responses"
        )?;
    }
    let steal = results.pairs.iter().flatten().filter_map(|run| run["stolen"].as_f64());
    let steal: Vec<f64> = steal.map(|share| share * 100.0).collect();
    if !steal.is_empty() {
        write!(text, "; steal time: {} %", spread(steal))?;
    }
    let [quorate, etcd] = results.names();
    writeln!(text, "\n{:<32} {quorate:>26} {etcd:>26} {:>12}", "median (lowest-highest)", "ratio")?;
    let mut misses = 0;
    for figure in row.figures {
        let figures = results.figures(figure.pointer)?;
        let column = |server: usize| {
            spread(figures.iter().map(|pair| pair[server] / figure.divisor).collect())
        };
        let ratios = ratios(&figures);
        let ratio = median(&ratios);
        let ratio_texts: Vec<String> = ratios.iter().copied().map(ratio_text).collect();
        let (title, median_ratio) = (figure.title, ratio_text(ratio));
        write!(text, "{title:<32} {:>26} {:>26} {median_ratio:>12}", column(0), column(1))?;
        if let Some(target) = figure.target {
            let is_reached = target.is_reached(ratio);
            misses += usize::from(!is_reached);
            write!(text, "  {target}: {}", if is_reached { "reached" } else { "MISSED" })?;
        }
        writeln!(text, "  [{}]", ratio_texts.join(" "))?;
    }
    for (name, server) in [(quorate, 0), (etcd, 1)] {
        let errors = results.pairs.iter().filter_map(|pair| results::errors(&pair[server]));
        if let Some((count, error)) = errors.reduce(|(sum, error), (count, _)| (sum + count, error))
        {
            writeln!(text, "{name}: {count} operations failed, for example with: {error}")?;
        }
    }
    Ok((text, misses))
}

/// Returns the ratio of Quorate to etcd for each pair.
pub fn ratios(figures: &[[f64; 2]]) -> Vec<f64> {
    figures.iter().map(|[quorate, etcd]| quorate / etcd).collect()
}

/// Formats a ratio. A ratio to 0 is a dash.
fn ratio_text(ratio: f64) -> String {
    if ratio.is_finite() { format!("{ratio:.3}") } else { "-".to_owned() }
}

/// Returns the median, with the lowest and the highest figure.
fn spread(figures: Vec<f64>) -> String {
    let lowest = figures.iter().copied().fold(f64::INFINITY, f64::min);
    let highest = figures.iter().copied().fold(f64::NEG_INFINITY, f64::max);
    format!(
        "{} ({}-{})",
        format_digits(median(&figures)),
        format_digits(lowest),
        format_digits(highest)
    )
}

/// Returns a number with at least three digits.
pub fn format_digits(figure: f64) -> String {
    match figure.abs() {
        size if size < 10.0 => format!("{figure:.2}"),
        size if size < 100.0 => format!("{figure:.1}"),
        _ => format!("{figure:.0}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_have_three_digits() {
        assert_eq!([0.456, 12.34, 12_345.6].map(format_digits), ["0.46", "12.3", "12346"]);
        assert_eq!(spread(vec![3.0, 1.0, 2.0]), "2.00 (1.00-3.00)");
    }

    #[test]
    fn a_ratio_of_zero_to_zero_is_a_dash() {
        assert_eq!(ratios(&[[1.0, 2.0]]), [0.5]);
        assert_eq!(ratio_text(ratios(&[[0.0, 0.0]])[0]), "-");
    }
}
