//! The scenes. Each is a function that starts the member, prepares it, and measures its rows. To add a row, add a line to one.

mod index;
mod leases;
mod lists;
mod locks;
mod requests;
mod tenants;
mod users;
mod watches;

use crate::lab::Lab;
use anyhow::Result;
use futures_util::future::LocalBoxFuture;

pub struct Scene {
    pub name: &'static str,
    pub usual: usize,
    /// What the size counts.
    pub unit: &'static str,
    pub play: fn(&Lab) -> LocalBoxFuture<'_, Result<()>>,
}

macro_rules! scenes {
    ($($name:literal, $usual:literal $unit:literal, $play:path;)*) => {
        vec![$(Scene { name: $name, usual: $usual, unit: $unit, play: |lab| Box::pin($play(lab)) }),*]
    };
}

pub fn all() -> Vec<Scene> {
    scenes! {
        "index", 100_000 "keys", index::index;
        "lists", 20_000 "keys", lists::small_values;
        "heavy", 1500 "values of 10 kB", lists::large_values;
        "hot", 20_000 "revisions of a key", index::hot_key;
        "parts", 100 "uploads", index::backup_parts;
        "txn", 1000 "operations", requests::transactions;
        "batch", 1000 "bytes in each of 128 values", requests::batch;
        "long-keys", 1000 "bytes in each of 2,000 keys", requests::long_keys;
        "value", 5000 "lines in a value", requests::long_value;
        "plain", 3000 "puts", requests::plain_puts;
        "audited", 3000 "puts", requests::audited_puts;
        "prefixes", 5000 "busy prefixes", requests::busy_prefixes;
        "cluster", 30_000 "keys, three members", requests::cluster;
        "watchers", 5000 "watchers", watches::watchers;
        "events", 100 "other watchers", watches::event_latency;
        "proxied", 500 "watchers", watches::proxied;
        "missed", 20_000 "missed changes", watches::missed;
        "missed-singly", 8000 "missed revisions", watches::missed_singly;
        "locks", 100 "waiters", locks::waiters;
        "used-lock", 20_000 "earlier owners", locks::used_lock;
        "leases", 10_000 "leases", leases::many_leases;
        "expiry", 1000 "leases", leases::expiry;
        "lease", 10_000 "keys of one lease", leases::one_lease;
        "users", 100 "users with a role each", users::many_users;
        "role", 100 "permissions, 20 users", users::large_role;
        "tokens", 200 "earlier logins", users::simple_tokens;
        "jwt-rsa", 200 "earlier logins", users::rsa_tokens;
        "jwt-ecdsa", 200 "earlier logins", users::ecdsa_tokens;
        "tls-rsa", 100 "open connections", users::rsa_handshakes;
        "tls-ecdsa", 100 "open connections", users::ecdsa_handshakes;
        "tls-revoked", 1000 "revoked certificates", users::revoked_certificates;
        "at-the-limit", 5000 "leases that a client may have", tenants::at_the_limit;
        "tenants", 50_000 "keys in 100 prefixes", tenants::limited_prefixes;
        "limits", 100 "limited prefixes", tenants::many_limits;
        "tenant", 30 "tenants", tenants::many_tenants;
        "move", 20_000 "keys", tenants::moves;
    }
}
