//! The variables `AWS_*`, completed by the profile in `~/.aws`.

use super::profile;
use crate::{Error, Result};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::{Certificate, ClientOptions};
use std::collections::BTreeMap;
use std::path::PathBuf;

const SECRETS: [&str; 3] = ["AWS_SESSION_TOKEN", "AWS_SECRET_ACCESS_KEY", "AWS_ACCESS_KEY_ID"];

/// The variables that select a profile.
const PROFILE_VARIABLES: [&str; 4] =
    ["AWS_CONFIG_FILE", "AWS_DEFAULT_PROFILE", "AWS_PROFILE", "AWS_SHARED_CREDENTIALS_FILE"];

/// The other variables that the library does not know, and this file reads.
const OWN: [&str; 3] =
    ["AWS_CA_BUNDLE", "AWS_EC2_METADATA_DISABLED", "AWS_EC2_METADATA_SERVICE_ENDPOINT"];

/// The settings with which a profile obtains its credentials from somewhere else.
const INDIRECT_CREDENTIALS: [&str; 5] =
    ["credential_process", "login_session", "role_arn", "sso_session", "sso_start_url"];

pub(super) struct Variables {
    values: BTreeMap<String, String>,
    warnings: Vec<String>,
}

impl Variables {
    pub(super) fn of_process() -> Self {
        let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
        Self::new(
            std::env::vars_os().map(|(name, value)| (text(name), text(value))),
            std::env::home_dir(),
        )
    }

    pub(super) fn new(
        all: impl IntoIterator<Item = (String, String)>,
        home: Option<PathBuf>,
    ) -> Self {
        // A secret from a file often ends with a line break.
        let trimmed = all.into_iter().map(|(name, value)| (name, value.trim().to_owned()));
        let values = trimmed.filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty());
        let mut variables = Self { values: values.collect(), warnings: Vec::new() };
        variables.note_unsupported();
        variables.add_profile(home);
        if let Some(url) = variables.values.get("AWS_EC2_METADATA_SERVICE_ENDPOINT") {
            let url = url.trim_end_matches('/').to_owned();
            variables.values.entry("AWS_METADATA_ENDPOINT".to_owned()).or_insert(url);
        }
        variables
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    fn has(&self, name: &str) -> bool {
        self.values.contains_key(name)
    }

    fn note_unsupported(&mut self) {
        let is_supported = |name: &str| match name {
            "AWS_ROLE_ARN" => self.has("AWS_WEB_IDENTITY_TOKEN_FILE"),
            "AWS_CONTAINER_CREDENTIALS_FULL_URI" => {
                self.has("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")
            }
            _ => {
                OWN.contains(&name)
                    || PROFILE_VARIABLES.contains(&name)
                    || library_key(name).is_some()
            }
        };
        let names = Vec::from_iter(
            self.values.keys().map(String::as_str).filter(|name| !is_supported(name)),
        );
        if !names.is_empty() {
            self.warnings.push(format!(
                "these variables are not supported, and have no effect: {}",
                names.join(", ")
            ));
        }
    }

    /// Adds the values that the variables lack. The profile `default` is used only if they have no credentials.
    fn add_profile(&mut self, home: Option<PathBuf>) {
        let named = self.get("AWS_PROFILE").or(self.get("AWS_DEFAULT_PROFILE")).map(str::to_owned);
        let has_credentials =
            self.has("AWS_ACCESS_KEY_ID") || self.has("AWS_WEB_IDENTITY_TOKEN_FILE");
        if has_credentials && named.is_none() {
            return;
        }
        let (name, mut settings) = (named.as_deref().unwrap_or("default"), BTreeMap::new());
        for (variable, file) in
            [("AWS_CONFIG_FILE", "config"), ("AWS_SHARED_CREDENTIALS_FILE", "credentials")]
        {
            let default = home.as_ref().map(|home| home.join(".aws").join(file));
            let Some(path) = self.get(variable).map(PathBuf::from).or(default) else { continue };
            match profile::read(&path, &[name, &format!("profile {name}")]) {
                Ok(found) => settings.extend(found),
                Err(reason) => {
                    self.warnings.push(format!("{} is not used: {reason}", path.display()))
                }
            }
        }
        let indirect =
            INDIRECT_CREDENTIALS.into_iter().find(|setting| settings.contains_key(*setting));
        if named.is_some() && settings.is_empty() {
            self.warnings
                .push(format!("the profile {name:?} of AWS_PROFILE is not in the files of ~/.aws"));
        } else if let Some(setting) = indirect.filter(|_| !has_credentials) {
            self.warnings.push(format!(
                "the profile {name:?} has {setting}, but only static keys are supported"
            ));
        }
        let uses_keys =
            !has_credentials && indirect.is_none() && settings.contains_key("aws_access_key_id");
        if uses_keys && !settings.contains_key("aws_secret_access_key") {
            return self
                .warnings
                .push(format!("the profile {name:?} in ~/.aws lacks aws_secret_access_key"));
        }
        let mut copy = |setting: &str, variable: &str| {
            if let Some(value) = settings.remove(setting) {
                self.values.entry(variable.to_owned()).or_insert(value);
            }
        };
        if uses_keys {
            SECRETS.iter().for_each(|variable| copy(&variable.to_ascii_lowercase(), variable));
        }
        if uses_keys || named.is_some() {
            copy("region", "AWS_DEFAULT_REGION");
            copy("endpoint_url", "AWS_ENDPOINT");
            copy("ca_bundle", "AWS_CA_BUNDLE");
        }
    }

