//! The permission matrix: sends each method of the `.proto` files, with different requests and from each kind of
//! caller, to two servers, with authentication disabled and enabled, and compares the responses.
//!
//! `row` defines a row of the matrix. `keys`, `leases`, `accounts` and `members` contain the rows, and `server` the
//! users and callers. Each caller finds the same state, because root undoes the changes on both servers after a call.
//! `PERMITTED` lists all permitted differences.

mod accounts;
mod call;
mod keys;
mod leases;
mod members;
mod row;
mod secure;
mod server;

use crate::older::Changes;
use bytes::Bytes;
use call::CallResult;
use process::Rng;
use row::{RequestMessages, Row};
pub use secure::secure_channel;
use server::{CALLERS, Caller, TestServer};
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;
use tonic::transport::Channel;

/// Calls that the subject may deny, whatever etcd does: the start of the path, the caller, and the reason.
const PERMITTED: &[(&str, &str, &str)] = &[(
    "/etcdserverpb.Lease/",
    "gone",
    "A name that is no user has no lease calls. etcd accepts its signed token for leases without keys.",
)];

/// Methods that enable or disable authentication.
const SWITCHES: [&str; 2] = ["/etcdserverpb.Auth/AuthEnable", "/etcdserverpb.Auth/AuthDisable"];

/// Maximum number of differences. The comparison stops there, because later ones can be consequences of earlier ones.
const DIFFERENCES_MAX: usize = 12;

/// The part of the matrix that is compared.
#[derive(Clone, Copy, Debug)]
pub struct Selection {
    /// Seed for the choice of requests.
    pub seed: u64,
    /// Maximum number of requests for each method.
    pub requests_max: usize,
    /// Names of callers. An empty list selects all.
    pub callers: &'static [&'static str],
}

/// The result of a comparison.
#[derive(Debug, Default)]
pub struct Matrix {
    /// Number of responses of each server.
    pub responses: u64,
    /// Number of errors among the responses.
    pub errors: u64,
    /// Request, caller and both responses for each difference.
    pub differences: Vec<String>,
}

/// Returns the methods in the `.proto` files of a folder that have no row, and rows without such a method.
///
/// # Panics
/// If the folder cannot be read.
#[must_use]
pub fn methods_without_row(protos: &Path) -> Vec<String> {
    let mut methods = BTreeSet::new();
    for file in std::fs::read_dir(protos).expect("the folder can be read") {
        let text = std::fs::read_to_string(file.expect("the folder can be read").path());
        methods.extend(declared_methods(&text.expect("the file can be read as text")));
    }
    // etcd does not have Quorate's own services.
    methods.retain(|path| !path.starts_with("/quoratepb."));
    let rows: BTreeSet<String> = rows().iter().map(|row| row.path.to_owned()).collect();
    methods.symmetric_difference(&rows).cloned().collect()
}

/// Returns the paths of the methods that a `.proto` file declares.
fn declared_methods(proto: &str) -> Vec<String> {
    let (mut package, mut service, mut paths) = ("", "", Vec::new());
    for line in proto.lines() {
        let mut words =
            line.split(|letter: char| !letter.is_alphanumeric() && !"._".contains(letter));
        let mut words = words.by_ref().filter(|word| !word.is_empty());
        match (words.next(), words.next()) {
            (Some("package"), Some(name)) => package = name,
            (Some("service"), Some(name)) => service = name,
            (Some("rpc"), Some(name)) => paths.push(format!("/{package}.{service}/{name}")),
            _ => {}
        }
    }
    paths
}

fn rows() -> Vec<Row> {
    let mut rows = keys::rows();
    rows.extend(leases::rows());
    rows.extend(accounts::rows());
    rows.extend(members::rows());
    rows
}

/// Makes one call. Returns its status and its responses as text.
///
/// # Panics
/// If no row has the method.
pub async fn call_as_text(channel: &Channel, path: &str, request: Bytes, token: &str) -> String {
    let rows = rows();
    let row =
        rows.iter().find(|row| row.path == path).expect("the matrix has a row for the method");
    let credentials = (!token.is_empty()).then(|| ("token", token.to_owned()));
    // Only the first response of a watch is needed.
    let is_last = |text: &str| text.contains("cancel_reason");
    let result =
        call::call(channel, row.path, &[request], &credentials, &*row.format_message, is_last)
            .await;
    format!("{} {:?}", result.end, result.responses)
}

