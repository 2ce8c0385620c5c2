//! The definition of a tenant, which members and commands share (`docs/tenants.md`).
//!
//! A tenant exists while its description does. Its users are those with its role, except for those with the role root.

use crate::reserved::TENANTS;
use serde_json::{Value, json};
use std::num::NonZeroI64;

const ROLE_PREFIX: &str = "tenant-";
const ROOT_ROLE: &str = "root";

/// The value of a tenant's key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    /// Ends with a slash.
    pub prefix: String,
    /// The users that `quoratectl` may have created, the newest last. Never empty.
    pub users: Vec<String>,
}

impl Description {
    /// Returns `None` if the value describes no tenant.
    #[must_use]
    pub fn parse(value: &[u8]) -> Option<Self> {
        let value: Value = serde_json::from_slice(value).ok()?;
        // Removing a tenant with an empty prefix would delete all keys.
        let prefix = value["prefix"].as_str().filter(|prefix| prefix.ends_with('/'))?;
        let users = value["users"].as_array().filter(|users| !users.is_empty())?;
        let users = users.iter().map(|user| user.as_str().map(str::to_owned));
        Some(Self { prefix: prefix.to_owned(), users: users.collect::<Option<_>>()? })
    }

    /// Returns the value of the key.
    #[must_use]
    pub fn encode(&self) -> String {
        json!({"prefix": self.prefix, "users": self.users}).to_string()
    }
}

/// Returns the key with the description of a tenant.
#[must_use]
pub fn key(name: &str) -> String {
    format!("{TENANTS}{name}")
}

/// Returns the name of the tenant that a key describes.
#[must_use]
pub fn name_in_key(key: &[u8]) -> Option<&str> {
    str::from_utf8(key).ok()?.strip_prefix(TENANTS)
}

/// Returns the number that the leases of a tenant store as their owner. A later tenant with the same name has another
/// one, and so has each tenant whose description was created by the same transaction.
#[must_use]
pub fn id(name: &str, create_revision: i64) -> Option<NonZeroI64> {
    NonZeroI64::new((i64::from(crc32c::crc32c(name.as_bytes())) << 31) ^ create_revision)
}

/// Returns the role of a tenant's users.
#[must_use]
pub fn role(name: &str) -> String {
    format!("{ROLE_PREFIX}{name}")
}

/// Returns the names of the tenants to which a user with these roles belongs, if they exist.
pub fn names_in_roles(roles: &[String]) -> impl Iterator<Item = &str> {
    let is_root = roles.iter().any(|role| role == ROOT_ROLE);
    roles.iter().filter(move |_| !is_root).filter_map(|role| role.strip_prefix(ROLE_PREFIX))
}

/// Checks that `prefix` does not lack the last slash of one tenant, and thereby include another one.
///
/// # Errors
/// The prefix of the tenant that was probably meant.
pub fn check_one_tenant<'a>(
    prefix: &[u8],
    tenant_prefixes: impl IntoIterator<Item = &'a str>,
) -> Result<(), &'a str> {
    if prefix.is_empty() || prefix.ends_with(b"/") {
        return Ok(());
    }

    let is_included = |other: &&str| other.as_bytes().starts_with(prefix);
    let included = Vec::from_iter(tenant_prefixes.into_iter().filter(is_included));
    match included.iter().find(|other| other.len() == prefix.len() + 1) {
        Some(meant) if included.len() > 1 => Err(meant),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_description_needs_a_prefix_with_a_slash_and_a_user() {
        let description = Description { prefix: "/a/".into(), users: vec!["a-1".into()] };
        assert_eq!(Description::parse(description.encode().as_bytes()), Some(description));
        for value in [
            r#"{"prefix":"","users":["a"]}"#,
            r#"{"prefix":"/a","users":["a"]}"#,
            r#"{"prefix":"/a/","users":[]}"#,
            r#"{"prefix":"/a/","users":[1]}"#,
            "text",
        ] {
            assert_eq!(Description::parse(value.as_bytes()), None, "{value}");
        }
    }

    #[test]
    fn the_id_depends_on_the_name_and_the_creation() {
        assert!(id("a", 5) != id("b", 5) && id("a", 5) != id("a", 6));
        // Stores contain these numbers.
        assert_eq!(id("a", 5), NonZeroI64::new((0xc1d0_4330 << 31) ^ 5));
    }

    #[test]
    fn a_user_with_the_role_root_is_no_tenant() {
        let roles = ["reader", "tenant-a", "tenant-b", "root"].map(String::from);
        assert_eq!(Vec::from_iter(names_in_roles(&roles[..3])), ["a", "b"]);
        assert_eq!(names_in_roles(&roles).count(), 0);
    }

    #[test]
    fn only_a_missing_slash_that_includes_a_neighbour_is_a_mistake() {
        let check = |prefix: &str| check_one_tenant(prefix.as_bytes(), ["/a/", "/a-eu/", "/b/"]);
        assert_eq!(check("/a"), Err("/a/"));
        assert_eq!(["", "/", "/a/", "/a-", "/b"].map(check), [Ok(()); 5]);
    }
}
