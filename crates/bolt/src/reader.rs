//! [`Reader`], which reads a bbolt database: buckets by name, and items by key. The server reads received snapshots
//! with it, and `crates/utl` reads backups and the files of etcd.
//!
//! bbolt uses the word "page" both for a unit of the file and for a node of a tree. This crate distinguishes them:
//! - A *slot* is a unit of the file. Its size is bbolt's page size (`page_bytes`).
//! - A *page* is a leaf or a branch. It occupies one slot, and a large page also the following ones, its *overflow*.
//!
//! `Meta::mark` is bbolt's high-water mark: the first slot that was never used. A small bucket can be *inline*: its
//! only leaf is stored in the bucket's entry in the list of buckets.
//!
//! ```text
//! meta -> root page -> ... -> leaf of buckets: name, root page or inline page
//!                                                     |
//!                                branch -> ... -> leaf of items: key, value
//! ```
//! The file can come from an untrusted source. Everything in it is checked before it is used, and each failure is an
//! [`Error`]. The reader guarantees the following, even for a damaged file:
//! - Reading terminates, because a cursor visits no page twice, and no tree is deeper than `DATABASE_DEPTH_MAX`.
//! - Memory usage is limited. A [`Cursor`] keeps only the pages from the root to its current leaf, which are at most
//!   `DATABASE_DEPTH_MAX` + 1 different pages. Each has at most [`Limits::page_bytes_max`] bytes, and together they are
//!   no longer than the file. The cursor also needs up to one bit for each slot, to record the visited pages.
//! - A cursor returns keys in ascending order, or an error. It checks the order within each page, and against the keys
//!   of the branches above the page.
//!
//! The file must not change while it is read. To read the database of a running server, copy the file while holding
//! bbolt's lock, or request a snapshot from the server.

use crate::meta::{self, Meta};
use crate::page::{
    BUCKET_BYTES, BucketHeader, FIRST_ID, HEADER_BYTES, Header, Page, PageKind, Position,
    ValueKind, excerpt,
};
use crate::page_set::PageSet;
use crate::read_at::ReadAt;
use crate::{Error, Result};

/// A database open for reading.
#[derive(Debug)]
pub struct Reader<R> {
    file: R,
    meta: Meta,
    limits: Limits,
}

impl<R: ReadAt> Reader<R> {
    /// Opens the newest state of the database in `file`.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if no meta page is valid or the newest one does not fit the file, and [`Error::Read`].
    pub fn open(file: R) -> Result<Self> {
        Self::open_with(file, Limits::default())
    }

    /// Like [`Reader::open`], with other limits than the default.
    ///
    /// # Errors
    /// The same as [`Reader::open`].
    pub fn open_with(file: R, limits: Limits) -> Result<Self> {
        let meta = meta::newest(&file)?;
        Ok(Self { file, meta, limits })
    }

    /// Returns the size of a slot in bytes, which bbolt calls the page size.
    pub fn page_bytes(&self) -> u32 {
        self.meta.page_bytes
    }

    /// Returns the length of the part of the file that contains pages, in bytes. The file can be longer, because bbolt
    /// extends it in advance.
    pub fn used_bytes(&self) -> u64 {
        self.meta.mark * u64::from(self.meta.page_bytes)
    }

