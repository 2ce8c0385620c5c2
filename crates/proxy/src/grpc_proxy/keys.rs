//! Executes calls that access keys with the proxy's own client, instead of forwarding them. A *view* is a wrapper
//! around that client. Flags select the views: `--namespace` adds a prefix to the keys, `--experimental-leasing-prefix`
//! caches them, and `--experimental-serializable-ordering` repeats a read whose revision is lower than that of an
//! earlier response.
//!
//! Compat: for each cached key, the leasing view writes an owner key to the cluster. As in etcd, the owner keys are in
//! the namespace too.

use super::budget::Account;
use super::leases::Leases;
use super::messages::{self, Messages};
use super::reservation::Reservation;
use api::schema::Method;
use bytes::Bytes;
use client::pb::{self, request_op::Request};
use client::{Client, Kv, Leasing, Namespace, Ordered};
use grpc::{Code, Status};
use h2::server::SendResponse;
use http::HeaderMap;
use net::boxed;
use std::future::poll_fn;
use std::sync::Arc;

/// The views through which clients access keys.
#[derive(Debug)]
pub(super) struct KeyViews {
    /// The `Client` for the proxy's own requests to the members: shared watches, leasing, health checks and the like.
    /// It has a time limit.
    pub(super) client: Client,
    /// The `Client` that executes the calls that the proxy receives. It has no time limit: a call ends when the remote
    /// caller stops waiting.
    pub(super) call_client: Client,
    /// The prefix that is added to each key; empty if there is no namespace.
    pub(super) namespace: String,
    /// Ensures that serializable reads never return older data than earlier responses. Unused if `leasing` is set.
    pub(super) ordered: Option<Ordered<Client>>,
    /// Caches the keys that clients read (`--experimental-leasing-prefix`).
    pub(super) leasing: Option<Leasing>,
}

/// Returns the auth token of a call.
pub(super) fn token(headers: &HeaderMap) -> Option<&str> {
    headers.get("token").or_else(|| headers.get("authorization"))?.to_str().ok()
}

impl KeyViews {
    /// Returns true if a view applies to the call, so that [`respond`](KeyViews::respond) must decode and execute it.
    pub(super) fn must_parse(&self, path: &str) -> bool {
        let has_views = self.is_exclusive() || self.ordered.is_some();
        let key_methods = ["Range", "RangeStream", "Put", "DeleteRange", "Txn"];
        let method = path.strip_prefix("/etcdserverpb.KV/");
        // All other methods for leases can reveal or delete keys. That includes those that the proxy does not know.
        let concerns_keys = |method: &str| !["LeaseGrant", "LeaseKeepAlive"].contains(&method);
        let lease_method = path.strip_prefix("/etcdserverpb.Lease/");
        method.is_some_and(|method| has_views && key_methods.contains(&method))
            || (!self.namespace.is_empty() && lease_method.is_some_and(concerns_keys))
    }

    /// Returns true if the proxy must control the access to keys: because its clients are restricted to a namespace, or
    /// because it caches keys and must see all changes. KV calls must then use these views, and unknown methods are
    /// rejected. Watches, locks and elections do not use the views, and apply the namespace themselves.
    pub(super) fn is_exclusive(&self) -> bool {
        !self.namespace.is_empty() || self.leasing.is_some()
    }

    /// Executes a call, and responds to the client.
    pub(super) async fn respond(
        &self,
        path: &str,
        headers: &HeaderMap,
        messages: Messages,
        mut responder: SendResponse<Bytes>,
        account: &Arc<Account>,
    ) {
        let result = tokio::select! {
            result = self.execute_within_budget(path, token(headers), messages, account) => result,
            // The client has canceled the call, or its deadline has passed.
            _ = poll_fn(|context| responder.poll_reset(context)) => return,
        };
        messages::respond(responder, result, account).await;
    }

    async fn execute_within_budget(
        &self,
        path: &str,
        token: Option<&str>,
        mut messages: Messages,
        account: &Arc<Account>,
    ) -> Result<Bytes, Status> {
        let call = ParsedCall::read(path, &mut messages).await?;
        let reservation = Reservation::new(account, call.is_read());
        loop {
            let executing = boxed(self.execute(call.clone(), token));
            if let Some(response) = reservation.attempt(executing).await? {
                return Ok(response);
            }
        }
    }

