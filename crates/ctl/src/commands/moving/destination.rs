//! The marker of a move, and its writes to the destination.
//!
//! Each write is a transaction that also replaces the marker. It succeeds only if the marker is unchanged, and no key of
//! the prefix is newer than the marker. So a finished move never writes again, and no move overwrites another client.

use super::owners::check_owners;
use super::{Failure, Keys, Result};
use crate::commands::freeze::Frozen;
use crate::io::Io;
use crate::key_text::key_text;
use api::etcdserverpb::response_op::Response;
use api::etcdserverpb::{RequestOp, TxnRequest};
use api::mvccpb::KeyValue;
use api::quoratepb::{RaiseRequest, RaiseResponse};
use bytes::Bytes;
use client::{Client, Code, Compare, Error, Get, Kv as _, Put};
use prost::Message;
use usage::reserved::{Freeze, MOVES};

/// The first pass over all keys copies them, and the second one compares them.
const FIRST_PASSES: u32 = 2;

/// The state of a move (`docs/formats/reserved-keys.md`).
#[derive(Clone, PartialEq, Message)]
pub(super) struct Marker {
    /// The revision of the destination after its latest raise.
    #[prost(int64, tag = "1")]
    pub raised_to: i64,
    #[prost(fixed64, tag = "2")]
    pub source_cluster: u64,
    #[prost(string, repeated, tag = "3")]
    pub source_endpoints: Vec<String>,
    /// The source's changes up to this revision are written, or the remaining passes will find them. It never decreases.
    #[prost(int64, tag = "4")]
    pub revision: i64,
    /// The number of passes over all keys that are due, including the present one.
    #[prost(uint32, tag = "5")]
    pub passes: u32,
    /// The key at which the present pass continues; empty at its start.
    #[prost(bytes = "bytes", tag = "6")]
    pub next_key: Bytes,
    /// Some of the source's leases that a client was seen to renew.
    #[prost(int64, repeated, tag = "7")]
    pub renewed_leases: Vec<i64>,
    #[prost(bool, tag = "8")]
    pub is_finished: bool,
    /// Distinguishes this move from others of the same prefix.
    #[prost(fixed64, tag = "9")]
    pub id: u64,
}

impl Marker {
    /// Returns the end of the reason in this move's freeze.
    pub(super) fn name(&self) -> String {
        format!("(move {:016x})", self.id)
    }

    /// Returns the marker with which all keys are compared again.
    pub(super) fn with_new_pass(&self) -> Self {
        Self { passes: self.passes.max(1), next_key: Bytes::new(), ..self.clone() }
    }
}

pub(super) struct Destination<'a> {
    pub client: &'a Client,
    pub keys: Keys,
    pub marker: Marker,
    /// The revision at which the marker was written, or 0.
    written_at: i64,
}

impl<'a> Destination<'a> {
    /// Continues the move of these keys, or starts it.
    pub(super) async fn open(
        io: &mut Io,
        source: &Client,
        client: &'a Client,
        keys: Keys,
    ) -> Result<Self> {
        let mut destination = Self { client, keys, marker: Marker::default(), written_at: 0 };
        // The marker comes first, because another command may advance it beyond the source's revision of this moment.
        destination.refresh().await?;
        if !destination.marker.is_finished {
            check_owners(source, client, &destination.keys.prefix).await?;
        }

        let header = destination.keys.probe(source).await.map_err(Failure::at_source)?.header;
        let header = header.unwrap_or_default();
        let mut source_endpoints =
            Vec::from_iter(source.endpoints().iter().map(ToString::to_string));
        source_endpoints.sort();
        if destination.written_at == 0 {
            let marker = Marker {
                source_cluster: header.cluster_id,
                source_endpoints,
                revision: header.revision,
                passes: FIRST_PASSES,
                ..Marker::default()
            };
            destination.start(io, source, marker).await?;
            return Ok(destination);
        }
        let (marker, key) = (&destination.marker, destination.marker_text());
        let is_same_source =
            marker.source_cluster == header.cluster_id && marker.revision <= header.revision;
        if !is_same_source {
            return Err(Failure::refusal(format!(
                "the destination has a move of this prefix from another source ({}), or the source has gone back. To start \
                 again, delete the prefix and the key {key} at the destination",
                marker.source_endpoints.join(",")
            )));
        }
        if marker.is_finished {
            // Only the freeze proves that the source has had no later write.
            let frozen = Frozen { client: source, key: Freeze::Move.key(&destination.keys.prefix) };
            if !frozen
                .reason()
                .await
                .ok()
                .flatten()
                .is_some_and(|reason| reason.ends_with(&marker.name()))
            {
                return Err(Failure::refusal(format!(
                    "nothing was copied, because this move was finished earlier. The destination lacks all later writes of the \
                     source. To move again, delete the prefix at the destination, and run `quoratectl del {}` there",
                    go::shell_bytes(&destination.marker_key())
                )));
            }
        } else if marker.source_endpoints != source_endpoints {
            // Different clusters can have the same id.
            let mut is_written = false;
            while !is_written && !destination.marker.is_finished {
                let source_endpoints = source_endpoints.clone();
                let marker = Marker { source_endpoints, ..destination.marker.with_new_pass() };
                is_written = destination.write(Vec::new(), marker).await?;
            }
        }
        Ok(destination)
    }

