//! The service `Rules`, which only Quorate has.

use crate::call::gate::Call;
use crate::call::resources::Resources;
use crate::services::peers::ask_all;
use crate::status::status;
use api::quoratepb::{
    ConfirmRequest, ConfirmResponse, HoldRequest, HoldResponse, RulesRequest, RulesResponse,
};
use grpc::{Code, Status};
use usage::rule::Rule;

pub(super) async fn visible_rules(call: Call<'_>) -> Result<RulesResponse, Status> {
    let identity = call.caller().authenticated_user(call.server()).await?;
    Ok(call.resources().rules.list(Some((&identity, call.caller().connection.sender(&identity)))))
}

pub(crate) async fn list(call: Call<'_>, _: RulesRequest) -> Result<RulesResponse, Status> {
    visible_rules(call).await
}

pub(crate) async fn hold(call: Call<'_>, request: HoldRequest) -> Result<HoldResponse, Status> {
    let HoldRequest { key, value } = request;
    if !value.is_empty() {
        Rule::parse(key.as_bytes(), value.as_bytes())
            .map_err(|text| Status::new(Code::InvalidArgument, text))?;
    }
    let (previous_value, missing_members) = call.resources().rules.held.set(key, value).await;
    let header = Some(call.server().headers().at(call.server().revision()));
    Ok(HoldResponse { header, previous_value, missing_members })
}

/// The relayed call for [`enforce_freezes`].
pub(crate) const ENFORCE_CALL: &str = "enforce-freezes";

pub(crate) async fn confirm(call: Call<'_>, _: ConfirmRequest) -> Result<ConfirmResponse, Status> {
    let server = call.server();
    enforce_freezes(call.resources()).await?;
    ask_all(server, ENFORCE_CALL, &(), "the cluster cannot freeze keys").await?;
    // The other members may have acknowledged writes that this one has not applied yet.
    server.linearizable().await.map_err(status)?;
    Ok(ConfirmResponse { header: Some(server.headers().at(server.revision())) })
}

/// Waits until this member has applied the present freezes, and the writes that may have missed them have ended.
pub(crate) async fn enforce_freezes(resources: &Resources) -> Result<(), Status> {
    resources.server().linearizable().await.map_err(status)?;
    resources.writes.drain().await;
    Ok(())
}