    /// Returns the buckets in ascending order of their names.
    ///
    /// # Errors
    /// [`Error::Corrupt`], [`Error::Read`] or [`Error::PageTooLarge`].
    pub fn buckets(&self) -> Result<Buckets<'_, R>> {
        let cursor = Cursor::at_page(self, self.meta.root, PageSet::default())?;
        Ok(Buckets { cursor })
    }

    /// Returns the bucket `name`, or `None` if it does not exist.
    ///
    /// # Errors
    /// [`Error::Corrupt`], [`Error::Read`] or [`Error::PageTooLarge`].
    pub fn bucket(&self, name: &[u8]) -> Result<Option<Bucket<'_, R>>> {
        let mut buckets = self.buckets()?;
        buckets.cursor.seek(name)?;
        let found = buckets.next().transpose()?;
        Ok(found.filter(|bucket| bucket.name == name))
    }

    /// Reads and checks all buckets. In addition to the checks of every cursor, checks that no two buckets share a
    /// page. Pages to which no other page refers are free, and are not read.
    ///
    /// # Errors
    /// The first error.
    pub fn check(&self) -> Result<CheckSummary> {
        let mut buckets = self.buckets()?;
        let mut checked = CheckSummary::default();
        while let Some(bucket) = buckets.next() {
            // All cursors use the same set of visited pages in turn, so that a shared page is detected.
            let visited = std::mem::take(&mut buckets.cursor.visited);
            let mut cursor = bucket?.into_cursor(visited)?;
            checked.buckets += 1;
            while cursor.next_item()?.is_some() {
                checked.items += 1;
            }
            buckets.cursor.visited = cursor.visited;
        }
        checked.pages = buckets.cursor.visited.count();
        Ok(checked)
    }

    /// Reads and checks the page `id` including its overflow, and adds it to `visited`. `reference` is the position of
    /// the reference to the page, for errors.
    fn page(&self, id: u64, reference: Position, visited: &mut PageSet) -> Result<Page> {
        let mark = self.meta.mark;
        // The id of a page is the number of its first slot.
        if !(FIRST_ID..mark).contains(&id) {
            let expected = format!("a page id of at least {FIRST_ID} and below {mark}");
            return Err(reference.corrupt(&expected, format!("{id}")));
        }
        // The offset cannot overflow, because the mark is within the length of the file.
        let page_bytes = u64::from(self.meta.page_bytes);
        let position = Position { page: id, offset: id * page_bytes };
        let mut page = vec![0; self.meta.page_bytes as usize];
        self.read(&mut page, position.offset)?;
        let header = page.first_chunk::<HEADER_BYTES>().expect("a slot is larger than a header");
        let slots = u64::from(Header::decode(header).overflow) + 1;
        if slots > mark - id {
            let expected = format!("at most {} page slots", mark - id);
            return Err(position.corrupt(&expected, format!("{slots}")));
        }
        let bytes = slots * page_bytes;
        let limit = self.limits.page_bytes_max;
        if bytes > limit {
            return Err(Error::PageTooLarge { page: id, bytes, limit });
        }
        if !visited.insert(id, slots, mark) {
            return Err(reference.corrupt("a page with only one reference", format!("page {id}")));
        }
        if slots > 1 {
            let first = page.len();
            page.resize(usize::try_from(bytes).expect("a page fits in memory"), 0);
            self.read(&mut page[first..], position.offset + page_bytes)?;
        }
        Page::parse(position, id, page)
    }

    fn read(&self, buffer: &mut [u8], offset: u64) -> Result<()> {
        let bytes = buffer.len() as u64;
        self.file.read_exact_at(buffer, offset).map_err(|source| Error::Read {
            offset,
            bytes,
            source,
        })
    }
}

/// Limits for reading an untrusted file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum size of a page in bytes, including its overflow. This also limits the size of a value, because a value
    /// is within one page.
    pub page_bytes_max: u64,
}

limits::limit! {
    /// Default maximum size of a page in bytes, including its overflow. No valid page is larger, because offsets in a
    /// page have 32 bits and a value is below 2 GiB. A page must also be within its file.
    const DATABASE_PAGE_BYTES_MAX: u64 = 8 << 30, random_min 16 << 20;
    /// Maximum number of branches above a leaf. No valid file that fits on a disk has a deeper tree, so a deeper tree
    /// is reported as corrupt.
    const DATABASE_DEPTH_MAX: usize = 40, random_min 20;
}

impl Default for Limits {
    /// The default is 8 GiB, which permits every valid database.
    fn default() -> Self {
        Self { page_bytes_max: DATABASE_PAGE_BYTES_MAX.get() }
    }
}

/// Result of [`Reader::check`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckSummary {
    /// Number of buckets.
    pub buckets: u64,
    /// Number of items in all buckets.
    pub items: u64,
    /// Number of slots that all buckets occupy, so a page with overflow counts more than once. Includes the list of
    /// buckets, but not the two meta pages.
    pub pages: u64,
}

/// Iterator over the buckets of a file. It stops after an error.
#[derive(Debug)]
pub struct Buckets<'r, R> {
    cursor: Cursor<'r, R>,
}

impl<'r, R: ReadAt> Iterator for Buckets<'r, R> {
    type Item = Result<Bucket<'r, R>>;

    fn next(&mut self) -> Option<Self::Item> {
        let bucket = self.cursor.advance().and_then(|found| {
            let Some((depth, i)) = found else { return Ok(None) };
            bucket_at(self.cursor.reader, &self.cursor.stack[depth].page, i).map(Some)
        });
        if bucket.is_err() {
            self.cursor.stack.clear();
        }
        bucket.transpose()
    }
}

