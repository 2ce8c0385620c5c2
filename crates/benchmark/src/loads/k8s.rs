//! `k8s`: the load of a Kubernetes API server.
//!
//! An update is one transaction: it puts the object if it still has the revision that the API server knows, and reads
//! it otherwise. A list reads the objects of one kind (resource type) in pages of 500 at one revision. A watch for each
//! kind receives every change. The requests have the same fields and sizes as those of `apiserver/pkg/storage/etcd3`.
//! Kubernetes events, which are objects too, are simplified: each is a plain put with a lease of its own.
//!
//! The flags `lists` and `leases` are percentages of all operations, and `conflicts` is a percentage of the updates.

use crate::args;
use crate::bench::Bench;
use crate::engine::{Call, FIRST_STREAM_TOKEN, Load, RequestContext, Step, StreamMessage};
use crate::keys::{Rng, prefix_end};
use crate::loads::range::{KVS, MORE};
use crate::recorder::Recorder;
use crate::scan;
use crate::wire::Method;
use anyhow::{Context as _, Result, ensure};
use api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{
    Compare, LeaseGrantRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    WatchCreateRequest, WatchRequest,
};
use bytes::Bytes;
use prost::Message as _;

/// Runs the sub-command.
pub(crate) fn run(mut bench: Bench, flags: &args::K8s) -> Result<()> {
    ensure!(
        flags.lists + flags.leases <= 100.0,
        "the sum of --lists and --leases must not exceed 100 percent"
    );
    let mut load = K8s::new(flags);
    load.creating = true;
    let clients = bench.common.clients.min(usize::try_from(flags.objects)?);
    bench.prepare(&mut load, clients, flags.objects).context("creating the objects")?;
    load.creating = false;
    if !flags.no_watch {
        for kind in 0..flags.kinds {
            let token = FIRST_STREAM_TOKEN + u32::try_from(kind).context("too many kinds")?;
            let conn = usize::try_from(kind)? % bench.pool.len();
            let opened = bench.pool.open(conn, token, Method::Watch, &watch(&prefix(kind)));
            opened.context("opening a watch stream")?;
        }
    }
    let names = ["k8s-update", "k8s-list", "k8s-lease"];
    let mut recorders = names.map(|name| bench.recorder(name));
    let group = bench.group(&mut load, flags.total, flags.rate);
    let run_length = bench.run_length();
    let outcome = bench.run(&mut [group], run_length, &mut recorders)?;
    for (name, recorder) in names.iter().zip(&recorders) {
        // Skip a recorder without operations. Only the errors in its statistics are used, so any duration will do.
        if recorder.count() > 0 || recorder.figures(1.0).errors.values().sum::<u64>() > 0 {
            print!("\n{name}:");
            bench.show(recorder, outcome.seconds)?;
        }
    }
    println!("\nConflicts:\t{}\nWatch events:\t{}", load.conflicts, load.watch_events);
    bench.json.insert("conflicts".into(), load.conflicts.into());
    bench.json.insert("events".into(), load.watch_events.into());
    bench.show_cost(&outcome)?;
    bench.finish()
}

/// The state of the load.
struct K8s {
    flags: args::K8s,
    /// Whether the objects are being created.
    creating: bool,
    rng: Rng,
    value: Bytes,
    /// The last known revision of each object; 0 if it does not exist.
    revisions: Vec<i64>,
    /// Whether an update of each object is in flight.
    busy: Vec<bool>,
    /// The operation in flight, by slot. A slot is a simulated client, which has one operation in flight at a time.
    operations: Vec<Operation>,
    /// The number of Kubernetes events that were put.
    k8s_events: u64,
    /// The number of updates whose comparison failed.
    conflicts: u64,
    /// The number of received watch events.
    watch_events: u64,
}

/// The operation of a slot.
#[derive(Clone, Copy, Debug, Default)]
enum Operation {
    #[default]
    Nothing,
    /// An update of this object.
    Update(usize),
    /// A list of the objects of one kind, with the revision of its first page and the number of objects so far.
    List { kind: u64, revision: i64, found: u64 },
    /// The grant of a lease for a Kubernetes event.
    Grant,
    /// The put of a Kubernetes event with its lease.
    Event,
}

