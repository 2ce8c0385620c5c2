//! The owners of leases, as last applied. Calls read them here, so that they need not wait for the apply stage.

use lease::{Lessor, Owner};
use std::collections::BTreeMap;
use std::num::NonZeroI64;

/// The leases that have an owner.
#[derive(Debug, Default)]
pub(crate) struct LeaseOwners {
    by_lease: BTreeMap<i64, NonZeroI64>,
    /// The number of leases of each owner that has any.
    counts: BTreeMap<NonZeroI64, u64>,
}

impl LeaseOwners {
    pub(crate) fn of(lessor: &Lessor) -> Self {
        let mut owners = Self::default();
        for lease in lessor.list() {
            owners.set(lease.id, lessor.owner(lease.id));
        }
        owners
    }

    pub(crate) fn set(&mut self, lease: i64, owner: Owner) {
        if let Some(previous) = self.by_lease.remove(&lease) {
            match self.count(previous) {
                1 => self.counts.remove(&previous),
                count => self.counts.insert(previous, count - 1),
            };
        }

        if let Some(owner) = owner {
            self.by_lease.insert(lease, owner);
            *self.counts.entry(owner).or_default() += 1;
        }
    }

    pub(crate) fn get(&self, lease: i64) -> Owner {
        self.by_lease.get(&lease).copied()
    }

    pub(crate) fn count(&self, owner: NonZeroI64) -> u64 {
        self.counts.get(&owner).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counts_follow_the_owners() {
        let [ann, bob] = [5, 6].map(|revision| NonZeroI64::new(revision).unwrap());
        let mut owners = LeaseOwners::default();
        for (lease, owner) in [(1, Some(ann)), (2, Some(ann)), (2, Some(bob)), (3, None)] {
            owners.set(lease, owner);
        }
        assert_eq!((owners.count(ann), owners.count(bob), owners.get(2)), (1, 1, Some(bob)));

        owners.set(1, None);
        assert_eq!((owners.count(ann), owners.get(1), owners.counts.len()), (0, None, 1));
    }
}
