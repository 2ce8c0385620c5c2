//! Converts the text of settings to numbers, durations, lists and URLs.

use super::error::{ConfigError, value_error, verification_error};
use super::raw_settings::RawSettings;
use super::table::Flag;
use member::parse_urls;
use net::{Address, Endpoint};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

/// A URL to listen on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Url {
    /// The URL as configured.
    pub text: String,
    /// The address to listen on.
    pub address: Address,
}

pub(super) fn number(raw: &RawSettings, flag: Flag) -> Result<u64, ConfigError> {
    let text = raw.get(flag);
    text.parse().map_err(|_| value_error(flag, &format!("must be a whole number, not {text:?}")))
}

/// Converts the value of a flag to a smaller integer type.
pub(super) fn convert<T: TryFrom<u64>>(flag: Flag, number: u64) -> Result<T, ConfigError> {
    T::try_from(number).map_err(|_| value_error(flag, &format!("{number} is too large")))
}

pub(super) fn duration(raw: &RawSettings, flag: Flag) -> Result<Duration, ConfigError> {
    u64::try_from(nanos(raw, flag))
        .map(Duration::from_nanos)
        .map_err(|_| value_error(flag, &format!("must not be negative: {}", raw.get(flag))))
}

/// Returns the value of a duration flag in nanoseconds. It can be negative.
pub(super) fn nanos(raw: &RawSettings, flag: Flag) -> i64 {
    go::parse_duration(raw.get(flag)).expect("the value was checked when it was parsed")
}

pub(super) fn urls(raw: &RawSettings, flag: Flag) -> Result<Vec<String>, ConfigError> {
    parse_urls(raw.get(flag).split(',')).map_err(|error| value_error(flag, &error.to_string()))
}

/// Like [`listen_urls`], but returns an empty list if the flag is not set.
pub(super) fn optional_listen_urls(raw: &RawSettings, flag: Flag) -> Result<Vec<Url>, ConfigError> {
    if raw.get(flag).is_empty() { Ok(Vec::new()) } else { listen_urls(raw, flag) }
}

/// Splits a comma-separated list. Trims the items, and omits empty ones.
pub(super) fn set_of(text: &str) -> BTreeSet<String> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

/// Returns the URLs to listen on. The host of a TCP URL must be an IP address, or `localhost`, which means 127.0.0.1.
pub(super) fn listen_urls(raw: &RawSettings, flag: Flag) -> Result<Vec<Url>, ConfigError> {
    let mut all = Vec::new();
    for text in urls(raw, flag)? {
        let mut address =
            Address::parse(&text).map_err(|error| value_error(flag, &error.to_string()))?;
        if let Endpoint::Tcp(authority) = &mut address.endpoint {
            if let Some(port) = authority.strip_prefix("localhost:") {
                *authority = format!("127.0.0.1:{port}");
            } else if authority.parse::<SocketAddr>().is_err() {
                // Compat: as in etcd, host names are rejected, because a socket binds to an IP address. The text is
                // etcd's, so it lacks the name of the flag, which `value_error` would add.
                return Err(verification_error(
                    flag,
                    &format!("expected IP in URL for binding ({text})"),
                ));
            }
        }
        all.push(Url { text, address });
    }
    Ok(all)
}
