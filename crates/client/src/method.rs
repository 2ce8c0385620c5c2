//! A gRPC method as the client needs it: its path, and whether a call can be repeated. The files that send requests,
//! such as `kv/mod.rs`, declare a constant for each method.

/// A gRPC method.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Method {
    pub(crate) path: &'static str,
    /// Whether the method can be executed twice: it changes nothing, or the second execution does no harm.
    pub(crate) repeatable: bool,
}

impl Method {
    /// A method that is repeated if a member is unavailable, even if it may have processed the request. This includes
    /// changes such as the revocation of a lease, whose second execution has no further effect.
    pub(crate) const fn repeatable(path: &'static str) -> Method {
        Method { path, repeatable: true }
    }

    /// A method that must not be executed twice.
    pub(crate) const fn not_repeatable(path: &'static str) -> Method {
        Method { path, repeatable: false }
    }
}
