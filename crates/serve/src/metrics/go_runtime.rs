//! The `go_*` metrics of Go's runtime, which dashboards for etcd use. Metrics without an equivalent here are constants.
//!
//! Compat: tasks and threads count as goroutines, because both do work that etcd does in goroutines. There is no
//! garbage collection. Counters of Go's allocator for allocations, frees and objects are omitted.

#![allow(clippy::cast_precision_loss, reason = "samples are floats")]

use super::RUNTIME;
use super::process::{Memory, Process};
use super::text::Page;

pub(super) fn render(page: &mut Page, process: &Process) {
    page.family("go_info", "gauge", "Information about the Go environment.", |family| {
        family.sample(&[("version", RUNTIME)], 1.0);
    });
    scheduler(page, process);
    memory(page, &process.memory);
    garbage_collection(page);
    internal_memory(page);
}

/// Writes the metrics of tasks and threads.
fn scheduler(page: &mut Page, process: &Process) {
    let tasks = tokio::runtime::Handle::try_current();
    let tasks = tasks.map_or(0, |handle| handle.metrics().num_alive_tasks()) as f64;
    let gauges = [
        (
            "go_goroutines",
            "Number of goroutines that currently exist.",
            tasks + process.threads as f64,
        ),
        (
            "go_sched_gomaxprocs_threads",
            "The current runtime.GOMAXPROCS setting, or the number of operating system threads that can execute user-level Go code simultaneously. Sourced from /sched/gomaxprocs:threads.",
            std::thread::available_parallelism().map_or(1, usize::from) as f64,
        ),
        ("go_threads", "Number of OS threads created.", process.threads as f64),
    ];
    for (name, help, number) in gauges {
        page.gauge(name, help, number);
    }
}

/// Writes the metrics of the heap and the stacks.
fn memory(page: &mut Page, memory: &Memory) {
    let used = memory.resident_private as f64;
    let gauges = [
        (
            "go_memstats_alloc_bytes",
            "Number of bytes allocated in heap and currently in use. Equals to /memory/classes/heap/objects:bytes.",
            used,
        ),
        (
            "go_memstats_heap_alloc_bytes",
            "Number of heap bytes allocated and currently in use, same as go_memstats_alloc_bytes. Equals to /memory/classes/heap/objects:bytes.",
            used,
        ),
        (
            "go_memstats_heap_idle_bytes",
            "Number of heap bytes waiting to be used. Equals to /memory/classes/heap/released:bytes + /memory/classes/heap/free:bytes.",
            memory.non_resident() as f64,
        ),
        (
            "go_memstats_heap_inuse_bytes",
            "Number of heap bytes that are in use. Equals to /memory/classes/heap/objects:bytes + /memory/classes/heap/unused:bytes",
            used,
        ),
        (
            "go_memstats_heap_released_bytes",
            "Number of heap bytes released to OS. Equals to /memory/classes/heap/released:bytes.",
            memory.non_resident() as f64,
        ),
        (
            "go_memstats_heap_sys_bytes",
            "Number of heap bytes obtained from system. Equals to /memory/classes/heap/objects:bytes + /memory/classes/heap/unused:bytes + /memory/classes/heap/released:bytes + /memory/classes/heap/free:bytes.",
            memory.data as f64,
        ),
        (
            "go_memstats_stack_inuse_bytes",
            "Number of bytes obtained from system for stack allocator in non-CGO environments. Equals to /memory/classes/heap/stacks:bytes.",
            memory.stack as f64,
        ),
        (
            "go_memstats_stack_sys_bytes",
            "Number of bytes obtained from system for stack allocator. Equals to /memory/classes/heap/stacks:bytes + /memory/classes/os-stacks:bytes.",
            memory.stack as f64,
        ),
        (
            "go_memstats_sys_bytes",
            "Number of bytes obtained from system. Equals to /memory/classes/total:byte.",
            (memory.data + memory.stack) as f64,
        ),
    ];
    for (name, help, number) in gauges {
        page.gauge(name, help, number);
    }
}

/// Writes the metrics of a garbage collection that is disabled.
fn garbage_collection(page: &mut Page) {
    page.family(
        "go_gc_duration_seconds",
        "summary",
        "A summary of the wall-time pause (stop-the-world) duration in garbage collection cycles.",
        |family| {
            for quantile in ["0", "0.25", "0.5", "0.75", "1"] {
                family.sample(&[("quantile", quantile)], 0.0);
            }
            family.summary_total("_sum", 0.0);
            family.summary_total("_count", 0.0);
        },
    );
    let gauges = [
        (
            "go_gc_gogc_percent",
            "Heap size target percentage configured by the user, otherwise 100. This value is set by the GOGC environment variable, and the runtime/debug.SetGCPercent function. Sourced from /gc/gogc:percent.",
            -1.0,
        ),
        (
            "go_gc_gomemlimit_bytes",
            "Go runtime memory limit configured by the user, otherwise math.MaxInt64. This value is set by the GOMEMLIMIT environment variable, and the runtime/debug.SetMemoryLimit function. Sourced from /gc/gomemlimit:bytes.",
            i64::MAX as f64,
        ),
        (
            "go_memstats_last_gc_time_seconds",
            "Number of seconds since 1970 of last garbage collection.",
            0.0,
        ),
        (
            "go_memstats_next_gc_bytes",
            "Number of heap bytes when next garbage collection will take place. Equals to /gc/heap/goal:bytes.",
            0.0,
        ),
    ];
    for (name, help, number) in gauges {
        page.gauge(name, help, number);
    }
}

/// Writes the memory for internal structures of Go's runtime, which is 0.
fn internal_memory(page: &mut Page) {
    let gauges = [
        (
            "go_memstats_buck_hash_sys_bytes",
            "Number of bytes used by the profiling bucket hash table. Equals to /memory/classes/profiling/buckets:bytes.",
        ),
        (
            "go_memstats_gc_sys_bytes",
            "Number of bytes used for garbage collection system metadata. Equals to /memory/classes/metadata/other:bytes.",
        ),
        (
            "go_memstats_mcache_inuse_bytes",
            "Number of bytes in use by mcache structures. Equals to /memory/classes/metadata/mcache/inuse:bytes.",
        ),
        (
            "go_memstats_mcache_sys_bytes",
            "Number of bytes used for mcache structures obtained from system. Equals to /memory/classes/metadata/mcache/inuse:bytes + /memory/classes/metadata/mcache/free:bytes.",
        ),
        (
            "go_memstats_mspan_inuse_bytes",
            "Number of bytes in use by mspan structures. Equals to /memory/classes/metadata/mspan/inuse:bytes.",
        ),
        (
            "go_memstats_mspan_sys_bytes",
            "Number of bytes used for mspan structures obtained from system. Equals to /memory/classes/metadata/mspan/inuse:bytes + /memory/classes/metadata/mspan/free:bytes.",
        ),
        (
            "go_memstats_other_sys_bytes",
            "Number of bytes used for other system allocations. Equals to /memory/classes/other:bytes.",
        ),
    ];
    for (name, help) in gauges {
        page.gauge(name, help, 0.0);
    }
}
