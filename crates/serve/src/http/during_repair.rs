//! Serves health checks and metrics while a member waits for a repair or a restore, so that a kubelet does not kill it.
//!
//! Clients of gRPC must fail to connect: they then use other members, whereas they would not repeat a rejected write.
//! They wait for the server's settings before their first request, and clients of HTTP do not. So an HTTP/2 connection
//! is served only if it starts with a request.

use super::health::{health_response, is_serializable};
use crate::body::Response;
use crate::limits::NewestConnections;
use crate::responses::{PLAIN, error, respond};
use crate::{damage, metrics};
use bytes::Bytes;
use futures_util::future::join_all;
use grpc::{PREFACE, read_preface};
use http::{StatusCode, Uri};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use net::{ACCEPT_PAUSE, Incoming, Listener, Stream, boxed};
use server::{RepairMode, RepairStatus, Repairs};
use std::convert::Infallible;
use std::future::{pending, ready};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};

/// Time after which a connection is closed. It can outlast the repair by this time.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Time in which an HTTP/2 client must start its request, and after which it must use a new connection.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(250);

/// Maximum size of the frames before a request, and of the reason in a GOAWAY frame.
const FRAME_BYTES_MAX: u16 = 1024;

// Frame types and an error code of HTTP/2 (RFC 9113).
const HEADERS: u8 = 1;
const GOAWAY: u8 = 7;
const REFUSED_STREAM: u8 = 7;

/// The handler for the ports of a member that does not serve them yet.
#[derive(Clone)]
pub(crate) struct DuringRepair {
    pub repairs: Arc<Repairs>,
    pub mode: RepairMode,
}

impl DuringRepair {
    /// Returns the result of `work`. Until then, serves `ports` as soon as the member has damage, or waits for a restore.
    pub(crate) async fn serve_until<T>(
        &self,
        ports: &[&Listener],
        work: impl Future<Output = T>,
    ) -> T {
        let serving = boxed(async {
            let is_waiting = |status: &RepairStatus| {
                !status.damage.is_empty() || status.waits_for_restore.is_some()
            };
            self.repairs.wait_for(is_waiting).await;
            join_all(ports.iter().map(|port| self.accept(port))).await;
            pending::<Infallible>().await
        });
        tokio::select! {
            biased;
            result = work => result,
            never = serving => match never {},
        }
    }

