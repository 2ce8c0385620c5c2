//! The stages of a member, and the channels between them.
//!
//! A stage is a plain struct that does one step of a member's work. The driver runs raft, on the thread that exchanges
//! messages with other members. The log, the apply stage and the store's writer each have a thread, and one more thread
//! serves all watches.
//!
//! To avoid waking another thread, the driver's thread applies small batches itself. If the member has no peers, that
//! thread also writes the log, and waits for the disk (`driver_loop.rs`).
//!
//! ```text
//!            inbox                 appends              acks
//!  tasks ----------> driver ----------------> log ----------------> driver
//!  peers               |  applies                   applied
//!                      +--------------> apply ---------------------> driver
//!                                         |  changes
//!                                         +----------> watch --> streams
//!                                         |  frames
//!                                         +----------> store --> segment files
//! ```
//! `appends` are writes to the log, `applies` are batches of committed entries, and `frames` are groups of records in
//! the format of the store's files.
//!
//! Invariants:
//! - the driver of a member with peers never waits for another stage;
//! - the log and the apply stage never wait for the driver, because the channel for their results has no limit;
//! - a stage processes one batch after the other, whichever thread runs it;
//! - a failure to write new data to the log or the store stops the member. In contrast, a rewrite that reclaims space
//!   in the store is retried if it cannot write its new file.
//!
//! # Timing rules
//!
//! Eight rules change when or where work is done, never its result.
//!
//! | rule | when it applies | what it does | what it saves |
//! |---|---|---|---|
//! | `group_commit` | a sync takes 2 ms or more | waits for the clients of the previous sync, up to an eighth of its time and at most 20 ms | the wait for a second sync |
//! | `sync_pacing` | a member without peers has 8,000 requests a second, and pauses do not lower that rate | starts its syncs 1 ms apart | small groups: see the largest Kubernetes (`docs/limits.md`) |
//! | `busy_poll` | a member without peers waits less than 30 us on average | polls for up to 150 us before it sleeps | the time to wake the processor |
//! | `proposal_groups` | a leader has uncommitted entries, or more than 2,000 proposals per second | delays proposals for up to 2 ms | messages and syncs: a sixth of the processor time at 3,000 puts per second |
//! | `late_sync` | the majority does not need this follower | writes its log up to 50 ms later | most syncs of this follower |
//! | `ack_coalescing` | a follower would repeat an acknowledgement | delays it until the next tick, or drops it for a newer one; also responds to few heartbeats while a leader of etcd probes | up to half of the messages from followers |
//! | `append_queue` | a write would only record a commit index | writes the index with the next entries, or at the next tick | one of two writes for an entry |
//! | `inline_task` | the driver has applied entries itself | sends the responses on up to eight connections | two wake-ups: 16 % of a single member's processor time at 1,000 puts per second |

pub(crate) mod apply;
mod busy_poll;
pub(crate) mod channels;
pub(crate) mod driver;
pub(crate) mod driver_loop;
pub(crate) mod group_commit;
pub(crate) mod handlers;
pub(crate) mod inline_task;
pub(crate) mod log;
pub(crate) mod log_retention;
pub(crate) mod peers;
pub(crate) mod snapshot;
pub(crate) mod stage;
pub(crate) mod store;
mod sync_pacing;
pub(crate) mod threads;
pub(crate) mod tick_timer;
mod wake_timer;
