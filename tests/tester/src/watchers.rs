//! The watchers, which record everything that they receive. Some are active during the whole run, others for a short
//! time.

use crate::Settings;
use crate::history::{ReceivedMessage, WatchLog};
use crate::load::{END, FIRST, Load, PROGRESS_TIMEOUT, REQUEST_TIMEOUT, detached, revision};
use api::etcdserverpb::watch_create_request::FilterType;
use api::etcdserverpb::{WatchCreateRequest, WatchResponse};
use api::mvccpb::Event;
use api::mvccpb::event::EventType;
use bytes::Bytes;
use checks::{KeyEvent, WatchSettings};
use client::{Client, Kv as _};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use testkit::Rng;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The number of tasks that create short watchers.
const SHORT_WATCH_TASKS: u64 = 6;

/// The range of the start revisions of short watchers, relative to the current revision.
const SHORT_WATCH_STARTS: (i64, i64) = (-100, 40);

/// The interval of the progress requests of short watchers.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(10);

/// The maximum number of events that a short watcher receives.
const SHORT_WATCH_EVENTS: usize = 300;

/// Starts one watcher of all keys, and several watchers of fewer keys. All start at the revision `start`.
pub(crate) fn watch(
    settings: &Settings,
    load: &Arc<Load>,
    members: &[Client],
    start: i64,
) -> JoinSet<(usize, WatchLog)> {
    let (mut watchers, mut rng) = (JoinSet::new(), Rng::new(settings.seed ^ 0x3a7c));
    for number in 0..=settings.watchers {
        let name = |number: usize| format!("{FIRST}{number:03}").into();
        let from = rng.below(settings.keys);
        let settings = match number {
            0 => WatchSettings {
                key: FIRST.into(),
                range_end: END.into(),
                prev_kv: true,
                ..<_>::default()
            },
            _ => WatchSettings {
                key: name(from),
                range_end: if rng.one_in(3) {
                    Bytes::new()
                } else {
                    name(from + 1 + rng.below(6usize))
                },
                no_put: rng.one_in(6),
                no_delete: rng.one_in(6),
                prev_kv: rng.one_in(2),
            },
        };
        let member = members[number % members.len()].clone();
        let load = Arc::clone(load);
        watchers
            .spawn(async move { (number, watch_until_end(load, member, settings, start).await) });
    }
    watchers
}

/// Starts tasks that create watchers for a short time, which start at a revision near the current one. They test past
/// events, for which a member must catch up, and start revisions in the future. Half of the tasks share the connections
/// of the other watchers, and often request progress notifications. The others have separate connections, and never
/// request progress notifications.
pub(crate) fn watch_briefly(
    settings: &Settings,
    load: &Arc<Load>,
    members: [&[Client]; 2],
    first: i64,
) -> JoinSet<Vec<WatchLog>> {
    let mut tasks = JoinSet::new();
    for number in 0..SHORT_WATCH_TASKS {
        let rng = Rng::new(settings.seed << 8 | number);
        // All events are kept in memory, so these watchers are less frequent in a long run.
        let pause =
            PROGRESS_INTERVAL * u32::try_from(1 + settings.seconds / 10).unwrap_or(u32::MAX);
        let requests_progress = number % 2 == 0;
        let (load, members) = (Arc::clone(load), members[usize::from(!requests_progress)].to_vec());
        tasks.spawn(async move {
            watch_repeatedly(&load, &members, rng, (first, requests_progress, pause)).await
        });
    }
    tasks
}

