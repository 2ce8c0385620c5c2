//! The standard health service of gRPC. Compat: as in etcd, the empty service name stands for the whole
//! server, and its status is always SERVING, because liveness probes use it. The name `readiness` is Quorate's own.
//! Unlike in etcd, the feature gate
//! `StopGRPCServiceOnDefrag` has no effect, because a defragmentation does not block requests.

use crate::call::gate::Call;
use api::healthpb::health_check_response::ServingStatus;
use api::healthpb::{
    HealthCheckRequest, HealthCheckResponse, HealthListRequest, HealthListResponse,
};
use futures_util::FutureExt as _;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use grpc::{Code, Status};
use server::Server;
use std::time::Duration;

const READINESS: &str = "readiness";

/// The time between two checks for a client that watches the readiness.
const WATCH_PERIOD: Duration = Duration::from_millis(500);

fn response(server: &Server, service: &str) -> HealthCheckResponse {
    let status = match service {
        READINESS if server.service().is_cut_off() || server.stalled_for().is_some() => {
            ServingStatus::NotServing
        }
        "" | READINESS => ServingStatus::Serving,
        _ => ServingStatus::ServiceUnknown,
    };
    HealthCheckResponse { status: status as i32 }
}

pub(crate) async fn check(
    call: Call<'_>,
    request: HealthCheckRequest,
) -> Result<HealthCheckResponse, Status> {
    match response(call.server(), &request.service) {
        unknown if unknown.status == ServingStatus::ServiceUnknown as i32 => {
            Err(Status::new(Code::NotFound, "unknown service"))
        }
        known => Ok(known),
    }
}

/// Compat: the list is etcd's.
pub(crate) async fn list(
    call: Call<'_>,
    _: HealthListRequest,
) -> Result<HealthListResponse, Status> {
    Ok(HealthListResponse { statuses: [(String::new(), response(call.server(), ""))].into() })
}

pub(crate) async fn watch(
    call: Call<'_>,
    request: HealthCheckRequest,
) -> Result<BoxStream<'static, Result<HealthCheckResponse, Status>>, Status> {
    let (server, service) = (call.server().clone(), request.service);
    let first = response(&server, &service);
    let changes = stream::unfold((server, service, first), async |(server, service, last)| {
        if service != READINESS {
            std::future::pending::<()>().await;
        }
        while response(&server, &service) == last {
            tokio::time::sleep(WATCH_PERIOD).await;
        }
        let next = response(&server, &service);
        Some((next, (server, service, next)))
    });
    // The stream ends when the member stops.
    let interrupted = call.caller().interrupted(call.server()).shared();
    let responses = stream::iter([first]).chain(changes.take_until(interrupted.clone())).map(Ok);
    Ok(responses.chain(stream::once(async { Err(interrupted.await) })).boxed())
}
