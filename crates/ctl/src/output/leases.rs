//! Formats responses about leases. etcd's Go client has its own types for these responses, so their JSON differs from
//! that of the protocol's messages.
//!
//! Compat: in the format `protobuf`, these responses consist of their header only.
//!
//! All of these responses support the format `fields`, so each method `fields` returns true.

use super::{Json, Printable, TextOutput};
use api::etcdserverpb as pb;
use go::quote;
use prost::Message as _;

/// Returns the output for the format `protobuf`, which is the encoded header.
fn encoded_header(header: Option<pb::ResponseHeader>) -> Option<Vec<u8>> {
    Some(header.unwrap_or_default().encode_to_vec())
}

/// A granted lease.
pub(crate) struct GrantedLease(pub(crate) pb::LeaseGrantResponse);

impl Printable for GrantedLease {
    fn simple(&self, out: &mut TextOutput) {
        out.line(format_args!("lease {:016x} granted with TTL({}s)", self.0.id, self.0.ttl));
    }

    fn fields(&self, out: &mut TextOutput) -> bool {
        out.header(self.0.header.as_ref());
        out.lease("ID", self.0.id);
        out.line(format_args!("\"TTL\" : {}", self.0.ttl));
        true
    }

    fn json(&self, json: &mut Json) {
        json.object(|object| {
            object.header(self.0.header.as_ref());
            object.field("ID", &self.0.id);
            object.field("TTL", &self.0.ttl);
            object.field("Error", &self.0.error);
        });
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        encoded_header(self.0.header)
    }
}

/// A renewed lease.
pub(crate) struct RenewedLease(pub(crate) pb::LeaseKeepAliveResponse);

impl Printable for RenewedLease {
    fn simple(&self, out: &mut TextOutput) {
        out.line(format_args!("lease {:016x} keepalived with TTL({})", self.0.id, self.0.ttl));
    }

    fn fields(&self, out: &mut TextOutput) -> bool {
        out.header(self.0.header.as_ref());
        out.lease("ID", self.0.id);
        out.line(format_args!("\"TTL\" : {}", self.0.ttl));
        true
    }

    fn json(&self, json: &mut Json) {
        json.object(|object| {
            object.header(self.0.header.as_ref());
            object.field("ID", &self.0.id);
            object.field("TTL", &self.0.ttl);
        });
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        encoded_header(self.0.header)
    }
}

/// The remaining time of a lease.
pub(crate) struct TimeToLive {
    pub(crate) response: pb::LeaseTimeToLiveResponse,
    /// Whether the user has requested the keys that are attached to the lease.
    pub(crate) keys: bool,
}

impl Printable for TimeToLive {
    fn simple(&self, out: &mut TextOutput) {
        let pb::LeaseTimeToLiveResponse { id, ttl, granted_ttl, keys, .. } = &self.response;
        // The server returns these values for a lease that does not exist.
        if (*granted_ttl, *ttl) == (0, -1) {
            return out.line(format_args!("lease {id:016x} already expired"));
        }
        out.part(format_args!(
            "lease {id:016x} granted with TTL({granted_ttl}s), remaining({ttl}s)"
        ));
        if self.keys {
            out.part(format_args!(", attached keys(["));
            out.raw(&keys.join(&b' '));
            out.part(format_args!("])"));
        }
        out.line(format_args!(""));
    }

    fn fields(&self, out: &mut TextOutput) -> bool {
        let pb::LeaseTimeToLiveResponse { header, id, ttl, granted_ttl, keys } = &self.response;
        out.header(header.as_ref());
        out.lease("ID", *id);
        out.line(format_args!("\"TTL\" : {ttl}"));
        out.line(format_args!("\"GrantedTTL\" : {granted_ttl}"));
        for key in keys {
            out.line(format_args!("\"Key\" : {}", quote(key)));
        }
        true
    }

    fn json(&self, json: &mut Json) {
        let pb::LeaseTimeToLiveResponse { header, id, ttl, granted_ttl, keys } = &self.response;
        json.object(|object| {
            object.header(header.as_ref());
            object.field("id", id);
            object.field("ttl", ttl);
            object.field("granted-ttl", granted_ttl);
            object.field("keys", keys);
        });
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        encoded_header(self.response.header)
    }
}

/// The list of all leases.
pub(crate) struct LeaseList(pub(crate) pb::LeaseLeasesResponse);

impl Printable for LeaseList {
    fn simple(&self, out: &mut TextOutput) {
        out.line(format_args!("found {} leases", self.0.leases.len()));
        for lease in &self.0.leases {
            out.line(format_args!("{:016x}", lease.id));
        }
    }

    fn fields(&self, out: &mut TextOutput) -> bool {
        out.header(self.0.header.as_ref());
        for lease in &self.0.leases {
            out.lease("ID", lease.id);
        }
        true
    }

    fn json(&self, json: &mut Json) {
        json.object(|object| {
            object.header(self.0.header.as_ref());
            object.field_with("leases", |json| {
                json.list(&self.0.leases, |json, lease| {
                    json.object(|object| object.field("id", &lease.id));
                });
            });
        });
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        encoded_header(self.0.header)
    }
}
