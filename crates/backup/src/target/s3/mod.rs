//! An S3-compatible bucket as the target. The variables `AWS_*` supply the server and the credentials.

use crate::{Error, Result, Target};
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{
    Certificate, ClientOptions, ObjectStore as _, ObjectStoreExt as _, RetryConfig,
};
use std::sync::LazyLock;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    let runtime =
        Builder::new_multi_thread().worker_threads(1).thread_name("bucket").enable_all().build();
    runtime.expect("the system can start a thread")
});

const SECRET_VARIABLES: [&str; 3] =
    ["AWS_SESSION_TOKEN", "AWS_SECRET_ACCESS_KEY", "AWS_ACCESS_KEY_ID"];

pub(super) struct Bucket(PrefixStore<AmazonS3>);

impl Bucket {
    pub(super) fn new(bucket_and_prefix: &str) -> Result<Self> {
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
        let mut builder = AmazonS3Builder::new()
            .with_client_options(client_options()?)
            .with_disable_bulk_delete(true)
            .with_retry(retry);
        for (name, value) in std::env::vars_os() {
            let (name, value) = (name.to_string_lossy(), value.to_string_lossy());
            // A secret from a file often ends with a line break.
            let value = value.trim();
            if let (true, Ok(key)) =
                (name.starts_with("AWS_") && !value.is_empty(), name.to_ascii_lowercase().parse())
            {
                check_variable(&name, value)?;
                builder = builder.with_config(key, value);
            }
        }
        let bucket = builder.with_bucket_name(bucket).build().map_err(failed)?;
        Ok(Self(PrefixStore::new(bucket, Path::parse(prefix).map_err(Error::other)?)))
    }
}

/// Trusts Mozilla's authorities if the system has none, as in the container image.
fn client_options() -> Result<ClientOptions> {
    let mut options = ClientOptions::new().with_allow_http(true);
    if rustls_native_certs::load_native_certs().certs.is_empty() {
        for root in webpki_root_certs::TLS_SERVER_ROOT_CERTS {
            options = options.with_root_certificate(Certificate::from_der(root).map_err(failed)?);
        }
    }
    Ok(options)
}

/// Rejects values with which the library cannot sign a request, and would panic.
fn check_variable(name: &str, value: &str) -> Result<()> {
    let is_url = |url: http::Uri| {
        matches!(url.scheme_str(), Some("http" | "https"))
            && !value.contains('@')
            && url::Url::parse(value).is_ok()
    };
    let expected = match name {
        _ if name.contains("ENDPOINT") && !value.parse().is_ok_and(is_url) => {
            "a URL such as https://s3.example.com"
        }
        _ if name.ends_with("REGION")
            && !value.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)) =>
        {
            "a name such as eu-west-1"
        }
        _ if SECRET_VARIABLES.contains(&name) && value.contains(char::is_control) => {
            "a single line"
        }
        _ => return Ok(()),
    };
    Err(Error::Other(format!("{name} must be {expected}")))
}

/// Converts an error. Responses quote the request with its credentials, and so can the query of a URL.
fn failed(error: object_store::Error) -> Error {
    let (text, mut cause): (_, &dyn std::error::Error) = (error.to_string(), &error);
    while let Some(source) = cause.source() {
        cause = source;
    }
    let code = text.split_once("<Code>").and_then(|(_, rest)| rest.split('<').next());
    let cause = cause.to_string();
    let cause = cause.split(['<', '?', '\n']).next().unwrap_or_default();
    let text = match text.contains("/latest/api/token") {
        true => "there are no credentials for the bucket: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY".to_owned(),
        false => format!("a request to the bucket failed: {cause}{}", code.unwrap_or_default()),
    };
    let secrets = SECRET_VARIABLES
        .iter()
        .filter_map(|name| std::env::var(name).ok())
        .filter(|secret| !secret.trim().is_empty());
    Error::Other(secrets.fold(text, |text, secret| text.replace(secret.trim(), "<hidden>")))
}

impl Target for Bucket {
    fn list(&self) -> Result<Vec<(String, u64)>> {
        let list = async {
            self.0
                .list(None)
                .map_ok(|object| (object.location.into(), object.size))
                .try_collect()
                .await
        };
        RUNTIME.block_on(list).map_err(failed)
    }

    fn get(&self, name: &str) -> Result<Bytes> {
        match RUNTIME.block_on(async { self.0.get(&name.into()).await?.bytes().await }) {
            Err(object_store::Error::NotFound { .. }) => Err(Error::Missing(name.to_owned())),
            content => content.map_err(failed),
        }
    }

    fn put(&self, name: &str, content: Bytes) -> Result<()> {
        RUNTIME.block_on(self.0.put(&name.into(), content.into())).map(drop).map_err(failed)
    }

    fn delete(&self, name: &str) -> Result<()> {
        match RUNTIME.block_on(self.0.delete(&name.into())) {
            Err(object_store::Error::NotFound { .. }) => Ok(()),
            result => result.map_err(failed),
        }
    }
}
