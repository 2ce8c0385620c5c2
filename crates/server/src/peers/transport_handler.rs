//! Passes messages and reports from the transport (`peer`) to the driver (the task that runs raft), and saves the
//! databases of received snapshots.

use crate::background::{self, Priority};
use crate::data_dir::install;
use crate::queues::driver::Input;
use crate::shared::Shared;
use bytes::Bytes;
use futures_util::StreamExt;
use lineage::{Channel, Greeting};
use peer::{BoxFuture, ProcessError, SnapshotBody, SnapshotOutcome, Traffic};
use raft::SnapshotStatus;
use raftpb::{Message, Snapshot};
use std::io;
use std::sync::{Arc, Weak};
use tokio::sync::mpsc;

/// The transport's access to the local member. The reference is weak, because the member owns the transport.
pub(crate) struct RaftHandler {
    pub(crate) shared: Weak<Shared>,
}

impl RaftHandler {
    fn receive_greeting(
        &self,
        from: u64,
        header: Option<&[u8]>,
        channel: Channel,
    ) -> Result<(), &'static str> {
        let shared = self.shared.upgrade().ok_or("the member is stopping")?;
        let greeting =
            header.map(|header| Greeting::from_header(header).ok_or("invalid X-Quorate-Greeting"));
        shared.receive_greeting(from, greeting.transpose()?, channel)
    }

    /// Passes a report to the driver.
    fn report(&self, input: Input) {
        if let Some(shared) = self.shared.upgrade() {
            // If the queue is full, the report of an unreachable peer is lost, and the next failure causes another
            // report. The result of a snapshot transfer is reported only once, so `Inbox::try_send` exempts
            // `Input::SnapshotSent` from the limit of the queue.
            let _ = shared.queues.driver.try_send(input);
        }
    }
}

limits::limit! {
    /// Maximum number of parts of a received snapshot that wait to be written. At this limit, the peer that sends the
    /// snapshot must wait. A higher limit would only use more memory.
    const RECEIVED_PARTS_MAX: usize = 16, random_min 1;
}

/// A blocking reader for the thread that saves a snapshot. The task that receives the snapshot sends the parts through
/// a channel, and a read blocks until the next part arrives.
struct SnapshotReader {
    parts: mpsc::Receiver<io::Result<Bytes>>,
    /// The unread rest of the last part.
    remaining: Bytes,
}

impl SnapshotReader {
    fn channel() -> (mpsc::Sender<io::Result<Bytes>>, Self) {
        let (sender, parts) = mpsc::channel(RECEIVED_PARTS_MAX.get());
        (sender, Self { parts, remaining: Bytes::new() })
    }
}

impl io::Read for SnapshotReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.remaining.is_empty() {
            match self.parts.blocking_recv() {
                Some(part) => self.remaining = part?,
                None => return Ok(0),
            }
        }
        let taken = self.remaining.split_to(buffer.len().min(self.remaining.len()));
        buffer[..taken.len()].copy_from_slice(&taken);
        Ok(taken.len())
    }
}

impl Shared {
    /// Passes a message from a peer to the driver. Returns the reason if that is not possible.
    pub(crate) fn receive(&self, message: Message) -> Result<(), &'static str> {
        if self.cluster().is_removed(message.from()) {
            return Err("the sender was removed");
        }
        if !self.join_gate.admits(&message, || self.now()) {
            return Ok(());
        }
        let input = Input::Step(Box::new(message));
        self.queues.driver.try_send(input).map_err(|_| "the member is busy")
    }

    /// Reports to the driver that the peer port of another member is closed, so that its process has probably exited.
    pub(crate) fn report_exited(&self, id: u64) {
        // If the queue is full, the report is lost. The transport repeats it.
        let _ = self.queues.driver.try_send(Input::PeerExited(id));
    }
}

