//! MinIO, and a proxy in front of it that fails, throttles and delays.

use super::Backup;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use quorate_process::{Rng, Run, free_address};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};

pub(super) const CREDENTIALS: [&str; 2] = ["marked-access-key", "marked-secret-key"];

type Refusal = Box<dyn Fn(&Request<Incoming>) -> Option<(u16, &'static str)> + Send>;

pub(super) struct Bucket {
    pub is_down: AtomicBool,
    /// The time that each request takes in addition, in milliseconds.
    pub delay: AtomicU64,
    /// Can replace the response to a request by an error with a status and a code.
    pub refuse: Mutex<Refusal>,
    /// Names that each listing has in addition. MinIO cannot store all that Amazon can.
    pub foreign: Mutex<Vec<&'static str>>,
    requests: AtomicU64,
    address: SocketAddr,
}

impl Bucket {
    pub(super) async fn start(backup: &mut Backup) -> Option<(Arc<Self>, Run)> {
        let (program, address, folder) =
            (testkit::installed::peer("s3/minio")?, free_address(), backup.folder.path());
        std::fs::create_dir_all(folder.join("data/bucket")).expect("the directory can be created");
        let [user, password] = CREDENTIALS;
        let home = folder.display().to_string();
        let env = [
            ("MINIO_ROOT_USER", user),
            ("MINIO_ROOT_PASSWORD", password),
            ("MINIO_UPDATE", "off"),
            ("MINIO_BROWSER", "off"),
            ("HOME", &home),
        ];
        let mut server = Run::start_by_name(
            &program,
            folder,
            &["server".into(), format!("--address={address}"), "data".into()],
            &env,
        );
        assert!(server.wait_for("API: http").is_some(), "{:?}", server.output);

        let proxy = free_address();
        let listener = TcpListener::bind(proxy).await.expect("the port is free");
        let env = [
            ("AWS_ENDPOINT_URL", format!("http://{proxy}")),
            ("AWS_ACCESS_KEY_ID", format!("{user}\n")),
            ("AWS_SECRET_ACCESS_KEY", password.into()),
        ];
        (backup.location, backup.env) =
            ("s3://bucket/a/b/".into(), env.map(|(name, value)| (name.to_owned(), value)).into());
        backup.disk = backup.folder.path().join("data/bucket/a/b");
        let bucket = Arc::new(Self {
            is_down: false.into(),
            delay: 0.into(),
            refuse: Mutex::new(Box::new(|_| None)),
            foreign: Mutex::default(),
            requests: 0.into(),
            address,
        });
        tokio::spawn(Arc::clone(&bucket).serve(listener));
        Some((bucket, server))
    }

    async fn serve(self: Arc<Self>, listener: TcpListener) {
        while let Ok((stream, _)) = listener.accept().await {
            let bucket = Arc::clone(&self);
            let service =
                hyper::service::service_fn(move |request| Arc::clone(&bucket).forward(request));
            tokio::spawn(
                hyper::server::conn::http1::Builder::new()
                    .serve_connection(TokioIo::new(stream), service),
            );
        }
    }

    async fn forward(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> Result<Response<Full<Bytes>>, Box<dyn std::error::Error + Send + Sync>> {
        // Real servers also quote the credentials.
        let quoted = format!("{:?}", request.headers()["authorization"]);
        let error = |status: u16, code| {
            Ok(Response::builder()
                .status(status)
                .body(format!("{quoted}<Error><Code>{code}</Code><Message>Ask the owner of {}.</Message>{quoted}</Error>", CREDENTIALS[0]).into())?)
        };
        if let Some((status, code)) = self.refuse.lock()(&request) {
            return error(status, code);
        }
        tokio::time::sleep(Duration::from_millis(self.delay.load(Relaxed))).await;
        let is_listing = request.uri().query().is_some_and(|query| query.contains("list-type"));
        let fault = Rng::new(self.requests.fetch_add(1, Relaxed)).below(60);
        match fault {
            _ if self.is_down.load(Relaxed) => return error(403, "AccessDenied"),
            0 | 1 => return error(503, "SlowDown"),
            2 => tokio::time::sleep(Duration::from_millis(500)).await,
            _ => {}
        }
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(
            TcpStream::connect(self.address).await?,
        ))
        .await?;
        tokio::spawn(connection);
        let (mut head, body) = sender.send_request(request).await?.into_parts();
        match fault {
            3 => error(500, "InternalError"),
            4 => Err("the response is lost".into()),
            _ if is_listing => {
                let item = |key| {
                    format!(
                        "<Contents><Key>{key}</Key><Size>0</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
                    )
                };
                let items = String::from_iter(self.foreign.lock().iter().map(item));
                let listing = body.collect().await?.to_bytes();
                let listing = String::from_utf8_lossy(&listing).replacen(
                    "<Contents>",
                    &(items + "<Contents>"),
                    1,
                );
                head.headers.remove("content-length");
                Ok(Response::from_parts(head, listing.into()))
            }
            _ => Ok(Response::from_parts(head, body.collect().await?.to_bytes().into())),
        }
    }
}