/// Returns the bucket in element `i` of `page`.
fn bucket_at<'r, R>(reader: &'r Reader<R>, page: &Page, i: usize) -> Result<Bucket<'r, R>> {
    let position = page.position(i);
    let (kind, value) = page.value(i);
    let header = match (kind, value.first_chunk::<BUCKET_BYTES>()) {
        (ValueKind::Plain, _) => {
            return Err(
                position.corrupt("a bucket", format!("the value of {}", excerpt(page.key(i))))
            );
        }
        (ValueKind::Bucket, None) => {
            return Err(position.corrupt("a bucket's 16 bytes", format!("{}", value.len())));
        }
        (ValueKind::Bucket, Some(header)) => BucketHeader::decode(header),
    };
    // The root page 0 marks an inline bucket. Its leaf follows the bucket's header, and has the page id 0.
    let root = if header.root == 0 {
        let position = Position { offset: page.value_offset(i) + BUCKET_BYTES as u64, ..position };
        let inline = Page::parse(position, 0, value[BUCKET_BYTES..].to_vec())?;
        if inline.kind() != PageKind::Leaf {
            return Err(position.corrupt("an inline leaf", "a branch".to_owned()));
        }
        Root::Inline(inline)
    } else {
        Root::Page(header.root, position)
    };
    Ok(Bucket { reader, name: page.key(i).to_vec(), sequence: header.sequence, root })
}

/// A bucket of a database.
#[derive(Debug)]
pub struct Bucket<'r, R> {
    reader: &'r Reader<R>,
    name: Vec<u8>,
    sequence: u64,
    root: Root,
}

impl<'r, R: ReadAt> Bucket<'r, R> {
    /// Returns the name of the bucket.
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// Returns the bucket's sequence number, a counter that bbolt offers to applications. It is 0 in etcd's files.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Returns a cursor at the first item.
    ///
    /// # Errors
    /// [`Error::Corrupt`], [`Error::Read`] or [`Error::PageTooLarge`].
    pub fn cursor(self) -> Result<Cursor<'r, R>> {
        self.into_cursor(PageSet::default())
    }

    /// Returns a cursor at the first key that is equal to or greater than `from`.
    ///
    /// # Errors
    /// [`Error::Corrupt`], [`Error::Read`] or [`Error::PageTooLarge`].
    pub fn cursor_from(self, from: &[u8]) -> Result<Cursor<'r, R>> {
        let mut cursor = self.cursor()?;
        cursor.seek(from)?;
        Ok(cursor)
    }

    fn into_cursor(self, visited: PageSet) -> Result<Cursor<'r, R>> {
        let mut cursor = match self.root {
            Root::Page(id, reference) => {
                let mut visited = visited;
                let page = self.reader.page(id, reference, &mut visited)?;
                Cursor::new(self.reader, page, visited)
            }
            Root::Inline(page) => Cursor::new(self.reader, page, visited),
        };
        cursor.bucket = self.name;
        Ok(cursor)
    }
}

/// The root of a bucket's tree.
#[derive(Clone, Debug)]
enum Root {
    /// The id of a page, and the position of the reference to it.
    Page(u64, Position),
    Inline(Page),
}

/// Iterator over the items of a bucket. Its memory contains the pages from the root to the current leaf.
#[derive(Debug)]
pub struct Cursor<'r, R> {
    reader: &'r Reader<R>,
    /// Name of the bucket, or empty for the list of buckets.
    bucket: Vec<u8>,
    /// The path from the root to the current leaf.
    stack: Vec<Frame>,
    visited: PageSet,
}

/// A page on the path, and the index of its next element.
#[derive(Debug)]
struct Frame {
    page: Page,
    next: usize,
}

impl<'r, R: ReadAt> Cursor<'r, R> {
    fn new(reader: &'r Reader<R>, page: Page, visited: PageSet) -> Self {
        Self { reader, bucket: Vec::new(), stack: vec![Frame { page, next: 0 }], visited }
    }

    /// Returns a cursor at the first element of the tree with this root page.
    fn at_page(reader: &'r Reader<R>, root: u64, mut visited: PageSet) -> Result<Self> {
        // The reference to the root is in a meta page, so errors report the start of the file as its position.
        let page = reader.page(root, Position { page: 0, offset: 0 }, &mut visited)?;
        Ok(Self::new(reader, page, visited))
    }

