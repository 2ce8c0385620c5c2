//! Sends requests to the members: chooses a connection, adds the headers, and decides whether to repeat a failed call.
//! All requests of a [`Client`](crate::Client) use [`Caller::unary`] or one of the functions for streams.
//!
//! Repeatable calls (reads, and changes whose second execution does no harm) are repeated after any error with the code
//! `Unavailable`. Other changes are repeated only if they certainly had no effect, because applying them twice is worse
//! than an error (etcd `client/v3/retry_interceptor.go`). A change had no effect if no member has processed it, if its
//! authentication was out of date, or if a learner has rejected it.

use crate::login::{Login, SentToken};
use crate::method::Method;
use crate::transport::{Call, Connection, Failure, Pool, decode, encode};
use crate::{Config, Error, Result};
use api::{Code, version::API_VERSION};
use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderName, TE, USER_AGENT};
use http::{HeaderMap, HeaderValue};
use net::{Address, Boxed, Dialer, boxed};
use prost::Message;
use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

limits::limit! {
    /// Pause before a call is repeated. A unary call is repeated without a pause until its failed attempts exceed half
    /// the number of endpoints. Without the pause, a client would send thousands of requests while the members elect a
    /// leader.
    const CALL_RETRY_DELAY: Duration = Duration::from_millis(25), random_min Duration::from_millis(1);

    /// Maximum number of attempts of a unary call, as in etcd's clients. The limit also applies to calls without a
    /// timeout. With a lower limit, reads would fail during an election. Attempts at a member that is cut off do not
    /// count.
    const CALL_ATTEMPTS_MAX: usize = 100, random_min 100;

    /// Maximum random deviation of a pause, in percent. Without it, clients that lose the same member would all retry
    /// at the same time.
    pub(crate) const RETRY_JITTER_PERCENT: u64 = 10, random_min 0;
}

/// The part of a client that sends its requests. Clones share the connections and the login.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    pool: Pool,
    login: Arc<Login>,
    /// The headers of every request.
    headers: Arc<HeaderMap>,
    /// The time limit of a call, including its retries; `None` for no limit.
    timeout: Option<Duration>,
    /// Whether a member must end the streams of [`Caller::stream`] when it has no leader.
    requires_leader: bool,
    /// Maximum size in bytes of the request of a unary call.
    request_max: usize,
    /// Maximum size in bytes of the response of a unary call.
    response_max: usize,
}

impl Caller {
    pub(crate) fn new(config: &Config) -> Result<Caller> {
        let addresses = config.addresses()?;
        // The dialer needs TLS even if no present endpoint does, because the endpoints can change.
        let dialer = match &config.dialer {
            Some(dialer) => Ok(dialer.clone()),
            None => Dialer::for_http2(&config.tls.clone().unwrap_or_default().0),
        };
        let dialer = dialer
            .map_err(|error| Error::Invalid(error.to_string()))?
            .with_proxy(config.proxy.clone());
        let mut headers = HeaderMap::with_capacity(8);
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers.insert(TE, HeaderValue::from_static("trailers"));
        headers.insert(
            USER_AGENT,
            HeaderValue::from_str(&format!(
                "quorate-client/{} {}",
                api::version::QUORATE_VERSION,
                api::REPEATS_CALLS
            ))
            .expect("it is ASCII"),
        );
        let version = HeaderName::from_static("client-api-version");
        headers.insert(version, HeaderValue::from_static(API_VERSION));
        Ok(Caller {
            pool: Pool::new(
                addresses,
                dialer,
                config.connect_timeout,
                config.pings,
                config.allows_old,
            ),
            login: Arc::new(Login::new(config)?),
            headers: Arc::new(headers),
            timeout: config.timeout,
            requires_leader: config.requires_leader,
            request_max: config.request_max,
            response_max: config.response_max,
        })
    }

    pub(crate) fn with_endpoints(&self, addresses: Vec<Address>) -> Caller {
        Caller { pool: self.pool.with_endpoints(addresses), ..self.clone() }
    }

