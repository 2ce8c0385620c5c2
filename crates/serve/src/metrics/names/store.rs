//! Writes the metrics of the disk and of the keys to the `/metrics` page.
//!
//! The names and help texts are etcd's, so they mention bbolt and its transactions. Each value is the closest
//! equivalent in Quorate's store. An *image* is a copy of the store in the format of etcd's database, which is written
//! for a backup or a follower.

use super::{float, signed};
use crate::metrics::text::Page;
use mvcc::{KeyRange, Read as _};
use server::Server;
use server::metrics::{Counter, Histogram, Metrics};

pub(super) fn disk(page: &mut Page, metrics: &Metrics) {
    page.counter(
        "quorate_scrub_bytes_total",
        "Bytes that the scrubber has checked for damage.",
        metrics.scrub.bytes.get(),
    );
    page.gauge(
        "quorate_scrub_last_pass_timestamp_seconds",
        "The unix time at which the scrubber last finished checking all files.",
        signed(metrics.scrub.last_pass.get()),
    );
    let histograms: [(_, _, &Histogram); 7] = [
        (
            "etcd_disk_wal_fsync_duration_seconds",
            "The latency distributions of fsync called by WAL.",
            &metrics.log.syncs,
        ),
        (
            "etcd_disk_wal_write_duration_seconds",
            "The latency distributions of write called by WAL.",
            &metrics.log.writes,
        ),
        (
            "etcd_disk_backend_commit_duration_seconds",
            "The latency distributions of commit called by backend.",
            &metrics.store.syncs,
        ),
        (
            "etcd_debugging_disk_backend_commit_write_duration_seconds",
            "The latency distributions of commit.write called by bboltdb backend.",
            &metrics.store.writes,
        ),
        (
            "etcd_disk_backend_snapshot_duration_seconds",
            "The latency distribution of backend snapshots.",
            &metrics.images,
        ),
        // Hashes of the keys at a revision.
        (
            "etcd_mvcc_hash_rev_duration_seconds",
            "The latency distribution of storage hash by revision operation.",
            &metrics.hashes,
        ),
        // Hashes of the whole store, which also cover leases, users and the other buckets.
        (
            "etcd_mvcc_hash_duration_seconds",
            "The latency distribution of storage hash operation.",
            &metrics.whole_hashes,
        ),
    ];
    for (name, help, histogram) in histograms {
        page.histogram(name, help, histogram);
    }
    // Compat: a gauge as in etcd, although the name is that of a counter.
    page.gauge(
        "etcd_disk_wal_write_bytes_total",
        "Total number of bytes written in WAL.",
        float(metrics.log.written_bytes.get()),
    );
}

/// Writes the metrics of raft's snapshot files, and of the databases in the snapshots that this member receives.
pub(super) fn snapshots(page: &mut Page, metrics: &Metrics) {
    let histograms: [(_, _, &Histogram); 5] = [
        (
            "etcd_snap_fsync_duration_seconds",
            "The latency distributions of fsync called by snap.",
            &metrics.snapshots.syncs,
        ),
        (
            "etcd_snap_db_fsync_duration_seconds",
            "The latency distributions of fsyncing .snap.db file",
            &metrics.databases.syncs,
        ),
        (
            "etcd_snap_db_save_total_duration_seconds",
            "The total latency distributions of v3 snapshot save",
            &metrics.database_saves,
        ),
        (
            "etcd_debugging_snap_save_total_duration_seconds",
            "The total latency distributions of save called by snapshot.",
            &metrics.snapshot_saves,
        ),
        (
            "etcd_debugging_snap_save_marshalling_duration_seconds",
            "The marshalling cost distributions of save called by snapshot.",
            &metrics.snapshot_encodes,
        ),
    ];
    for (name, help, histogram) in histograms {
        page.histogram(name, help, histogram);
    }
}

