//! Formats rows of text as columns without borders.

/// Returns one line for each row. The first `right_aligned` columns are right-aligned, and the others left-aligned.
///
/// # Panics
/// If a row has fewer cells than the first row.
pub(crate) fn align(rows: &[Vec<String>], right_aligned: usize) -> Vec<String> {
    let column_count = rows.first().map_or(0, Vec::len);
    let width = |at: usize| rows.iter().map(|row| row[at].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..column_count).map(width).collect();
    let line = |row: &Vec<String>| {
        let cells = row.iter().zip(&widths).enumerate().map(|(at, (cell, width))| {
            if at < right_aligned { format!("{cell:>width$}") } else { format!("{cell:<width$}") }
        });
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_aligned_to_the_right_and_names_to_the_left() {
        let row = |cells: [&str; 4]| cells.map(str::to_owned).to_vec();
        let rows = [row(["LOAD", "READS", "CLIENT", "PREFIX"]), row(["12345", "1", "a", "b"])];
        assert_eq!(align(&rows, 2), [" LOAD  READS  CLIENT  PREFIX", "12345      1  a       b"]);
        assert_eq!(align(&[], 0), [""; 0]);
    }
}
