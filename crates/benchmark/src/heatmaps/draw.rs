//! Draws tables of results as an image: one chart for each ratio of reads to writes, with a coloured square for each
//! combination of value size and connections.

use super::table::{Cell, Table};
use anyhow::{Result, ensure};
use std::collections::BTreeSet;
use std::fmt::Write as _;

// All dimensions are in pixels.

/// The side of a square.
const SQUARE: f64 = 46.0;
const LEFT_MARGIN: f64 = 70.0;
const TOP_MARGIN: f64 = 70.0;
/// The space between two rows of charts.
const ROW_GAP: f64 = 60.0;
const HEADING_WIDTH: f64 = 230.0;

/// The number of charts in a row, if no tables are compared.
const CHARTS_PER_ROW: usize = 4;

// Colours are `[red, green, blue]`. People with colour blindness can distinguish them.

// Colours for charts of rates.
const LOW_RATE: [f64; 3] = [237.0, 246.0, 251.0];
const HIGH_RATE: [f64; 3] = [8.0, 64.0, 129.0];

// Colours for charts of changes.
const DECREASE: [f64; 3] = [179.0, 88.0, 6.0];
const UNCHANGED: [f64; 3] = [250.0, 250.0, 250.0];
const INCREASE: [f64; 3] = [33.0, 102.0, 172.0];

/// A chart for one ratio of reads to writes.
struct Chart {
    heading: String,
    /// The value size in bytes, the number of connections, and the number to show in the square.
    squares: Vec<(u64, u64, f64)>,
    /// Whether the numbers are changes in percent between two tables, instead of operations per second.
    is_change: bool,
}

/// Draws the operations per second as an SVG image. `operation` is an index into the rates of a cell, which are
/// `[reads, writes]`: 0 draws the reads, and 1 the writes.
///
/// `tables` has one or two tables. With two, also draws the change from the first to the second. If `zero_centered` is
/// set, a change of zero is white. Otherwise, the colours range from the lowest to the highest change in the chart.
pub(super) fn draw(
    tables: &[Table],
    title: &str,
    operation: usize,
    zero_centered: bool,
) -> Result<String> {
    ensure!(!tables[0].cells.is_empty(), "there are no results to draw");
    if let [before, after] = tables {
        ensure!(
            before.cells.iter().any(|cell| after.find_same_parameters(cell).is_some()),
            "no combination of ratio, connections and value size is in both tables"
        );
    }
    let mut ratios: Vec<f64> = tables[0].cells.iter().map(|cell| cell.ratio).collect();
    ratios.sort_by(f64::total_cmp);
    ratios.dedup();
    let mut charts = Vec::new();
    for ratio in &ratios {
        let has_ratio = |cell: &&Cell| cell.ratio.total_cmp(ratio).is_eq();
        let heading = format!("{ratio:.4} reads per write");
        for table in tables {
            let cells = table.cells.iter().filter(has_ratio);
            let squares =
                cells.map(|cell| (cell.value_size, cell.connections, cell.mean(operation)));
            let heading = match tables {
                [_] => heading.clone(),
                _ => format!("{heading}: {}", table.name),
            };
            charts.push(Chart { heading, squares: squares.collect(), is_change: false });
        }
        if let [before, after] = tables {
            let changes = before.cells.iter().filter(has_ratio).filter_map(|cell| {
                let new_rate = after.find_same_parameters(cell)?.mean(operation);
                let old_rate = cell.mean(operation);
                let percent = (old_rate > 0.0).then(|| (new_rate / old_rate - 1.0) * 100.0)?;
                Some((cell.value_size, cell.connections, percent))
            });
            let heading = format!("{heading}: change in percent");
            charts.push(Chart { heading, squares: changes.collect(), is_change: true });
        }
    }
    let title = format!("{title} [{} per second]", ["READS", "WRITES"][operation]);
    // A comparison has one row for each ratio: the first table, the second table, and the change.
    let charts_per_row = if tables.len() == 2 { 3 } else { CHARTS_PER_ROW };
    Ok(draw_charts(&charts, charts_per_row, tables, &title, zero_centered))
}

