//! The gRPC service `Lease`: checks the permissions of a call, passes it to the [`Server`], and builds the response.

use crate::call::caller::Caller;
use crate::call::encode::CallResponse;
use crate::call::gate::Call;
use crate::call::refusals::{Delay, Failure};
use crate::call::request::Request;
use crate::call::resources::Resources;
use crate::call::session::{ResponseSink, StreamMethod};
use crate::methods::Method;
use crate::services::fill_revision;
use crate::status::{status, wrong_reply_type};
use api::etcdserverpb::{
    InternalRaftRequest, LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest,
    LeaseKeepAliveResponse, LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest,
    LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use apply::Reply;
use auth::Access;
use bytes::Bytes;
use grpc::{Code, Status};
use prost::Message as _;
use server::metrics::Counter;
use server::{Identity, Server};
use tokio::sync::oneshot;
use tokio::time::Instant;

limits::limit! {
    /// Maximum number of leases of a cluster; further grants are rejected. The reason is that each segment file of the
    /// store starts with a copy of all leases, and a segment cannot exceed 4 GiB.
    const LEASES_MAX: usize = 50_000_000, random_min 1_000_000;
    /// Maximum number of leases whose keys are checked for permissions at once. Writes wait during the check.
    pub(crate) const CHECKED_LEASES_MAX: usize = 1024, random_min 1;
}

/// Renews leases to their full time to live, and passes the responses to `respond` in the same order. Stops at the first
/// lease that the caller may not renew.
async fn renew_all(
    resources: &Resources,
    caller: &Caller,
    ids: &[i64],
    mut respond: impl FnMut(LeaseKeepAliveResponse),
) -> Result<(), Status> {
    let server = resources.server();
    let (mut identities, mut denial) = (Vec::with_capacity(ids.len()), None);
    // Each check waits for the apply stage, so single leases are checked only to find the one that is denied.
    let mut may_renew_all = None;
    if ids.len() > 1 && server.is_auth_enabled() {
        may_renew_all = check_renewals(resources, caller, ids).await.ok();
    }
    for id in ids {
        let checked = match &may_renew_all {
            Some(identity) => Ok(Some(identity.clone())),
            None => check_renewal(resources, caller, *id).await,
        };
        match checked {
            Ok(identity) => {
                count_renewal(caller, identity.as_ref());
                identities.push(identity);
            }
            Err(error) => {
                let delay = record_refused_renewal(resources, caller, *id, &error);
                denial = Some((error, delay));
                break;
            }
        }
    }
    // Compat: the header has the revision from before the renewal.
    let header = Some(server.headers().at(server.revision()));
    let renewed = |index: usize, ttl: Option<i64>| {
        if ttl.is_some() {
            record_client(caller, ids[index], identities[index].as_ref());
        } else {
            // The stream continues, so a delay would also affect its other leases.
            let error = api::Error::LeaseNotFound.into();
            record_refused_renewal(resources, caller, ids[index], &error);
        }
        // Compat: for a missing lease, the time to live is 0.
        respond(LeaseKeepAliveResponse { header, id: ids[index], ttl: ttl.unwrap_or(0) });
    };
    server.lease_renew_all(&ids[..identities.len()], renewed).await.map_err(status)?;

    let Some((error, delay)) = denial else { return Ok(()) };
    delay.wait().await;
    Err(error)
}

#[cfg(test)]
pub(crate) async fn renew(
    resources: &Resources,
    caller: &Caller,
    id: i64,
) -> Result<LeaseKeepAliveResponse, Status> {
    let mut last = LeaseKeepAliveResponse::default();
    renew_all(resources, caller, &[id], |response| last = response).await?;
    Ok(last)
}

/// Passes renewals through the border, and checks that the caller may write all keys of their leases. Returns the user.
///
/// The border alone decides for the lease of a tenant. Otherwise, a foreign key that root attaches would make it expire.
async fn check_renewals(
    resources: &Resources,
    caller: &Caller,
    ids: &[i64],
) -> Result<Identity, Status> {
    let requests = &Vec::from_iter(ids.iter().map(|&id| LeaseKeepAliveRequest { id }));
    let check = |_| async move {
        let identity = resources.pass_border(&requests[..], caller).await?;
        let unowned = resources.border(&identity)?.without_tenant(ids);
        let checked = check_keys(resources.server(), caller, unowned, Access::Write).await;
        Ok((identity, checked))
    };
    with_present_auth_revision(resources.server(), check).await
}

/// Repeats a step while it fails only because users or roles have changed, as `repetition.rs` does for the writes of keys.
/// `attempt` receives false at its first call, and also returns the user for which it has run.
async fn with_present_auth_revision<T, F>(
    server: &Server,
    attempt: impl Fn(bool) -> F,
) -> Result<T, Status>
where
    F: Future<Output = Result<(Identity, Result<T, Status>), Status>>,
{
    let deadline = Instant::now() + server.config().request_timeout();
    let mut is_repeated = false;
    loop {
        let (identity, result) = attempt(is_repeated).await?;
        let is_outdated =
            matches!(&result, Err(error) if *error == api::Error::AuthOldRevision.into());
        if !is_outdated || !identity.follows_auth_revision() || Instant::now() >= deadline {
            return result;
        }
        is_repeated = true;
    }
}

/// Like [`check_renewals`], for one lease. Returns the user, if authentication is enabled.
async fn check_renewal(
    resources: &Resources,
    caller: &Caller,
    id: i64,
) -> Result<Option<Identity>, Status> {
    if !resources.server().is_auth_enabled() {
        return Ok(None);
    }
    check_renewals(resources, caller, &[id]).await.map(Some)
}

fn record_refused_renewal(
    resources: &Resources,
    caller: &Caller,
    id: i64,
    error: &Status,
) -> Delay {
    let request = LeaseKeepAliveRequest { id }.encode_to_vec().into();
    Failure { resources, caller, method: Method::LeaseKeepAlive, error }
        .record(Request::Other(&request))
}

#[inline]
fn count_renewal(caller: &Caller, identity: Option<&Identity>) {
    if let Some(client) = &caller.connection.usage {
        client.count_renewal(identity.map_or("", |identity| identity.info().username));
    }
}

/// Records the caller as a client of a lease, for the statistics of the gRPC service `Usage`.
#[inline]
fn record_client(caller: &Caller, id: i64, identity: Option<&Identity>) {
    if let Some(client) = &caller.connection.usage {
        client.record_lease(id, identity.map_or("", |identity| identity.info().username));
    }
}

/// Checks that the caller is authenticated, and has `access` to every key that is attached to one of the `leases`. An
/// administrator needs no permissions for keys. Returns the user.
pub(crate) async fn check_keys(
    server: &Server,
    caller: &Caller,
    leases: impl IntoIterator<Item = i64>,
    access: Access,
) -> Result<Identity, Status> {
    // The auth revision is read again at the end, to detect a change of permissions while this function runs.
    let revision_before = server.auth().revision();
    let identity = caller.authenticated_user(server).await?;
    if server.auth().check_admin(identity.info()).is_ok() {
        return Ok(identity);
    }
    // Compat: a signed token contains the auth revision at which it was issued, and only the check of a key rejects an
    // outdated one. So an outdated token is accepted from an administrator, or if the leases have no keys.
    for ids in Vec::from_iter(leases).chunks(CHECKED_LEASES_MAX.get()) {
        server.check_leases(server.auth(), &identity, access, ids).await.map_err(status)?;
    }
    if server.auth().revision() == revision_before {
        Ok(identity)
    } else {
        Err(api::Error::AuthOldRevision.into())
    }
}

pub(crate) async fn grant(
    call: Call<'_>,
    mut grant: LeaseGrantRequest,
) -> Result<LeaseGrantResponse, Status> {
    let server = call.server();
    let identity = call.caller().authenticated_user(server).await?;
    if let Err(error) = server.check_quota(apply::GRANT_COST) {
        let (alarm_sender, alarm) = oneshot::channel();
        server.after_nospace_alarm(move || {
            // An error means that the client has disconnected.
            let _ = alarm_sender.send(());
        });
        // Respond only after the NOSPACE alarm was activated, its activation has failed, or the member has stopped.
        let _ = alarm.await;
        return Err(status(error));
    }
    if server.lease_count() >= LEASES_MAX.get() {
        let text = format!(
            "the cluster has reached its limit of {} leases: revoke some",
            LEASES_MAX.get()
        );
        return Err(Status::new(Code::ResourceExhausted, text));
    }
    if grant.id == 0 {
        grant.id = server.new_lease_id();
    }
    let _in_progress = call
        .resources()
        .rules
        .check_lease(call.caller().connection.sender(&identity), grant.id)
        .inspect_err(|error| call.resources().effects.count_call(Method::LeaseGrant, error))?;
    let _open = call.resources().open_lease_write(&grant, call.caller()).await?;
    let (header, lease_grant) = (identity.header(), Some(grant));
    let request = InternalRaftRequest { header, lease_grant, ..Default::default() };
    let Reply::LeaseGrant(mut response) = server.propose(request).await.map_err(status)? else {
        return Err(wrong_reply_type());
    };
    record_client(call.caller(), response.id, Some(&identity));
    fill_revision(server, &mut response.header);
    Ok(response)
}

pub(crate) async fn revoke(
    call: Call<'_>,
    request: LeaseRevokeRequest,
) -> Result<LeaseRevokeResponse, Status> {
    let (resources, server, caller) = (call.resources(), call.server(), call.caller());
    caller.authenticated_user(server).await?;
    let revoke = |is_repeated| async move {
        // The gate has passed only the first attempt.
        if is_repeated {
            resources.pass_border(&request, caller).await?;
        }
        let open = resources.open_lease_write(&request, caller).await;
        let _open =
            open.inspect_err(|error| resources.effects.count_call(Method::LeaseRevoke, error))?;

        let identity = caller.authenticated_user(server).await?;
        let (header, lease_revoke) = (identity.header(), Some(request));
        let entry = InternalRaftRequest { header, lease_revoke, ..Default::default() };
        Ok((identity, server.propose(entry).await.map_err(status)))
    };

    let Reply::LeaseRevoke(mut response) = with_present_auth_revision(server, revoke).await? else {
        return Err(wrong_reply_type());
    };
    fill_revision(server, &mut response.header);
    Ok(response)
}

/// A stream of renewals.
pub(crate) struct KeepAlive {
    resources: Resources,
    caller: Caller,
}

impl StreamMethod for KeepAlive {
    type Request = LeaseKeepAliveRequest;

    const ENDS_WITH_REQUESTS: bool = true;

    const BATCH_MAX: usize = 4096;

    fn open(call: Call<'_>, _: &impl ResponseSink) -> Self {
        Self { resources: call.resources().clone(), caller: call.caller().clone() }
    }

    /// A renewal waits for the check of its permissions, and for other voters.
    fn try_handle(
        &self,
        request: Self::Request,
        sink: &impl ResponseSink,
    ) -> Option<Self::Request> {
        let server = self.resources.server();
        if server.is_auth_enabled() {
            return Some(request);
        }
        let (header, id) = (Some(self.resources.headers.at(server.revision())), request.id);
        let Some(ttl) = server.try_lease_renew(id) else { return Some(request) };
        count_renewal(&self.caller, None);
        record_client(&self.caller, id, None);
        sink.send(CallResponse::KeepAlive(LeaseKeepAliveResponse { header, id, ttl }));
        None
    }

    async fn handle(
        &self,
        requests: Vec<Self::Request>,
        sink: &impl ResponseSink,
    ) -> Result<(), Status> {
        let ids: Vec<i64> = requests.into_iter().map(|request| request.id).collect();
        let respond = |response| sink.send(CallResponse::KeepAlive(response));
        let Self { resources, caller } = self;
        tokio::select! {
            biased;
            result = renew_all(resources, caller, &ids, respond) => result,
            error = caller.renewal_overdue(resources.server()), if caller.moves_renewals => Err(error),
        }
    }

    fn receive_failures(&self) -> &Counter {
        &self.resources.server().metrics().leases.receive_failures
    }
}

/// Returns the remaining time of a lease. If the client also requests the attached keys, the caller must be
/// permitted to read all of them.
pub(crate) async fn time_to_live(
    call: Call<'_>,
    LeaseTimeToLiveRequest { id, keys: with_keys }: LeaseTimeToLiveRequest,
) -> Result<LeaseTimeToLiveResponse, Status> {
    let server = call.server();
    if server.is_auth_enabled() {
        check_keys(server, call.caller(), with_keys.then_some(id), Access::Read).await?;
    }
    let times = server.lease_times(id, with_keys).await.map_err(status)?;
    if with_keys && server.is_auth_enabled() {
        // The leader may know of keys that this member did not know at the first check.
        let (identity, auth) = (call.caller().authenticated_user(server).await?, server.auth());
        if auth.check_admin(identity.info()).is_err() {
            let mut keys = times.iter().flat_map(|times| &times.keys);
            keys.try_for_each(|key| auth.check_read(identity.info(), key, &Bytes::new()))?;
        }
    }
    let mut response = match times {
        Some(times) => LeaseTimeToLiveResponse {
            header: None,
            id,
            ttl: times.ttl,
            granted_ttl: times.granted_ttl,
            keys: times.keys,
        },
        // Compat: for a missing lease, the time to live is -1.
        None => LeaseTimeToLiveResponse { id, ttl: -1, ..Default::default() },
    };
    fill_revision(server, &mut response.header);
    Ok(response)
}

/// Lists the leases except for those of other tenants, if the caller may read all keys that are attached to any of them.
pub(crate) async fn leases(
    call: Call<'_>,
    _: LeaseLeasesRequest,
) -> Result<LeaseLeasesResponse, Status> {
    let server = call.server();
    let mut ids = server.leases().await.map_err(status)?;
    if server.is_auth_enabled() {
        let identity = call.caller().authenticated_user(server).await?;
        call.resources().border(&identity)?.keep_visible_leases(&mut ids);
        check_keys(server, call.caller(), ids.iter().copied(), Access::Read).await?;
    }
    let leases = ids.into_iter().map(|id| LeaseStatus { id }).collect();
    Ok(LeaseLeasesResponse { header: Some(server.headers().at(server.revision())), leases })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::methods::Method;
    use crate::services::auth;
    use crate::testing::Member;
    use api::authpb::UserAddOptions;
    use api::etcdserverpb::{AlarmType, AuthRoleAddRequest, AuthUserAddRequest};
    use futures_util::FutureExt as _;
    use server::Config;
    use server::config::{AuthConfig, RaftConfig, StoreConfig};

    #[tokio::test]
    async fn a_full_store_grants_no_leases() {
        let config = Config {
            store: StoreConfig { quota_bytes: Some(1), ..<_>::default() },
            ..Config::default()
        };
        let (member, caller) = (Member::start_with(config).await, Caller::default());
        let call = member.call(&caller, Method::LeaseGrant).await;
        let rejected = grant(call, LeaseGrantRequest { ttl: 600, id: 1 }).await;
        assert_eq!(rejected, Err(api::Error::NoSpace.into()));
        let alarms = member.server.alarms();
        assert_eq!(alarms.first().map(|alarm| alarm.alarm), Some(AlarmType::Nospace as i32));
        member.server.stop().await;
    }

    #[tokio::test]
    async fn the_number_of_leases_is_limited() {
        let _limit = LEASES_MAX.set(2);
        let (member, caller) = (Member::start().await, Caller::default());
        let call = member.call(&caller, Method::LeaseGrant).await;
        let grant = async |id| {
            let granted = grant(call, LeaseGrantRequest { ttl: 600, id }).await;
            granted.map(drop).map_err(|status| status.code)
        };
        assert_eq!(grant(1).await, Ok(()));
        assert_eq!(grant(2).await, Ok(()));
        assert_eq!(grant(3).await, Err(Code::ResourceExhausted));
        member.server.stop().await;
    }

    /// A check fails if the auth revision changes while the check waits for the keys of the lease. The user could have
    /// lost the permission for one of these keys.
    #[tokio::test]
    async fn a_change_of_permissions_fails_a_running_check_but_not_a_later_renewal() {
        let config = Config {
            auth: AuthConfig { client_cert_auth: true, bcrypt_cost: 4, ..<_>::default() },
            ..Config::default()
        };
        let member = Member::start_with(config).await;
        let root = member.enable_auth().await;
        let call = member.call(&root, Method::UserAdd).await;
        let options = Some(UserAddOptions { no_password: true });
        let add = AuthUserAddRequest { name: "a".into(), options, ..AuthUserAddRequest::default() };
        auth::user_add(call, add).await.expect("a new user");
        grant(call, LeaseGrantRequest { ttl: 600, id: 1 }).await.expect("a new lease");
        let mut user = Caller::default();
        user.credentials.common_name = Some("a".into());
        // The test needs a check that has started and still waits for the keys. Another thread reads the keys, and
        // sometimes finishes before the first poll ends. In that case, start another check.
        let check = loop {
            let mut check = Box::pin(check_keys(&member.server, &user, [1], Access::Write));
            if check.as_mut().now_or_never().is_none() {
                break check;
            }
        };
        auth::role_add(call, AuthRoleAddRequest { name: "r".into() }).await.expect("a new role");
        assert_eq!(check.await.map(drop), Err(api::Error::AuthOldRevision.into()));
        let renewed = renew(member.resources(), &user, 1).await;
        assert_eq!(renewed.map(|response| response.ttl), Ok(600));
        member.server.stop().await;
    }

    #[tokio::test]
    async fn a_batch_ends_at_the_first_lease_whose_keys_the_user_may_not_write() {
        let config = Config {
            auth: AuthConfig { client_cert_auth: true, bcrypt_cost: 4, ..<_>::default() },
            ..Config::default()
        };
        let member = Member::start_with(config).await;
        let anonymous = Caller::default();
        for id in 1..=3 {
            let call = member.call(&anonymous, Method::LeaseGrant).await;
            grant(call, LeaseGrantRequest { ttl: 600, id }).await.unwrap();
        }
        let put =
            Some(api::etcdserverpb::PutRequest { key: "a".into(), lease: 2, ..<_>::default() });
        member.server.propose(InternalRaftRequest { put, ..<_>::default() }).await.unwrap();
        let root = member.enable_auth().await;
        let options = Some(UserAddOptions { no_password: true });
        let add = AuthUserAddRequest { name: "a".into(), options, ..AuthUserAddRequest::default() };
        auth::user_add(member.call(&root, Method::UserAdd).await, add).await.unwrap();
        let (mut user, mut responses) = (Caller::default(), Vec::new());
        user.credentials.common_name = Some("a".into());
        let respond =
            |response: LeaseKeepAliveResponse| responses.push((response.id, response.ttl));
        let result = renew_all(member.resources(), &user, &[9, 1, 2, 3], respond).await;
        assert_eq!(result, Err(api::Error::PermissionDenied.into()));
        assert_eq!(responses, [(9, 0), (1, 600)]);
        assert_eq!(member.server.metrics().leases.renewed.get(), 1);
        member.server.stop().await;
    }

    #[tokio::test]
    async fn a_stopped_member_renews_no_leases() {
        let config = Config {
            raft: RaftConfig { strict_reconfig_check: false, ..<_>::default() },
            ..Config::default()
        };
        let member = Member::start_with(config).await;
        // With a second voter, a renewal needs a confirmation of the leadership, which a stopped member cannot obtain.
        let _port = member.add_silent_voter().await;
        member.server.stop().await;
        let rejected = renew(member.resources(), &Caller::default(), 1).await;
        assert!(rejected.is_err(), "{rejected:?}");
    }

    #[tokio::test]
    async fn only_a_refused_renewal_has_a_line_in_the_audit_log() {
        let (member, log) = (Member::start().await, crate::audit::testing::TestLog::open(""));
        let anonymous = Caller::default();
        let call = member.call(&anonymous, Method::LeaseGrant).await;
        grant(call, LeaseGrantRequest { id: 29, ttl: 600 }).await.expect("a new lease");
        for id in [29, 30] {
            renew(member.resources(), &log.caller(), id).await.expect("all clients may renew");
        }
        member.enable_auth().await;
        renew(member.resources(), &log.caller(), 31).await.expect_err("there is no user");
        let line = r#""LeaseKeepAlive","request":{"lease":"1f"},"result":"rejected","error":"etcdserver: user name is empty"}"#;
        let missing = r#""LeaseKeepAlive","request":{"lease":"1e"},"result":"rejected","error":"etcdserver: requested lease not found"}"#;
        assert_eq!(log.lines(), [missing, line]);
        member.server.stop().await;
    }
}
