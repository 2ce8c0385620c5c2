//! An S3-compatible bucket as the target. `variables.rs` finds the server and the credentials.
//!
//! Invariant: a single response neither turns off the checksums, nor marks an object as missing or unreadable.

mod connection;
mod failure;
mod profile;
mod variables;

use super::Notify;
use crate::{Error, Result, Target};
use bytes::Bytes;
use failure::Failure;
use futures_util::TryStreamExt as _;
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::list::{PaginatedListOptions, PaginatedListResult, PaginatedListStore as _};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore as _, ObjectStoreExt as _, RetryConfig};
use parking_lot::Mutex;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use variables::Variables;

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    let runtime =
        Builder::new_multi_thread().worker_threads(1).thread_name("bucket").enable_all().build();
    runtime.expect("the system can start a thread")
});

pub(super) struct Bucket {
    builder: AmazonS3Builder,
    with_checksums: AmazonS3,
    /// The client for uploads, while the server rejects checksums and accepts uploads without one.
    without_checksums: Mutex<Option<AmazonS3>>,
    prefix: Path,
    variables: Variables,
    /// Until the first response, a server that cannot be reached is more likely a wrong address than an outage.
    was_reached: AtomicBool,
}

impl Bucket {
    pub(super) fn new(bucket_and_prefix: &str, notify: Notify) -> Result<Self> {
        let variables = Variables::of_process();
        variables.warnings().iter().for_each(|warning| notify(warning));
        Self::with_variables(bucket_and_prefix, variables)
    }

    fn with_variables(bucket_and_prefix: &str, variables: Variables) -> Result<Self> {
        let (bucket, prefix) = bucket_and_prefix.split_once('/').unwrap_or((bucket_and_prefix, ""));
        let is_name = !bucket.is_empty()
            && bucket.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
        if !is_name || prefix.contains(['@', '?']) {
            let text = "write s3://bucket/prefix, and set AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY for the rest";
            return Err(Error::Other(text.to_owned()));
        }
        let retry = RetryConfig {
            max_retries: 6,
            retry_timeout: Duration::from_secs(10),
            ..RetryConfig::default()
        };
        // Not all servers support bulk deletions.
        let builder = variables
            .builder()?
            .with_http_connector(connection::Connector)
            .with_disable_bulk_delete(true)
            .with_retry(retry)
            .with_bucket_name(bucket);
        // Object Lock requires a checksum. The signature already needs this one.
        let with_checksums = builder.clone().with_checksum_algorithm(Checksum::SHA256).build();
        let with_checksums =
            with_checksums.map_err(|error| Error::Other(Failure::of(&error, &variables).text))?;
        Ok(Self {
            builder,
            with_checksums,
            without_checksums: Mutex::default(),
            prefix: Path::parse(prefix).map_err(Error::other)?,
            variables,
            was_reached: AtomicBool::new(false),
        })
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(Path::from(name).parts()).collect()
    }

    fn entry(&self, object: &ObjectMeta) -> (String, u64) {
        let name = object.location.as_ref();
        let name = name.strip_prefix(self.prefix.as_ref()).unwrap_or(name);
        (name.trim_start_matches('/').to_owned(), object.size)
    }

    fn page(&self, options: PaginatedListOptions) -> Result<PaginatedListResult> {
        self.request_page(options).map_err(|failure| self.error(failure))
    }

    fn request_page(
        &self,
        options: PaginatedListOptions,
    ) -> std::result::Result<PaginatedListResult, Failure> {
        let prefix = format!("{}/", self.prefix);
        let prefix = Some(&*prefix).filter(|prefix| *prefix != "/");
        self.send(self.with_checksums.list_paginated(prefix, options))
    }

