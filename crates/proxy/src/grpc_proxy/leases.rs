//! The calls about leases in a namespace. A lease has no namespace, so the proxy reads its keys at a member, with the
//! token of the client. A lease is *foreign* if one of its keys is outside of the namespace, or if they cannot be read.
//!
//! The proxy cannot make that check and the revocation atomic. A key that is attached between them is deleted too.

use bytes::Bytes;
use client::{Client, Error, EtcdError, pb};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesOrdered;
use grpc::{Code, Status};

/// The number of leases of a list whose keys are requested concurrently.
const CONCURRENT_CHECKS_MAX: usize = 64;

/// The leases of the clients of a namespace.
#[derive(Clone, Copy)]
pub(super) struct Leases<'a> {
    pub(super) client: &'a Client,
    pub(super) namespace: &'a [u8],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ownership {
    /// All keys are in the namespace. This includes a lease without keys.
    Own,
    Foreign,
    /// The lease does not exist, or has expired. Members report no keys for it, although they may still exist.
    Missing,
}

impl Leases<'_> {
    /// Returns the remaining time of a lease, and only those of its keys that are in the namespace, without the prefix.
    pub(super) async fn time_to_live(
        self,
        request: pb::LeaseTimeToLiveRequest,
    ) -> Result<pb::LeaseTimeToLiveResponse, Status> {
        let mut response = self.client.time_to_live(request.id, request.keys).await?;
        let without_namespace = |key: &Bytes| {
            key.starts_with(self.namespace).then(|| key.slice(self.namespace.len()..))
        };
        response.keys = response.keys.iter().filter_map(without_namespace).collect();
        Ok(response)
    }

    /// Lists the leases that are not foreign.
    pub(super) async fn list(self) -> Result<pb::LeaseLeasesResponse, Status> {
        let mut response = self.client.leases().await?;
        let all = std::mem::take(&mut response.leases);

        let mut checks = FuturesOrdered::new();
        for lease in all {
            checks.push_back(self.if_own(lease));
            if checks.len() == CONCURRENT_CHECKS_MAX
                && let Some(checked) = checks.next().await
            {
                response.leases.extend(checked?);
            }
        }
        while let Some(checked) = checks.next().await {
            response.leases.extend(checked?);
        }
        Ok(response)
    }

    async fn if_own(self, lease: pb::LeaseStatus) -> Result<Option<pb::LeaseStatus>, Error> {
        Ok((self.ownership(lease.id).await? == Ownership::Own).then_some(lease))
    }

    /// Revokes a lease, unless it is foreign.
    pub(super) async fn revoke(self, id: i64) -> Result<pb::LeaseRevokeResponse, Status> {
        match self.ownership(id).await? {
            Ownership::Own => Ok(self.client.revoke(id).await?),
            Ownership::Missing => Err(EtcdError::LeaseNotFound.into()),
            Ownership::Foreign => {
                let text = "the lease has keys outside of the proxy's --namespace, or keys that the user may not read";
                Err(Status::new(Code::PermissionDenied, text))
            }
        }
    }

    async fn ownership(self, id: i64) -> Result<Ownership, Error> {
        let lease = match self.client.time_to_live(id, true).await {
            Err(error) if error.code() == Code::PermissionDenied => return Ok(Ownership::Foreign),
            result => result?,
        };

        if lease.keys.iter().any(|key| !key.starts_with(self.namespace)) {
            return Ok(Ownership::Foreign);
        }
        Ok(if lease.ttl < 0 { Ownership::Missing } else { Ownership::Own })
    }
}
