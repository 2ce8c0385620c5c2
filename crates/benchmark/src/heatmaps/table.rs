//! The table of results, in the format of etcd's `rw-benchmark.sh`: one line for each ratio of reads to writes,
//! number of connections and value size, with the reads and writes per second of each repetition.

use anyhow::{Context as _, Result, bail, ensure};
use std::fmt::Write as _;

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Table {
    /// The origin of the results: the endpoints that were measured, or the path of the file that was read.
    pub name: String,
    /// The parameters of the measurement, as free text. The CSV file has them in its line of the type `PARAM`.
    pub comment: String,
    pub cells: Vec<Cell>,
}

/// A cell of a heatmap: the results for one combination of parameters. In the CSV file, it is a whole line of the type
/// `DATA`.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Cell {
    /// Reads per write.
    pub ratio: f64,
    pub connections: u64,
    /// The size of a value in bytes.
    pub value_size: u64,
    /// `[reads, writes]` per second, for each repetition.
    pub rates: Vec<[f64; 2]>,
}

impl Cell {
    /// Returns the mean rate of all repetitions: of the reads if `operation` is 0, and of the writes if it is 1.
    pub(super) fn mean(&self, operation: usize) -> f64 {
        self.rates.iter().map(|rates| rates[operation]).sum::<f64>()
            / self.rates.len().max(1) as f64
    }
}

impl Table {
    /// Returns the cell with the same ratio, number of connections and value size as `cell`.
    pub(super) fn find_same_parameters(&self, cell: &Cell) -> Option<&Cell> {
        self.cells.iter().find(|other| {
            other.ratio.total_cmp(&cell.ratio).is_eq()
                && (other.connections, other.value_size) == (cell.connections, cell.value_size)
        })
    }

    pub(super) fn to_csv(&self) -> String {
        let repetitions = self.cells.iter().map(|cell| cell.rates.len()).max().unwrap_or(0);
        let mut text = String::from("type,ratio,conn_size,value_size");
        // Writing to a string cannot fail.
        (1..=repetitions).for_each(|number| _ = write!(text, ",iter{number}"));
        let comment = self.comment.replace('"', "\"\"");
        let _ = writeln!(text, ",comment\nPARAM,,,{},\"{comment}\"", ",".repeat(repetitions));
        for cell in &self.cells {
            let Cell { ratio, connections, value_size, rates } = cell;
            let _ = write!(text, "DATA,{ratio},{connections},{value_size}");
            for [reads, writes] in rates {
                let _ = write!(text, ",{reads:.1}:{writes:.1}");
            }
            let _ = writeln!(text, "{},", ",".repeat(repetitions - rates.len()));
        }
        text
    }

    /// Parses the output of [`Table::to_csv`] or of etcd's script, even after a spreadsheet has saved it again.
    pub(super) fn from_csv(name: &str, text: &str) -> Result<Table> {
        // Spreadsheets can add lines above the column names.
        let is_header_line = |line: &str| {
            let is_outside_name = |c: char| c.is_whitespace() || c == '"';
            let names = line.split([',', ';', '\t']).map(|name| name.trim_matches(is_outside_name));
            ["type", "ratio"]
                .iter()
                .all(|wanted| names.clone().any(|name| name.eq_ignore_ascii_case(wanted)))
        };
        let lines_above = text.lines().take_while(|line| !is_header_line(line)).count();
        let text: String = text.lines().skip(lines_above).flat_map(|line| [line, "\n"]).collect();
        ensure!(
            !text.is_empty(),
            "the table has no line with the column names type, ratio, conn_size, value_size and iter1"
        );
        // In some locales, spreadsheets write semicolons between columns, and decimal commas.
        let first = text.lines().next().unwrap_or_default();
        let delimiter =
            [b';', b'\t'].into_iter().find(|delimiter| first.contains(char::from(*delimiter)));
        let delimiter = delimiter.unwrap_or(b',');
        let mut reader = csv::ReaderBuilder::new()
            .flexible(true)
            .trim(csv::Trim::All)
            .delimiter(delimiter)
            .from_reader(text.as_bytes());
        let columns = Columns::find(reader.headers()?, delimiter)?;
        let mut table = Table { name: name.to_owned(), ..Table::default() };
        for record in reader.records() {
            let record = record?;
            let line = lines_above as u64 + record.position().map_or(0, csv::Position::line);
            let kind = record.get(columns.kind).unwrap_or_default();
            match kind.to_ascii_uppercase().as_str() {
                "PARAM" => {
                    let comment = columns.comment.and_then(|column| record.get(column));
                    comment.unwrap_or_default().clone_into(&mut table.comment);
                }
                "DATA" => {
                    let cell = columns.cell(&record).with_context(|| format!("line {line}"))?;
                    table.cells.push(cell);
                }
                _ if record.iter().all(str::is_empty) => {}
                _ => bail!("line {line}: the type {kind:?} is neither DATA nor PARAM"),
            }
        }
        // An interrupted measurement leaves lines without results.
        table.cells.retain(|cell| !cell.rates.is_empty());
        Ok(table)
    }
}

