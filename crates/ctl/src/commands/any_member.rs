//! Requests that only members of Quorate support.

use crate::exit::{Exit, error_text};
use crate::key_text::message_text;
use client::{Client, Code, Error};
use std::time::Duration;
use tokio::time::timeout;

/// Returns true if a member responds within `time_limit`, even with an error.
pub(super) async fn responds(client: &Client, time_limit: Duration) -> bool {
    let status = timeout(time_limit, client.status()).await;
    !matches!(status, Err(_) | Ok(Err(Error::TimedOut { .. } | Error::Lost { .. })))
}

/// Sends a request to a member that supports it. In a mixed cluster, the members that run etcd do not.
///
/// The client selects the member for the first attempt. If that member does not support the request, tries each
/// endpoint in turn, and skips those that do not respond to a status request within `time_limit`. If no member supports
/// the request, the error recommends `alternative`.
pub(super) async fn at_any_member<T>(
    client: &Client,
    time_limit: Duration,
    alternative: &str,
    send: impl AsyncFn(&Client) -> Result<T, Error>,
) -> Result<T, Exit> {
    let is_missing = |result: &Result<T, Error>| {
        matches!(result, Err(Error::Other { code: Code::Unimplemented, .. }))
    };
    let mut result = send(client).await;
    let mut servers = "server";
    for endpoint in client.endpoints() {
        if !is_missing(&result) {
            break;
        }
        let member = client.at(endpoint)?;
        // The request itself cannot test the member: an `undo` that gets no response must not be sent again.
        if responds(&member, time_limit).await {
            result = send(&member).await;
        } else {
            servers = "reachable server";
        }
    }
    if is_missing(&result) {
        return Err(Exit::error(format!(
            "no {servers} at these endpoints supports this command, which needs a current version of Quorate: {alternative}"
        )));
    }
    result.map_err(|error| match error {
        // These messages of the server tell the user what to do, so print them without the gRPC status code.
        Error::Other { code: Code::Aborted | Code::InvalidArgument, message } => {
            Exit::error(message_text(&message))
        }
        error @ Error::Other { .. } => Exit::error(message_text(&error_text(&error))),
        error => error.into(),
    })
}
