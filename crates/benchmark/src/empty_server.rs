//! `empty-server`: responds to all calls of the KV and Lease services without storing anything.
//!
//! The server uses tonic with default settings, and one thread per core. It is a baseline: under the same load as a
//! real server, its resource usage shows the cost of gRPC alone, with a general-purpose library. To cost less than
//! this baseline, a real server must avoid the overhead of such a library.

use crate::args::EmptyServer;
use anyhow::{Context as _, Result};
use api::etcdserverpb::kv_server::{Kv, KvServer};
use api::etcdserverpb::lease_server::{Lease, LeaseServer};
use api::etcdserverpb::response_op::Response as OpResponse;
use api::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse,
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, PutRequest, PutResponse, RangeRequest,
    RangeResponse, RangeStreamResponse, ResponseHeader, ResponseOp, TxnRequest, TxnResponse,
};
use api::mvccpb::KeyValue;
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use tokio::net::TcpListener;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status, Streaming};

/// Serves until the process is killed.
pub(crate) fn run(flags: &EmptyServer) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        let listener = TcpListener::bind(flags.listen).await.context("listening")?;
        println!("listening on {}", listener.local_addr()?);
        serve(listener).await
    })
}

async fn serve(listener: TcpListener) -> Result<()> {
    let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
    let server = Server::builder().add_service(KvServer::new(Empty));
    let server = server.add_service(LeaseServer::new(Empty));
    server.serve_with_incoming(incoming).await.context("serving")
}

/// Starts a server for tests on a free port, and returns its address. The server stops with the process.
#[cfg(test)]
pub(crate) fn start() -> String {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is free");
    listener.set_nonblocking(true).expect("the socket is open");
    let address = listener.local_addr().expect("the listener has an address").to_string();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Runtime::new()?;
        runtime.block_on(async { serve(TcpListener::from_std(listener)?).await })
    });
    address
}

/// The KV and Lease services, with fixed responses.
#[derive(Clone, Copy, Debug)]
struct Empty;

type GrpcResult<T> = Result<Response<T>, Status>;

/// Returns a header with numbers as large as those of a recently created cluster, so that its size is realistic.
/// The result is always `Some`, because the `header` field of each response is an `Option`.
#[allow(clippy::unnecessary_wraps, reason = "the type of the field in messages")]
fn header() -> Option<ResponseHeader> {
    Some(ResponseHeader {
        cluster_id: 1 << 60,
        member_id: 1 << 61,
        revision: 100_000,
        raft_term: 2,
    })
}

/// The size of the value of the single key in each range response.
const VALUE_BYTES: usize = 256;

fn range_response(key: Bytes) -> RangeResponse {
    let value = Bytes::from_static(&[b'v'; VALUE_BYTES]);
    let kv = KeyValue {
        key,
        value,
        create_revision: 100_000,
        mod_revision: 100_000,
        version: 1,
        lease: 0,
    };
    RangeResponse { header: header(), kvs: vec![kv], more: false, count: 1 }
}

#[tonic::async_trait]
impl Kv for Empty {
    type RangeStreamStream = BoxStream<'static, Result<RangeStreamResponse, Status>>;

    async fn range(&self, request: Request<RangeRequest>) -> GrpcResult<RangeResponse> {
        Ok(Response::new(range_response(request.into_inner().key)))
    }

    async fn range_stream(
        &self,
        request: Request<RangeRequest>,
    ) -> GrpcResult<Self::RangeStreamStream> {
        let response =
            RangeStreamResponse { range_response: Some(range_response(request.into_inner().key)) };
        Ok(Response::new(stream::iter([Ok(response)]).boxed()))
    }

    async fn put(&self, _: Request<PutRequest>) -> GrpcResult<PutResponse> {
        Ok(Response::new(PutResponse { header: header(), prev_kv: None }))
    }

    async fn txn(&self, _: Request<TxnRequest>) -> GrpcResult<TxnResponse> {
        let put = PutResponse { header: header(), prev_kv: None };
        let responses = vec![ResponseOp { response: Some(OpResponse::ResponsePut(put)) }];
        Ok(Response::new(TxnResponse { header: header(), succeeded: true, responses }))
    }

    async fn delete_range(
        &self,
        _: Request<DeleteRangeRequest>,
    ) -> GrpcResult<DeleteRangeResponse> {
        Ok(Response::new(DeleteRangeResponse { header: header(), ..Default::default() }))
    }

    async fn compact(&self, _: Request<CompactionRequest>) -> GrpcResult<CompactionResponse> {
        Ok(Response::new(CompactionResponse { header: header() }))
    }
}

#[tonic::async_trait]
impl Lease for Empty {
    type LeaseKeepAliveStream = BoxStream<'static, Result<LeaseKeepAliveResponse, Status>>;

    async fn lease_grant(
        &self,
        grant: Request<LeaseGrantRequest>,
    ) -> GrpcResult<LeaseGrantResponse> {
        let ttl = grant.into_inner().ttl;
        let response =
            LeaseGrantResponse { header: header(), id: 1 << 59, ttl, ..Default::default() };
        Ok(Response::new(response))
    }

    async fn lease_revoke(
        &self,
        _: Request<LeaseRevokeRequest>,
    ) -> GrpcResult<LeaseRevokeResponse> {
        Ok(Response::new(LeaseRevokeResponse { header: header() }))
    }

    async fn lease_keep_alive(
        &self,
        renewals: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> GrpcResult<Self::LeaseKeepAliveStream> {
        let responses = renewals.into_inner().map(|renewal| {
            let id = renewal?.id;
            // `lease-keepalive` counts a time to live below its `--ttl` as a failure. The default of that flag is 100.
            Ok(LeaseKeepAliveResponse { header: header(), id, ttl: 100 })
        });
        Ok(Response::new(responses.boxed()))
    }

    async fn lease_time_to_live(
        &self,
        _: Request<LeaseTimeToLiveRequest>,
    ) -> GrpcResult<LeaseTimeToLiveResponse> {
        Ok(Response::new(LeaseTimeToLiveResponse { header: header(), ..Default::default() }))
    }

    async fn lease_leases(
        &self,
        _: Request<LeaseLeasesRequest>,
    ) -> GrpcResult<LeaseLeasesResponse> {
        Ok(Response::new(LeaseLeasesResponse { header: header(), ..Default::default() }))
    }
}
