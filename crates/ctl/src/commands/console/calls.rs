//! Converts the console's JSON requests to gRPC calls. A member's own JSON API can be off, or reject certificates.

use super::changes::is_change;
use super::members::{Failure, Members};
use super::own_calls;
use crate::commands::any_member::responds;
use crate::{Call, Exit};
use api::quoratepb::FactsRequest;
use api::schema::{MESSAGES, METHODS, Method};
use bytes::Bytes;
use client::{Client, Code, Error, EtcdError};
use futures_util::{StreamExt as _, stream};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Response, StatusCode};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::time::timeout;

const REQUEST_BYTES_MAX: usize = 256 << 20;

/// The console's calls that have a stream of responses.
const STREAMS: [&str; 3] = ["/v3/watch", "/v3/maintenance/snapshot", "/v3/explore/search"];

/// An undo of many keys takes long, and is not atomic.
const CALL_WITHOUT_TIMEOUT: &str = "/v3/explore/undo";

/// The page repeats a change with this field after the operator has confirmed its URLs, which commas separate.
const CONFIRMED_URLS: &str = "x-quorate-confirmed";

/// The path of each gRPC method, by its name.
static PATHS: LazyLock<BTreeMap<&str, String>> = LazyLock::new(|| {
    METHODS.iter().map(|method| (method.name, format!("/{}", method.name))).collect()
});

pub(super) type Body = UnsyncBoxBody<Bytes, Infallible>;

pub(super) fn whole(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).boxed_unsync()
}

pub(super) fn response(
    status: StatusCode,
    content_type: &'static str,
    body: Body,
) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

pub(super) struct Calls {
    client: Client,
    config: client::Config,
    pub members: Members,
    time_limit: Duration,
    /// The name of the user, or empty.
    operator: String,
}

impl Calls {
    pub(super) async fn connect(call: &mut Call) -> Result<Self, Exit> {
        let config = call.prepare_config()?.allow_old();
        let time_limit = call.duration("command-timeout");
        let client = call.connect_with(config.clone().timeout(None).requires_leader(false)).await?;
        if !responds(&client, time_limit).await {
            return Err(Exit::bad_connection("no member responds: `quoratectl doctor` shows why"));
        }
        if let Ok(Err(error @ Error::Refused(EtcdError::UserEmpty))) =
            timeout(time_limit, client.get("\0").count_only()).await
        {
            return Err(Exit::from(error).map_text(|text| format!("{text}: specify --user")));
        }
        let operator = match call.text("user").split(':').next().unwrap_or_default() {
            "" => net::common_name(call.text("cert").as_ref()).unwrap_or_default(),
            name => name.to_owned(),
        };
        let status = timeout(time_limit, client.status())
            .await
            .unwrap_or(Err(Error::Interrupted(EtcdError::Timeout)))?;
        let members = Members::new(client.clone(), status.header.unwrap_or_default().cluster_id)?;
        members.follow().await;
        Ok(Self { client, config, members, time_limit, operator })
    }

    pub(super) async fn respond(&self, head: &Parts, body: Incoming) -> Response<Body> {
        let result = match head.uri.path() {
            "/v3/doctor/report" => self.report().await.map_err(Failure::Error),
            // The page then shows the user, and offers no login.
            "/v3/auth/status" => {
                let status = timeout(self.time_limit, self.client.auth_status()).await;
                let is_disabled = matches!(&status, Ok(Ok(status)) if !status.enabled);
                let operator = if is_disabled { "" } else { &self.operator };
                Ok(whole(json!({"enabled": !is_disabled, "operator": operator}).to_string()))
            }
            path if let Some(name) = path.strip_prefix(console::calls::PATH) => {
                own_calls::respond(&self.members, self.time_limit, name, body).await.map(whole)
            }
            CALL_WITHOUT_TIMEOUT => self.forward(head, body).await,
            _ => timeout(self.time_limit, self.forward(head, body))
                .await
                .unwrap_or(Err(Error::Interrupted(EtcdError::Timeout).into())),
        };
        let (status, body) = match result {
            Ok(body) => (StatusCode::OK, body),
            Err(Failure::Error(error)) => {
                (StatusCode::BAD_GATEWAY, whole(error_json(&error).to_string()))
            }
            Err(Failure::Unconfirmed(urls)) => {
                let message = format!(
                    "Nothing was changed. The endpoints of `quoratectl console` cannot serve this change, and {} may belong to another store.",
                    urls.join(", ")
                );
                let error = json!({"code": Code::FailedPrecondition as i32, "message": message, "urls": urls});
                (StatusCode::PRECONDITION_REQUIRED, whole(error.to_string()))
            }
        };
        response(status, "application/json", body)
    }

    async fn report(&self) -> client::Result<Body> {
        let access = doctor::Access::new(self.config.clone().only(&self.members.urls().join(",")))?;
        let cluster = doctor::examine(&access, FactsRequest::default()).await?;
        let mut report = cluster.report(&doctor::Thresholds::default()).to_json("quoratectl");
        report["members"] = cluster.members_json();
        Ok(whole(report.to_string()))
    }

    async fn forward(&self, head: &Parts, body: Incoming) -> Result<Body, Failure> {
        let method = transcode::routes::find(head.uri.path()).ok_or_else(|| Error::Other {
            code: Code::Unimplemented,
            message: "Not Found".to_owned(),
        })?;
        let body =
            Limited::new(body, REQUEST_BYTES_MAX).collect().await.map_err(invalid)?.to_bytes();
        let (request, _) =
            transcode::from_json(&MESSAGES[method.request], &body).map_err(invalid)?;
        let field =
            |name| head.headers.get(name).map(HeaderValue::to_str).transpose().map_err(invalid);
        for url in field(CONFIRMED_URLS)?.unwrap_or_default().split(',') {
            self.members.confirm(url);
        }
        let member = field("x-quorate-member")?.map(str::parse).transpose().map_err(invalid)?;
        let return_to_given = self.members.return_to_given();
        let client = self.members.client(member, is_change(head.uri.path(), &request)).await?;
        let path = &PATHS[method.name];
        if !STREAMS.contains(&head.uri.path()) {
            return Ok(whole(to_json(method, &client.call_encoded(path, &request).await?)?));
        }
        // A watch reports an expired token in a response, so another call must renew it.
        drop(client.member_list(false).await);
        let lines = stream::unfold(
            Some(client.download_encoded(path, &request).await?),
            move |responses| async move {
                let mut responses = responses?;
                let (line, rest) = match responses
                    .next()
                    .await
                    .transpose()?
                    .and_then(|message| to_json(method, &message))
                {
                    Ok(result) => {
                        ([b"{\"result\":", &result[..], b"}\n"].concat(), Some(responses))
                    }
                    Err(error) => {
                        (format!("{}\n", json!({"error": error_json(&error)})).into(), None)
                    }
                };
                Some((Ok(Frame::data(line.into())), rest))
            },
        );
        if head.uri.path() == "/v3/watch" {
            // The page then starts the watch again, at the given endpoints.
            return Ok(StreamBody::new(lines.take_until(return_to_given)).boxed_unsync());
        }
        Ok(StreamBody::new(lines).boxed_unsync())
    }
}

fn invalid(error: impl std::fmt::Display) -> Error {
    Error::Invalid(error.to_string())
}

fn to_json(method: &Method, response: &[u8]) -> client::Result<Vec<u8>> {
    let mut json = Vec::new();
    transcode::to_json(&MESSAGES[method.response], response, &mut json).map_err(invalid)?;
    Ok(json)
}

fn error_json(error: &Error) -> Value {
    json!({"code": error.code() as i32, "message": error.to_string()})
}
