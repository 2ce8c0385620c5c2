//! The frozen prefixes of a member. `call/border.rs` rejects their changes.

use crate::status::read_status;
use bytes::Bytes;
use grpc::Status;
use mvcc::{RangeQuery, Read as _};
use parking_lot::Mutex;
use server::Server;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use usage::PrefixMap;
use usage::reserved::{FREEZES, FREEZES_END, Freeze};

/// The freezes in a member's store.
#[derive(Default)]
pub(crate) struct Freezes {
    /// The last [`Server::rules_version`] without any freeze.
    empty_version: AtomicU64,
    loaded: Mutex<(u64, Arc<PrefixMap<Frozen>>)>,
}

pub(crate) struct Frozen {
    pub prefix: Bytes,
    pub cause: Freeze,
    /// The text of a rejection, with the reason.
    pub message: String,
}

impl Freezes {
    /// Returns `None` if there is no freeze.
    #[inline]
    pub(crate) fn current_if_any(
        &self,
        server: &Server,
    ) -> Result<Option<Arc<PrefixMap<Frozen>>>, Status> {
        if server.rules_version() == self.empty_version.load(Relaxed) {
            return Ok(None);
        }
        Ok(Some(self.current(server)?).filter(|freezes| !freezes.is_empty()))
    }

    fn current(&self, server: &Server) -> Result<Arc<PrefixMap<Frozen>>, Status> {
        let mut loaded = self.loaded.lock();
        let version = server.rules_version();
        if loaded.0 != version {
            let all =
                RangeQuery { key: FREEZES.into(), range_end: FREEZES_END.into(), ..<_>::default() };
            let stored = server.view().range(&all).map_err(|error| read_status(&error))?;
            let freezes = stored.records.into_iter().map(apply::decode_record).filter_map(|kv| {
                let (cause, prefix) = Freeze::parse(&kv.key)?;
                let reason = String::from_utf8_lossy(&kv.value);
                let message = format!("the prefix {} is frozen: {reason}", go::quote(prefix));
                let prefix = Bytes::copy_from_slice(prefix);
                Some((prefix.clone(), Frozen { prefix, cause, message }))
            });
            *loaded = (version, Arc::new(freezes.collect()));
            if loaded.1.is_empty() {
                self.empty_version.store(version, Relaxed);
            }
        }
        Ok(Arc::clone(&loaded.1))
    }
}
