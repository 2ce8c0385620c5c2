//! Tests with real nodes that join and leave a cluster.

use crate::common::Cluster;
use std::sync::atomic::{AtomicU64, Ordering};
use testkit::until;

#[test]
fn a_fourth_node_joins_and_the_third_leaves() {
    let mut cluster = Cluster::start(3);
    cluster.put_accepted(1, "/before", "1");
    cluster.get_until(2, "/before", "1");
    join_fourth(&mut cluster);
    cluster.get_until(4, "/before", "1");
    cluster.put_accepted(4, "/from-4", "4");
    (1..=4).for_each(|id| cluster.get_until(id, "/from-4", "4"));

    assert_eq!(cluster.delete(1, "/3"), 204);
    let status = cluster.wait_exit(3);
    assert!(status.success(), "node 3 ended with {status}");
    for id in [1, 2, 4] {
        let key = format!("/after-{id}");
        until("a write is shown", || {
            cluster.put(id, &key, "x") == 204 && cluster.get(id, &key).is_some()
        });
        [1, 2, 4].into_iter().for_each(|reader| cluster.get_until(reader, &key, "x"));
    }
    // After a restart, the nodes still have the same configuration: with node 4, and without node
    // 3.
    for id in [1, 2, 4] {
        cluster.kill(id);
    }
    for id in [1, 2, 4] {
        cluster.run(id, &[]);
    }
    cluster.get_until(1, "/after-4", "x");
    cluster.get_until(4, "/before", "1");
    until("a write is shown", || {
        cluster.put(4, "/late", "x") == 204 && cluster.get(1, "/late").is_some()
    });
}

#[test]
fn a_new_node_receives_a_snapshot() {
    // Twice the number of entries between two snapshots, so that the first ones are compacted.
    const PUTS: u64 = 21_000;
    let mut cluster = Cluster::start(3);
    cluster.put_accepted(1, "/first", "1");
    cluster.get_until(1, "/first", "1");
    let next = AtomicU64::new(0);
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                while let i @ ..PUTS = next.fetch_add(1, Ordering::Relaxed) {
                    cluster.put_accepted(i % 3 + 1, &format!("/key-{}", i % 500), &i.to_string());
                }
            });
        }
    });
    until("the log is compacted", || {
        (1..=3).all(|id| cluster.log(id).matches("compacted the log").count() >= 2)
    });
    join_fourth(&mut cluster);
    cluster.get_until(4, "/first", "1");
    assert!(cluster.log(4).contains("publishing a received snapshot"));
    let snaps = std::fs::read_dir(cluster.folder().join("raftexample-4-snap")).expect("a folder");
    assert!(snaps.flatten().any(|file| file.path().extension().is_some_and(|e| e == "snap")));
    cluster.put_accepted(4, "/last", "4");
    (1..=4).for_each(|id| cluster.get_until(id, "/last", "4"));
    // The snapshot and the later entries are still there after a restart.
    cluster.kill(4);
    cluster.run(4, &[]);
    cluster.get_until(4, "/first", "1");
    cluster.get_until(4, "/last", "4");
    for key in (0..500).map(|i| format!("/key-{i}")) {
        let value = cluster.get(1, &key).expect("it was put");
        cluster.get_until(4, &key, &value);
    }
}

fn join_fourth(cluster: &mut Cluster) {
    let (id, url) = cluster.reserve_ports();
    assert_eq!(id, 4);
    assert_eq!(cluster.post(1, "/4", url.as_bytes()), 204);
    cluster.run(4, &["--join"]);
}

#[test]
fn the_directory_of_a_single_node_does_not_start_in_a_larger_cluster() {
    let mut cluster = Cluster::start(1);
    cluster.put_accepted(1, "/key", "1");
    cluster.get_until(1, "/key", "1");
    cluster.kill(1);
    cluster.reserve_ports();
    cluster.run(1, &[]);
    assert!(!cluster.wait_exit(1).success());
    assert!(cluster.log(1).contains("is of another cluster"));
}