    async fn accept(&self, port: &Listener) {
        let mut newest = NewestConnections::default();
        loop {
            match port.accept().await {
                Ok(incoming) => {
                    let serving = timeout(CONNECTION_TIMEOUT, self.clone().serve(incoming));
                    // An error only concerns this client.
                    newest
                        .add(tokio::spawn(boxed(async move { drop(serving.await) })).abort_handle())
                        .await;
                }
                Err(error) => {
                    tracing::warn!(error = go::error_text(&error), "cannot accept a connection");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn serve(self, incoming: Incoming) -> io::Result<()> {
        let mut stream = incoming.open().await?;
        let first_bytes = read_preface(&mut stream).await?;
        if first_bytes[..] != *PREFACE {
            let (reader, writer) = tokio::io::split(stream);
            let stream = tokio::io::join(io::Cursor::new(first_bytes).chain(reader), writer);
            let service =
                service_fn(|request| ready(Ok::<_, Infallible>(self.respond(request.uri()))));
            let mut builder = hyper::server::conn::http1::Builder::new();
            builder
                .keep_alive(false)
                .header_read_timeout(None::<Duration>)
                .title_case_headers(true);
            let served = builder.serve_connection(TokioIo::new(stream), service).await;
            return served.map_err(io::Error::other);
        }
        // Compat: without TLS, HTTP/2 is only for gRPC.
        if stream.is_secure()
            && let Ok(received) = timeout(REQUEST_TIMEOUT, read_until_request(&mut stream)).await
        {
            let service =
                move |request: http::Request<http2::Body>| ready(self.respond(request.uri()));
            let (calls, shutdown) = (http2::NoFastCalls, sleep(REQUEST_TIMEOUT));
            let served = http2::serve(stream, received?, Arc::default(), calls, service, shutdown);
            return served.await.map_err(io::Error::other);
        }
        stream.write_all(&go_away(&self.reason())).await?;
        stream.shutdown().await?;
        // Closing a socket with unread data would reset the connection before the client has read the reason.
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.map(drop)
    }

    fn respond(&self, uri: &Uri) -> Response {
        match uri.path() {
            "/livez" | "/livez/serializable_read" => respond(StatusCode::OK, PLAIN, "ok\n"),
            "/health" if is_serializable(uri.query().unwrap_or_default()) => health_response(None),
            "/health" if self.repairs.status().damage.is_empty() => {
                health_response(Some(self.reason()))
            }
            "/health" => health_response(Some(format!("DAMAGE:{}", self.reason()))),
            "/metrics" => {
                let page = metrics::repairs_page(&self.repairs.status());
                respond(StatusCode::OK, metrics::CONTENT_TYPE, page)
            }
            _ => error(StatusCode::SERVICE_UNAVAILABLE, &self.reason()),
        }
    }

    fn reason(&self) -> String {
        let status = self.repairs.status();
        let texts = damage::describe(&status, self.mode);
        match status.waits_for_restore {
            _ if !texts.is_empty() => texts.join("; "),
            Some(reason) => format!("{}: {reason}", api::WAITS_FOR_RESTORE),
            None => "the member has not started yet".to_owned(),
        }
    }
}

/// Reads the frames after the preface, up to the start of a request. Returns all received bytes, with the preface.
async fn read_until_request(stream: &mut Stream) -> io::Result<Bytes> {
    let mut received = PREFACE.to_vec();
    while received.len() < FRAME_BYTES_MAX.into() {
        let mut header = [0; 9];
        stream.read_exact(&mut header).await?;
        received.extend(header);
        let [high, middle, low, kind, ..] = header;
        if kind == HEADERS {
            break;
        }
        let length = u32::from_be_bytes([0, high, middle, low]).min(FRAME_BYTES_MAX.into());
        (&mut *stream).take(length.into()).read_to_end(&mut received).await?;
    }
    Ok(received.into())
}

/// Returns a GOAWAY frame that accepts no stream. Quorate's client reports `reason` as the cause of its timeout.
fn go_away(reason: &str) -> Vec<u8> {
    let length = u16::try_from(reason.len()).unwrap_or(u16::MAX).min(FRAME_BYTES_MAX);
    let [high, low] = (length + 8).to_be_bytes();
    let (header, last_stream) = ([0, high, low, GOAWAY, 0, 0, 0, 0, 0], [0; 4]);
    [&header[..], &last_stream, &[0, 0, 0, REFUSED_STREAM], &reason.as_bytes()[..length.into()]]
        .concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Action, check, parse};
    use crate::ports::Ports;
    use net::{Dialer, TlsOptions};
    use testkit::ports::free_address;

    #[tokio::test]
    async fn health_checks_can_use_http2_but_clients_of_grpc_cannot_connect() {
        let (folder, address) = (tempfile::tempdir().expect("a temporary folder"), free_address());
        let flags = [
            format!("--data-dir={}", folder.path().display()),
            format!("--listen-peer-urls=http://{}", free_address()),
            format!("--listen-client-urls=https://{address},http://{address}"),
            format!("--advertise-client-urls=https://{address}"),
            "--auto-tls".to_owned(),
        ];
        let Ok(Action::Run(settings)) = parse(&flags, []) else { panic!("invalid flags") };
        let settings = check(&settings).expect("valid settings");
        let ports = Ports::open(&settings).await.expect("free ports");
        let handler = DuringRepair { repairs: Arc::default(), mode: RepairMode::All };
        tokio::spawn(async move { handler.accept(&ports.clients[0].listener).await });
        let tls = TlsOptions { insecure_skip_verify: true, ..TlsOptions::default() };
        let dialer = Dialer::for_http2(&tls).expect("valid options");
        for url in &settings.client_urls {
            let stream =
                dialer.connect(&url.address, CONNECTION_TIMEOUT).await.expect("an open port");
            let (_sender, connection) = h2::client::handshake(stream).await.expect("an open port");
            let error = connection.await.expect_err("the client sends no request");
            assert!(error.to_string().ends_with("has not started yet\")"), "{error}");
        }
        let url =
            settings.client_urls.iter().find(|url| url.address.secure).expect("see the flags");
        for (path, status) in [("/livez", 200), ("/readyz", 503)] {
            let stream =
                dialer.connect(&url.address, CONNECTION_TIMEOUT).await.expect("an open port");
            let (mut sender, connection) =
                h2::client::handshake(stream).await.expect("an open port");
            let request = http::Request::get(format!("https://{address}{path}")).body(());
            let sent = sender.send_request(request.expect("a valid URL"), true);
            tokio::spawn(connection);
            assert_eq!(sent.expect("a new stream").0.await.expect("a response").status(), status);
        }
    }
}
