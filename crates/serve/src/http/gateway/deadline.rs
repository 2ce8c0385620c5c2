//! The timeout of a JSON request, from its header `Grpc-Timeout`.
//!
//! Source: `annotateContext` in `github.com/grpc-ecosystem/grpc-gateway/v2/runtime/context.go`.

use grpc::{Code, Status};
use http::HeaderMap;
use std::future::Future;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

const HEADER: &str = "grpc-timeout";

/// The deadline of a request; `None` without a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Deadline(Option<Instant>);

impl Deadline {
    /// Reads the header of a request that has just arrived.
    ///
    /// # Errors
    /// `InvalidArgument` if the header is not a number with a unit. `DeadlineExceeded` if the number is negative.
    pub(super) fn read(headers: &HeaderMap) -> Result<Self, Status> {
        let Some(value) = headers.get(HEADER).filter(|value| !value.is_empty()) else {
            return Ok(Self(None));
        };
        let text = String::from_utf8_lossy(value.as_bytes());
        match parse(&text) {
            Some(Timeout::Unlimited) => Ok(Self(None)),
            Some(Timeout::Expired) => Err(Status::deadline_exceeded()),
            // A deadline that the clock cannot represent means no limit.
            Some(Timeout::After(timeout)) => Ok(Self(Instant::now().checked_add(timeout))),
            None => {
                let text = format!("invalid grpc-timeout: {text}");
                Err(Status::new(Code::InvalidArgument, text))
            }
        }
    }

    /// Waits for a future, but not beyond the deadline.
    pub(super) async fn limit<T>(self, future: impl Future<Output = T>) -> Result<T, Status> {
        match self.0 {
            None => Ok(future.await),
            Some(deadline) => {
                timeout_at(deadline, future).await.map_err(|_| Status::deadline_exceeded())
            }
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Timeout {
    /// Compat: 0 means no limit.
    Unlimited,
    After(Duration),
    /// The number is negative.
    Expired,
}

/// Parses a number with the unit `H`, `M`, `S`, `m`, `u` or `n` (hours down to nanoseconds).
fn parse(text: &str) -> Option<Timeout> {
    let unit = http2::timeout_unit(*text.as_bytes().last()?)?;
    let number: i64 = text[..text.len() - 1].parse().ok()?;
    Some(match u128::try_from(number) {
        Ok(0) => Timeout::Unlimited,
        Ok(number) => {
            let nanos = u64::try_from(number * unit.as_nanos()).unwrap_or(u64::MAX);
            Timeout::After(Duration::from_nanos(nanos))
        }
        Err(_) => Timeout::Expired,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The results equal those of etcd's gateway, except that a timeout that overflows there saturates here.
    #[test]
    fn timeouts_are_parsed() {
        let after = |millis| Some(Timeout::After(Duration::from_millis(millis)));
        let check =
            |text: &str, expected: Option<Timeout>| assert_eq!(parse(text), expected, "{text}");
        check("5S", after(5_000));
        check("+5S", after(5_000));
        check("2M", after(120_000));
        check("1H", after(3_600_000));
        check("30m", after(30));
        check("7000u", after(7));
        check("1000000n", after(1));
        // In Go, the product overflows to minus one hour.
        check("9223372036854775807H", Some(Timeout::After(Duration::from_nanos(u64::MAX))));
        check("0S", Some(Timeout::Unlimited));
        check("-1S", Some(Timeout::Expired));
        for wrong in ["", "5", "S", "5s", "1 S", "1.5S", "5\u{e9}"] {
            check(wrong, None);
        }
    }
}
