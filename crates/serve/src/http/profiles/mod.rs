//! `/debug/pprof/`: profiles of processor time and memory, in the format of Go's `pprof`.
//!
//! `go tool pprof http://127.0.0.1:2379/debug/pprof/profile?seconds=10` reads a profile, and so do
//! collectors for Go programs. Memory profiles make each allocation slower, so they require a build
//! with the feature `heap-profiles`. Quorate does not offer Go's other profiles, such as that of goroutines.
//!
//! Source: Go's `net/http/pprof`.

mod messages;

use crate::body::Response;
use crate::responses::{PLAIN, error, respond};
use http::{HeaderValue, StatusCode, header};
use pprof::{ProfilerGuard, ProfilerGuardBuilder, Report};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Samples per second, as in Go.
const FREQUENCY: i32 = 100;

/// Default duration of a profile in seconds.
const DEFAULT_SECONDS: u64 = 30;

/// No sample is taken while a thread runs in one of these libraries, because unwinding its stack there could deadlock.
/// So profiles omit the time in system calls and in functions such as `memcpy`.
const SKIPPED_LIBRARIES: [&str; 4] = ["libc", "libgcc", "pthread", "vdso"];

const INDEX: &str = "<html><head><title>/debug/pprof/</title></head><body>\
    <p><a href=\"profile?seconds=30\">profile</a>: the functions that use processor time, recorded for \
    30 seconds; read it with <code>go tool pprof</code></p>\
    <p><a href=\"heap\">heap</a>: what memory is used for, in a build with the feature \
    <code>heap-profiles</code></p>\
    <p><a href=\"cmdline\">cmdline</a>: how this program was started</p></body></html>";

/// Responds to a request for a path below `/debug/pprof/`.
pub(super) async fn handle(name: &str, query: &str) -> Response {
    match name {
        "" => respond(StatusCode::OK, "text/html; charset=utf-8", INDEX),
        "cmdline" => {
            let args = config::redact_args(std::env::args_os());
            respond(StatusCode::OK, PLAIN, args.join("\0"))
        }
        "heap" => match heap().await {
            Ok(profile) => file(HeaderValue::from_static("attachment; filename=\"heap\""), profile),
            Err(reason) => error(StatusCode::NOT_FOUND, &reason),
        },
        "profile" => match profile(seconds(query)).await {
            Ok(profile) => {
                file(HeaderValue::from_static("attachment; filename=\"profile\""), profile)
            }
            Err(reason) => {
                let text = format!("Could not enable CPU profiling: {reason}");
                error(StatusCode::INTERNAL_SERVER_ERROR, &text)
            }
        },
        name => {
            let text =
                format!("there is no profile {name:?} here; /debug/pprof/ lists all profiles");
            error(StatusCode::NOT_FOUND, &text)
        }
    }
}

fn file(disposition: HeaderValue, profile: Vec<u8>) -> Response {
    let mut response = respond(StatusCode::OK, "application/octet-stream", profile);
    response.headers_mut().insert(header::CONTENT_DISPOSITION, disposition);
    response
}

#[cfg(feature = "heap-profiles")]
async fn heap() -> Result<Vec<u8>, String> {
    // Resolving symbols takes long, so it must not block a thread of the runtime.
    let profile = tokio::task::spawn_blocking(pprof_alloc::generate_pprof).await;
    profile.map_err(|error| go::error_text(&error))?.map_err(|error| format!("{error:#}"))
}

#[cfg(not(feature = "heap-profiles"))]
async fn heap() -> Result<Vec<u8>, String> {
    let build = "cargo build --release --features heap-profiles";
    Err(format!("this program was built without heap profiles; `{build}` includes them"))
}

/// Returns the duration in the parameter `seconds`, or the default if the parameter is missing, invalid or 0.
fn seconds(query: &str) -> Duration {
    let given = query.split('&').find_map(|pair| pair.strip_prefix("seconds="));
    let given = given.and_then(|text| text.parse().ok()).filter(|seconds| *seconds > 0);
    Duration::from_secs(given.unwrap_or(DEFAULT_SECONDS))
}

/// Whether a profile is being recorded. A process has only one profiling timer.
static IS_RECORDING: AtomicBool = AtomicBool::new(false);

/// A guard that keeps `IS_RECORDING` set until it is dropped.
struct Recording;

impl Recording {
    /// Returns `None` if another profile is being recorded.
    fn begin() -> Option<Self> {
        // `then_some(Self)` would create and drop a value, which clears the flag of the running recording.
        if IS_RECORDING.swap(true, Ordering::Relaxed) { None } else { Some(Self) }
    }
}

impl Drop for Recording {
    fn drop(&mut self) {
        IS_RECORDING.store(false, Ordering::Relaxed);
    }
}

/// Records a profile of processor time.
async fn profile(time: Duration) -> Result<Vec<u8>, String> {
    let recording = Recording::begin().ok_or("cpu profiling already in use")?;
    let builder =
        ProfilerGuardBuilder::default().frequency(FREQUENCY).blocklist(&SKIPPED_LIBRARIES);
    let profiler = builder.build().map_err(|error| go::error_text(&error))?;
    // If the client disconnects, this future is dropped, and the profiler stops.
    tokio::time::sleep(time).await;
    let profile = tokio::task::spawn_blocking(move || {
        let report = report(&profiler);
        drop((profiler, recording));
        Ok(messages::encode(&report?, time))
    });
    profile.await.map_err(|error| go::error_text(&error))?
}

/// Resolves the symbols of a profile, which takes long.
fn report(profiler: &ProfilerGuard<'_>) -> Result<Report, String> {
    profiler.report().build().map_err(|error| go::error_text(&error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt as _;

    async fn error_of(name: &str) -> (StatusCode, String) {
        let response = handle(name, "seconds=1").await;
        let status = response.status();
        let body = response.into_body().collect().await.expect("a whole body").to_bytes();
        (status, String::from_utf8_lossy(&body).into_owned())
    }

    #[tokio::test]
    async fn errors_explain_an_unknown_profile_and_a_concurrent_recording() {
        let (status, text) = error_of("goroutine").await;
        assert_eq!(status, StatusCode::NOT_FOUND);
        assert!(text.starts_with("there is no profile \"goroutine\" here"), "{text}");
        let _other = Recording::begin().expect("no other test records a profile");
        let (status, text) = error_of("profile").await;
        assert_eq!(status, StatusCode::INTERNAL_SERVER_ERROR);
        assert!(text.contains("cpu profiling already in use"), "{text}");
        assert!(Recording::begin().is_none(), "a rejected request does not end the recording");
    }

    // `cargo xtask check` lints the tests only with this feature.
    #[cfg(any(clippy, not(feature = "heap-profiles")))]
    #[tokio::test]
    async fn a_heap_profile_needs_the_feature_heap_profiles() {
        let (status, text) = error_of("heap").await;
        assert_eq!(status, StatusCode::NOT_FOUND);
        assert!(text.contains("cargo build --release --features heap-profiles"), "{text}");
    }
}
