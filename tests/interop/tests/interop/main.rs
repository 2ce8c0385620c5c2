//! Quorate and etcd together: data directories that both use, and mixed clusters.
//!
//! All tests are in one program, so that they run concurrently: most of them wait for elections.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

mod before_users;
mod content;
mod corruption;
mod db;
mod envtest;
mod exported;
mod images;
mod imported;
mod learner;
mod live;
mod load;
mod membership;
mod mixed;
mod moving_in;
mod old_etcdctl;
mod pasts;
mod random_requests;
mod replaced;
mod restored;
mod tokens;
mod users;
mod wal;
mod with_3_4;
