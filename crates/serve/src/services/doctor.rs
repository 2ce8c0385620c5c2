//! The services `Doctor` and `Examination`, which only Quorate has.

use super::{maintenance, rules, usage};
use crate::call::gate::Call;
use crate::call::resources::Resources;
use crate::responses::member_message;
use crate::vitals::{OBSERVATION, Vitals};
use api::quoratepb::activity_request::Group;
use api::quoratepb::{
    CollectResponse, FactsRequest, FactsResponse, MemberFacts, SeriesRequest, SeriesResponse,
};
use futures_util::future::join_all;
use grpc::{Code, Status};
use std::time::Duration;

/// The name of the relayed call for [`own_facts`].
pub(crate) const FACTS_CALL: &str = "facts";

/// The doctor waits a little longer.
const PEER_FACTS_TIMEOUT: Duration = Duration::from_millis(3200);
const ACTIVITY_ROWS_MAX: usize = 1000;

pub(crate) fn vitals(resources: &Resources) -> Result<&Vitals, Status> {
    let vitals = resources.vitals.get().map(AsRef::as_ref);
    vitals.ok_or_else(|| Status::new(Code::Unimplemented, "this member does not record its health"))
}

/// Returns the facts of this member, for a caller whose rights are checked.
pub(crate) async fn own_facts(
    resources: &Resources,
    request: FactsRequest,
) -> Result<FactsResponse, Status> {
    if request.only_backup {
        return Ok(vitals(resources)?.backup_facts());
    }
    let (vitals, server) = (vitals(resources)?, resources.server());
    let activity =
        usage::measure_activity(resources, Group::Client, OBSERVATION, ACTIVITY_ROWS_MAX);
    let (facts, activity) = tokio::join!(vitals.facts(request), activity);
    Ok(FactsResponse {
        status: Some(maintenance::own_status(server)),
        activity: Some(activity),
        effects: resources.effects.recent(),
        rules: resources.rules.list(None).rules,
        ..facts
    })
}

pub(crate) async fn facts(call: Call<'_>, request: FactsRequest) -> Result<FactsResponse, Status> {
    let facts = own_facts(call.resources(), request).await?;
    Ok(FactsResponse { rules: rules::visible_rules(call).await?.rules, ..facts })
}

pub(crate) async fn collect(
    call: Call<'_>,
    request: FactsRequest,
) -> Result<CollectResponse, Status> {
    let (server, cluster) = (call.server(), call.server().cluster());
    vitals(call.resources())?;
    let members = cluster.members().map(|member| async move {
        let result = if member.id == server.id() {
            facts(call, request).await.map(Some).map_err(|status| status.message.into_owned())
        } else {
            server.relay(member.id, FACTS_CALL, &request, PEER_FACTS_TIMEOUT).await
        };
        let info = member_message(member);
        let (facts, error) =
            result.map_or_else(|error| (None, error), |facts| (facts, String::new()));
        MemberFacts { member: Some(info), facts, error }
    });
    Ok(CollectResponse { members: join_all(members).await })
}

pub(crate) async fn series(
    call: Call<'_>,
    request: SeriesRequest,
) -> Result<SeriesResponse, Status> {
    Ok(vitals(call.resources())?.series(request.after))
}
