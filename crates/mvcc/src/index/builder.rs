//! Builds the index, a B+ tree, from sorted keys when a member starts: first the leaves, and then the levels above
//! them.
//!
//! The *separator* between two neighboring nodes is a byte string that is greater than all keys of the left node, and
//! not greater than any key of the right node.

use super::item::Item;
use super::leaf::{LEAF_KEYS_MAX, Leaf, i64_of};
use super::node::{Child, Inner, NODE_CHILDREN_MAX, separator};
use super::{Index, Node};

/// Returns the number of keys or children that a new node has at first. An eighth of `max` stays free for keys that are
/// added later. The result is not below `min`.
fn initial_len(max: usize, min: usize) -> usize {
    (max * 7 / 8).max(min)
}

/// Builder of an index.
#[derive(Debug, Default)]
pub struct IndexBuilder {
    /// The leaves in order, each with the separator between it and the previous leaf.
    finished_leaves: Vec<(Vec<u8>, Child)>,
    /// The scratch buffer in which each leaf is built. `end_leaf` copies the finished leaf, and clears the buffer for
    /// the next one. Growing a new buffer for each leaf would take half of the time that a member needs to start.
    leaf: Leaf,
    /// The separator before the current leaf; empty for the first leaf.
    sep: Vec<u8>,
    key_count: usize,
}

impl IndexBuilder {
    /// Adds a key, which must be greater than the previous ones, with its revisions in ascending order. Does nothing if
    /// there are no revisions.
    pub fn push(&mut self, key: &[u8], revisions: &[Item]) {
        if revisions.is_empty() {
            return;
        }
        // Even a few keys can together exceed the size limit of a leaf.
        if self.leaf.len() >= initial_len(LEAF_KEYS_MAX.get(), 1) || self.leaf.exceeds_limit() {
            let sep = separator(self.leaf.key(self.leaf.len() - 1), key).to_vec();
            self.end_leaf();
            self.sep = sep;
        }
        self.leaf.append_key(key, revisions);
        self.key_count += 1;
    }

    fn end_leaf(&mut self) {
        self.finished_leaves.push((std::mem::take(&mut self.sep), Child::leaf(self.leaf.clone())));
        self.leaf.clear();
    }

    /// Returns the index.
    #[must_use]
    pub fn finish(mut self) -> Index {
        if self.leaf.len() > 0 {
            self.end_leaf();
        }
        let children_per_node = initial_len(NODE_CHILDREN_MAX.get(), 2);
        let mut level = self.finished_leaves;
        while level.len() > 1 {
            let mut above = Vec::with_capacity(level.len() / children_per_node + 1);
            let mut rest = level.into_iter().peekable();
            while rest.peek().is_some() {
                let mut children: Vec<_> = rest.by_ref().take(children_per_node).collect();
                // If only one child remains, add it to this node, to avoid a node with a single child.
                if rest.len() == 1 {
                    children.extend(rest.next());
                }
                let sep = children[0].0.clone();
                above.push((sep, Child::inner(Inner::with_children(children))));
            }
            level = above;
        }
        let root = level.pop().map_or_else(Node::empty, |(_, root)| root);
        Index { added: root.space, root, keys: i64_of(self.key_count) }
    }
}
