//! Compares permission checks with the real etcd: all methods and callers in this file, open streams in `streams`, and
//! bugs that etcd has fixed in `fixed_bugs`.
//!
//! `QUORATE_RIGHTS_SEED` is the seed for the choice of requests (1). Above the full size, all requests are sent.

#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use process::{Options, Program, Server, subject};
use quorate_differential::permissions::{Matrix, Selection, compare, methods_without_row};
use std::path::Path;
use std::time::Instant;
use testkit::{figures, scale};
use tonic::transport::Channel;

mod fixed_bugs;
mod scenario;
mod secure;
mod streams;

#[test]
fn every_method_has_a_row() {
    let protos = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates/api/proto");
    let methods_without_row = methods_without_row(&protos);
    assert!(
        methods_without_row.is_empty(),
        "methods without a row, or rows without a method: {methods_without_row:?}"
    );
}

/// Compares both servers, and reports the number of responses.
fn compare_permissions(
    name: &str,
    options: &Options,
    callers: &'static [&'static str],
    connect: fn(&Server) -> Channel,
) {
    let Some(reference) = Program::current_etcd() else {
        return;
    };
    let seed = std::env::var("QUORATE_RIGHTS_SEED")
        .map_or(1, |seed| seed.parse().expect("QUORATE_RIGHTS_SEED is a number"));
    let requests_max = if scale::is_long() { usize::MAX } else { scale::size(4, 40, 40) };
    let started = Instant::now();
    let options = || options.clone().flag("--bcrypt-cost=4");
    let servers = [reference, subject()].map(|program| Server::start(&program, options()));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let matrix = runtime.expect("the runtime can be created").block_on(async {
        compare(
            connect(&servers[0]),
            connect(&servers[1]),
            &Selection { seed, requests_max, callers },
        )
        .await
    });
    let Matrix { responses, errors, differences } = matrix;
    let differences = differences.join("\n");
    assert!(differences.is_empty(), "- the real etcd, + the server under test\n{differences}");
    assert!(0 < errors && errors < responses, "{errors} of {responses} are errors");
    let seconds = started.elapsed().as_secs();
    figures::note(
        name,
        format!("{responses} equal responses, {errors} of them errors, {seconds} s"),
    );
}

#[test]
fn permissions_are_equal() {
    compare_permissions("rights", &Options::without_sync(), &[], Server::channel);
}

/// Signed tokens contain the auth revision at which they were issued.
#[test]
fn permissions_with_jwt_are_equal() {
    let folder = tempfile::tempdir().unwrap();
    let secret = folder.path().join("secret");
    std::fs::write(&secret, [7; 64]).unwrap();
    let token = format!("--auth-token=jwt,priv-key={},sign-method=HS256", secret.display());
    let callers = &["gone", "changed", "moved", "reader", "both", "root", "both as Bearer"];
    compare_permissions(
        "rights-by-jwt",
        &Options::without_sync().flag(&token),
        callers,
        Server::channel,
    );
}
