//! The leases of a move. Each lease of the source has a *copy* at the destination, which a task renews for as long as the
//! original may live.

use super::{Failure, Keys, Result};
use api::etcdserverpb::{LeaseGrantRequest, LeaseTimeToLiveResponse};
use bytes::Bytes;
use client::{Client, Error, EtcdError};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use usage::reserved;

/// The time between two rounds of the task, and the longest time between two looks at a lease.
pub(super) const ROUND: Duration = Duration::from_millis(250);
const LOOK_PERIOD_MAX: Duration = Duration::from_secs(30);

const CONCURRENT_CALLS: usize = 32;

/// The time to live of the copy of a lease that has already ended. The deletions of its keys follow.
const ENDED_TTL: i64 = 60;

/// Keys from kine with the same time to live share a lease that is at most this old, and longer by that time.
const KINE_SHARING_SECONDS: u8 = 10;

/// The number of renewed leases that a marker names.
const RENEWED_MAX: usize = 64;

/// The leases of the keys. Dropping this ends the renewals.
pub(super) struct Leases {
    shared: Arc<Shared>,
    _renewals: JoinSet<()>,
}

struct Shared {
    source: Client,
    destination: Client,
    keys: Keys,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// By the id at the source.
    copies: HashMap<i64, Copy>,
    /// Whether the source is kine, whose field `lease` is a time to live.
    is_kine: bool,
    /// The leases that a client of the source has renewed.
    renewed: BTreeSet<i64>,
    /// Whether a copy has expired before its original, so that keys can be missing.
    has_lost_lease: bool,
}

#[derive(Clone, Copy)]
struct Copy {
    id: i64,
    /// The time for the next renewal. With kine, the time from which new keys need another lease.
    due: Instant,
    /// The latest look at the original.
    original: Option<Look>,
}

/// The state of a lease at the source, in one moment.
#[derive(Clone, Copy)]
pub(super) struct Look {
    pub granted_ttl: i64,
    /// The seconds since its grant or its last renewal.
    pub idle_seconds: i64,
    term: u64,
    /// The times before the request and after the response.
    started: Instant,
    ended: Instant,
}

impl Look {
    /// Returns true if a client has renewed the lease since an earlier look. A new leader renews all leases too.
    pub(super) fn is_renewed_since(&self, earlier: &Self) -> bool {
        let passed = self.started.saturating_duration_since(earlier.ended).as_secs().cast_signed();
        // The source rounds its times to seconds.
        self.has_term_of(earlier) && self.idle_seconds < earlier.idle_seconds + passed - 1
    }

    pub(super) fn has_term_of(&self, other: &Self) -> bool {
        self.term == other.term
    }
}

/// A lease with keys of the move.
pub(super) struct Found {
    /// The id at the source.
    pub id: i64,
    pub keys: Vec<Bytes>,
    pub look: Look,
}

impl Leases {
    pub(super) fn start(source: &Client, destination: &Client, keys: Keys) -> Self {
        let (source, destination) = (source.clone(), destination.clone());
        let shared = Arc::new(Shared { source, destination, keys, state: Mutex::default() });
        let mut renewals = JoinSet::new();
        renewals.spawn(Arc::clone(&shared).renew());
        Self { shared, _renewals: renewals }
    }

    /// Returns the lease for a key that has the lease `id` at the source, and grants it if necessary.
    pub(super) async fn copy_of(&self, id: i64) -> Result<i64> {
        if id == 0 {
            return Ok(0);
        }
        let shared = &self.shared;
        let (known, was_kine) = {
            let state = shared.state.lock();
            (state.copies.get(&id).copied(), state.is_kine)
        };
        if let Some(copy) = known.filter(|copy| !was_kine || Instant::now() < copy.due) {
            return Ok(copy.id);
        }
        let (original, mut due) = (shared.look(id).await?, Instant::now());
        let copy = if shared.state.lock().is_kine {
            due += Duration::from_secs(KINE_SHARING_SECONDS.into());
            let granted = shared.destination.grant(id.saturating_add(KINE_SHARING_SECONDS.into()));
            granted.await.map_err(Failure::at_destination)?.id
        } else {
            shared.grant(id, original.map_or(ENDED_TTL, |look| look.granted_ttl)).await?
        };
        shared.state.lock().copies.insert(id, Copy { id: copy, due, original });
        Ok(copy)
    }

    /// Returns true if a key with the lease `copy` can be the copy of one with the lease `original`.
    pub(super) fn is_copy(&self, copy: i64, original: i64) -> bool {
        if copy == 0 || original == 0 {
            return copy == original;
        }
        self.shared.state.lock().is_kine || self.shared.ids_for(original).contains(&copy)
    }

    /// Makes the next use of a lease look for its copy again.
    pub(super) fn forget(&self, id: i64) {
        let mut state = self.shared.state.lock();
        state.has_lost_lease |= state.copies.remove(&id).is_some();
    }

    /// Returns true once, after a copy has expired too early.
    pub(super) fn has_lost_lease(&self) -> bool {
        std::mem::take(&mut self.shared.state.lock().has_lost_lease)
    }

    /// Adds the leases that were seen renewed to a list, and drops the oldest ones from a full list.
    pub(super) fn merge_renewed(&self, list: &mut Vec<i64>) {
        let mut renewed = std::mem::take(&mut self.shared.state.lock().renewed);
        renewed.retain(|id| !list.contains(id));
        list.extend(renewed);
        list.drain(..list.len().saturating_sub(RENEWED_MAX));
    }

