//! The method RangeStream, which returns a range in several responses ("chunks"). A large chunk reserves a share of the
//! member's memory budget for responses (`budget.rs`), and keeps the share until the transport requests the next chunk.

use crate::call::budget::MemoryShare;
use crate::call::connection::Connection;
use crate::call::count::{range_prefix, sender};
use crate::call::gate::Call;
use crate::call::resources::Resources;
use crate::services::check;
use crate::status::{read_status, status};
use api::etcdserverpb::{RangeRequest, RangeResponse, RangeStreamResponse};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use grpc::Status;
use mvcc::{Chunk, RangeStream};
use server::{Identity, Server};
use std::sync::Arc;

/// Checks the request and the caller's permissions, and returns the chunks of the range.
pub(crate) async fn range_stream(
    call: Call<'_>,
    request: RangeRequest,
) -> Result<BoxStream<'static, Result<RangeStreamResponse, Status>>, Status> {
    let (server, caller) = (call.server(), call.caller());
    check::range_stream(&request)?;
    if !request.serializable {
        server.linearizable().await.map_err(status)?;
    }
    let identity = server.identify(&caller.credentials).await.map_err(status)?;
    server.auth().check_read(identity.info(), &request.key, &request.range_end)?;
    // As in etcd, the first chunk normally has ten keys. The size of later chunks is adjusted towards `chunk_bytes`.
    let chunk_bytes = server.config().requests.max_request_bytes;
    let mut chunks = server.view().stream(apply::range_query(&request), chunk_bytes);
    // Read the first chunk now, so that an error such as a compacted revision fails the call before a stream exists.
    let share = call.resources().reserve_if_large(chunks.next_bytes(), &caller.connection).await?;
    let first = chunks.next_chunk().map_err(|error| read_status(&error))?;
    let (resources, connection) = (call.resources().clone(), Arc::clone(&caller.connection));
    let prefix = request.key.slice_ref(range_prefix(&request));
    // Record one read with 0 keys and 0 bytes in the request statistics, for the client and the user that `sender`
    // returns. `ChunkStream::next` adds the keys and bytes of each chunk.
    resources.usage.read(sender(&connection, &identity), &prefix, 0, 0);
    let state = ChunkStream { resources, identity, connection, prefix, chunks, first, share };
    let responses = stream::unfold(Some(state), |state| async {
        let mut state = state?;
        match state.next().await {
            Ok(None) => None,
            // The stream ends after an error.
            Err(status) => Some((Err(status), None)),
            Ok(Some(chunk)) => Some((Ok(chunk), Some(state))),
        }
    });
    Ok(responses.boxed())
}

/// The state of a call between two chunks.
struct ChunkStream {
    resources: Resources,
    identity: Identity,
    connection: Arc<Connection>,
    /// The prefix of the range, for the request statistics (crate `usage`).
    prefix: Bytes,
    chunks: RangeStream,
    /// The chunk that `range_stream` has read in advance, until it is sent.
    first: Option<Chunk>,
    /// The memory that is reserved for the latest chunk; `None` if that chunk is small.
    share: Option<MemoryShare>,
}

impl ChunkStream {
    async fn next(&mut self) -> Result<Option<RangeStreamResponse>, Status> {
        let chunk = match self.first.take() {
            Some(chunk) => Some(chunk),
            None => {
                // Release the old share first: streams that keep a share while they wait for the next one could block
                // each other.
                self.share = None;
                self.share = self
                    .resources
                    .reserve_if_large(self.chunks.next_bytes(), &self.connection)
                    .await?;
                self.chunks.next_chunk().map_err(|error| read_status(&error))?
            }
        };
        if let Some(Chunk { records, .. }) = &chunk {
            let bytes = records.iter().map(Bytes::len).sum::<usize>() as u64;
            // Add the chunk to the request statistics.
            let requester = sender(&self.connection, &self.identity);
            self.resources.usage.read_more(requester, &self.prefix, records.len() as u64, bytes);
        }
        if let Some(share) = &self.share {
            // The chunk is ready. From now on, the budget may close the connection if its client does not read.
            share.mark_prepared();
        }
        // The permissions can change while a slow client reads. It must not receive keys that it may no longer read.
        // So any change of users or roles ends the stream of an authenticated user.
        if !self.resources.server().is_auth_unchanged(&self.identity) {
            return Err(api::Error::AuthOldRevision.into());
        }
        Ok(chunk.map(|chunk| chunk_response(self.resources.server(), chunk)))
    }
}