    pub(crate) fn with_login(&self, config: &Config) -> Result<Caller> {
        Ok(Caller { login: Arc::new(Login::new(config)?), ..self.clone() })
    }

    pub(crate) fn pool(&self) -> &Pool {
        &self.pool
    }

    /// Sends a request, and returns the response.
    pub(crate) async fn unary<Q: Message, A: Message + Default>(
        &self,
        method: Method,
        request: &Q,
    ) -> Result<A> {
        decode(self.send(method, encode(request)?).await?)
    }

    /// The part of [`unary`](Caller::unary) that is compiled only once, because it does not depend on the message
    /// types. `frame` is the encoded request with its gRPC prefix. The returned response has no prefix.
    pub(crate) fn send(&self, method: Method, frame: Bytes) -> Boxed<'_, Result<Bytes>> {
        boxed(async move {
            let code = Code::ResourceExhausted;
            let length = frame.len() - grpc::PREFIX_LEN;
            if let Some(message) = too_large("trying to send message", length, self.request_max) {
                return Err(Error::Other { code, message });
            }
            let mut last_error = None;
            match self.with_timeout(self.send_with_retries(method, frame, &mut last_error)).await {
                Ok(response) => {
                    let length = response.len();
                    match too_large("grpc: received message", length, self.response_max) {
                        Some(message) => Err(Error::InvalidResponse { code, message }),
                        None => Ok(response),
                    }
                }
                Err(Error::TimedOut { timeout: limit, cause }) => {
                    Err(Error::TimedOut { timeout: limit, cause: last_error.or(cause) })
                }
                Err(error) => Err(error),
            }
        })
    }

    /// Runs `work` within the time limit of a call. After a timeout, the error's `cause` lists the endpoints to which
    /// the client cannot connect.
    pub(crate) async fn with_timeout<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let Some(limit) = self.timeout else { return work.await };
        if limit.is_zero() {
            // A timer with zero duration would first poll `work`, which could send the request.
            return Err(Error::TimedOut { timeout: limit, cause: None });
        }
        match timeout(limit, work).await {
            Ok(result) => result,
            Err(_) => Err(Error::TimedOut { timeout: limit, cause: self.pool.last_errors() }),
        }
    }

    /// Sends a request until it succeeds or must not be repeated. `last_error` receives the error of each failed
    /// attempt, so that `send` can report the latest one after a timeout.
    async fn send_with_retries(
        &self,
        method: Method,
        frame: Bytes,
        last_error: &mut Option<Arc<str>>,
    ) -> Result<Bytes> {
        let mut attempts = 0;
        let started = method.sends_timeout.then(Instant::now);
        loop {
            let connection = self.pool.connection().await;
            let (failure, sent_token) = match self.headers_with_token(&connection).await {
                Ok((mut headers, sent_token)) => {
                    if let Some(started) = started {
                        let limit = self.timeout.unwrap_or(Duration::MAX);
                        headers.insert(
                            "grpc-timeout",
                            timeout_header(limit.saturating_sub(started.elapsed())),
                        );
                    }
                    match connection.unary(method.path, headers, frame.clone()).await {
                        Ok(response) => return Ok(response),
                        Err(failure) => (failure, sent_token),
                    }
                }
                // The login failed, so the request itself was not sent.
                Err(error) if self.is_retryable(&error) => {
                    (Failure { error, unprocessed: true }, None)
                }
                Err(error) => return Err(error),
            };
            let Failure { error, unprocessed } = failure;
            attempts += 1;
            if matches!(error, Error::Lost { .. }) {
                self.pool.discard(&connection);
            }
            let should_retry = match &error {
                // The token is invalid, missing, or older than a change of the permissions. The retry logs in again.
                error if error.is_invalid_token() && self.login.can_renew() => {
                    self.login.discard(&sent_token);
                    true
                }
                // A change of the permissions invalidated the request's auth revision. An anonymous client has neither
                // a user nor a token, but can have a client certificate. It has nothing to renew, and repeats the call.
                Error::Refused(api::Error::AuthOldRevision) if self.login.is_anonymous() => true,
                // Another endpoint may be a voter.
                Error::Refused(api::Error::NotSupportedForLearner) => self.pool.urls().len() > 1,
                Error::Other { code: Code::DeadlineExceeded, message }
                    if message == api::NOT_EXECUTED =>
                {
                    // The member has let the call wait, so only the time limit ends it.
                    attempts -= 1;
                    self.pool.avoid(&connection);
                    true
                }
                error => unprocessed || (method.repeatable && error.code() == Code::Unavailable),
            };
            if !should_retry || attempts >= CALL_ATTEMPTS_MAX.get() {
                return Err(error);
            }
            tracing::debug!(
                method = method.path, endpoint = %connection.endpoint(), error = go::error_text(&error),
                "retrying a call"
            );
            *last_error = Some(error.to_string().into());
            // Try the next endpoint at once until more than half of the endpoints have failed. After that, pause,
            // because the members may have to elect a leader first.
            if attempts > self.pool.urls().len() / 2 {
                sleep(jittered(CALL_RETRY_DELAY.get())).await;
            }
        }
    }

    /// Logs in if the client is configured with a user and has no token yet. Retries until the time limit of a call.
    pub(crate) async fn log_in(&self) -> Result<()> {
        if !self.login.can_renew() {
            return Ok(());
        }
        let mut last_error = None;
        let result = self.with_timeout(async {
            loop {
                let connection = self.pool.connection().await;
                // Only the login in `headers_with_token` is needed, not the headers.
                let Err(error) = self.headers_with_token(&connection).await else {
                    // This member works and has the token. One that was just cut off would wait for the login until the timeout.
                    self.pool.repeat_turn(&connection);
                    return Ok(());
                };
                if matches!(error, Error::Lost { .. }) {
                    self.pool.discard(&connection);
                }
                if !self.is_retryable(&error) {
                    return Err(error);
                }
                last_error = Some(error.to_string().into());
                sleep(jittered(CALL_RETRY_DELAY.get())).await;
            }
        });
        match result.await {
            Err(Error::TimedOut { timeout: limit, cause }) => {
                Err(Error::TimedOut { timeout: limit, cause: last_error.or(cause) })
            }
            result => result,
        }
    }

    /// Like [`Caller::log_in`], but waits at most for `limit`.
    pub(crate) async fn log_in_within(&self, limit: Duration) -> Result<()> {
        let timeout = Some(self.timeout.map_or(limit, |timeout| timeout.min(limit)));
        Caller { timeout, ..self.clone() }.log_in().await
    }

    /// Returns true if a request that no member has processed may succeed at another member, or later.
    pub(crate) fn is_retryable(&self, error: &Error) -> bool {
        match error {
            Error::Refused(api::Error::NotSupportedForLearner) => self.pool.urls().len() > 1,
            Error::Other { code: Code::DeadlineExceeded, message } => message == api::NOT_EXECUTED,
            error => error.code() == Code::Unavailable,
        }
    }

    /// Returns true if a stream that failed with this error may succeed at another member, or later.
    pub(crate) fn is_stream_retryable(&self, error: &Error) -> bool {
        matches!(error.code(), Code::Internal | Code::Unknown) || self.is_retryable(error)
    }

    /// Opens a stream at the next connected endpoint. With `Config::requires_leader`, the member ends the stream when
    /// it has no leader. Also returns the stream's connection.
    pub(crate) async fn stream(&self, path: &'static str) -> Result<(Call, Connection), Failure> {
        self.open_stream(path, self.requires_leader).await
    }

    async fn open_stream(
        &self,
        path: &'static str,
        requires_leader: bool,
    ) -> Result<(Call, Connection), Failure> {
        let connection = self.pool.connection().await;
        let headers = self.headers_with_token(&connection).await;
        let (mut headers, _) = headers.map_err(|error| Failure { error, unprocessed: true })?;
        if requires_leader {
            headers.insert(HeaderName::from_static("hasleader"), HeaderValue::from_static("true"));
        }
        let call = connection.stream(path, headers).await;
        if call.is_err() {
            self.pool.discard(&connection);
        }
        Ok((call?, connection))
    }

    /// Starts a server-streaming call, such as the download of a snapshot, and sends `frame` as its only request.
    /// Compat: as in etcd's client, this needs no leader, so that a member that has lost its quorum can still be backed
    /// up.
    pub(crate) async fn send_download(&self, path: &'static str, frame: Bytes) -> Result<Call> {
        let opening = async {
            loop {
                match self.open_stream(path, false).await.map_err(|failure| failure.error) {
                    Err(error) if self.is_retryable(&error) => {
                        sleep(jittered(CALL_RETRY_DELAY.get())).await;
                    }
                    result => return result,
                }
            }
        };
        let (mut call, _) = self.with_timeout(opening).await?;
        call.send_last(frame).map_err(|failure| failure.error)?;
        Ok(call)
    }

    /// Sends a request once, to the member at the other end of a connection.
    pub(crate) async fn unary_at<A: Message + Default>(
        &self,
        connection: &Connection,
        method: Method,
        request: &impl Message,
    ) -> Result<A> {
        let (headers, _) = self.headers_with_token(connection).await?;
        let response = connection.unary(method.path, headers, encode(request)?).await;
        decode(response.map_err(|failure| failure.error)?)
    }

    /// Returns true if the client can replace an expired token.
    pub(crate) fn can_renew_token(&self) -> bool {
        self.login.can_renew()
    }

    /// Handles the error of a failed stream: discards an invalid token, so that the next stream logs in again. Returns
    /// true if the error concerns the authentication and the next stream can succeed.
    pub(crate) fn prepare_auth_retry(&self, error: &Error) -> bool {
        let needs_new_token = error.is_invalid_token() && self.login.can_renew();
        if needs_new_token {
            self.login.discard_current();
        }
        let is_old_auth_revision = matches!(error, Error::Refused(api::Error::AuthOldRevision));
        needs_new_token || (is_old_auth_revision && self.login.is_anonymous())
    }

    /// Returns the headers of a request, and the token in them. Logs in on `connection` first if a token is needed.
    async fn headers_with_token(&self, connection: &Connection) -> Result<(HeaderMap, SentToken)> {
        let mut headers = HeaderMap::clone(&self.headers);
        let sent_token = self.login.token(connection, &self.headers).await?;
        if let Some(token) = &sent_token {
            headers.insert(HeaderName::from_static("token"), HeaderValue::clone(token));
        }
        Ok((headers, sent_token))
    }
}

