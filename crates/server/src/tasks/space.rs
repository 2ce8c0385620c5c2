//! Keeps the store below its quota, warns when it comes close, raises the NOSPACE alarm if that fails, and clears the alarm when there is room.
//!
//! Invariant: an alarm that an operator has activated stays. So a member notes each alarm that it raises in the file
//! `member/no-space`, with the free bytes at that time as a decimal number.

use crate::data_dir::replace_file;
use crate::queues::inputs::{ApplyRequest, Defragmentation};
use crate::requests::no_space::is_active;
use crate::server::Server;
use crate::shared::Shared;
use api::etcdserverpb::alarm_request::AlarmAction;
use api::etcdserverpb::{AlarmType, CompactionRequest};
use mvcc::{KeyRange, KeySizes, Read as _, SizeQuery};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};
use usage::reserved::{TENANTS, TENANTS_END};

/// Time between two checks while entries are applied, or the store is nearly full.
const PERIOD: Duration = Duration::from_millis(200);

/// A longer defragmentation continues in the background, so that it delays no compaction.
const DEFRAGMENTATION_WAIT: Duration = Duration::from_secs(3);

/// The share of the quota from which a store is nearly full.
const NEARLY_FULL_PERCENT: u64 = 75;

/// The share of the quota at which the log warns. It warns again only after the store has ceased to be nearly full.
const WARNING_PERCENT: u64 = 80;

/// The share of the quota that justifies a rewrite, a compaction, or the end of an alarm.
const GAIN_PERCENT: u64 = 5;

/// The excess over a small quota up to which puts wait for a compaction. Admitted writes reach the files later, however
/// small the quota is.
const EXCESS_BYTES_MIN: u64 = 256 << 20;

/// Compat: scripts for etcd compact, defragment, and then expect `alarm disarm` to report the alarm. So it stays for
/// this time after an operator has made room.
const DISARM_DELAY: Duration = Duration::from_secs(2);

fn percent_of_quota(shared: &Shared, percent: u64) -> u64 {
    shared.config.store.quota_bytes.unwrap_or(u64::MAX) / 100 * percent
}

fn free_bytes(shared: &Shared, file_bytes: u64) -> u64 {
    shared.config.store.quota_bytes.unwrap_or(u64::MAX).saturating_sub(file_bytes)
}

impl Server {
    /// Returns true if this member compacts the history when its store is nearly full. With tenants, that is the default,
    /// because they cannot compact, and the history of one would stop the writes of all.
    #[must_use]
    pub fn compacts_near_quota(&self) -> bool {
        let store = &self.shared.config.store;
        let tenants = KeyRange::Between(TENANTS.as_bytes(), TENANTS_END.as_bytes());
        store.compact_near_quota
            || (store.compact_near_quota_with_tenants && self.view().count(tenants) > 0)
    }

    /// Returns true if [`reclaim`] is about to bring a full store below its quota, even with `bytes` more. Fast clients
    /// can fill a small store between two of its checks.
    #[cold]
    pub(crate) fn expects_compaction(&self, bytes: u64) -> bool {
        let shared = &self.shared;
        let Some(quota) = shared.config.store.quota_bytes else { return false };
        let excess = shared.file_bytes().saturating_add(bytes).saturating_sub(quota);
        // The excess has a limit, because compactions can fail.
        if !self.compacts_near_quota() || excess >= (quota / 4).max(EXCESS_BYTES_MIN) {
            return false;
        }

        let view = self.view();
        let space = view.space(KeyRange::ALL);
        let history_bytes = (space.all_bytes - space.bytes).cast_unsigned();
        let is_compacting = *shared.compacted.borrow() < view.compact_revision();
        is_compacting || history_bytes > excess.max(percent_of_quota(shared, GAIN_PERCENT))
    }
}

