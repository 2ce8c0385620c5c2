//! Compares permission checks with the real etcd: all methods and callers in this file, open streams in `streams`, and
//! bugs that etcd has fixed in `fixed_bugs`.
//!
//! `QUORATE_RIGHTS_SEED` is the seed for the choice of requests (1). Above the full size, all requests are sent.

#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use process::{Options, Program, Server, subject};
use quorate_differential::older::Changes;
use quorate_differential::permissions::{Matrix, Selection, compare, methods_without_row};
use std::path::Path;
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

/// Compares with the current etcd, and reports the number of responses.
fn compare_permissions(
    name: &str,
    options: &Options,
    callers: &'static [&'static str],
    connect: fn(&Server) -> Channel,
) {
    if let Some(reference) = Program::current_etcd() {
        assert_equal(name, &run_matrix(&reference, None, options, callers, connect));
    }
}

fn run_matrix(
    reference: &Program,
    changes: Option<&Changes>,
    options: &Options,
    callers: &'static [&'static str],
    connect: fn(&Server) -> Channel,
) -> Matrix {
    let seed = std::env::var("QUORATE_RIGHTS_SEED")
        .map_or(1, |seed| seed.parse().expect("QUORATE_RIGHTS_SEED is a number"));
    let requests_max = if scale::is_long() { usize::MAX } else { scale::size(4, 40, 40) };
    let options = || options.clone().flag("--bcrypt-cost=4");
    let servers = [reference, &subject()].map(|program| Server::start(program, options()));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("the runtime can be created").block_on(async {
        let selection = Selection { seed, requests_max, callers };
        compare(connect(&servers[0]), connect(&servers[1]), &selection, changes).await
    })
}

fn assert_equal(name: &str, matrix: &Matrix) {
    let Matrix { responses, errors, differences } = matrix;
    let differences = differences.join("\n");
    assert!(
        differences.is_empty(),
        "{name}: - the real etcd, + the server under test\n{differences}"
    );
    assert!(0 < *errors && errors < responses, "{errors} of {responses} are errors");
    figures::note(name, format!("{responses} compared responses, {errors} of them errors"));
}

#[test]
fn permissions_differ_from_older_releases_only_as_listed() {
    let callers =
        &["a caller without a token", "a caller with an invalid token", "writer", "both", "root"];
    for changes in Changes::of_all_releases() {
        let options = Options::without_sync();
        let matrix = run_matrix(&changes.etcd, Some(&changes), &options, callers, Server::channel);
        assert_equal(&format!("rights of {}", changes.etcd.name), &matrix);
    }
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
