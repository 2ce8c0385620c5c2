//! `picture`: draws the main figures of docs/benchmarks.md as bars, for the README.
//!
//! The figures come from the first table below [`HEADING`], and `tidy` checks that the image is up to date. For every
//! figure, less is better. etcd's bar has the same length in every row. The image is an SVG with colours for light and
//! dark pages, without animations, fonts or other external content.

use crate::root;
use anyhow::{Context as _, Result, ensure};
use std::fmt::Write as _;
use std::fs;

const PAGE: &str = "docs/benchmarks.md";
const CHART: &str = "docs/beside-etcd.svg";
const HEADING: &str = "## At a glance";

/// Writes the image.
pub fn run() -> Result<()> {
    fs::write(root().join(CHART), draw()?).with_context(|| format!("writing {CHART}"))
}

/// Fails if the image is outdated.
pub fn check() -> Result<()> {
    let chart = fs::read_to_string(root().join(CHART)).unwrap_or_default();
    ensure!(chart == draw()?, "{CHART} is outdated: run `cargo xtask picture`");
    Ok(())
}

fn draw() -> Result<String> {
    let page = fs::read_to_string(root().join(PAGE)).with_context(|| format!("reading {PAGE}"))?;
    svg(&read(&page)?)
}

/// The content of the table.
#[derive(Debug, PartialEq)]
struct Figures<'a> {
    /// The names of the two servers: Quorate and etcd.
    names: [&'a str; 2],
    rows: Vec<Row<'a>>,
}

/// A row of the table: the measured property, its unit, and both figures as on the page.
#[derive(Debug, PartialEq)]
struct Row<'a> {
    property: &'a str,
    unit: &'a str,
    figures: [&'a str; 2],
}

fn read(page: &str) -> Result<Figures<'_>> {
    let (_, below) = page
        .split_once(HEADING)
        .with_context(|| format!("{PAGE}: the heading {HEADING} is missing"))?;
    let lines = below.lines().skip_while(|line| !line.starts_with('|'));
    let mut rows = lines.take_while(|line| line.starts_with('|')).map(|line| {
        let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
        <[&str; 4]>::try_from(cells)
            .ok()
            .with_context(|| format!("{PAGE}: a row must have four cells: {line}"))
    });
    let [_, _, quorate, etcd] = rows.next().context("the table has no header")??;
    let rows = rows.skip(1).map(|row| {
        let [property, unit, quorate, etcd] = row?;
        Ok(Row { property, unit, figures: [quorate, etcd] })
    });
    Ok(Figures { names: [quorate, etcd], rows: rows.collect::<Result<_>>()? })
}

/// Dimensions of the image in pixels.
const WIDTH: f64 = 820.0;
const BARS_LEFT: f64 = 360.0;
/// The length of etcd's bars.
const ETCD_WIDTH: f64 = 160.0;
/// The maximum length of Quorate's bars, relative to etcd's.
const RATIO_MAX: f64 = 2.1;
const HEADER_HEIGHT: f64 = 48.0;
const ROW_HEIGHT: f64 = 42.0;
const FOOTER_HEIGHT: f64 = 8.0;
const BAR_HEIGHT: f64 = 13.0;

const STYLE: &str = "\
    svg{font-family:sans-serif;font-size:14px}\
    .page{fill:#ffffff}.text{fill:#1f2328}.quiet{fill:#59636e}\
    .quorate{fill:#0969da}.etcd{fill:#afb8c1}.worse{fill:#cf222e}\
    @media (prefers-color-scheme:dark){\
    .page{fill:#0d1117}.text{fill:#f0f6fc}.quiet{fill:#9198a1}\
    .quorate{fill:#4493f8}.etcd{fill:#656c76}.worse{fill:#f85149}}";

