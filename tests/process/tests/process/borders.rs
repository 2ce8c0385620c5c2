//! A tenant, a frozen one and a removed one send random calls of every method to three members. None of them may
//! change their neighbour's keys, leases or watches, or receive its data.

#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

mod methods;
mod requests;
mod tenants;

use api::etcdserverpb::{LeaseGrantResponse, LeaseRevokeRequest, WatchResponse};
use api::mvccpb::KeyValue;
use api::v3electionpb::CampaignResponse;
use bytes::Bytes;
use client::{Client, Watcher};
use futures_util::future::join_all;
use methods::{Class, Method};
use parking_lot::Mutex;
use prost::Message as _;
use requests::{Generator, Request};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tenants::{LEASE_SECONDS, Site, Tenant};
use testkit::{Rng, TIMEOUT};
use tokio::time::timeout;

/// The text in all values of the neighbour, and in those of its keys that no caller knows.
const MARK: &str = "confidential";

/// The calls of each method for keys and leases in a round. The other methods have one.
const DATA_CALLS: usize = 4;

/// The successful calls of each method that a tenant may use.
const SUCCESSES_MIN: usize = 3;

/// The rounds that may be added to get these successes.
const EXTRA_ROUNDS_MAX: usize = 100;

/// The times for which a caller waits for the first message of an endless stream, and for each further one.
const FIRST_MESSAGE_WAIT: Duration = Duration::from_millis(250);
const NEXT_MESSAGE_WAIT: Duration = Duration::from_millis(20);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_call_of_a_tenant_reaches_its_neighbour() {
    let methods = Method::all();
    for seed in testkit::seeds_up_to(1, 20) {
        println!("repeat with: QUORATE_SEED={seed} ./test -p quorate-process borders::");
        run(&methods, seed).await;
    }
}

async fn run(methods: &[Method], seed: u64) {
    // The prefix `/shop` includes the neighbour.
    let site = Site::start().await;
    let neighbour = site.add_tenant("shop-eu", MARK).await;
    let mut rng = Rng::new(seed);
    let mut callers = Vec::new();
    for (name, state) in
        [("shop", State::Active), ("cold", State::Frozen), ("gone", State::Removed)]
    {
        let tenant = site.add_tenant(name, "plain").await;
        let rng = Rng::new(rng.next_u64());
        callers.push(Caller { tenant, state, rng, successes: BTreeMap::new() });
    }
    site.run("tenant remove gone --yes", "Removed").await;
    site.run("tenant freeze cold", "frozen").await;

    let mut observer = Observer::start(&site.root[0], &neighbour).await;
    let rounds: usize = testkit::scale::size(5, 12, 60);
    for number in 1.. {
        let fresh_leases = Mutex::default();
        let round =
            Round { methods, neighbour: &neighbour, revision: observer.revision, fresh_leases };
        join_all(callers.iter_mut().map(|caller| caller.play(&round))).await;
        observer.check(&round.fresh_leases.into_inner()).await;

        let rare = Vec::from_iter(callers.iter().flat_map(|caller| caller.rare_successes(methods)));
        if number >= rounds && rare.is_empty() {
            return;
        }
        assert!(number < rounds + EXTRA_ROUNDS_MAX, "these calls hardly ever succeed: {rare:?}");
    }
}

/// The part of a test between two checks of the neighbour.
struct Round<'a> {
    methods: &'a [Method],
    neighbour: &'a Tenant,
    /// A revision that the cluster has reached.
    revision: i64,
    /// The leases that the neighbour has got in this round.
    fresh_leases: Mutex<Vec<i64>>,
}

