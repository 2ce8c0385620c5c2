//! The service `Revisions`, which only Quorate has. The leader proposes a raise, once each member has confirmed that it can
//! apply it.

use crate::call::gate::Call;
use crate::services::peers::{self, ask_all};
use crate::status::{status, wrong_reply_type};
use api::etcdserverpb::RevisionRaise;
use api::quoratepb::{RaiseRequest, RaiseResponse};
use apply::{RAISE_AMOUNT, Reply};
use grpc::{Code, Status};
use server::{CAN_RAISE_CALL, Server};

/// The relayed call that makes the leader raise the revision.
pub(crate) const RAISE_CALL: &str = "raise";

/// The highest result of a raise. JSON clients lose precision above 2^53, and later writes need revisions too.
const RAISED_MAX: i64 = 1 << 52;

pub(crate) async fn raise(call: Call<'_>, request: RaiseRequest) -> Result<RaiseResponse, Status> {
    let server = call.server();
    server.linearizable().await.map_err(status)?;
    // The errors of a relayed call lose their codes.
    entry(server, &request)?;
    let leader = server.status().lead;
    if leader == server.id() {
        return raise_as_leader(server, request).await;
    }
    let time_limit = peers::TIMEOUT + server.config().request_timeout();
    match server.relay(leader, RAISE_CALL, &request, time_limit).await {
        Ok(Some(response)) => Ok(response),
        Ok(None) => Err(peers::refusal(REFUSAL, &["the leader runs etcd or an earlier Quorate"])),
        Err(text) => Err(Status::new(Code::Aborted, text)),
    }
}

const REFUSAL: &str = "the revision was not raised";

pub(crate) async fn raise_as_leader(
    server: &Server,
    request: RaiseRequest,
) -> Result<RaiseResponse, Status> {
    let mut raise = entry(server, &request)?;
    raise.members = ask_all(server, CAN_RAISE_CALL, &(), REFUSAL).await?;
    let Reply::Raised { from, to } = server.raise_revision(raise).await.map_err(status)? else {
        return Err(wrong_reply_type());
    };
    Ok(RaiseResponse { header: Some(server.headers().at(to)), previous_revision: from })
}

fn entry(server: &Server, request: &RaiseRequest) -> Result<RevisionRaise, Status> {
    let RaiseRequest { amount, above, key, range_end } = request.clone();
    let amount = if amount == 0 { RAISE_AMOUNT } else { amount };
    let text = if amount < 0 || above < 0 {
        "amount, above: choose numbers that are not negative".to_owned()
    } else if server.revision().max(above).saturating_add(amount) > RAISED_MAX {
        format!(
            "amount, above: choose lower numbers, because the revision must stay below {RAISED_MAX}"
        )
    } else if key.is_empty() && !range_end.is_empty() {
        "key: specify the start of the range".to_owned()
    } else {
        return Ok(RevisionRaise { amount, above, key, range_end, ..RevisionRaise::default() });
    };
    Err(Status::new(Code::InvalidArgument, text))
}