/// Converts a chunk to a response. Only the last chunk has the header, `count` and `more`.
fn chunk_response(server: &Server, chunk: Chunk) -> RangeStreamResponse {
    let kvs = chunk.records.into_iter().map(apply::decode_record).collect();
    let mut response = RangeResponse { kvs, ..RangeResponse::default() };
    if let Some(end) = chunk.end {
        (response.count, response.more) = (end.count, end.more);
        response.header = Some(server.headers().at(end.revision));
    }
    RangeStreamResponse { range_response: Some(response) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::budget::SMALL_RESPONSE_BYTES;
    use crate::call::caller::Caller;
    use crate::methods::Method;
    use crate::services::auth;
    use crate::testing::Member;
    use api::etcdserverpb::AuthRoleAddRequest;
    use server::Config;
    use server::config::{AuthConfig, RequestConfig};

    /// If a stream kept the memory of a chunk while it reserves memory for the next one, the stream in this test would
    /// wait for itself. With a larger budget, several streams would wait for each other.
    #[tokio::test]
    async fn a_chunk_releases_its_memory_before_the_next_one_is_read() {
        // The budget is 1 KiB and no chunk counts as small, so each chunk needs the whole budget.
        let _limit = SMALL_RESPONSE_BYTES.set(1);
        let member = Member::start_with(Config {
            requests: RequestConfig { memory_budget: 2048, ..<_>::default() },
            ..<_>::default()
        })
        .await;
        // The first chunk has ten keys (`FIRST_CHUNK` in `mvcc`), so eleven keys need a second chunk.
        for key in ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k"] {
            member.put(key, 1).await;
        }
        let all =
            RangeRequest { key: "a".into(), range_end: "z".into(), ..RangeRequest::default() };
        let caller = Caller::default();
        let call = member.call(&caller, Method::RangeStream).await;
        let chunks = range_stream(call, all.clone()).await.expect("a valid request");
        let keys = |chunk: RangeStreamResponse| chunk.range_response.map(|range| range.kvs.len());
        let keys_per_chunk: Vec<_> =
            chunks.map(|chunk| keys(chunk.expect("the budget has free memory"))).collect().await;
        assert_eq!(keys_per_chunk.iter().flatten().sum::<usize>(), 11, "{keys_per_chunk:?}");
        assert!(keys_per_chunk.len() > 1, "{keys_per_chunk:?}");
        assert_eq!(member.resources().budget().free(), 1 << 10);
        let rejected = range_stream(call, RangeRequest { revision: 99, ..all }).await;
        assert_eq!(rejected.map(drop), Err(api::Error::FutureRev.into()));
        member.server.stop().await;
    }

    /// A client can read slowly, and lose its permissions before the last chunk.
    #[tokio::test]
    async fn a_change_of_permissions_ends_the_stream() {
        let config = Config {
            auth: AuthConfig { client_cert_auth: true, bcrypt_cost: 4, ..<_>::default() },
            ..Config::default()
        };
        let member = Member::start_with(config).await;
        // The first chunk has ten keys (`FIRST_CHUNK` in `mvcc`).
        for key in ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k"] {
            member.put(key, 1).await;
        }
        let root = member.enable_auth().await;
        let all =
            RangeRequest { key: "a".into(), range_end: "z".into(), ..RangeRequest::default() };
        let call = member.call(&root, Method::RangeStream).await;
        let mut chunks = range_stream(call, all).await.expect("root may read all keys");
        let first = chunks.next().await.expect("a chunk").expect("root may read all keys");
        assert_eq!(first.range_response.map(|response| response.kvs.len()), Some(10));
        let role = AuthRoleAddRequest { name: "a".into() };
        auth::role_add(call, role).await.expect("the role is new");
        assert_eq!(chunks.next().await, Some(Err(api::Error::AuthOldRevision.into())));
        assert_eq!(chunks.next().await, None);
        member.server.stop().await;
    }
}
