//! Serves the calls that only the console has (`console::calls`), with the rights of its user.

use crate::body::{Body, Response};
use crate::call::budget::{
    MemoryNeed, RequestMemory, SMALL_RESPONSE_BYTES, hold_during, keep_share_until_sent,
};
use crate::call::caller::Caller;
use crate::call::gate::Call;
use crate::grpc_service::GrpcService;
use crate::http::gateway;
use crate::http::remote::Remote;
use crate::methods::Method;
use crate::services::usage;
use api::quoratepb::{ActivityRequest, StorageRequest, StorageResponse};
use console::calls::{Cluster, MemberActivity, REQUEST_BYTES_MAX};
use futures_util::future::join_all;
use grpc::{Code, Status};
use net::TlsOptions;
use std::pin::pin;
use std::time::Duration;

/// The time for the response of a member, in addition to the measured period.
const RESPONSE_TIME: Duration = Duration::from_secs(2);

pub(super) struct OwnCalls<'a> {
    pub grpc: &'a GrpcService,
    pub caller: &'a Caller,
    pub tls: &'a TlsOptions,
}

impl OwnCalls<'_> {
    /// Responds to the call `name`. `len` is the length of the body, if the client has announced it.
    pub(super) async fn respond(
        &self,
        name: &str,
        len: Option<u64>,
        body: Body,
    ) -> Result<Response, Status> {
        self.caller.authenticated_user(self.grpc.resources.server()).await?;
        let (budget, connection) = (self.grpc.resources.budget(), &self.caller.connection);
        let mut memory = budget.for_request(connection);
        let request = receive(body, len, &mut memory).await?;

        let estimate_max = memory.at_most_budget(usize::MAX);
        let bytes =
            Self::run_blocking(|| console::calls::memory_bytes(name, &request, estimate_max));
        memory.reserve(bytes, request.len()).await?;

        let call = pin!(async move {
            let text = console::calls::respond(self, name, &request).await?;
            drop(request);

            let len = text.len() as u64;
            let share = if len > SMALL_RESPONSE_BYTES.get() {
                Some(budget.reserve(connection, MemoryNeed::Whole(len)).await?)
            } else {
                None
            };
            Ok::<_, Status>(keep_share_until_sent(gateway::json_response(Ok(text)), share))
        });
        hold_during(Some(memory), call).await
    }
}

/// Receives the body of a call. Without an announced `len`, it counts as the largest one.
async fn receive(
    mut body: Body,
    len: Option<u64>,
    memory: &mut RequestMemory,
) -> Result<Vec<u8>, Status> {
    let too_large = || {
        let mebibytes = REQUEST_BYTES_MAX >> 20;
        OwnCalls::invalid(format!("the console reads at most {mebibytes} MiB: use quoratectl"))
    };
    let len = len.map(|len| usize::try_from(len).unwrap_or(usize::MAX));
    let expected_len = len.unwrap_or_else(|| memory.at_most_budget(REQUEST_BYTES_MAX));
    if expected_len > REQUEST_BYTES_MAX {
        return Err(too_large());
    }

    let mut request = Vec::new();
    while let Some(frame) = memory.next_frame(&mut body, expected_len.max(request.len())).await? {
        let frame = frame.map_err(|_| Status::new(Code::Cancelled, "context canceled"))?;
        if request.is_empty() {
            request.reserve_exact(len.unwrap_or(0));
        }
        request.extend_from_slice(&frame.into_data().unwrap_or_default());
        if request.len() > REQUEST_BYTES_MAX {
            return Err(too_large());
        }
    }
    Ok(request)
}

impl Cluster for OwnCalls<'_> {
    type Error = Status;

    fn invalid(reason: String) -> Status {
        Status::new(Code::InvalidArgument, reason)
    }

    fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
        crate::blocking::block_in_place(work)
    }

    async fn storage(&self, request: StorageRequest) -> Result<StorageResponse, Status> {
        let call = Call::admit(&self.grpc.resources, self.caller, Method::UsageStorage).await?;
        usage::storage(call, request).await
    }

    async fn activity(
        &self,
        request: ActivityRequest,
        only: Option<u64>,
    ) -> Result<Vec<MemberActivity>, Status> {
        let call = Call::admit(&self.grpc.resources, self.caller, Method::UsageActivity).await?;
        let cluster = call.server().cluster();
        let time_limit = RESPONSE_TIME + Duration::from_millis(request.period.unsigned_abs());
        let members = cluster.members().filter(|member| only.is_none_or(|id| id == member.id));
        let responses = members.map(|member| async move {
            let response = async {
                if member.id == call.server().id() {
                    return usage::activity(call, request).await;
                }
                let remote = Remote { id: member.id, tls: self.tls.clone() };
                remote.activity(member.client_urls.clone(), self.caller, request).await
            };
            let response = tokio::time::timeout(time_limit, response).await;
            let name = match &*member.name {
                "" => member::format_id(member.id),
                name => name.to_owned(),
            };
            (name, response.ok().and_then(Result::ok))
        });
        Ok(join_all(Vec::from_iter(responses)).await)
    }
}
