//! The service `Rules`, which only Quorate has.

use crate::call::gate::Call;
use api::quoratepb::{HoldRequest, HoldResponse, RuleUse, RulesRequest, RulesResponse};
use grpc::{Code, Status};
use usage::rule::Rule;

pub(super) async fn visible_rules(call: Call<'_>) -> Result<Vec<RuleUse>, Status> {
    let identity = call.caller().authenticated_user(call.server()).await?;
    Ok(call.resources().rules.list(Some((&identity, call.caller().connection.sender(&identity)))))
}

pub(crate) async fn list(call: Call<'_>, _: RulesRequest) -> Result<RulesResponse, Status> {
    let header = Some(call.server().headers().at(call.server().revision()));
    Ok(RulesResponse { header, rules: visible_rules(call).await? })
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
