//! Formats rows of text as a table with borders, or as comma-separated lines.

use super::TextOutput;

/// The rows of a table, with headings.
#[derive(Debug, Default)]
pub struct Rows {
    /// The column headings.
    pub head: &'static [&'static str],
    /// The cells of each row. A row must have one cell for each heading.
    pub rows: Vec<Vec<String>>,
}

/// The characters of a table's borders.
pub(super) struct Borders {
    /// The three horizontal lines: above the headings, below the headings, and below the last row. Each line has a
    /// character for its left end, one between two columns, and one for its right end.
    lines: [[char; 3]; 3],
    dash: &'static str,
    bar: &'static str,
}

pub(super) const BOX: Borders = Borders {
    lines: [
        ['\u{250c}', '\u{252c}', '\u{2510}'],
        ['\u{251c}', '\u{253c}', '\u{2524}'],
        ['\u{2514}', '\u{2534}', '\u{2518}'],
    ],
    dash: "\u{2500}",
    bar: "\u{2502}",
};

pub(super) const ASCII: Borders = Borders { lines: [['+'; 3]; 3], dash: "-", bar: "|" };

impl Rows {
    /// Writes the format `--write-out=simple`, for scripts: comma-separated lines without headings.
    pub fn simple(&self, out: &mut TextOutput) {
        for row in &self.rows {
            out.line(format_args!("{}", row.join(", ")));
        }
    }

    /// Returns a table with borders.
    pub(super) fn draw(&self, borders: &Borders) -> String {
        let Borders { lines, dash, bar } = *borders;
        let head: Vec<String> =
            self.head.iter().map(|name| name.to_uppercase().replace('_', " ")).collect();
        let width = |at: usize| {
            let cells = std::iter::once(&head).chain(&self.rows).map(|row| row[at].chars().count());
            cells.max().unwrap_or_default()
        };
        let widths: Vec<usize> = (0..head.len()).map(width).collect();
        let line = |[left, between, right]: [char; 3]| {
            let dashes: Vec<String> = widths.iter().map(|width| dash.repeat(width + 2)).collect();
            format!("{left}{}{right}\n", dashes.join(&between.to_string()))
        };
        let row = |row: &[String], align: &dyn Fn(&str, usize) -> String| {
            let cells = row.iter().zip(&widths).map(|(cell, width)| align(cell, *width));
            format!("{bar}{}{bar}\n", cells.collect::<Vec<_>>().join(bar))
        };
        let [top, separator, bottom] = lines.map(line);
        let head = row(&head, &|cell, width| format!(" {cell:^width$} "));
        let rows =
            self.rows.iter().map(|cells| row(cells, &|cell, width| format!(" {cell:>width$} ")));
        let rows = rows.collect::<String>();
        let separator = if rows.is_empty() { "" } else { &separator };
        format!("{top}{head}{separator}{rows}{bottom}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_has_borders_and_centered_uppercase_headings() {
        let rows = vec![vec!["7f".to_owned(), "started".to_owned()]];
        let drawn = Rows { head: &["ID", "is_it"], rows }.draw(&ASCII);
        let want = "+----+---------+\n| ID |  IS IT  |\n+----+---------+\n| 7f | started |\n+----+---------+\n";
        assert_eq!(drawn, want);
    }
}
