//! `move`: moves the keys with a prefix to another cluster (`docs/moving.md`).
//!
//! ```text
//! raise the destination --> copy --> compare --> follow --(--finish)--> freeze --> compare --> finished
//!                            ^                      |
//!                            `---- a compaction ----'
//! ```
//! The whole state of a move is its marker at the destination. So a command can continue the work of another, and several
//! can run at once.

mod copier;
mod destination;
mod finish;
mod leases;
mod owners;
mod tenants;

use super::transfer;
use crate::command::Call;
use crate::exit::Exit;
use crate::key_text::key_text;
use crate::one_tenant;
use crate::progress::Progress;
use api::etcdserverpb::RangeResponse;
use bytes::Bytes;
use client::{Client, Error, EtcdError, Get};
use copier::Copier;
use destination::Destination;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use usage::reserved::{self, Freeze};

const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The time between two lines with the progress, if standard error is no terminal.
const REPORT_PERIOD: Duration = Duration::from_secs(10);

/// The reason why a step has failed.
enum Failure {
    /// The step can succeed later.
    Passing(String),
    Final(Exit),
}

type Result<T> = std::result::Result<T, Failure>;

impl Failure {
    fn refusal(text: impl Into<String>) -> Self {
        Self::Final(Exit::error(text))
    }

    fn at_source(error: Error) -> Self {
        Self::at("source", error)
    }

    fn at_destination(error: Error) -> Self {
        match Self::at("destination", error) {
            Self::Final(exit) if is_denial(&exit) => Self::Final(exit.map_text(|text| {
                format!("{text}: a move needs root, with --dest-user or --dest-cert")
            })),
            other => other,
        }
    }

    fn at(side: &str, error: Error) -> Self {
        let is_passing = match &error {
            Error::Refused(refusal) => {
                matches!(refusal, EtcdError::TooManyRequests | EtcdError::NoLeader)
            }
            other => other.is_uncertain(),
        };
        let exit = Exit::from(error).map_text(|text| format!("at the {side}: {text}"));
        if is_passing { Self::Passing(exit.text) } else { Self::Final(exit) }
    }
}

fn is_denial(exit: &Exit) -> bool {
    [EtcdError::PermissionDenied, EtcdError::UserEmpty]
        .iter()
        .any(|error| exit.text.ends_with(error.text()))
}

impl From<Failure> for Exit {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Passing(text) => Exit::error(text),
            Failure::Final(exit) => exit,
        }
    }
}

/// The keys that move: those with a prefix, except for the reserved ones.
#[derive(Clone)]
struct Keys {
    prefix: Bytes,
}

impl Keys {
    /// Returns the start and the end of the prefix's range.
    fn bounds(&self) -> (Bytes, Bytes) {
        let range = Get::new(&self.prefix[..]).prefix().into_request();
        (range.key, range.range_end)
    }

    fn ranges(&self) -> Vec<(Bytes, Bytes)> {
        let (start, end) = self.bounds();
        if reserved::KEYS_START.as_bytes().starts_with(&self.prefix) {
            vec![(start, reserved::KEYS_START.into()), (reserved::KEYS_END.into(), end)]
        } else {
            vec![(start, end)]
        }
    }

    /// Returns the number of keys at a revision, or at the latest one for 0.
    async fn count(&self, client: &Client, revision: i64) -> client::Result<i64> {
        let mut count = 0;
        for (start, end) in self.ranges() {
            count += client.get(start).until(end).revision(revision).count_only().await?.count;
        }
        Ok(count)
    }

    /// Reads only the header, in a way that needs no permission outside of the prefix, and that kine supports.
    async fn probe(&self, client: &Client) -> client::Result<RangeResponse> {
        client.get(self.bounds().0).await
    }

    async fn revision(&self, source: &Client) -> Result<i64> {
        let response = self.probe(source).await.map_err(Failure::at_source)?;
        Ok(response.header.unwrap_or_default().revision)
    }
}

