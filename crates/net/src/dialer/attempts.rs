//! Connects to one of several addresses of a host.
//!
//! If an address does not respond, the attempt for the next one starts after a short time, and both continue (RFC 8305,
//! "Happy Eyeballs"). Otherwise, one unreachable address would use up the whole connect timeout: a firewall that blocks
//! IPv6, for example, drops the packets without an error.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;
use tokio::time::sleep;

/// Time without a result after which the attempt for the next address starts (RFC 8305, section 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Returns the first successful result of `connect`, or the last error.
pub(super) async fn connect_any<T, F: Future<Output = io::Result<T>>>(
    addresses: &[SocketAddr],
    connect: impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    let mut last_error = io::Error::new(io::ErrorKind::NotFound, "no such host");
    let mut attempts = Vec::new();
    let mut remaining = addresses.iter();
    loop {
        match remaining.next() {
            Some(address) => attempts.push(Box::pin(connect(*address))),
            None if attempts.is_empty() => return Err(last_error),
            None => {}
        }
        tokio::select! {
            result = next_result(&mut attempts) => match result {
                Ok(connected) => return Ok(connected),
                Err(error) => last_error = error,
            },
            () = sleep(ATTEMPT_DELAY), if !remaining.as_slice().is_empty() => {}
        }
    }
}

/// Waits until one of the attempts is complete, and removes it.
async fn next_result<F: Future>(attempts: &mut Vec<Pin<Box<F>>>) -> F::Output {
    poll_fn(|cx| {
        for index in 0..attempts.len() {
            if let Poll::Ready(result) = attempts[index].as_mut().poll(cx) {
                drop(attempts.remove(index));
                return Poll::Ready(result);
            }
        }
        Poll::Pending
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    /// The time that an address needs for its response, in milliseconds; `None` if there is no response.
    type ResponseTime = Option<u64>;

    /// Connects to one simulated address for each element of `responses`, which has the response time and whether the
    /// attempt succeeds. Returns the position of the connected address (`None` if all attempts fail), and the elapsed
    /// time in milliseconds. The position serves as the port of the address.
    async fn connect(responses: &[(ResponseTime, bool)]) -> (Option<u16>, u128) {
        let start = Instant::now();
        let addresses: Vec<SocketAddr> =
            (0_u16..).zip(responses).map(|(port, _)| ([127, 0, 0, 1], port).into()).collect();
        let connected = connect_any(&addresses, |address| async move {
            let (time, is_reachable) = responses[usize::from(address.port())];
            match time {
                Some(time) => sleep(Duration::from_millis(time)).await,
                None => std::future::pending().await,
            }
            if is_reachable {
                Ok(address.port())
            } else {
                Err(io::ErrorKind::HostUnreachable.into())
            }
        });
        let port = connected.await.ok();
        (port, start.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_without_a_response_does_not_prevent_the_next_attempt() {
        for (responses, expected) in [
            (&[(Some(10), true)][..], (Some(0), 10)),
            (&[(Some(100), true), (Some(0), true)], (Some(0), 100)),
            (&[(None, true), (Some(10), true)], (Some(1), 260)),
            (&[(Some(300), true), (None, true)], (Some(0), 300)),
            // Earlier attempts continue after a later one has failed.
            (&[(Some(400), true), (Some(10), false)], (Some(0), 400)),
            (&[(None, true), (Some(10), false), (Some(10), true)], (Some(2), 270)),
            (&[(Some(400), false), (Some(10), false)], (None, 400)),
            // After a failure, the next attempt starts at once.
            (&[(Some(10), false), (Some(10), true)], (Some(1), 20)),
            (&[(Some(10), false), (Some(10), false)], (None, 20)),
        ] {
            assert_eq!(connect(responses).await, expected, "{responses:?}");
        }
    }
}
