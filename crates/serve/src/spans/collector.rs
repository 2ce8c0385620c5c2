//! The connection to the collector, with the retries that OTLP specifies.
//!
//! etcd's client is not used, because a collector needs other headers, compression, and other rules for retries.
//!
//! Source: OpenTelemetry's specification of OTLP, "Failures" and "OTLP/gRPC Throttling".

use super::messages::{EXPORT, ExportRequest, ExportResponse, retry_delay};
use super::variables::Variables;
use bytes::Bytes;
use grpc::{Code, MessageReader, Status};
use h2::client::SendRequest;
use http::header::{CONTENT_TYPE, TE};
use http::{HeaderMap, HeaderValue, Request, Uri};
use net::{Address, Dialer};
use prost::Message as _;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The pause after the first failure. It doubles with each further one, up to [`PAUSE_MAX`].
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);

/// Maximum size of a response, in bytes, as in gRPC's libraries.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// A collector of spans.
pub(super) struct Collector {
    dialer: Dialer,
    address: Address,
    uri: Uri,
    headers: HeaderMap,
    uses_gzip: bool,
    /// The connection of the last request that has received a status.
    connection: Option<Connection>,
}

struct Connection {
    sender: SendRequest<Bytes>,
    /// Runs the connection until it is dropped.
    _task: JoinSet<Result<(), h2::Error>>,
}

impl Collector {
    /// Creates a collector, which connects with its first request.
    ///
    /// # Errors
    /// The address is invalid.
    pub(super) fn new(
        dialer: Dialer,
        address: &str,
        variables: &Variables,
    ) -> Result<Self, String> {
        let invalid = |error: &dyn std::error::Error| {
            format!("--distributed-tracing-address: endpoint {error}")
        };
        let mut address =
            Address::parse_endpoint(address, false).map_err(|error| invalid(&error))?;
        address.secure |= variables.tls.is_some();
        let scheme = if address.secure { "https" } else { "http" };
        let uri = format!("{scheme}://{}{EXPORT}", address.host_header()).parse::<Uri>();
        let uri = uri.map_err(|error| invalid(&error))?;
        let mut headers = variables.headers.clone();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers.insert(TE, HeaderValue::from_static("trailers"));
        if variables.uses_gzip {
            headers.insert("grpc-encoding", HeaderValue::from_static("gzip"));
        }
        Ok(Self { dialer, address, uri, headers, uses_gzip: variables.uses_gzip, connection: None })
    }

    /// Sends a request, and repeats it after temporary failures, for at most `time_limit` in total.
    ///
    /// # Errors
    /// The status of the last attempt.
    pub(super) async fn export(
        &mut self,
        request: &ExportRequest,
        time_limit: Duration,
    ) -> Result<ExportResponse, Status> {
        let frame = self.frame(&request.encode_to_vec())?;
        let mut last_failure = Status::deadline_exceeded();
        let attempts = async {
            let mut pause = FIRST_PAUSE;
            loop {
                let status = match self.attempt(frame.clone()).await {
                    Ok(response) => return Ok(response),
                    Err(status) => status,
                };
                let requested = retry_delay(&status.details);
                if !is_retryable(status.code, requested.is_some()) {
                    return Err(status);
                }
                last_failure = status;
                sleep(jittered(pause).max(requested.unwrap_or_default())).await;
                pause = PAUSE_MAX.min(pause * 2);
            }
        };
        let result = timeout(time_limit, attempts).await;
        result.unwrap_or(Err(last_failure))
    }

    /// Returns a message with gRPC's prefix.
    fn frame(&self, message: &[u8]) -> Result<Bytes, Status> {
        if !self.uses_gzip {
            return Ok(grpc::frame(&[message]));
        }
        let compressed = grpc::gzip::compress(std::iter::once(message));
        let compressed =
            compressed.map_err(|error| Status::new(Code::Internal, go::error_text(&error)))?;
        let mut frame = Vec::from(grpc::frame(&[&compressed]));
        // The first byte of the prefix is the flag for compression.
        frame[0] = 1;
        Ok(frame.into())
    }

    /// Sends a request once. The connection is closed if it fails, or if the future is dropped after a timeout.
    async fn attempt(&mut self, frame: Bytes) -> Result<ExportResponse, Status> {
        let connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let mut request = Request::post(&self.uri).body(()).map_err(unavailable)?;
        request.headers_mut().clone_from(&self.headers);
        let mut sender = connection.sender.clone().ready().await.map_err(unavailable)?;
        let (response, mut stream) = sender.send_request(request, false).map_err(unavailable)?;
        // If the collector has already rejected the request, its response has the reason.
        let _ = stream.send_data(frame, true);
        let (head, mut body) = response.await.map_err(unavailable)?.into_parts();
        let is_gzip = head.headers.get("grpc-encoding").is_some_and(|name| name == "gzip");
        let (mut reader, mut message) = (MessageReader::default(), None);
        let mut status = Status::read(&head.headers);
        if status.is_none() && head.status.is_success() {
            while let Some(data) = body.data().await {
                let mut data = data.map_err(unavailable)?;
                body.flow_control().release_capacity(data.len()).map_err(unavailable)?;
                if message.is_none() {
                    message = reader.next_message(&mut data, is_gzip, RESPONSE_BYTES_MAX)?;
                }
            }
            status = body.trailers().await.map_err(unavailable)?.as_ref().and_then(Status::read);
        }
        self.connection = Some(connection);
        let status = status.unwrap_or_else(|| {
            // gRPC maps these responses of proxies to `Unavailable`.
            let code = if matches!(head.status.as_u16(), 429 | 502..=504) {
                Code::Unavailable
            } else {
                Code::Unknown
            };
            Status::new(code, format!("HTTP status {} without a status of gRPC", head.status))
        });
        if status.code != Code::Ok {
            return Err(status);
        }
        ExportResponse::decode(message.unwrap_or_default())
            .map_err(|error| Status::new(Code::Internal, go::error_text(&error)))
    }

    async fn connect(&self) -> Result<Connection, Status> {
        let stream =
            self.dialer.connect(&self.address, CONNECT_TIMEOUT).await.map_err(unavailable)?;
        let (sender, connection) = h2::client::handshake(stream).await.map_err(unavailable)?;
        let mut task = JoinSet::new();
        task.spawn(connection);
        Ok(Connection { sender, _task: task })
    }
}

/// Returns the status for an error of the connection.
fn unavailable(error: impl std::error::Error) -> Status {
    Status::new(Code::Unavailable, go::error_text(&error))
}

/// Returns true if OTLP permits a retry. `has_delay` is true if the collector has named a time for it.
fn is_retryable(code: Code, has_delay: bool) -> bool {
    use Code::{Aborted, Cancelled, DataLoss, DeadlineExceeded, OutOfRange, Unavailable};
    matches!(code, Cancelled | DeadlineExceeded | Aborted | OutOfRange | Unavailable | DataLoss)
        || (code == Code::ResourceExhausted && has_delay)
}

/// Returns 80 to 120 % of `pause`, so that the members do not retry at the same time.
fn jittered(pause: Duration) -> Duration {
    let percent = 80 + (RandomState::new().hash_one(()) % 41) as u32;
    pause * percent / 100
}
