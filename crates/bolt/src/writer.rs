//! Writes a complete database from a sorted [`Source`], sequentially and without seeking. Backups and the snapshots
//! for followers are written in this way.
//!
//! ```text
//! pass one   source -> pack -> count        id of the root page and number of pages, for the meta pages
//! pass two   source -> pack -> write        meta 0, meta 1, pages 2, 3, 4 ...
//! ```
//! The meta pages are at the start of the file, but depend on all other pages. So the source is read and packed into
//! pages (`tree.rs`) twice. If the source returns different data the second time, the result is
//! [`Error::SourceChanged`].
//!
//! The writer keeps in memory only a few pages for each level of the tree, the largest item (a key with its value), and
//! the names of the buckets. Its memory does not grow with the number of items.

use crate::meta::{Meta, PAGE_SIZES};
use crate::page::{FIRST_ID, KEY_BYTES_MAX, VALUE_BYTES_MAX, ValueKind};
use crate::read_at::ReadAt;
use crate::reader::Reader;
use crate::tree::{Pages, Sink, Tree};
use crate::{Error, Result};
use std::io::Write;

/// The content of a new database. It is read twice, and must not change between the two passes.
pub trait Source {
    /// Returns the names of the buckets in ascending order.
    ///
    /// # Errors
    /// [`Error::Source`] if they are not available.
    fn buckets(&mut self) -> Result<Vec<Vec<u8>>>;

    /// Passes each key and value of `bucket` to `emit`, in ascending order of the keys, and stops if `emit` fails.
    ///
    /// # Errors
    /// The error of `emit`, or [`Error::Source`].
    fn visit(&mut self, bucket: &[u8], emit: &mut ItemCallback<'_>) -> Result<()>;

    /// Like [`Source::visit`], but starts with the first key that is equal to or greater than `from`.
    ///
    /// # Errors
    /// The same as [`Source::visit`].
    fn visit_from(
        &mut self,
        bucket: &[u8],
        from: &[u8],
        emit: &mut ItemCallback<'_>,
    ) -> Result<()> {
        self.visit(bucket, &mut |key, value| if key < from { Ok(()) } else { emit(key, value) })
    }
}

/// Callback that receives a key and its value.
pub type ItemCallback<'a> = dyn FnMut(&[u8], &[u8]) -> Result<()> + 'a;

/// The size of a new file's pages: a power of two from 1024 to 16 MiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageBytes(u32);

impl PageBytes {
    /// Returns `None` if bbolt does not support this size.
    #[must_use]
    pub fn new(bytes: u32) -> Option<Self> {
        (bytes.is_power_of_two() && PAGE_SIZES.contains(&bytes)).then_some(Self(bytes))
    }
}

impl Default for PageBytes {
    /// 4096 bytes, which bbolt uses on nearly every machine.
    fn default() -> Self {
        Self(4096)
    }
}

/// The size of a new file and a checksum of its source, as computed by [`measure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    page_bytes: PageBytes,
    /// The id of the root page of the list of buckets.
    root: u64,
    /// The number of page slots in the file, including the meta pages (bbolt's high-water mark).
    page_count: u64,
    items: u64,
    /// CRC-32C of all bucket names, keys and values. It detects that the source has changed, and is not written.
    digest: Option<u32>,
}

impl Layout {
    /// Returns the length of the file in bytes.
    #[must_use]
    pub fn file_bytes(&self) -> u64 {
        self.page_count * u64::from(self.page_bytes.0)
    }

    /// Returns the layout for any content that fills the pages alike. The first pass then only needs values with the
    /// right lengths.
    #[must_use]
    pub fn for_any_content(self) -> Self {
        Self { digest: None, ..self }
    }

    /// Returns the number of items in all buckets.
    #[must_use]
    pub fn items(&self) -> u64 {
        self.items
    }
}

/// Computes the layout of the file for `source`, as the first of two passes.
///
/// # Errors
/// [`Error::Order`], [`Error::KeyLength`] or [`Error::ValueLength`] for content that a database cannot contain, and
/// errors of the source.
pub fn measure(source: &mut impl Source, page_bytes: PageBytes) -> Result<Layout> {
    pack(source, page_bytes, None, Some(0))
}

/// Like [`measure`] followed by [`Layout::for_any_content`], but faster, because it computes no checksum.
///
/// # Errors
/// The same as [`measure`].
pub fn measure_lengths(source: &mut impl Source, page_bytes: PageBytes) -> Result<Layout> {
    pack(source, page_bytes, None, None)
}

/// Writes the file with this layout, as the second pass. `out` is flushed, but not synced to a disk.
///
/// # Errors
/// [`Error::SourceChanged`] if the source differs from the first pass. This may be detected only after the last page,
/// so the caller must discard even an output of full length. Also [`Error::Write`], and the errors of [`measure`].
pub fn write_measured(
    source: &mut impl Source,
    layout: &Layout,
    out: &mut impl Write,
) -> Result<()> {
    let mut out = std::io::BufWriter::with_capacity(BUFFER_BYTES, out);
    for id in 0..FIRST_ID {
        // Meta page i has transaction id i, as in a new file of bbolt.
        let meta = Meta {
            page_bytes: layout.page_bytes.0,
            root: layout.root,
            mark: layout.page_count,
            txid: id,
        };
        out.write_all(&meta.encode(id)).map_err(Error::Write)?;
    }
    let remaining_bytes = (layout.page_count - FIRST_ID) * u64::from(layout.page_bytes.0);
    let written = pack(
        source,
        layout.page_bytes,
        Some(&mut BoundedSink { out: &mut out, remaining_bytes }),
        layout.digest.and(Some(0)),
    )?;
    if written != *layout {
        return Err(Error::SourceChanged);
    }
    out.flush().map_err(Error::Write)
}

