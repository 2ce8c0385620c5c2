//! Names the operator's rule that has rejected a request.
//!
//! Compat: clients recognize an error by its exact text. So the name is in the status details, as a
//! `google.rpc.QuotaFailure`. No other error of a member has details.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use grpc::Status;
use prost::Message;

pub(crate) const TYPE_URL: &str = "type.googleapis.com/google.rpc.QuotaFailure";

/// `google.rpc.Status`.
#[derive(Message)]
struct Details {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(message, required, tag = "3")]
    any: Any,
}

#[derive(Clone, Message)]
struct Any {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(message, required, tag = "2")]
    failure: QuotaFailure,
}

#[derive(Clone, Message)]
struct QuotaFailure {
    #[prost(message, required, tag = "1")]
    violation: Violation,
}

#[derive(Clone, Message)]
struct Violation {
    #[prost(string, tag = "2")]
    description: String,
}

/// Adds the name of a limit, such as "bytes of prefix /a/".
pub(crate) fn new(status: Status, limit: &str) -> Status {
    let failure = QuotaFailure { violation: Violation { description: limit.to_owned() } };
    let any = Any { type_url: TYPE_URL.to_owned(), failure };
    let details = Details { code: status.code.into(), message: status.message.to_string(), any };
    Status { details: STANDARD_NO_PAD.encode(details.encode_to_vec()).into(), ..status }
}

/// Returns the name of the limit, if a rule has caused the error.
pub(crate) fn limit_of(status: &Status) -> Option<String> {
    let bytes = STANDARD_NO_PAD.decode(&*status.details).ok().filter(|bytes| !bytes.is_empty())?;
    Some(Details::decode(&bytes[..]).ok()?.any.failure.violation.description)
}
