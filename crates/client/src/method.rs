//! A gRPC method as the client needs it: its path, and whether a call can be repeated. The files that send requests,
//! such as `kv/mod.rs`, declare a constant for each method.

/// A gRPC method.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Method {
    pub(crate) path: &'static str,
    /// Whether the method can be executed twice: it changes nothing, or the second execution does no harm.
    pub(crate) repeatable: bool,
    /// Whether the request tells the member for how long the client waits.
    pub(crate) sends_timeout: bool,
}

impl Method {
    /// Declares a method whose calls are repeated if a member is unavailable, even if that member may have processed
    /// the request. Besides reads, this suits changes whose second execution has no effect, such as revoking a lease.
    pub(crate) const fn repeatable(path: &'static str) -> Method {
        Method { path, repeatable: true, sends_timeout: false }
    }

    /// Declares a method that must not be executed twice. A call is repeated only if it certainly had no effect.
    pub(crate) const fn not_repeatable(path: &'static str) -> Method {
        Method { path, repeatable: false, sends_timeout: false }
    }
}

/// Both the client and its watches request the status of a member.
pub(crate) const STATUS: Method = Method::repeatable("/etcdserverpb.Maintenance/Status");
