//! Users, roles and permissions: the replicated part of etcd's authentication.
//!
//! [`AuthStore`] is changed only by applied entries and is the same on every member. It is stored in the buckets
//! `auth`, `authUsers` and `authRoles`, in etcd's format. Permissions are checked both when an entry is applied and
//! when a client reads. The state machine (`crates/apply/src/machine.rs`) owns the store, and readers share its last
//! published version in an `Arc`.
//!
//! Invariants:
//! - There is no clock, randomness or unordered map: all members, including etcd's, accept and reject the same entries.
//! - A rejected request changes nothing.
//! - Every change increases the auth revision by one, except for enabling authentication. The auth revision is a
//!   counter of these changes, separate from the revision of the keys. A request whose user was authenticated at an
//!   older auth revision is rejected.
//!
//! The constant `REVISION` is the key under which the bucket `auth` stores the auth revision. Passwords are stored as
//! bcrypt hashes, and a new password has at most `PASSWORD_MAX` bytes.
//!
//! Tokens are not part of this crate, because they are not stored in these buckets: each member has its own token
//! provider. The crate has no access to the key-value store either. It only compares key ranges with permissions.
//!
//! Source: etcd `server/auth/store.go`, `server/auth/range_perm_cache.go`.

mod intervals;
mod names;
mod password;
mod roles;
mod store;
mod users;

pub use names::{NAME_BYTES_MAX, check_name_length, name_from_bytes, name_to_bytes};
pub use password::{PASSWORD_MAX, hash_for_entry, hash_password, verify_password};
pub use roles::check_permission;
pub use store::{Access, AuthInfo, AuthStore, Error, FIRST_REVISION, KeyRange, REVISION, ROOT};
