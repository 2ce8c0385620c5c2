//! Maintenance calls. Most of them concern only the contacted member, which [`Client::at`] selects.
//!
//! This file also has `range_stream`, a call of the KV service whose response arrives in parts, as a snapshot does.

use crate::download::Download;
use crate::method::{Method, STATUS};
use crate::{Client, Result};
use api::etcdserverpb as pb;
use api::etcdserverpb::alarm_request::AlarmAction;
use api::etcdserverpb::downgrade_request::DowngradeAction;

const ALARM: Method = Method::repeatable("/etcdserverpb.Maintenance/Alarm");
/// Without a timeout, a member of Quorate would respond after a few seconds, and continue in the background.
const DEFRAGMENT: Method = Method {
    sends_timeout: true,
    ..Method::not_repeatable("/etcdserverpb.Maintenance/Defragment")
};
const HASH: Method = Method::repeatable("/etcdserverpb.Maintenance/Hash");
const HASH_KV: Method = Method::repeatable("/etcdserverpb.Maintenance/HashKV");
const MOVE_LEADER: Method = Method::repeatable("/etcdserverpb.Maintenance/MoveLeader");
const DOWNGRADE: Method = Method::not_repeatable("/etcdserverpb.Maintenance/Downgrade");
const SNAPSHOT: &str = "/etcdserverpb.Maintenance/Snapshot";
const RANGE_STREAM: &str = "/etcdserverpb.KV/RangeStream";

impl Client {
    /// Returns the status of the contacted member, with its version, size, leader and alarms.
    ///
    /// # Errors
    /// Any [`Error`](crate::Error) of a call, for example a timeout.
    pub async fn status(&self) -> Result<pb::StatusResponse> {
        self.caller().unary(STATUS, &pb::StatusRequest {}).await
    }

    /// Releases unused disk space of the contacted member. If the work outlasts the client's timeout, a member of Quorate
    /// responds shortly before that, and continues in the background.
    ///
    /// # Errors
    /// Any [`Error`](crate::Error) of a call, for example a timeout.
    pub async fn defragment(&self) -> Result<pb::DefragmentResponse> {
        self.caller().unary(DEFRAGMENT, &pb::DefragmentRequest {}).await
    }

    /// Like [`Client::defragment`], but reports whether the work continues.
    ///
    /// # Errors
    /// Those of [`Client::defragment`].
    pub async fn defragment_with_progress(&self) -> Result<api::DefragmentProgress> {
        self.caller().unary(DEFRAGMENT, &pb::DefragmentRequest {}).await
    }

    /// Returns the active alarms.
    ///
    /// # Errors
    /// Any [`Error`](crate::Error) of a call, for example a timeout.
    pub async fn alarms(&self) -> Result<pb::AlarmResponse> {
        let request = pb::AlarmRequest { action: AlarmAction::Get.into(), ..Default::default() };
        self.caller().unary(ALARM, &request).await
    }

    /// Deactivates an alarm of a member.
    ///
    /// # Errors
    /// Any [`Error`](crate::Error) of a call, for example a timeout.
    pub async fn disarm(&self, alarm: pb::AlarmMember) -> Result<pb::AlarmResponse> {
        let pb::AlarmMember { member_id, alarm } = alarm;
        let action = AlarmAction::Deactivate.into();
        self.caller().unary(ALARM, &pb::AlarmRequest { action, member_id, alarm }).await
    }

    /// Returns the hash of all data of the contacted member.
    ///
    /// # Errors
    /// Any [`Error`](crate::Error) of a call, for example a timeout.
    pub async fn hash(&self) -> Result<pb::HashResponse> {
        self.caller().unary(HASH, &pb::HashRequest {}).await
    }

    /// Returns the hash of the contacted member's keys up to a revision; 0 means the latest one. Members with the same
    /// data and the same compact revision have the same hash.
    ///
    /// # Errors
    /// [`Error::Refused`](crate::Error::Refused), if the revision was compacted or does not exist yet.
    pub async fn hash_kv(&self, revision: i64) -> Result<pb::HashKvResponse> {
        self.caller().unary(HASH_KV, &pb::HashKvRequest { revision }).await
    }

    /// Transfers the leadership to another member. The request must be sent to the leader.
    ///
    /// # Errors
    /// [`Error::Refused`](crate::Error::Refused), if the contacted member is not the leader. This error can also follow
    /// a successful transfer, because the client repeats the request if the response is lost.
    pub async fn move_leader(&self, target_id: u64) -> Result<pb::MoveLeaderResponse> {
        self.caller().unary(MOVE_LEADER, &pb::MoveLeaderRequest { target_id }).await
    }

    /// Validates, enables or cancels a downgrade to an older version.
    ///
    /// # Errors
    /// [`Error::Refused`](crate::Error::Refused), if the cluster cannot be downgraded to this version.
    pub async fn downgrade(
        &self,
        action: DowngradeAction,
        version: impl Into<String>,
    ) -> Result<pb::DowngradeResponse> {
        let (action, version) = (action.into(), version.into());
        self.caller().unary(DOWNGRADE, &pb::DowngradeRequest { action, version }).await
    }

    /// Downloads a copy of all data of the contacted member: a database file for `quorate restore` and `etcdutl
    /// snapshot restore`.
    ///
    /// # Errors
    /// Any [`Error`](crate::Error) of a call, for example a timeout.
    pub async fn snapshot(&self) -> Result<Snapshot> {
        Ok(Snapshot(Download::start(self.caller(), SNAPSHOT, &pb::SnapshotRequest {}).await?))
    }

    /// Reads a range in parts, for more keys than fit into memory. Servers support this since etcd 3.7.
    ///
    /// # Errors
    /// Any [`Error`](crate::Error) of a call, for example a timeout.
    pub async fn range_stream(&self, request: pb::RangeRequest) -> Result<RangeStream> {
        Ok(RangeStream(Download::start(self.caller(), RANGE_STREAM, &request).await?))
    }
}

/// A snapshot that is being downloaded. Its last 32 bytes are the SHA-256 hash of the preceding bytes. The client does
/// not verify this hash; the caller should.
#[derive(Debug)]
pub struct Snapshot(Download);

impl Snapshot {
    /// Returns the next part, or `None` after the last one. Cancel safe: if the future is dropped, no part is lost.
    ///
    /// # Errors
    /// If the connection is lost, or the server rejects the request. The snapshot is then incomplete.
    pub async fn next(&mut self) -> Result<Option<pb::SnapshotResponse>> {
        self.0.next().await
    }
}

/// A range that is being read in parts.
#[derive(Debug)]
pub struct RangeStream(Download);

impl RangeStream {
    /// Returns the next part, or `None` after the last one. Cancel safe: if the future is dropped, no part is lost.
    ///
    /// # Errors
    /// If the connection is lost, or the server rejects the request.
    pub async fn next(&mut self) -> Result<Option<pb::RangeResponse>> {
        let part: Option<pb::RangeStreamResponse> = self.0.next().await?;
        Ok(part.map(|part| part.range_response.unwrap_or_default()))
    }
}
