//! Converts between revisions and times.

use crate::call::gate::Call;
use crate::status::status;
use api::quoratepb::{TimesRequest, TimesResponse};
use grpc::{Code, Status};

/// Writes wait while the times are looked up.
const REVISIONS_MAX: usize = 10_000;

pub(crate) async fn times(call: Call<'_>, request: TimesRequest) -> Result<TimesResponse, Status> {
    if request.revisions.len() > REVISIONS_MAX {
        return Err(Status::new(
            Code::InvalidArgument,
            format!("revisions: request at most {REVISIONS_MAX} at once"),
        ));
    }
    call.server().times(&request).await.map_err(status)
}
