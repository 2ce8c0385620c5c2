//! The service `Doctor`, which only Quorate has.

use crate::call::gate::Call;
use crate::vitals::Vitals;
use api::quoratepb::{FactsRequest, FactsResponse, SeriesRequest, SeriesResponse};
use grpc::{Code, Status};

fn vitals(call: Call<'_>) -> Result<&Vitals, Status> {
    let vitals = call.resources().vitals.get();
    Ok(vitals.ok_or_else(|| {
        Status::new(Code::Unimplemented, "this member does not record its health")
    })?)
}

pub(crate) async fn facts(call: Call<'_>, request: FactsRequest) -> Result<FactsResponse, Status> {
    Ok(vitals(call)?.facts(request).await)
}

pub(crate) async fn series(
    call: Call<'_>,
    request: SeriesRequest,
) -> Result<SeriesResponse, Status> {
    Ok(vitals(call)?.series(request.after))
}
