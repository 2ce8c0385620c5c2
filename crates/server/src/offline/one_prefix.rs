//! [`OnePrefix`]: the content of a snapshot file that a tenant may receive.

use super::restore::KEY_BUCKET;
use apply::{Image, StateMachine};
use backend::{Bucket, KeyValue};
use bolt::{ItemCallback, Source};
use std::collections::HashSet;

/// The keys with a prefix and their leases, without users, roles, or the names of other keys.
pub(super) struct OnePrefix<'a> {
    image: Image,
    prefix: &'a [u8],
    /// As keys of the bucket `lease`.
    leases: HashSet<[u8; 8]>,
}

impl<'a> OnePrefix<'a> {
    pub(super) fn new(image: Image, machine: &StateMachine, prefix: &'a [u8]) -> Self {
        let lessor = machine.lessor();
        let has_key = |id: &i64| {
            lessor.keys(*id).is_some_and(|mut keys| keys.any(|key| key.starts_with(prefix)))
        };
        let leases =
            lessor.list().map(|lease| lease.id).filter(has_key).map(i64::to_be_bytes).collect();
        Self { image, prefix, leases }
    }
}

impl Source for OnePrefix<'_> {
    fn buckets(&mut self) -> bolt::Result<Vec<Vec<u8>>> {
        self.image.buckets()
    }

    fn visit(&mut self, bucket: &[u8], emit: &mut ItemCallback<'_>) -> bolt::Result<()> {
        let is = |known: Bucket| bucket == known.name().as_bytes();
        self.image.visit(bucket, &mut |key, value| {
            let is_kept = if bucket == KEY_BUCKET {
                // The record without a key sets the revision.
                KeyValue::parse(value)
                    .is_some_and(|kv| kv.key.is_empty() || kv.key.starts_with(self.prefix))
            } else if is(Bucket::Lease) {
                <[u8; 8]>::try_from(key).is_ok_and(|id| self.leases.contains(&id))
            } else {
                // Quorate's own entries can name other prefixes.
                is(Bucket::Cluster) || (is(Bucket::Meta) && !key.starts_with(b"quorate_"))
            };
            if is_kept { emit(key, value) } else { Ok(()) }
        })
    }
}
