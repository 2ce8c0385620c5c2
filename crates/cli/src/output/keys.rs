//! Formats responses about keys and events.
//!
//! `Printable` has a method for each format of `--write-out`. `fields` returns true if that format is supported.
//! `TextOutput::key_and_value` writes a key and its value on a line each.

use super::json::Value as _;
use super::{Json, Printable, TextOutput};
use api::etcdserverpb as pb;
use api::etcdserverpb::response_op::Response;
use api::mvccpb::KeyValue;
use api::mvccpb::event::EventType;
use go::quote;
use prost::Message as _;

impl TextOutput {
    /// Writes a key-value in the format `fields`. `prefix` is put before each field name, as in `PrevKey`.
    fn key_fields(&mut self, prefix: &str, kv: &KeyValue) {
        self.line(format_args!("\"{prefix}Key\" : {}", quote(&kv.key)));
        self.line(format_args!("\"{prefix}CreateRevision\" : {}", kv.create_revision));
        self.line(format_args!("\"{prefix}ModRevision\" : {}", kv.mod_revision));
        self.line(format_args!("\"{prefix}Version\" : {}", kv.version));
        self.line(format_args!("\"{prefix}Value\" : {}", quote(&kv.value)));
        self.lease(&format!("{prefix}Lease"), kv.lease);
    }
}

impl Printable for pb::RangeResponse {
    fn simple(&self, out: &mut TextOutput) {
        for kv in &self.kvs {
            out.key_and_value(kv);
        }
    }

    fn fields(&self, out: &mut TextOutput) -> bool {
        out.header(self.header.as_ref());
        for kv in &self.kvs {
            out.key_fields("", kv);
        }
        out.line(format_args!("\"More\" : {}", self.more));
        out.line(format_args!("\"Count\" : {}", self.count));
        true
    }

    fn json(&self, json: &mut Json) {
        self.write(json);
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.encode_to_vec())
    }
}

impl Printable for pb::PutResponse {
    fn simple(&self, out: &mut TextOutput) {
        out.line(format_args!("OK"));
        if let Some(kv) = &self.prev_kv {
            out.key_and_value(kv);
        }
    }

    fn fields(&self, out: &mut TextOutput) -> bool {
        out.header(self.header.as_ref());
        if let Some(kv) = &self.prev_kv {
            out.key_fields("Prev", kv);
        }
        true
    }

    fn json(&self, json: &mut Json) {
        self.write(json);
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.encode_to_vec())
    }
}

impl Printable for pb::DeleteRangeResponse {
    fn simple(&self, out: &mut TextOutput) {
        out.line(format_args!("{}", self.deleted));
        for kv in &self.prev_kvs {
            out.key_and_value(kv);
        }
    }

    fn fields(&self, out: &mut TextOutput) -> bool {
        out.header(self.header.as_ref());
        out.line(format_args!("\"Deleted\" : {}", self.deleted));
        for kv in &self.prev_kvs {
            out.key_fields("Prev", kv);
        }
        true
    }

    fn json(&self, json: &mut Json) {
        self.write(json);
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.encode_to_vec())
    }
}

impl Printable for pb::TxnResponse {
    fn simple(&self, out: &mut TextOutput) {
        out.line(format_args!("{}", if self.succeeded { "SUCCESS" } else { "FAILURE" }));
        for op in &self.responses {
            out.line(format_args!(""));
            match &op.response {
                Some(Response::ResponseRange(range)) => range.simple(out),
                Some(Response::ResponsePut(put)) => put.simple(out),
                Some(Response::ResponseDeleteRange(deleted)) => deleted.simple(out),
                // The command `txn` sends no nested transactions.
                Some(Response::ResponseTxn(_)) | None => {}
            }
        }
    }

    fn fields(&self, out: &mut TextOutput) -> bool {
        out.header(self.header.as_ref());
        out.line(format_args!("\"Succeeded\" : {}", self.succeeded));
        self.responses.iter().all(|op| match &op.response {
            Some(Response::ResponseRange(range)) => range.fields(out),
            Some(Response::ResponsePut(put)) => put.fields(out),
            Some(Response::ResponseDeleteRange(deleted)) => deleted.fields(out),
            Some(Response::ResponseTxn(_)) | None => true,
        })
    }

    fn json(&self, json: &mut Json) {
        self.write(json);
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.encode_to_vec())
    }
}

/// A response to a watch.
pub struct WatchEvents<'a>(pub &'a pb::WatchResponse);

impl Printable for WatchEvents<'_> {
    fn simple(&self, out: &mut TextOutput) {
        for event in &self.0.events {
            out.line(format_args!("{}", event.r#type().as_str_name()));
            if let Some(previous) = &event.prev_kv {
                out.key_and_value(previous);
            }
            out.key_and_value(event.kv.as_ref().unwrap_or(&KeyValue::default()));
        }
    }

    fn fields(&self, out: &mut TextOutput) -> bool {
        out.header(self.0.header.as_ref());
        for event in &self.0.events {
            out.line(format_args!("\"Type\" : {}", event.r#type().as_str_name()));
            if let Some(previous) = &event.prev_kv {
                out.key_fields("Prev", previous);
            }
            out.key_fields("", event.kv.as_ref().unwrap_or(&KeyValue::default()));
        }
        true
    }

    fn json(&self, json: &mut Json) {
        // Compat: the names are those of Go's `clientv3.WatchResponse`, which etcdctl prints, not those of protobuf.
        let pb::WatchResponse { header, events, compact_revision, canceled, created, .. } = self.0;
        json.object(|object| {
            object.field("Header", &header.unwrap_or_default());
            object.field("Events", events);
            object.field("CompactRevision", compact_revision);
            object.field("Canceled", canceled);
            object.field("Created", created);
            // The command `watch` prints the reason to standard error instead (`print_cancellation`).
            object.field("CancelReason", &"");
        });
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        // Compat: etcdctl always encodes a header, and omits `watch_id`, `cancel_reason` and `fragment`.
        let shown = pb::WatchResponse {
            header: Some(self.0.header.unwrap_or_default()),
            watch_id: 0,
            cancel_reason: String::new(),
            fragment: false,
            ..self.0.clone()
        };
        Some(shown.encode_to_vec())
    }
}

/// The output of `history`. The format `simple` has one line for each change of the key. The other formats are the same
/// as for `WatchEvents`.
pub struct KeyHistory<'a>(pub &'a pb::WatchResponse);

impl Printable for KeyHistory<'_> {
    fn simple(&self, out: &mut TextOutput) {
        for event in &self.0.events {
            let kv = event.kv.clone().unwrap_or_default();
            match event.r#type() {
                EventType::Put => {
                    out.line(format_args!("{:<8} PUT     {}", kv.mod_revision, quote(&kv.value)));
                }
                EventType::Delete => out.line(format_args!("{:<8} DELETE", kv.mod_revision)),
            }
        }
    }

    fn fields(&self, out: &mut TextOutput) -> bool {
        WatchEvents(self.0).fields(out)
    }

    fn json(&self, json: &mut Json) {
        WatchEvents(self.0).json(json);
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        WatchEvents(self.0).protobuf()
    }
}