/// Frees space in a store that is nearly full.
pub(crate) async fn reclaim(server: Server) {
    let (shared, mut applied) = (&server.shared, server.shared.applied.subscribe());
    let (nearly_full, gain) =
        (percent_of_quota(shared, NEARLY_FULL_PERCENT), percent_of_quota(shared, GAIN_PERCENT));
    let (mut defragmented_at, mut examined_at) = (None, None);
    let mut has_warned = false;
    loop {
        sleep(PERIOD).await;
        let usage = shared.usage();
        if usage.file_bytes < nearly_full {
            has_warned = false;
            // Unwritten commits enlarge the files without a further entry.
            if usage.overlay_bytes == 0 {
                // The sender lives as long as the member.
                let _ = applied.changed().await;
            }
            continue;
        }
        if !has_warned && usage.file_bytes >= percent_of_quota(shared, WARNING_PERCENT) {
            has_warned = true;
            warn_of_quota(&server, &usage).await;
        }
        let compacted = *shared.compacted.borrow();
        let is_compacting = compacted < server.view().compact_revision();
        // A defragmentation that has not helped is repeated only after a compaction, or after further writes.
        let has_changed = defragmented_at.is_none_or(|(revision, bytes)| {
            revision != compacted || usage.file_bytes.saturating_sub(bytes) >= gain
        });
        if usage.file_bytes.saturating_sub(usage.in_use_bytes()) >= gain && has_changed {
            defragmented_at = defragment(shared)
                .await
                .map(|()| (compacted, shared.file_bytes().min(usage.file_bytes)));
        } else if server.compacts_near_quota()
            && !is_compacting
            && usage.in_use_bytes() + gain >= nearly_full
        {
            let state = (server.revision(), compacted);
            if examined_at != Some(state) {
                examined_at = compact_older_half(&server, gain).await.map(|()| state);
            }
        }
    }
}

async fn warn_of_quota(server: &Server, usage: &backend::Usage) {
    let Some(sizes) = total_sizes(server.view()).await else { return };
    let unused_bytes = usage.file_bytes.saturating_sub(usage.in_use_bytes());
    let hint = if unused_bytes > sizes.bytes.max(sizes.old_bytes) {
        "unused space fills it, which the member returns by itself: if it stays, run `quoratectl defrag`"
    } else if sizes.old_bytes > sizes.bytes && server.compacts_near_quota() {
        "the history fills it, which the member compacts by itself: raise --quota-backend-bytes to keep more of it"
    } else if sizes.old_bytes > sizes.bytes {
        "the history fills it: run `quoratectl compaction <revision>`, and set --auto-compaction-retention or \
         --compact-near-quota"
    } else {
        "the current keys fill it, not the history: raise --quota-backend-bytes, or find keys with `quoratectl usage`, \
         delete them and compact"
    };
    // Manual (disks): The store has reached 80 % of `--quota-backend-bytes`. `history-bytes` are earlier values, which a
    // compaction frees, and `current-bytes` the current ones. The line is repeated only after the store was below 75 %, or
    // after a restart.
    // Remedy: Follow `hint`, or see [NOSPACE](troubleshooting.md#nospace-database-space-exceeded).
    tracing::warn!(
        size_bytes = usage.file_bytes,
        quota_bytes = server.config().store.quota_bytes,
        current_bytes = sizes.bytes,
        history_bytes = sizes.old_bytes,
        revision = server.revision(),
        hint,
        "the store is close to its quota, at which puts fail"
    );
}

/// Visits all keys. Returns `None` if the runtime shuts down.
async fn total_sizes(view: mvcc::View) -> Option<KeySizes> {
    let all = SizeQuery { prefix: <_>::default(), depth: 1, rows: 1 };
    let (_, total) = spawn_blocking(move || view.key_sizes(&all, || false)).await.ok()??;
    Some(total)
}

/// Returns `None` if the request was dropped.
async fn defragment(shared: &Shared) -> Option<()> {
    let (reply, done) = oneshot::channel();
    let request = ApplyRequest::Defragment(Defragmentation { removes_all: false, reply });
    shared.queues.apply.try_send(request).ok()?;
    timeout(DEFRAGMENTATION_WAIT, done).await.map_or(Some(()), |reply| reply.ok().map(drop))
}

/// Compacts if the history has at least `bytes_min` bytes. Otherwise, watchers would lose their events for nothing.
/// Returns `None` after a failure.
async fn compact_older_half(server: &Server, bytes_min: u64) -> Option<()> {
    let (view, started) = (server.view(), Instant::now());
    let (gaps, present) = (view.gaps(), view.revision());
    let revision = gaps.before(present, gaps.distance(view.compact_revision(), present) / 2);
    if total_sizes(view).await?.old_bytes < bytes_min {
        // The visits of all keys may take a small part of the time.
        sleep(started.elapsed() * 20).await;
        return Some(());
    }
    server.compact(CompactionRequest { revision, physical: true }).await.ok()?;
    // Manual (disks): `--compact-near-quota` has freed space. It is on by default in a cluster with tenants.
    // Remedy: [Find the client that writes so much](load.md), or raise the quota.
    tracing::warn!(
        revision,
        "compacted the older half of the history, because the store is nearly full"
    );
    Some(())
}

/// Returns the members whose alarms came with a backup. A restored store has term 1 until it applies an entry.
pub(crate) fn restored_alarms(machine: &apply::StateMachine) -> Vec<u64> {
    let alarms = machine.alarms().list(AlarmType::Nospace.into());
    alarms
        .iter()
        .map(|alarm| alarm.member_id)
        .filter(|id| *id != 0 && machine.term() <= 1)
        .collect()
}

