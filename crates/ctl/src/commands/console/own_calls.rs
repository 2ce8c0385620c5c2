//! Serves the calls that only the console has (`console::calls`), with the operator's credentials.

use super::members::{Failure, Members};
use api::quoratepb::{ActivityRequest, StorageRequest, StorageResponse};
use client::{Error, EtcdError};
use console::calls::{Cluster, MemberActivity, REQUEST_BYTES_MAX};
use futures_util::future::join_all;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use std::time::Duration;
use tokio::time::timeout;

/// The time for the response of a member, in addition to the measured period.
const RESPONSE_TIME: Duration = Duration::from_secs(2);

pub(super) async fn respond(
    members: &Members,
    time_limit: Duration,
    name: &str,
    body: Incoming,
) -> Result<String, Failure> {
    let too_large = |_| {
        let mebibytes = REQUEST_BYTES_MAX >> 20;
        Members::invalid(format!("the console reads at most {mebibytes} MiB: use quoratectl"))
    };
    let body = Limited::new(body, REQUEST_BYTES_MAX).collect().await.map_err(too_large)?.to_bytes();
    let response =
        timeout(time_limit + RESPONSE_TIME, console::calls::respond(members, name, &body));
    response.await.map_err(|_| Error::Interrupted(EtcdError::Timeout))?
}

impl Cluster for Members {
    type Error = Failure;

    fn invalid(reason: String) -> Failure {
        Error::Invalid(reason).into()
    }

    /// Only one operator waits for this process.
    fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
        work()
    }

    async fn storage(&self, request: StorageRequest) -> Result<StorageResponse, Failure> {
        Ok(self.client(None, false).await?.admin().storage(&request).await?)
    }

    async fn activity(
        &self,
        request: ActivityRequest,
        only: Option<u64>,
    ) -> Result<Vec<MemberActivity>, Failure> {
        let mut members = self.client(None, false).await?.member_list(false).await?.members;
        members.retain(|member| only.is_none_or(|id| id == member.id));
        let time_limit = RESPONSE_TIME + Duration::from_millis(request.period.unsigned_abs());
        let responses = members.into_iter().map(|member| async move {
            let response = async {
                let client = self.client(Some(member.id), false).await.ok()?;
                client.admin().activity(&request).await.ok()
            };
            let response = timeout(time_limit, response).await.ok().flatten();
            let name =
                if member.name.is_empty() { format!("{:x}", member.id) } else { member.name };
            (name, response)
        });
        Ok(join_all(responses).await)
    }
}
