//! The index of [`crate::Mvcc`]: all keys with their history in memory, as a copy-on-write B+tree.
//!
//! There is a single writer. A reader clones the root, which only increases a reference count, and can read it while
//! the writer continues: if a reader uses a node, the writer changes a copy of it. The index contains the location of
//! each record, but no values. The index does not track which changes are committed, so the caller decides when to
//! publish a root to readers.
//!
//! A parameter `main` is a main revision, as in etcd: the number of a transaction, without the sub revision. A key is
//! live at a revision if it exists then: it was created, and not deleted since.
//!
//! Invariants:
//! - Each subtree has counters: the number of its live keys, their bytes, and an upper bound of its newest revision. So counting
//!   the keys of a range takes O(log n), plus the time for the leaves that changed since the requested revision, unless an
//!   earlier count at that revision has visited them.
//! - A leaf has one buffer for its keys, and another one for the newest few revisions of each key. A key has no
//!   allocation of its own, unless it has many revisions.

mod builder;
mod history;
mod item;
mod keys;
mod leaf;
mod node;
mod older_revisions;
mod past_counts;
mod revision_chunks;
mod space;

pub use builder::IndexBuilder;
pub use history::History;
pub use item::Item;
pub use space::Space;

use leaf::i64_of;
use node::{Child, Inner, Node, Split};
use std::ops::{ControlFlow, Range};

/// A range of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyRange<'a> {
    /// A single key.
    One(&'a [u8]),
    /// All keys from this one on.
    From(&'a [u8]),
    /// All keys from the first one (inclusive) to the second one (exclusive).
    Between(&'a [u8], &'a [u8]),
}

impl<'a> KeyRange<'a> {
    /// Creates a range from the fields of a request. As in etcd, an empty `range_end` means a single key, and a single
    /// zero byte means all keys from `key` on.
    #[must_use]
    pub fn new(key: &'a [u8], range_end: &'a [u8]) -> Self {
        match range_end {
            [] => Self::One(key),
            [0] => Self::From(key),
            end => Self::Between(key, end),
        }
    }

    /// Returns true if both ranges have a key in common.
    #[must_use]
    pub fn overlaps(self, other: KeyRange<'_>) -> bool {
        let first = self.first().max(other.first());
        self.contains(first) && other.contains(first)
    }

    /// Returns true if the range has this key.
    #[must_use]
    pub fn contains(self, key: &[u8]) -> bool {
        match self {
            Self::One(only) => key == only,
            Self::From(first) => key >= first,
            Self::Between(first, end) => (first..end).contains(&key),
        }
    }

    fn first(self) -> &'a [u8] {
        let (Self::One(first) | Self::From(first) | Self::Between(first, _)) = self;
        first
    }

    /// All keys.
    pub const ALL: KeyRange<'static> = KeyRange::From(b"");
}

/// The order in which a visit passes the keys.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Direction {
    Ascending,
    Descending,
}

impl Direction {
    #[inline]
    fn order(self, mut positions: Range<usize>) -> impl Iterator<Item = usize> {
        std::iter::from_fn(move || match self {
            Self::Ascending => positions.next(),
            Self::Descending => positions.next_back(),
        })
    }
}

/// The tree. A clone is a snapshot, and only increases a reference count.
#[derive(Clone, Debug)]
pub struct Index {
    root: Child,
    /// The number of keys.
    keys: i64,
    /// The sum of all revisions that were ever added.
    added: Space,
}

impl Default for Index {
    fn default() -> Self {
        Self { root: Node::empty(), keys: 0, added: Space::default() }
    }
}

impl Index {
    /// Returns the number of keys, including deleted ones that no compaction has removed yet.
    #[must_use]
    pub fn len(&self) -> i64 {
        self.keys
    }

