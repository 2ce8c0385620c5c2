//! Limits the number of client connections, so that a member has file descriptors for its own files. A member that
//! cannot open the next file of its log must stop. Clients always get at least half of the descriptors. So if the limit
//! of open files is below about 860, their connections can also use the reserved descriptors.
//!
//! Source: etcd `embed/serve.go`, `embed/etcd.go: configureClientListeners`.

mod eviction;
mod permits;

pub use permits::ConnectionPermits;
pub(crate) use permits::{ConnectionPermit, PermittedConnection};

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};

/// Open files that a member needs itself (etcd `reservedInternalFDNum`).
const RESERVED_FILES: u64 = 150;

/// Minimum number of client connections that are accepted, even if the system allows few open files.
const CLIENT_CONNECTIONS_MIN: u64 = 64;

limits::limit! {
    /// Time in which the open requests of a connection may finish when the server stops. Then the connection is closed.
    pub(crate) const CLIENT_STOP_TIMEOUT: Duration = Duration::from_secs(5), random_min Duration::from_millis(1);

    /// Maximum number of connections on each port for metrics. They are counted separately from those of clients and of
    /// other ports, so that health checks succeed while no more clients can connect. Otherwise, Kubernetes would
    /// restart the member.
    pub(crate) const METRICS_CONNECTIONS_MAX: usize = 64, random_min 16;
}

/// Raises the limit of open files to the maximum for this process, as Go programs do.
pub fn raise_open_files() {
    let files = Resource::RLIMIT_NOFILE;
    let raised = getrlimit(files).and_then(|(soft, hard)| match soft == hard {
        true => Ok(()),
        false => setrlimit(files, hard, hard),
    });
    if let Err(error) = raised {
        // Manual: like "cannot accept a connection".
        tracing::warn!(error = go::error_text(&error), "cannot raise the limit of open files");
    }
}

/// Minimum age of a connection that a full port closes. Each `METRICS_CONNECTIONS_MAX` idle connections in the listen queue
/// delay a probe by this time.
const PROTECTED_TIME: Duration = Duration::from_millis(50);

const WARNING_PERIOD: Duration = Duration::from_secs(60);

/// Limits a port for short requests by closing its oldest connection, so that idle ones cannot lock out a probe or a peer.
#[derive(Default)]
pub(crate) struct NewestConnections {
    tasks: VecDeque<(Instant, AbortHandle)>,
    warning: FullPortWarning,
}

impl NewestConnections {
    /// Takes the task of a new connection, and returns when the port is within its limit again.
    pub(crate) async fn add(&mut self, task: AbortHandle) {
        self.tasks.push_back((Instant::now(), task));
        loop {
            self.tasks.retain(|(_, task)| !task.is_finished());
            if self.tasks.len() <= METRICS_CONNECTIONS_MAX.get() {
                return;
            }
            if let Some((_, oldest)) =
                self.tasks.pop_front_if(|(opened, _)| opened.elapsed() >= PROTECTED_TIME)
            {
                self.warning.log("the oldest one is closed");
                return oldest.abort();
            }
            sleep(PROTECTED_TIME / 10).await;
        }
    }
}

/// The time of a port's last warning.
#[derive(Debug, Default)]
struct FullPortWarning(Option<Instant>);

impl FullPortWarning {
    fn log(&mut self, effect: &str) {
        if self.0.is_none_or(|logged| logged.elapsed() >= WARNING_PERIOD) {
            self.0 = Some(Instant::now());
            // Manual (clients): A client or a monitor does not close its connections. `effect` says whether new ones still
            // work.
            // Remedy: Find it with `ss -tn`. For a client port, you can also raise the limit of open files.
            tracing::warn!(effect, "a port has too many connections");
        }
    }
}

/// Returns the maximum number of client connections of this process, with one port for metrics.
pub(crate) fn client_connections_max() -> u64 {
    connections_max(peer::internal::open_files_max(), 1)
}

/// Returns the maximum number of client connections for a process that can open `files` files.
fn connections_max(files: u64, metrics_ports: usize) -> u64 {
    let metrics = (METRICS_CONNECTIONS_MAX.get() * metrics_ports.max(1)) as u64;
    let others = RESERVED_FILES + metrics + peer::internal::connections_max(files) as u64;
    // Clients get at least half of the descriptors, even if this reduces the reserve.
    files.saturating_sub(others).max(files / 2).max(CLIENT_CONNECTIONS_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_of_open_files_is_raised_to_the_maximum() {
        let files = Resource::RLIMIT_NOFILE;
        let (_, most) = getrlimit(files).expect("a process has limits");
        setrlimit(files, most - 1, most).expect("a process may lower its limit");
        raise_open_files();
        assert_eq!(getrlimit(files), Ok((most, most)));
    }

    #[test]
    fn the_client_connection_limit_excludes_reserved_file_descriptors() {
        let _metrics = METRICS_CONNECTIONS_MAX.set(64);
        assert_eq!(connections_max(20_000, 0), 20_000 - 150 - 64 - 5_000);
        assert_eq!(connections_max(20_000, 2), 20_000 - 150 - 128 - 5_000);
        assert_eq!(connections_max(1024, 1), 1024 - 150 - 64 - 256);
        assert_eq!(connections_max(u64::MAX, 1), u64::MAX - 150 - 64 - 16_384);
        assert_eq!(connections_max(10, 1), 64);
    }
}
