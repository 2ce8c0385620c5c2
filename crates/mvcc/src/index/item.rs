//! [`Item`], the index entry of a revision. It occupies 40 bytes and owns no heap memory.

use backend::{Location, RestoredRevision, Revision};

/// The data that the index stores about a revision of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Item {
    /// The main revision, which is that of the transaction.
    main: i64,
    /// The revision that created the key.
    create: i64,
    version: i64,
    /// The sub revision (the position of the change in its transaction), shifted left by one bit. The lowest bit is set
    /// for a deletion.
    sub_and_tombstone: u32,
    location: Location,
}

impl Item {
    /// Creates the entry of a put at `revision`. The key was created at `create` and put `version` times since.
    #[must_use]
    pub fn put(revision: Revision, create: i64, version: i64, location: Location) -> Self {
        Self {
            main: revision.main,
            create,
            version,
            sub_and_tombstone: sub_and_tombstone(revision, false),
            location,
        }
    }

    /// Creates the entry of a deletion.
    #[must_use]
    pub fn tombstone(revision: Revision, location: Location) -> Self {
        let sub_and_tombstone = sub_and_tombstone(revision, true);
        Self { main: revision.main, create: 0, version: 0, sub_and_tombstone, location }
    }

    /// Creates the entry of a revision that the store has found on disk when it was opened.
    #[must_use]
    pub fn restored(found: &RestoredRevision<'_>) -> Self {
        match found.tombstone {
            true => Self::tombstone(found.revision, found.location),
            false => {
                Self::put(found.revision, found.create_revision, found.version, found.location)
            }
        }
    }

    /// Returns main and sub revision.
    #[must_use]
    pub fn revision(&self) -> Revision {
        Revision { main: self.main, sub: i64::from(self.sub_and_tombstone >> 1) }
    }

    /// Returns the main revision, which is that of the transaction. For a put, it is the `mod_revision` of the record.
    #[must_use]
    pub fn main(&self) -> i64 {
        self.main
    }

    /// Returns true if the revision is a deletion.
    #[must_use]
    pub fn is_tombstone(&self) -> bool {
        self.sub_and_tombstone & 1 == 1
    }

    /// Returns the revision that created the key, or 0 for a deletion.
    #[must_use]
    pub fn create_revision(&self) -> i64 {
        self.create
    }

    /// Returns the number of times that the key was put since its creation, or 0 for a deletion.
    #[must_use]
    pub fn version(&self) -> i64 {
        self.version
    }

    /// Returns the size of the record.
    #[must_use]
    pub fn bytes(&self) -> i64 {
        (self.location.value_len() as u64).cast_signed()
    }

    /// Returns the location of the record.
    #[must_use]
    pub fn location(&self) -> Location {
        self.location
    }
}

fn sub_and_tombstone(revision: Revision, tombstone: bool) -> u32 {
    let sub = u32::try_from(revision.sub).ok().filter(|sub| *sub < 1 << 31);
    sub.expect("a transaction has fewer than 2^31 changes") << 1 | u32::from(tombstone)
}