fn draw_charts(
    charts: &[Chart],
    charts_per_row: usize,
    tables: &[Table],
    title: &str,
    zero_centered: bool,
) -> String {
    let squares = || charts.iter().flat_map(|chart| &chart.squares);
    let sizes: BTreeSet<u64> = squares().map(|(size, _, _)| *size).collect();
    let connection_counts: BTreeSet<u64> = squares().map(|(_, count, _)| *count).collect();
    let chart_width = LEFT_MARGIN + (sizes.len() as f64 * SQUARE).max(HEADING_WIDTH);
    let chart_height = connection_counts.len() as f64 * SQUARE;
    let charts_per_row = charts_per_row.min(charts.len());
    let rows = charts.len().div_ceil(charts_per_row);
    let width = charts_per_row as f64 * chart_width + LEFT_MARGIN;
    // Below the charts, each table has a caption of 20 pixels.
    let height = TOP_MARGIN + rows as f64 * (chart_height + ROW_GAP) + 20.0 * tables.len() as f64;
    let mut image = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" font-family=\"sans-serif\" \
         font-size=\"11\"><rect width=\"100%\" height=\"100%\" fill=\"#fff\"/>\
         <text x=\"{LEFT_MARGIN}\" y=\"30\" font-size=\"18\">{}</text>\
         <text x=\"{LEFT_MARGIN}\" y=\"48\" fill=\"#555\">Columns: bytes per value. Rows: number of connections.</text>",
        escape(title)
    );
    for (index, chart) in charts.iter().enumerate() {
        let left = LEFT_MARGIN + (index % charts_per_row) as f64 * chart_width;
        let top = TOP_MARGIN + (index / charts_per_row) as f64 * (chart_height + ROW_GAP) + 20.0;
        // Writing to a string cannot fail.
        let _ = write!(
            image,
            "<text x=\"{left}\" y=\"{}\" font-size=\"13\">{}</text>",
            top - 10.0,
            escape(&chart.heading)
        );
        for (row, count) in connection_counts.iter().enumerate() {
            let y = top + (row as f64 + 0.6) * SQUARE;
            let _ = write!(
                image,
                "<text x=\"{}\" y=\"{y}\" text-anchor=\"end\">{count}</text>",
                left - 6.0
            );
        }
        for (column, size) in sizes.iter().enumerate() {
            let x = left + (column as f64 + 0.5) * SQUARE;
            let _ = write!(
                image,
                "<text x=\"{x}\" y=\"{}\" text-anchor=\"middle\">{size}</text>",
                top + chart_height + 14.0
            );
        }
        for (size, count, value) in &chart.squares {
            let column = sizes.range(..size).count() as f64;
            let row = connection_counts.range(..count).count() as f64;
            let corner = (left + column * SQUARE, top + row * SQUARE);
            image += &draw_square(corner.0, corner.1, chart, *value, zero_centered);
        }
    }
    for (row, table) in tables.iter().enumerate() {
        let y = height - 20.0 * (tables.len() - row) as f64 + 8.0;
        let caption = escape(&format!("{}: {}", table.name, table.comment));
        let _ = write!(image, "<text x=\"{LEFT_MARGIN}\" y=\"{y}\" fill=\"#555\">{caption}</text>");
    }
    image + "</svg>\n"
}

