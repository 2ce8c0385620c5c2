//! `history` and `revert`: earlier values of a key.

mod printer;

use super::key_note::{KeyNote, LEASE_ENDED};
use super::one_argument;
use super::pages::PAGE_BYTES;
use super::times::{requested_time, revision_at, times_of};
use crate::command::Call;
use crate::exit::Exit;
use crate::output::{Format, KeyHistory};
use crate::values::{TERMINATING, is_terminal, is_terminating};
use api::etcdserverpb::{ResponseHeader, WatchResponse};
use api::mvccpb::event::EventType;
use api::mvccpb::{Event, KeyValue};
use client::{Client, Compare, Delete, Error, EtcdError, Kv as _, Put};
use go::parse_int;
use printer::Printer;
use std::time::Duration;
use tokio::time::interval;

/// Time between two progress requests on the watch that reads a key's history. The server responds to one only
/// after it has sent all events, so the response shows that the history is complete.
const HISTORY_PROGRESS_INTERVAL: Duration = Duration::from_millis(50);

/// Returns all changes of a key that are not compacted, oldest first, up to the revision in the returned header. If the
/// key existed at the last compaction, the list starts with its value at that time.
///
/// Whenever the list has grown by a page, `shorten` can take events from it.
async fn key_history(
    client: &Client,
    key: &[u8],
    mut shorten: impl AsyncFnMut(&mut Vec<Event>),
) -> Result<(ResponseHeader, Vec<Event>), Exit> {
    let header = client.get(key).await?.header.unwrap_or_default();
    let (mut first, mut can_restart) = (1, true);
    loop {
        let shorten = async |events: &mut Vec<Event>| {
            shorten(events).await;
            can_restart &= !events.is_empty();
        };
        match changes_between(client, key, first, header.revision, shorten).await {
            // The watch started before the compacted revision. Start again at that revision, which is the oldest one
            // that can still be read.
            Err(Error::Compacted(revision)) if revision > first && can_restart => first = revision,
            // The next watch reports the revision of this new compaction.
            Err(Error::Refused(EtcdError::Compacted)) if first > 1 && can_restart => first = 1,
            events => return Ok((header, events?)),
        }
    }
}

/// Returns the value of a key before revision `first`, if it still had it then, and its changes up to `last`.
async fn changes_between(
    client: &Client,
    key: &[u8],
    first: i64,
    last: i64,
    mut shorten: impl AsyncFnMut(&mut Vec<Event>),
) -> client::Result<Vec<Event>> {
    let before = if first > 1 { client.get(key).revision(first).await?.kvs } else { Vec::new() };
    let before = before.into_iter().filter(|kv| kv.mod_revision < first);
    let mut events: Vec<Event> =
        before.map(|kv| Event { kv: Some(kv), ..Event::default() }).collect();
    let (mut watcher, mut new_bytes) = (client.watch(key).revision(first).await?, 0);
    let mut progress = interval(HISTORY_PROGRESS_INTERVAL);
    loop {
        let response = tokio::select! {
            response = watcher.next() => response?,
            _ = progress.tick() => {
                watcher.request_progress();
                continue;
            }
        };
        let response_revision = response.header.unwrap_or_default().revision;
        // A response without events reports that all events up to its revision were sent.
        let is_progress = response.events.is_empty();
        new_bytes += prost::Message::encoded_len(&response);
        events.extend(response.events.into_iter().filter(|event| revision(event) <= last));
        if new_bytes >= PAGE_BYTES.get() {
            new_bytes = 0;
            shorten(&mut events).await;
        }
        if is_progress && response_revision >= last {
            return Ok(events);
        }
    }
}

