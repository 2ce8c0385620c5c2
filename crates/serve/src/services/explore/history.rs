//! Quorate's `History` call: returns one page of the revisions of a key, the newest first. Only revisions below
//! `before` are included, unless `before` is 0.

use super::{ReadResult, Reader, entries_max, signed};
use crate::call::gate::Call;
use crate::call::resources::BudgetedResponse;
use api::mvccpb::KeyValue;
use api::quoratepb::{HistoryRequest, HistoryResponse, Revision};
use bytes::Bytes;
use grpc::Status;
use mvcc::{Page, PageLimits, PastRevision, Read as _, View};
use prost::Message as _;

limits::limit! {
    /// Maximum size in bytes of a page of a history. A single larger revision gets a page of its own. Most clients show
    /// a few values at once, and would wait long for a page with many large ones.
    pub(super) const HISTORY_PAGE_BYTES: u64 = 1 << 20, random_min 1;
}

/// Maximum number of revisions on a page, if the request has no limit.
const HISTORY_PAGE_REVISIONS: usize = 100;

pub(crate) async fn history(
    call: Call<'_>,
    request: HistoryRequest,
) -> Result<BudgetedResponse<HistoryResponse>, Status> {
    let HistoryRequest { key, before, keys_only, .. } = request;
    if key.is_empty() {
        return Err(api::Error::EmptyKey.into());
    }
    let reader = Reader::new(call, request.serializable).await?;
    call.server().auth().check_read(reader.identity.info(), &key, &Bytes::new())?;
    let max_entries = entries_max(request.limit, HISTORY_PAGE_REVISIONS);
    let key_to_read = key.clone();
    let reading = reader.page(HISTORY_PAGE_BYTES.get(), move |view, reserved_bytes| {
        let page_limits = PageLimits { entries: max_entries, bytes: reserved_bytes };
        // `revisions` reads no values, but adds their sizes to `page.bytes` unless `keys_only` is set.
        let page = view.revisions(&key_to_read, before, !keys_only, page_limits);
        // A single revision can exceed `reserved_bytes`. Its value is then not read yet: `Reader::page` discards
        // this result, reserves more memory, and calls this closure again.
        let reads_values = !keys_only && page.bytes <= reserved_bytes;
        let revisions =
            if reads_values { with_values(view, &page)? } else { without_values(&page) };
        Ok(((revisions, page.more), page.bytes))
    });
    // `share` is the reservation in the memory budget. The response keeps it until it is sent.
    let ReadResult { view, result: (revisions, more), bytes, share } = reading.await?;
    // `count` records the read in the usage statistics.
    reader.count(&key, revisions.len() as u64, bytes);
    let header = Some(call.server().headers().at(view.revision()));
    let compact_revision = view.history_start(&key);
    let response = HistoryResponse { header, revisions, more, compact_revision };
    Ok(BudgetedResponse { response, share })
}

/// Returns the revisions without values and leases. This needs only the index, and reads no records.
fn without_values(page: &Page<PastRevision>) -> Vec<Revision> {
    let revision = |PastRevision { entry, .. }: &PastRevision| Revision {
        kv: Some(KeyValue {
            key: entry.key.clone(),
            create_revision: entry.create_revision,
            mod_revision: entry.mod_revision,
            version: entry.version,
            ..KeyValue::default()
        }),
        deleted: entry.is_deleted,
        bytes: signed(entry.value_bytes),
    };
    page.entries.iter().map(revision).collect()
}

/// Returns the revisions with their values and leases.
fn with_values(view: &View, page: &Page<PastRevision>) -> mvcc::Result<Vec<Revision>> {
    let mut revisions = without_values(page);
    let puts = page.entries.iter().filter(|revision| !revision.entry.is_deleted);
    let locations: Vec<_> = puts.map(|revision| revision.location).collect();
    let records = view.gather(&locations)?;
    let puts = revisions.iter_mut().filter(|revision| !revision.deleted);
    for ((revision, record), location) in puts.zip(records).zip(locations) {
        let kv = KeyValue::decode(record).map_err(|_| mvcc::Error::BadRecord { location })?;
        revision.bytes = signed(kv.value.len() as u64);
        revision.kv = Some(kv);
    }
    Ok(revisions)
}
