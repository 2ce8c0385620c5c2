//! Draws the comparisons as bars, for the README.
//!
//! etcd's bar has the same length in every row. The image is an SVG with colours for light and dark pages, without
//! animations, fonts or other external content.

use super::Results;
use anyhow::Result;
use std::fmt::Write as _;

/// Dimensions of the image in pixels.
const WIDTH: f64 = 860.0;
const BARS_LEFT: f64 = 420.0;
/// The length of etcd's bars.
const ETCD_WIDTH: f64 = 160.0;
/// The maximum length of Quorate's bars, relative to etcd's.
const RATIO_MAX: f64 = 2.1;
const HEADER_HEIGHT: f64 = 36.0;
const ROW_HEIGHT: f64 = 34.0;
const FOOTER_HEIGHT: f64 = 8.0;
const BAR_HEIGHT: f64 = 13.0;

const STYLE: &str = "\
    svg{font-family:sans-serif;font-size:14px}\
    .section{font-weight:bold}.page{fill:#ffffff}.text{fill:#1f2328}.quiet{fill:#59636e}\
    .quorate{fill:#0969da}.etcd{fill:#afb8c1}.worse{fill:#cf222e}\
    @media (prefers-color-scheme:dark){\
    .page{fill:#0d1117}.text{fill:#f0f6fc}.quiet{fill:#9198a1}\
    .quorate{fill:#4493f8}.etcd{fill:#656c76}.worse{fill:#f85149}}";

pub(super) fn draw(results: &Results) -> Result<String> {
    let etcd = escape(&results.etcd);
    let lines = results.comparisons.len() + results.sections().count();
    let height = HEADER_HEIGHT + ROW_HEIGHT * lines as f64 + FOOTER_HEIGHT;
    let mut svg = String::new();
    writeln!(
        svg,
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" \
         width=\"{WIDTH}\" height=\"{height}\" role=\"img\">\n\
         <title>Quorate beside {etcd}: shorter is better</title>\n\
         <style>{STYLE}</style>\n\
         <rect class=\"page\" width=\"{WIDTH}\" height=\"{height}\"/>"
    )?;
    text(&mut svg, "quiet", 16.0, 26.0, "Shorter is better")?;
    bar(&mut svg, "quorate", BARS_LEFT, 15.0, BAR_HEIGHT)?;
    text(&mut svg, "text", BARS_LEFT + 20.0, 26.0, "Quorate")?;
    bar(&mut svg, "etcd", BARS_LEFT + 110.0, 15.0, BAR_HEIGHT)?;
    text(&mut svg, "text", BARS_LEFT + 130.0, 26.0, &etcd)?;
    let mut y = HEADER_HEIGHT;
    for section in results.sections() {
        text(&mut svg, "text section", 16.0, y + 22.0, &escape(&section[0].section))?;
        y += ROW_HEIGHT;
        for comparison in section {
            text(&mut svg, "text", 16.0, y + 20.0, &escape(&comparison.title))?;
            let ratio = comparison.ratio();
            let class = if ratio <= 1.0 { "quorate" } else { "worse" };
            // The minimum length makes short bars visible.
            let width = (ratio.min(RATIO_MAX) * ETCD_WIDTH).max(2.0);
            let bars = [(class, width, y + 1.0), ("etcd", ETCD_WIDTH, y + 2.0 + BAR_HEIGHT)];
            for ((class, width, top), figure) in bars.into_iter().zip(comparison.figures()) {
                bar(&mut svg, class, BARS_LEFT, top, width)?;
                // The pages are limited to ASCII, but the image can contain the sign for microseconds.
                let figure = escape(&figure).replace(" us", " &#181;s");
                text(&mut svg, "quiet", BARS_LEFT + width + 6.0, top + BAR_HEIGHT - 2.0, &figure)?;
            }
            y += ROW_HEIGHT;
        }
    }
    svg += "</svg>\n";
    Ok(svg)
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
