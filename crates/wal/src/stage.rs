//! Group commit: combines all waiting appends into one write and one sync.
//!
//! [`WalStage`] is the stage of a member's pipeline that writes the log. It has no thread and no clock. The caller
//! passes a group of requests to `step`, and receives their acknowledgements. In a member, the caller is the server's
//! `LogStage`. Other programs can use [`spawn`], which runs a stage on its own thread. Requests that arrive during a
//! sync are handled together in the next step, so groups grow with the latency of the disk.
//!
//! Invariants: acknowledgements are in the order of the requests. A request is acknowledged only after its data is as
//! durable as requested. After a failure, there are no further acknowledgements.

use crate::{Result, Wal};
use crossbeam_channel::{Receiver, Sender, bounded};
use raftpb::{Entry, HardState};
use std::thread::JoinHandle;

/// A request to append.
#[derive(Clone, Debug, PartialEq)]
pub struct Append<T> {
    /// The hard state to save, or all zeros for none.
    pub hard_state: HardState,
    /// Entries, which are saved before the hard state.
    pub entries: Vec<Entry>,
    /// Requests a sync even if [`Wal::save`] would not sync this data, as for a change of only the commit index.
    pub must_sync: bool,
    /// A value of the caller's choice that identifies the request. It is returned as the acknowledgement.
    pub token: T,
}

/// A pipeline stage that owns an open log, and appends groups of requests to it.
#[derive(Debug)]
pub struct WalStage {
    wal: Wal,
}

impl WalStage {
    /// Creates a stage for an open log.
    #[must_use]
    pub fn new(wal: Wal) -> Self {
        Self { wal }
    }

    /// Writes all requests in `inbox` at once, and syncs once if any request needs it. Then moves their tokens to
    /// `outbox` in order.
    ///
    /// # Errors
    /// Errors of the log. They are final, and the process should exit.
    pub fn step<T>(&mut self, inbox: &mut Vec<Append<T>>, outbox: &mut Vec<T>) -> Result<()> {
        if inbox.is_empty() {
            return Ok(());
        }
        let mut sync = false;
        for append in inbox.iter() {
            // In `Wal::stage`, "stage" is a verb: the method only adds the request to the log's write buffer. `commit`
            // below writes the buffer.
            match self.wal.stage(&append.hard_state, &append.entries) {
                Ok(must_sync) => sync |= must_sync | append.must_sync,
                // Earlier requests of the group are already in the log's write buffer, and a retry would add them a
                // second time. So the error must be final.
                Err(error) => return Err(self.wal.fail(error)),
            }
        }
        self.wal.commit(sync)?;
        outbox.extend(inbox.drain(..).map(|append| append.token));
        Ok(())
    }

    /// Preallocates the next segment if it is needed soon. Call this when no request is waiting.
    ///
    /// # Errors
    /// The same as [`WalStage::step`].
    pub fn idle(&mut self) -> Result<()> {
        if self.wal.wants_segment() { self.wal.prepare_segment() } else { Ok(()) }
    }

    /// Returns the log.
    pub fn wal_mut(&mut self) -> &mut Wal {
        &mut self.wal
    }

    /// Consumes the stage, and returns its log.
    #[must_use]
    pub fn into_wal(self) -> Wal {
        self.wal
    }
}

/// Maximum number of requests that wait for the log's thread, which `spawn` starts.
// Tests can change `LOG_QUEUE_MAX`. `in_release` returns its unchanged value.
pub const QUEUE_MAX: usize = LOG_QUEUE_MAX.in_release();

limits::limit! {
    /// Maximum number of requests that wait for the log's thread. Usually, fewer requests than this arrive during one
    /// sync, even of a slow disk. So a full queue means that the disk cannot keep up, and the sender waits.
    const LOG_QUEUE_MAX: usize = 4096, random_min 1;
    /// Maximum number of requests that the log's thread writes and syncs together. A higher limit would delay the
    /// acknowledgement of the first request in a group.
    const LOG_GROUP_MAX: usize = 4096, random_min 1;
}