/// Raises and clears alarms. One task does both, so that they cannot overtake each other.
pub(crate) async fn manage_alarms(server: Server, restored: Vec<u64>) {
    let shared = &server.shared;
    let note = shared.dirs.history_fs.read(&shared.dirs.alarm_note()).ok();
    let free_at_alarm = note.and_then(|note| str::from_utf8(&note).ok()?.parse().ok());
    let mut alarms = Alarms { server: &server, free_at_alarm, has_room_since: None, restored };
    if alarms.restored.contains(&shared.id) {
        alarms.note(Some(0)).await;
    }
    let mut applied = shared.applied.subscribe();
    loop {
        let is_idle = alarms.free_at_alarm.is_none() && shared.alarms().is_empty();
        let next_check = async {
            if is_idle {
                let _ = applied.changed().await;
            }
            sleep(PERIOD).await;
        };
        tokio::select! {
            () = shared.rejected_for_space.added() => alarms.raise().await,
            () = next_check => {}
        }
        alarms.clear_own().await;
        alarms.clear_those_without_member().await;
    }
}

struct Alarms<'a> {
    server: &'a Server,
    /// The content of the note, if this member has raised an alarm.
    free_at_alarm: Option<u64>,
    has_room_since: Option<Instant>,
    restored: Vec<u64>,
}

impl Alarms<'_> {
    /// Activates the alarm if it is not active yet, and then responds to the rejected requests.
    async fn raise(&mut self) {
        let shared = &self.server.shared;
        if !is_active(shared) {
            // A rewrite may have ended since the rejection.
            let file_bytes = shared.rejected_for_space.file_bytes();
            self.note(Some(free_bytes(shared, file_bytes))).await;
            if let Err(error) = self.server.activate_alarm(AlarmType::Nospace, shared.id).await {
                // Manual (disks): The store has reached its quota.
                // Remedy: [Free space in the store](troubleshooting.md#nospace-database-space-exceeded).
                tracing::warn!(error = go::error_text(&error), "failed to raise the NOSPACE alarm");
            }
        }
        shared.rejected_for_space.respond_to_all();
    }

    async fn clear_own(&mut self) {
        let (shared, Some(free_at_alarm)) = (&self.server.shared, self.free_at_alarm) else {
            return;
        };
        // Room for the largest request is always enough.
        let needed = free_at_alarm.min(shared.config.requests.max_request_bytes as u64)
            + percent_of_quota(shared, GAIN_PERCENT);
        let has_room = is_active(shared) && free_bytes(shared, shared.file_bytes()) > needed;
        self.has_room_since = has_room.then(|| self.has_room_since.unwrap_or_else(Instant::now));
        let delay = if self.server.compacts_near_quota() { Duration::ZERO } else { DISARM_DELAY };
        if self.has_room_since.is_some_and(|since| since.elapsed() >= delay) {
            self.clear(shared.id, "the store has room again").await;
        }
        // After a restart, the entry with the alarm may not be applied yet.
        if !is_active(shared) && self.server.linearizable().await.is_ok() && !is_active(shared) {
            self.note(None).await;
        }
    }

    async fn clear_those_without_member(&self) {
        let cluster = self.server.cluster();
        for alarm in self.server.alarms().iter().filter(|alarm| alarm.alarm() == AlarmType::Nospace)
        {
            let id = alarm.member_id;
            if cluster.is_removed(id)
                || (self.restored.contains(&id) && cluster.member(id).is_none())
            {
                self.clear(id, "its member no longer exists").await;
            }
        }
    }

    /// After a failure, the next check tries again.
    async fn clear(&self, id: u64, reason: &str) {
        if self.server.change_alarm(AlarmAction::Deactivate, AlarmType::Nospace, id).await.is_ok() {
            tracing::info!(member_id = member::format_id(id), reason, "cleared the NOSPACE alarm");
        }
    }

    /// Errors are ignored: the file only matters after a restart, and without it an operator clears the alarm.
    async fn note(&mut self, free_bytes: Option<u64>) {
        (self.free_at_alarm, self.has_room_since) = (free_bytes, None);
        let (fs, path) =
            (Arc::clone(&self.server.shared.dirs.history_fs), self.server.shared.dirs.alarm_note());
        let _ = spawn_blocking(move || match free_bytes {
            Some(bytes) => drop(replace_file(&*fs, &path, bytes.to_string().as_bytes())),
            None => drop(fs.remove(&path)),
        })
        .await;
    }
}
