//! The request for records and its response, on both sides (`docs/formats/peer.md`).

use super::Round;
use crate::damage::finding::Part;
use crate::shared::Shared;
use backend::Revision;
use prost::Message as _;

/// Bytes of records after which a request or a response contains no further record.
pub(super) const BATCH_BYTES: usize = 4 << 20;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct RecordsRequest {
    #[prost(uint64, tag = "1")]
    pub member: u64,
    #[prost(uint64, tag = "2")]
    pub ticket: u64,
    #[prost(message, repeated, tag = "3")]
    records: Vec<RecordId>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RecordId {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(int64, tag = "2")]
    main: i64,
    #[prost(int64, tag = "3")]
    sub: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RecordsResponse {
    /// The values in the order of the request. A value is empty if the member does not have it.
    #[prost(bytes = "vec", repeated, tag = "1")]
    values: Vec<Vec<u8>>,
    /// Whether the member may have further values later, because it lags or is repairing them.
    #[prost(bool, tag = "2")]
    is_incomplete: bool,
}

impl Round {
    /// Returns the number of missing records from position `from` on that fit into a request, and their size.
    pub(super) fn batch(&self, from: usize) -> (usize, usize) {
        let (mut count, mut bytes) = (0, 0);
        while let Some(record) = self.missing.get(from + count).filter(|_| bytes < BATCH_BYTES) {
            (count, bytes) = (count + 1, bytes + record.location.len as usize);
        }
        (count, bytes)
    }
}

/// Returns the request for a batch of missing records, or `None` if there are none from position `from` on.
pub(crate) fn records_request(shared: &Shared, round: &Round, from: usize) -> Option<Vec<u8>> {
    let batch = round.missing.iter().skip(from).take(round.batch(from).0);
    let records: Vec<_> = batch
        .map(|record| RecordId {
            key: record.key.clone(),
            main: record.revision.main,
            sub: record.revision.sub,
        })
        .collect();
    let request = RecordsRequest { member: shared.id, ticket: shared.repairs.ticket, records };
    (!request.records.is_empty()).then(|| request.encode_to_vec())
}

/// Returns the response to a request whose ticket the caller has checked.
pub(crate) fn supply_records(shared: &Shared, request: &[u8]) -> Vec<u8> {
    // Values that may differ from those of the majority must not spread.
    if shared.repairs.has(Part::State) || shared.comparison.is_unchecked() {
        return RecordsResponse { values: Vec::new(), is_incomplete: true }.encode_to_vec();
    }
    let (view, mut response, mut bytes) = (shared.views.latest(), RecordsResponse::default(), 0);
    for RecordId { key, main, sub } in RecordsRequest::decode(request).unwrap_or_default().records {
        if bytes >= BATCH_BYTES || main < 0 {
            break;
        }
        let value = view.value_for_peer(&key, Revision { main, sub }).unwrap_or_else(|error| {
            response.is_incomplete |= matches!(error, mvcc::Error::FutureRev)
                || (error.is_damage() && shared.record_repair.progress().is_repairing());
            Vec::new()
        });
        bytes += value.len();
        response.values.push(value);
    }
    response.encode_to_vec()
}

/// Patches the records in the response to `request`, and removes them from the round. Returns true if the peer will
/// never have the others.
pub(crate) fn accept_records(
    shared: &Shared,
    round: &mut Round,
    request: &[u8],
    response: &[u8],
) -> bool {
    let Ok(response) = RecordsResponse::decode(response) else { return false };
    let ids = RecordsRequest::decode(request).unwrap_or_default().records;
    let revisions = ids.iter().map(|id| Revision { main: id.main, sub: id.sub });
    let values: std::collections::BTreeMap<_, _> = revisions.zip(response.values).collect();
    let Round { missing, reader, .. } = round;
    let before = missing.len();
    missing.retain(|record| {
        !values.get(&record.revision).is_some_and(|value| reader.patch(record, value))
    });
    if missing.len() < before {
        shared.record_repair.sources.lock().insert("a peer");
        shared.record_repair.wake_readers();
    }
    !response.is_incomplete
}