/// Computes the layout and writes the file.
///
/// # Errors
/// The errors of [`measure`] and [`write_measured`].
pub fn write_image(
    source: &mut impl Source,
    page_bytes: PageBytes,
    out: &mut impl Write,
) -> Result<Layout> {
    let layout = measure(source, page_bytes)?;
    write_measured(source, &layout, out)?;
    Ok(layout)
}

/// Size of the output buffer in bytes. It holds many pages, so that each page does not need its own system call.
const BUFFER_BYTES: usize = 256 << 10;

/// A database can be the source of a new one, which is then compact and has no free pages.
impl<R: ReadAt> Source for Reader<R> {
    fn buckets(&mut self) -> Result<Vec<Vec<u8>>> {
        Reader::buckets(self)?.map(|bucket| Ok(bucket?.name().to_vec())).collect()
    }

    fn visit(&mut self, bucket: &[u8], emit: &mut ItemCallback<'_>) -> Result<()> {
        self.visit_from(bucket, &[], emit)
    }

    fn visit_from(
        &mut self,
        bucket: &[u8],
        from: &[u8],
        emit: &mut ItemCallback<'_>,
    ) -> Result<()> {
        let found = self.bucket(bucket)?;
        let missing = || Error::source(format!("there is no bucket {}", bucket.escape_ascii()));
        let mut cursor = found.ok_or_else(missing)?.cursor_from(from)?;
        while let Some((key, value)) = cursor.next_item()? {
            emit(key, value)?;
        }
        Ok(())
    }
}

/// Packs the content of the source into pages, and returns their layout. The first pass has no `sink`, so it does not
/// write the pages. Without an initial `digest`, none is computed.
fn pack(
    source: &mut impl Source,
    page_bytes: PageBytes,
    sink: Option<&mut dyn Sink>,
    mut digest: Option<u32>,
) -> Result<Layout> {
    let mut pages = Pages::new(sink, page_bytes.0 as usize);
    let mut bucket_list = Tree::new();
    let mut items = 0;
    for name in source.buckets()? {
        check_key(&[], &name, bucket_list.last())?;
        digest = digest.map(|digest| add_to_digest(digest, &name));
        let mut tree = Tree::new();
        source.visit(&name, &mut |key, value| {
            check_key(&name, key, tree.last())?;
            if value.len() > VALUE_BYTES_MAX {
                let (bucket, key, bytes) = (name.clone(), key.to_vec(), value.len());
                return Err(Error::ValueLength { bucket, key, bytes });
            }
            items += 1;
            digest = digest.map(|digest| add_to_digest(add_to_digest(digest, key), value));
            tree.push(&mut pages, key, ValueKind::Plain, value)
        })?;
        let value = tree.finish_bucket(&mut pages)?;
        bucket_list.push(&mut pages, &name, ValueKind::Bucket, &value)?;
    }
    let root = bucket_list.finish_root(&mut pages)?;
    Ok(Layout { page_bytes, root, page_count: pages.mark(), items, digest })
}

/// Checks the length of `key`, and that it is greater than `last`, the previous key in its bucket. `bucket` is only for
/// the error, and is empty if `key` is the name of a bucket.
fn check_key(bucket: &[u8], key: &[u8], last: Option<&[u8]>) -> Result<()> {
    if !(1..=KEY_BYTES_MAX).contains(&key.len()) {
        let start = key[..key.len().min(64)].to_vec();
        return Err(Error::KeyLength { bucket: bucket.to_vec(), start, bytes: key.len() });
    }
    match last {
        Some(last) if last >= key => {
            let (bucket, key, after) = (bucket.to_vec(), key.to_vec(), last.to_vec());
            Err(Error::Order { bucket, key, after })
        }
        _ => Ok(()),
    }
}

/// Adds a name, key or value and its length to the checksum.
fn add_to_digest(digest: u32, bytes: &[u8]) -> u32 {
    let length = (bytes.len() as u64).to_le_bytes();
    crc32c::crc32c_append(crc32c::crc32c_append(digest, &length), bytes)
}

/// The sink of the second pass. It never writes more bytes than the first pass computed, because that length has
/// already been announced to the receiver of a snapshot.
struct BoundedSink<'a, W: Write> {
    out: &'a mut W,
    remaining_bytes: u64,
}

impl<W: Write> Sink for BoundedSink<'_, W> {
    fn page(&mut self, bytes: &[u8]) -> Result<()> {
        self.remaining_bytes =
            self.remaining_bytes.checked_sub(bytes.len() as u64).ok_or(Error::SourceChanged)?;
        self.out.write_all(bytes).map_err(Error::Write)
    }
}

#[cfg(test)]
mod tests;