fn revision(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

pub(crate) async fn history(call: &mut Call) -> Result<(), Exit> {
    let key = one_argument(call, "history requires one key")?.clone();
    call.read_format()?;
    let is_simple = call.is_format(Format::Simple);
    for flag in ["times", "diff", "decode", "show-secrets"] {
        if call.switch(flag) && !is_simple {
            return Err(Exit::bad_args(format!("--{flag} is only for `--write-out=simple`")));
        }
    }
    let limit = usize::try_from(call.number("limit"))
        .map_err(|_| Exit::bad_args("--limit must not be negative"))?;
    let time = requested_time(call, false)?;
    let client = call.connect().await?;
    let last = revision_at(call, &client, time).await?.unwrap_or(i64::MAX);
    let mut printer = Printer::new(call, is_terminal(call));
    let mut printed = Ok(());
    let shorten = async |events: &mut Vec<Event>| {
        events.retain(|event| revision(event) <= last);
        if limit > 0 {
            // One more change is the base of the first difference.
            events.drain(..events.len().saturating_sub(limit.saturating_add(1)));
        } else if is_simple {
            let page = std::mem::take(events);
            if printed.is_ok() {
                printed = print_page(call, &client, &mut printer, page).await;
            }
        }
    };
    let (header, mut events) = key_history(&client, &key, shorten).await?;
    printed?;
    events.retain(|event| revision(event) <= last);
    let omitted = if limit > 0 { events.len().saturating_sub(limit) } else { 0 };
    if let Some(base) = events.drain(..omitted).next_back() {
        printer.skip(&base);
    }
    if is_simple {
        return print_page(call, &client, &mut printer, events).await;
    }
    // The other formats are one message.
    call.show(&KeyHistory(&WatchResponse {
        header: Some(header),
        events,
        ..WatchResponse::default()
    }))
}

async fn print_page(
    call: &mut Call,
    client: &Client,
    printer: &mut Printer,
    events: Vec<Event>,
) -> Result<(), Exit> {
    if !call.switch("times") {
        return events.into_iter().try_for_each(|event| printer.print(call, "", event));
    }
    let times = times_of(call, client, &Vec::from_iter(events.iter().map(revision))).await?;
    times
        .into_iter()
        .zip(events)
        .try_for_each(|(time, event)| printer.print(call, &(time + "  "), event))
}

/// Returns the position of the event before the last one. Skips the states of an object that Kubernetes is deleting.
fn before_termination(events: &[Event]) -> Option<usize> {
    events
        .split_last()?
        .1
        .iter()
        .rposition(|event| !event.kv.as_ref().is_some_and(|kv| is_terminating(&kv.value)))
}

/// Restores the value that a key had at the given revision, or by default before its last change. Deletes the key if it
/// did not exist then. Fails if another client changes the key concurrently.
pub(crate) async fn revert(call: &mut Call) -> Result<(), Exit> {
    let (key, to) = match &call.args[..] {
        [key] => (key.clone(), None),
        [key, to] => (key.clone(), Some(parse_int(to, 10).map_err(Exit::bad_args)?)),
        _ => return Err(Exit::bad_args("revert requires a key and an optional revision")),
    };
    if to.is_some_and(|revision| revision < 1) {
        call.io.print_error(
            "Warning: a revision below 1 means the current one. Omit the revision to undo the last change.",
        );
    }
    let client = call.connect().await?;
    let current = client.get(&key[..]).await?.kvs.into_iter().next();
    // The value to restore, or `None` if the key must be deleted.
    let target: Option<KeyValue> = match to {
        Some(to) => client.get(&key[..]).revision(to).await?.kvs.into_iter().next(),
        None => {
            let shorten = async |events: &mut Vec<Event>| {
                drop(events.drain(..before_termination(events).unwrap_or(0)))
            };
            let (_, events) = key_history(&client, &key, shorten).await?;
            let intact = before_termination(&events).map(|position| &events[position]);
            match &events[..] {
                _ if current.is_none()
                    && let Some(put) = intact.filter(|event| event.r#type() == EventType::Put) =>
                {
                    put.kv.clone()
                }
                [.., before, _] => before.kv.clone().filter(|_| before.r#type() == EventType::Put),
                // The only change created the key, so the key did not exist before.
                [Event { kv: Some(first), .. }] if first.version == 1 => None,
                _ => return Err(Exit::error("no earlier value of the key is available")),
            }
        }
    };
    let current_revision = current.as_ref().map_or(0, |kv| kv.mod_revision);
    let is_unchanged = Compare::mod_revision(&key[..]).equal(current_revision);
    let mut loses_lease = false;
    let mut terminating = KeyNote::default();
    terminating.add_if_terminating(target.as_ref());
    let (txn, success_message) = match target {
        Some(target) => {
            let mut put = Put::new(&key[..], &target.value[..]);
            if current.is_some() {
                // The key keeps its current lease.
                put = put.ignore_lease();
            } else if target.lease != 0 {
                loses_lease = client.time_to_live(target.lease, false).await?.ttl < 0;
                if !loses_lease {
                    put = put.lease(target.lease);
                }
            }
            (
                client.txn().then(put),
                format!("Restored the value of revision {}", target.mod_revision),
            )
        }
        // The key did not exist at the target revision and does not exist now, so there is nothing to change.
        None if current.is_none() => {
            return call.io.print("The key does not exist, as at this revision\n");
        }
        None => (
            client.txn().then(Delete::new(&key[..])),
            "Deleted the key, because it did not exist before".to_owned(),
        ),
    };
    let mut request = txn.into_request();
    request.compare.push(is_unchanged);
    if !client.txn_request(request).await?.succeeded {
        return Err(Exit::error(
            "another client has changed the key at the same time, so nothing was restored",
        ));
    }
    terminating.print(&mut call.io, TERMINATING);
    if loses_lease {
        call.io.print_error(LEASE_ENDED);
    }
    call.io.print(success_message + "\n")
}

#[cfg(test)]
mod tests;
