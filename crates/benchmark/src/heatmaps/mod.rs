//! `rw-heatmaps`: measures the reads and writes per second of a server for each combination of three parameters: the
//! ratio of reads to writes, the value size and the number of connections.
//!
//! The command writes the results to a CSV file, and draws two SVG images: one for reads and one for writes. With CSV
//! files as arguments, it measures nothing, and draws one file or compares two.

mod draw;
mod measure;
mod table;

use crate::args::{Common, RwHeatmaps};
use anyhow::{Context as _, Result, bail, ensure};
use std::path::{Path, PathBuf};
use table::Table;

/// Runs the sub-command.
pub(crate) fn run(common: &Common, flags: &RwHeatmaps) -> Result<()> {
    let path_prefix = &flags.output_image_file;
    match &*flags.output_format {
        "svg" => {}
        other => {
            bail!(
                "--output-format={other}: only svg is supported; a browser can convert the images"
            )
        }
    }
    let tables = if flags.files.is_empty() {
        let table = measure::run(common, flags)?;
        let path = with_suffix(path_prefix, ".csv");
        std::fs::write(&path, table.to_csv()).with_context(|| path.display().to_string())?;
        println!("{}", path.display());
        vec![table]
    } else {
        flags.files.iter().map(|path| read_table(path)).collect::<Result<_>>()?
    };
    // `operation` is the position of the operation in each pair of measured rates.
    for (operation_name, operation) in [("read", 0), ("write", 1)] {
        let path = with_suffix(path_prefix, &format!("_{operation_name}.svg"));
        let image = draw::draw(&tables, &flags.title, operation, flags.zero_centered)?;
        std::fs::write(&path, image).with_context(|| path.display().to_string())?;
        println!("{}", path.display());
    }
    Ok(())
}

fn read_table(path: &Path) -> Result<Table> {
    let name = path.display().to_string();
    let bytes = std::fs::read(path).with_context(|| name.clone())?;
    let text = net::decode_text(&bytes).map_err(|error| anyhow::anyhow!("{name}: {error}"))?;
    let table = Table::from_csv(&name, &text).with_context(|| name.clone())?;
    ensure!(!table.cells.is_empty(), "{name}: the table has no DATA line with results");
    Ok(table)
}

/// Appends `suffix` to a file name. Unlike `Path::with_extension`, this keeps an existing extension.
fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut path = path.as_os_str().to_owned();
    path.push(suffix);
    path.into()
}