    /// Returns the encoded response.
    async fn execute(&self, call: ParsedCall, token: Option<&str>) -> Result<Bytes, Status> {
        let client = match token {
            Some(token) => self.call_client.with_token(token)?,
            None => self.call_client.clone(),
        };

        let leases = Leases { client: &client, namespace: self.namespace.as_bytes() };
        Ok(match call {
            ParsedCall::Keys(call) => self.execute_in_views(&client, call, token.is_some()).await?,
            ParsedCall::TimeToLive(request) => {
                messages::frame(&leases.time_to_live(request).await?)
            }
            ParsedCall::Leases => messages::frame(&leases.list().await?),
            ParsedCall::Revoke(request) => messages::frame(&leases.revoke(request.id).await?),
        })
    }

    async fn execute_in_views(
        &self,
        client: &Client,
        call: KeyCall,
        has_token: bool,
    ) -> Result<Bytes, Status> {
        match (&self.leasing, &self.ordered) {
            // The cache cannot check the permissions of a user.
            (Some(_), _) if has_token => {
                let text =
                    "a proxy with --experimental-leasing-prefix rejects calls with an auth token";
                Err(Status::new(Code::FailedPrecondition, text))
            }
            (Some(leasing), _) => self.execute_in_namespace(leasing.clone(), call).await,
            (None, Some(ordered)) => {
                // `of` returns a view that uses `client`, and shares the highest known revision with `ordered`.
                self.execute_in_namespace(ordered.of(client.clone()), call).await
            }
            (None, None) => self.execute_in_namespace(client.clone(), call).await,
        }
    }

    async fn execute_in_namespace<K: Kv>(&self, store: K, call: KeyCall) -> Result<Bytes, Status> {
        if self.namespace.is_empty() {
            call_store(&store, call).await
        } else {
            call_store(&Namespace::new(store, self.namespace.as_str()), call).await
        }
    }
}

/// A call that the proxy executes itself, with its request.
#[derive(Clone)]
enum ParsedCall {
    Keys(KeyCall),
    TimeToLive(pb::LeaseTimeToLiveRequest),
    Leases,
    Revoke(pb::LeaseRevokeRequest),
}

/// A call of the service KV.
#[derive(Clone)]
enum KeyCall {
    Range(pb::RangeRequest),
    RangeStream(pb::RangeRequest),
    Put(pb::PutRequest),
    DeleteRange(pb::DeleteRangeRequest),
    Txn(pb::TxnRequest),
}

impl ParsedCall {
    async fn read(path: &str, messages: &mut Messages) -> Result<ParsedCall, Status> {
        Ok(match path.strip_prefix("/etcdserverpb.").unwrap_or_default() {
            "KV/Range" => Self::Keys(KeyCall::Range(messages.one().await?)),
            "KV/RangeStream" => Self::Keys(KeyCall::RangeStream(messages.one().await?)),
            "KV/Put" => Self::Keys(KeyCall::Put(messages.one().await?)),
            "KV/DeleteRange" => Self::Keys(KeyCall::DeleteRange(messages.one().await?)),
            "KV/Txn" => Self::Keys(KeyCall::Txn(messages.one().await?)),
            "Lease/LeaseTimeToLive" => Self::TimeToLive(messages.one().await?),
            "Lease/LeaseLeases" => {
                messages.one().await.map(|_: pb::LeaseLeasesRequest| Self::Leases)?
            }
            "Lease/LeaseRevoke" => Self::Revoke(messages.one().await?),
            _ => return Err(Status::new(Code::Unimplemented, "unknown method")),
        })
    }

    /// Returns true if the call changes nothing, so that it can be repeated.
    fn is_read(&self) -> bool {
        match self {
            Self::Keys(KeyCall::Range(_) | KeyCall::RangeStream(_))
            | Self::TimeToLive(_)
            | Self::Leases => true,
            Self::Keys(KeyCall::Put(_) | KeyCall::DeleteRange(_)) | Self::Revoke(_) => false,
            Self::Keys(KeyCall::Txn(txn)) => is_read_only(txn),
        }
    }
}

