//! Tests of raft through its public interface.

mod limits;
mod logged;
mod lost_messages;
mod random;
