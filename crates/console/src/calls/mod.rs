//! The calls that only the console has. They run the code of `quoratectl`, so that the page needs no copy of it.
//!
//! A member's console port and `quoratectl console` both serve them. The caller checks the login, and limits the size of
//! the request.

mod describe;
mod import;
mod load;

use api::quoratepb::{ActivityRequest, ActivityResponse, StorageRequest, StorageResponse};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;

/// The start of the paths of these calls.
pub const PATH: &str = "/v3/console/";

/// The maximum size of a request. The largest ones contain the file of an import.
pub const REQUEST_BYTES_MAX: usize = 32 << 20;

/// The cluster, as the user of the console may see it.
pub trait Cluster {
    /// The error of a call.
    type Error: Send;

    /// Returns the error for an invalid request.
    fn invalid(reason: String) -> Self::Error;

    /// Runs work that can take a second, without delaying other calls.
    fn run_blocking<T>(work: impl FnOnce() -> T) -> T;

    /// Calls `Usage.Storage` at any member.
    fn storage(
        &self,
        request: StorageRequest,
    ) -> impl Future<Output = Result<StorageResponse, Self::Error>>;

    /// Calls `Usage.Activity` at the member with the id `only`, or at all members at the same time.
    fn activity(
        &self,
        request: ActivityRequest,
        only: Option<u64>,
    ) -> impl Future<Output = Result<Vec<MemberActivity>, Self::Error>>;
}

/// The name of a member, and its response if it has sent one.
pub type MemberActivity = (String, Option<ActivityResponse>);

/// Returns the bytes of memory that [`respond`] needs, including `body`. Where only an upper estimate is known, the result
/// is at most `estimate_max`.
#[must_use]
pub fn memory_bytes(name: &str, body: &[u8], estimate_max: usize) -> usize {
    // The strings of a request are in its text, in the parsed JSON, and decoded.
    let request_bytes = 3 * body.len();
    match name {
        "read-file" => import::memory_bytes(body),
        "describe" => {
            let values_bytes = parse(body).map_or(0, |request| describe::memory_bytes(&request));
            (request_bytes + values_bytes).min(estimate_max).max(request_bytes)
        }
        _ => request_bytes,
    }
}

/// Responds to the call whose path has `name` after [`PATH`]. Returns JSON.
///
/// # Errors
/// Those of `cluster`, and an invalid request.
pub async fn respond<C: Cluster>(cluster: &C, name: &str, body: &[u8]) -> Result<String, C::Error> {
    let request = || parse(body).map_err(C::invalid);
    let response = match name {
        "activity" => load::activity(cluster, &request()?).await,
        "storage" => load::storage(cluster, &request()?).await,
        "describe" => C::run_blocking(|| describe::describe(&request()?).map_err(C::invalid)),
        "read-file" => return C::run_blocking(|| import::read_file(body).map_err(C::invalid)),
        _ => Err(C::invalid(format!("the console has no call {name:?}"))),
    };
    response.map(|response| response.to_string())
}

fn parse(body: &[u8]) -> Result<Value, String> {
    if !values::import::has_few_values(body) {
        return Err("the request has too many fields".to_owned());
    }
    serde_json::from_slice(body).map_err(|error| format!("the request is not valid JSON: {error}"))
}

/// Decodes a field with base64. A missing one is empty.
fn bytes_of(field: &Value) -> Result<Vec<u8>, String> {
    let text = field.as_str().unwrap_or_default();
    BASE64_STANDARD.decode(text).map_err(|error| format!("a field is not valid base64: {error}"))
}

#[cfg(test)]
mod tests;
