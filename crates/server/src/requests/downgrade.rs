//! Requests of clients about downgrades: validate, start and cancel. The leader completes a downgrade by itself
//! (`tasks/cluster_version.rs`).
//!
//! Invariant: a member checks a client's request against the cluster's state only after a linearizable read. The client
//! may just have started or cancelled a downgrade through another member, and this member may not have applied that
//! yet.
//!
//! Source: etcd `server/etcdserver/v3_server.go`, `server/etcdserver/version/manager.go`.

use crate::error::Error;
use crate::requests::etcd_3_4::V3_5;
use crate::requests::versions::all_can_step_down_from;
use crate::server::Server;
use api::etcdserverpb::InternalRaftRequest;
use api::membershippb::DowngradeInfoSetRequest;
use member::Version;

impl Server {
    /// Checks whether the cluster can be downgraded to a version, which has the form `X.Y` or `X.Y.Z`. Starts with a
    /// linearizable read. This function serves the action `VALIDATE` of etcd's `Downgrade` call.
    ///
    /// # Errors
    /// The errors of [`Server::validate_downgrade`] and [`Server::linearizable`].
    pub async fn check_downgrade(&self, target: &str) -> Result<Version, Error> {
        let parsed = parse(target)?;
        self.linearizable().await?;
        match (self.validate_downgrade(target), self.cluster().version()) {
            // The target is valid, so the cluster has reached that of the previous step. Unlike etcd, permit the next one.
            (Err(Error::Api(api::Error::DowngradeInProcess)), Some(version))
                if self.cluster().downgrade().target == Some(version)
                    && all_can_step_down_from(self, version).await =>
            {
                Ok(parsed)
            }
            (result, _) => result,
        }
    }

    /// Like [`Server::check_downgrade`], but without the linearizable read. The check uses only the entries that this
    /// member has applied, so its result can be out of date. Do not use it alone to serve a client's
    /// `VALIDATE` request.
    ///
    /// # Errors
    /// [`api::Error::WrongDowngradeVersionFormat`], `ClusterVersionUnavailable`,
    /// `InvalidDowngradeTargetVersion`, `DowngradeInProcess`.
    pub fn validate_downgrade(&self, target: &str) -> Result<Version, Error> {
        let target = parse(target)?;
        let cluster = self.cluster();
        let version = cluster.version().ok_or(api::Error::ClusterVersionUnavailable)?;
        // The target must be the previous minor version. Unlike etcd, reject 3.4 as a target: members of etcd 3.4 panic
        // when they apply the entry that starts a downgrade.
        if version.downgrade_target() != Some(target) || target < V3_5 {
            return Err(api::Error::InvalidDowngradeTargetVersion.into());
        }
        if cluster.downgrade().target.is_some() {
            return Err(api::Error::DowngradeInProcess.into());
        }
        Ok(target)
    }

    /// Starts a downgrade of the cluster.
    ///
    /// # Errors
    /// The errors of [`Server::check_downgrade`] and [`Server::propose`].
    pub async fn begin_downgrade(&self, target: &str) -> Result<(), Error> {
        let target = self.check_downgrade(target).await?;
        self.set_downgrade(DowngradeInfoSetRequest { enabled: true, ver: target.to_string() }).await
    }

    /// Cancels the current downgrade.
    ///
    /// # Errors
    /// [`api::Error::NoInflightDowngrade`], and the errors of [`Server::linearizable`] and [`Server::propose`].
    pub async fn cancel_downgrade(&self) -> Result<(), Error> {
        self.linearizable().await?;
        if self.cluster().downgrade().target.is_none() {
            return Err(api::Error::NoInflightDowngrade.into());
        }
        self.set_downgrade(DowngradeInfoSetRequest::default()).await
    }

    async fn set_downgrade(&self, set: DowngradeInfoSetRequest) -> Result<(), Error> {
        let downgrade_info_set = Some(set);
        let request = InternalRaftRequest { downgrade_info_set, ..InternalRaftRequest::default() };
        self.propose(request).await.map(drop)
    }
}

fn parse(target: &str) -> Result<Version, api::Error> {
    Version::parse_target(target).map_err(|_| api::Error::WrongDowngradeVersionFormat)
}
