//! Serves the calls that only the console has (`console::calls`), with the rights of its user.

use crate::body::Body;
use crate::call::caller::Caller;
use crate::call::gate::Call;
use crate::grpc_service::GrpcService;
use crate::http::remote::Remote;
use crate::methods::Method;
use crate::services::usage;
use api::quoratepb::{ActivityRequest, StorageRequest, StorageResponse};
use console::calls::{Cluster, MemberActivity, REQUEST_BYTES_MAX};
use futures_util::future::join_all;
use grpc::{Code, Status};
use http_body_util::{BodyExt as _, Limited};
use net::TlsOptions;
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
    ) -> Result<String, Status> {
        self.caller.authenticated_user(self.grpc.resources.server()).await?;
        let too_large = |_| {
            let mebibytes = REQUEST_BYTES_MAX >> 20;
            Self::invalid(format!("the console reads at most {mebibytes} MiB: use quoratectl"))
        };
        let receive = async {
            let body = Limited::new(body, REQUEST_BYTES_MAX).collect().await.map_err(too_large)?;
            Ok(body.to_bytes())
        };
        let len_max = len.unwrap_or(u64::MAX).min(REQUEST_BYTES_MAX as u64);
        let budget = self.grpc.resources.budget();
        let (body, mut share) = budget.receive(&self.caller.connection, len_max, receive).await?;
        if let Some(share) = &mut share {
            share.shrink_to(body.len() as u64);
        }
        Ok(console::calls::respond(self, name, &body).await?.to_string())
    }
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