    /// Returns the values with which a service on another machine reaches the same bucket.
    pub(super) fn into_portable(mut self) -> Result<BTreeMap<String, String>> {
        if !self.has("AWS_ACCESS_KEY_ID") || !self.has("AWS_SECRET_ACCESS_KEY") {
            return Err(Error::Other(self.no_credentials()));
        }
        if self.has("AWS_SESSION_TOKEN") {
            return Err(Error::Other(
                "with AWS_SESSION_TOKEN, the credentials expire, and the backup would end: use the keys of a user for the backup"
                    .to_owned(),
            ));
        }
        self.values.retain(|name, _| !PROFILE_VARIABLES.contains(&name.as_str()));
        Ok(self.values)
    }

    pub(super) fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Returns the error for a process that has found credentials nowhere.
    pub(super) fn no_credentials(&self) -> String {
        let text = "there are no credentials for the bucket: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY";
        [&[text.to_owned()], &self.warnings[..]].concat().join("; ")
    }

    pub(super) fn hide_secrets(&self, text: String) -> String {
        SECRETS
            .iter()
            .filter_map(|name| self.get(name))
            .fold(text, |text, secret| text.replace(secret, "<hidden>"))
    }

    /// Returns a builder with all values. Fails for an invalid one.
    pub(super) fn builder(&self) -> Result<AmazonS3Builder> {
        let sources = [
            "AWS_ACCESS_KEY_ID",
            "AWS_WEB_IDENTITY_TOKEN_FILE",
            "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
            "AWS_CONTAINER_CREDENTIALS_FULL_URI",
            "AWS_SKIP_SIGNATURE",
        ];
        let mut builder = AmazonS3Builder::new().with_client_options(self.client_options()?);
        if self
            .get("AWS_EC2_METADATA_DISABLED")
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
            && !sources.iter().any(|name| self.has(name))
        {
            builder =
                builder.with_credentials(std::sync::Arc::new(NoCredentials(self.no_credentials())));
        }
        // Of two names for one setting, the later has precedence: AWS_ENDPOINT_URL over AWS_ENDPOINT.
        for (name, value) in &self.values {
            if let Some(key) = library_key(name) {
                check(name, key, value)?;
                builder = builder.with_config(key, value);
            }
        }
        Ok(builder)
    }

    /// Trusts Mozilla's authorities if the system has none, as in the container image.
    fn client_options(&self) -> Result<ClientOptions> {
        let mut roots = Vec::new();
        if let Some(path) = self.get("AWS_CA_BUNDLE") {
            let invalid = |reason: String| {
                Error::Other(format!(
                    "AWS_CA_BUNDLE must name a PEM file with certificates: {reason}"
                ))
            };
            let bytes = std::fs::read(path).map_err(|error| invalid(go::io_error_text(&error)))?;
            let text = net::decode_text_lossy(&bytes);
            roots = Certificate::from_pem_bundle(text.as_bytes())
                .map_err(|error| invalid(error.to_string()))?;
            if roots.is_empty() {
                return Err(invalid("it has none".to_owned()));
            }
        }
        if rustls_native_certs::load_native_certs().certs.is_empty() {
            for root in webpki_root_certs::TLS_SERVER_ROOT_CERTS {
                roots.push(Certificate::from_der(root).map_err(Error::other)?);
            }
        }
        // `connection.rs` limits stalls instead.
        let options = ClientOptions::new().with_allow_http(true).with_timeout_disabled();
        Ok(roots.into_iter().fold(options, ClientOptions::with_root_certificate))
    }
}

