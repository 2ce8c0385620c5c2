//! The versions of servers and clusters, and their text formats.

use std::fmt;

/// A version, ordered by major, minor and patch number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version {
    /// Currently always 3.
    pub major: u64,
    /// The number that determines compatibility.
    pub minor: u64,
    /// Always 0 in cluster versions.
    pub patch: u64,
}

/// The etcd release with which this server is compatible. Clients and other members receive it as the server's version.
pub const SERVER_VERSION: Version = parse_release(api::version::VERSION);

/// The version of a new cluster, until the versions of all its members are known.
pub const MIN_VERSION: Version = parse_release(api::version::MIN_CLUSTER_VERSION);

/// The error for a text that is not a version.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a version, such as 3.6.0")]
pub struct InvalidVersion {
    /// The text.
    pub text: String,
}

impl Version {
    /// Parses `X.Y.Z`, the format of cluster versions.
    ///
    /// # Errors
    /// [`InvalidVersion`].
    pub fn parse(text: &str) -> Result<Self, InvalidVersion> {
        let number = |part: Option<&str>| {
            let digits = part.filter(|part| part.bytes().all(|byte| byte.is_ascii_digit()))?;
            // Compat: numbers above `i64::MAX` are rejected, because etcd parses them as signed integers.
            digits.parse().ok().filter(|number: &u64| i64::try_from(*number).is_ok())
        };
        let mut parts = text.split('.');
        let numbers =
            (number(parts.next()), number(parts.next()), number(parts.next()), parts.next());
        match numbers {
            (Some(major), Some(minor), Some(patch), None) => Ok(Self { major, minor, patch }),
            _ => Err(InvalidVersion { text: text.to_owned() }),
        }
    }

    /// Parses the version of a server. Ignores a suffix for a pre-release or a special build, as in
    /// `3.8.0-alpha.0+git`, because no decision about the cluster version depends on the suffix.
    ///
    /// # Errors
    /// [`InvalidVersion`].
    pub fn parse_server(text: &str) -> Result<Self, InvalidVersion> {
        let numbers = text.split_once(['-', '+']).map_or(text, |(numbers, _)| numbers);
        Self::parse(numbers).map_err(|_| InvalidVersion { text: text.to_owned() })
    }

    /// Parses the target of a downgrade, `X.Y` or `X.Y.Z`, and sets the patch number to 0.
    ///
    /// # Errors
    /// [`InvalidVersion`].
    pub fn parse_target(text: &str) -> Result<Self, InvalidVersion> {
        let version = Self::parse_server(text).or_else(|_| Self::parse(&format!("{text}.0")));
        version.map(Self::major_minor).map_err(|_| InvalidVersion { text: text.to_owned() })
    }

    /// Returns the version with patch number 0, like cluster versions.
    #[must_use]
    pub fn major_minor(self) -> Self {
        Self { patch: 0, ..self }
    }

    /// Returns the only version to which a cluster of this version can be downgraded: the previous minor version.
    /// Returns `None` if the minor number is 0.
    #[must_use]
    pub fn downgrade_target(self) -> Option<Self> {
        let minor = self.minor.checked_sub(1)?;
        Some(Self { minor, patch: 0, ..self })
    }
}

/// Formats the version as `X.Y.Z`.
impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.major, self.minor, self.patch)
    }
}

/// Parses `X.Y.Z` at compile time. Use it only for the constants above, because it does not validate the text.
const fn parse_release(text: &str) -> Version {
    let (mut numbers, mut part, mut at) = ([0; 3], 0, 0);
    while at < text.len() {
        match text.as_bytes()[at] {
            b'.' => part += 1,
            digit => numbers[part] = numbers[part] * 10 + (digit - b'0') as u64,
        }
        at += 1;
    }
    let [major, minor, patch] = numbers;
    Version { major, minor, patch }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(text: &str) -> Version {
        Version::parse(text).expect(text)
    }

    #[test]
    fn a_version_must_consist_of_exactly_three_numbers() {
        assert_eq!(version(api::version::VERSION), SERVER_VERSION);
        assert_eq!(version("3.0.0"), MIN_VERSION);
        let bad =
            ["", "3", "3.7", "3.7.", "3.7.1.", "3.7.1.2", "v3.7.1", "3.-7.1", "+3.7.1", " 3.7.1"];
        for text in bad.into_iter().chain(["3.7.1-alpha", "3.7.9223372036854775808"]) {
            assert_eq!(Version::parse(text), Err(InvalidVersion { text: text.to_owned() }));
        }
    }

    #[test]
    fn server_versions_may_have_a_suffix_and_targets_may_omit_the_patch() {
        for text in ["3.8.0", "3.8.0-alpha.0", "3.8.0+git", "3.8.0-rc.1+a-b"] {
            assert_eq!(Version::parse_server(text), Ok(version("3.8.0")));
        }
        for (text, target) in [("3.6", "3.6.0"), ("3.6.5", "3.6.0"), ("3.6.0", "3.6.0")] {
            assert_eq!(Version::parse_target(text), Ok(version(target)));
        }
        for text in ["", "3", "3.6.", "3.6.1.2", "x"] {
            Version::parse_server(text).expect_err(text);
            Version::parse_target(text).expect_err(text);
        }
    }
}
