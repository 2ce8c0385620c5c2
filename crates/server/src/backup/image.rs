//! Sends an image of the store: to clients as a backup, and to members that are damaged or lag too far behind. Members
//! that accept a store stream get one, and all others get a database file of etcd.
//!
//! The image is sent while it is written, and is never stored in a file. A thread creates its pages as fast as the
//! receiver accepts them. During this time, the store is pinned, so that the image has the state of one moment. Other
//! work does not wait, but files that the compactor replaces keep their disk space until the image is complete.

use crate::background::{self, Priority};
use crate::error::Error;
use crate::metrics::Metrics;
use crate::queues::driver::Input;
use crate::queues::inputs::{ApplyRequest, SnapshotState};
use crate::server::Server;
use crate::shared::Shared;
use apply::Image;
use bytes::{Bytes, BytesMut};
use futures_util::Stream;
use peer::Transport;
use raft::SnapshotStatus;
use raftpb::{Message, Snapshot, SnapshotMetadata};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc::error::SendTimeoutError;
use tokio::sync::{mpsc, oneshot};

limits::limit! {
    /// Bytes in each part of a backup or snapshot that is sent, as in etcd. Smaller parts cost more time for each byte:
    /// with parts of single bytes, a new member would need minutes to receive a small database.
    const IMAGE_PART_BYTES: usize = 32 << 10, random_min 1 << 10;
    /// Bytes in each part of a store stream. Each part wakes several threads.
    const STREAM_PART_BYTES: usize = 256 << 10, random_min 1 << 10;
    /// Maximum number of buffers of a backup or snapshot that wait to be sent; then its writer waits.
    const IMAGE_BUFFERS_MAX: usize = 8, random_min 1;
    /// Time after which a backup fails if its client reads nothing. Until then, the backup keeps a thread and the disk
    /// space of replaced files. The time is long, because a slow client opens its HTTP/2 window only in large steps.
    const BACKUP_STALL_TIMEOUT: Duration = Duration::from_secs(600), random_min Duration::from_secs(60);
}

/// Each buffer wakes several threads, which costs more than writing one part of a database.
const PARTS_PER_BUFFER: usize = 8;

/// The form in which a member gets an image.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Format {
    Database,
    StoreStream,
    CompressedStream,
}

/// An image of the store that a thread writes while its receiver reads the parts.
#[derive(Debug)]
pub struct ImageStream {
    /// The size of the whole image in bytes.
    pub bytes: u64,
    /// The number of bytes that [`ImageStream::next`] has yet to return; 0 after an error, and for a store stream, whose
    /// content marks its end.
    remaining_bytes: u64,
    parts: mpsc::Receiver<io::Result<Bytes>>,
    /// The rest of the last buffer from `parts`.
    buffer: Bytes,
}

impl ImageStream {
    /// Returns the next part of the image, or `None` at the end. All parts except the last have `IMAGE_PART_BYTES`
    /// (32 KiB). There are no more parts after an error.
    pub async fn next(&mut self) -> Option<io::Result<Bytes>> {
        if self.buffer.is_empty() {
            // Without this error, the client would take the received parts for a complete backup.
            let canceled =
                || Err(io::Error::other("the backup was canceled because it was not read in time"));
            match self.parts.recv().await.or_else(|| (self.remaining_bytes > 0).then(canceled))? {
                Ok(buffer) => self.buffer = buffer,
                Err(error) => {
                    self.remaining_bytes = 0;
                    return Some(Err(error));
                }
            }
        }
        let part = self.buffer.split_to(self.buffer.len().min(IMAGE_PART_BYTES.get()));
        self.remaining_bytes = self.remaining_bytes.saturating_sub(part.len() as u64);
        Some(Ok(part))
    }

