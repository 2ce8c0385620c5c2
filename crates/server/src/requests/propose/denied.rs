//! Keeps requests that are certain to be denied out of the log, and so off the disks and out of the backup.
//!
//! Invariant: the client receives the error that the state machine would have returned at some moment during its call.
//! So this member catches up before it rejects a request. The check in the state machine remains.

use crate::server::Server;
use crate::shared::waiters::{Cancellation, Outcome, Waiter};
use api::etcdserverpb::{AlarmType, InternalRaftRequest};
use apply::Permissions;
use net::boxed;

impl Server {
    /// Returns true if the users and roles of this member deny a request.
    #[inline]
    pub(super) fn seems_denied(&self, request: &InternalRaftRequest) -> bool {
        self.is_auth_enabled() && self.check_entry(request, |_| false).is_err()
    }

    /// Catches up, and rejects the request if it is still denied. Otherwise, submits it.
    #[cold]
    pub(super) fn submit_unless_denied(
        &self,
        request: InternalRaftRequest,
        waiter: Waiter,
        cancellation: Option<Cancellation>,
    ) {
        let server = self.clone();
        tokio::spawn(boxed(async move {
            let data = apply::encode_request(&request);
            let checked = async {
                // Compat: the error for the size takes precedence.
                if data.len() > server.config().requests.max_request_bytes {
                    return Ok(());
                }
                server.linearizable().await?;
                let alarms = server.alarms();
                let is_active = |kind: AlarmType| alarms.iter().any(|alarm| alarm.alarm() == kind);
                Ok(server.check_entry(&request, is_active)?)
            };

            match checked.await {
                Ok(()) => _ = server.shared.submit_until(request, waiter, cancellation),
                Err(error) => waiter(Outcome { data, ..Outcome::at_once(Err(error)) }),
            }
        }));
    }

    /// Runs the checks of the state machine, except for those of the keys of leases.
    fn check_entry(
        &self,
        request: &InternalRaftRequest,
        is_active: impl Fn(AlarmType) -> bool,
    ) -> Result<(), api::Error> {
        let auth = self.auth();
        let user = apply::auth_info_of(request);
        // The entry of a user from a later auth revision can itself change the permissions (`apply/src/empty_ranges.rs`).
        if user.revision > auth.revision() {
            return Ok(());
        }
        Permissions::without_lease_checks(&auth, user).check_entry(request, is_active)
    }
}

#[cfg(test)]
mod tests {
    use crate::config::Config;
    use crate::server::Server;
    use crate::simulated::testing::{enable_auth, put};
    use api::Error;
    use api::etcdserverpb::alarm_request::AlarmAction;
    use api::etcdserverpb::{AlarmType, AuthRoleAddRequest, InternalRaftRequest, RequestHeader};

    #[tokio::test]
    async fn a_denied_request_has_the_error_of_the_state_machine_but_no_entry() {
        let dir = tempfile::tempdir().unwrap();
        let config = Config { data_dir: dir.path().to_owned(), ..Config::default() };
        let server = Server::start(config).await.unwrap();
        assert!(server.ready().await);
        for request in enable_auth() {
            server.propose(request).await.unwrap();
        }
        let revision = server.auth().revision();
        let check = async |request, username: &str, auth_revision, expected: Error| {
            let committed = server.status().committed;
            let header = Some(RequestHeader { id: 0, username: username.into(), auth_revision });
            let result = server.propose(InternalRaftRequest { header, ..request }).await;
            assert_eq!(result, Err(expected.into()));
            assert_eq!(server.status().committed, committed, "{expected}");
        };

        check(put("a", "v"), "ann", revision, Error::PermissionDenied).await;
        check(put("a", "v"), "", 0, Error::UserEmpty).await;
        check(put("a", "v"), "root", revision - 1, Error::AuthOldRevision).await;
        check(put("a", &"v".repeat(2 << 20)), "ann", revision, Error::RequestTooLarge).await;
        let auth_role_add = Some(AuthRoleAddRequest { name: "role".into() });
        let add_role = InternalRaftRequest { auth_role_add, ..<_>::default() };
        check(add_role, "ann", revision, Error::UserNotFound).await;

        server.change_alarm(AlarmAction::Activate, AlarmType::Nospace, 7).await.unwrap();
        check(put("a", "v"), "ann", revision, Error::NoSpace).await;
        server.stop().await;
    }
}