async fn watch_repeatedly(
    load: &Load,
    members: &[Client],
    mut rng: Rng,
    (first, requests_progress, pause): (i64, bool, Duration),
) -> Vec<WatchLog> {
    let mut short_watch_logs = Vec::new();
    while !load.stop.load(Ordering::Relaxed) {
        let (min, max) = SHORT_WATCH_STARTS;
        let current = load.revision.load(Ordering::Relaxed).max(first);
        let compacted = load.compacted.load(Ordering::Relaxed);
        let from = if rng.one_in(3) { compacted } else { current + rng.between(min, max) };
        let start = from.max(first);
        let member = &members[rng.below(members.len())];
        let settings = WatchSettings { key: FIRST.into(), range_end: END.into(), ..<_>::default() };
        let request = WatchCreateRequest {
            key: settings.key.clone(),
            range_end: settings.range_end.clone(),
            start_revision: start,
            progress_notify: requests_progress,
            ..WatchCreateRequest::default()
        };
        let end = Instant::now() + Duration::from_millis(rng.between(50, 600).unsigned_abs());
        let mut messages = Vec::new();
        if let Ok(Ok(mut watcher)) = timeout(REQUEST_TIMEOUT, member.watch_request(request)).await {
            let mut events = 0;
            while Instant::now() < end && events < SHORT_WATCH_EVENTS {
                match timeout(PROGRESS_INTERVAL, watcher.next()).await {
                    Ok(Ok(response)) => {
                        events += response.events.len();
                        messages.push(receive(load, response));
                    }
                    Ok(Err(_)) => break,
                    Err(_) if requests_progress => watcher.request_progress(),
                    Err(_) => {}
                }
            }
        }
        short_watch_logs.push(WatchLog { settings, start, messages, error: None });
        sleep(pause).await;
    }
    short_watch_logs
}

fn receive(load: &Load, response: WatchResponse) -> ReceivedMessage {
    let response = detached(response);
    ReceivedMessage {
        at: load.now(),
        revision: revision(response.header.as_ref()),
        events: response.events.into_iter().map(key_event).collect(),
    }
}

/// Watches until the last revision of the run has arrived.
async fn watch_until_end(
    load: Arc<Load>,
    member: Client,
    settings: WatchSettings,
    start: i64,
) -> WatchLog {
    let mut messages = Vec::new();
    let filters =
        [(settings.no_put, FilterType::Noput), (settings.no_delete, FilterType::Nodelete)];
    let request = WatchCreateRequest {
        key: settings.key.clone(),
        range_end: settings.range_end.clone(),
        start_revision: start,
        progress_notify: true,
        filters: filters
            .iter()
            .filter(|(is_set, _)| *is_set)
            .map(|(_, filter)| (*filter).into())
            .collect(),
        prev_kv: settings.prev_kv,
        ..WatchCreateRequest::default()
    };
    let error = 'watch_log: {
        let mut watcher = match member.watch_request(request).await {
            Ok(watcher) => watcher,
            Err(error) => break 'watch_log Some(error.to_string()),
        };
        let mut waiting_since = None;
        loop {
            let is_last = load.is_last_known.load(Ordering::SeqCst);
            let last = load.revision.load(Ordering::SeqCst);
            // While a watcher catches up, the revision of a response is ahead of its events.
            let received = messages.last().map_or(0, |message: &ReceivedMessage| {
                message.events.last().map_or(message.revision, |event| event.kv.mod_revision)
            });
            if is_last && received >= last {
                break None;
            }
            if is_last
                && waiting_since.get_or_insert_with(Instant::now).elapsed() > PROGRESS_TIMEOUT
            {
                break Some(format!(
                    "the watcher received revisions up to {received}, but the last revision is {last}"
                ));
            }
            match timeout(REQUEST_TIMEOUT, watcher.next()).await {
                Ok(Ok(response)) => messages.push(receive(&load, response)),
                Ok(Err(error)) => break Some(error.to_string()),
                Err(_) => watcher.request_progress(),
            }
        }
    };
    WatchLog { settings, start, messages, error }
}

fn key_event(event: Event) -> KeyEvent {
    let tombstone = event.r#type() == EventType::Delete;
    KeyEvent { tombstone, kv: event.kv.unwrap_or_default(), previous: event.prev_kv }
}
