//! Reads the settings of a client from a YAML file in the format of etcd's Go client.
//!
//! The YAML keys are case-insensitive. Settings that have no effect in this client are accepted, with a line in the
//! log. Unknown YAML keys are ignored with a warning.
//!
//! Source: etcd `client/v3/yaml/config.go`, `client/v3/config.go`.

use crate::{Config, Error, Result, Tls};
use saphyr::{LoadableYamlNode as _, Yaml};
use std::path::Path;
use std::time::Duration;

/// Keys that are accepted and have no effect.
const IGNORED_KEYS: [&str; 5] = [
    "permit-without-stream",
    "max-unary-retries",
    "backoff-wait-between",
    "backoff-jitter-fraction",
    "reject-old-cluster",
];

impl Config {
    /// Reads the settings from a file in the format of etcd's clients: YAML, which includes JSON. Endpoints without a
    /// scheme use TLS, unless the file contains `insecure-transport: true`. That setting also discards the file's TLS
    /// settings, even for `https://` endpoints.
    ///
    /// ```yaml
    /// endpoints: ["https://etcd-1:2379", "https://etcd-2:2379"]
    /// trusted-ca-file: ca.pem
    /// cert-file: client.pem
    /// key-file: client-key.pem
    /// username: ann
    /// password: secret
    /// dial-timeout: 5s
    /// ```
    ///
    /// # Errors
    /// [`Error::Invalid`], if the file cannot be read or is invalid. The error message contains the file's path. For
    /// an invalid value, it also names the setting.
    pub fn from_file(path: impl AsRef<Path>) -> Result<Config> {
        let path = path.as_ref();
        let invalid = |reason: String| Error::Invalid(format!("{}: {reason}", path.display()));
        let bytes = std::fs::read(path).map_err(|error| invalid(error.to_string()))?;
        let text = net::decode_text(&bytes).map_err(|reason| invalid(reason.to_string()))?;
        read(&text).map_err(invalid)
    }
}

fn read(text: &str) -> std::result::Result<Config, String> {
    net::check_yaml_limits(text)?;
    let documents = Yaml::load_from_str(text).map_err(|error| error.to_string())?;
    let entries = match documents.first() {
        None => None,
        Some(yaml) if yaml.is_null() => None,
        Some(yaml) => Some(
            yaml.as_mapping().ok_or("the file must contain a YAML mapping of keys to values")?,
        ),
    };
    let mut config = Config::new(Vec::<String>::new());
    let (mut tls, mut is_secure) = (Tls::default(), true);
    let (mut cert_file, mut key_file, mut ca_file, mut old_ca_file) = (None, None, None, None);
    let is_set = |file: &String| !file.is_empty();
    let (mut user, mut password) = (String::new(), String::new());
    for (name, value) in entries.into_iter().flatten() {
        let name = name.as_str().ok_or("every key must be a string")?.to_ascii_lowercase();
        let invalid = |expected: &str| format!("{name}: {expected} is needed");
        let text = || value.as_str().map(str::to_owned).ok_or_else(|| invalid("a string"));
        let integer = || {
            let integer = value.as_integer().and_then(|integer| usize::try_from(integer).ok());
            integer.ok_or_else(|| invalid("a non-negative integer"))
        };
        let duration = || parse_duration(value).ok_or_else(|| invalid("a duration, such as 5s,"));
        let boolean = || as_boolean(value).ok_or_else(|| invalid("true or false"));
        if value.is_null() {
            continue;
        }
        match &*name {
            "endpoints" => {
                let items = value.as_vec().ok_or_else(|| invalid("a list"))?;
                let items = items.iter().map(|item| item.as_str().map(str::to_owned));
                let items: Option<Vec<String>> = items.collect();
                config.endpoints = items.ok_or_else(|| invalid("a list of strings"))?;
            }
            "username" => user = text()?,
            "password" => password = text()?,
            "token" => config.token = Some(text()?).filter(|token| !token.is_empty()),
            "dial-timeout" => {
                config.connect_timeout = duration()?.unwrap_or(config.connect_timeout);
            }
            "dial-keep-alive-time" => {
                config.pings.interval = duration()?.unwrap_or(config.pings.interval);
            }
            "dial-keep-alive-timeout" => {
                config.pings.timeout = duration()?.unwrap_or(config.pings.timeout);
            }
            "auto-sync-interval" => config.sync_interval = duration()?,
            "maxcallsendmsgsize" => config.request_max = size_limit(integer()?),
            "maxcallrecvmsgsize" => config.response_max = size_limit(integer()?),
            "insecure-transport" => is_secure = !boolean()?,
            "insecure-skip-tls-verify" if boolean()? => tls = tls.insecure_skip_verify(),
            "insecure-skip-tls-verify" => {}
            "cert-file" => cert_file = Some(text()?).filter(is_set),
            "key-file" => key_file = Some(text()?).filter(is_set),
            "trusted-ca-file" => ca_file = Some(text()?).filter(is_set),
            "ca-file" => old_ca_file = Some(text()?).filter(is_set),
            key if IGNORED_KEYS.contains(&key) => {
                tracing::info!(key, "this setting has no effect in Quorate's client; ignored");
            }
            key => tracing::warn!(key, "unknown key in the client's configuration; ignored"),
        }
    }
    if !user.is_empty() {
        config = config.user(user, password);
    }
    // `ca-file` is the older name of `trusted-ca-file`, which takes precedence.
    tls = with_files(tls, ca_file.or(old_ca_file), cert_file, key_file)?;
    Ok(if is_secure { config.tls(tls) } else { config })
}

