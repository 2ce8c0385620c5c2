//! Tokens and verified passwords, which each member keeps only in memory. `users` identifies the callers with them.

pub(crate) mod auth_token;
pub(crate) mod jwt;
pub(crate) mod jwt_error;
pub(crate) mod keys;
pub(crate) mod passwords;
pub(crate) mod shards;
pub(crate) mod state;
pub(crate) mod tokens;