/// Writes the numbers of operations on keys.
pub(super) fn operations(page: &mut Page, metrics: &Metrics) {
    // `applied` counts the operations in entries of the log. `read` counts the operations in read-only requests, which
    // do not enter the log.
    let both = |applied: &Counter, read: &Counter| applied.get() + read.get();
    let (applied, read) = (&metrics.applied, &metrics.read);
    // Compat: the second names are those of etcd 3.4, and for ranges also of 3.5.
    let counters = [
        (
            ["etcd_mvcc_range_total", "etcd_debugging_mvcc_range_total"],
            "Total number of ranges seen by this member.",
            both(&applied.ranges, &read.ranges),
        ),
        (
            ["etcd_mvcc_put_total", "etcd_debugging_mvcc_put_total"],
            "Total number of puts seen by this member.",
            applied.puts.get(),
        ),
        (
            ["etcd_mvcc_delete_total", "etcd_debugging_mvcc_delete_total"],
            "Total number of deletes seen by this member.",
            applied.deletes.get(),
        ),
        (
            ["etcd_mvcc_txn_total", "etcd_debugging_mvcc_txn_total"],
            "Total number of txns seen by this member.",
            both(&applied.txns, &read.txns),
        ),
    ];
    for (names, help, number) in counters {
        for name in names {
            page.counter(name, help, number);
        }
    }
}

/// Writes the size of the store, in bytes, keys and revisions.
pub(super) fn sizes(page: &mut Page, server: &Server, metrics: &Metrics) {
    let (view, status) = (server.view(), server.status());
    // The gauge is -1 if there is no quota.
    let quota = server.config().store.quota_bytes.map_or(-1.0, float);
    // `float` converts a `u64` to an `f64`, and `signed` converts an `i64` to an `f64`.
    let gauges = [
        (
            "etcd_mvcc_db_total_size_in_bytes",
            "Total size of the underlying database physically allocated in bytes.",
            float(status.size_bytes),
        ),
        // Compat: the name in dashboards for etcd 3.4.
        (
            "etcd_debugging_mvcc_db_total_size_in_bytes",
            "Total size of the underlying database physically allocated in bytes.",
            float(status.size_bytes),
        ),
        (
            "etcd_mvcc_db_total_size_in_use_in_bytes",
            "Total size of the underlying database logically in use in bytes.",
            float(status.in_use_bytes),
        ),
        // Counts only the images that are being written. etcd would keep a read transaction open for each of them.
        (
            "etcd_mvcc_db_open_read_transactions",
            "The number of currently open read transactions",
            signed(metrics.images_open.get()),
        ),
        ("etcd_server_quota_backend_bytes", "Current backend storage quota size in bytes.", quota),
        (
            "etcd_debugging_mvcc_current_revision",
            "The current revision of store.",
            signed(view.revision()),
        ),
        (
            "etcd_debugging_mvcc_compact_revision",
            "The revision of the last compaction in store.",
            signed(view.compact_revision()),
        ),
        (
            "etcd_debugging_mvcc_keys_total",
            "Total number of keys.",
            signed(view.count(KeyRange::From(b""))),
        ),
        (
            "etcd_debugging_mvcc_total_put_size_in_bytes",
            "The total size of put kv pairs seen by this member.",
            float(metrics.applied.put_bytes.get()),
        ),
    ];
    for (name, help, number) in gauges {
        page.gauge(name, help, number);
    }
}

pub(super) fn compactions(page: &mut Page, metrics: &Metrics) {
    page.counter(
        "etcd_debugging_mvcc_db_compaction_keys_total",
        "Total number of db keys compacted.",
        metrics.compactions.revisions.get(),
    );
    page.gauge(
        "etcd_debugging_mvcc_db_compaction_last",
        "The unix time of the last db compaction. Resets to 0 on start.",
        signed(metrics.compactions.last.get()),
    );
    // A pause is a period in which the member runs steps of a compaction instead of applying entries. This histogram
    // has the longest pause of each compaction, and the next one has all pauses.
    page.histogram(
        "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds",
        "Bucketed histogram of index compaction pause duration.",
        &metrics.compactions.pauses_max,
    );
    page.histogram(
        "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
        "Bucketed histogram of db compaction pause duration.",
        &metrics.compactions.pauses,
    );
    page.histogram(
        "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
        "Bucketed histogram of db compaction total duration.",
        &metrics.compactions.totals,
    );
}
