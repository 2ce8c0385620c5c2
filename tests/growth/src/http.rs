//! Rows over HTTP/1. The console's own port serves only browsers, so its calls go to the client port too.

use crate::lab::Lab;
use crate::row::Row;
use anyhow::Result;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;
use std::io::{copy, sink};

/// Returns bytes as the JSON API expects them.
pub fn base64(bytes: impl AsRef<[u8]>) -> String {
    BASE64_STANDARD.encode(bytes)
}

impl Row<'_> {
    /// Measures a call of the JSON API. The repetitions share a connection.
    pub async fn json(self, lab: &Lab, path: &str, request: Value) {
        let (agent, body) = (ureq::agent(), request.to_string());
        let url = format!("http://{}/v3/{path}", lab.address);
        self.run(async |_| discard(agent.post(&url).send(&body)?)).await;
    }

    pub async fn metrics(self, lab: &Lab) {
        let (agent, url) = (ureq::agent(), format!("http://{}/metrics", lab.address));
        self.run(async |_| discard(agent.get(&url).call()?)).await;
    }
}

fn discard(response: ureq::http::Response<ureq::Body>) -> Result<u64> {
    Ok(copy(&mut response.into_body().into_reader(), &mut sink())?)
}
