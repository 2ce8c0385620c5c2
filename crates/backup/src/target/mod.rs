//! The places in which a backup can be stored.

mod folder;
mod patient;
#[cfg(feature = "s3")]
mod s3;

pub use folder::Folder;
pub(crate) use folder::UNFINISHED_SUFFIX;
pub use patient::Patient;
#[cfg(feature = "s3")]
pub use s3::{bucket_refusal, portable_variables};

use crate::{Error, Result};
use bytes::Bytes;
use std::path::Path;
use std::sync::Arc;

/// Shows a warning to the user.
pub type Notify = fn(&str);

/// A place that stores named objects.
pub trait Target: Send + Sync {
    /// Returns the names and sizes of all objects.
    fn list(&self) -> Result<Vec<(String, u64)>>;

    /// Returns the next objects after a name, and whether more follow. It may also return all objects.
    fn list_after(&self, _name: &str) -> Result<(Vec<(String, u64)>, bool)> {
        Ok((self.list()?, false))
    }

    /// Returns the number of small requests that should run at the same time.
    fn concurrency(&self) -> usize {
        1
    }

    /// Fails with [`Error::Missing`] if the object does not exist.
    fn get(&self, name: &str) -> Result<Bytes>;

    /// Like [`Target::get`], but may read only a part of the object.
    fn probe(&self, name: &str) -> Result<()> {
        self.get(name).map(drop)
    }

    /// Returns true if a call that makes no progress fails after some time.
    fn has_time_limits(&self) -> bool {
        false
    }

    /// Returns the path of a folder on this machine. Such a path can lead to another disk for a while.
    fn folder(&self) -> Option<&Path> {
        None
    }

    /// Stores an object atomically and durably. After an error, the object may still appear.
    fn put(&self, name: &str, content: Bytes) -> Result<()>;

    /// Succeeds if the object does not exist.
    fn delete(&self, name: &str) -> Result<()>;
}

/// Returns the target for a folder or `s3://bucket/prefix`, without accessing it. No error quotes the location, because
/// it may contain a secret.
#[cfg_attr(not(feature = "s3"), expect(unused_variables, reason = "only a bucket has warnings"))]
pub fn open(location: &str, notify: Notify) -> Result<Arc<dyn Target>> {
    let (scheme, rest) = location.split_once("://").unwrap_or(("file", location));
    match &*scheme.to_ascii_lowercase() {
        "file" if !rest.is_empty() && !["s3:", "s3//"].iter().any(|typo| rest.starts_with(typo)) => Ok(Arc::new(folder::MountedFolder::new(rest.into()))),
        #[cfg(feature = "s3")]
        "s3" => Ok(Arc::new(s3::Bucket::new(rest, notify)?)),
        #[cfg(not(feature = "s3"))]
        "s3" => Err(Error::Other("this program was built without the Cargo feature `programs`: use a folder".to_owned())),
        _ => Err(Error::Other("the location must be a folder or s3://bucket/prefix; the variable AWS_ENDPOINT_URL selects the server".to_owned())),
    }
}