/// The indexes of the columns.
struct Columns {
    kind: usize,
    ratio: usize,
    connections: usize,
    value_size: usize,
    /// The columns `iter1`, `iter2` and so on. Each has the results of one repetition, as `reads:writes`.
    repetitions: Vec<usize>,
    comment: Option<usize>,
    has_decimal_commas: bool,
}

impl Columns {
    fn find(names: &csv::StringRecord, delimiter: u8) -> Result<Columns> {
        let find = |wanted: &str| names.iter().position(|name| name.eq_ignore_ascii_case(wanted));
        let column =
            |wanted: &str| find(wanted).with_context(|| format!("the column {wanted} is missing"));
        let is_repetition = |name: &str| name.to_ascii_lowercase().starts_with("iter");
        let repetitions = names.iter().enumerate().filter(|(_, name)| is_repetition(name));
        let repetitions: Vec<usize> = repetitions.map(|(column, _)| column).collect();
        ensure!(!repetitions.is_empty(), "the column iter1 is missing");
        Ok(Columns {
            kind: column("type")?,
            ratio: column("ratio")?,
            connections: column("conn_size")?,
            value_size: column("value_size")?,
            repetitions,
            comment: find("comment"),
            has_decimal_commas: delimiter != b',',
        })
    }

    fn cell(&self, record: &csv::StringRecord) -> Result<Cell> {
        let field = |column: usize| record.get(column).unwrap_or_default();
        let count = |column: usize, name: &str| -> Result<u64> {
            let number = self.number(field(column)).with_context(|| name.to_owned())?;
            // Spreadsheets can change 256 to 256.0, so the text was parsed as a float. A whole float is formatted
            // without a fraction, and can then be parsed as an integer.
            number
                .to_string()
                .parse()
                .with_context(|| format!("{name}: {number} is not an integer"))
        };
        let results = self.repetitions.iter().map(|column| field(*column));
        let rates = results.filter(|result| !result.is_empty()).map(|result| {
            let (reads, writes) = result
                .split_once(':')
                .with_context(|| format!("{result:?} does not have the form reads:writes"))?;
            Ok([self.number(reads)?, self.number(writes)?])
        });
        Ok(Cell {
            ratio: self.number(field(self.ratio)).context("ratio")?,
            connections: count(self.connections, "conn_size")?,
            value_size: count(self.value_size, "value_size")?,
            rates: rates.collect::<Result<_>>()?,
        })
    }

    fn number(&self, text: &str) -> Result<f64> {
        let plain = if self.has_decimal_commas { text.replace(',', ".") } else { text.to_owned() };
        let number =
            plain.parse::<f64>().ok().filter(|number| number.is_finite() && *number >= 0.0);
        number.with_context(|| format!("{text:?} is not a number, or is below 0"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> Table {
        let cell = |ratio, connections, rates| Cell { ratio, connections, value_size: 256, rates };
        let cells = vec![
            cell(0.125, 32, vec![[100.5, 804.0], [101.5, 800.0]]),
            cell(4.0, 64, vec![[900.0, 225.0]]),
        ];
        Table { name: "a".to_owned(), comment: "limit=100, \"quiet\"".to_owned(), cells }
    }

    #[test]
    fn tables_are_accepted_after_changes_by_spreadsheets() {
        let text = table().to_csv();
        assert_eq!(Table::from_csv("a", &text).unwrap(), table());
        let saved =
            text.replace('\n', "\r\n\r\n").replace("DATA", "data").replace("ratio", "Ratio");
        assert_eq!(Table::from_csv("a", &saved).unwrap(), table());
        let titled = format!("sep=,\nOurs\n{}", text.replace(",32,", ",32.0,"));
        assert_eq!(Table::from_csv("a", &titled).unwrap(), table());
        let title = "Throughput by ratio and type, value size 256,,\nRatio,,\n";
        assert_eq!(Table::from_csv("a", &format!("{title}{text}")).unwrap(), table());
        let quoted = text.replacen("type,ratio,", "\"type\",\"ratio\",", 1);
        assert_eq!(Table::from_csv("a", &quoted).unwrap(), table());
        let german =
            "type;ratio;conn_size;value_size;iter1;comment\nDATA;0,125;32;256;100,5:804;\n";
        let read = Table::from_csv("a", german).unwrap();
        assert_eq!((read.cells[0].ratio, read.cells[0].mean(0)), (0.125, 100.5));
    }

    #[test]
    fn invalid_tables_are_rejected() {
        let error = |text: &str| format!("{:#}", Table::from_csv("a", text).unwrap_err());
        assert!(
            error("type,conn_size,value_size,iter1\n").contains("no line with the column names")
        );
        let line = "type,ratio,conn_size,value_size,iter1\nDATA,1,8,256,12\n";
        assert_eq!(error(line), "line 2: \"12\" does not have the form reads:writes");
        assert!(
            error(&line.replace(",8,", ",many,")).contains("conn_size: \"many\" is not a number")
        );
        assert!(error(&line.replace("DATA", "DATUM")).contains("neither DATA nor PARAM"));
    }
}
