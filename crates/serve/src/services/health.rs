//! The standard health service of gRPC. Compat: as in etcd, the only known service name is the
//! empty string, which stands for the whole server. Its status is always SERVING. Unlike in etcd, the feature gate
//! `StopGRPCServiceOnDefrag` has no effect, because a defragmentation does not block requests.

use crate::call::gate::Call;
use api::healthpb::health_check_response::ServingStatus;
use api::healthpb::{
    HealthCheckRequest, HealthCheckResponse, HealthListRequest, HealthListResponse,
};
use futures_util::stream::{self, BoxStream, StreamExt as _};
use grpc::{Code, Status};

const SERVING: HealthCheckResponse = HealthCheckResponse { status: ServingStatus::Serving as i32 };

pub(crate) async fn check(
    _: Call<'_>,
    request: HealthCheckRequest,
) -> Result<HealthCheckResponse, Status> {
    if request.service.is_empty() {
        Ok(SERVING)
    } else {
        Err(Status::new(Code::NotFound, "unknown service"))
    }
}

pub(crate) async fn list(_: Call<'_>, _: HealthListRequest) -> Result<HealthListResponse, Status> {
    Ok(HealthListResponse { statuses: [(String::new(), SERVING)].into() })
}

pub(crate) async fn watch(
    call: Call<'_>,
    request: HealthCheckRequest,
) -> Result<BoxStream<'static, Result<HealthCheckResponse, Status>>, Status> {
    let known = request.service.is_empty();
    let status = if known { ServingStatus::Serving } else { ServingStatus::ServiceUnknown };
    let response = Ok(HealthCheckResponse { status: status as i32 });
    // The status never changes. The stream ends when the member stops.
    let interrupted = call.caller().interrupted(call.server());
    let end = stream::once(async { Err(interrupted.await.into()) });
    Ok(stream::once(async { response }).chain(end).boxed())
}
