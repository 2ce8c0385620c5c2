//! Differential tests: sends the same random program to the real etcd and to the server under test, one step at a time,
//! and compares each field of the responses.
//!
//! [`generate`](generator::generate) creates programs of [`Step`]s, [`Pair::run`] runs a program on two servers,
//! [`shrink`](shrink::shrink) reduces a program that shows a difference, and [`text`] prints it in a form that can be
//! run again. [`PERMITTED`](permitted::PERMITTED) lists the permitted differences with their reasons; every other
//! difference is an error. [`Load`] sends programs to a single server. [`permissions`] is a table of requests and
//! callers instead of random programs. [`older`] has the known changes from etcd 3.4 and 3.5.
//!
//! There is no model of correct behaviour, so a mistake that both servers make is not found.

pub mod generator;
mod load;
pub mod older;
mod pair;
pub mod permissions;
pub mod permitted;
mod requests;
mod revisions;
mod server;
mod session;
pub mod shrink;
pub mod text;
mod watches;

pub use load::Load;
pub use pair::{Difference, Pair, Tally};
pub use requests::{Request, Response};
pub use revisions::{CONTACTED, CURRENT};
pub use session::{ROOT, USERS};

use api::etcdserverpb::{LeaseKeepAliveRequest, RangeRequest, WatchRequest};
use api::v3electionpb::LeaderRequest;

/// A step of a program, which both servers receive in the same state.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// A request with a single response.
    Unary(Request),
    /// A range request whose response is a stream.
    RangeStream(RangeRequest),
    /// One renewal of a lease, on its own stream.
    KeepAlive(LeaseKeepAliveRequest),
    /// The first response of an observer of an election.
    Observe(LeaderRequest),
    /// A request on the watch stream with this number, which is opened if necessary.
    Watch(u8, WatchRequest),
    /// Changes the user of the following requests, and whether to log in again. See [`USERS`].
    Switch(u8, bool),
    /// Closes a watch stream.
    Close(u8),
    /// Waits until both servers have sent all events to their watchers, and compares the events.
    Settle,
}