/// Runs a stage on a thread named `wal`. The thread calls `acked` with the tokens of each finished group. It exits
/// after the last sender is dropped, and returns the stage. After an error of the log it exits with that error, and the
/// channel rejects further requests.
///
/// # Panics
/// If the system cannot start a thread.
pub fn spawn<T: Send + 'static>(
    mut stage: WalStage,
    mut acked: impl FnMut(&mut Vec<T>) + Send + 'static,
) -> (Sender<Append<T>>, JoinHandle<Result<WalStage>>) {
    let (sender, requests): (_, Receiver<Append<T>>) = bounded(LOG_QUEUE_MAX.get());
    let group_max = LOG_GROUP_MAX.get();
    let run = move || {
        let (mut inbox, mut outbox) = (Vec::new(), Vec::new());
        while let Ok(first) = requests.recv() {
            inbox.push(first);
            inbox.extend(requests.try_iter().take(group_max - 1));
            stage.step(&mut inbox, &mut outbox)?;
            acked(&mut outbox);
            outbox.clear();
            if requests.is_empty() {
                stage.idle()?;
            }
        }
        Ok(stage)
    };
    let thread = std::thread::Builder::new().name("wal".to_owned()).spawn(run);
    (sender, thread.expect("the system can start a thread"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Error, Options};
    use crossbeam_channel::TrySendError;
    use std::path::Path;
    use std::sync::Arc;
    use std::time::Duration;
    use vfs::{FileAccess, Fs as _, MemFs, Operation};

    const DEADLINE: Duration = Duration::from_secs(30);

    fn request(token: u64) -> Append<u64> {
        Append { hard_state: HardState::default(), entries: Vec::new(), must_sync: false, token }
    }

    fn create() -> WalStage {
        create_on(&Arc::new(MemFs::new()))
    }

    fn create_on(fs: &Arc<MemFs>) -> WalStage {
        let options = Options { segment_bytes: 4096, sync: true };
        WalStage::new(Wal::create(fs.clone(), Path::new("/wal"), b"m", options).unwrap())
    }

    /// Starts a stage whose thread pauses after each group. Returns the sender of requests, the receiver of each
    /// group's tokens, and a sender that resumes the thread.
    fn start() -> (Sender<Append<u64>>, Receiver<Vec<u64>>, Sender<()>) {
        let ((groups, acknowledged), (resume, resumed)) = (bounded(1), bounded::<()>(0));
        let acked = move |tokens: &mut Vec<u64>| {
            groups.send(tokens.clone()).unwrap();
            // An error means that the test has finished and dropped `resume`.
            let _ = resumed.recv();
        };
        (spawn(create(), acked).0, acknowledged, resume)
    }

    #[test]
    fn an_invalid_request_fails_its_group_and_all_later_requests() {
        let mut stage = create();
        let invalid = Append { entries: vec![Entry::default()], ..request(2) };
        let mut acknowledged = Vec::new();
        let mut step = |requests: Vec<Append<u64>>| {
            stage.step(&mut { requests }, &mut acknowledged).unwrap_err()
        };
        let first_error = step(vec![request(1), invalid]);
        assert!(matches!(first_error, Error::Invalid { .. }), "{first_error}");
        assert_eq!(step(vec![request(3)]).to_string(), first_error.to_string());
        assert!(acknowledged.is_empty());
    }

    #[test]
    fn a_group_is_synced_if_any_of_its_requests_needs_it() {
        let state =
            |term, commit| HardState { term: Some(term), vote: Some(1), commit: Some(commit) };
        let entry = Entry { term: Some(1), index: Some(2), ..Entry::default() };
        // Each request with the expected number of syncs: a new entry, a new term, and a new commit index with and
        // without `must_sync`. Each is tried at every position in a group of three.
        let cases = [
            (Append { entries: vec![entry.clone()], ..request(1) }, 1),
            (Append { hard_state: state(2, 0), ..request(1) }, 1),
            (Append { hard_state: state(1, 1), must_sync: true, ..request(1) }, 1),
            (Append { hard_state: state(1, 1), ..request(1) }, 0),
        ];
        for (position, (append, syncs)) in
            (0..3).flat_map(|position| cases.iter().map(move |append| (position, append)))
        {
            let fs = Arc::new(MemFs::new());
            let mut stage = create_on(&fs);
            let first = Entry { index: Some(1), ..entry.clone() };
            stage.wal_mut().save(&state(1, 0), &[first]).unwrap();
            let mut group = vec![request(2), request(3)];
            group.insert(position, append.clone());
            fs.record();
            stage.step(&mut group, &mut Vec::new()).unwrap();
            let is_sync = |access: &FileAccess| access.operation == Operation::Sync;
            let found = fs.recorded().into_iter().filter(is_sync).count();
            assert_eq!(found, *syncs, "position {position}: {append:?}");
        }
    }

    #[test]
    fn an_idle_stage_prepares_the_next_segment_if_it_is_needed_soon() {
        let fs = Arc::new(MemFs::new());
        let mut stage = create_on(&fs);
        // The next segment is prepared once more than half of the 4096 bytes are used, which is after the second entry.
        for (index, file_count) in [(1, 1), (2, 2), (3, 2)] {
            let data = Some(vec![b'x'; 1200].into());
            let entry = Entry { term: Some(1), index: Some(index), data, ..Entry::default() };
            stage.wal_mut().save(&HardState::default(), &[entry]).unwrap();
            stage.idle().unwrap();
            assert_eq!(
                fs.read_dir(Path::new("/wal")).unwrap().len(),
                file_count,
                "after entry {index}"
            );
        }
        stage.into_wal().close().unwrap();
        let names = fs.read_dir(Path::new("/wal")).unwrap();
        assert_eq!(
            names,
            ["0000000000000000-0000000000000000.wal"],
            "the prepared file is removed"
        );
    }

    #[test]
    fn requests_are_written_in_groups_of_limited_size() {
        let _limit = LOG_GROUP_MAX.set(3);
        let (requests, groups, resume) = start();
        requests.send(request(1)).unwrap();
        assert_eq!(groups.recv_timeout(DEADLINE).unwrap(), [1]);
        (2..=8).for_each(|token| requests.send(request(token)).unwrap());
        for expected in [&[2, 3, 4][..], &[5, 6, 7], &[8]] {
            resume.send(()).unwrap();
            assert_eq!(groups.recv_timeout(DEADLINE).unwrap(), expected);
        }
    }

    #[test]
    fn the_queue_is_full_at_its_limit() {
        let _limit = LOG_QUEUE_MAX.set(2);
        let (requests, groups, _resume) = start();
        requests.send(request(1)).unwrap();
        assert_eq!(groups.recv_timeout(DEADLINE).unwrap(), [1]);
        requests.try_send(request(2)).unwrap();
        requests.try_send(request(3)).unwrap();
        assert!(matches!(requests.try_send(request(4)), Err(TrySendError::Full(_))));
    }
}
