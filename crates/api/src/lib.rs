//! etcd's client API: messages, services, errors, versions and limits, as of v3.7.5. [`quoratepb`] has Quorate's own
//! services.
//!
//! `cargo xtask codegen` generates the messages and services from `proto/`; the generated files are in git. [`Error`]
//! lists the predefined errors, whose texts clients compare. A server can also send errors with other texts.
//!
//! Of Quorate's crates, this one may import only those of the lowest layer, such as `grpc` (see `ARCHITECTURE.md`).
//!
//! Invariants:
//! - Field numbers and types are the same as in etcd. If prost would derive an awkward Rust name from etcd's field
//!   name, the field is renamed in `proto/`, and its option `json_name` keeps etcd's name for JSON.
//! - Byte fields are `bytes::Bytes`, so that received data is written to the log without a copy.

mod accessors;
mod error;
pub mod schema;
pub mod version;

#[rustfmt::skip]
#[allow(
    missing_docs,
    unused_qualifications,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated code"
)]
mod generated {
    pub mod mvccpb {
        include!("generated/mvccpb.rs");
    }
    pub mod authpb {
        include!("generated/authpb.rs");
    }
    pub mod membershippb {
        include!("generated/membershippb.rs");
    }
    pub mod etcdserverpb {
        include!("generated/etcdserverpb.rs");
    }
    pub mod leasepb {
        include!("generated/leasepb.rs");
    }
    pub mod v3lockpb {
        include!("generated/v3lockpb.rs");
    }
    pub mod v3electionpb {
        include!("generated/v3electionpb.rs");
    }
    pub mod healthpb {
        include!("generated/grpc.health.v1.rs");
    }
    pub mod quoratepb {
        include!("generated/quoratepb.rs");
    }
}

pub use error::Error;
pub use generated::{
    authpb, etcdserverpb, healthpb, leasepb, membershippb, mvccpb, quoratepb, v3electionpb,
    v3lockpb,
};
pub use grpc::Code;

/// The start of the reason with which a member turns clients away while it has no data, and waits beside a backup.
pub const WAITS_FOR_RESTORE: &str = "waiting for a restore";

#[cfg(all(test, feature = "tonic"))]
mod tests {
    use grpc::Code;

    #[test]
    fn codes_are_the_same_as_in_tonic() {
        // gRPC defines the codes 0 to 16. The other numbers test unknown codes.
        for number in -1..20 {
            let (code, tonic_code) = (Code::from_i32(number), tonic::Code::from_i32(number));
            assert_eq!(format!("{code:?}"), format!("{tonic_code:?}"));
            assert_eq!(i32::from(code), i32::from(tonic_code));
            let digits = number.to_string();
            let parsed = Code::from_bytes(digits.as_bytes());
            assert_eq!(i32::from(parsed), i32::from(tonic::Code::from_bytes(digits.as_bytes())));
        }
    }
}

/// Starts the description of damage. A member that waits for a repair sends no facts, and only closes connections with this text.
pub const DAMAGE_PREFIX: &str = "damage in ";

/// Ends the description of a deleted log.
pub const LOG_DELETED: &str = "was deleted, so this member accepts no writes and does not vote";

/// A word in the user agent of a client that repeats a call after [`NOT_EXECUTED`].
pub const REPEATS_CALLS: &str = "repeats-calls";

/// The message of `DeadlineExceeded` for such a client, from a member that is cut off and has not started the call.
pub const NOT_EXECUTED: &str =
    "the member is cut off from its cluster, and has not executed the call";

/// A `DefragmentResponse` with a field that only Quorate sends, and that etcd's clients ignore.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct DefragmentProgress {
    /// Whether the member has responded before the end of the work, because of the client's timeout.
    #[prost(bool, tag = "1001")]
    pub continues: bool,
}