/// Fails each request, so that the member starts and no request goes to the metadata service.
#[derive(Debug)]
struct NoCredentials(String);

#[async_trait::async_trait]
impl object_store::CredentialProvider for NoCredentials {
    type Credential = object_store::aws::AwsCredential;

    async fn get_credential(&self) -> object_store::Result<std::sync::Arc<Self::Credential>> {
        Err(object_store::Error::Generic { store: "S3", source: self.0.clone().into() })
    }
}

fn library_key(name: &str) -> Option<AmazonS3ConfigKey> {
    name.to_ascii_lowercase().parse().ok()
}

/// Rejects values with which the library cannot sign a request, and would panic.
fn check(name: &str, key: AmazonS3ConfigKey, value: &str) -> Result<()> {
    use AmazonS3ConfigKey::{
        DefaultRegion, Endpoint, MetadataEndpoint, Region, S3Endpoint, StsEndpoint,
    };
    let is_url = |url: http::Uri| {
        matches!(url.scheme_str(), Some("http" | "https"))
            && !value.contains('@')
            && url::Url::parse(value).is_ok()
    };
    let expected = match key {
        Endpoint | S3Endpoint | StsEndpoint | MetadataEndpoint
            if !value.parse().is_ok_and(is_url) =>
        {
            "a URL such as https://s3.example.com"
        }
        Region | DefaultRegion
            if !value.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)) =>
        {
            "a name such as eu-west-1"
        }
        _ if SECRETS.contains(&name) && value.contains(char::is_control) => "a single line",
        _ => return Ok(()),
    };
    Err(Error::Other(format!("{name} must be {expected}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `line` has the variables, as in a shell.
    fn variables(line: &str) -> Variables {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join(".aws");
        std::fs::create_dir(&dir).unwrap();
        let keys = "[default]\naws_access_key_id=d\naws_secret_access_key=ds\n[b]\naws_access_key_id=b\naws_secret_access_key=bs";
        std::fs::write(dir.join("credentials"), keys).unwrap();
        std::fs::write(
            dir.join("config"),
            "\u{feff}[default]\nregion=one\n[profile b]\nregion=two\n[profile c]\nsso_session=x",
        )
        .unwrap();
        let pairs = line.split(' ').filter_map(|pair| pair.split_once('='));
        Variables::new(
            pairs.map(|(name, value)| (name.to_owned(), value.to_owned())),
            Some(home.path().into()),
        )
    }

    #[test]
    fn the_profile_supplies_only_what_the_variables_lack() {
        for (line, key, region) in [
            ("", Some("d"), Some("one")),
            ("AWS_PROFILE=b", Some("b"), Some("two")),
            ("AWS_PROFILE=b AWS_REGION=own", Some("b"), Some("own")),
            ("AWS_ACCESS_KEY_ID=own", Some("own"), None),
            ("AWS_PROFILE=c", None, None),
        ] {
            let builder = variables(line).builder().unwrap();
            let value = |key| builder.get_config_value(&key);
            assert_eq!(value(AmazonS3ConfigKey::AccessKeyId).as_deref(), key, "{line}");
            assert_eq!(value(AmazonS3ConfigKey::Region).as_deref(), region, "{line}");
        }
    }

    #[test]
    fn only_an_invalid_variable_is_an_error() {
        for (line, warning) in [
            ("AWS_USE_DUALSTACK_ENDPOINT=true AWS_EC2_METADATA_DISABLED=true", ""),
            ("AWS_USE_FIPS_ENDPOINT=true", "AWS_USE_FIPS_ENDPOINT"),
            ("AWS_ROLE_ARN=arn", "AWS_ROLE_ARN"),
            ("AWS_PROFILE=c", "sso_session"),
            ("AWS_PROFILE=typo", "typo"),
        ] {
            let variables = variables(line);
            let warnings = variables.warnings().concat();
            assert!(
                warnings.contains(warning) && warnings.is_empty() == warning.is_empty(),
                "{line}: {warnings}"
            );
            assert!(variables.builder().unwrap().with_bucket_name("b").build().is_ok(), "{line}");
        }
        for name in ["AWS_ENDPOINT_URL", "AWS_REGION", "AWS_CA_BUNDLE"] {
            let error = variables(&format!("{name}=a:b")).builder().unwrap_err();
            assert!(error.to_string().starts_with(name), "{error}");
        }
    }
}
