//! The output of the commands in each format of `--write-out`. `crates/cli` has the formats, and the output for keys.

mod cluster;
mod columns;
mod explore;
mod leases;
mod usage;
mod users;

pub use cli::output::{Format, Json, Object, Printable, Rows, TextOutput, Value};
pub(crate) use cli::output::{KeyHistory, WatchEvents};
pub(crate) use cluster::{
    AddedMember, AlarmList, HashList, Health, HealthList, MemberList, Preformatted, StatusList,
};
pub(crate) use columns::align;
pub(crate) use explore::{EntryList, UndoneChanges};
pub(crate) use leases::{GrantedLease, LeaseList, RenewedLease, TimeToLive};
pub(crate) use usage::StorageList;
pub(crate) use users::{Confirmation, RoleList, RolePermissions};

#[cfg(test)]
mod tests;
