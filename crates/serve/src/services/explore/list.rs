//! Lists the keys and folders below a prefix. A *folder* stands for all keys that are equal up to the next slash after
//! the prefix. For example, below the prefix `a/`, the keys `a/b/1` and `a/b/2` form the folder `a/b/`.

use super::{KEYS_PAGE_BYTES, KEYS_PAGE_ENTRIES, ReadResult, Reader, entries_max, key_entry};
use crate::call::gate::Call;
use crate::call::resources::BudgetedResponse;
use api::quoratepb::{KeyEntry, ListRequest, ListResponse};
use grpc::Status;
use mvcc::{ListEntry, ListQuery, PageLimits, Read as _};

/// Returns one page of the list. Keys that the user may not read are omitted.
pub(crate) async fn list(
    call: Call<'_>,
    request: ListRequest,
) -> Result<BudgetedResponse<ListResponse>, Status> {
    let reader = Reader::new(call, request.serializable).await?;
    let ranges = reader.readable_ranges(&request.prefix)?;
    let ListRequest { prefix, after, revision, deleted, .. } = request;
    let query = ListQuery { prefix: prefix.clone(), after, revision, with_deleted: deleted };
    let max_entries = entries_max(request.limit, KEYS_PAGE_ENTRIES);
    let reading = reader.page(KEYS_PAGE_BYTES.get(), move |view, bytes| {
        let page = view.list(&query, &ranges, PageLimits { entries: max_entries, bytes })?;
        let page_bytes = page.bytes;
        Ok((page, page_bytes))
    });
    // `share` is the page's reservation in the memory budget, or `None` for a small page. It is kept with the response.
    let ReadResult { view, result: page, bytes, share } = reading.await?;
    // Add the read to the usage statistics.
    reader.count(&prefix, page.entries.len() as u64, bytes);
    let entries = page.entries.into_iter().map(|entry| match entry {
        ListEntry::Key(entry) => key_entry(entry),
        ListEntry::Folder { prefix, keys } => {
            // `keys` counts the live keys, so a folder with 0 contains only deleted keys.
            KeyEntry { key: prefix, folder: true, keys, deleted: keys == 0, ..KeyEntry::default() }
        }
    });
    let header = Some(call.server().headers().at(view.revision()));
    let response = ListResponse { header, entries: entries.collect(), more: page.more };
    Ok(BudgetedResponse { response, share })
}
