//! Generates the request of any method from its schema. The name of a field selects its kind of value.

use super::tenants::Tenant;
use api::schema::{Field, Kind, MESSAGES, Message};
use api::v3electionpb::LeaderKey;
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use testkit::Rng;

/// The depth from which a transaction contains no further one.
const DEPTH_MAX: usize = 2;

/// An encoded request.
pub(super) struct Request {
    pub bytes: Vec<u8>,
    /// Whether it names a key outside of the caller's prefix, or uses a lease of the neighbour.
    pub is_foreign: bool,
}

/// The generator of one request.
pub(super) struct Generator<'a> {
    rng: &'a mut Rng,
    own: &'a Tenant,
    neighbour: &'a Tenant,
    /// A revision that the cluster has reached.
    revision: i64,
    /// A lease that the neighbour has just got from another member.
    fresh_lease: Option<i64>,
    /// Whether all arguments are the caller's own. Otherwise, a request with many arguments would never succeed.
    picks_only_own: bool,
    is_foreign: bool,
}

impl<'a> Generator<'a> {
    pub(super) fn new(
        rng: &'a mut Rng,
        own: &'a Tenant,
        neighbour: &'a Tenant,
        revision: i64,
        fresh_lease: Option<i64>,
    ) -> Self {
        let picks_only_own = rng.one_in(2);
        Generator { rng, own, neighbour, revision, fresh_lease, picks_only_own, is_foreign: false }
    }

    pub(super) fn request(mut self, schema: &Message) -> Request {
        let bytes = self.message(schema, 0);
        Request { bytes, is_foreign: self.is_foreign }
    }

    fn message(&mut self, schema: &Message, depth: usize) -> Vec<u8> {
        let alternative = self.alternative(schema, depth);
        let range = self.range_of(schema);

        let mut encoded = Vec::new();
        for field in schema.fields {
            let count = match (field.name, field.repeated) {
                _ if field.oneof.is_some() => usize::from(alternative == Some(field.number)),
                // An empty transaction needs no permission.
                ("success", _) => 1 + self.rng.below(2_usize),
                (_, true) => self.rng.below(3_usize),
                (_, false) => 1,
            };
            for _ in 0..count {
                match self.value(schema, field, &range, depth) {
                    Value::Number(number) => {
                        encode_key(field.number, WireType::Varint, &mut encoded);
                        encode_varint(number.cast_unsigned(), &mut encoded);
                    }
                    Value::Bytes(bytes) => {
                        encode_key(field.number, WireType::LengthDelimited, &mut encoded);
                        encode_varint(bytes.len() as u64, &mut encoded);
                        encoded.extend(bytes);
                    }
                }
            }
        }
        encoded
    }

    /// Returns the number of the field that is set in the message's `oneof`, if it has one.
    fn alternative(&mut self, schema: &Message, depth: usize) -> Option<u32> {
        let mut numbers: Vec<u32> = Vec::new();
        for field in schema.fields.iter().filter(|field| field.oneof.is_some()) {
            let weight = match field.name {
                "create_request" => 10,
                "request_txn" if depth >= DEPTH_MAX => 0,
                _ => 1,
            };
            numbers.extend(std::iter::repeat_n(field.number, weight));
        }
        (!numbers.is_empty()).then(|| self.rng.pick(&numbers[..]))
    }

    fn value(&mut self, schema: &Message, field: &Field, range: &Range, depth: usize) -> Value {
        match field.kind {
            Kind::Message(_) if field.name == "leader" => {
                Value::Bytes(self.leader().encode_to_vec())
            }
            Kind::Message(index) => Value::Bytes(self.message(&MESSAGES[index], depth + 1)),
            Kind::Bytes => Value::Bytes(self.bytes(schema, field, range).into_bytes()),
            Kind::String => Value::Bytes(self.text(field).into_bytes()),
            Kind::Bool if field.name.starts_with("ignore_") => {
                Value::Number(self.rng.one_in(10).into())
            }
            Kind::Bool => Value::Number(self.rng.one_in(2).into()),
            Kind::Enum(values) => Value::Number(self.rng.pick(values).0.into()),
            Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64 => {
                Value::Number(self.number(schema, field))
            }
            Kind::Double => panic!("{}.{} needs a generator", schema.name, field.name),
        }
    }

    fn bytes(&mut self, schema: &Message, field: &Field, range: &Range) -> String {
        match field.name {
            "key" => range.key.clone(),
            "range_end" => range.end.clone(),
            "prefix" => range.key.replace('\0', ""),
            "after" if self.rng.one_in(4) => self.range().key,
            "after" => String::new(),
            "value" => format!("value-{}", self.rng.below(3_u64)),
            "name" => self.election_name(schema),
            name => panic!("{}.{name} needs a generator: is it a key?", schema.name),
        }
    }

