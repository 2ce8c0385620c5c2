//! The rules by which the leader raises or lowers the cluster version.
//!
//! The cluster version is the lowest major and minor version of all members, and determines which entries may be in the
//! log. It increases automatically, and decreases only if an operator requests a downgrade (etcd
//! `server/etcdserver/version/{monitor,downgrade}.go`).

use crate::json::{Fields, read_object, read_value};
use crate::version::{MIN_VERSION, Version};
use go::quote_json;
use serde_core::de::MapAccess;
use serde_core::{Deserialize, Deserializer};

/// The state of a downgrade.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Downgrade {
    /// The cluster version after the downgrade; `None` if there is no downgrade.
    pub target: Option<Version>,
}

/// The target version of the current downgrade is not allowed. Members check a target before they propose a downgrade,
/// so this error is not expected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid downgrade target")]
pub struct InvalidDowngradeTarget;

/// Returns the lowest version of all servers, or `None` if the version of one server is unknown, or there are no
/// servers.
pub fn min_server_version(servers: impl IntoIterator<Item = Option<Version>>) -> Option<Version> {
    servers.into_iter().collect::<Option<Vec<_>>>()?.into_iter().min()
}

/// Returns the cluster version that the leader should propose, or `None` if the current one remains. `cluster` is the
/// current one, or `None` if a new cluster has none yet. `min_server` is the result of [`min_server_version`].
///
/// # Errors
/// [`InvalidDowngradeTarget`].
pub fn decide_cluster_version(
    cluster: Option<Version>,
    min_server: Option<Version>,
    downgrade: &Downgrade,
) -> Result<Option<Version>, InvalidDowngradeTarget> {
    let Some(cluster) = cluster else {
        return Ok(Some(min_server.unwrap_or(MIN_VERSION).major_minor()));
    };
    let Some(min_server) = min_server else { return Ok(None) };
    if let Some(target) = downgrade.target {
        if target == cluster {
            return Ok(None);
        }
        // The target must be exactly one minor version below both the cluster version and the lowest server version.
        let allowed = [cluster, min_server].map(Version::downgrade_target);
        return if allowed == [Some(target); 2] {
            Ok(Some(target.major_minor()))
        } else {
            Err(InvalidDowngradeTarget)
        };
    }
    let can_increase = cluster < min_server
        && cluster.major == min_server.major
        && cluster.minor < min_server.minor;
    Ok(can_increase.then(|| min_server.major_minor()))
}

impl Downgrade {
    /// Formats the state as JSON, in the same form as etcd.
    #[must_use]
    pub fn to_json(&self) -> String {
        let target = self.target.map(|target| target.to_string()).unwrap_or_default();
        let (target, enabled) = (quote_json(&target), self.target.is_some());
        format!("{{\"target-version\":{target},\"enabled\":{enabled}}}")
    }

    pub(crate) fn from_json(json: &str) -> Result<Self, String> {
        let stored: StoredDowngrade =
            serde_json::from_str(json).map_err(|error| error.to_string())?;
        if !stored.enabled {
            return Ok(Self::default());
        }
        let target = Version::parse(&stored.target).map_err(|error| error.to_string())?;
        Ok(Self { target: Some(target) })
    }
}

#[derive(Default)]
struct StoredDowngrade {
    target: String,
    enabled: bool,
}

impl<'de> Deserialize<'de> for StoredDowngrade {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        read_object(deserializer)
    }
}

impl<'de> Fields<'de> for StoredDowngrade {
    fn read_field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<bool, A::Error> {
        match name {
            "target-version" => read_value(map, &mut self.target),
            "enabled" => read_value(map, &mut self.enabled),
            _ => Ok(false),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(text: &str) -> Version {
        Version::parse(text).expect(text)
    }

    #[test]
    fn the_minimum_version_is_unknown_if_any_server_version_is_unknown() {
        let (a, b) = (version("3.7.1"), version("3.6.4"));
        assert_eq!(min_server_version([Some(a), Some(b)]), Some(b));
        assert_eq!(min_server_version([Some(a), None]), None);
        assert_eq!(min_server_version([]), None);
    }

    #[test]
    fn the_cluster_version_follows_the_lowest_server_version_or_the_downgrade_target() {
        // Cluster version, lowest server version, downgrade target, and the version to propose. "" means `None`.
        let table = [
            ("", "", "", Ok("3.0.0")),
            ("", "3.7.1", "", Ok("3.7.0")),
            ("3.0.0", "", "", Ok("")),
            ("3.0.0", "3.7.1", "", Ok("3.7.0")),
            ("3.6.0", "3.7.1", "", Ok("3.7.0")),
            ("3.7.0", "3.7.1", "", Ok("")),
            ("3.7.0", "3.6.1", "", Ok("")),
            ("3.7.0", "4.0.0", "", Ok("")),
            ("3.7.0", "3.7.1", "3.6.0", Ok("3.6.0")),
            ("3.6.0", "3.7.1", "3.6.0", Ok("")),
            ("3.7.0", "", "3.6.0", Ok("")),
            ("3.7.0", "3.7.1", "3.5.0", Err(InvalidDowngradeTarget)),
            ("3.7.0", "3.6.1", "3.6.0", Err(InvalidDowngradeTarget)),
        ];
        for (cluster, min_server, target, expected) in table {
            let optional = |text: &str| (!text.is_empty()).then(|| version(text));
            let downgrade = Downgrade { target: optional(target) };
            let decided =
                decide_cluster_version(optional(cluster), optional(min_server), &downgrade);
            let case = format!("{cluster:?} {min_server:?} {target:?}");
            assert_eq!(decided, expected.map(optional), "{case}");
        }
    }
}