impl peer::Raft for RaftHandler {
    fn process(&self, message: Message) -> BoxFuture<'_, Result<(), ProcessError>> {
        Box::pin(async move {
            let stopping = || ProcessError { reason: "the member is stopping".to_owned() };
            let shared: Arc<Shared> = self.shared.upgrade().ok_or_else(stopping)?;
            shared.receive(message).map_err(|reason| ProcessError { reason: reason.to_owned() })
        })
    }

    fn save_snapshot(
        &self,
        message: &Message,
        mut body: SnapshotBody,
    ) -> BoxFuture<'_, io::Result<()>> {
        let message = message.clone();
        Box::pin(async move {
            let stopping = || io::Error::other("the member is stopping");
            let shared = self.shared.upgrade().ok_or_else(stopping)?;
            if !shared.join_gate.admits(&message, || shared.now()) {
                return Err(stopping());
            }
            let snapshot: Snapshot = message.snapshot.unwrap_or_default();
            let _receiving = Arc::clone(&shared.snapshots.receiving);
            let (parts, mut reader) = SnapshotReader::channel();
            let saving = background::start_with_priority(Priority::Normal, "receive", move || {
                install::receive_database(
                    &shared.metrics,
                    &shared.dirs,
                    &mut reader,
                    snapshot.index(),
                )?;
                shared.v2_keys.merge(&snapshot);
                shared.v2_keys.flush(&shared.dirs)
            });
            while let Some(part) = body.next().await {
                if parts.send(part).await.is_err() {
                    // The thread has failed. `saving` returns its error below.
                    break;
                }
            }
            drop(parts);
            saving.await.map_err(|_| stopping())?.map_err(io::Error::other)
        })
    }

    fn is_id_removed(&self, id: u64) -> bool {
        self.shared.upgrade().is_some_and(|shared| {
            shared.confirms_removal_of(id) && !shared.is_of_original_cluster(id)
        })
    }

    fn report_unreachable(&self, id: u64) {
        self.report(Input::Unreachable(id));
    }

    /// Reports that the process of the peer has probably exited. The peer is still a member of the cluster.
    fn report_gone(&self, id: u64) {
        if let Some(shared) = self.shared.upgrade() {
            shared.report_exited(id);
        }
    }

    fn report_snapshot(&self, id: u64, outcome: SnapshotOutcome) {
        let status = match outcome {
            SnapshotOutcome::Finished => SnapshotStatus::Finish,
            SnapshotOutcome::Failed => SnapshotStatus::Failure,
        };
        self.report(Input::SnapshotSent { to: id, status });
    }

    /// Handles a peer's report that this member was removed from the cluster.
    fn removed(&self) {
        if let Some(shared) = self.shared.upgrade() {
            shared.own_removal_confirmed();
        }
    }

    fn greeting(&self, to: u64) -> Option<String> {
        Some(self.shared.upgrade()?.greeting(to).to_header())
    }

    fn check_request(
        &self,
        from: u64,
        greeting: Option<&[u8]>,
        is_connected: bool,
    ) -> Result<(), &'static str> {
        self.receive_greeting(from, greeting, Channel::Request { is_connected })
    }

    fn check_response(&self, from: u64, greeting: Option<&[u8]>) -> Result<(), &'static str> {
        self.receive_greeting(from, greeting, Channel::Response)
    }

    /// Records traffic with a peer in the metrics.
    fn note(&self, peer: u64, traffic: Traffic) {
        if let Some(shared) = self.shared.upgrade() {
            shared.metrics.peers.record(peer, traffic);
        }
        if let Traffic::RoundTrip { took } = traffic {
            self.report(Input::RoundTrip { peer, took });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::requests::members::removal;
    use crate::shared::waiters::Waiter;
    use crate::simulated::testing::SingleMember;
    use crate::simulated::{Change, Stage};
    use peer::Raft as _;
    use raftpb::SnapshotMetadata;
    use std::io::Read as _;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[test]
    fn transport_reports_reach_the_driver() {
        let mut single = SingleMember::start(Config::default());
        let handler = RaftHandler { shared: Arc::downgrade(single.member.shared()) };
        let reports: [fn(&RaftHandler); 3] = [
            |handler| handler.report_unreachable(2),
            |handler| handler.report_snapshot(2, SnapshotOutcome::Failed),
            |handler| handler.report_gone(2),
        ];
        for report in reports {
            single.settle();
            report(&handler);
            assert!(single.member.has_work(Stage::Driver));
        }
    }

    #[test]
    fn messages_of_a_removed_member_are_rejected() {
        let mut single = SingleMember::start(Config::default());
        let learner = |url: &str| {
            let member = member::Member::new("", vec![url.to_owned()], "", None);
            member::Member { is_learner: true, ..member }
        };
        let [removed, present] = ["http://h:1", "http://h:2"].map(learner);
        let changes = [
            Change::Add(removed.clone()),
            Change::Remove(removed.id),
            Change::Add(present.clone()),
        ];
        for change in changes {
            single.member.propose_change(&change, Box::new(drop));
            single.settle();
        }
        let shared = single.member.shared();
        let receive = |from| shared.receive(Message { from: Some(from), ..Message::default() });
        assert_eq!(receive(removed.id), Err("the sender was removed"));
        // The unknown id 77 is accepted too: a member that lags behind may not know a new member yet.
        assert_eq!([receive(present.id), receive(77)], [Ok(()); 2]);
        let handler = RaftHandler { shared: Arc::downgrade(shared) };
        let is_removed = [removed.id, present.id, 77].map(|id| handler.is_id_removed(id));
        assert_eq!(is_removed, [true, false, false]);
        shared.set_learner(true);
        assert!(!handler.is_id_removed(removed.id), "only voters confirm a removal");
    }

    #[tokio::test]
    async fn an_interrupted_snapshot_can_be_received_again() {
        let mut single = SingleMember::start(Config::default());
        single.put("key", &"value".repeat(2000));
        let (mut image, mut database) =
            (single.member.with_machine(|machine| machine.image()), Vec::new());
        bolt::write_image(&mut image, bolt::PageBytes::default(), &mut database)
            .expect("the image is written to memory");
        let shared = single.member.shared();
        let handler = RaftHandler { shared: Arc::downgrade(shared) };
        let metadata = SnapshotMetadata { index: Some(7), ..SnapshotMetadata::default() };
        let snapshot = Snapshot { data: None, metadata: Some(metadata) };
        let message = Message { snapshot: Some(snapshot), ..Message::default() };
        let save = |parts: Vec<io::Result<Bytes>>| {
            handler.save_snapshot(&message, Box::pin(futures_util::stream::iter(parts)))
        };
        let half = |range| Ok(Bytes::copy_from_slice(&database[range]));
        let middle = database.len() / 2;
        let broken = save(vec![half(0..middle), Err(io::Error::other("cut short"))]).await;
        broken.expect_err("the connection was interrupted");
        save(vec![half(0..middle)]).await.expect_err("the second half is missing");
        let all = save(vec![half(0..middle), half(middle..database.len())]).await;
        all.expect("the database is complete");
        let path = shared.dirs.snap.join(format!("{:016x}.snap.db", 7));
        assert!(shared.dirs.fs.exists(&path).expect("the disk works"));
    }

    #[tokio::test]
    async fn the_handler_of_a_stopped_member_rejects_messages_and_snapshots() {
        let handler = RaftHandler { shared: Weak::new() };
        handler.report_unreachable(2);
        handler.report_gone(2);
        handler.removed();
        handler.note(2, Traffic::Lost);
        let error = handler.process(Message::default()).await.expect_err("the member was dropped");
        assert_eq!(error.reason, "the member is stopping");
        let body: SnapshotBody = Box::pin(futures_util::stream::empty());
        let error = handler.save_snapshot(&Message::default(), body).await;
        assert_eq!(
            error.expect_err("the member was dropped").to_string(),
            "the member is stopping"
        );
    }

    #[test]
    fn a_report_of_the_removal_completes_the_request_for_it() {
        let mut single = SingleMember::start(Config::default());
        single.settle();
        let shared = Arc::clone(single.member.shared());
        let handler = RaftHandler { shared: Arc::downgrade(&shared) };
        let (sender, result) = std::sync::mpsc::sync_channel(1);
        let waiter: Waiter = Box::new(move |outcome| _ = sender.send(outcome.answer));
        crate::requests::members::submit_conf_change(&shared, removal(shared.id), waiter);
        handler.removed();
        assert!(single.member.is_leaving() && !single.member.is_stopping());
        assert_eq!(result.try_recv(), Ok(Ok(apply::Reply::Done)));
        assert!(crate::tasks::own_removal::can_exit(&shared, |_| false));
    }

    #[test]
    fn the_number_of_buffered_snapshot_parts_is_limited() {
        let _limit = RECEIVED_PARTS_MAX.set(2);
        let (sender, mut reader) = SnapshotReader::channel();
        let send = |part: &'static str| sender.try_send(Ok(Bytes::from(part))).is_ok();
        assert_eq!(["ab", "c", "d"].map(send), [true, true, false]);
        assert_eq!(reader.read(&mut [0; 4]).expect("two parts were sent"), 2);
        assert!(send("d"));
    }

    #[test]
    fn parts_are_read_in_order_and_an_error_is_returned() {
        let (sender, mut reader) = SnapshotReader::channel();
        for part in ["ab", "", "cde"] {
            sender.try_send(Ok(Bytes::from(part))).expect("the channel has capacity");
        }
        sender.try_send(Err(io::Error::other("cut short"))).expect("the channel has capacity");
        drop(sender);
        let mut buffer = [0; 4];
        reader.read_exact(&mut buffer).expect("five bytes were sent");
        assert_eq!(&buffer, b"abcd");
        assert_eq!(reader.read(&mut buffer).expect("one byte remains"), 1);
        assert_eq!(buffer[0], b'e');
        reader.read(&mut buffer).expect_err("the sender has reported an error");
        assert_eq!(
            reader.read(&mut buffer).expect("a closed channel reads as the end of the file"),
            0
        );
    }

    #[tokio::test]
    async fn receiving_a_snapshot_stops_after_a_disk_error() {
        let _limit = RECEIVED_PARTS_MAX.set(1);
        let single = SingleMember::start(Config::default());
        let shared = single.member.shared();
        shared.dirs.fs.remove_dir_all(&shared.dirs.snap).expect("the snapshot directory exists");
        let handler = RaftHandler { shared: Arc::downgrade(shared) };
        let received = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&received);
        let parts = futures_util::stream::iter(0..100).map(move |_| {
            count.fetch_add(1, Ordering::Relaxed);
            Ok(Bytes::from_static(b"one part"))
        });
        let saved = handler.save_snapshot(&Message::default(), Box::pin(parts)).await;
        saved.expect_err("the directory is missing");
        let received = received.load(Ordering::Relaxed);
        // The first part shows the format, and one more fits into the channel. Sending the third ends the transfer.
        assert!(received <= 3, "{received} parts were received despite the disk error");
    }
}
