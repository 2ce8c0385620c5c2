//! Calls that list keys, search for keys, read the history of a key, and restore earlier values. Only Quorate has these
//! calls. A member that runs etcd rejects them with the code `Unimplemented`.

use crate::download::Download;
use crate::method::Method;
use crate::{Client, Result};
use api::quoratepb as pb;

const LIST: Method = Method::repeatable("/quoratepb.Explore/List");
const SEARCH: &str = "/quoratepb.Explore/Search";
const HISTORY: Method = Method::repeatable("/quoratepb.Explore/History");
const TIMES: Method = Method::repeatable("/quoratepb.Past/Times");
const RESTORE: Method = Method::not_repeatable("/quoratepb.Past/Restore");
const UNDO: Method = Method::not_repeatable("/quoratepb.Explore/Undo");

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

    /// Returns the times of revisions, and the revision at a time.
    ///
    /// # Errors
    /// Any `Error` of a call, for example a timeout.
    pub async fn times(&self, request: &pb::TimesRequest) -> Result<pb::TimesResponse> {
        self.caller().unary(TIMES, request).await
    }

    /// Restores the keys of a range as they were at a revision. For a large range, the server needs several
    /// transactions, and the call can take longer than the client's default timeout. `Config::timeout` changes it.
    ///
    /// # Errors
    /// Returns an error with the code `Aborted` if another client has changed a key during the call. Can also
    /// return any error of a transaction.
    ///
    /// An undo is not atomic: keys that were restored before an error or a timeout stay restored. If there are any, an
    /// error message from the server contains the number of these keys.
    pub async fn undo(&self, request: &pb::UndoRequest) -> Result<pb::UndoResponse> {
        self.caller().unary(UNDO, request).await
    }

    /// Like [`Client::undo_with`], with the old values in the request.
    ///
    /// # Errors
    /// Those of [`Client::undo`].
    #[doc(hidden)]
    pub async fn restore(&self, request: &pb::RestoreRequest) -> Result<pb::FullUndoResponse> {
        self.caller().unary(RESTORE, request).await
    }

    /// Like [`Client::undo`], with options for locks and busy keys. The response names the keys that were left out.
    ///
    /// # Errors
    /// Those of [`Client::undo`].
    pub async fn undo_with(&self, request: &pb::FullUndoRequest) -> Result<pb::FullUndoResponse> {
        self.caller().unary(UNDO, request).await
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