    /// Returns a stream that stops the writing thread if no part is read within `limit`. This needs a separate task,
    /// because the transport does not poll the stream while the client's window is closed.
    fn with_stall_timeout(self, limit: Duration) -> Self {
        let mut written = self.parts;
        let (sender, parts) = mpsc::channel(written.max_capacity());
        tokio::spawn(async move {
            while let Some(part) = written.recv().await {
                if let Err(error) = sender.send_timeout(part, limit).await {
                    if matches!(error, SendTimeoutError::Timeout(_)) {
                        // Manual (clients): A client has requested a snapshot, and then read nothing for 10 minutes.
                        // Remedy: Check the client, its disk and its network, and repeat the backup.
                        tracing::warn!("canceled a backup whose client has stopped reading");
                    }
                    break;
                }
            }
        });
        Self { parts, ..self }
    }

    /// Starts the thread that writes the image, and waits until the thread has computed the size.
    async fn of(mut image: Image, metrics: Arc<Metrics>) -> io::Result<Self> {
        let (size_sender, size) = oneshot::channel();
        let (parts_sender, parts) = mpsc::channel(IMAGE_BUFFERS_MAX.get());
        let buffer_bytes = PARTS_PER_BUFFER * IMAGE_PART_BYTES.get();
        let write = move || {
            let open_image = OpenImage::new(&metrics);
            let layout = match image.measure() {
                Ok(layout) => layout,
                // The receiver may be dropped.
                Err(error) => return drop(size_sender.send(Err(io::Error::other(error)))),
            };
            if size_sender.send(Ok(layout.file_bytes())).is_err() {
                return;
            }
            let mut out = PartWriter::new(buffer_bytes, parts_sender);
            let written = bolt::write_measured(&mut image, &layout, &mut out);
            out.finish(written.map_err(io::Error::other));
            metrics.images.record(open_image.since.elapsed());
        };
        background::start_with_priority(Priority::Normal, "image", write);
        let bytes = size
            .await
            .map_err(|_| io::Error::other("the thread that writes the image has exited"))??;
        Ok(Self { bytes, remaining_bytes: bytes, parts, buffer: Bytes::new() })
    }

    /// Starts the thread that writes the image as a store stream. Its size is an estimate.
    fn store_stream(mut image: Image, shared: &Shared, compresses: bool) -> Self {
        let (bytes, metrics) = (shared.usage().in_use_bytes(), Arc::clone(&shared.metrics));
        let (sender, parts) = mpsc::channel(IMAGE_BUFFERS_MAX.get());
        let mut out = PartWriter::new(STREAM_PART_BYTES.get(), sender);
        background::start_with_priority(Priority::Normal, "image", move || {
            let open_image = OpenImage::new(&metrics);
            let write =
                if compresses { apply::stream::write_compressed } else { apply::stream::write };
            let written = write(&mut image, bytes, &mut out);
            out.finish(written);
            metrics.images.record(open_image.since.elapsed());
        });
        Self { bytes, remaining_bytes: 0, parts, buffer: Bytes::new() }
    }

    pub(crate) fn into_body(mut self) -> impl Stream<Item = io::Result<Bytes>> {
        futures_util::stream::poll_fn(move |cx| self.parts.poll_recv(cx))
    }
}

/// A guard that counts one image in the metric `images_open` while the image is being written.
struct OpenImage<'a> {
    since: Instant,
    metrics: &'a Metrics,
}

impl<'a> OpenImage<'a> {
    fn new(metrics: &'a Metrics) -> Self {
        metrics.images_open.add(1);
        Self { since: Instant::now(), metrics }
    }
}

impl Drop for OpenImage<'_> {
    fn drop(&mut self) {
        self.metrics.images_open.add(-1);
    }
}

/// Splits an image into parts of `part_bytes`, and sends them.
struct PartWriter {
    buffer: BytesMut,
    part_bytes: usize,
    sender: mpsc::Sender<io::Result<Bytes>>,
}

impl PartWriter {
    fn new(part_bytes: usize, sender: mpsc::Sender<io::Result<Bytes>>) -> Self {
        Self { buffer: BytesMut::with_capacity(part_bytes), part_bytes, sender }
    }