/// The indexes of the recorders.
const UPDATE: usize = 0;
const LIST: usize = 1;
const LEASE: usize = 2;

/// The page size of API servers.
const PAGE: i64 = 500;

/// The time to live of Kubernetes events in seconds. One hour is the default of API servers.
const EVENT_SECONDS: i64 = 3600;

/// The seed for values, operations and objects.
const SEED: u64 = 6;

/// The number of attempts to choose an object without an update in flight. After them, a busy object is updated.
const CHOICE_ATTEMPTS: usize = 16;

impl K8s {
    fn new(flags: &args::K8s) -> Self {
        let mut rng = Rng::new(SEED);
        let value = rng.bytes(flags.val_size);
        let objects = usize::try_from(flags.objects).unwrap_or(usize::MAX);
        Self {
            flags: flags.clone(),
            creating: false,
            rng,
            value,
            revisions: vec![0; objects],
            busy: vec![false; objects],
            operations: Vec::new(),
            k8s_events: 0,
            conflicts: 0,
            watch_events: 0,
        }
    }

    fn key(&self, object: usize) -> Bytes {
        let number = object as u64;
        let name = format!(
            "{}ns-{:02}/object-{number:010}",
            prefix(number % self.flags.kinds),
            number % 50
        );
        name.into()
    }

    fn random_object(&mut self) -> usize {
        let objects = self.revisions.len() as u64;
        let mut object = 0;
        for _ in 0..CHOICE_ATTEMPTS {
            object = usize::try_from(self.rng.below(objects)).unwrap_or_default();
            if !self.busy[object] {
                break;
            }
        }
        object
    }

    fn update(&mut self, slot: usize, object: usize, message: &mut Vec<u8>) -> Call {
        self.busy[object] = true;
        self.operations[slot] = Operation::Update(object);
        let revision = self.revisions[object];
        // An outdated update compares with a revision that is one too low, which forces a conflict.
        let is_outdated = !self.creating && self.rng.fraction() * 100.0 < self.flags.conflicts;
        let key = self.key(object);
        let compare = Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Mod.into(),
            key: key.clone(),
            target_union: Some(TargetUnion::ModRevision(revision - i64::from(is_outdated))),
            ..Compare::default()
        };
        let range = RangeRequest { key: key.clone(), ..RangeRequest::default() };
        let put = PutRequest { key, value: self.value.clone(), ..PutRequest::default() };
        let op = |request| RequestOp { request: Some(request) };
        let txn = TxnRequest {
            compare: vec![compare],
            success: vec![op(Request::RequestPut(put))],
            failure: vec![op(Request::RequestRange(range))],
        };
        txn.encode(message).expect("writing to a vector succeeds");
        Call::new(Method::Txn, UPDATE)
    }

    fn handle_update(&mut self, object: usize, response: &[u8]) -> Step {
        self.busy[object] = false;
        let revision = scan::revision(response);
        if scan::number(response, SUCCEEDED) == 1 {
            self.revisions[object] = revision;
            return Step::Done;
        }
        let op = scan::bytes(response, RESPONSES);
        let kv = op.and_then(|op| scan::bytes(op, OP_RANGE)).and_then(|r| scan::bytes(r, KVS));
        let Some(kv) = kv else { return Step::Failed("an object is missing") };
        self.revisions[object] = scan::number(kv, KV_MOD_REVISION);
        self.conflicts += u64::from(!self.creating);
        Step::Done
    }

    fn list(&self, kind: u64, key: Bytes, revision: i64, message: &mut Vec<u8>) -> Call {
        let range_end = prefix_end(prefix(kind).as_bytes());
        let range =
            RangeRequest { key, range_end, limit: PAGE, revision, ..RangeRequest::default() };
        range.encode(message).expect("writing to a vector succeeds");
        Call::new(Method::Range, LIST)
    }

    fn handle_page(&mut self, slot: usize, response: &[u8], message: &mut Vec<u8>) -> Step {
        let Operation::List { kind, revision, found } = self.operations[slot] else {
            return Step::Failed("the server has sent a page that was not requested");
        };
        let revision = if revision == 0 { scan::revision(response) } else { revision };
        let (mut found, mut last) = (found, None);
        for kv in scan::all_bytes(response, KVS) {
            found += 1;
            // Field 1 of KeyValue is the key.
            last = scan::bytes(kv, 1);
        }
        // The expected number of objects in the list: object `n` has the kind `n % kinds`.
        let objects = (self.flags.objects + self.flags.kinds - 1 - kind) / self.flags.kinds;
        match last {
            Some(last) if scan::number(response, MORE) == 1 => {
                self.operations[slot] = Operation::List { kind, revision, found };
                let key = [last, &[0]].concat().into();
                Step::Continue(self.list(kind, key, revision, message))
            }
            _ if found == objects => Step::Done,
            _ => Step::Failed("a list has too few objects, or objects of an earlier run"),
        }
    }
}

