//! [`Tree`], which packs sorted items into leaves, and leaves into branches, from the bottom up. `writer.rs` uses one
//! for each bucket, and one for the list of buckets.
//!
//! The file consists of *slots*, each with `page_bytes` bytes and one id. A *page* is an encoded leaf or branch. A
//! large page occupies several slots; bbolt calls the additional ones its overflow. To *cut* a page means to finish it:
//! it receives no further elements, gets its id, and is written to the output (the `Sink`).
//!
//! ```text
//! push ->  [ leaf, open ] -> cut: gets the next page id, goes to the sink
//!                              | first key, id
//!          [ branch, previous ] [ branch, open ]     one such pair for each level
//!                              | first key, id
//!          [ branch, previous ] [ branch, open ]
//! ```
//! Invariants:
//! - Pages are written in the order of their ids, children before their parents.
//! - Only the open leaf and two branches for each level are in memory. A branch needs at least two children, but the
//!   last branch of a level can end up with one. It then takes a child from the previous branch, which must therefore
//!   not be written yet.
//! - The key of a child in a branch is the child's first key. bbolt relies on this when it changes the child later.
//! - Pages are filled to 90 % of a slot, which is the fill percent that etcd sets for appends. Large items would leave
//!   much of a slot unused: a leaf for each value of 4 KiB would double the size of the file. Instead, several large
//!   items share a leaf that occupies several slots.

use crate::Result;
use crate::page::{
    BranchElement, BucketHeader, COUNT_MAX, ELEMENT_BYTES, FIRST_ID, LeafElement, PageKind,
    ValueKind, element_at, header,
};

/// At most 1 / `PADDING_DIVISOR` of a written leaf should be padding. If the leaf would have more padding, it gets the
/// next item too, as long as the leaf then fits into `SHARED_PAGES_MAX` slots.
const PADDING_DIVISOR: usize = 8;

limits::limit! {
    /// Maximum number of pages of a database leaf that contains several large items. bbolt writes all of these pages
    /// when it changes one of the items.
    pub(crate) const SHARED_PAGES_MAX: usize = 16, random_min 1;
}

/// Receives the finished pages. `writer.rs` builds each tree twice: first to compute the layout, and then to write the
/// pages to a sink.
pub(crate) trait Sink {
    /// Writes the next page, which fills one or more whole slots.
    fn page(&mut self, bytes: &[u8]) -> Result<()>;
}

/// Assigns page ids in ascending order, and pads pages to whole slots.
pub(crate) struct Pages<'a> {
    /// `None` in the first pass, which only computes the layout.
    sink: Option<&'a mut dyn Sink>,
    page_bytes: usize,
    /// The next free id.
    next_id: u64,
    scratch: Vec<u8>,
}

impl<'a> Pages<'a> {
    pub(crate) fn new(sink: Option<&'a mut dyn Sink>, page_bytes: usize) -> Self {
        Self { sink, page_bytes, next_id: FIRST_ID, scratch: Vec::new() }
    }

    /// Returns the high-water mark, which is bbolt's term for the first unused page id.
    pub(crate) fn mark(&self) -> u64 {
        self.next_id
    }

    /// Assigns the next id to a complete node, writes its page if there is a sink, and returns the id.
    fn cut(&mut self, node: &Node) -> Result<u64> {
        let id = self.next_id;
        let slots = node.bytes().div_ceil(self.page_bytes);
        if let Some(sink) = &mut self.sink {
            let overflow = u32::try_from(slots - 1).expect("values are below 2^31 bytes");
            self.scratch.clear();
            node.encode(id, overflow, &mut self.scratch);
            self.scratch.resize(slots * self.page_bytes, 0);
            sink.page(&self.scratch)?;
            // Release the memory after a page with a large value, because such pages are rare.
            self.scratch.shrink_to(16 * self.page_bytes);
        }
        self.next_id += slots as u64;
        Ok(id)
    }

    /// Returns the number of bytes up to which a page is filled, like etcd's fill percent for appends.
    fn fill_limit(&self) -> usize {
        self.page_bytes * 9 / 10
    }

    /// Returns true if an item should be added to the open leaf `leaf`, and false if it should start a new leaf.
    /// `data_bytes` is the total size of the item's key and value.
    fn should_add_to_leaf(&self, leaf: &Node, data_bytes: usize) -> bool {
        if leaf.fits(data_bytes, self.fill_limit()) {
            return true;
        }
        let padded_bytes = leaf.bytes().div_ceil(self.page_bytes) * self.page_bytes;
        let wastes_space = (padded_bytes - leaf.bytes()) * PADDING_DIVISOR > padded_bytes;
        wastes_space && leaf.fits(data_bytes, SHARED_PAGES_MAX.get() * self.page_bytes)
    }

    /// Returns the maximum size of a leaf that is stored inline in the value of its bucket, like bbolt's
    /// `maxInlineBucketSize`.
    fn inline_max(&self) -> usize {
        self.page_bytes / 4
    }
}

