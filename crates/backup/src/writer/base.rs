//! The figures that decide when the next base is due.

use crate::catalog::pieces;
use crate::name::Name;
use crate::{Catalog, Timeline};

/// The number of bases in one period of retention.
pub(super) const BASES_PER_RETENTION: i64 = 7;

/// The base from which the newest state would be restored.
#[derive(Debug, Clone, Copy)]
pub(super) struct Base {
    /// The last piece.
    pub name: Name,
    pub bytes: u64,
    pub later_bytes: u64,
}

impl Base {
    pub(super) fn of(catalog: &Catalog, timeline: &Timeline) -> Option<Self> {
        let base = timeline.current_base()?;
        let later = timeline.parts.iter().map(|part| part.name).filter(|part| part.end > base.end);
        Some(Self {
            name: base,
            bytes: catalog.bytes(pieces(base)),
            later_bytes: catalog.bytes(later),
        })
    }
}