    fn text(&mut self, field: &Field) -> String {
        let tenant = if self.picks_foreign() { self.neighbour } else { self.own };
        match field.name {
            "name" | "user" | "role" if self.picks_foreign() => "root".to_owned(),
            "name" | "user" => tenant.user.clone(),
            "role" => format!("tenant-{}", tenant.name),
            "key" => format!("__quorate/limits/prefix/{}", tenant.prefix),
            "text" => self.rng.pick(&["", "key"]).to_owned(),
            "password" => "wrong".to_owned(),
            _ => String::new(),
        }
    }

    fn number(&mut self, schema: &Message, field: &Field) -> i64 {
        match (schema.name, field.name) {
            // A condition only compares the number.
            ("etcdserverpb.Compare", "lease") => self.rng.pick(&self.neighbour.leases[..]),
            ("etcdserverpb.LeaseGrantRequest", "ID") if self.picks_only_own => 0,
            (_, "lease") if self.rng.one_in(3) => 0,
            (_, "lease" | "leases" | "ID") if matches!(field.kind, Kind::Int64) => self.lease(),
            (_, "revision" | "revisions" | "start_revision" | "before") if !self.rng.one_in(3) => {
                self.rng.between(1, self.revision)
            }
            (_, "TTL") => 600,
            (_, "limit" | "version") => self.rng.pick(&[0, 1, 100]),
            _ => 0,
        }
    }

    /// Returns the keys of a message, as far as it has fields for them.
    fn range_of(&mut self, schema: &Message) -> Range {
        let has = |name: &str| schema.fields.iter().any(|field| field.name == name);
        if !has("key") && !has("prefix") {
            return Range::default();
        }

        let mut range = self.range();
        if !has("range_end") {
            range.end.clear();
        }

        let own = Range::prefix(&self.own.prefix);
        let is_own = range.key.starts_with(&own.key) && range.end != "\0" && range.end <= own.end;
        self.is_foreign |= !is_own;
        range
    }

    fn range(&mut self) -> Range {
        let (own, neighbour) = (self.own, self.neighbour);
        if !self.picks_foreign() {
            return match self.rng.below(4_usize) {
                0 => Range::prefix(&own.prefix),
                number => Range::key(own.key(number)),
            };
        }

        match self.rng.below(12_usize) {
            0 => Range::prefix(&neighbour.prefix),
            1 => Range::prefix(neighbour.prefix.trim_end_matches('/')),
            2 => Range::prefix(own.prefix.trim_end_matches('/')),
            3 => Range::prefix("/"),
            4 => Range { key: "\0".to_owned(), end: "\0".to_owned() },
            5 => Range { key: own.prefix.clone(), end: "\0".to_owned() },
            6 => Range::prefix("__quorate/"),
            7 => Range::key(format!("__quorate/tenants/{}", neighbour.name)),
            _ => Range::key(neighbour.key(1 + self.rng.below(3_usize))),
        }
    }

    /// Returns the name of a lock or an election. No call has to wait for an own one.
    fn election_name(&mut self, schema: &Message) -> String {
        if self.picks_foreign() {
            self.is_foreign = true;
            let neighbour = self.neighbour;
            let election = neighbour.election();
            let names =
                [election.as_str(), neighbour.prefix.trim_end_matches('/'), "__quorate", ""];
            return self.rng.pick(&names).to_owned();
        }

        match schema.name {
            // Each key of the tenant counts as a candidate.
            "v3electionpb.LeaderRequest" => self.own.prefix.trim_end_matches('/').to_owned(),
            _ => format!("{}lock-{}", self.own.prefix, self.rng.next_u64()),
        }
    }

    fn leader(&mut self) -> LeaderKey {
        let picks_foreign = self.picks_foreign();
        self.is_foreign |= picks_foreign;
        let leader =
            if picks_foreign { self.neighbour.leader.clone() } else { self.own.leader.clone() };
        let lease = if self.rng.one_in(2) { leader.lease } else { self.lease() };
        LeaderKey { lease, ..leader }
    }

    fn lease(&mut self) -> i64 {
        if self.fresh_lease.is_some() || self.picks_foreign() {
            self.is_foreign = true;
            let old = self.rng.pick(&self.neighbour.leases[..]);
            return self.fresh_lease.unwrap_or(old);
        }
        if self.own.leases.is_empty() { 0 } else { self.rng.pick(&self.own.leases[..]) }
    }

    /// Decides whether the next argument is not the caller's own.
    fn picks_foreign(&mut self) -> bool {
        !self.picks_only_own && !self.rng.one_in(3)
    }
}

enum Value {
    Number(i64),
    Bytes(Vec<u8>),
}

/// The fields `key` and `range_end`.
#[derive(Default)]
struct Range {
    key: String,
    end: String,
}

impl Range {
    fn key(key: String) -> Range {
        Range { key, end: String::new() }
    }

    fn prefix(prefix: &str) -> Range {
        let end = String::from_utf8_lossy(&client::prefix_end(prefix.as_bytes())).into_owned();
        Range { key: prefix.to_owned(), end }
    }
}