    pub(super) async fn look(&self, id: i64) -> Result<Option<Look>> {
        self.shared.look(id).await
    }

    /// Returns the living leases of the source whose copies have keys, and renews these copies from now on.
    pub(super) async fn survey(&self) -> Result<Vec<Found>> {
        let all = self.shared.destination.leases().await.map_err(Failure::at_destination)?.leases;
        let found = stream::iter(all).map(|lease| self.shared.adopt(lease.id));
        let found: Vec<Option<Found>> = found.buffered(CONCURRENT_CALLS).try_collect().await?;
        Ok(found.into_iter().flatten().collect())
    }
}

impl Shared {
    /// Returns the ids that the copy of a lease can have. Each id is also among those of the other, so a later command
    /// can find the original.
    fn ids_for(&self, id: i64) -> [i64; 2] {
        let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &self.keys.prefix);
        let mask =
            digest.as_ref().iter().take(7).fold(1, |mask, byte| mask << 8 | i64::from(*byte));
        [id, id ^ mask]
    }

    /// Returns `None` if the lease has ended, or the source is kine.
    async fn look(&self, id: i64) -> Result<Option<Look>> {
        let started = Instant::now();
        match self.source.time_to_live(id, false).await {
            Ok(LeaseTimeToLiveResponse { header, ttl, granted_ttl, .. }) => {
                let (term, ended) = (header.unwrap_or_default().raft_term, Instant::now());
                let idle_seconds = granted_ttl - ttl;
                Ok((granted_ttl > 0).then_some(Look {
                    granted_ttl,
                    idle_seconds,
                    term,
                    started,
                    ended,
                }))
            }
            Err(Error::Other { message, .. }) if message.ends_with("is not supported") => {
                self.state.lock().is_kine = true;
                Ok(None)
            }
            Err(error) => Err(Failure::at_source(error)),
        }
    }

    /// Returns the keys of a lease at the destination, if all of them are keys of the move.
    async fn own_keys(&self, id: i64) -> Result<Option<Vec<Bytes>>> {
        let keys =
            self.destination.time_to_live(id, true).await.map_err(Failure::at_destination)?.keys;
        let is_own = |key: &Bytes| key.starts_with(&self.keys.prefix) && !reserved::is_key(key);
        Ok((!keys.is_empty() && keys.iter().all(is_own)).then_some(keys))
    }

    async fn grant(&self, original: i64, ttl: i64) -> Result<i64> {
        let ids = self.ids_for(original);
        for id in ids {
            match self.destination.grant_request(LeaseGrantRequest { id, ttl }).await {
                Ok(_) => return Ok(id),
                // Only a move uses the second id.
                Err(Error::Refused(EtcdError::LeaseExist)) if id == ids[1] => {}
                Err(Error::Refused(EtcdError::LeaseExist))
                    if self.own_keys(id).await?.is_some() =>
                {
                    return Ok(id);
                }
                Err(Error::Refused(EtcdError::LeaseExist)) => {}
                Err(error) => return Err(Failure::at_destination(error)),
            }
        }
        Ok(ids[1])
    }

    async fn adopt(&self, copy: i64) -> Result<Option<Found>> {
        let Some(keys) = self.own_keys(copy).await? else { return Ok(None) };
        for id in self.ids_for(copy) {
            if let Some(look) = self.look(id).await? {
                let adopted = Copy { id: copy, due: Instant::now(), original: Some(look) };
                self.state.lock().copies.entry(id).or_insert(adopted);
                return Ok(Some(Found { id, keys, look }));
            }
        }
        Ok(None)
    }

    async fn renew(self: Arc<Self>) {
        loop {
            let due = {
                let (state, now) = (self.state.lock(), Instant::now());
                let due = state.copies.iter().filter(|(_, copy)| copy.due <= now && !state.is_kine);
                Vec::from_iter(due.map(|(id, copy)| (*id, *copy)))
            };
            stream::iter(due)
                .for_each_concurrent(CONCURRENT_CALLS, |(id, copy)| self.renew_copy(id, copy))
                .await;
            sleep(ROUND).await;
        }
    }

    async fn renew_copy(&self, id: i64, mut copy: Copy) {
        // The renewal does not wait for a silent source, whose lease may still live.
        let renewal = self.destination.keep_alive_once(copy.id);
        let (look, renewal) = tokio::join!(tokio::time::timeout(ROUND * 2, self.look(id)), renewal);
        let mut state = self.state.lock();
        match (look, renewal) {
            (Ok(Ok(None)), _) => _ = state.copies.remove(&id),
            (_, Err(Error::Refused(EtcdError::LeaseNotFound) | Error::LeaseLost(_))) => {
                state.copies.remove(&id);
                state.has_lost_lease = true;
            }
            (look, Ok(renewed)) => {
                if let Ok(Ok(Some(look))) = look
                    && copy
                        .original
                        .replace(look)
                        .is_some_and(|earlier| look.is_renewed_since(&earlier))
                {
                    state.renewed.insert(id);
                }
                let period = Duration::from_secs(renewed.ttl.unsigned_abs()) / 4;
                copy.due = Instant::now() + period.min(LOOK_PERIOD_MAX);
                state.copies.insert(id, copy);
            }
            // The next round tries again.
            (_, Err(_)) => {}
        }
    }
}
