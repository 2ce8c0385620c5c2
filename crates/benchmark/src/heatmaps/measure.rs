//! Measures a server with each combination of parameters, and returns the table of results.

use super::table::{Cell, Table};
use crate::args::{Common, Consistency, RwHeatmaps, TxnMixed, TxnPut};
use crate::bench::Bench;
use crate::loads::txn;
use anyhow::{Context as _, Result, ensure};
use client::{Client, EtcdError};

pub(super) fn run(common: &Common, flags: &RwHeatmaps) -> Result<Table> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let client =
        common.credentials.client_config(&common.endpoints).connect().context("--endpoints")?;
    let ratios = flags.ratios.iter().map(|text| parse_ratio(text)).collect::<Result<Vec<f64>>>()?;
    let mut table = Table {
        name: common.endpoints.join(","),
        comment: format!(
            "key_size={},key_space_size={},range_limit={},total={}",
            flags.key_size, flags.key_space_size, flags.limit, flags.total
        ),
        cells: Vec::new(),
    };
    let combinations = flags.val_sizes.len() * ratios.len() * flags.conn_sizes.len();
    for value_size in &flags.val_sizes {
        fill(common, flags, *value_size)?;
        for ratio in &ratios {
            for connections in &flags.conn_sizes {
                let common =
                    Common { conns: *connections, clients: *connections, ..common.clone() };
                let mut rates = Vec::new();
                for _ in 0..flags.repeat {
                    let mixed = TxnMixed {
                        range: Vec::new(),
                        key_size: flags.key_size,
                        val_size: *value_size,
                        // No fixed rate: each client sends its next request after the response.
                        rate: 0.0,
                        total: flags.total,
                        end_key: String::new(),
                        limit: flags.limit,
                        key_space_size: flags.key_space_size,
                        // Linearizable reads.
                        consistency: Consistency::L,
                        rw_ratio: *ratio,
                    };
                    // Runs the load of `txn-mixed` on new connections. The result is `[reads, writes]` per second.
                    rates.push(txn::measure_mixed_rates(
                        Bench::start("rw-heatmaps", &common)?,
                        &mixed,
                    )?);
                }
                let (connections, value_size) = (*connections as u64, *value_size as u64);
                let cell = Cell { ratio: *ratio, connections, value_size, rates };
                // `mean(0)` is the mean rate of reads, and `mean(1)` is the mean rate of writes.
                println!(
                    "{} of {combinations}: {ratio:.4} reads per write, {connections} connections, values of \
                     {value_size} bytes: {:.0} reads and {:.0} writes per second",
                    table.cells.len() + 1,
                    cell.mean(0),
                    cell.mean(1)
                );
                table.cells.push(cell);
                runtime.block_on(compact(&client))?;
            }
        }
    }
    Ok(table)
}

/// Compacts the whole history, so that overwritten values do not fill the server.
async fn compact(client: &Client) -> Result<(), client::Error> {
    // The key does not matter. Only the revision in the response header is used.
    let revision = client.get(" ").await?.header.map_or(0, |header| header.revision);
    match client.compact(revision).await {
        // There was no write since the last compaction.
        Err(client::Error::Refused(EtcdError::Compacted)) => Ok(()),
        compacted => compacted.map(drop),
    }
}

/// Puts each of the `--key-space-size` keys once, with a value of `val_size` bytes.
fn fill(common: &Common, flags: &RwHeatmaps, val_size: usize) -> Result<()> {
    let puts = TxnPut {
        key_size: flags.key_size,
        val_size,
        txn_ops: 1,
        rate: 0.0,
        total: flags.key_space_size,
        key_space_size: flags.key_space_size,
    };
    txn::fill(Bench::start("rw-heatmaps", common)?, &puts)
}

/// Parses a ratio such as `1/8` or `0.125`.
fn parse_ratio(text: &str) -> Result<f64> {
    let number = |text: &str| text.trim().parse::<f64>().ok();
    let ratio = match text.split_once('/') {
        Some((reads, writes)) => {
            number(reads).zip(number(writes)).map(|(reads, writes)| reads / writes)
        }
        None => number(text),
    };
    let ratio = ratio.with_context(|| {
        format!("--ratios: {text:?} is neither a number nor a fraction such as 1/8")
    })?;
    ensure!(
        ratio.is_finite() && ratio >= 0.0,
        "--ratios: {text:?} is not a ratio of reads to writes"
    );
    Ok(ratio)
}

#[cfg(test)]
mod tests {
    use super::compact;
    use client::Client;
    use fake_server::FakeServer;

    #[test]
    fn compacting_an_already_compacted_revision_succeeds() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(async {
            let address = FakeServer::default().listen().await.to_string();
            let client = Client::connect([address]).unwrap();
            compact(&client).await.unwrap();
            // The revision is already compacted, which must not be an error.
            compact(&client).await.unwrap();
        });
    }
}
