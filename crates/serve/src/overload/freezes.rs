//! Rejects the writes to frozen prefixes, also those of root. The end of a lease still deletes its keys.

use super::changes::{Change, PossibleChanges};
use super::rule_error;
use crate::status::read_status;
use bytes::Bytes;
use grpc::{Code, Status};
use mvcc::{RangeQuery, Read as _};
use parking_lot::Mutex;
use server::{Identity, Server};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use usage::PrefixMap;
use usage::reserved::{self, FREEZES, FREEZES_END, Freeze};

/// The freezes in a member's store.
#[derive(Default)]
pub(crate) struct Freezes {
    /// The last [`Server::rules_version`] without any freeze.
    empty_version: AtomicU64,
    loaded: Mutex<(u64, Arc<PrefixMap<Frozen>>)>,
}

struct Frozen {
    cause: Freeze,
    message: String,
}

impl Freezes {
    #[inline]
    pub(crate) fn check(
        &self,
        server: &Server,
        request: &impl PossibleChanges,
        identity: &Identity,
        is_undo: bool,
    ) -> Result<(), Status> {
        if server.rules_version() == self.empty_version.load(Relaxed) {
            return Ok(());
        }
        let (freezes, mut result) = (self.current(server)?, Ok(()));
        let passes = |frozen: &Frozen| {
            is_undo
                && frozen.cause == Freeze::Tenant
                && server.auth().check_admin(identity.info()).is_ok()
        };
        request.visit(&mut |change: Change<'_>| {
            let (key, range_end) = change.range();
            let frozen = freezes.overlapping(key, range_end).find(|frozen| !passes(frozen));
            if let Some(frozen) = frozen.filter(|_| !reserved::contains(key, range_end)) {
                // The reason is not for other tenants.
                result = Err(match server.auth().check_write(identity.info(), key, range_end) {
                    Ok(()) => rule_error::new(
                        Status::new(Code::FailedPrecondition, frozen.message.clone()),
                        "freeze",
                    ),
                    Err(denied) => denied.into(),
                });
            }
        });
        result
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
                Some((Bytes::copy_from_slice(prefix), Frozen { cause, message }))
            });
            *loaded = (version, Arc::new(freezes.collect()));
            if loaded.1.is_empty() {
                self.empty_version.store(version, Relaxed);
            }
        }
        Ok(Arc::clone(&loaded.1))
    }
}