/// A tree under construction: that of a bucket, or that of the list of buckets.
#[derive(Debug)]
pub(crate) struct Tree {
    leaf: Node,
    /// The levels of branches above the leaves, starting with the lowest.
    levels: Vec<Level>,
    /// The last added key.
    last: Option<Vec<u8>>,
}

impl Tree {
    pub(crate) fn new() -> Self {
        Self { leaf: Node::new(PageKind::Leaf), levels: Vec::new(), last: None }
    }

    /// Returns the last added key.
    pub(crate) fn last(&self) -> Option<&[u8]> {
        self.last.as_deref()
    }

    /// Adds an item. The caller must have checked the lengths of key and value, and that the keys are ascending.
    pub(crate) fn push(
        &mut self,
        pages: &mut Pages<'_>,
        key: &[u8],
        kind: ValueKind,
        value: &[u8],
    ) -> Result<()> {
        if !pages.should_add_to_leaf(&self.leaf, key.len() + value.len()) {
            self.cut_leaf(pages)?;
        }
        self.leaf.push_item(key, kind, value);
        let last = self.last.get_or_insert_default();
        last.clear();
        last.extend_from_slice(key);
        Ok(())
    }

    /// Finishes the tree of a bucket, and returns the value of the bucket in the list of buckets.
    pub(crate) fn finish_bucket(self, pages: &mut Pages<'_>) -> Result<Vec<u8>> {
        if self.levels.is_empty() && self.leaf.bytes() <= pages.inline_max() {
            // A small bucket is stored inline: its root is 0, and its only leaf follows with id 0 and no overflow.
            let mut value = BucketHeader { root: 0, sequence: 0 }.encode().to_vec();
            self.leaf.encode(0, 0, &mut value);
            return Ok(value);
        }
        let root = self.finish_root(pages)?;
        Ok(BucketHeader { root, sequence: 0 }.encode().to_vec())
    }

    /// Finishes the tree and returns the id of its root page. An empty tree also has a root page, because the meta
    /// pages must refer to it.
    pub(crate) fn finish_root(mut self, pages: &mut Pages<'_>) -> Result<u64> {
        self.cut_leaf(pages)?;
        let mut level = 0;
        loop {
            let current = std::mem::replace(&mut self.levels[level], Level::new());
            match current.finish(pages)? {
                FinishedLevel::Root(id) => return Ok(id),
                FinishedLevel::Branches(branches) => {
                    for (key, id) in branches {
                        self.push_child(pages, level + 1, &key, id)?;
                    }
                }
            }
            level += 1;
        }
    }

    /// Cuts the open leaf, and adds it to the lowest level of branches. Only an empty tree cuts an empty leaf.
    fn cut_leaf(&mut self, pages: &mut Pages<'_>) -> Result<()> {
        let leaf = std::mem::replace(&mut self.leaf, Node::new(PageKind::Leaf));
        let id = pages.cut(&leaf)?;
        self.push_child(pages, 0, leaf.first_key(), id)
    }

    /// Adds a child to a level of branches. If this cuts a branch, adds the branch to the next level.
    fn push_child(
        &mut self,
        pages: &mut Pages<'_>,
        level: usize,
        key: &[u8],
        id: u64,
    ) -> Result<()> {
        if level == self.levels.len() {
            self.levels.push(Level::new());
        }
        match self.levels[level].push(pages, key, id)? {
            None => Ok(()),
            Some((key, id)) => self.push_child(pages, level + 1, &key, id),
        }
    }
}

/// A level of branches. At the end, a level with a single child is dropped, and the child is the root of the tree.
#[derive(Debug)]
struct Level {
    /// The full branch before the open one. It is cut only when the open branch is full too, because `finish` may have
    /// to move its last child to the open branch.
    previous: Option<Node>,
    /// The branch to which children are added.
    open: Node,
}

enum FinishedLevel {
    /// The level has a single child, which is the root of the tree.
    Root(u64),
    /// First keys and ids of the remaining branches.
    Branches(Vec<(Vec<u8>, u64)>),
}

impl Level {
    fn new() -> Self {
        Self { previous: None, open: Node::new(PageKind::Branch) }
    }

    /// Adds a child. If this cuts the previous branch, returns that branch's first key and id.
    fn push(
        &mut self,
        pages: &mut Pages<'_>,
        key: &[u8],
        id: u64,
    ) -> Result<Option<(Vec<u8>, u64)>> {
        let mut cut_branch = None;
        // A branch has at least two children, even if long keys then exceed the page. Otherwise,
        // the next level would not be smaller than this one, and the tree would have no root.
        if self.open.count() >= 2 && !self.open.fits(key.len(), pages.fill_limit()) {
            let full = std::mem::replace(&mut self.open, Node::new(PageKind::Branch));
            if let Some(previous) = self.previous.replace(full) {
                let id = pages.cut(&previous)?;
                cut_branch = Some((previous.first_key().to_vec(), id));
            }
        }
        self.open.push_child(key, id);
        Ok(cut_branch)
    }

