//! The task that raises the revision after a restore, and after the start of an only member behind its own backup
//! (`docs/decisions/0023-a-recovery-raises-the-revision-to-a-floor-from-the-clock.md`).
//!
//! Invariant: a member releases its clients only after it has applied the raise, or knows that no leader will propose one.
//! The only exception is a backup that cannot be listed in time.

use crate::background::{self, Priority};
use crate::backup::continuous;
use crate::data_dir::log::only_member;
use crate::peer_messages::join_all_small::join_all_small;
use crate::peer_messages::{CAN_RAISE_CALL, Path};
use crate::requests::catch_up::catch_up;
use crate::server::Server;
use crate::shared::Shared;
use crate::shared::due_raise::Loss;
use crate::spawner::Spawner;
use api::etcdserverpb::RevisionRaise;
use apply::HistoryEnd;
use backup::{LaterWrites, Target};
use mvcc::Read as _;
use peer::internal::PeerRequest;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The time for which clients wait for the listing of the backup.
const LISTING_WAIT: Duration = Duration::from_secs(2);

/// The first and the longest pause after a failed listing. Each pause is twice the previous one.
const LISTING_PAUSE_MIN: Duration = Duration::from_millis(250);
const LISTING_PAUSE_MAX: Duration = Duration::from_secs(30);

const REPLY_BYTES_MAX: usize = 1024;

/// Holds the clients and starts the task, if a raise may be due. Call this before the member publishes itself.
pub(crate) fn spawn(spawner: &mut Spawner<'_>, backup: Option<Arc<dyn Target>>) {
    let shared = &spawner.server.shared;
    let has_past = !shared.history.guard().record().run.is_first();
    let backup = backup.filter(|_| has_past && shared.config.bootstrap.has_revision_floor);
    if is_due(shared) || backup.is_some() {
        shared.due_raise.hold_clients();
        spawner.run(|server| run(server, backup));
    }
}

async fn run(server: Server, backup: Option<Arc<dyn Target>>) {
    let shared = &server.shared;
    raise_while_due(&server).await;

    // Members with peers learn from them that their disk is an old copy.
    shared.wait_applied(shared.committed()).await;
    if let Some(target) = backup.filter(|_| only_member(&shared.cluster()) == Some(shared.id)) {
        compare_with_backup(&server, target).await;
        raise_while_due(&server).await;
    }

    shared.due_raise.release_clients();
}

/// Returns true if the store has gone back, and has had neither a raise nor a write since.
pub(crate) fn is_due(shared: &Shared) -> bool {
    shared.due_raise.loss().is_some_and(|loss| loss.kept == shared.views.revision())
}

/// Returns the raise that this leader must propose now. `confirmed` are the other members that can apply it.
pub(crate) fn due_entry(
    shared: &Shared,
    confirmed: &[u64],
    unix_millis: i64,
) -> Option<RevisionRaise> {
    // An entry that is not applied yet can be an earlier attempt.
    let last_index = shared.raft.last_index.load(std::sync::atomic::Ordering::Acquire);
    if !shared.leads() || shared.applied_index() < last_index {
        return None;
    }
    let view = shared.views.latest();
    let loss = shared.due_raise.loss().filter(|loss| loss.kept == view.revision())?;

    let cluster = shared.cluster();
    let ids = cluster.members().map(|member| member.id);
    let (members, missing): (Vec<u64>, Vec<u64>) =
        ids.partition(|id| *id == shared.id || confirmed.contains(id));
    let listed_voters = cluster.voters().filter(|voter| members.contains(&voter.id)).count();
    if listed_voters * 2 <= cluster.voters().count() {
        return None;
    }

    let mut end = HistoryEnd::new(loss.kept, view.compact_revision());
    end.revision = end.revision.max(loss.highest);
    let raise = shared.config.revision_floor(unix_millis).raise(end);
    Some(RevisionRaise { above: raise.above.max(loss.highest), members, missing, ..raise })
}

/// Returns once the raise is not due any more. Releases the clients earlier under a leader that will not raise.
async fn raise_while_due(server: &Server) {
    let shared = &server.shared;
    let mut lead = shared.raft.lead.subscribe();
    let mut applied = shared.applied.subscribe();

    // The senders live as long as the member.
    while is_due(shared) {
        let leader = *lead.borrow_and_update();
        let will_raise = match leader {
            raft::NONE => true,
            leader if leader == shared.id => try_as_leader(server).await,
            leader => awaits_raise(server, leader).await,
        };
        if will_raise {
            let pause = shared.config.raft.heartbeat_interval;
            tokio::select! {
                _ = applied.wait_for(|_| !is_due(shared)) => {}
                _ = lead.changed() => {}
                () = sleep(pause) => {}
            }
            continue;
        }

        // A leader that has already raised gives the same reply.
        catch_up(shared).await;
        if is_due(shared) && *lead.borrow() == leader {
            release_without_raise(shared);
        }
        tokio::select! {
            _ = applied.wait_for(|_| !is_due(shared)) => {}
            _ = lead.changed() => {}
        }
    }
}