    /// Returns the next key and its value, or `None` at the end. They are valid until the next call. The cursor stops
    /// after an error.
    ///
    /// # Errors
    /// [`Error::Corrupt`], [`Error::Read`], [`Error::PageTooLarge`], and [`Error::Nested`] for a bucket in the bucket.
    pub fn next_item(&mut self) -> Result<Option<(&[u8], &[u8])>> {
        let found = self.advance().inspect_err(|_| self.stack.clear());
        let Some((depth, i)) = found? else { return Ok(None) };
        if self.stack[depth].page.value(i).0 == ValueKind::Bucket {
            let key = self.stack[depth].page.key(i).to_vec();
            self.stack.clear();
            return Err(Error::Nested { bucket: std::mem::take(&mut self.bucket), key });
        }
        let page = &self.stack[depth].page;
        Ok(Some((page.key(i), page.value(i).1)))
    }

    /// Moves a new cursor to the first key that is equal to or greater than `from`.
    fn seek(&mut self, from: &[u8]) -> Result<()> {
        loop {
            let current = self.stack.last_mut().expect("a new cursor has a root page");
            // Returns the number of keys at the start of the page for which `is_before` is true.
            let partition_point = |is_before: &dyn Fn(&[u8]) -> bool| {
                let (mut low, mut high) = (0, current.page.count());
                while low < high {
                    let middle = low.midpoint(high);
                    if is_before(current.page.key(middle)) {
                        low = middle + 1;
                    } else {
                        high = middle;
                    }
                }
                low
            };
            match current.page.kind() {
                PageKind::Leaf => {
                    current.next = partition_point(&|key| key < from);
                    return Ok(());
                }
                PageKind::Branch => {
                    // The last child whose key is at most `from`, or the first child if there is none.
                    let child = partition_point(&|key| key <= from).saturating_sub(1);
                    current.next = child + 1;
                    self.descend(child)?;
                }
            }
        }
    }

    /// Moves to the next element of a leaf. Returns the index of its page in `stack`, and its index in the page.
    fn advance(&mut self) -> Result<Option<(usize, usize)>> {
        while let Some(current) = self.stack.last_mut() {
            let i = current.next;
            if i == current.page.count() {
                self.stack.pop();
                continue;
            }
            current.next += 1;
            match current.page.kind() {
                PageKind::Leaf => return Ok(Some((self.stack.len() - 1, i))),
                PageKind::Branch => self.descend(i)?,
            }
        }
        Ok(None)
    }

    /// Reads child `i` of the branch at the top of the stack, and adds it to the stack.
    fn descend(&mut self, i: usize) -> Result<()> {
        let current = self.stack.last().expect("the parent is on the stack");
        let reference = current.page.position(i);
        let depth_max = DATABASE_DEPTH_MAX.get();
        if self.stack.len() > depth_max {
            let expected = format!("at most {depth_max} branches above a leaf");
            return Err(reference.corrupt(&expected, "more".to_owned()));
        }
        let child = self.reader.page(current.page.child(i), reference, &mut self.visited)?;
        if child.count() > 0 {
            self.check_key_range(&child)?;
        }
        self.stack.push(Frame { page: child, next: 0 });
        Ok(())
    }

    /// Checks that all keys of a child are in the range that the branches above it state. The range starts with the key
    /// for the child in its branch, and ends before the next key in the branches. The first key of the child can be
    /// higher than the start, for example after deletions in bbolt.
    fn check_key_range(&self, child: &Page) -> Result<()> {
        let parent = self.stack.last().expect("the parent is on the stack");
        let lower_bound = parent.page.key(parent.next - 1);
        if child.key(0) < lower_bound {
            let expected = format!("a first key at or after {}", excerpt(lower_bound));
            return Err(child.position(0).corrupt(&expected, excerpt(child.key(0))));
        }
        // In each branch on the path, `next` is the element after the one that the path follows. The deepest branch
        // that has such an element provides the exclusive upper bound for the keys of the child.
        let after = self.stack.iter().rev().find(|frame| frame.next < frame.page.count());
        let last = child.count() - 1;
        if let Some(after) = after
            && child.key(last) >= after.page.key(after.next)
        {
            let expected = format!("keys below {}", excerpt(after.page.key(after.next)));
            return Err(child.position(last).corrupt(&expected, excerpt(child.key(last))));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
