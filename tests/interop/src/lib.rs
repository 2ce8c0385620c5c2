//! Runs single etcd members for tests, and reads the logs and databases of etcd and Quorate.
//!
//! [`Member`] is an etcd process with a blocking client. Clusters are started with [`process::Cluster`].

mod gateway;
pub mod hash;
mod logs;
mod member;
pub mod release;
pub mod store;

pub use gateway::{Gateway, MemberStatus, RequestError};
pub use logs::{Log, read_log};
pub use member::{Member, VERSIONS, etcd_home, etcd_home_of, versions};