    async fn start(&mut self, io: &mut Io, source: &Client, mut marker: Marker) -> Result<()> {
        // Together, these two checks also show that the destination is not the source behind another address.
        let count = self.keys.count(self.client, 0).await.map_err(Failure::at_destination)?;
        if count > 0 {
            return Err(Failure::refusal(format!(
                "the destination already has {count} keys with the prefix {}: check that --dest-endpoints names another cluster, or delete them there",
                key_text(&self.keys.prefix)
            )));
        }
        if self.keys.count(source, 0).await.map_err(Failure::at_source)? == 0 {
            let prefix = key_text(&self.keys.prefix);
            return Err(Failure::refusal(format!(
                "the source has no key with the prefix {prefix}: check it, and --endpoints"
            )));
        }
        marker.raised_to = self.raise(marker.revision).await?;
        let mut id = [0; 8];
        aws_lc_rs::rand::fill(&mut id).expect("the system has a source of random numbers");
        marker.id = u64::from_le_bytes(id);
        if !self.write(Vec::new(), marker).await? {
            return Ok(());
        }
        io.print_error(&format!(
            "Note: raised the destination's revision to {}. {}",
            self.marker.raised_to,
            super::super::revision::NEW_SNAPSHOT
        ));
        Ok(())
    }

    /// Raises the revision far above that of the source, and returns it.
    pub(super) async fn raise(&self, above: i64) -> Result<i64> {
        let (key, range_end) = self.keys.bounds();
        let request = RaiseRequest { amount: 0, above, key, range_end };
        match self.client.call::<_, RaiseResponse>("/quoratepb.Revisions/Raise", &request).await {
            Ok(response) => Ok(response.header.unwrap_or_default().revision),
            Err(Error::Other { code: Code::Unimplemented, .. }) => Err(Failure::refusal(
                "the destination cannot raise its revision: all its members must run a current Quorate",
            )),
            Err(error) => Err(Failure::at_destination(error)),
        }
    }

    fn marker_key(&self) -> Vec<u8> {
        [MOVES.as_bytes(), &self.keys.prefix].concat()
    }

    fn marker_text(&self) -> String {
        key_text(&self.marker_key())
    }

    /// Reads the marker, which another command may have changed.
    pub(super) async fn refresh(&mut self) -> Result<()> {
        let found = self.client.get(self.marker_key()).await.map_err(Failure::at_destination)?;
        self.adopt(found.kvs.first())
    }

    fn adopt(&mut self, stored: Option<&KeyValue>) -> Result<()> {
        let marker =
            stored.and_then(|kv| Some((Marker::decode(&kv.value[..]).ok()?, kv.mod_revision)));
        match marker {
            None if stored.is_none() && self.written_at == 0 => Ok(()),
            Some((marker, revision)) if self.written_at == 0 || marker.id == self.marker.id => {
                (self.marker, self.written_at) = (marker, revision);
                Ok(())
            }
            _ => Err(Failure::refusal(format!(
                "the move has stopped, because another client has changed the key {} at the destination",
                self.marker_text()
            ))),
        }
    }

    /// Writes changes of keys with the next marker. Returns false if another command has changed the marker first.
    pub(super) async fn write(&mut self, changes: Vec<RequestOp>, marker: Marker) -> Result<bool> {
        self.try_write(changes, marker).await?.map_err(Failure::at_destination)
    }

    /// Like [`Self::write`]. The inner error is that of the transaction.
    pub(super) async fn try_write(
        &mut self,
        mut success: Vec<RequestOp>,
        marker: Marker,
    ) -> Result<client::Result<bool>> {
        if self.marker.is_finished {
            return Ok(Ok(false));
        }
        let (key, written_at) = (self.marker_key(), self.written_at);
        let mut compare = vec![Compare::mod_revision(&key[..]).equal(written_at)];
        for (start, range_end) in self.keys.ranges() {
            let is_older = Compare::mod_revision(start).less(written_at + 1);
            compare.push(api::etcdserverpb::Compare { range_end, ..is_older });
        }
        success.push(Put::new(&key[..], marker.encode_to_vec()).into());
        let txn = TxnRequest { compare, success, failure: vec![Get::new(key).into()] };
        let mut response = match self.client.txn_request(txn).await {
            Ok(response) => response,
            Err(error) => return Ok(Err(error)),
        };
        if response.succeeded {
            (self.marker, self.written_at) = (marker, response.header.unwrap_or_default().revision);
            return Ok(Ok(true));
        }
        if let Some(Response::ResponseRange(found)) =
            response.responses.pop().and_then(|op| op.response)
        {
            self.adopt(found.kvs.first())?;
        }
        if self.written_at == written_at { Err(self.foreign_key().await?) } else { Ok(Ok(false)) }
    }

    /// Returns the error that names a key of another client.
    async fn foreign_key(&self) -> Result<Failure> {
        let mut names = Vec::new();
        for (start, end) in self.keys.ranges() {
            let newer =
                self.client.get(start).until(end).modified_between(self.written_at + 1, i64::MAX);
            let found = newer.keys_only().limit(3).await.map_err(Failure::at_destination)?;
            names.extend(found.kvs.iter().map(|kv| key_text(&kv.key)));
        }
        Ok(Failure::refusal(format!(
            "the move has stopped, because another client has written to the destination, such as {}. Stop that client. If \
             the source's values are the right ones, delete its keys at the destination, and repeat the command",
            names.join(", ")
        )))
    }
}
