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

/// Responds to the call whose path has `name` after [`PATH`].
///
/// # Errors
/// Those of `cluster`, and an invalid request.
pub async fn respond<C: Cluster>(cluster: &C, name: &str, body: &[u8]) -> Result<Value, C::Error> {
    let request = || {
        serde_json::from_slice::<Value>(body)
            .map_err(|error| C::invalid(format!("the request is not valid JSON: {error}")))
    };
    match name {
        "activity" => load::activity(cluster, &request()?).await,
        "storage" => load::storage(cluster, &request()?).await,
        "describe" => C::run_blocking(|| describe::describe(&request()?).map_err(C::invalid)),
        "read-file" => C::run_blocking(|| import::read_file(body).map_err(C::invalid)),
        _ => Err(C::invalid(format!("the console has no call {name:?}"))),
    }
}

/// Decodes a field with base64. A missing one is empty.
fn bytes_of(field: &Value) -> Result<Vec<u8>, String> {
    let text = field.as_str().unwrap_or_default();
    BASE64_STANDARD.decode(text).map_err(|error| format!("a field is not valid base64: {error}"))
}

#[cfg(test)]
mod tests;