fn svg(figures: &Figures<'_>) -> Result<String> {
    let [quorate, etcd] = figures.names.map(escape);
    let height = HEADER_HEIGHT + ROW_HEIGHT * figures.rows.len() as f64 + FOOTER_HEIGHT;
    let mut svg = String::new();
    writeln!(
        svg,
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" \
         width=\"{WIDTH}\" height=\"{height}\" role=\"img\">\n\
         <title>{quorate} beside {etcd}: shorter is better</title>\n\
         <style>{STYLE}</style>\n\
         <rect class=\"page\" width=\"{WIDTH}\" height=\"{height}\"/>"
    )?;
    text(&mut svg, "quiet", 16.0, 26.0, "Shorter is better")?;
    bar(&mut svg, "quorate", BARS_LEFT, 15.0, BAR_HEIGHT)?;
    text(&mut svg, "text", BARS_LEFT + 20.0, 26.0, &quorate)?;
    bar(&mut svg, "etcd", BARS_LEFT + 110.0, 15.0, BAR_HEIGHT)?;
    text(&mut svg, "text", BARS_LEFT + 130.0, 26.0, &etcd)?;
    for (number, row) in figures.rows.iter().enumerate() {
        let y = HEADER_HEIGHT + ROW_HEIGHT * number as f64;
        text(&mut svg, "text", 16.0, y + 20.0, &escape(row.property))?;
        let ratio = parse_number(row.figures[0])? / parse_number(row.figures[1])?;
        let class = if ratio <= 1.0 { "quorate" } else { "worse" };
        // The minimum length makes short bars visible.
        let width = (ratio.min(RATIO_MAX) * ETCD_WIDTH).max(2.0);
        let bars = [(class, width, 1.0), ("etcd", ETCD_WIDTH, 2.0 + BAR_HEIGHT)];
        for ((class, width, below), figure) in bars.into_iter().zip(row.figures) {
            bar(&mut svg, class, BARS_LEFT, y + below, width)?;
            // The page is limited to ASCII, but the image can contain the sign for microseconds.
            let unit = if row.unit == "us" { "&#181;s".to_owned() } else { escape(row.unit) };
            let value = format!("{} {unit}", escape(figure));
            text(&mut svg, "quiet", BARS_LEFT + width + 6.0, y + below + BAR_HEIGHT - 2.0, &value)?;
        }
    }
    svg += "</svg>\n";
    Ok(svg)
}

fn parse_number(figure: &str) -> Result<f64> {
    let plain = figure.replace(',', "");
    plain.parse().with_context(|| format!("{PAGE}: {figure} is not a number"))
}

fn bar(svg: &mut String, class: &str, x: f64, y: f64, width: f64) -> Result<()> {
    writeln!(
        svg,
        "<rect class=\"{class}\" x=\"{x}\" y=\"{y}\" width=\"{width:.1}\" height=\"{BAR_HEIGHT}\"/>"
    )?;
    Ok(())
}

fn text(svg: &mut String, class: &str, x: f64, y: f64, text: &str) -> Result<()> {
    writeln!(svg, "<text class=\"{class}\" x=\"{x:.1}\" y=\"{y}\">{text}</text>")?;
    Ok(())
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = "# Page\n\n## At a glance\n\nWords.\n\n\
        | less is better | unit | quorate | etcd |\n|---|---|---:|---:|\n\
        | a & b | ms | 1.5 | 1,000 |\n| c | MiB | 5 | 2 |\n\n| another | table |\n";

    #[test]
    fn the_first_table_below_the_heading_is_read() {
        let figures = read(TABLE).unwrap();
        assert_eq!(figures.names, ["quorate", "etcd"]);
        assert_eq!(figures.rows.len(), 2);
        assert_eq!(
            figures.rows[0],
            Row { property: "a & b", unit: "ms", figures: ["1.5", "1,000"] }
        );
        assert!(read("# Page\n").is_err() && read(&TABLE.replace("| ms ", "")).is_err());
    }

    #[test]
    fn figures_above_etcds_have_another_colour() {
        let chart = svg(&read(TABLE).unwrap()).unwrap();
        assert_eq!(chart.matches("class=\"worse\"").count(), 1);
        assert!(chart.contains("width=\"336.0\"") && chart.contains("width=\"2.0\""));
        assert!(chart.contains("a &amp; b") && chart.contains("1,000 ms"));
        assert!(svg(&read(&TABLE.replace("1.5", "x")).unwrap()).is_err());
    }
}
