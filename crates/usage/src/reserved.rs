//! The keys below `__quorate/`, which only root may change (`docs/formats/reserved-keys.md`).

use crate::rule;

/// The start of the range with all reserved keys.
pub const KEYS_START: &str = "__quorate/";
/// The exclusive end of that range.
pub const KEYS_END: &str = "__quorate0";

/// The start of the keys that freeze a prefix. The value of such a key is the reason.
pub const FREEZES: &str = "__quorate/frozen/";
/// The exclusive end of those keys.
pub const FREEZES_END: &str = "__quorate/frozen0";

/// The start of the keys with the state of a move, at its destination. The prefix follows.
pub const MOVES: &str = "__quorate/moves/";

/// The start of the keys that describe a tenant. Its name follows.
pub const TENANTS: &str = "__quorate/tenants/";
/// The exclusive end of those keys.
pub const TENANTS_END: &str = "__quorate/tenants0";

/// Returns true if a key is reserved.
#[inline]
#[must_use]
pub fn is_key(key: &[u8]) -> bool {
    key.starts_with(KEYS_START.as_bytes())
}

/// Returns true if a range has only reserved keys.
#[must_use]
pub fn contains(key: &[u8], range_end: &[u8]) -> bool {
    is_key(key) && range_end != [0] && range_end <= KEYS_END.as_bytes()
}

/// Returns true if a command for the keys with `prefix` must not change `key`: the key is reserved, and the prefix is not.
#[must_use]
pub fn is_protected_from(key: &[u8], prefix: &[u8]) -> bool {
    is_key(key) && !is_key(prefix)
}

/// Returns true for the key of a rule, a freeze or a tenant, which the members enforce.
#[inline]
#[must_use]
pub fn is_enforced(key: &[u8]) -> bool {
    let is_in = |folder: &str| key.starts_with(folder.as_bytes());
    is_key(key) && (rule::is_key(key) || is_in(FREEZES) || is_in(TENANTS))
}

/// Returns true for a key that is only valid in its own store, so that a copy of the keys must omit it.
#[must_use]
pub fn is_bound_to_store(key: &[u8]) -> bool {
    is_key(key) && !rule::is_key(key)
}

/// The cause of a freeze. A prefix can have one freeze of each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freeze {
    /// The keys move to another store.
    Move,
    /// An operator has stopped a tenant. An undo of root may still change its keys.
    Tenant,
}

impl Freeze {
    fn folder(self) -> &'static str {
        match self {
            Self::Move => "move/",
            Self::Tenant => "tenant/",
        }
    }

    /// Returns the key that freezes a prefix.
    #[must_use]
    pub fn key(self, prefix: &[u8]) -> Vec<u8> {
        [FREEZES.as_bytes(), self.folder().as_bytes(), prefix].concat()
    }

    /// Returns the cause and the prefix in the key of a freeze.
    #[must_use]
    pub fn parse(key: &[u8]) -> Option<(Self, &[u8])> {
        let rest = key.strip_prefix(FREEZES.as_bytes())?;
        let prefix_for = |cause: Self| Some((cause, rest.strip_prefix(cause.folder().as_bytes())?));
        [Self::Move, Self::Tenant].into_iter().find_map(prefix_for)
    }
}
