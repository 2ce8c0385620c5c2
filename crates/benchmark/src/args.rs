//! The command line: the sub-commands, flags and defaults of etcd's `benchmark` tool, and additional ones.
//!
//! These parts of etcd's tool are rejected like any unknown argument: the flag `--auto-sync-interval`,
//! and the sub-command `mvcc`.
//!
//! The doc comments below are the text of `--help`.

mod k8s;

pub(crate) use k8s::{K8s, K8sNodes};

use crate::credentials::Credentials;
use crate::values::{at_least_one, duration, rate};
use clap::{Args, Parser, Subcommand, ValueEnum};
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, Parser)]
#[command(
    name = "quorate-benchmark",
    version = api::version::QUORATE_VERSION,
    about = "Puts load on a cluster of Quorate or etcd, and measures its speed"
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) common: Common,
    #[command(subcommand)]
    pub(crate) load: SubCommand,
}

/// Flags of every sub-command.
#[derive(Clone, Debug, Args)]
pub(crate) struct Common {
    /// gRPC endpoints
    #[arg(long, global = true, value_delimiter = ',', default_value = "127.0.0.1:2379")]
    pub(crate) endpoints: Vec<String>,
    #[command(flatten)]
    pub(crate) credentials: Credentials,
    /// Total number of gRPC connections; each endpoint gets one if there are enough clients
    #[arg(long, global = true, default_value_t = 1, value_parser = at_least_one)]
    pub(crate) conns: usize,
    /// Total number of gRPC clients
    #[arg(long, global = true, default_value_t = 1, value_parser = at_least_one)]
    pub(crate) clients: usize,
    /// Use full floating point precision
    #[arg(long, global = true)]
    pub(crate) precise: bool,
    /// Sample requests for every second
    #[arg(long, global = true)]
    pub(crate) sample: bool,
    /// Dial timeout for client connections; 0 waits for ten seconds
    #[arg(long, global = true, default_value = "0s", value_parser = duration)]
    pub(crate) dial_timeout: Duration,
    /// Write a report for perfdash into $ARTIFACTS
    #[arg(long, global = true)]
    pub(crate) report_perfdash: bool,
    /// Duration of the measurement, instead of a total number of requests (not in etcd)
    #[arg(long, global = true, value_parser = duration)]
    pub(crate) seconds: Option<Duration>,
    /// Duration of the load before the measurement (not in etcd)
    #[arg(long, global = true, default_value = "0s", value_parser = duration)]
    pub(crate) warmup: Duration,
    /// Process ids of the servers, to measure the sum of their CPU time, memory and disk writes (not in etcd)
    #[arg(long, global = true, value_delimiter = ',')]
    pub(crate) server_pid: Vec<u32>,
    /// Write all results as JSON to this file (not in etcd)
    #[arg(long, global = true)]
    pub(crate) json: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum SubCommand {
    /// Benchmark put
    Put(Put),
    /// Benchmark range
    Range(Range),
    /// Benchmark txn-put
    TxnPut(TxnPut),
    /// Benchmark a mixed load of txn-put and txn-range
    TxnMixed(TxnMixed),
    /// Benchmark STM: transactions of several keys that are retried after a conflict
    Stm(Stm),
    /// Benchmark lease keepalive
    LeaseKeepalive(LeaseKeepalive),
    /// Benchmark watch: many watchers, then puts
    Watch(Watch),
    /// Benchmark watch latency: the time from the response to a put until its event arrives
    WatchLatency(WatchLatency),
    /// Benchmark watch with get: reads while watchers catch up
    WatchGet(WatchGet),
    /// The load of a Kubernetes API server (not in etcd)
    K8s(K8s),
    /// The steady load of many Kubernetes nodes; fails unless the server carries it.
    K8sNodes(K8sNodes),
    /// Lists of all keys with a prefix (not in etcd)
    List(List),
    /// Many leases that expire in the same second (not in etcd)
    LeaseStorm(LeaseStorm),
    /// The number of leases that survive on one stream for --seconds, by default twice their time to live (not in etcd)
    LeaseSurvival(LeaseSurvival),
    /// Many watchers of the same keys (not in etcd)
    WatchFanout(WatchFanout),
    /// Linearizable reads during writes (not in etcd)
    ReadUnderWrite(ReadUnderWrite),
    /// Puts during a compaction of the whole history (not in etcd)
    CompactUnderLoad(CompactUnderLoad),
    /// Reads and writes per second for each ratio of reads to writes, value size and number of connections, as images
    #[command(name = "rw-heatmaps")]
    RwHeatmaps(RwHeatmaps),
    /// Time from the start of a server to its first response (not in etcd)
    Restart(Restart),
    /// CPU time and memory of an idle server (not in etcd)
    Idle(Idle),
    /// Start a server that responds without storing anything, to measure the cost of gRPC alone (not in etcd)
    EmptyServer(EmptyServer),
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Put {
    /// Key size of put request
    #[arg(long, default_value_t = 8)]
    pub(crate) key_size: usize,
    /// Value size of put request
    #[arg(long, default_value_t = 8)]
    pub(crate) val_size: usize,
    /// Puts per second, sent at fixed times (0: each client sends a request after each response)
    #[arg(long, default_value_t = 0.0, value_parser = rate)]
    pub(crate) rate: f64,
    /// Total number of put requests
    #[arg(long, default_value_t = 10_000)]
    pub(crate) total: u64,
    /// Maximum possible keys
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) key_space_size: u64,
    /// Use sequential keys
    #[arg(long)]
    pub(crate) sequential_keys: bool,
    /// Give each put its own random value, which cannot be compressed
    #[arg(long)]
    pub(crate) random_values: bool,
    /// Prefix for keys
    #[arg(long, default_value = "")]
    pub(crate) prefix: String,
    /// Interval to compact the database
    #[arg(long, default_value = "0s", value_parser = duration)]
    pub(crate) compact_interval: Duration,
    /// Delta between current revision and compact revision
    #[arg(long, default_value_t = 1000)]
    pub(crate) compact_index_delta: i64,
    /// Check hashkv
    #[arg(long)]
    pub(crate) check_hashkv: bool,
    /// Number of puts per transaction, to fill a store quickly (not in etcd; 1: no transactions)
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) batch: u64,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Range {
    /// The key; optional with --prefix
    pub(crate) key: Option<String>,
    /// The end of the range
    pub(crate) end: Option<String>,
    /// Requests per second, sent at fixed times (0: each client sends a request after each response)
    #[arg(long, default_value_t = 0.0, value_parser = rate)]
    pub(crate) rate: f64,
    /// Total number of range requests
    #[arg(long, default_value_t = 10_000)]
    pub(crate) total: u64,
    /// Linearizable or serializable
    #[arg(long, value_enum, default_value_t = Consistency::L)]
    pub(crate) consistency: Consistency,
    /// Maximum number of results (0 is no limit)
    #[arg(long, default_value_t = 0)]
    pub(crate) limit: i64,
    /// Only return the count of keys
    #[arg(long, conflicts_with = "keys_only")]
    pub(crate) count_only: bool,
    /// Only return the keys
    #[arg(long)]
    pub(crate) keys_only: bool,
    /// Use RangeStream instead of unary Range
    #[arg(long, conflicts_with = "paginate")]
    pub(crate) stream: bool,
    /// Use paginated unary range with 10k-key pages
    #[arg(long, conflicts_with = "limit")]
    pub(crate) paginate: bool,
    /// Range over all keys with the given key as prefix
    #[arg(long)]
    pub(crate) prefix: bool,
    /// Number of keys that `put` has written with the given key as prefix. Each request reads a random one of these
    /// keys (not in etcd; 0: read the given key)
    #[arg(long, default_value_t = 0, conflicts_with_all = ["prefix", "end"])]
    pub(crate) key_space_size: u64,
    /// Size of the keys of --key-space-size (not in etcd)
    #[arg(long, default_value_t = 8)]
    pub(crate) key_size: usize,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct TxnPut {
    /// Key size of txn put
    #[arg(long, default_value_t = 8)]
    pub(crate) key_size: usize,
    /// Value size of txn put
    #[arg(long, default_value_t = 8)]
    pub(crate) val_size: usize,
    /// Number of puts per txn
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) txn_ops: u64,
    /// Txns per second, sent at fixed times (0: each client sends a request after each response)
    #[arg(long, default_value_t = 0.0, value_parser = rate)]
    pub(crate) rate: f64,
    /// Total number of txn requests
    #[arg(long, default_value_t = 10_000)]
    pub(crate) total: u64,
    /// Maximum possible keys
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) key_space_size: u64,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct TxnMixed {
    /// Ignored, as in etcd
    pub(crate) range: Vec<String>,
    /// Key size of mixed txn
    #[arg(long, default_value_t = 8)]
    pub(crate) key_size: usize,
    /// Value size of mixed txn
    #[arg(long, default_value_t = 8)]
    pub(crate) val_size: usize,
    /// Txns per second, sent at fixed times (0: each client sends a request after each response)
    #[arg(long, default_value_t = 0.0, value_parser = rate)]
    pub(crate) rate: f64,
    /// Total number of txn requests
    #[arg(long, default_value_t = 10_000)]
    pub(crate) total: u64,
    /// End of the range that is read; by default all keys, up to the limit
    #[arg(long, default_value = "")]
    pub(crate) end_key: String,
    /// Read operation range result limit
    #[arg(long, default_value_t = 1000)]
    pub(crate) limit: i64,
    /// Maximum possible keys
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) key_space_size: u64,
    /// Linearizable or serializable
    #[arg(long, value_enum, default_value_t = Consistency::L)]
    pub(crate) consistency: Consistency,
    /// Read/write ops ratio
    #[arg(long, default_value_t = 1.0)]
    pub(crate) rw_ratio: f64,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Stm {
    /// Read committed (c), repeatable reads (r), serializable (s), or snapshot (ss); all run as ss, which includes the
    /// guarantees of the others
    #[arg(long, default_value = "r", value_parser = ["c", "r", "s", "ss"])]
    pub(crate) isolation: String,
    /// Number of keys to use
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) keys: u64,
    /// Total number of completed STM transactions
    #[arg(long, default_value_t = 10_000)]
    pub(crate) total: u64,
    /// Number of keys to access per transaction
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) keys_per_txn: u64,
    /// Percentage of keys to overwrite per transaction
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u64).range(..=100))]
    pub(crate) txn_wr_percent: u64,
    /// Wrap STM transaction with a lock
    #[arg(long, value_enum, default_value_t = Locker::Stm)]
    pub(crate) stm_locker: Locker,
    /// Value size of STM put request
    #[arg(long, default_value_t = 8)]
    pub(crate) val_size: usize,
    /// Transactions per second, sent at fixed times (0: each client sends a request after each response)
    #[arg(long, default_value_t = 0.0, value_parser = rate)]
    pub(crate) rate: f64,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct LeaseKeepalive {
    /// Total number of lease keepalive requests
    #[arg(long, default_value_t = 10_000)]
    pub(crate) total: u64,
    /// Number of leases, which are renewed in turn; by default, one for each client (not in etcd)
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) leases: Option<u64>,
    /// Time to live of the leases in seconds, which must exceed the time to grant and renew them (not in etcd)
    // The default is the fixed value of etcd's tool, and is long enough for a usual run.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(i64).range(1..))]
    pub(crate) ttl: i64,
    /// Renew on one open stream per client, as the keep-alive loops of clients do (not in etcd)
    #[arg(long)]
    pub(crate) stream: bool,
    /// Renewals per second, sent at fixed times (0: each client sends a request after each response) (not in etcd)
    #[arg(long, default_value_t = 0.0, value_parser = rate)]
    pub(crate) rate: f64,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Watch {
    /// Total watch streams
    #[arg(long, default_value_t = 10, value_parser = at_least_one)]
    pub(crate) streams: usize,
    /// Total watchers per stream
    #[arg(long, default_value_t = 100, value_parser = at_least_one)]
    pub(crate) watch_per_stream: usize,
    /// Total number of keys to be watched
    #[arg(long, default_value_t = 1)]
    pub(crate) watched_key_total: u64,
    /// Puts per second, sent at fixed times (0: each client sends a request after each response)
    #[arg(long, default_value_t = 0.0, value_parser = rate)]
    pub(crate) put_rate: f64,
    /// Number of put requests
    #[arg(long, default_value_t = 1000)]
    pub(crate) put_total: u64,
    /// Key size of watch request
    #[arg(long, default_value_t = 32)]
    pub(crate) key_size: usize,
    /// Maximum possible keys
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) key_space_size: u64,
    /// Use sequential keys
    #[arg(long)]
    pub(crate) sequential_keys: bool,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct WatchLatency {
    /// Total watch streams
    #[arg(long, default_value_t = 10, value_parser = at_least_one)]
    pub(crate) streams: usize,
    /// Total watchers per stream
    #[arg(long, default_value_t = 10, value_parser = at_least_one)]
    pub(crate) watchers_per_stream: usize,
    /// PrevKV enabled on watch requests
    #[arg(long)]
    pub(crate) prevkv: bool,
    /// Total number of put requests
    #[arg(long, default_value_t = 1000)]
    pub(crate) put_total: u64,
    /// Puts per second, sent at fixed times (0: each client sends a request after each response)
    #[arg(long, default_value_t = 100.0, value_parser = rate)]
    pub(crate) put_rate: f64,
    /// Key size of watch response
    #[arg(long, default_value_t = 32)]
    pub(crate) key_size: usize,
    /// Value size of watch response
    #[arg(long, default_value_t = 32)]
    pub(crate) val_size: usize,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct WatchGet {
    /// Total number of watchers
    #[arg(long, default_value_t = 10_000, value_parser = at_least_one)]
    pub(crate) watchers: usize,
    /// Total number of watcher streams
    #[arg(long, default_value_t = 1, value_parser = at_least_one)]
    pub(crate) streams: usize,
    /// Number of events per watcher
    #[arg(long, default_value_t = 8)]
    pub(crate) events: u64,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct List {
    /// Number of keys with the prefix
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) keys: u64,
    /// Size of each value
    #[arg(long, default_value_t = 1024)]
    pub(crate) val_size: usize,
    /// The prefix
    #[arg(long, default_value = "list/")]
    pub(crate) prefix: String,
    /// Do not create the keys, because they already exist; --keys is their number
    #[arg(long)]
    pub(crate) no_fill: bool,
    /// Maximum number of keys in a response (0 is no limit). Each response also contains the number of all keys
    #[arg(long, default_value_t = 0)]
    pub(crate) limit: i64,
    /// Linearizable or serializable
    #[arg(long, value_enum, default_value_t = Consistency::L)]
    pub(crate) consistency: Consistency,
    /// Lists per second, sent at fixed times (0: each client sends a request after each response)
    #[arg(long, default_value_t = 0.0, value_parser = rate)]
    pub(crate) rate: f64,
    /// Total number of lists
    #[arg(long, default_value_t = 100)]
    pub(crate) total: u64,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct LeaseStorm {
    /// Number of leases
    #[arg(long, default_value_t = 100_000)]
    pub(crate) leases: u64,
    /// Time until the leases expire; all must be granted by then
    #[arg(long, default_value = "20s", value_parser = duration)]
    pub(crate) after: Duration,
    /// Time without an event after which the remaining leases count as failed
    #[arg(long, default_value = "60s", value_parser = duration)]
    pub(crate) timeout: Duration,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct LeaseSurvival {
    /// Number of leases
    #[arg(long, default_value_t = 2000)]
    pub(crate) leases: u64,
    /// Time to live of the leases in seconds; each is renewed after a third of it
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) ttl: u32,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct WatchFanout {
    /// Number of watchers
    #[arg(long, default_value_t = 1000, value_parser = at_least_one)]
    pub(crate) watchers: usize,
    /// Number of streams that the watchers share
    #[arg(long, default_value_t = 10, value_parser = at_least_one)]
    pub(crate) streams: usize,
    /// Watch a prefix with 1,000 keys instead of one key
    #[arg(long)]
    pub(crate) prefix: bool,
    /// Size of each value; at least 8 bytes, which contain the time
    #[arg(long, default_value_t = 256)]
    pub(crate) val_size: usize,
    /// Puts per second, sent at fixed times (0: each client sends a request after each response)
    #[arg(long, default_value_t = 0.0, value_parser = rate)]
    pub(crate) rate: f64,
    /// Total number of puts
    #[arg(long, default_value_t = 1000)]
    pub(crate) total: u64,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct ReadUnderWrite {
    /// Reads per second, sent at fixed times; each client writes without a pause
    #[arg(long, default_value_t = 100.0, value_parser = rate)]
    pub(crate) rate: f64,
    /// Size of each value
    #[arg(long, default_value_t = 256)]
    pub(crate) val_size: usize,
    /// Total number of reads
    #[arg(long, default_value_t = 1000)]
    pub(crate) total: u64,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct CompactUnderLoad {
    /// Puts per second, sent at fixed times
    #[arg(long, default_value_t = 1000.0, value_parser = rate)]
    pub(crate) rate: f64,
    /// Key size of the puts
    #[arg(long, default_value_t = 8)]
    pub(crate) key_size: usize,
    /// Maximum possible keys of the puts
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) key_space_size: u64,
    /// Size of each value
    #[arg(long, default_value_t = 256)]
    pub(crate) val_size: usize,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct RwHeatmaps {
    /// Table of results to draw, from this command or etcd's `rw-benchmark.sh`. With two tables, the images also show
    /// the change. Without a table, the command measures the server, and writes the results to a table
    #[arg(num_args = 0..=2, value_name = "TABLE")]
    pub(crate) files: Vec<PathBuf>,
    /// Start of the file names of the images
    #[arg(long, short)]
    pub(crate) output_image_file: PathBuf,
    /// Title of the images
    #[arg(long, short, default_value = "Reads and writes")]
    pub(crate) title: String,
    /// Format of the images: only svg
    #[arg(long, short = 'f', default_value = "svg")]
    pub(crate) output_format: String,
    /// When two tables are compared, show equal results in white; otherwise the colours range from the lowest to the
    /// highest change
    #[arg(long, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, default_missing_value = "true")]
    pub(crate) zero_centered: bool,
    /// Reads per write (not in etcd)
    #[arg(long, value_delimiter = ',', default_value = "1/128,1/8,1/4,1/2,2/1,4/1,8/1,128/1")]
    pub(crate) ratios: Vec<String>,
    /// Value sizes in bytes (not in etcd)
    #[arg(long, value_delimiter = ',', default_value = "256,1024,4096,16384")]
    pub(crate) val_sizes: Vec<usize>,
    /// Numbers of connections, each with one client (not in etcd)
    #[arg(long, value_delimiter = ',', default_value = "32,128,512", value_parser = at_least_one)]
    pub(crate) conn_sizes: Vec<usize>,
    /// Number of repetitions of each measurement (not in etcd)
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) repeat: u64,
    /// Number of requests per measurement (not in etcd)
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) total: u64,
    /// Key size (not in etcd)
    #[arg(long, default_value_t = 256)]
    pub(crate) key_size: usize,
    /// Number of keys (not in etcd)
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) key_space_size: u64,
    /// Maximum number of keys in the response to a read (not in etcd)
    #[arg(long, default_value_t = 100)]
    pub(crate) limit: i64,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Restart {
    /// Fail if the key does not exist
    #[arg(long)]
    pub(crate) expect_key: bool,
    /// Number of keys that `put --sequential-keys` has written. The command reads the last one, which must exist,
    /// instead of --key (0: read --key)
    #[arg(long, default_value_t = 0)]
    pub(crate) filled: u64,
    /// Time limit for the first response
    #[arg(long, default_value = "5m", value_parser = duration)]
    pub(crate) timeout: Duration,
    /// The server's program and flags, after `--`
    #[arg(last = true, required = true)]
    pub(crate) server: Vec<String>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Idle {}

#[derive(Clone, Debug, Args)]
pub(crate) struct EmptyServer {
    /// Address to listen on; with port 0, a free port is chosen and printed
    #[arg(long, default_value = "127.0.0.1:0")]
    pub(crate) listen: std::net::SocketAddr,
}

/// How conflicts between transactions are handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Locker {
    /// No lock: retry the transaction after a conflict
    Stm,
    /// A lock that the client implements with keys
    LockClient,
    /// The lock service of the server
    LockRpc,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Consistency {
    /// Linearizable
    L,
    /// Serializable
    S,
}

#[cfg(test)]
mod tests;