    /// Cuts the remaining branches of the level.
    fn finish(mut self, pages: &mut Pages<'_>) -> Result<FinishedLevel> {
        let Some(mut previous) = self.previous.take() else {
            if self.open.count() == 1 {
                return Ok(FinishedLevel::Root(self.open.child(0)));
            }
            let id = pages.cut(&self.open)?;
            return Ok(FinishedLevel::Branches(vec![(self.open.first_key().to_vec(), id)]));
        };
        if self.open.count() == 1 {
            if previous.count() == 2 {
                // If the previous branch gave one of its two children to the open one, it would
                // have a single child. So all three children share one branch, with overflow if necessary.
                previous.push_child(self.open.first_key(), self.open.child(0));
                let id = pages.cut(&previous)?;
                return Ok(FinishedLevel::Branches(vec![(previous.first_key().to_vec(), id)]));
            }
            // The open branch needs a second child, and takes the last one of the previous branch.
            let last = previous.count() - 1;
            let mut open = Node::new(PageKind::Branch);
            open.push_child(previous.key(last), previous.child(last));
            open.push_child(self.open.first_key(), self.open.child(0));
            previous.pop();
            self.open = open;
        }
        let mut branches = Vec::with_capacity(2);
        for node in [previous, self.open] {
            let id = pages.cut(&node)?;
            branches.push((node.first_key().to_vec(), id));
        }
        Ok(FinishedLevel::Branches(branches))
    }
}

/// A leaf or branch in memory.
#[derive(Debug)]
struct Node {
    kind: PageKind,
    elements: Vec<Element>,
    /// Keys and values, one after the other.
    data: Vec<u8>,
}

#[derive(Clone, Copy, Debug)]
struct Element {
    /// Position of the key in `data`.
    start: usize,
    key_bytes: usize,
    value_bytes: usize,
    /// Type of the value, for a leaf.
    value_kind: ValueKind,
    /// Id of the child, for a branch.
    child: u64,
}

impl Node {
    fn new(kind: PageKind) -> Self {
        Self { kind, elements: Vec::new(), data: Vec::new() }
    }

    fn count(&self) -> usize {
        self.elements.len()
    }

    /// Returns the size of the page without padding.
    fn bytes(&self) -> usize {
        element_at(self.count()) + self.data.len()
    }

    /// Returns true if one more element, with `data_bytes` for its key and value, keeps the node within `limit` bytes
    /// and `COUNT_MAX` elements. An empty node accepts any element.
    fn fits(&self, data_bytes: usize, limit: usize) -> bool {
        self.count() == 0
            || (self.count() < COUNT_MAX && self.bytes() + ELEMENT_BYTES + data_bytes <= limit)
    }

    fn push_item(&mut self, key: &[u8], kind: ValueKind, value: &[u8]) {
        self.push(key, kind, value, 0);
    }

    fn push_child(&mut self, key: &[u8], child: u64) {
        self.push(key, ValueKind::Plain, &[], child);
    }

    fn push(&mut self, key: &[u8], kind: ValueKind, value: &[u8], child: u64) {
        self.elements.push(Element {
            start: self.data.len(),
            key_bytes: key.len(),
            value_bytes: value.len(),
            value_kind: kind,
            child,
        });
        self.data.extend_from_slice(key);
        self.data.extend_from_slice(value);
    }

    fn pop(&mut self) {
        let last = self.elements.pop().expect("the node has elements");
        self.data.truncate(last.start);
    }

    fn key(&self, i: usize) -> &[u8] {
        let element = self.elements[i];
        &self.data[element.start..element.start + element.key_bytes]
    }

    /// Returns the first key. For an empty leaf, returns an empty key, which is never written because the leaf is the
    /// root.
    fn first_key(&self) -> &[u8] {
        if self.elements.is_empty() { &[] } else { self.key(0) }
    }

    fn child(&self, i: usize) -> u64 {
        self.elements[i].child
    }

    /// Appends the page without padding.
    fn encode(&self, id: u64, overflow: u32, page: &mut Vec<u8>) {
        page.extend(header(id, self.kind, self.count(), overflow).encode());
        for (i, element) in self.elements.iter().enumerate() {
            // `pos` is the distance from the element to its key. The keys and values follow the last element.
            let pos = to_u32(element_at(self.count()) + element.start - element_at(i));
            let ksize = to_u32(element.key_bytes);
            page.extend(match self.kind {
                PageKind::Branch => BranchElement { pos, ksize, child: element.child }.encode(),
                PageKind::Leaf => {
                    let flags = match element.value_kind {
                        ValueKind::Plain => 0,
                        ValueKind::Bucket => LeafElement::BUCKET,
                    };
                    let vsize = to_u32(element.value_bytes);
                    LeafElement { flags, pos, ksize, vsize }.encode()
                }
            });
        }
        page.extend_from_slice(&self.data);
    }
}

/// Converts a size to the type of the fields in an element.
fn to_u32(size: usize) -> u32 {
    u32::try_from(size).expect("items and pages are smaller than 4 GiB")
}