    /// Returns true if there are no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys == 0
    }

    /// Returns the history of `key`.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<History<'_>> {
        let mut node = &self.root.node;
        loop {
            match node {
                Node::Leaf(leaf) => return leaf.find(key).ok().map(|index| leaf.history(index)),
                Node::Inner(inner) => node = &inner.children()[inner.child_index(key)].node,
            }
        }
    }

    /// Appends a revision, which must be greater than all others of its key.
    pub fn push(&mut self, key: &[u8], item: Item) {
        self.added += Space::of_item(&item);
        let (delta, split) = self.root.push(key, item, true);
        self.keys += delta.keys;
        if let Some(Split { sep, right }) = split {
            let left = std::mem::replace(&mut self.root, Node::empty());
            let children = vec![(Vec::new(), left), (sep, right)];
            self.root = Child::inner(Inner::with_children(children));
        }
    }

    /// Removes the revisions of `key` that are obsolete after a compaction at `main`, and passes each to `dropped`.
    /// Then removes root nodes that have only one child.
    pub fn prune(&mut self, key: &[u8], main: i64, dropped: &mut impl FnMut(&Item)) {
        let delta = self.root.prune(key, main, dropped);
        self.keys += delta.keys;
        loop {
            let only = match &self.root.node {
                Node::Inner(inner) => inner.only().cloned(),
                Node::Leaf(_) => None,
            };
            match only {
                Some(only) => self.root = only,
                // The root has no keys or children. Replace it with an empty leaf.
                None if self.root.node.len() == 0 => return self.root = Node::empty(),
                None => return,
            }
        }
    }

    /// Returns the number of keys in `range` that are live at revision `main`.
    #[must_use]
    pub fn count(&self, range: KeyRange<'_>, main: i64) -> i64 {
        match range {
            KeyRange::One(key) => {
                i64::from(self.get(key).is_some_and(|history| history.at(main).is_some()))
            }
            KeyRange::From(from) => count(&self.root, Some(from), None, main),
            KeyRange::Between(from, end) if from < end => {
                count(&self.root, Some(from), Some(end), main)
            }
            KeyRange::Between(..) => 0,
        }
    }

    /// Returns the present space of the keys in `range`.
    #[must_use]
    pub fn space(&self, range: KeyRange<'_>) -> Space {
        match range {
            KeyRange::One(key) => self.get(key).map(Space::of_history).unwrap_or_default(),
            KeyRange::From(from) => space(&self.root, Some(from), None),
            KeyRange::Between(from, end) if from < end => space(&self.root, Some(from), Some(end)),
            KeyRange::Between(..) => Space::default(),
        }
    }

    /// Returns a sum that only increases. Between two states, no range grows by more than this sum does.
    #[must_use]
    pub fn added(&self) -> Space {
        self.added
    }

    /// Continues the sum of an index that this one replaces.
    pub(crate) fn continue_sum(&mut self, previous: &Self) {
        self.added += previous.added;
    }

    /// Passes the keys in `range` to `on_key` in order, until it returns `Break`. Skips subtrees in which no key has
    /// changed at revision `since` or later; 0 skips nothing. `on_key` receives all keys of the other subtrees,
    /// including unchanged ones.
    pub fn visit(
        &self,
        range: KeyRange<'_>,
        since: i64,
        on_key: impl FnMut(&[u8], History<'_>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        self.visit_unless(range, Direction::Ascending, |child, _| child.newest < since, on_key)
    }

    /// Like [`Self::visit`], for a read at revision `main`. Also skips subtrees in which no key is live then.
    pub(crate) fn visit_at(
        &self,
        range: KeyRange<'_>,
        (since, main): (i64, i64),
        direction: Direction,
        mut on_key: impl FnMut(&[u8], &Item) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        self.visit_unless(
            range,
            direction,
            |child, _| child.newest < since || child.has_no_live_keys(main),
            |key, history| match history.at(main) {
                Some(item) => on_key(key, item),
                None => ControlFlow::Continue(()),
            },
        )
    }

    /// Passes the keys in `range` that are live at revision `main` to `on_key` in order, until it returns `Break`.
    ///
    /// `should_skip` lets the caller skip a whole leaf, which is much faster than reading each key. It is called for
    /// leaves that lie inside the range and have not changed after `main`. It receives the concatenated keys of the
    /// leaf, including deleted ones, and the number of live keys. For example, a search skips the leaf if its text does
    /// not occur in these bytes.
    pub fn visit_live(
        &self,
        range: KeyRange<'_>,
        main: i64,
        mut should_skip: impl FnMut(&[u8], i64) -> bool,
        mut on_key: impl FnMut(&[u8], &Item) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let mut skip_leaf = |child: &Child| match &child.node {
            Node::Leaf(leaf) => {
                child.newest <= main && should_skip(leaf.key_bytes(), child.space.keys)
            }
            Node::Inner(_) => false,
        };
        self.visit_unless(
            range,
            Direction::Ascending,
            |child, is_inside| child.has_no_live_keys(main) || (is_inside && skip_leaf(child)),
            |key, history| match history.at(main) {
                Some(item) => on_key(key, item),
                None => ControlFlow::Continue(()),
            },
        )
    }

    /// Passes the keys in `range` to `on_key` in order, until it returns `Break`. Skips subtrees for which
    /// `should_skip` returns true. Its second argument is true if the range certainly includes the whole subtree.
    fn visit_unless(
        &self,
        range: KeyRange<'_>,
        direction: Direction,
        mut should_skip: impl FnMut(&Child, bool) -> bool,
        mut on_key: impl FnMut(&[u8], History<'_>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        match range {
            KeyRange::One(key) => match self.get(key) {
                Some(history) => on_key(key, history),
                None => ControlFlow::Continue(()),
            },
            KeyRange::From(from) => {
                visit(&self.root, Some(from), None, direction, &mut should_skip, &mut on_key)
            }
            KeyRange::Between(from, end) if from < end => {
                visit(&self.root, Some(from), Some(end), direction, &mut should_skip, &mut on_key)
            }
            KeyRange::Between(..) => ControlFlow::Continue(()),
        }
    }
}

