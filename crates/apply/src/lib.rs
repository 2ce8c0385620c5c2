//! The replicated state machine: applies log entries to the store, and returns replies and changes.
//!
//! The crate is in layer F5 of `ARCHITECTURE.md`. No other crate changes more than one part of the state: keys
//! (`mvcc`), leases (`lease`), members (`member`), users (`auth`) and alarms. These parts share one [`backend::Store`].
//! So all changes of a batch of entries are written in one commit of the store, together with the index of the batch's
//! last entry (the consistent index). The apply stage (`crates/server/src/stages/apply.rs`) owns the [`StateMachine`].
//! Start reading at [`StateMachine::apply`].
//!
//! An `Image` is the state at one log index. It is written as an etcd database for a snapshot or a backup.
//!
//! Invariants:
//! - The same entries produce the same stored bytes on every member: there is no clock, randomness, unordered map or
//!   lock. A member's quota, and whether one of its clients waits for a reply, only affect the replies.
//! - An entry at or below the consistent index changes nothing.
//! - A rejected request changes nothing. The exception is a write that exceeds the local quota: it is applied, although
//!   the client receives `NoSpace`. `empty_ranges.rs` keeps a request that an older etcd may have accepted.
//!
//! Source: etcd server/etcdserver/apply and server/etcdserver/txn.

mod alarm;
mod convert;
mod deferred;
mod dispatch;
mod empty_ranges;
mod entry;
mod floor;
mod image;
mod imported_members;
mod kv;
mod leases;
mod machine;
mod membership;
mod op;
mod permission;
mod quota;
mod raise;
mod recent_states;
mod reply;
#[cfg(test)]
mod testing;
mod txn;
mod v2_requests;

pub use alarm::Alarms;
pub use convert::{decode_record, range_query, range_response};
pub use deferred::PLACEHOLDER;
pub use entry::decode as decode_request;
pub use entry::{
    EntryError, check_entry, check_new_name, encode_request, is_quick, is_too_deep, request_id,
    without_secrets,
};
pub use floor::{FROM_CLOCK_MIN, Floor, HistoryEnd, restore_margin};
pub use image::{Image, ImageError, database_index, import, import_at_start};
pub use image::{import_item, stream};
pub use imported_members::decide_members;
pub use imported_members::import_members;
pub use machine::{
    AppliedRequest, ApplyError, ConfChangeResult, LeaseEvent, RestoreError, RestoredMachine,
    Settings, StateMachine, StoreHandles, TokenEvent,
};
pub use op::{Op, Operations};
pub use permission::{Permissions, auth_info_of, needs_admin};
pub use quota::{GRANT_COST, put_cost, txn_cost};
pub use raise::{RAISE_AMOUNT, raise_after_loss, raise_in};
pub use recent_states::RecentState;
pub use reply::Reply;
pub use txn::{is_read_only, range_bytes, read, response_bytes};
pub use txn::{range_bytes_up_to, read_or_defer, response_bytes_up_to};
pub use v2_requests::is_v2_request;