/// Adds the given files to `tls`. Returns an error if there is a certificate without a key, or a key without a
/// certificate.
fn with_files(
    mut tls: Tls,
    ca_file: Option<String>,
    cert_file: Option<String>,
    key_file: Option<String>,
) -> std::result::Result<Tls, String> {
    if let Some(ca_file) = ca_file {
        tls = tls.ca_file(ca_file);
    }
    match (cert_file, key_file) {
        (Some(cert), Some(key)) => Ok(tls.certificate(cert, key)),
        (None, None) => Ok(tls),
        (Some(_), None) => Err("cert-file needs a key-file".to_owned()),
        (None, Some(_)) => Err("key-file needs a cert-file".to_owned()),
    }
}

/// Converts a size limit in bytes from the file, where 0 means no limit.
fn size_limit(bytes: usize) -> usize {
    if bytes == 0 { usize::MAX } else { bytes }
}

/// Parses a boolean as YAML 1.1 does, which also allows words such as `yes` and `off`.
fn as_boolean(value: &Yaml<'_>) -> Option<bool> {
    value.as_bool().or_else(|| match value.as_str()?.to_ascii_lowercase().as_str() {
        "yes" | "on" | "y" => Some(true),
        "no" | "off" | "n" => Some(false),
        _ => None,
    })
}

/// Parses a number of nanoseconds, as in etcd's clients, or a duration in Go's format, such as `1m30s`. Returns `None`
/// if the value is invalid or negative, and `Some(None)` for 0, which selects the default.
fn parse_duration(value: &Yaml<'_>) -> Option<Option<Duration>> {
    let nanos = match value.as_integer() {
        Some(nanos) => nanos,
        None => go::parse_duration(value.as_str()?).ok()?,
    };
    let duration = Duration::from_nanos(u64::try_from(nanos).ok()?);
    Some(Some(duration).filter(|duration| !duration.is_zero()))
}

#[cfg(test)]
mod tests {
    use super::{Config, read};
    use std::time::Duration;
    use testkit::Logs;
    use tracing::Level;

    #[test]
    fn keys_of_etcds_clients_are_accepted() {
        let config = read(
            "Endpoints: [a:1, 'https://b:2']\ndial-timeout: 2000000000\nusername: ann\npassword: x\n\
             dial-keep-alive-time: 1.5m\nmax-unary-retries: 3\nMaxCallSendMsgSize: 7\n\
             ca-file: old.pem\ncert-file: c.pem\nkey-file: k.pem\nauto-sync-interval: 0\n",
        );
        let config = config.expect("the configuration is valid");
        assert_eq!(config.endpoints, ["a:1", "https://b:2"]);
        assert_eq!(config.connect_timeout, Duration::from_secs(2));
        assert_eq!(config.pings.interval, Duration::from_secs(90));
        assert_eq!(config.user, Some(("ann".to_owned(), "x".to_owned())));
        assert_eq!((config.request_max, config.sync_interval), (7, None));
        let tls = config.tls.expect("TLS is enabled by default").0;
        assert_eq!(tls.trusted_ca_file.as_deref(), Some("old.pem".as_ref()));
        assert_eq!(tls.key_file.as_deref(), Some("k.pem".as_ref()));
        let config = read("{\"endpoints\": [\"a:1\"], \"insecure-transport\": true}");
        assert!(config.expect("JSON is YAML").tls.is_none());
        assert!(
            read("").expect("an empty file is valid").connect().is_err(),
            "an empty file has no endpoint"
        );
    }

