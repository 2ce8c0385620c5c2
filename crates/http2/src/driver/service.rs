//! Passes requests to the [`Service`]. These are all requests except for *fast calls*, which a [`Handler`] processes
//! inside the connection's task. The [`Driver`] converts the header fields to an `http::Request`, and starts a task
//! that sends the response.

use super::{Call, Driver};
use crate::body::{Body, BodyEnd, BodyQueue, Window};
use crate::error::Reason;
use crate::handler::Handler;
use crate::hpack::fields::Fields;
use crate::hpack::name::Name;
use crate::respond::respond;
use crate::responder::{CallState, Responder};
use crate::streams::Key;
use bytes::Bytes;
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, Uri, Version, header};
use std::error::Error;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

/// Handles all requests that are not fast calls. Any function from a request to a future response
/// is a service. The future runs in its own task, and is dropped when the client cancels the
/// request.
pub trait Service: Send + 'static {
    /// The body of a response.
    type Body: http_body::Body<Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static;
    /// The future response.
    type Future: Future<Output = Response<Self::Body>> + Send + 'static;

    /// Handles a request.
    fn call(&mut self, request: Request<Body>) -> Self::Future;
}

impl<F, R, B> Service for F
where
    F: FnMut(Request<Body>) -> R + Send + 'static,
    R: Future<Output = Response<B>> + Send + 'static,
    B: http_body::Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    type Body = B;
    type Future = R;

    fn call(&mut self, request: Request<Body>) -> R {
        self(request)
    }
}

/// The state of a request that the service handles.
pub(super) struct ServiceCall<M> {
    /// None if the request has no body.
    body_queue: Option<Arc<BodyQueue>>,
    pub(super) state: Arc<CallState<M>>,
    /// The request has a deadline in the driver's `deadlines` that has not expired yet.
    pub(super) has_deadline: bool,
    /// See [`Body::leave_connection_window`].
    pub(super) has_left_connection_window: bool,
}

impl<M> ServiceCall<M> {
    /// Adds a part of the request's body; `end` is true for the last part. Returns false if `data` was discarded
    /// because the service has dropped the body.
    pub(super) fn push(&self, data: &[u8], end: bool) -> bool {
        let body_queue = self.body_queue();
        // Copy the data, because the service can keep it for a long time: a lock request keeps the name of the lock
        // while it waits. A shared slice would keep the connection's whole read buffer in memory for that time.
        let is_accepted = data.is_empty() || body_queue.push(Bytes::copy_from_slice(data));
        if end {
            body_queue.end(BodyEnd::NoTrailers);
        }
        is_accepted
    }

    /// Ends the request's body. The connection has already rejected malformed trailers. If `headers` cannot convert
    /// them, for example because they have too many names, the body ends without trailers.
    pub(super) fn end_with_trailers(&self, trailers: &Fields) {
        self.body_queue().end(headers(trailers).map_or(BodyEnd::NoTrailers, BodyEnd::Trailers));
    }

    fn body_queue(&self) -> &BodyQueue {
        self.body_queue.as_ref().expect("a request without a body has no data and no trailers")
    }

    /// Notifies the service's task that the stream was closed. If the request was incomplete, its
    /// body ends with an error.
    pub(super) fn close(&self, reason: Reason) {
        self.state.close();
        if let Some(body_queue) = &self.body_queue {
            body_queue.end(BodyEnd::Aborted(reason));
        }
    }
}