pub(crate) async fn run(call: &mut Call) -> std::result::Result<(), Exit> {
    let prefix = super::one_argument(call, "move takes one prefix, or '' for all keys")?.clone();
    if reserved::is_key(&prefix) {
        return Err(Exit::bad_args("the keys below __quorate/ belong to their cluster"));
    }
    let keys = Keys { prefix: prefix.into() };
    if call.switch("unfreeze") {
        return unfreeze(call, &keys).await;
    }
    let endpoints = call.list("dest-endpoints").iter().map(|endpoint| endpoint.trim().to_owned());
    let endpoints = Vec::from_iter(endpoints.filter(|endpoint| !endpoint.is_empty()));
    if endpoints.is_empty() {
        return Err(Exit::bad_args("name the destination with --dest-endpoints"));
    }
    if call.switch("writers-stopped") && !call.switch("finish") {
        return Err(Exit::bad_args("--writers-stopped needs --finish"));
    }
    let (source, to) = transfer::connect(call, endpoints).await?;
    one_tenant::check(call.program, &source, &keys.prefix).await?;
    let can_freeze = call.switch("finish") && finish::can_freeze(call, &source).await?;
    let destination = Destination::open(&mut call.io, &source, &to, keys.clone()).await?;
    if !destination.marker.is_finished {
        let mut copier = Copier::new(&source, destination).await?;
        copier.check_count().await?;
        follow(call, &mut copier).await?;
        if !copier.destination.marker.is_finished {
            return finish::finish(call, &mut copier, can_freeze).await;
        }
    }
    call.io.print(format!("The move of {} is finished.\n", key_text(&keys.prefix)))
}

/// Copies and follows until the move is finished. With `--finish`, returns once the destination has caught up.
async fn follow(call: &mut Call, copier: &mut Copier<'_>) -> std::result::Result<(), Exit> {
    let (mut progress, mut reported_at, mut last_failure) = (Progress::new(), Instant::now(), None);
    let mut was_following = false;
    while !copier.destination.marker.is_finished {
        match copier.step().await {
            Ok(()) => last_failure = None,
            Err(Failure::Final(exit)) => return Err(exit),
            Err(Failure::Passing(text)) => {
                if last_failure.as_ref() != Some(&text) {
                    progress.clear();
                    call.io.print_error(&format!("Warning: trying again after an error {text}"));
                }
                last_failure = Some(text);
                sleep(RETRY_PAUSE).await;
                continue;
            }
        }
        for note in copier.take_notes() {
            progress.clear();
            call.io.print_error(&format!("Note: {note}"));
        }
        let is_following = copier.has_caught_up();
        if is_following && call.switch("finish") {
            break;
        }
        if is_following && !std::mem::replace(&mut was_following, true) {
            progress.clear();
            call.io.print("The keys are copied and compared. Following their changes until `move --finish`.\n")?;
        }
        progress.show(|| copier.describe());
        if progress.is_hidden() && reported_at.elapsed() >= REPORT_PERIOD {
            call.io.print_error(&copier.describe());
            reported_at = Instant::now();
        }
    }
    Ok(())
}

async fn unfreeze(call: &mut Call, keys: &Keys) -> std::result::Result<(), Exit> {
    let source = call.connect().await?;
    let prefix = key_text(&keys.prefix);
    if source.delete(Freeze::Move.key(&keys.prefix)).await?.deleted == 0 {
        let folder = Freeze::Move.key(b"");
        let others = source.get(&folder[..]).prefix().keys_only().limit(10).await?.kvs;
        let others = Vec::from_iter(others.iter().map(|kv| key_text(&kv.key[folder.len()..])));
        let others = if others.is_empty() { "none".to_owned() } else { others.join(" ") };
        return Err(Exit::error(format!(
            "no move has frozen exactly the prefix {prefix}; frozen prefixes: {others}"
        )));
    }
    call.io.print(format!(
        "{prefix} accepts writes again. They do not reach the destination of a finished move.\n"
    ))
}
