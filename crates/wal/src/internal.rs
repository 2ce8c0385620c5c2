//! The parts that only Quorate's own crates use. Any release can change them.

pub use crate::pieces::{Gap, Piece, read_pieces};
pub use crate::read::{read_all, read_from, read_sparingly, valid_snapshot_entries_from, verify};
pub use crate::remains::{Remains, is_from_restore, replace, set_aside};
pub use crate::replay::Spill;
pub use crate::tail::Tail;
pub use crate::wal::Locked;
pub use crate::wal::scrub::{WrittenEnd, WrittenSegment};

/// Group commit: waiting appends are combined into one write and one sync.
pub mod stage {
    pub use crate::stage::*;
}
