//! A client for the JSON gateway of an etcd member, with the calls that these tests need.
//!
//! It does not retry, and has one endpoint. The gateway writes 64-bit numbers as strings, and omits zeros.

use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// The JSON gateway of a member.
#[derive(Clone, Debug)]
pub struct Gateway {
    url: String,
    http: ureq::Agent,
}

/// Keys with their values.
pub type Pairs = BTreeMap<Vec<u8>, Vec<u8>>;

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
    /// The member's id.
    pub id: u64,
    /// The leader's id, or 0.
    pub leader: u64,
    /// The index of the last committed entry.
    pub raft_index: u64,
    /// The index of the last applied entry.
    pub applied: u64,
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

    /// Returns the value of a key (linearizable).
    ///
    /// # Errors
    /// [`RequestError`].
    pub fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RequestError> {
        let response = self.post("/v3/kv/range", &json!({ "key": base64(key) }))?;
        Ok(response["kvs"][0]["value"].as_str().map(from_base64))
    }

    /// Returns the keys from `from` to `to` (exclusive) with their values, as the contacted member has them
    /// (serializable).
    ///
    /// # Errors
    /// [`RequestError`].
    pub fn range(&self, from: &[u8], to: &[u8]) -> Result<Pairs, RequestError> {
        let request = json!({
            "key": base64(from), "range_end": base64(to), "serializable": true
        });
        let response = self.post("/v3/kv/range", &request)?;
        let bytes = |json: &Value| from_base64(json.as_str().unwrap_or_default());
        let kvs = response["kvs"].as_array().map(Vec::as_slice).unwrap_or_default();
        Ok(kvs.iter().map(|kv| (bytes(&kv["key"]), bytes(&kv["value"]))).collect())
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
        Ok(MemberStatus {
            id: number(&status["header"]["member_id"]),
            leader: number(&status["leader"]),
            raft_index: number(&status["raftIndex"]),
            applied: number(&status["raftAppliedIndex"]),
        })
    }

    /// Adds a learner with this peer URL, and returns its id.
    ///
    /// # Errors
    /// [`RequestError`].
    pub fn add_learner(&self, peer_url: &str) -> Result<u64, RequestError> {
        let request = json!({ "peerURLs": [peer_url], "isLearner": true });
        Ok(number(&self.post("/v3/cluster/member/add", &request)?["member"]["ID"]))
    }

    /// Promotes a learner to a voter.
    ///
    /// # Errors
    /// [`RequestError`], also if the learner lags too far behind the leader.
    pub fn promote(&self, id: u64) -> Result<(), RequestError> {
        self.post("/v3/cluster/member/promote", &json!({ "ID": id.to_string() })).map(drop)
    }

    /// Removes a member.
    ///
    /// # Errors
    /// [`RequestError`].
    pub fn remove(&self, id: u64) -> Result<(), RequestError> {
        self.post("/v3/cluster/member/remove", &json!({ "ID": id.to_string() })).map(drop)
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

const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/// Encodes bytes as standard base64.
fn base64(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len().div_ceil(3) * 4);
    for group in bytes.chunks(3) {
        let mut word = [0; 3];
        word[..group.len()].copy_from_slice(group);
        let word = usize::from(word[0]) << 16 | usize::from(word[1]) << 8 | usize::from(word[2]);
        for index in 0..4 {
            let digit = char::from(DIGITS[word >> (18 - 6 * index) & 63]);
            text.push(if index > group.len() { '=' } else { digit });
        }
    }
    text
}

/// Decodes standard base64, up to the first other character.
fn from_base64(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len() / 4 * 3);
    let (mut word, mut bits) = (0_u32, 0);
    for digit in text.bytes().map_while(|c| (0_u8..).zip(DIGITS).find(|(_, digit)| **digit == c)) {
        word = word << 6 | u32::from(digit.0);
        bits += 6;
        if bits >= 8 {
            bits -= 8;
            bytes.push((word >> bits).to_be_bytes()[3]);
            word &= (1 << bits) - 1;
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base64_is_encoded_and_decoded() {
        let cases =
            [("", ""), ("f", "Zg=="), ("fo", "Zm8="), ("foo", "Zm9v"), ("foob", "Zm9vYg==")];
        for (bytes, text) in cases {
            assert_eq!(base64(bytes.as_bytes()), text);
            assert_eq!(from_base64(text), bytes.as_bytes());
        }
        let all: Vec<u8> = (0..=255).collect();
        assert_eq!(from_base64(&base64(&all)), all);
    }
}