/// Returns a square with its value. `x` and `y` are its upper left corner.
fn draw_square(x: f64, y: f64, chart: &Chart, value: f64, zero_centered: bool) -> String {
    let (colour, is_dark) = colour(chart, value, zero_centered);
    let value = if chart.is_change {
        // A change that is rounded to zero has no sign.
        format!("{value:+.0}%").replace("+0%", "0%").replace("-0%", "0%")
    } else {
        format_rate(value)
    };
    let text_colour = if is_dark { "#fff" } else { "#222" };
    format!(
        "<rect x=\"{x}\" y=\"{y}\" width=\"{SQUARE}\" height=\"{SQUARE}\" fill=\"{colour}\" stroke=\"#fff\"/>\
         <text x=\"{}\" y=\"{}\" text-anchor=\"middle\" fill=\"{text_colour}\">{value}</text>",
        x + SQUARE / 2.0,
        y + SQUARE * 0.6
    )
}

/// Returns the colour of a value relative to the other values in its chart, and whether the colour is so dark that the
/// text on it must be white.
fn colour(chart: &Chart, value: f64, zero_centered: bool) -> (String, bool) {
    let values = || chart.squares.iter().map(|(_, _, value)| *value);
    let (lowest, highest) = (values().fold(f64::MAX, f64::min), values().fold(f64::MIN, f64::max));
    // The result lies between two colours: it is `from` if `weight` is 0, and `to` if it is 1.
    let (from, to, weight) = if chart.is_change && zero_centered {
        let largest_change = lowest.abs().max(highest.abs()).max(f64::EPSILON);
        let extreme = if value < 0.0 { DECREASE } else { INCREASE };
        (UNCHANGED, extreme, value.abs() / largest_change)
    } else {
        let (from, to) = if chart.is_change { (DECREASE, INCREASE) } else { (LOW_RATE, HIGH_RATE) };
        (from, to, (value - lowest) / (highest - lowest).max(f64::EPSILON))
    };
    let mixed: Vec<f64> =
        from.iter().zip(to).map(|(from, to)| from + (to - from) * weight).collect();
    // Dark means that the average of red, green and blue is below 120 of 255.
    let is_dark = mixed.iter().sum::<f64>() < 360.0;
    (format!("rgb({:.0},{:.0},{:.0})", mixed[0], mixed[1], mixed[2]), is_dark)
}

/// Formats a rate so that it fits into a square, such as `1.4k`.
fn format_rate(rate: f64) -> String {
    match rate {
        rate if rate >= 100_000.0 => format!("{:.0}k", rate / 1e3),
        rate if rate >= 1_000.0 => format!("{:.1}k", rate / 1e3),
        rate => format!("{rate:.0}"),
    }
}

/// Escapes a text for XML.
fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a table with `reads_per_second` for 8 connections, and three times that for 16. The write rates are
    /// twice the read rates.
    fn table(name: &str, reads_per_second: f64, value_size: u64) -> Table {
        let cell = |connections, reads| Cell {
            ratio: 1.0,
            connections,
            value_size,
            rates: vec![[reads, 2.0 * reads]],
        };
        let cells = vec![cell(8, reads_per_second), cell(16, 3.0 * reads_per_second)];
        Table { name: name.to_owned(), comment: String::new(), cells }
    }

    #[test]
    fn images_show_rates_and_escaped_titles() {
        // Draw the writes (operation 1), whose rates are 1,400 and 4,200 per second.
        let image = draw(&[table("a", 700.0, 256)], "<b>", 1, true).unwrap();
        for text in ["&lt;b&gt; [WRITES", ">1.4k<", ">4.2k<"] {
            assert!(image.contains(text), "{text}: {image}");
        }
    }

    #[test]
    fn two_tables_are_compared_if_they_have_common_parameters() {
        let old = table("a", 700.0, 256);
        let image = draw(&[old.clone(), table("b", 770.0, 256)], "t", 0, true).unwrap();
        assert_eq!(image.matches(">+10%<").count(), 2, "one square for each number of connections");
        // The value sizes differ, so the tables have nothing to compare.
        let error = draw(&[old, table("b", 770.0, 1024)], "t", 0, true).unwrap_err();
        assert!(error.to_string().contains("no combination of ratio"), "{error}");
    }
}
