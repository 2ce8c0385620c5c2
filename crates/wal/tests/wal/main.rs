//! Tests of the log with failing disks, power failures and corrupt files.

mod crash;
mod damage;
mod format;
mod purge;
mod remains;
