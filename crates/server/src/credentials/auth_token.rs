//! The kind of token that a member issues.

use super::jwt::Jwt;

/// The kind of token that a client receives after a login. It must be the same on all members of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum AuthToken {
    /// A random token, which every member keeps in memory until it has not been used for a while.
    #[default]
    Simple,
    /// A signed JSON Web Token, which every member with the key can verify.
    Jwt(Jwt),
    /// No tokens: clients cannot log in, and are identified by their certificates only.
    None,
}
