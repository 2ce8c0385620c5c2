//! The common checks of all gRPC calls: whether this member, if it is a learner, serves the method; whether there is a
//! leader, if the client requires one; and whether the user may call the method. The implementation of each method
//! takes a [`Call`], which only [`Call::admit`] and [`Call::admit_frequent`] create. The latter does not check the
//! user, and only debug builds assert that the method allows this.

use crate::call::caller::Caller;
use crate::call::resources::Resources;
use crate::methods::{Access, Method};
use grpc::Status;
use server::Server;

/// A received call before the checks.
#[derive(Clone)]
pub(crate) struct Incoming {
    pub method: Method,
    pub resources: Resources,
    pub caller: Caller,
}

/// A call that has passed the checks. `resources` has the server and the other state that all calls share.
#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    resources: &'a Resources,
    caller: &'a Caller,
}

impl Incoming {
    /// Runs [`Call::admit`]. `serializable` is true only for a serializable range, and false for all other requests.
    pub(crate) async fn admit(&self, serializable: bool) -> Result<Call<'_>, Status> {
        Call::admit(&self.resources, &self.caller, self.method, serializable).await
    }

    /// Runs only the checks for a learner and for a missing leader. Compat: for some methods, etcd reports these errors
    /// before it decodes or validates the request, so their handlers call this function before [`Incoming::admit`].
    pub(crate) fn check_member(&self) -> Result<(), Status> {
        // `false`: the request is not a serializable range.
        check_learner_and_leader(self.resources.server(), &self.caller, self.method, false)
    }
}

impl<'a> Call<'a> {
    /// Runs all common checks. `serializable` is true for a serializable range, which a learner may serve. The user is
    /// not checked here for methods with [`Access::CheckedLater`], whose permissions depend on the request.
    pub(crate) async fn admit(
        resources: &'a Resources,
        caller: &'a Caller,
        method: Method,
        serializable: bool,
    ) -> Result<Self, Status> {
        let server = resources.server();
        check_learner_and_leader(server, caller, method, serializable)?;
        match method.access() {
            Access::User if server.is_auth_enabled() => {
                drop(caller.authenticated_user(server).await?)
            }
            Access::Admin if server.is_auth_enabled() => caller.require_admin(server).await?,
            _ => {}
        }
        resources.count_call(method, caller);
        Ok(Self { resources, caller })
    }

    /// Like [`Call::admit`], but without the check of the user, so that the frequent calls in `fast_calls` need not
    /// wait. The method must have [`Access::CheckedLater`]: the permissions are checked when the request is applied or
    /// read.
    pub(crate) fn admit_frequent(
        resources: &'a Resources,
        caller: &'a Caller,
        method: Method,
        serializable: bool,
    ) -> Result<Self, Status> {
        debug_assert_eq!(
            method.access(),
            Access::CheckedLater,
            "{method:?} needs a check of the user"
        );
        check_learner_and_leader(resources.server(), caller, method, serializable)?;
        Ok(Self { resources, caller })
    }

    pub(crate) fn resources(self) -> &'a Resources {
        self.resources
    }

    pub(crate) fn server(self) -> &'a Server {
        self.resources.server()
    }

    pub(crate) fn caller(self) -> &'a Caller {
        self.caller
    }
}

/// Rejects a call if this member is a learner that does not serve the method, or if the client requires a leader and
/// there is none.
fn check_learner_and_leader(
    server: &Server,
    caller: &Caller,
    method: Method,
    serializable: bool,
) -> Result<(), Status> {
    if server.is_learner() && !method.is_served_by_learner(serializable) {
        return Err(api::Error::NotSupportedForLearner.into());
    }
    if caller.needs_leader && !server.has_leader() {
        return Err(api::Error::NoLeader.into());
    }
    Ok(())
}