/// The first key of a range, or its exclusive end. `None` means that the bound excludes no key of the current subtree.
type Bound<'a> = Option<&'a [u8]>;

/// Returns the number of keys of a subtree that are between the bounds and live at revision `main`. The counter
/// describes the newest state, so it is used only if the subtree has not changed after `main`.
fn count(child: &Child, from: Bound<'_>, end: Bound<'_>, main: i64) -> i64 {
    if from.is_none() && end.is_none() && child.newest <= main {
        return child.space.keys;
    }
    match &child.node {
        Node::Leaf(leaf) => {
            let first = from.map_or(0, |from| leaf.count_below(from));
            let end_index = end.map_or(leaf.len(), |end| leaf.count_below(end));
            let live = (first..end_index).filter(|index| leaf.history(*index).at(main).is_some());
            i64_of(live.count())
        }
        Node::Inner(inner) => {
            let (first, last) = child_range(inner, from, end);
            let parts = (first..=last).map(|index| {
                let (from, end) = child_bounds(index, first, last, from, end);
                count(&inner.children()[index], from, end, main)
            });
            match (from, end) {
                (None, None) => inner.past_counts.at(main, || parts.sum()),
                _ => parts.sum(),
            }
        }
    }
}

fn space(child: &Child, from: Bound<'_>, end: Bound<'_>) -> Space {
    match &child.node {
        _ if from.is_none() && end.is_none() => child.space,
        Node::Leaf(leaf) => {
            let first = from.map_or(0, |from| leaf.count_below(from));
            leaf.space(first..end.map_or(leaf.len(), |end| leaf.count_below(end)))
        }
        Node::Inner(inner) => {
            let (first, last) = child_range(inner, from, end);
            let parts = (first..=last).map(|index| {
                let (from, end) = child_bounds(index, first, last, from, end);
                space(&inner.children()[index], from, end)
            });
            parts.sum()
        }
    }
}

fn visit(
    child: &Child,
    from: Bound<'_>,
    end: Bound<'_>,
    direction: Direction,
    should_skip: &mut impl FnMut(&Child, bool) -> bool,
    on_key: &mut impl FnMut(&[u8], History<'_>) -> ControlFlow<()>,
) -> ControlFlow<()> {
    if should_skip(child, from.is_none() && end.is_none()) {
        return ControlFlow::Continue(());
    }
    match &child.node {
        Node::Leaf(leaf) => {
            let first = from.map_or(0, |from| leaf.count_below(from));
            let end_index = end.map_or(leaf.len(), |end| leaf.count_below(end));
            direction
                .order(first..end_index)
                .try_for_each(|index| on_key(leaf.key(index), leaf.history(index)))
        }
        Node::Inner(inner) => {
            let (first, last) = child_range(inner, from, end);
            direction.order(first..last + 1).try_for_each(|index| {
                let (from, end) = child_bounds(index, first, last, from, end);
                visit(&inner.children()[index], from, end, direction, should_skip, on_key)
            })
        }
    }
}

/// Returns the indexes of the first and the last child that can have keys between the bounds.
fn child_range(inner: &Inner, from: Bound<'_>, end: Bound<'_>) -> (usize, usize) {
    let first = from.map_or(0, |from| inner.child_index(from));
    let last = end.map_or(inner.children().len() - 1, |end| inner.last_child_below(end));
    (first, last)
}

/// Returns the bounds that can exclude keys of the child at `index`. Only the first and the last child can have keys
/// outside of the range.
fn child_bounds<'a>(
    index: usize,
    first: usize,
    last: usize,
    from: Bound<'a>,
    end: Bound<'a>,
) -> (Bound<'a>, Bound<'a>) {
    (from.filter(|_| index == first), end.filter(|_| index == last))
}

#[cfg(test)]
mod tests;