/// Returns the value of `grpc-timeout`, which has at most eight digits. It has a margin, so that the client's own timer
/// ends the call, and not a reset of the stream, which looks like a lost connection.
fn timeout_header(remaining: Duration) -> HeaderValue {
    const NUMBER_MAX: u32 = 99_999_999;
    let remaining = remaining.saturating_add(Duration::from_millis(200));
    let text = if remaining.as_millis() < NUMBER_MAX.into() {
        format!("{}m", remaining.as_millis())
    } else {
        format!("{}S", remaining.as_secs().saturating_add(1).min(NUMBER_MAX.into()))
    };
    HeaderValue::try_from(text).expect("it is ASCII")
}

/// Returns the error text of Go's clients if a message is longer than the limit from the settings.
fn too_large(what: &str, bytes: usize, max: usize) -> Option<String> {
    (bytes > max).then(|| format!("{what} larger than max ({bytes} vs. {max})"))
}

/// Returns a pause with a random deviation, so that clients do not retry at the same time.
pub(crate) fn jittered(pause: Duration) -> Duration {
    // `jitter` is the maximum deviation in thousandths.
    let jitter = 10 * RETRY_JITTER_PERCENT.get();
    // Each `RandomState` has different keys, so its hash serves as a random number.
    let random = RandomState::new().build_hasher().finish() % (2 * jitter + 1);
    let thousandths = u32::try_from(1000 + random - jitter).unwrap_or(1000);
    pause * thousandths / 1000
}

#[cfg(test)]
mod tests;
