//! Calls that list keys, search for keys, and read the history of a key. Only Quorate has these calls.
//! A member that runs etcd rejects them with the code `Unimplemented`.

use crate::download::Download;
use crate::method::Method;
use crate::{Client, Result};
use api::quoratepb as pb;

const LIST: Method = Method::repeatable("/quoratepb.Explore/List");
const SEARCH: &str = "/quoratepb.Explore/Search";
const HISTORY: Method = Method::repeatable("/quoratepb.Explore/History");

impl Client {
    /// Returns a page of the keys and folders directly below a prefix. A folder is the start of a key, up to and
    /// including the first slash after the prefix.
    ///
    /// # Errors
    /// The errors of a range request.
    pub async fn list(&self, request: &pb::ListRequest) -> Result<pb::ListResponse> {
        self.caller().unary(LIST, request).await
    }

    /// Searches for keys by parts of their names.
    ///
    /// # Errors
    /// If no member can be reached, or the server rejects the request. A rejection can also be returned later, by
    /// [`Search::next`].
    pub async fn search(&self, request: &pb::SearchRequest) -> Result<Search> {
        Ok(Search(Download::start(self.caller(), SEARCH, request).await?))
    }

    /// Returns a page of the revisions of a key, the newest first.
    ///
    /// # Errors
    /// The errors of a range request.
    pub async fn history(&self, request: &pb::HistoryRequest) -> Result<pb::HistoryResponse> {
        self.caller().unary(HISTORY, request).await
    }
}

/// A search in progress.
#[derive(Debug)]
pub struct Search(Download);

impl Search {
    /// Returns the next results, or `None` at the end. Cancel safe: if the future is dropped, no result is lost.
    ///
    /// # Errors
    /// If the connection is lost, or the server rejects the request.
    pub async fn next(&mut self) -> Result<Option<pb::SearchResponse>> {
        self.0.next().await
    }
}
