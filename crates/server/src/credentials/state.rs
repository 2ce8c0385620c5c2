//! The state of authentication that the stages and tasks of a member share.

use super::passwords::Passwords;
use super::tokens::Tokens;
use apply::TokenEvent;
use auth::AuthStore;
use parking_lot::RwLock;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// Users and roles as last applied, and the logins that this member knows.
pub(crate) struct Users {
    store: RwLock<Arc<AuthStore>>,
    // Copies of two fields of `store`, which each request reads without a lock.
    is_enabled: AtomicBool,
    revision: AtomicU64,
    /// For each user that was added since the start, an auth revision at which it did not exist.
    absent_at: RwLock<HashMap<String, u64>>,
    /// Notifies after each change of `store`.
    pub changes: watch::Sender<()>,
    pub tokens: Tokens,
    /// Whether new tokens end with the index of their login, as up to etcd 3.5.2, and not with the one before it.
    pub issues_old_tokens: AtomicBool,
    pub(crate) passwords: Passwords,
}

impl Users {
    pub(crate) fn new(store: &Arc<AuthStore>, token_ttl: Duration) -> Self {
        Self {
            store: RwLock::new(Arc::clone(store)),
            is_enabled: store.is_enabled().into(),
            revision: store.revision().into(),
            absent_at: RwLock::default(),
            changes: watch::Sender::new(()),
            tokens: Tokens::new(token_ttl),
            issues_old_tokens: AtomicBool::new(false),
            passwords: Passwords::default(),
        }
    }

    pub(crate) fn store(&self) -> Arc<AuthStore> {
        Arc::clone(&self.store.read())
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled.load(Ordering::Acquire)
    }

    /// Returns the auth revision, which counts the changes of users and roles.
    pub(crate) fn revision(&self) -> u64 {
        self.revision.load(Ordering::Acquire)
    }

    /// Returns true if the user with this name was added after an auth revision. An earlier one was then deleted.
    pub(crate) fn is_added_after(&self, name: &str, revision: u64) -> bool {
        self.absent_at.read().get(name).is_some_and(|absent_at| *absent_at >= revision)
    }

    /// Publishes users and roles, as last applied. The caller must do this before it publishes the keys that the same
    /// batch of entries has written, so that no client reads these keys with outdated permissions.
    pub(crate) fn publish(&self, auth: &Arc<AuthStore>) {
        if !Arc::ptr_eq(&self.store.read(), auth) {
            let old = self.store();
            let mut absent_at = self.absent_at.write();
            absent_at.retain(|name, _| auth.user(name).is_some());
            let added = auth.users().filter(|name| old.user(name).is_none());
            absent_at.extend(added.map(|name| (name.to_owned(), old.revision())));
            *self.store.write() = Arc::clone(auth);
            self.revision.store(auth.revision(), Ordering::Release);
            self.is_enabled.store(auth.is_enabled(), Ordering::Release);
            self.changes.send_replace(());
        }
    }

    /// Adds and removes tokens as recorded in the log. A revocation for one user also removes the cached password.
    pub(crate) fn update_tokens(&self, events: Vec<TokenEvent>, now: impl Fn() -> Duration) {
        for event in events {
            match event {
                TokenEvent::Assigned { username, token } => {
                    self.tokens.assign(&token, &username, now());
                }
                TokenEvent::Revoked { username } => {
                    self.tokens.revoke(&username);
                    self.passwords.remove(&username);
                }
                TokenEvent::AllRevoked => self.tokens.revoke_all(),
            }
        }
    }
}
