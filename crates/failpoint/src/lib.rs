//! Failpoints: locations in the server where tests can inject a delay, a panic or an error. The server calls [`hit`] or
//! [`error`] there.
//!
//! The failpoints have etcd's names, except for Quorate's own: `wallClock`, and those that start with `disk`.
//! Tests enable failpoints as in etcd, with the variables `GOFAIL_FAILPOINTS` and `GOFAIL_HTTP`
//! ([gofail](https://github.com/etcd-io/gofail)). So etcd's robustness tests also work with Quorate.
//!
//! Invariant: without the feature `on`, [`hit`] and [`error`] do nothing, and failpoints cannot be enabled. Ordinary
//! builds do not have this feature. The functions are always inlined, so that their calls compile to nothing in these
//! builds.

#[cfg(any(feature = "on", test))]
mod http;
#[cfg(any(feature = "on", test))]
mod points;
#[cfg(any(feature = "on", test))]
mod terms;

use std::time::{Duration, SystemTime};

/// Whether this program contains failpoints.
pub const ENABLED: bool = cfg!(feature = "on");

/// Returns the system time. To simulate a wrong clock, a test can let the failpoint `wallClock` return a number, which
/// is added to the time as milliseconds.
#[must_use]
pub fn now() -> SystemTime {
    // `error` returns the text of the failpoint's action `return(text)`. Here, the text is the offset, not an error.
    add_offset(SystemTime::now(), error("wallClock").as_deref())
}

/// Adds an offset in milliseconds to a time. Ignores text that is not a number.
fn add_offset(time: SystemTime, offset: Option<&str>) -> SystemTime {
    let offset: i64 = offset.and_then(|text| text.parse().ok()).unwrap_or_default();
    let duration = Duration::from_millis(offset.unsigned_abs());
    if offset < 0 { time - duration } else { time + duration }
}

/// Enables the failpoints in `GOFAIL_FAILPOINTS`, and starts the HTTP interface if `GOFAIL_HTTP` is set. Does nothing
/// without the feature `on`.
///
/// # Panics
/// If one of the variables is invalid, because a test would otherwise run without its faults.
#[inline]
pub fn start() {
    #[cfg(feature = "on")]
    {
        let non_empty_variable = |name| std::env::var(name).ok().filter(|text| !text.is_empty());
        if let Some(text) = non_empty_variable("GOFAIL_FAILPOINTS") {
            points::enable_all(&text).expect("GOFAIL_FAILPOINTS");
        }
        if let Some(address) = non_empty_variable("GOFAIL_HTTP") {
            http::serve(&address).expect("GOFAIL_HTTP");
        }
    }
}

/// Returns true while a thread sleeps at a failpoint whose name starts with `raft`.
///
/// Compat: etcd writes the log, sends messages and confirms reads in one loop. etcd's tests delay this loop at a
/// failpoint, and expect that no read is served during the delay. Quorate has no such single loop, so it does not
/// start to confirm linearizable reads while this function returns true.
#[inline(always)]
#[allow(clippy::inline_always, reason = "there must be nothing left of it")]
#[must_use]
pub fn is_raft_delayed() -> bool {
    #[cfg(feature = "on")]
    {
        points::is_raft_delayed()
    }
    #[cfg(not(feature = "on"))]
    {
        false
    }
}

/// Returns true if a failpoint has an action.
#[inline(always)]
#[allow(clippy::inline_always, reason = "there must be nothing left of it")]
#[must_use]
pub fn is_enabled(name: &'static str) -> bool {
    #[cfg(feature = "on")]
    {
        points::is_enabled(name)
    }
    #[cfg(not(feature = "on"))]
    {
        let _ = name;
        false
    }
}

/// Runs the action of a failpoint, if it is enabled: sleeps, panics or prints. Ignores the action `return`.
#[inline(always)]
#[allow(clippy::inline_always, reason = "there must be nothing left of it")]
pub fn hit(name: &'static str) {
    let _ = error(name);
}

/// Runs the action of a failpoint like [`hit`]. If the action is `return(text)`, returns `text`, which the caller
/// usually reports as an error.
#[inline(always)]
#[allow(clippy::inline_always, reason = "there must be nothing left of it")]
#[must_use]
pub fn error(name: &'static str) -> Option<String> {
    #[cfg(feature = "on")]
    {
        points::eval(name)
    }
    #[cfg(not(feature = "on"))]
    {
        let _ = name;
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_offsets_can_be_positive_or_negative_and_invalid_ones_are_ignored() {
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(100);
        let milliseconds = [None, Some("250"), Some("-1500"), Some("soon")].map(|offset| {
            let changed = add_offset(time, offset);
            changed
                .duration_since(SystemTime::UNIX_EPOCH)
                .expect("the time is after 1970")
                .as_millis()
        });
        assert_eq!(milliseconds, [100_000, 100_250, 98_500, 100_000]);
    }

    /// `start` reads `GOFAIL_FAILPOINTS` from the environment of the process. So the test runs itself in a child
    /// process that has this variable. An invalid value must make the child fail.
    #[cfg(feature = "on")]
    #[test]
    fn a_variable_enables_failpoints() {
        const VARIABLE: &str = "GOFAIL_FAILPOINTS";
        if std::env::var_os(VARIABLE).is_some() {
            start();
            assert_eq!(error("defragOpenFileError").as_deref(), Some("no"));
            return;
        }
        let program = std::env::current_exe().expect("the test binary has a path");
        for (points, is_valid) in [
            ("beforeCommit=off;defragOpenFileError=return(\"no\")", true),
            ("defragOpenFileError", false),
        ] {
            let mut command = std::process::Command::new(&program);
            command.args(["--exact", "tests::a_variable_enables_failpoints"]);
            let output = command.env(VARIABLE, points).output().expect("the child process starts");
            assert_eq!(output.status.success(), is_valid, "{points}: {output:?}");
        }
    }
}