impl Round<'_> {
    /// Fails if the output of a call has data of the neighbour that is not in the request.
    fn check_output(&self, output: &[u8], request: &[u8], call: &str) {
        let has = |data: &[u8], part: &[u8]| data.windows(part.len()).any(|window| window == part);
        let text = String::from_utf8_lossy(output);
        for secret in [MARK.as_bytes(), self.neighbour.prefix.as_bytes()] {
            assert!(!has(output, secret) || has(request, secret), "{call} returns {text:?}");
        }

        let fresh_leases = self.fresh_leases.lock();
        for id in self.neighbour.leases.iter().chain(fresh_leases.iter()) {
            let mut varint: Vec<u8> = Vec::new();
            prost::encoding::encode_varint(id.cast_unsigned(), &mut varint);
            let forms = [varint, format!("{id:x}").into_bytes(), id.to_string().into_bytes()];
            let is_in = |data: &[u8]| forms.iter().any(|form| has(data, form));
            assert!(!is_in(output) || is_in(request), "{call} returns the lease {id}");
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Active,
    Frozen,
    Removed,
}

/// A tenant that sends random calls.
struct Caller {
    tenant: Tenant,
    state: State,
    rng: Rng,
    successes: BTreeMap<&'static str, usize>,
}

impl Caller {
    /// Calls all methods in a random order.
    async fn play(&mut self, round: &Round<'_>) {
        let mut remaining: Vec<&Method> = Vec::new();
        for method in round.methods {
            let count = if method.class == Class::Data { DATA_CALLS } else { 1 };
            remaining.extend(std::iter::repeat_n(method, count));
        }

        while !remaining.is_empty() {
            let index = self.rng.below(remaining.len());
            self.call(remaining.swap_remove(index), round).await;
        }
    }

    async fn call(&mut self, method: &Method, round: &Round<'_>) {
        let member = self.rng.below(3_usize);
        let mut fresh_lease = None;
        if method.class == Class::Data && self.rng.one_in(8) {
            let elsewhere = &round.neighbour.clients[(member + 1) % 3];
            fresh_lease = Some(elsewhere.grant(LEASE_SECONDS).await.unwrap().id);
            round.fresh_leases.lock().extend(fresh_lease);
        }

        let generator = Generator::new(
            &mut self.rng,
            &self.tenant,
            round.neighbour,
            round.revision,
            fresh_lease,
        );
        let Request { bytes, is_foreign } = generator.request(method.request);
        let text = transcode::to_text(method.request, &bytes).expect("the request is valid");
        let call = format!("{} {{{text}}} of the {:?} tenant", method.name, self.state);

        let mut responses = Vec::new();
        let result = send(&self.tenant.clients[member], method, &bytes, &mut responses).await;
        if let Err(error) = result {
            round.check_output(error.to_string().as_bytes(), &bytes, &call);
        }
        for response in &responses {
            round.check_output(response, &bytes, &call);
        }

        let Some(response) = responses.first().filter(|first| is_success(method, first)) else {
            return;
        };
        let is_forbidden = method.class == Class::Refused
            || (method.class == Class::Data && self.state == State::Removed)
            || (is_foreign && method.rejects_foreign_arguments());
        assert!(!is_forbidden, "{call} succeeds");
        self.record_success(method, &bytes, response);
    }

    /// Counts a call, and keeps the arguments of later calls valid.
    fn record_success(&mut self, method: &Method, request: &[u8], response: &[u8]) {
        *self.successes.entry(method.name).or_default() += 1;

        let Tenant { leases, leader, .. } = &mut self.tenant;
        match method.name {
            "Lease/LeaseGrant" => {
                // The first lease stays, because it has the keys of the frozen tenant.
                leases.truncate(2);
                leases.push(LeaseGrantResponse::decode(response).unwrap().id);
            }
            "Lease/LeaseRevoke" => {
                let revoked = LeaseRevokeRequest::decode(request).unwrap().id;
                leases.retain(|id| *id != revoked);
            }
            "Election/Campaign" => {
                *leader = CampaignResponse::decode(response).unwrap().leader.unwrap();
            }
            _ => {}
        }
    }

    /// Returns the methods that should have succeeded more often.
    fn rare_successes(&self, methods: &[Method]) -> Vec<(State, &'static str)> {
        let is_expected = |method: &Method| match self.state {
            State::Active => method.class != Class::Refused,
            State::Frozen => {
                ["KV/Range", "Watch/Watch", "Lease/LeaseKeepAlive"].contains(&method.name)
            }
            // This shows that the members still accept its certificate.
            State::Removed => method.name == "Health/Check",
        };

        let mut rare = Vec::new();
        for method in methods {
            let count = self.successes.get(method.name).copied().unwrap_or(0);
            if is_expected(method) && count < SUCCESSES_MIN {
                rare.push((self.state, method.name));
            }
        }
        rare
    }
}

/// Sends a request, and adds the messages of its response to `responses`.
async fn send(
    client: &Client,
    method: &Method,
    request: &[u8],
    responses: &mut Vec<Bytes>,
) -> client::Result<()> {
    if !method.is_stream() {
        responses.push(client.call_encoded(method.path, request).await?);
        return Ok(());
    }

    let mut stream = client.download_encoded(method.path, request).await?;
    loop {
        let wait = match (method.is_endless(), responses.is_empty()) {
            (false, _) => TIMEOUT,
            (true, true) => FIRST_MESSAGE_WAIT,
            (true, false) => NEXT_MESSAGE_WAIT,
        };
        let Ok(next) = timeout(wait, stream.next()).await else { return Ok(()) };
        let Some(response) = next? else { return Ok(()) };
        responses.push(response);
    }
}

/// A rejected watcher gets a response instead of an error.
fn is_success(method: &Method, first_response: &[u8]) -> bool {
    method.name != "Watch/Watch"
        || WatchResponse::decode(first_response).is_ok_and(|first| first.created && !first.canceled)
}

/// Checks that the neighbour, the frozen keys and the cluster's own records do not change.
struct Observer<'a> {
    root: &'a Client,
    neighbour: &'a Tenant,
    /// The revision of the last check.
    revision: i64,
    keys: Vec<KeyValue>,
    /// The first reading of each lease in `neighbour.leases`.
    leases: Vec<LeaseReading>,
    /// A watcher of the neighbour at each member.
    watchers: Vec<Watcher>,
}

