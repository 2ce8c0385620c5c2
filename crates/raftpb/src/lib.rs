//! Messages of the raft protocol, of write-ahead log records and of snapshot files.
//!
//! The crate depends on no other crate of the workspace, and has no I/O, gRPC or server types. The encoding is
//! identical to that of etcd-io/raft v3.7: proto2 presence (`None` is absent and reads as zero), unpacked repeated
//! scalars, and fields in ascending order of their numbers.
//!
//! The message types are generated from `proto/` by `cargo xtask codegen` and committed. The other modules add methods
//! to them.

mod conf_change;
mod conf_state;
mod message;

#[rustfmt::skip]
#[allow(missing_docs, clippy::all, reason = "generated code")]
mod generated {
    pub mod raftpb {
        include!("generated/raftpb.rs");
    }
    pub mod walpb {
        include!("generated/walpb.rs");
    }
    pub mod snappb {
        include!("generated/snappb.rs");
    }
}

pub use conf_change::{MembershipChange, ParseChangeError, changes_to_string, parse_changes};
pub use conf_state::ConfStateMismatch;
pub use generated::raftpb::*;

/// Messages inside write-ahead log records.
pub mod wal {
    pub use crate::generated::walpb::{Metadata, Record, Snapshot};
}

/// The outer message of a snapshot file, with a checksum.
pub mod snap {
    pub use crate::generated::snappb::Snapshot;
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fmt::Debug;

    /// Checks that the generated names and numbers of an enumeration's values are those in `raft.proto`. The names
    /// matter because they appear in log lines and in the scripts of raft's tests (`tests/raft-scripts`).
    fn check_names<T: TryFrom<i32, Error: Debug> + Into<i32>>(
        enumeration: &str,
        parse: fn(&str) -> Option<T>,
        name_of: fn(&T) -> &'static str,
    ) {
        let (_, start) = include_str!("../proto/raft.proto")
            .split_once(&format!("enum {enumeration} {{"))
            .expect("the file has this enumeration");
        let (values, _) = start.split_once('}').expect("the enumeration has a closing brace");
        let values: Vec<(&str, i32)> = values
            .split(';')
            .filter_map(|value| value.split_once('='))
            .map(|(name, number)| {
                let name = name.split_whitespace().last().expect("the value has a name");
                (name, number.trim().parse().expect("the value has a number"))
            })
            .collect();
        assert!(values.len() > 2, "{values:?}");
        for (name, number) in values {
            assert_eq!(parse(name).map(Into::into), Some(number), "{name}");
            assert_eq!(
                name_of(&T::try_from(number).expect("the number is a value of the enumeration")),
                name
            );
        }
        assert!(parse("Unknown").is_none());
    }

    #[test]
    fn values_are_named_as_in_the_proto_file() {
        check_names("EntryType", EntryType::from_str_name, EntryType::as_str_name);
        check_names("MessageType", MessageType::from_str_name, MessageType::as_str_name);
        check_names("ConfChangeType", ConfChangeType::from_str_name, ConfChangeType::as_str_name);
        check_names(
            "ConfChangeTransition",
            ConfChangeTransition::from_str_name,
            ConfChangeTransition::as_str_name,
        );
    }
}
