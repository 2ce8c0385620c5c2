//! Decides for each call whether it is forwarded, or which part of the proxy responds.
//!
//! Terms:
//! - The proxy is *exclusive* if it has a namespace or caches keys (leasing). It must then execute KV calls itself, so
//!   it forwards neither unknown methods nor requests for a member's JSON gateway.
//! - *Pages* are the proxy's own HTTP responses to `/health`, `/metrics` and the like.

use super::budget::{Account, CALL_BYTES, exhausted};
use super::call;
use super::keys::{WHOLE_STORE_METHODS, is_cluster_wide_method, token};
use super::locks::{self, Prefix, is_lock_or_election_method, unknown_method};
use super::memory::Share;
use super::messages::{self, Messages};
use super::pages;
use super::proxy::{Port, Proxy};
use super::watch;
use bytes::Bytes;
use grpc::{Code, Status};
use h2::server::SendResponse;
use h2::{Reason, RecvStream};
use http::{HeaderName, HeaderValue, Request};
use net::boxed;
use std::sync::Arc;

impl Proxy {
    /// Responds to a gRPC call or another HTTP request that has arrived at `port`.
    pub(super) async fn serve_call(
        self: Arc<Self>,
        request: Request<RecvStream>,
        mut responder: SendResponse<Bytes>,
        port: Port,
        account: Arc<Account>,
    ) {
        let path = request.uri().path().to_owned();
        let content_type = request.headers().get("content-type");
        let is_grpc =
            content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"));
        let Some(_call_share) = admit(&request, &account) else {
            return match is_grpc {
                true => messages::reject(&mut responder, &exhausted()),
                false => responder.send_reset(Reason::REFUSED_STREAM),
            };
        };

        // If this is true, a path that is not a page gets status 404.
        let has_only_pages = port == Port::Metrics || (self.keys.is_exclusive() && !is_grpc);
        if has_only_pages || pages::PATHS.contains(&&*path) {
            let _page_share = match &*path {
                "/metrics" => account.responses.take(METRICS_PAGE_BYTES).await,
                _ => Share::default(),
            };
            let page = boxed(self.page(request.method(), &path)).await;
            return messages::respond_http(responder, page, &account).await;
        }

        let members = if is_upkeep(&path) { &self.upkeep_members } else { &self.members };
        let has_namespace = !self.keys.namespace.is_empty();
        if !is_grpc {
            // A web page can send such a request to any path, so only a member may execute it, which checks its origin.
            call::forward(members, &account, request, responder).await;
        } else if self.keys.must_parse(&path) {
            // `self.keys` is the handler that applies the namespace, the cache or the ordering of reads. It needs the
            // decoded request for this.
            let (head, body) = request.into_parts();
            let messages = Messages::of_request(&head, body, &account);
            self.keys.respond(&path, &head.headers, messages, responder, &account).await;
        } else if path == "/etcdserverpb.Watch/Watch" {
            let (head, body) = request.into_parts();
            // Only clients with the same auth token share watches.
            match self.watches(token(&head.headers)) {
                Ok(watches) => {
                    let requests = Messages::of_request(&head, body, &account);
                    watch::serve(watches, &account, requests, responder).await
                }
                Err(status) => messages::reject(&mut responder, &status),
            }
        } else if path == "/etcdserverpb.Cluster/MemberList" && !self.registry.address.is_empty() {
            // The response lists the proxies instead of the members.
            messages::respond(responder, Ok(self.registry.member_list_frame()), &account).await;
        } else if has_namespace && is_lock_or_election_method(&path) {
            let call = locks::Call { members, account: &account, request, to: responder };
            boxed(call.forward(Prefix(&self.keys.namespace))).await;
        } else if has_namespace && WHOLE_STORE_METHODS.contains(&&*path) {
            let text = "this call would reveal keys outside of the proxy's --namespace: send it to a member";
            messages::reject(&mut responder, &Status::new(Code::PermissionDenied, text));
        } else if !self.keys.is_exclusive()
            || is_lock_or_election_method(&path)
            || is_cluster_wide_method(&path)
        {
            // Even an exclusive proxy forwards locks, elections and the cluster-wide methods: `Compact`, and those for
            // users, members, leases, maintenance and health. These bypass the cache.
            call::forward(members, &account, request, responder).await;
        } else {
            // The proxy is exclusive, and the method may access keys. If it were forwarded, the client could reach keys
            // outside of the namespace, or change keys that the proxy has cached.
            messages::reject(&mut responder, &unknown_method(&path));
        }
    }
}

/// Returns the memory for an open call and its headers, or `None` if the client has too many calls.
fn admit(request: &Request<RecvStream>, account: &Account) -> Option<Share> {
    let field_bytes = |(name, value): (&HeaderName, &HeaderValue)| {
        size_of::<(HeaderName, HeaderValue)>() + name.as_str().len() + value.len()
    };
    let header_bytes: usize = request.headers().iter().map(field_bytes).sum();
    let path_bytes = request.uri().path_and_query().map_or(0, |path| path.as_str().len());

    let bytes = CALL_BYTES + header_bytes + path_bytes;
    match is_upkeep(request.uri().path()) {
        true => account.try_take_for_upkeep(bytes),
        false => account.calls.try_take(bytes),
    }
}

/// Returns true for renewals, revocations and health checks, which must not wait for other calls.
fn is_upkeep(path: &str) -> bool {
    const PATHS: [&str; 4] = [
        "/etcdserverpb.Lease/LeaseKeepAlive",
        "/etcdserverpb.Lease/LeaseRevoke",
        "/health",
        "/proxy/health",
    ];
    PATHS.contains(&path) || path.starts_with("/grpc.health.v1.Health/")
}

/// The memory for a member's page `/metrics`, whose size is unknown until it has arrived.
const METRICS_PAGE_BYTES: usize = 1 << 20;
