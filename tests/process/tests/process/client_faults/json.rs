//! The JSON gateway: split requests, interrupted responses and closed connections do not cause a change to be applied
//! twice.

use super::history::kv_of;
use super::{CALL_TIMEOUT, keys, run};
use api::schema::Message as Schema;
use bytes::Bytes;
use client::{Code, Error, Kv, Result, Watcher, pb};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{Request, Response, body::Incoming};
use hyper_util::rt::TokioIo;
use prost::Message;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use tokio::net::TcpStream;
use tokio::time::timeout;

#[test]
fn json_responses_agree_with_the_history() {
    run("json::json_responses", async |environment| {
        keys::check(environment, &Json::new(environment.endpoints().await)).await;
    });
}

/// A client of the JSON gateway. Clones share its connections.
#[derive(Clone)]
struct Json(Arc<Shared>);

struct Shared {
    endpoints: Vec<String>,
    next: AtomicUsize,
    idle: Mutex<Vec<SendRequest<Full<Bytes>>>>,
}

impl Json {
    fn new(endpoints: Vec<String>) -> Self {
        Self(Arc::new(Shared { endpoints, next: AtomicUsize::default(), idle: Mutex::default() }))
    }

    /// Sends a request on an idle connection, or on a new one to the next endpoint.
    async fn send(&self, path: &str, body: Vec<u8>) -> Result<Response<Incoming>> {
        let idle = self.0.idle.lock().expect("the lock is not poisoned").pop();
        let mut connection = match idle.filter(SendRequest::is_ready) {
            Some(connection) => connection,
            None => {
                let next = self.0.next.fetch_add(1, Ordering::Relaxed);
                let endpoint = &self.0.endpoints[next % self.0.endpoints.len()];
                let stream = TcpStream::connect(endpoint).await.map_err(connection_error)?;
                let (connection, work) =
                    handshake(TokioIo::new(stream)).await.map_err(connection_error)?;
                tokio::spawn(work);
                connection
            }
        };
        let request = Request::post(path).header("host", "localhost").body(Full::from(body));
        let response = connection.send_request(request.expect("the request is valid")).await;
        let response = response.map_err(connection_error)?;
        self.0.idle.lock().expect("the lock is not poisoned").push(connection);
        Ok(response)
    }

    async fn call<A: Message + Default>(
        &self,
        path: &str,
        [request, response]: [&str; 2],
        message: &impl Message,
    ) -> Result<A> {
        let body = to_json(request, message);
        let exchange = async {
            let http_response = self.send(path, body).await?;
            let status = http_response.status();
            let body =
                http_response.into_body().collect().await.map_err(connection_error)?.to_bytes();
            if !status.is_success() {
                let message = format!("{status}: {}", String::from_utf8_lossy(&body));
                // The tests tolerate uncertain errors, so this code must not be one of them.
                return Err(Error::Other { code: Code::FailedPrecondition, message });
            }
            Ok(from_json(response, &body))
        };
        let timed_out = Error::TimedOut { timeout: CALL_TIMEOUT, cause: None };
        timeout(CALL_TIMEOUT, exchange).await.unwrap_or(Err(timed_out))
    }
}

fn connection_error(error: impl std::fmt::Display) -> Error {
    Error::Lost { endpoint: "json".into(), cause: error.to_string().into() }
}

fn to_json(name: &str, message: &impl Message) -> Vec<u8> {
    let (schema, mut json) = (Schema::by_name(name).expect("the message type exists"), Vec::new());
    transcode::to_json(schema, &message.encode_to_vec(), &mut json).expect("the message is valid");
    json
}

fn from_json<A: Message + Default>(name: &str, json: &[u8]) -> A {
    let schema = Schema::by_name(name).expect("the message type exists");
    let (message, _) = transcode::from_json(schema, json).expect("complete responses are valid");
    A::decode(&*message).expect("the message is valid")
}

impl Kv for Json {
    async fn range(&self, request: pb::RangeRequest) -> Result<pb::RangeResponse> {
        let messages = ["etcdserverpb.RangeRequest", "etcdserverpb.RangeResponse"];
        self.call("/v3/kv/range", messages, &request).await
    }

    async fn put_request(&self, request: pb::PutRequest) -> Result<pb::PutResponse> {
        let messages = ["etcdserverpb.PutRequest", "etcdserverpb.PutResponse"];
        self.call("/v3/kv/put", messages, &request).await
    }

    async fn delete_range(
        &self,
        request: pb::DeleteRangeRequest,
    ) -> Result<pb::DeleteRangeResponse> {
        let messages = ["etcdserverpb.DeleteRangeRequest", "etcdserverpb.DeleteRangeResponse"];
        self.call("/v3/kv/deleterange", messages, &request).await
    }

    async fn txn_request(&self, request: pb::TxnRequest) -> Result<pb::TxnResponse> {
        let messages = ["etcdserverpb.TxnRequest", "etcdserverpb.TxnResponse"];
        self.call("/v3/kv/txn", messages, &request).await
    }

    async fn watch_request(&self, _: pb::WatchCreateRequest) -> Result<Watcher> {
        Err(Error::Invalid("this client has no watches".to_owned()))
    }
}

#[test]
fn each_line_of_a_watch_has_the_next_events() {
    run("json::each_line", async |environment| {
        let recorder = environment.record().await;
        let (client, direct) = (Json::new(environment.endpoints().await), environment.direct());
        let mut first = 0;
        for number in 0..80 {
            let key = format!("{}{}", environment.prefix, number % 3);
            let put = direct.put(key, format!("{number}{:1$}", "", number * 10)).await;
            let revision =
                put.expect("direct requests succeed").header.unwrap_or_default().revision;
            first = if first == 0 { revision } else { first };
        }
        let history = recorder.end().await;
        let mut events = history.events.iter();
        let mut next_revision = first;
        while events.len() > 0 {
            let create = pb::WatchCreateRequest {
                key: environment.prefix.clone().into(),
                range_end: client::prefix_end(environment.prefix.as_bytes()),
                start_revision: next_revision,
                prev_kv: true,
                ..pb::WatchCreateRequest::default()
            };
            let create = pb::watch_request::RequestUnion::CreateRequest(create);
            let request = to_json(
                "etcdserverpb.WatchRequest",
                &pb::WatchRequest { request_union: Some(create) },
            );
            let Ok(Ok(response)) = timeout(CALL_TIMEOUT, client.send("/v3/watch", request)).await
            else {
                continue;
            };
            let (mut body, mut text) = (response.into_body(), Vec::new());
            while events.len() > 0
                && let Ok(Some(Ok(frame))) = timeout(CALL_TIMEOUT, body.frame()).await
            {
                text.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
                while let Some(end) = text.iter().position(|byte| *byte == b'\n') {
                    let line: Vec<u8> = text.drain(..=end).collect();
                    // The history does not contain the last event, which the recorder has caused at its end.
                    for event in parse_line(&line).events.into_iter().take(events.len()) {
                        assert_eq!(Some(&event), events.next(), "at revision {next_revision}");
                        next_revision = kv_of(&event).mod_revision + 1;
                    }
                }
            }
        }
    });
}

/// Returns the message in a line of the form `{"result":...}`.
fn parse_line(line: &[u8]) -> pb::WatchResponse {
    let line =
        line.trim_ascii().strip_prefix(br#"{"result":"#).and_then(|it| it.strip_suffix(b"}"));
    from_json("etcdserverpb.WatchResponse", line.expect("the line has a result"))
}
