//! Searches for keys that contain all words of a text, and sends the results while it searches. Values are not
//! searched.
//!
//! A search runs in steps, each of which examines a limited number of keys and produces one response. The next step
//! starts when the transport requests the next response. So a search stops if its client disconnects, and pauses if its
//! client does not read.

use super::{KEYS_PAGE_BYTES, KEYS_PAGE_ENTRIES, ReadResult, Reader, entries_max, key_entry};
use crate::call::budget::MemoryShare;
use crate::call::gate::Call;
use api::quoratepb::{SearchRequest, SearchResponse};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use grpc::{Code, Status};
use mvcc::{KeyRanges, PageLimits, Read as _, SearchQuery, SearchText};
use std::sync::Arc;

/// Maximum size in bytes of the text of a search. Each key is compared with each word of the text, so a search with
/// thousands of words would delay other large reads for a long time.
pub(super) const SEARCH_TEXT_BYTES_MAX: usize = 1 << 10;

pub(crate) async fn search(
    call: Call<'_>,
    request: SearchRequest,
) -> Result<BoxStream<'static, Result<SearchResponse, Status>>, Status> {
    let (len, max) = (request.text.len(), SEARCH_TEXT_BYTES_MAX);
    if len > max {
        let text = format!("text: {len} bytes is too long, shorten it to {max}");
        return Err(Status::new(Code::InvalidArgument, text));
    }
    let reader = Reader::new(call, request.serializable).await?;
    let ranges = reader.readable_ranges(&request.prefix)?;
    // All steps read the same revision.
    let revision = match request.revision {
        ..=0 => call.server().revision(),
        revision => revision,
    };
    let query = SearchQuery {
        prefix: request.prefix,
        text: SearchText::new(&request.text, request.match_case),
        revision,
        with_deleted: request.deleted,
    };
    let from = match request.after.is_empty() {
        true => Bytes::new(),
        // The first possible key after `after`.
        false => [&request.after[..], &[0]].concat().into(),
    };
    let remaining = entries_max(request.limit, KEYS_PAGE_ENTRIES);
    let query_and_ranges = Arc::new((query, ranges));
    let search = Search { reader, query_and_ranges, from, remaining, searched: 0, share: None };
    let responses = stream::try_unfold(Some(search), |search| async {
        let Some(mut search) = search else { return Ok(None) };
        let (response, has_ended) = search.next().await?;
        Ok(Some((response, (!has_ended).then_some(search))))
    });
    Ok(responses.boxed())
}

/// A search between two steps.
struct Search {
    reader: Reader,
    /// The query, and the ranges of keys that the user may read.
    query_and_ranges: Arc<(SearchQuery, KeyRanges)>,
    /// The key from which the next step searches.
    from: Bytes,
    /// The number of results that may still be sent before the limit of the request is reached.
    remaining: usize,
    /// The number of keys that were searched so far.
    searched: i64,
    /// The share of the memory budget (`budget.rs`) for the last response; `None` if it needs none.
    share: Option<MemoryShare>,
}

impl Search {
    /// Returns the next response, and true if it is the last one.
    async fn next(&mut self) -> Result<(SearchResponse, bool), Status> {
        // Release the previous share before waiting for the next one. Otherwise, searches could wait for each other's
        // memory.
        self.share = None;
        let (query_and_ranges, from, entries) =
            (Arc::clone(&self.query_and_ranges), self.from.clone(), self.remaining);
        let reading = self.reader.page(KEYS_PAGE_BYTES.get(), move |view, bytes| {
            let (query, ranges) = &*query_and_ranges;
            let step = view.search(query, ranges, &from, PageLimits { entries, bytes })?;
            let page_bytes = step.page.bytes;
            Ok((step, page_bytes))
        });
        let ReadResult { view, result: step, bytes, share } = reading.await?;
        let searched_in_step = u64::try_from(step.searched).unwrap_or_default();
        let (query, _) = &*self.query_and_ranges;
        // `count` records the keys and bytes of this step in the usage statistics.
        self.reader.count(&query.prefix, searched_in_step, bytes);
        if let Some(share) = &share {
            // The response is ready, so the client must now read it. If it reads nothing while other responses wait for
            // memory, the server closes its connection to release the share (`budget.rs`).
            share.mark_prepared();
        }
        self.share = share;
        self.searched += step.searched;
        self.remaining -= step.page.entries.len();
        let stopped_at_limit = self.remaining == 0 && step.next.is_some();
        let has_ended = self.remaining == 0 || step.next.is_none();
        self.from = step.next.unwrap_or_default();
        let response = SearchResponse {
            header: Some(self.reader.resources.headers.at(view.revision())),
            entries: step.page.entries.into_iter().map(key_entry).collect(),
            searched: self.searched,
            more: stopped_at_limit,
        };
        Ok((response, has_ended))
    }
}
