//! Simple tokens: random letters that identify a user. A token expires if it is not used for its time to live.
//!
//! Logins pass through the log, so every member knows each token. Each member measures the expiry with its own clock:
//! `now` and all other points in time are readings of that clock. Tokens are only in memory, and are lost when the
//! member stops.
//!
//! Invariants:
//! - the cost to look up or remove a token does not depend on the number of tokens, and all tokens of a user are
//!   revoked at once, however many there are;
//! - a token that was not used for its time to live is never valid again.

use super::shards::Shards;
use parking_lot::{Mutex, MutexGuard};
use rustc_hash::FxHashMap;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The number of letters in a token, before the dot and the log index at its end.
const LETTERS: usize = 16;
const ALPHABET: &[u8; 52] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";

limits::limit! {
    /// Maximum number of tokens that are checked for expiry with each lookup and each new token. It is above 1, so that
    /// expired tokens are removed faster than clients create new ones.
    const EXPIRED_TOKENS_BATCH: usize = 4, random_min 2;
}

/// The valid tokens on this member.
#[derive(Debug)]
pub(crate) struct Tokens {
    /// Time for which a token is valid after its last use.
    ttl: Duration,
    shards: Shards<TokenShard>,
    /// The users that have received tokens, by name.
    users: Mutex<FxHashMap<Arc<str>, Arc<User>>>,
}

#[derive(Debug, Default)]
struct TokenShard {
    by_token: FxHashMap<Box<str>, Token>,
    /// Each token with the time of its next expiry check. New checks are added at the end, so the times are only
    /// roughly sorted. A late check only delays the release of memory, because each lookup checks the validity itself.
    order: VecDeque<(Duration, Box<str>)>,
}

#[derive(Debug)]
struct Token {
    user: Arc<User>,
    /// The time at which the token expires.
    until: Duration,
}

/// A user whose tokens are revoked together.
#[derive(Debug)]
struct User {
    name: Arc<str>,
    revoked: AtomicBool,
}

impl Tokens {
    pub(crate) fn new(ttl: Duration) -> Self {
        Self { ttl, shards: Shards::default(), users: Mutex::default() }
    }

    /// Adds a token of a user.
    pub(crate) fn assign(&self, token: &str, username: &str, now: Duration) {
        let user = {
            let mut users = self.users();
            let known = users.get(username).map(Arc::clone);
            known.unwrap_or_else(|| {
                let name: Arc<str> = username.into();
                let user = User { name: Arc::clone(&name), revoked: AtomicBool::new(false) };
                let user = Arc::new(user);
                users.insert(name, Arc::clone(&user));
                user
            })
        };
        let mut shard = self.shard(token);
        shard.remove_expired(now, self.ttl);
        let until = now + self.ttl;
        // Compat: etcd exits if the same token is assigned twice. Quorate keeps the token for its first user.
        if !shard.by_token.contains_key(token) {
            shard.by_token.insert(token.into(), Token { user, until });
            shard.order.push_back((until, token.into()));
        }
    }

    /// Returns the user of a token, and extends the token's validity. `None` for an unknown, expired or revoked token.
    pub(crate) fn user(&self, token: &str, now: Duration) -> Option<Arc<str>> {
        let mut shard = self.shard(token);
        shard.remove_expired(now, self.ttl);
        let token = shard.by_token.get_mut(token).filter(|token| token.is_valid(now))?;
        token.until = now + self.ttl;
        Some(Arc::clone(&token.user.name))
    }

    /// Returns the whole token, with its log index, for the random letters of a login that was just applied. The caller
    /// has chosen the letters, but the result of its proposal does not contain the index. Does not check whether the
    /// token is valid.
    pub(crate) fn find_by_prefix(&self, letters: &str) -> Option<String> {
        let shard = self.shard(letters);
        // Search from the end, because the token was just issued.
        let mut newest = shard.order.iter().rev().map(|(_, token)| &**token);
        newest.find(|token| token.starts_with(letters)).map(str::to_owned)
    }

    /// Revokes all tokens of a user that was deleted or has a new password.
    pub(crate) fn revoke(&self, username: &str) {
        if let Some(user) = self.users().remove(username) {
            user.revoked.store(true, Ordering::Release);
        }
    }

    pub(crate) fn revoke_all(&self) {
        self.users().clear();
        self.shards.all().for_each(|mut shard| *shard = TokenShard::default());
    }

    /// Locks the shard of a token. The first eight bytes of `letters` select the shard.
    fn shard(&self, letters: &str) -> MutexGuard<'_, TokenShard> {
        self.shards.lock(letters.as_bytes().first_chunk().copied())
    }

    fn users(&self) -> MutexGuard<'_, FxHashMap<Arc<str>, Arc<User>>> {
        self.users.lock()
    }
}

impl Token {
    fn is_valid(&self, now: Duration) -> bool {
        self.until > now && !self.user.revoked.load(Ordering::Acquire)
    }
}