impl Load for K8s {
    fn request(&mut self, context: RequestContext, message: &mut Vec<u8>) -> Call {
        let slot = context.slot;
        if self.operations.len() <= slot {
            self.operations.resize(slot + 1, Operation::Nothing);
        }
        if self.creating {
            let object = usize::try_from(context.number).unwrap_or_default();
            return self.update(slot, object, message);
        }
        let percent = self.rng.fraction() * 100.0;
        if percent < self.flags.lists {
            let kind = self.rng.below(self.flags.kinds);
            self.operations[slot] = Operation::List { kind, revision: 0, found: 0 };
            self.list(kind, prefix(kind).into(), 0, message)
        } else if percent < self.flags.lists + self.flags.leases {
            self.operations[slot] = Operation::Grant;
            let grant = LeaseGrantRequest { ttl: EVENT_SECONDS, id: 0 };
            grant.encode(message).expect("writing to a vector succeeds");
            Call::new(Method::LeaseGrant, LEASE)
        } else {
            let object = self.random_object();
            self.update(slot, object, message)
        }
    }

    fn response(&mut self, slot: usize, response: &[u8], message: &mut Vec<u8>) -> Step {
        match self.operations[slot] {
            Operation::Update(object) => self.handle_update(object, response),
            Operation::List { .. } => self.handle_page(slot, response, message),
            Operation::Grant => {
                self.operations[slot] = Operation::Event;
                self.k8s_events += 1;
                let key = format!("/registry/events/event-{:010}", self.k8s_events).into();
                let lease = scan::number(response, GRANTED_ID);
                let put =
                    PutRequest { key, value: self.value.clone(), lease, ..Default::default() };
                put.encode(message).expect("writing to a vector succeeds");
                Step::Continue(Call::new(Method::Put, LEASE))
            }
            Operation::Event | Operation::Nothing => Step::Done,
        }
    }

    fn failed(&mut self, slot: usize) {
        if let Operation::Update(object) = self.operations[slot] {
            self.busy[object] = false;
        }
    }

    fn stream_message(&mut self, received: StreamMessage<'_>, _: &mut [Recorder]) {
        self.watch_events += scan::all_bytes(received.message, WATCH_EVENTS).count() as u64;
    }
}

// Protobuf field numbers.
/// `TxnResponse::succeeded`.
const SUCCEEDED: u64 = 2;
/// `TxnResponse::responses`.
const RESPONSES: u64 = 3;
/// The range response in a `ResponseOp`.
const OP_RANGE: u64 = 1;
/// `LeaseGrantResponse::id`.
const GRANTED_ID: u64 = 2;
/// `KeyValue::mod_revision`.
const KV_MOD_REVISION: u64 = 3;
/// `WatchResponse::events`.
const WATCH_EVENTS: u64 = 11;

fn prefix(kind: u64) -> String {
    format!("/registry/kind-{kind:02}/")
}

fn watch(prefix: &str) -> Vec<u8> {
    let create = WatchCreateRequest {
        key: prefix.to_owned().into(),
        range_end: prefix_end(prefix.as_bytes()),
        prev_kv: true,
        progress_notify: true,
        ..WatchCreateRequest::default()
    };
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }.encode_to_vec()
}
