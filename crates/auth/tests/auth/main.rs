//! Tests of users and roles.

mod random;
mod store;
