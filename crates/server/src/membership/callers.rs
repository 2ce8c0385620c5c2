//! [`Callers`]: the members that have tried to connect to one that has not started. They show that a cluster counts on this
//! member, even if neither its flags nor its files name them.

use hyper::Request;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::SetOnce;
use tokio::time::{Instant, timeout};

/// Maximum number of callers to which a member sends requests.
const CALLERS_MAX: usize = 16;

/// Time after which a member stops waiting for a caller that is silent.
const CALLER_TIMEOUT: Duration = Duration::from_secs(60);

/// A running member, as it describes itself in its requests.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Caller {
    /// The id of its cluster.
    pub cluster_id: u64,
    /// Its peer URLs.
    pub urls: Vec<String>,
}

/// The senders of the requests that a member has received during its start.
#[derive(Debug, Default)]
pub(crate) struct Callers {
    last_requests: Mutex<BTreeMap<Caller, Instant>>,
    /// Only a member with a log opens a stream. A member that searches for its cluster does not.
    first_stream: SetOnce<Caller>,
}

impl Callers {
    pub(crate) fn recent(&self) -> Vec<Caller> {
        let mut callers = self.last_requests.lock();
        callers.retain(|_, time| time.elapsed() < CALLER_TIMEOUT);
        callers.keys().cloned().collect()
    }

    /// Returns the first member that has tried to open a raft stream. Waits up to `time` for one.
    pub(crate) async fn stream_caller(&self, time: Duration) -> Option<Caller> {
        timeout(time, self.first_stream.wait()).await.ok().cloned()
    }

    /// Records the sender of a request of the peer protocol.
    pub(crate) fn record<B>(&self, request: &Request<B>) {
        let header = |name| request.headers().get(name)?.to_str().ok();
        let cluster_id = header("x-etcd-cluster-id").and_then(member::parse_id);
        let Some((cluster_id, urls)) = cluster_id.zip(header("x-peerurls")) else { return };
        let caller = Caller { cluster_id, urls: urls.split(',').map(str::to_owned).collect() };
        if request.uri().path().starts_with("/raft/stream/") {
            drop(self.first_stream.set(caller.clone()));
        }
        let mut callers = self.last_requests.lock();
        if callers.len() < CALLERS_MAX || callers.contains_key(&caller) {
            callers.insert(caller, Instant::now());
        }
    }
}
