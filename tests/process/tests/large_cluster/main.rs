//! A large store of Kubernetes does its daily work. `cargo xtask long large-cluster` runs it for each size and program.
//!
//! `measure` runs one setup, and saves its figures in the folder `STATE`. `QUORATE_LARGE_STORE` is the setup, such as
//! `3x10` for three members with 10 GB each at the long size. `compare` prints all saved figures, and checks them.

mod load;
mod meter;
mod objects;
mod phases;
mod report;

use quorate_process::subject;
use report::Report;
use std::path::PathBuf;

fn variable(name: &str) -> String {
    std::env::var(name)
        .unwrap_or_else(|_| panic!("{name} is not set: run cargo xtask long large-cluster"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn measure() {
    let setup = variable("QUORATE_LARGE_STORE");
    let (members, gigabytes) = setup.split_once('x').expect("a setup is <members>x<GB>");
    let gigabytes: f64 = gigabytes.parse().expect("the size is a number");
    let percent: u32 = testkit::scale::size(5, 5, 100);
    let mut report = Report {
        program: subject().name,
        members: members.parse().expect("the members are a number"),
        gigabytes: gigabytes * f64::from(percent) / 100.0,
        phases: Vec::new(),
    };
    report.phases = phases::run(&subject(), report.members, report.gigabytes).await;
    report.save(&PathBuf::from(variable("STATE")));
}

#[test]
fn compare() {
    let reports = Report::load_all(&PathBuf::from(variable("STATE")));
    for report in &reports {
        println!("{report}");
    }
    let misses = report::misses(&reports);
    assert!(misses.is_empty(), "{}", misses.join("\n"));
}