    fn send<T>(
        &self,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> std::result::Result<T, Failure> {
        let result =
            RUNTIME.block_on(request).map_err(|error| Failure::of(&error, &self.variables));
        if !result.as_ref().is_err_and(|failure| failure.status.is_none()) {
            self.was_reached.store(true, Relaxed);
        }
        result
    }

    fn error(&self, failure: Failure) -> Error {
        let text = format!("a request to the bucket failed: {}", failure.text);
        let is_outage = failure.status.is_none() && self.was_reached.load(Relaxed);
        if is_outage || failure.is_transient {
            Error::Unavailable(text)
        } else {
            Error::Other(text)
        }
    }

    /// Repeats a read before it blames the object, because callers then continue without that object.
    fn read<T>(&self, name: &str, request: impl AsyncFn() -> object_store::Result<T>) -> Result<T> {
        let attempt = || self.send(request()).map_err(|failure| self.read_error(name, failure));
        match attempt() {
            Err(Error::Missing(_) | Error::Damaged(..) | Error::Unreadable(..)) => attempt(),
            result => result,
        }
    }

    /// Blames a refused read on the object only if the bucket can be listed.
    fn read_error(&self, name: &str, failure: Failure) -> Error {
        let one = PaginatedListOptions { max_keys: Some(1), ..PaginatedListOptions::default() };
        match failure.status {
            _ if failure.is_transient => self.error(failure),
            Some(404) => Error::Missing(name.to_owned()),
            Some(416) => Error::Damaged(name.to_owned(), "it is empty"),
            Some(400 | 403) if self.page(one.clone()).is_ok() => {
                Error::Unreadable(name.to_owned(), failure.text)
            }
            _ => self.error(failure),
        }
    }
}

impl Target for Bucket {
    fn list(&self) -> Result<Vec<(String, u64)>> {
        let objects =
            self.with_checksums.list(Some(&self.prefix)).map_ok(|object| self.entry(&object));
        self.send(objects.try_collect()).map_err(|failure| self.error(failure))
    }

    fn list_after(&self, name: &str) -> Result<(Vec<(String, u64)>, bool)> {
        let offset = (!name.is_empty()).then(|| self.path(name).into());
        let page = self.page(PaginatedListOptions { offset, ..PaginatedListOptions::default() })?;
        let objects = page.result.objects.iter().map(|object| self.entry(object));
        Ok((objects.collect(), page.page_token.is_some()))
    }

    fn concurrency(&self) -> usize {
        16
    }

    fn get(&self, name: &str) -> Result<Bytes> {
        self.read(name, async || self.with_checksums.get(&self.path(name)).await?.bytes().await)
    }

    fn probe(&self, name: &str) -> Result<()> {
        // A request for the headers would succeed for an archived object.
        self.read(name, async || self.with_checksums.get_range(&self.path(name), 0..1).await)
            .map(drop)
    }

    fn has_time_limits(&self) -> bool {
        true
    }

    fn put(&self, name: &str, content: Bytes) -> Result<()> {
        let path = self.path(name);
        let put =
            |client: &AmazonS3| self.send(client.put(&path, content.clone().into())).map(drop);
        let without_checksums = self.without_checksums.lock().clone();
        let put_as_before = || put(without_checksums.as_ref().unwrap_or(&self.with_checksums));
        let result = match put_as_before() {
            Err(failure) if failure.may_concern_checksums() => put_as_before(),
            result => result,
        };
        if result.as_ref().is_err_and(Failure::may_concern_checksums) {
            let other = match without_checksums {
                Some(_) => None,
                None => self.builder.clone().build().ok(),
            };
            if put(other.as_ref().unwrap_or(&self.with_checksums)).is_ok() {
                *self.without_checksums.lock() = other;
                return Ok(());
            }
        }
        result.map_err(|failure| self.error(failure))
    }

    fn delete(&self, name: &str) -> Result<()> {
        match self.send(self.with_checksums.delete(&self.path(name))) {
            Err(failure) if failure.status != Some(404) => Err(self.error(failure)),
            _ => Ok(()),
        }
    }
}

/// Returns the variables with which a service on another machine reaches the bucket as this process does.
pub fn portable_variables() -> Result<std::collections::BTreeMap<String, String>> {
    Variables::of_process().into_portable()
}

/// Lists one object of `s3://bucket/prefix`. Returns the reason if the server refuses that, and nothing if it is silent.
pub fn bucket_refusal(location: &str) -> Option<String> {
    let bucket = Bucket::new(location.split_once("://")?.1, |_| ()).ok()?;
    let one = PaginatedListOptions { max_keys: Some(1), ..PaginatedListOptions::default() };
    let failure = bucket.request_page(one).err()?;
    (failure.status.is_some() && !failure.is_transient).then_some(failure.text)
}

#[cfg(test)]
mod tests;
