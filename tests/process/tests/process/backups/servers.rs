//! The behavior of S3 servers that their documentation describes.

use super::bucket::Bucket;
use super::{Backup, wait_until_saved};
use crate::rejoin::client;
use hyper::Method;
use quorate_process::{Server, subject};
use std::time::{Duration, Instant};
use tokio::task::block_in_place;

const CHECKSUM: &str = "x-amz-checksum-sha256";

async fn saved_member(backup: &Backup) -> [Server; 1] {
    let members = [block_in_place(|| Server::start(&subject(), backup.options()))];
    client(&members).put("k", "v").await.expect("the member runs");
    wait_until_saved(&members).await;
    members
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploads_have_a_checksum_unless_the_server_rejects_it() {
    let mut backup = Backup::in_folder();
    let Some((bucket, _server)) = Bucket::start(&mut backup).await else { return };
    for (is_required, refusal) in
        [(true, (400, "InvalidRequest")), (false, (501, "NotImplemented"))]
    {
        *bucket.refuse.lock() = Box::new(move |request| {
            let is_wrong = request.headers().contains_key(CHECKSUM) != is_required;
            (request.method() == Method::PUT && is_wrong).then_some(refusal)
        });
        backup.location = format!("s3://bucket/{is_required}");
        saved_member(&backup).await;
        backup.verify();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreign_and_archived_objects_are_named_and_an_outage_only_delays_a_restore() {
    let mut backup = Backup::in_folder();
    let Some((bucket, _server)) = Bucket::start(&mut backup).await else { return };
    let verify = || backup.run("quorate", &["backup", "verify", &backup.location]);
    bucket.foreign.lock().push("a/b/");
    drop(saved_member(&backup).await);
    verify().unwrap();
    bucket.foreign.lock().push("a/b//snapshot.db");
    assert!(verify().unwrap_err().contains("snapshot.db\" does not belong"));

    let end = Instant::now() + Duration::from_secs(12);
    *bucket.refuse.lock() = Box::new(move |_| (Instant::now() < end).then_some((503, "SlowDown")));
    backup.restore(&["--dry-run"]).unwrap();

    *bucket.refuse.lock() = Box::new(|request| {
        request.uri().path().ends_with(".base").then_some((403, "InvalidObjectState"))
    });
    let problems = verify().unwrap_err();
    assert!(
        problems
            .contains(".base cannot be read: 403 InvalidObjectState: Ask the owner of <hidden>."),
        "{problems}"
    );
}