    #[test]
    fn trusted_ca_file_overrides_ca_file_and_empty_values_select_the_defaults() {
        let config = read(
            "ca-file: old.pem\ntrusted-ca-file: new.pem\ncert-file: ''\nkey-file: ''\nusername: ''\n\
             password: x\ntoken: ''\nMaxCallSendMsgSize: 0\nMaxCallRecvMsgSize: 9\n\
             dial-keep-alive-time: 0\ndial-keep-alive-timeout: 3s\nendpoints:\n\
             insecure-skip-tls-verify: yes\ninsecure-transport: off\n",
        );
        let config = config.expect("the configuration is valid");
        assert_eq!((config.user, config.token), (None, None));
        assert_eq!((config.request_max, config.response_max), (usize::MAX, 9));
        let pings = (config.pings.interval, config.pings.timeout);
        assert_eq!(pings, (Duration::from_secs(10), Duration::from_secs(3)));
        let tls = config.tls.expect("the transport is secure").0;
        assert_eq!(tls.trusted_ca_file.as_deref(), Some("new.pem".as_ref()));
        assert!(tls.cert_file.is_none() && tls.key_file.is_none() && tls.insecure_skip_verify);
    }

    #[test]
    fn unknown_keys_and_files_without_keys_change_no_setting() {
        for text in ["~", "unknown: 1\ninsecure-skip-tls-verify: N\n"] {
            let config = read(text).expect(text);
            assert!(config.endpoints.is_empty() && config.user.is_none(), "{text}");
            assert!(!config.tls.expect("the transport is secure").0.insecure_skip_verify);
        }
        read("endpoints: [").expect_err("the YAML list is not closed");
    }

    #[test]
    fn only_keys_that_etcd_does_not_have_cause_a_warning() {
        let logs = Logs::record("quorate_client");
        for (key, warnings) in [("max-unary-retries", 0), ("max-unary-retry", 1)] {
            assert!(read(&format!("{key}: 3\n")).is_ok());
            assert_eq!(logs.take(Level::WARN).len(), warnings, "{key}");
        }
    }

    #[test]
    fn errors_name_the_file() {
        let folder = tempfile::tempdir().expect("a temporary directory can be created");
        let path = folder.path().join("client.yaml");
        let error = || Config::from_file(&path).expect_err("the file is missing or invalid");
        assert!(error().to_string().contains("client.yaml: "));
        // The second file is not valid UTF-8. For that error, the test checks only the file name.
        for (bytes, expected) in
            [(&b"endpoints: a:1"[..], "endpoints: a list is needed"), (b"\xff", "")]
        {
            std::fs::write(&path, bytes).expect("the directory is writable");
            let error = error().to_string();
            assert!(error.contains(&format!("client.yaml: {expected}")), "{error}");
        }
        std::fs::write(&path, "endpoints: [a:1]").expect("the directory is writable");
        assert_eq!(
            Config::from_file(&path).expect("the configuration is valid").endpoints,
            ["a:1"]
        );
    }

    #[test]
    fn durations_are_parsed_as_nanoseconds_or_with_units() {
        // `want` is the interval in seconds, or `None` if the text must be rejected.
        let check = |text: &str, want: Option<u64>| {
            let config = read(&format!("auto-sync-interval: {text}")).ok();
            let interval = config.map(|config| config.sync_interval);
            assert_eq!(interval, want.map(|seconds| Some(Duration::from_secs(seconds))), "{text}");
        };
        check("5000000000", Some(5));
        check("5s", Some(5));
        check("5 s", None);
        check("1m30s", Some(90));
        check("0.5h", Some(1800));
        check("'5'", None);
        check("-5s", None);
        check("-5", None);
        check("5 minutes", None);
        let zero = read("auto-sync-interval: 0s").expect("0s is valid, as in Go");
        assert_eq!(zero.sync_interval, None);
    }

    #[test]
    fn errors_name_the_key() {
        let check = |text: &str, want: &str| {
            assert_eq!(read(text).expect_err(text), want, "{text}");
        };
        check("endpoints: a:1", "endpoints: a list is needed");
        check("dial-timeout: soon", "dial-timeout: a duration, such as 5s, is needed");
        for value in ["7", "maybe"] {
            let expected = "insecure-transport: true or false is needed";
            check(&format!("insecure-transport: {value}"), expected);
        }
        check("cert-file: c.pem", "cert-file needs a key-file");
        check("key-file: k.pem", "key-file needs a cert-file");
        check("endpoints: [1]", "endpoints: a list of strings is needed");
        check(
            "dial-keep-alive-timeout: soon",
            "dial-keep-alive-timeout: a duration, such as 5s, is needed",
        );
        for key in ["username", "token", "trusted-ca-file"] {
            check(&format!("{key}: 7"), &format!("{key}: a string is needed"));
        }
        for key in ["MaxCallSendMsgSize", "MaxCallRecvMsgSize"] {
            let expected =
                format!("{}: a non-negative integer is needed", key.to_ascii_lowercase());
            check(&format!("{key}: -1"), &expected);
        }
        check("- a", "the file must contain a YAML mapping of keys to values");
    }
}
