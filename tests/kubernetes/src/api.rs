//! A client of the API server. It never repeats a request, so that tests see every failure.

use crate::kubeadm::Kubeadm;
use crate::{TIMEOUT, items};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use net::{Address, Dialer, TlsOptions};
use serde_json::Value;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::Mutex;

/// An error is a failed connection, or a response whose status is not 2xx.
pub(crate) type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// A client with the certificate of the administrator. Its clones share a connection.
#[derive(Clone)]
pub struct Api {
    url: String,
    dialer: Dialer,
    connection: Arc<Mutex<Option<SendRequest<String>>>>,
}

impl Api {
    pub(crate) fn new(kubeadm: &Kubeadm, address: SocketAddr) -> Self {
        let dialer = Dialer::for_http2(&TlsOptions {
            cert_file: Some(kubeadm.path("admin.crt")),
            key_file: Some(kubeadm.path("admin.key")),
            trusted_ca_file: Some(kubeadm.pki("ca.crt")),
            ..TlsOptions::default()
        });
        let dialer = dialer.expect("kubeadm's certificates are valid");
        Self { url: format!("https://{address}"), dialer, connection: Arc::default() }
    }

    pub(crate) fn with_own_connection(&self) -> Self {
        Self { connection: Arc::default(), ..self.clone() }
    }

    /// Returns an object, or a string if the response is not JSON.
    pub async fn get(&self, path: &str) -> Result<Value> {
        self.send("GET", path, &Value::Null).await
    }

    /// Returns the objects of a collection.
    pub async fn list(&self, path: &str) -> Result<Vec<Value>> {
        Ok(items(&self.get(path).await?["items"]).to_vec())
    }

    /// Sends a request, and returns the response. The body of a `PATCH` is a merge patch.
    pub async fn send(&self, method: &str, path: &str, body: &Value) -> Result<Value> {
        let bytes = self.open(method, path, body).await?.collect().await?.to_bytes();
        Ok(serde_json::from_slice(&bytes)
            .unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into()))
    }

    /// Returns the sum of a metric of the API server, over the series whose labels contain `label`.
    pub async fn metric(&self, name: &str, label: &str) -> f64 {
        let metrics = self.get("/metrics").await.expect("the API server runs");
        let is_match =
            |line: &&str| line.split(['{', ' ']).next() == Some(name) && line.contains(label);
        let series = crate::text(&metrics).lines().filter(is_match);
        series.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
    }

    /// Sends a request, and returns the body of the response as a stream.
    pub(crate) async fn open(&self, method: &str, path: &str, body: &Value) -> Result<Incoming> {
        let format =
            if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let request = hyper::Request::builder().method(method).uri(format!("{}{path}", self.url));
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let request = request.header("content-type", format).body(body)?;
        let mut sender = self.connect().await?;
        let (head, body) =
            tokio::time::timeout(TIMEOUT, sender.send_request(request)).await??.into_parts();
        if head.status.is_success() {
            return Ok(body);
        }
        let message = body.collect().await?.to_bytes();
        Err(format!("{method} {path}: {} {}", head.status, String::from_utf8_lossy(&message))
            .into())
    }

    async fn connect(&self) -> Result<SendRequest<String>> {
        let mut connection = self.connection.lock().await;
        if let Some(sender) = connection.as_ref().filter(|sender| !sender.is_closed()) {
            return Ok(sender.clone());
        }
        let stream = self.dialer.connect(&Address::parse(&self.url)?, TIMEOUT).await?;
        let (sender, driver) = handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
        tokio::spawn(driver);
        Ok(connection.insert(sender).clone())
    }
}