/// Compares two new servers.
///
/// `changes` are those from the reference, if it is an older release. Such a release executes requests that the subject
/// rejects, so their revisions differ, and only the outcomes of calls are compared.
pub async fn compare(
    reference: Channel,
    subject: Channel,
    selection: &Selection,
    changes: Option<&Changes>,
) -> Matrix {
    let (mut reference, mut subject) =
        tokio::join!(TestServer::prepare(reference), TestServer::prepare(subject));
    let mut matrix = Matrix::default();
    let mut rng = Rng::new(selection.seed);
    for enabled in [false, true] {
        for row in rows() {
            tokio::join!(
                reference.set_authentication(enabled),
                subject.set_authentication(enabled)
            );
            let switches_authentication = SWITCHES.contains(&row.path);
            let mut requests: Vec<&RequestMessages> = row.requests.iter().collect();
            requests.retain(|request| {
                !changes.is_some_and(|changes| {
                    changes.omits(&format!("{} {}", row.method(), request.text))
                })
            });
            while requests.len() > selection.requests_max {
                requests.swap_remove(rng.below(requests.len()));
            }
            for request in requests {
                for caller in CALLERS.iter().filter(|caller| selection.includes(caller)) {
                    matrix
                        .compare(&mut reference, &mut subject, &row, request, caller, changes)
                        .await;
                    if switches_authentication {
                        tokio::join!(
                            reference.set_authentication(enabled),
                            subject.set_authentication(enabled)
                        );
                    }
                    if enabled && row.path.starts_with("/etcdserverpb.Auth/") {
                        tokio::join!(
                            reference.renew_signed_tokens(),
                            subject.renew_signed_tokens()
                        );
                    }
                    if changes.is_none() && matrix.differences.len() >= DIFFERENCES_MAX {
                        return matrix;
                    }
                }
            }
        }
    }
    matrix
}

impl Selection {
    fn includes(&self, caller: &Caller) -> bool {
        self.callers.is_empty() || self.callers.contains(&caller.name)
    }
}

impl Matrix {
    async fn compare(
        &mut self,
        reference: &mut TestServer,
        subject: &mut TestServer,
        row: &Row,
        request: &RequestMessages,
        caller: &Caller,
        changes: Option<&Changes>,
    ) {
        let (expected, actual) = if subject.is_enabled && is_permitted(row, caller) {
            // The reference must not execute a call that the subject denies, because their states would differ.
            let actual = subject.call(row, request, caller).await;
            if actual.end.starts_with("PermissionDenied") {
                return;
            }
            (reference.call(row, request, caller).await, actual)
        } else {
            tokio::join!(reference.call(row, request, caller), subject.call(row, request, caller))
        };
        self.responses += 1;
        self.errors += u64::from(!expected.is_ok());
        if let Some(changes) = changes {
            let [old, new] = [&expected, &actual].map(CallResult::outcome);
            let state = if reference.is_enabled { "enabled" } else { "disabled" };
            let text = format!(
                "{}: {old} -> {new}; {state}; {}; {}",
                row.method(),
                caller.name,
                request.text
            );
            if (old != new || expected.is_lost()) && !changes.accepts(&text) {
                self.differences.push(text);
            }
        } else if expected != actual || expected.is_lost() {
            self.differences.push(difference(row, request, caller, &expected, &actual));
        }
        if !row.undo_always && !expected.is_ok() && !actual.is_ok() {
            return;
        }
        for undo in &row.undo {
            let (expected, actual) = tokio::join!(reference.undo(undo), subject.undo(undo));
            if (expected != actual && changes.is_none()) || expected.is_lost() {
                let text = difference(row, request, caller, &expected, &actual);
                self.differences.push(format!("undone with {}: {text}", undo.0));
            }
        }
    }
}

fn is_permitted(row: &Row, caller: &Caller) -> bool {
    PERMITTED.iter().any(|(path, name, _)| row.path.starts_with(path) && *name == caller.name)
}

fn difference(
    row: &Row,
    request: &RequestMessages,
    caller: &Caller,
    expected: &CallResult,
    actual: &CallResult,
) -> String {
    let mut text = format!("{} by {}: {}\n", row.path, caller.name, request.text);
    for (sign, result) in [('-', expected), ('+', actual)] {
        writeln!(text, "{sign} {} {:?}", result.end, result.responses)
            .expect("writing to a string succeeds");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn methods_are_read_from_proto_files() {
        let proto = "package a.b;\nservice S {\n  rpc One(X) returns (stream Y);\n// rpc\n}\n";
        assert_eq!(declared_methods(proto), ["/a.b.S/One"]);
    }
}
