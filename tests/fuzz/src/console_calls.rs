//! The calls of the console that parse a file or a stored value. `quoratectl` has the same parsers.

use api::quoratepb::{ActivityRequest, StorageRequest, StorageResponse};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use console::calls::{Cluster, MemberActivity, respond};
use std::pin::pin;
use std::task::{Context, Poll, Waker};

/// Uses the input as the file of an import.
pub(crate) fn file(input: &[u8]) {
    if let Err(reason) = call("read-file", input) {
        assert!(!reason.is_empty(), "a rejected file needs a reason");
    }
}

/// Uses the input as a stored value. Any value has a description.
pub(crate) fn value(input: &[u8]) {
    let request = format!(r#"{{"values": ["{}"], "texts": true}}"#, BASE64_STANDARD.encode(input));
    assert_eq!(call("describe", request.as_bytes()), Ok(()));
}

fn call(name: &str, body: &[u8]) -> Result<(), String> {
    match pin!(respond(&NoCluster, name, body)).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(response) => response.map(drop),
        Poll::Pending => panic!("{name} waits, although it needs no cluster"),
    }
}

struct NoCluster;

impl Cluster for NoCluster {
    type Error = String;

    fn invalid(reason: String) -> String {
        reason
    }

    fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
        work()
    }

    async fn storage(&self, _: StorageRequest) -> Result<StorageResponse, String> {
        unreachable!("a parser calls no member")
    }

    async fn activity(
        &self,
        _: ActivityRequest,
        _: Option<u64>,
    ) -> Result<Vec<MemberActivity>, String> {
        unreachable!("a parser calls no member")
    }
}
