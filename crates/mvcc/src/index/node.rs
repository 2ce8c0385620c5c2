//! The inner nodes of the index, which is a copy-on-write B+ tree, and changes of the tree: splitting, joining and
//! removing nodes.
//!
//! A change affects the nodes on the path from the root to a leaf. If a reader also uses such a node, `Arc::make_mut`
//! copies it first. Otherwise, the node is changed in place. A key is *live* at a revision if it exists and is not
//! deleted.

use super::item::Item;
use super::keys::Keys;
use super::leaf::{Delta, Leaf, i64_of};
use super::past_counts::PastCounts;
use super::space::Space;
use std::sync::Arc;

limits::limit! {
    /// Maximum number of children of a node of the index. A write copies the whole node if a reader uses it; a lower
    /// limit would make the tree deeper.
    pub(crate) const NODE_CHILDREN_MAX: usize = 32, random_min 3;
    /// Total size in bytes of the separator keys of an inner node of the index above which a write splits it. A node
    /// with fewer than four children is not split, because each half needs two. A write copies the whole node if a
    /// reader uses it.
    pub(crate) const NODE_KEY_BYTES_MAX: usize = 64 << 10, random_min 1;
}

#[derive(Clone, Debug)]
pub(crate) enum Node {
    Leaf(Arc<Leaf>),
    Inner(Arc<Inner>),
}

/// A subtree with its counters.
#[derive(Clone, Debug)]
pub(crate) struct Child {
    pub node: Node,
    pub space: Space,
    /// An upper bound of the newest revision of all keys. A compaction does not lower it.
    pub newest: i64,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Inner {
    /// The separators between the children. Separator `i` is greater than all keys of child `i`, and not greater than
    /// any key of child `i + 1`. `Keys` stores a number with each key, which is unused here and always 0.
    seps: Keys,
    children: Vec<Child>,
    pub past_counts: PastCounts,
}

/// Returns a node for a change. It is a copy if a reader uses the node.
fn change(inner: &mut Arc<Inner>) -> &mut Inner {
    let inner = Arc::make_mut(inner);
    inner.past_counts.clear();
    inner
}

/// The new right node after a split, and the separator before it.
pub(crate) struct Split {
    pub sep: Vec<u8>,
    pub right: Child,
}

impl Child {
    pub(crate) fn leaf(leaf: Leaf) -> Self {
        let (space, newest) = (leaf.space(0..leaf.len()), leaf.newest());
        Self { node: Node::Leaf(Arc::new(leaf)), space, newest }
    }

    pub(crate) fn inner(inner: Inner) -> Self {
        let space = inner.children.iter().map(|child| child.space).sum();
        let newest = inner.children.iter().map(|child| child.newest).max().unwrap_or_default();
        Self { node: Node::Inner(Arc::new(inner)), space, newest }
    }

    /// Returns true if the counters show that no key is live at revision `main`.
    pub(crate) fn has_no_live_keys(&self, main: i64) -> bool {
        self.space.keys == 0 && self.newest <= main
    }

    fn is_empty(&self) -> bool {
        match &self.node {
            Node::Leaf(leaf) => leaf.len() == 0,
            Node::Inner(inner) => inner.children.is_empty(),
        }
    }

    fn is_sparse(&self) -> bool {
        match &self.node {
            Node::Leaf(leaf) => leaf.is_sparse(),
            Node::Inner(inner) => inner.children.len() < NODE_CHILDREN_MAX.get() / 4,
        }
    }

    /// Appends a revision to the history of `key`. `is_last` is true if this is the rightmost subtree of the tree.
    /// Returns the change of the counters, and the new right node if this node was split.
    pub(crate) fn push(&mut self, key: &[u8], item: Item, is_last: bool) -> (Delta, Option<Split>) {
        self.newest = self.newest.max(item.main());
        let (delta, split) = match &mut self.node {
            Node::Leaf(leaf) => {
                let leaf = Arc::make_mut(leaf);
                let delta = leaf.push(key, item);
                (delta, leaf.exceeds_limit().then(|| split_leaf(leaf, key, is_last)))
            }
            Node::Inner(inner) => change(inner).push(key, item, is_last),
        };
        self.space +=
            delta.space - split.as_ref().map(|split| split.right.space).unwrap_or_default();
        (delta, split)
    }

    /// Removes the revisions of `key` that are obsolete after a compaction at `main`, and passes each to `dropped`.
    pub(crate) fn prune(
        &mut self,
        key: &[u8],
        main: i64,
        dropped: &mut impl FnMut(&Item),
    ) -> Delta {
        let delta = match &mut self.node {
            Node::Leaf(leaf) => match leaf.find(key) {
                Ok(index) => Arc::make_mut(leaf).prune(index, main, dropped),
                Err(_) => Delta::default(),
            },
            Node::Inner(inner) => change(inner).prune(key, main, dropped),
        };
        self.space += delta.space;
        delta
    }

