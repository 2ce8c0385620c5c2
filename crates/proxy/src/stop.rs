//! Runs a proxy until a signal stops it.

use cli::Exit;
use tokio::signal::unix::{SignalKind, signal};

/// Runs `work` until it completes, or until SIGINT or SIGTERM arrives.
pub(crate) async fn run_until_stopped(work: impl Future<Output = ()>) -> Result<(), Exit> {
    let signals = [SignalKind::interrupt(), SignalKind::terminate()].map(signal);
    let [Ok(mut interrupted), Ok(mut terminated)] = signals else {
        return Err(Exit::error("cannot install the handlers for SIGINT and SIGTERM"));
    };
    tokio::select! {
        () = work => {}
        _ = interrupted.recv() => {}
        _ = terminated.recv() => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::run_until_stopped;
    use std::future::pending;
    use std::process::{Command, id};

    #[tokio::test]
    async fn sigint_stops_the_future_without_an_error() {
        run_until_stopped(async {}).await.expect("the future completes");
        let send_sigint_and_wait = async {
            let kill = Command::new("sh").args(["-c", &format!("kill -INT {}", id())]).status();
            assert!(kill.expect("`kill` can be run").success());
            pending().await
        };
        run_until_stopped(send_sigint_and_wait).await.expect("SIGINT is not an error");
    }
}