impl TokenShard {
    /// Checks the first tokens in `order`, and removes those that have expired or were revoked.
    fn remove_expired(&mut self, now: Duration, ttl: Duration) {
        for _ in 0..EXPIRED_TOKENS_BATCH.get() {
            let Some((_, token)) = self.order.pop_front_if(|(until, _)| *until <= now) else {
                return;
            };
            match self.by_token.get(&token) {
                // The token was used since the last check. Check it again when it can expire. To limit how often a
                // token is checked, two checks are at least half of the time to live apart.
                Some(found) if found.is_valid(now) => {
                    self.order.push_back((found.until.max(now + ttl / 2), token));
                }
                _ => drop(self.by_token.remove(&token)),
            }
        }
    }
}

/// Adds `offset` to the log index at the end of a token.
pub(crate) fn with_index_offset(token: &str, offset: i64) -> Option<String> {
    let (letters, index) = token.split_once('.')?;
    Some(format!("{letters}.{}", index.parse::<u64>().ok()?.checked_add_signed(offset)?))
}

/// Returns letters that are impossible to guess.
///
/// # Errors
/// If the system cannot provide random bytes.
pub(crate) fn random_letters() -> Result<String, getrandom::Error> {
    let mut letters = String::with_capacity(LETTERS);
    let mut bytes = [0; 32];
    while letters.len() < LETTERS {
        getrandom::fill(&mut bytes)?;
        // Each byte provides six bits. Values above the alphabet are skipped, so that all letters
        // have the same probability.
        let picked = bytes.iter().filter_map(|byte| ALPHABET.get(usize::from(byte & 63)));
        letters.extend(picked.take(LETTERS - letters.len()).map(|letter| char::from(*letter)));
    }
    Ok(letters)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn each_use_of_a_token_extends_its_lifetime() {
        let tokens = Tokens::new(at(300));
        tokens.assign("a.7", "ann", at(0));
        tokens.assign("b.8", "bob", at(0));
        for now in [200, 400, 600] {
            assert_eq!(tokens.user("a.7", at(now)).as_deref(), Some("ann"), "{now}");
        }
        assert_eq!(tokens.user("b.8", at(600)), None);
        assert_eq!(tokens.user("a.7", at(900)), None);
        // Expired tokens are also removed from memory.
        for now in 901..905 {
            assert_eq!(tokens.user("a.9", at(now)), None);
            assert_eq!(tokens.user("b.9", at(now)), None);
        }
        assert!(tokens.shards.all().all(|shard| shard.by_token.is_empty()));
    }

    #[test]
    fn each_lookup_removes_a_few_expired_tokens() {
        let _limit = EXPIRED_TOKENS_BATCH.set(3);
        let tokens = Tokens::new(at(300));
        // All tokens are in the same shard, because their first eight letters are equal.
        for number in 0..8 {
            tokens.assign(&format!("abcdefgh.{number}"), "ann", at(number));
        }
        let left = |now| {
            assert_eq!(tokens.user("abcdefgh.9", at(now)), None);
            tokens.shard("abcdefgh").by_token.len()
        };
        // The tokens expire at 300 to 307 s. Each lookup removes at most three of the expired ones.
        assert_eq!([299, 301, 400, 400, 400].map(left), [8, 6, 3, 0, 0]);
    }

    #[test]
    fn a_token_that_was_used_since_its_last_check_is_checked_again_later() {
        let tokens = Tokens::new(at(300));
        tokens.assign("abcdefgh.1", "ann", at(0));
        assert!(tokens.user("abcdefgh.1", at(1)).is_some());
        // The first check is at 300 s, when the token is still valid for a second. The next check is half of the time
        // to live later, at 450 s, so the expired token stays in memory until then.
        let left = [300, 449, 450].map(|now| {
            assert_eq!(tokens.user("abcdefgh.2", at(now)), None);
            tokens.shard("abcdefgh").by_token.len()
        });
        assert_eq!(left, [1, 1, 0]);
    }

    #[test]
    fn tokens_of_a_user_are_revoked() {
        let tokens = Tokens::new(at(300));
        for (token, user) in [("a.1", "ann"), ("c.2", "ann"), ("b.3", "bob")] {
            tokens.assign(token, user, at(0));
        }
        // Assigning a token again does not change its user.
        tokens.assign("b.3", "ann", at(0));
        tokens.revoke("ann");
        assert_eq!(tokens.user("c.2", at(1)), None);
        assert_eq!(tokens.user("b.3", at(1)).as_deref(), Some("bob"));
        // After a new login, the user has a new token, and the old ones remain invalid.
        tokens.assign("d.4", "ann", at(2));
        assert_eq!(tokens.user("d.4", at(3)).as_deref(), Some("ann"));
        assert_eq!(tokens.user("a.1", at(3)), None);
        tokens.revoke_all();
        assert_eq!(tokens.user("b.3", at(3)), None);
    }

    #[test]
    fn random_letters_are_alphabetic_and_differ_between_two_calls() {
        let (one, other) = (random_letters().unwrap(), random_letters().unwrap());
        assert!(
            one.len() == LETTERS && one.bytes().all(|byte| byte.is_ascii_alphabetic()),
            "{one}"
        );
        assert_ne!(one, other);
    }
}