    /// Appends the content of the neighbor `right` if both fit into one node, and returns true if they did. `sep` is
    /// the separator between them.
    fn join(&mut self, sep: &[u8], right: &Self) -> bool {
        match (&mut self.node, &right.node) {
            (Node::Leaf(left), Node::Leaf(right)) if left.fits(right) => {
                Arc::make_mut(left).append(right);
            }
            (Node::Inner(left), Node::Inner(right)) if left.fits(right) => {
                let left = change(left);
                left.seps.insert(left.seps.len(), sep, 0);
                left.seps.append(&right.seps, 0);
                left.children.extend(right.children.iter().cloned());
            }
            _ => return false,
        }
        self.space += right.space;
        self.newest = self.newest.max(right.newest);
        true
    }
}

/// Moves half of the keys to a new leaf. If `key` was appended at the end of the index, moves only this key, so that
/// keys in ascending order fill their leaves. The leaf must have at least two keys, which `exceeds_limit` implies.
fn split_leaf(leaf: &mut Leaf, key: &[u8], is_last: bool) -> Split {
    let is_appended = is_last && leaf.key(leaf.len() - 1) == key;
    let index = if is_appended { leaf.len() - 1 } else { leaf.len() / 2 };
    let right = leaf.split_off(index);
    let sep = separator(leaf.key(index - 1), right.key(0)).to_vec();
    leaf.shrink();
    Split { sep, right: Child::leaf(right) }
}

/// Returns the shortest string that is greater than `left`, and not greater than `right`. `left` must be less than
/// `right`.
pub(crate) fn separator<'a>(left: &[u8], right: &'a [u8]) -> &'a [u8] {
    let same = backend::common_prefix_len(left, right);
    &right[..(same + 1).min(right.len())]
}

impl Inner {
    /// Creates a node with these children in order, each with the separator before it. The separator of the first child
    /// is ignored.
    pub(crate) fn with_children(children: Vec<(Vec<u8>, Child)>) -> Self {
        let mut inner = Self::default();
        for (sep, child) in children {
            if !inner.children.is_empty() {
                inner.seps.insert(inner.seps.len(), &sep, 0);
            }
            inner.children.push(child);
        }
        inner
    }

    pub(crate) fn children(&self) -> &[Child] {
        &self.children
    }

    /// Returns the index of the child that can contain `key`.
    pub(crate) fn child_index(&self, key: &[u8]) -> usize {
        self.seps.count_up_to(key)
    }

    /// Returns the index of the last child that can contain keys less than `key`.
    pub(crate) fn last_child_below(&self, key: &[u8]) -> usize {
        self.seps.count_below(key)
    }

    /// Returns the child if the node has only one.
    pub(crate) fn only(&self) -> Option<&Child> {
        if let [only] = &*self.children { Some(only) } else { None }
    }

    /// Returns true if both nodes together fill at most three quarters of a node, which leaves space for new children.
    fn fits(&self, other: &Self) -> bool {
        self.children.len() + other.children.len() <= NODE_CHILDREN_MAX.get() * 3 / 4
    }

    fn push(&mut self, key: &[u8], item: Item, is_last: bool) -> (Delta, Option<Split>) {
        let index = self.child_index(key);
        let is_last = is_last && index + 1 == self.children.len();
        let (delta, split) = self.children[index].push(key, item, is_last);
        if let Some(Split { sep, right }) = split {
            self.seps.insert(index, &sep, 0);
            self.children.insert(index + 1, right);
        }
        let is_full = self.children.len() > NODE_CHILDREN_MAX.get()
            || (self.seps.byte_len() > NODE_KEY_BYTES_MAX.get() && self.children.len() >= 4);
        (delta, is_full.then(|| self.split(is_last)))
    }

    fn split(&mut self, is_last: bool) -> Split {
        let len = self.children.len();
        // At the right edge of the tree, move only two children, so that keys in ascending order fill their nodes.
        let index = if is_last { len - 2 } else { len / 2 };
        let children = self.children.split_off(index);
        let seps = self.seps.split_off(index);
        let sep = self.seps.get(index - 1).to_vec();
        self.seps.remove(index - 1);
        Split { sep, right: Child::inner(Self { seps, children, ..Self::default() }) }
    }

    fn prune(&mut self, key: &[u8], main: i64, dropped: &mut impl FnMut(&Item)) -> Delta {
        let index = self.child_index(key);
        let delta = self.children[index].prune(key, main, dropped);
        if delta.keys < 0 {
            self.join_or_remove(index);
        }
        delta
    }

    /// Removes the child at `index` if it is empty, or joins it with a neighbor if it has few keys. Called after a key
    /// was removed from it.
    fn join_or_remove(&mut self, index: usize) {
        if self.children[index].is_empty() {
            self.children.remove(index);
            if self.seps.len() > 0 {
                self.seps.remove(index.saturating_sub(1));
            }
        } else if self.children[index].is_sparse()
            && !self.join(index)
            && let Some(before) = index.checked_sub(1)
        {
            self.join(before);
        }
    }

    /// Joins the child at `index` with the next one if both fit into one node. Returns true if they were joined.
    fn join(&mut self, index: usize) -> bool {
        let [left, right] = match self.children.get_mut(index..index + 2) {
            Some([left, right]) => [left, right],
            _ => return false,
        };
        let joined = left.join(self.seps.get(index), right);
        if joined {
            self.children.remove(index + 1);
            self.seps.remove(index);
        }
        joined
    }

    /// Returns the sum of the children's counters, and the number of children.
    #[cfg(test)]
    pub(crate) fn counted(&self) -> (Space, usize) {
        (self.children.iter().map(|child| child.space).sum(), self.children.len())
    }
}

impl Node {
    /// Returns the root of an empty tree: a `Child` with an empty leaf.
    pub(crate) fn empty() -> Child {
        Child::leaf(Leaf::default())
    }

    /// Returns the number of keys or children of the node itself.
    pub(crate) fn len(&self) -> i64 {
        match self {
            Self::Leaf(leaf) => i64_of(leaf.len()),
            Self::Inner(inner) => i64_of(inner.children.len()),
        }
    }
}
