//! `console`: serves the console on the loopback address. `console/calls.rs` sends its calls with the operator's credentials.
//!
//! Invariant: a request gets nothing unless its path starts with the secret, and its `Host` is the loopback address. The
//! secret is in no cookie, because a browser would send that to the ports of other local users too.

mod calls;
mod changes;
mod members;
mod own_calls;

use super::no_arguments;
use crate::{Call, Exit};
use aws_lc_rs::constant_time::verify_slices_are_equal;
use calls::{Body, Calls, whole};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode, Uri, header};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;

/// The time for other connections to close, after the process has run out of files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The time between two searches for the members that respond.
const FOLLOW_PAUSE: Duration = Duration::from_secs(1);

struct Console {
    secret: String,
    calls: Calls,
}

pub(crate) async fn console(call: &mut Call) -> Result<(), Exit> {
    no_arguments(call, "console accepts no arguments")?;
    let port = u16::try_from(call.number("port"))
        .map_err(|_| Exit::bad_flag_value("--port must be from 0 to 65535"))?;
    let calls = Calls::connect(call).await?;
    let failed =
        |error| Exit::error(format!("--port: cannot listen: {}", go::io_error_text(&error)));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(failed)?;
    let mut random = [0; 16];
    aws_lc_rs::rand::fill(&mut random).map_err(|error| Exit::from_error(&error))?;
    let console =
        Arc::new(Console { secret: format!("{:032x}", u128::from_le_bytes(random)), calls });
    call.io.print(format!(
        "http://{}/{}/\n",
        listener.local_addr().map_err(failed)?,
        console.secret
    ))?;
    call.io.print_error("Paste this address into a browser. It gives your rights to anyone on this computer who knows it. Ctrl-C ends the console.");
    let follower = Arc::clone(&console);
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(FOLLOW_PAUSE).await;
            follower.calls.members.follow().await;
        }
    });
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let console = Arc::clone(&console);
        tokio::spawn(async move {
            let service =
                service_fn(|request| async { Ok::<_, Infallible>(console.respond(request).await) });
            // An error means that the browser has gone away.
            let _ = http1::Builder::new()
                .timer(TokioTimer::new())
                .serve_connection(TokioIo::new(stream), service)
                .await;
        });
    }
}

impl Console {
    async fn respond(&self, request: Request<Incoming>) -> Response<Body> {
        let Some(uri) = self.path_below_secret(&request) else {
            return forbidden(
                "Open the whole address that `quoratectl console` has printed, with its last slash. It changes with each start.\n",
            );
        };
        let (mut head, body) = request.into_parts();
        head.uri = uri;
        if !head.uri.path().starts_with("/v3/") {
            return console::respond(&head).map(whole);
        }
        match console::Rules::default().check_call(&head) {
            Ok(()) => self.calls.respond(&head, body).await,
            Err(_) => forbidden(
                "Only the console's own pages can send calls. Programs use the members' client ports.\n",
            ),
        }
    }

    fn path_below_secret(&self, request: &Request<Incoming>) -> Option<Uri> {
        let host = request.headers().get(header::HOST)?.to_str().ok()?;
        // A tunnel can have another port.
        host.split(':').next().filter(|name| ["127.0.0.1", "localhost"].contains(name))?;
        let (secret, path) = request.uri().path().strip_prefix('/')?.split_once('/')?;
        verify_slices_are_equal(secret.as_bytes(), self.secret.as_bytes()).ok()?;
        format!("/{path}").parse().ok()
    }
}

fn forbidden(text: &'static str) -> Response<Body> {
    calls::response(StatusCode::FORBIDDEN, "text/plain", whole(text))
}