fn is_read_only(txn: &pb::TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).all(|operation| match &operation.request {
        None | Some(Request::RequestRange(_)) => true,
        Some(Request::RequestPut(_) | Request::RequestDeleteRange(_)) => false,
        Some(Request::RequestTxn(nested)) => is_read_only(nested),
    })
}

/// The methods by which a client could get the keys of all namespaces: directly, or as a member of its own.
pub(super) const WHOLE_STORE_METHODS: [&str; 3] = [
    "/etcdserverpb.Maintenance/Snapshot",
    "/etcdserverpb.Cluster/MemberAdd",
    "/etcdserverpb.Cluster/MemberUpdate",
];

/// Services that the proxy forwards even if it restricts the access to keys.
const CLUSTER_SERVICES: [&str; 5] = [
    "etcdserverpb.Auth/",
    "etcdserverpb.Cluster/",
    "etcdserverpb.Lease/",
    "etcdserverpb.Maintenance/",
    "grpc.health.v1.Health/",
];

/// Returns true for a method that concerns the whole cluster: `Compact`, and the methods of `CLUSTER_SERVICES`. Returns
/// false for unknown paths, because a member may serve keys there, as its JSON gateway does.
///
/// The proxy handles a few of these methods itself, such as `LeaseRevoke` with a namespace, so the caller must
/// check for those first. The others are forwarded, even with a namespace or leasing.
pub(super) fn is_cluster_wide_method(path: &str) -> bool {
    let method = path.strip_prefix('/').and_then(Method::by_name);
    method.is_some_and(|Method { name, .. }| {
        *name == "etcdserverpb.KV/Compact"
            || CLUSTER_SERVICES.iter().any(|service| name.starts_with(service))
    })
}

/// Executes a call of the service KV on `store`, and returns the encoded response. `RangeStream` responds with the
/// whole range in a single message.
async fn call_store<K: Kv>(store: &K, call: KeyCall) -> Result<Bytes, Status> {
    Ok(match call {
        KeyCall::Range(request) => messages::frame(&store.range(request).await?),
        KeyCall::RangeStream(request) => {
            let range_response = Some(store.range(request).await?);
            messages::frame(&pb::RangeStreamResponse { range_response })
        }
        KeyCall::Put(request) => messages::frame(&store.put_request(request).await?),
        KeyCall::DeleteRange(request) => messages::frame(&store.delete_range(request).await?),
        KeyCall::Txn(request) => messages::frame(&store.txn_request(request).await?),
    })
}

#[cfg(test)]
mod tests {
    use super::super::locks::is_lock_or_election_method;
    use super::*;
    use api::schema::METHODS;

    /// Fails if a new method is added without a decision on how a proxy with a namespace treats it.
    #[test]
    fn a_namespace_applies_to_all_methods_with_keys() {
        let client = Client::connect(["127.0.0.1:1"]).expect("the address is valid");
        let (call_client, namespace) = (client.clone(), "ns/".to_owned());
        let keys = KeyViews { client, call_client, namespace, ordered: None, leasing: None };
        for Method { name, .. } in METHODS {
            let path = format!("/{name}");
            let uses_namespace = keys.must_parse(&path)
                || is_lock_or_election_method(&path)
                || path == "/etcdserverpb.Watch/Watch";
            // A proxy with a namespace rejects the calls of Quorate's own services.
            let is_rejected = name.starts_with("quoratepb.") && !is_cluster_wide_method(&path);
            let is_decided = uses_namespace || is_cluster_wide_method(&path) || is_rejected;
            assert!(
                is_decided,
                "{name}: does it concern keys? Then the namespace must apply to it"
            );
        }
        for path in ["/v3/kv/range", "/etcdserverpb.KV/Range/", "//etcdserverpb.KV/Range", "/"] {
            assert!(!is_cluster_wide_method(path), "{path}");
        }
    }
}