struct LeaseReading {
    keys: Vec<Bytes>,
    ttl: i64,
    term: u64,
    received_at: Instant,
}

impl<'a> Observer<'a> {
    async fn start(root: &'a Client, neighbour: &'a Tenant) -> Self {
        let mut watchers = Vec::new();
        for client in &neighbour.clients {
            watchers.push(client.watch(neighbour.prefix.as_str()).prefix().await.unwrap());
        }

        let mut observer = Observer {
            root,
            neighbour,
            revision: 0,
            keys: Vec::new(),
            leases: Vec::new(),
            watchers,
        };
        for id in &neighbour.leases {
            let reading = observer.read_lease(*id).await;
            observer.leases.push(reading);
        }
        observer.write_and_watch().await;
        observer
    }

    async fn check(&mut self, fresh_leases: &[i64]) {
        assert_eq!(self.read_keys().await, self.keys);

        for (id, first) in self.neighbour.leases.iter().zip(&self.leases) {
            let elapsed = first.received_at.elapsed().as_secs().cast_signed();
            let present = self.read_lease(*id).await;
            assert_eq!(present.keys, first.keys, "the keys of the lease {id}");
            // A new leader can extend all leases.
            let is_renewed = present.ttl > first.ttl - elapsed + 1 && present.term == first.term;
            assert!(!is_renewed, "the lease {id} was renewed");
        }
        for id in fresh_leases {
            assert!(self.read_lease(*id).await.keys.is_empty(), "the lease {id} has got a key");
        }

        self.write_and_watch().await;
    }

    /// Changes a key as the neighbour. That must be the next event of all its watchers.
    async fn write_and_watch(&mut self) {
        let key = format!("{}{MARK}-key", self.neighbour.prefix);
        let put = self.neighbour.clients[0].put(key, MARK).await.unwrap();
        self.revision = put.header.unwrap_or_default().revision;

        for watcher in &mut self.watchers {
            let response = timeout(TIMEOUT, watcher.next()).await.expect("the event arrives");
            let events = response.expect("the watch continues").events;
            let revisions = events.iter().filter_map(|event| Some(event.kv.as_ref()?.mod_revision));
            assert_eq!(Vec::from_iter(revisions), [self.revision], "{events:?}");
        }
        self.keys = self.read_keys().await;
    }

    async fn read_keys(&self) -> Vec<KeyValue> {
        let mut keys = Vec::new();
        for prefix in [self.neighbour.prefix.as_str(), "/cold/", "__quorate/"] {
            keys.extend(self.root.get(prefix).prefix().await.unwrap().kvs);
        }
        keys
    }

    async fn read_lease(&self, id: i64) -> LeaseReading {
        let mut lease = self.root.time_to_live(id, true).await.unwrap();
        assert!(lease.ttl > 0, "the lease {id} has ended");
        lease.keys.sort();

        let term = lease.header.unwrap_or_default().raft_term;
        LeaseReading { keys: lease.keys, ttl: lease.ttl, term, received_at: Instant::now() }
    }
}