impl<S, H, F> Driver<S, H, F>
where
    S: AsyncRead + AsyncWrite + Unpin,
    H: Handler,
    F: Service,
{
    /// Passes the request whose header fields were just decoded to the service. `key` identifies its stream. `end` is
    /// true if the request has no body. `timeout` is the value of `grpc-timeout`.
    pub(super) fn call_service(&mut self, key: Key, end: bool, timeout: Option<Duration>) {
        let Some(request) = request(&self.connection.fields) else {
            self.connection.reset(key, Reason::PROTOCOL_ERROR);
            return self.remove_closed();
        };
        let expectation = request.headers().get(header::EXPECT).map(HeaderValue::as_bytes);
        if !end && expectation.is_some_and(|value| value.eq_ignore_ascii_case(b"100-continue")) {
            self.connection.send_continue(key);
        }
        // Take the state of a finished call from the pool to save an allocation, or else create one. `outbox` is the
        // queue through which the call sends its response to the connection's task.
        let state = self.idle_states.state_for(key, &self.outbox);
        let content_length = self.connection.stream(key).and_then(|stream| stream.remaining_body);
        let (body_queue, body) = if end {
            (None, Body::empty())
        } else {
            // When the service reads the body, the call's state reopens the receive window of the stream.
            let window = Arc::clone(&state) as Arc<dyn Window>;
            let body_queue = Arc::new(BodyQueue::new(window));
            (Some(Arc::clone(&body_queue)), Body::new(body_queue, content_length))
        };
        let responder = Responder::new(Arc::clone(&state));
        let has_deadline = self.set_deadline(key, timeout).is_some();
        let stream_data = self.connection.stream_data(key).expect("the stream was just opened");
        *stream_data = Call::Service(ServiceCall {
            body_queue,
            state,
            has_deadline,
            has_left_connection_window: false,
        });
        let omit_body = request.method() == Method::HEAD;
        let response = self.service.call(request.map(|()| body));
        self.tasks.spawn(respond(response, responder, omit_body));
    }

    /// Reopens the windows for `len` bytes of a body that were read or dropped.
    pub(super) fn consume(&mut self, key: Key, len: usize) {
        let call = self.connection.stream(key).map(|stream| &stream.driver_state);
        if matches!(call, Some(Call::Service(call)) if call.has_left_connection_window) {
            self.connection.reopen_stream_window(key, len);
        } else {
            self.connection.consume(key, len);
        }
    }

    /// See [`Body::leave_connection_window`].
    pub(super) fn leave_connection_window(&mut self, key: Key) {
        let Some(Call::Service(call)) = self.connection.stream_data(key) else { return };
        call.has_left_connection_window = true;

        // The service has memory only for a window of the usual size.
        self.connection.narrow_windows();
        let unconsumed = self.connection.stream(key).map_or(0, |stream| stream.unconsumed);
        self.connection.consume_connection_window(key, unconsumed);
    }
}

/// Returns the request without its body, or `None` if a field is invalid, or if there are too many field names.
fn request(fields: &Fields) -> Option<Request<()>> {
    let value = |name| fields.value(name).unwrap_or_default();
    let method = Method::from_bytes(value(Name::METHOD)).ok()?;
    let path = PathAndQuery::try_from(value(Name::PATH)).ok()?;
    let mut uri = Uri::builder().path_and_query(path);
    let mut headers = headers(fields)?;
    let authority = value(Name::AUTHORITY);
    match Authority::try_from(authority) {
        Ok(authority) => {
            uri = uri.scheme(Scheme::try_from(value(Name::SCHEME)).ok()?).authority(authority);
        }
        // Compat: clients of etcd 3.4 send a whole URL, such as `http://127.0.0.1:2379`, as the authority when they
        // call a specific endpoint. Go accepts any text there. A `Uri` does not, so the text becomes the field `host`.
        Err(_) if !authority.is_empty() && !headers.contains_key(header::HOST) => {
            headers.insert(header::HOST, HeaderValue::from_bytes(authority).ok()?);
        }
        Err(_) => {}
    }
    let mut request = Request::new(());
    *request.method_mut() = method;
    *request.uri_mut() = uri.build().ok()?;
    *request.version_mut() = Version::HTTP_2;
    *request.headers_mut() = headers;
    Some(request)
}

/// Returns all fields except for the pseudo-header fields, or `None` if one is invalid or there are too many names.
fn headers(fields: &Fields) -> Option<HeaderMap> {
    let mut headers = HeaderMap::new();
    for (name, name_bytes, value) in fields.iter() {
        if !name.is_pseudo() {
            let header_name = HeaderName::from_bytes(name_bytes).ok()?;
            headers.append(header_name, HeaderValue::from_bytes(value).ok()?);
            if headers.keys_len() > FIELD_NAMES_MAX {
                return None;
            }
        }
    }
    Some(headers)
}

/// Maximum number of different field names in a header block for the service. A `HeaderMap` panics if it cannot grow
/// further: at 24,576 names, or from 6,554 names on if their hashes collide. The limit leaves a margin for names that
/// the service adds.
const FIELD_NAMES_MAX: usize = 4096;

#[cfg(test)]
mod tests {
    use super::{FIELD_NAMES_MAX, Fields, headers};
    use crate::hpack::decode::Decoder;
    use crate::options::Options;
    use crate::support::block;

    #[test]
    fn too_many_field_names_are_rejected() {
        let max = FIELD_NAMES_MAX;
        for (count, is_accepted) in [(max, true), (max + 1, false), (25_000, false)] {
            let names: Vec<String> = (0..count).map(|number| format!("{number:x}")).collect();
            let list: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), "")).collect();
            let mut fields = Fields::new(Options::default().header_list_bytes_max);
            Decoder::new(&[]).decode(&block(&list), &mut fields).expect("the block is valid");
            assert!(!fields.is_too_large());
            assert_eq!(headers(&fields).is_some(), is_accepted, "{count} names");
        }
    }
}
