//! A client for the JSON gateway of an etcd member, with the calls that these tests need.
//!
//! It does not retry, and has one endpoint. The gateway writes 64-bit numbers as strings, and omits zeros.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use std::time::Duration;

/// The JSON gateway of a member.
#[derive(Clone, Debug)]
pub struct Gateway {
    url: String,
    http: ureq::Agent,
}

/// A request that was rejected or received no response. In both cases, it may still have been executed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{path}: {reason}")]
pub struct RequestError {
    /// The path of the request.
    pub path: String,
    /// The error.
    pub reason: String,
}

/// The status of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    /// The index of the last committed entry.
    pub raft_index: u64,
}

impl Gateway {
    /// Creates a client for the gateway at `url`, with a time limit for each request.
    #[must_use]
    pub fn new(url: &str, timeout: Duration) -> Self {
        let config = ureq::Agent::config_builder()
            .timeout_global(Some(timeout))
            .http_status_as_error(false)
            .max_idle_connections_per_host(16);
        Self { url: url.to_owned(), http: config.build().into() }
    }

    /// Puts a key.
    ///
    /// # Errors
    /// [`RequestError`].
    pub fn put(&self, key: &[u8], value: &[u8]) -> Result<(), RequestError> {
        let request = json!({ "key": base64(key), "value": base64(value) });
        self.post("/v3/kv/put", &request).map(drop)
    }

    /// Returns the number of keys.
    ///
    /// # Errors
    /// [`RequestError`].
    pub fn key_count(&self) -> Result<u64, RequestError> {
        let all = base64(b"\0");
        let request = json!({ "key": all, "range_end": all, "count_only": true });
        Ok(number(&self.post("/v3/kv/range", &request)?["count"]))
    }

    /// Returns the member's status.
    ///
    /// # Errors
    /// [`RequestError`].
    pub fn status(&self) -> Result<MemberStatus, RequestError> {
        let status = self.post("/v3/maintenance/status", &json!({}))?;
        Ok(MemberStatus { raft_index: number(&status["raftIndex"]) })
    }

    fn post(&self, path: &str, body: &Value) -> Result<Value, RequestError> {
        let error = |reason: String| RequestError { path: path.to_owned(), reason };
        let url = format!("{}{path}", self.url);
        let mut response =
            self.http.post(&url).send_json(body).map_err(|e| error(e.to_string()))?;
        let status = response.status();
        let limit = response.body_mut().with_config().limit(256 << 20);
        let value: Value = limit.read_json().map_err(|e| error(e.to_string()))?;
        if status.is_success() { Ok(value) } else { Err(error(format!("{status} {value}"))) }
    }
}

fn number(value: &Value) -> u64 {
    value.as_str().and_then(|text| text.parse().ok()).unwrap_or_default()
}

fn base64(bytes: &[u8]) -> String {
    BASE64_STANDARD.encode(bytes)
}
