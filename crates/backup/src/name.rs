//! The names of objects. They describe the whole backup, so that one listing is enough to plan a restore.

use std::fmt;

/// A place in the log. After the entry `index`, the cluster had reached at least this revision and time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The last applied entry.
    pub index: u64,
    /// The revision of the keys after that entry.
    pub revision: i64,
    /// Milliseconds since 1970.
    pub time: i64,
}

/// The first ancestor of a run, and the revision at which it has started. It names their folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Root {
    pub id: u64,
    pub revision: i64,
}

impl Root {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (id, revision) = text.split_once('_').filter(|(id, _)| id.len() == 16)?;
        Some(Self { id: u64::from_str_radix(id, 16).ok()?, revision: revision.parse().ok()? })
    }
}

impl fmt::Display for Root {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}_{}", self.id, self.revision)
    }
}

/// The objects that one writer has uploaded without an interruption.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Run {
    pub root: Root,
    pub id: u64,
    /// The run that this one continues, or 0.
    pub parent: u64,
    /// The index after which it starts.
    pub start: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Part,
    /// A part whose entries can be much older than their time.
    LatePart,
    /// Several parts in one object.
    Merged,
    BasePiece,
    LastBasePiece,
    /// Records that parts were deleted on purpose.
    Expired,
}

const KINDS: [(Kind, &str); 6] = [
    (Kind::Part, "part"),
    (Kind::LatePart, "late"),
    (Kind::Merged, "parts"),
    (Kind::BasePiece, "piece"),
    (Kind::LastBasePiece, "base"),
    (Kind::Expired, "expired"),
];

impl Kind {
    pub(crate) fn has_entries(self) -> bool {
        matches!(self, Self::Part | Self::LatePart | Self::Merged)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name {
    pub run: Run,
    /// The index before the first entry, or the number of the base's earlier pieces.
    pub after: u64,
    pub end: Position,
    pub kind: Kind,
}

impl Name {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let fields: Vec<&str> = text.split(['/', '-', '.']).collect();
        let [root, id, parent, start, after, index, revision, time, kind] = fields[..] else {
            return None;
        };
        let hex = |text| u64::from_str_radix(text, 16).ok();
        let unsigned = |text: &str| text.parse().ok().map(i64::cast_unsigned);
        let name = Self {
            run: Run {
                root: Root::parse(root)?,
                id: hex(id)?,
                parent: hex(parent)?,
                start: unsigned(start)?,
            },
            after: unsigned(after)?,
            end: Position {
                index: unsigned(index)?,
                revision: revision.parse().ok()?,
                time: time.parse().ok()?,
            },
            kind: KINDS.iter().find(|(_, known)| *known == kind)?.0,
        };
        (name.to_string() == text).then_some(name)
    }

    /// Returns true for a part without entries. It only shows that its cluster was running at its time.
    pub(crate) fn is_sign_of_life(&self) -> bool {
        self.kind == Kind::Part && self.after == self.end.index
    }

    /// Returns a text that sorts just before all names with this `run` and `after`.
    pub(crate) fn stem(&self) -> String {
        let Run { root, id, parent, start } = self.run;
        // With the padding, new parts sort last, so that a listing in pages skips none.
        format!("{root}/{id:016x}-{parent:x}-{start}-{:014}", self.after)
    }

    pub(crate) fn damaged(&self, reason: &'static str) -> crate::Error {
        crate::Error::Damaged(self.to_string(), reason)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Position { index, revision, time } = self.end;
        write!(f, "{}-{index}-{revision}-{time}.{}", self.stem(), KINDS[self.kind as usize].1)
    }
}
