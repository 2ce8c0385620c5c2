//! [`Callers`]: the members that have tried to connect to one that has not started. They show that a cluster counts on this
//! member, even if neither its flags nor its files name them.

use hyper::HeaderMap;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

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

/// The callers, each with the time of its last request.
#[derive(Debug, Default)]
pub(crate) struct Callers(Mutex<BTreeMap<Caller, Instant>>);

impl Callers {
    pub(crate) fn recent(&self) -> Vec<Caller> {
        let mut callers = self.0.lock();
        callers.retain(|_, time| time.elapsed() < CALLER_TIMEOUT);
        callers.keys().cloned().collect()
    }

    /// Records the sender of a request of the peer protocol.
    pub(crate) fn record(&self, headers: &HeaderMap) {
        let header = |name| headers.get(name)?.to_str().ok();
        let cluster_id = header("x-etcd-cluster-id").and_then(member::parse_id);
        let Some((cluster_id, urls)) = cluster_id.zip(header("x-peerurls")) else { return };
        let caller = Caller { cluster_id, urls: urls.split(',').map(str::to_owned).collect() };
        let mut callers = self.0.lock();
        if callers.len() < CALLERS_MAX || callers.contains_key(&caller) {
            callers.insert(caller, Instant::now());
        }
    }
}
