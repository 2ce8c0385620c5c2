//! Reads bbolt files page by page, and writes complete new ones.
//!
//! etcd's data directory contains such a database file, `snapshot save` creates one, and members send one to each other
//! as a snapshot. [`Reader`] reads a file and checks its page ids, offsets and lengths. [`write_image`] creates a new
//! file from any [`Source`] of sorted buckets and keys. The crate opens no files: it reads from a [`ReadAt`], and
//! writes to a [`std::io::Write`].
//!
//! The crate is not a storage engine, and never changes an existing file. It does not interpret the content of the
//! buckets; `crates/apply` does. `docs/formats/db.md` describes the format.
//!
//! Start with [`Reader`], then read `writer.rs`.

mod error;
mod meta;
mod page;
mod page_set;
mod read_at;
mod reader;
mod tree;
mod writer;

pub use error::{Error, Result};
pub use page::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
pub use read_at::ReadAt;
pub use reader::{Bucket, Buckets, CheckSummary, Cursor, Limits, Reader};
pub use writer::{
    ItemCallback, Layout, PageBytes, Source, measure, measure_lengths, write_image, write_measured,
};