    /// Sends the last part, or the error.
    fn finish(&mut self, written: io::Result<()>) {
        if written.is_err() || !self.buffer.is_empty() {
            // The receiver may be dropped.
            let _ = self.sender.blocking_send(written.map(|()| self.buffer.split().freeze()));
        }
    }
}

impl io::Write for PartWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = bytes.len().min(self.part_bytes - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..written]);
        if self.buffer.len() == self.part_bytes {
            let part = self.buffer.split().freeze();
            let sent = self.sender.blocking_send(Ok(part));
            sent.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
            self.buffer.reserve(self.part_bytes);
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Server {
    /// Returns the current state as a database in etcd's format. The stream ends with an error if the caller reads
    /// nothing for `BACKUP_STALL_TIMEOUT` (10 minutes).
    ///
    /// # Errors
    /// [`api::Error::Stopped`]; `TooManyRequests` if the queue of the apply stage is full; errors of the store, as
    /// text.
    pub async fn image(&self) -> Result<ImageStream, Error> {
        let (reply, image) = oneshot::channel();
        self.send_to_apply(ApplyRequest::Image { reply })?;
        let (image, _) = image.await.map_err(|_| api::Error::Stopped)?;
        let stream = ImageStream::of(image, Arc::clone(&self.shared.metrics)).await;
        let stream = stream.map_err(|error| Error::Other(go::error_text(&error)))?;
        Ok(stream.with_stall_timeout(BACKUP_STALL_TIMEOUT.get()))
    }

    /// Returns a hash of the whole store, for comparisons of members with the same applied index.
    ///
    /// # Errors
    /// The same as [`Server::image`].
    pub async fn hash(&self) -> Result<u32, Error> {
        let (reply, image) = oneshot::channel();
        self.send_to_apply(ApplyRequest::Image { reply })?;
        let (mut image, _) = image.await.map_err(|_| api::Error::Stopped)?;
        let metrics = Arc::clone(&self.shared.metrics);
        let hashing = tokio::task::spawn_blocking(move || {
            let started = Instant::now();
            let hash = image.hash();
            metrics.whole_hashes.record(started.elapsed());
            hash
        });
        let hash = hashing.await.map_err(|_| api::Error::Stopped)?;
        hash.map_err(|error| Error::Other(go::error_text(&error)))
    }
}

/// Sends the current state of the store to a follower. This state replaces the snapshot that raft has put in `message`,
/// which can be older. Raft receives a report of the result (etcd `server.go: createMergedSnapshotMessage`).
pub(crate) async fn send(
    shared: Arc<Shared>,
    transport: Transport,
    mut message: Message,
    format: Format,
) {
    let to = message.to();
    match request_image(&shared, format).await {
        Ok((state, image)) => {
            replace_snapshot(&mut message, state);
            transport.send_snapshot(message, Box::pin(image.into_body()));
        }
        Err(error) => {
            // Manual: like "failed to send database snapshot".
            tracing::warn!(to = identity::format_id(to), error, "cannot send a snapshot");
            // `Inbox::try_send` exempts `SnapshotSent` from the limit of the queue. So the only possible error is that
            // the driver has exited.
            let status = SnapshotStatus::Failure;
            let _ = shared.queues.driver.try_send(Input::SnapshotSent { to, status });
        }
    }
}

/// Returns the current state for a member that repairs its store.
pub(crate) async fn image_for_repair(
    shared: &Shared,
    format: Format,
) -> Result<ImageStream, String> {
    let (_, image) = request_image(shared, format).await?;
    Ok(image.with_stall_timeout(BACKUP_STALL_TIMEOUT.get()))
}

/// Replaces the snapshot in a message with this state.
pub(crate) fn replace_snapshot(message: &mut Message, state: SnapshotState) {
    let metadata = SnapshotMetadata {
        conf_state: Some(state.conf_state),
        index: Some(state.index),
        term: Some(state.term),
    };
    message.snapshot = Some(Snapshot { data: Some(state.data), metadata: Some(metadata) });
}

async fn request_image(
    shared: &Shared,
    format: Format,
) -> Result<(SnapshotState, ImageStream), String> {
    let (reply, image) = oneshot::channel();
    // `send` ignores the limit of the queue, so clients cannot keep a follower from catching up. If the stage has exited,
    // the request is dropped with its sender.
    drop(shared.queues.apply.send(ApplyRequest::Image { reply }));
    let (image, state) = image.await.map_err(|_| "the member is stopping".to_owned())?;
    let stream = match format {
        Format::Database => {
            ImageStream::of(image.without_lease_owners(), Arc::clone(&shared.metrics)).await
        }
        Format::StoreStream => Ok(ImageStream::store_stream(image, shared, false)),
        Format::CompressedStream => Ok(ImageStream::store_stream(image, shared, true)),
    };
    let image = stream.map_err(|error| go::error_text(&error))?;
    Ok((state, image))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::peer_api::mock::MockMember;
    use crate::peers::network;
    use crate::simulated::Stage;
    use crate::simulated::testing::SingleMember;
    use crate::stages::channels::APPLY_REQUESTS_MAX;
    use futures_util::FutureExt as _;
    use net::Dialer;
    use tokio::runtime::Handle;
    use vfs::{Fs as _, MemFs};

    #[tokio::test]
    async fn dropping_a_backup_stream_stops_its_thread() {
        let _limits = (IMAGE_PART_BYTES.set(100), IMAGE_BUFFERS_MAX.set(1));
        let single = SingleMember::start(Config::default());
        let image = || single.member.with_machine(|machine| machine.image());
        let metrics = Arc::<Metrics>::default();
        let stream =
            ImageStream::of(image(), Arc::clone(&metrics)).await.expect("a readable store");
        assert_eq!(metrics.images_open.get(), 1, "the image stays open until the client reads it");
        drop(stream);
        // This client does not even wait for the size.
        drop(ImageStream::of(image(), Arc::clone(&metrics)).now_or_never());
        // Each thread owns a reference to the metrics, even before it has counted its image as open.
        while Arc::strong_count(&metrics) > 1 {
            tokio::task::yield_now().await;
        }
        assert_eq!(metrics.images_open.get(), 0);
    }

    #[tokio::test]
    async fn a_backup_that_is_not_read_stops_its_thread_and_ends_with_an_error() {
        let (_dir, running) =
            MockMember::start(|_, _| (404, Vec::new())).start_real_follower().await;
        let _limits = (IMAGE_PART_BYTES.set(100), IMAGE_BUFFERS_MAX.set(1));
        let _timeout = BACKUP_STALL_TIMEOUT.set(Duration::from_millis(1));
        let mut single = SingleMember::start(Config::default());
        let server = single.handle(&running);
        let (stream, _) = tokio::join!(server.image(), async { single.run(Stage::ApplyRequests) });
        let mut stream = stream.expect("a readable store");
        let deadline = Instant::now() + Duration::from_secs(60);
        while server.shared.metrics.images_open.get() > 0 {
            assert!(Instant::now() < deadline, "the thread still waits for the client");
            tokio::task::yield_now().await;
        }
        let mut last = None;
        while let Some(part) = stream.next().await {
            last = Some(part);
        }
        assert!(matches!(last, Some(Err(_))), "an incomplete backup must end with an error");
        running.stop().await;
    }

    #[tokio::test]
    async fn raft_receives_a_report_if_no_snapshot_can_be_made() {
        let mut single = SingleMember::start_with_unreadable_store();
        let shared = Arc::clone(single.member.shared());
        assert!(!single.member.has_work(Stage::Driver));
        let transport = network::transport(&Handle::current(), &shared, Dialer::plain());
        let message = Message { to: Some(2), ..Message::default() };
        tokio::join!(send(shared, transport, message, Format::Database), async {
            single.run(Stage::ApplyRequests)
        });
        assert!(single.member.has_work(Stage::Driver));
    }

    #[tokio::test]
    async fn a_follower_gets_an_image_while_the_queue_rejects_clients() {
        let _limit = APPLY_REQUESTS_MAX.set(0);
        let mut single = SingleMember::start(Config::default());
        let shared = Arc::clone(single.member.shared());
        let (image, _) = tokio::join!(request_image(&shared, Format::Database), async {
            single.run(Stage::ApplyRequests)
        });
        assert_eq!(image.map(|(state, _)| state.index), Ok(shared.applied_index()));
    }

    #[tokio::test]
    async fn a_backup_is_sent_in_parts_of_the_maximum_size() {
        let _limits = (IMAGE_PART_BYTES.set(3000), IMAGE_BUFFERS_MAX.set(2));
        let mut single = SingleMember::start(Config::default());
        single.put("key", &"value".repeat(2000));
        let image = || single.member.with_machine(|machine| machine.image());
        let mut expected = Vec::new();
        bolt::write_image(&mut image(), bolt::PageBytes::default(), &mut expected)
            .expect("the image is written to memory");
        let mut stream = ImageStream::of(image(), Arc::default()).await.expect("a readable store");
        assert_eq!((stream.bytes, stream.parts.max_capacity()), (expected.len() as u64, 2));
        let mut received = Vec::new();
        while let Some(part) = stream.next().await {
            let part = part.expect("the disk works");
            let remaining = expected.len() - received.len();
            assert_eq!(part.len(), remaining.min(3000));
            received.extend_from_slice(&part);
        }
        assert!(received == expected);
    }

    #[tokio::test]
    async fn backups_snapshots_and_hashes_fail_if_the_store_is_unreadable() {
        let (_dir, running) =
            MockMember::start(|_, _| (404, Vec::new())).start_real_follower().await;
        let mut single = SingleMember::start_with_unreadable_store();
        let server = single.handle(&running);
        // The stage handles the requests after all three were sent.
        let (backup, snapshot, hash, _) = tokio::join!(
            server.image(),
            request_image(&server.shared, Format::Database),
            server.hash(),
            async { single.run(Stage::ApplyRequests) }
        );
        let errors = [backup.err().map(|error| error.to_string()), snapshot.err()];
        for error in errors.into_iter().chain([hash.err().map(|error| error.to_string())]) {
            assert!(error.as_ref().is_some_and(|text| text.contains("/data/")), "{error:?}");
        }
        running.stop().await;
    }

    #[tokio::test]
    async fn a_store_stream_ends_with_an_error_if_the_store_is_unreadable() {
        let _limit = STREAM_PART_BYTES.set(10);
        let single = SingleMember::start_with_unreadable_store();
        let image = single.member.with_machine(|machine| machine.image());
        let body = ImageStream::store_stream(image, single.member.shared(), false).into_body();
        let parts: Vec<_> = futures_util::StreamExt::collect(body).await;
        assert!(matches!(parts[..], [Ok(_), .., Err(_)]), "{parts:?}");
    }

    /// Without the error, the client would keep an incomplete backup.
    #[tokio::test]
    async fn a_backup_ends_with_an_error_if_the_store_cannot_be_read() {
        let _limits = (IMAGE_PART_BYTES.set(3000), IMAGE_BUFFERS_MAX.set(1));
        let disk = MemFs::new();
        let config = Config { data_dir: "/data".into(), ..Config::default() };
        let mut single = SingleMember::start_on(Arc::new(disk.clone()), config);
        for number in 0..40 {
            single.put(&number.to_string(), &"v".repeat(100_000));
        }
        single.sync_store();
        let image = single.member.with_machine(|machine| machine.image());
        // The thread has read a part of the store, and waits for the client.
        let mut stream = ImageStream::of(image, Arc::default()).await.expect("a readable store");
        let store = &single.member.shared().dirs.store;
        for name in disk.read_dir(store).expect("the store directory exists") {
            disk.fail_reads(&store.join(name));
        }
        let mut last = None;
        while let Some(part) = stream.next().await {
            last = Some(part);
        }
        assert!(matches!(last, Some(Err(_))), "an incomplete backup must end with an error");
    }
}