fn release_without_raise(shared: &Shared) {
    if shared.due_raise.release_clients() {
        // Manual (recovery): The restored cluster has a member of etcd, or its leader does not raise the revision.
        // Remedy: Restart the clients that watch. See [Revisions never go back](guarantees.md#revisions-never-go-back).
        tracing::warn!(
            "serving the restored data without a raise of the revision, because of another member: clients that \
             resume a watch can miss changes"
        );
    }
}

/// Proposes the raise if that is possible now. Returns false if a member cannot apply it.
async fn try_as_leader(server: &Server) -> bool {
    let cluster = server.cluster();
    let limit = server.config().election_timeout();
    let ids = cluster.members().map(|member| member.id);
    let connected = Vec::from_iter(
        ids.filter(|id| *id != server.id() && server.transport.active_since(*id).is_some()),
    );
    let requests = connected.iter().map(|id| server.relay::<()>(*id, CAN_RAISE_CALL, &(), limit));
    let replies = join_all_small(requests).await;
    if replies.contains(&Ok(None)) {
        return false;
    }

    let confirmed = connected.iter().zip(replies).filter(|(_, reply)| reply.is_ok());
    let confirmed = Vec::from_iter(confirmed.map(|(id, _)| *id));
    if server.linearizable().await.is_ok()
        && let Some(raise) = due_entry(&server.shared, &confirmed, crate::times::unix_millis())
        && let Err(error) = server.raise_revision(raise).await
    {
        tracing::info!(error = go::error_text(&error), "repeating the raise of the revision");
    }
    true
}

/// Returns false if the leader serves its clients. Silence shows nothing.
async fn awaits_raise(server: &Server, leader: u64) -> bool {
    let request = PeerRequest::get(&Path::AwaitsRaise.to_string(), REPLY_BYTES_MAX);
    let limit = server.config().request_timeout();
    let Ok(Ok(reply)) = timeout(limit, server.transport.request(leader, &request)).await else {
        return true;
    };
    match reply.status {
        200 => reply.body.trim_ascii() == b"true",
        // etcd, and releases without the floor.
        404 => false,
        _ => true,
    }
}

/// Makes a raise due if this cluster has written later revisions to its backup than it has now.
async fn compare_with_backup(server: &Server, target: Arc<dyn Target>) {
    let shared = &server.shared;
    catch_up(shared).await;
    let kept = shared.views.revision();

    let mut listing = pin!(writes_in_backup(shared, target, kept));
    let later = match timeout(LISTING_WAIT, &mut listing).await {
        Ok(later) => later,
        Err(_) => {
            shared.due_raise.release_clients();
            listing.await
        }
    };

    // After a late listing, the backup can also have the writes of this process.
    let Some(later) = later.filter(|later| later.revision > shared.views.revision()) else {
        return;
    };
    // Manual (recovery): The only member has started on an earlier copy of its data directory. It raises the revision, unless
    // a client has written.
    // Remedy: To get the later writes back, [restore the backup](recovery.md#all-hosts-are-lost).
    tracing::warn!(
        evidence = later.text,
        "this member is behind its own backup: its data directory is an old copy"
    );

    shared.due_raise.set_loss(Loss { kept, highest: later.revision });
    if let Some(feed) = shared.backup.as_ref().filter(|_| !is_due(shared)) {
        feed.report_lost_writes(later.text);
    }
}

/// Returns the latest writes of this cluster in the backup, if they follow `revision`. Repeats a failed listing.
async fn writes_in_backup(
    shared: &Arc<Shared>,
    target: Arc<dyn Target>,
    revision: i64,
) -> Option<LaterWrites> {
    let mut pause = LISTING_PAUSE_MIN;
    loop {
        let target = Arc::clone(&target);
        let shared = Arc::clone(shared);
        let listing =
            background::start_with_priority(Priority::Normal, "backup-listing", move || {
                continuous::own_writes_after(&shared, &*target, revision)
            });
        // The writer of the backup reports a target that fails.
        if let Ok(Ok(later)) = listing.await {
            return later;
        }

        sleep(pause).await;
        pause = (pause * 2).min(LISTING_PAUSE_MAX);
    }
}
