//! Decides from the state of the member, the method and the client whether a call is served here, or redirected.
//! `sending_on.rs` carries out the waits and the redirects. Clients that are not known to repeat a call are always served.

use crate::call::sending_on::RepeatingClient;
use crate::methods::{Load, Method};
use server::Service;

/// The way of a call, provided that its request [needs a leader](needs_leader).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    /// The call starts here, and fails as with etcd if no leader appears.
    Serve,
    /// The call waits until the member serves. It is redirected if the member is cut off first.
    WaitOrRedirect,
    /// The same, unless the client seems to have no other endpoint.
    RedirectToOtherEndpoint,
}

/// Returns the way of a call. `lacks_leader` is true if the call requires a leader, and the member has none.
pub(super) fn route(
    service: Service,
    method: Method,
    client: RepeatingClient,
    lacks_leader: bool,
) -> Route {
    let is_go_watch = method == Method::Watch && client != RepeatingClient::Quorate;
    match service {
        Service::Serving => Route::Serve,
        // This member never has a leader again, so streams and calls that require a leader leave too.
        Service::LogDeleted { .. } if method.is_unary() || method.has_request_stream() => {
            Route::WaitOrRedirect
        }
        // The client has asked for the error `NoLeader`.
        _ if lacks_leader => Route::Serve,
        _ if method.is_unary() => Route::WaitOrRedirect,
        Service::CutOff { others_may_serve: true } | Service::Behind if is_go_watch => {
            Route::RedirectToOtherEndpoint
        }
        _ => Route::Serve,
    }
}

/// Returns true for the methods that wait for a leader, unless their request is serializable.
pub(super) fn needs_leader(method: Method, service: Service) -> bool {
    match method {
        Method::MoveLeader | Method::PastTimes => false,
        Method::Authenticate => service != Service::LAST_COPY,
        // An operator sends changes to a certain member, and needs its own error. The list of leases needs no quorum.
        Method::Downgrade
        | Method::MemberAdd
        | Method::MemberPromote
        | Method::MemberRemove
        | Method::MemberUpdate
        | Method::LeaseLeases => service.is_log_deleted(),
        Method::Alarm | Method::AuthStatus | Method::MemberList => true,
        _ => matches!(method.load(), Load::Read | Load::Write | Load::CountedLater),
    }
}

#[cfg(test)]
mod tests {
    use super::Route::{RedirectToOtherEndpoint, Serve, WaitOrRedirect};
    use super::*;

    #[test]
    fn each_state_has_its_routes() {
        let go = RepeatingClient::Go { timeout: None };
        let calls = [
            (Method::Put, go, false),
            (Method::Put, go, true),
            (Method::Watch, go, false),
            (Method::Watch, RepeatingClient::Quorate, false),
            (Method::Snapshot, go, false),
        ];
        let only_unary = [WaitOrRedirect, Serve, Serve, Serve, Serve];
        let with_watch = [WaitOrRedirect, Serve, RedirectToOtherEndpoint, Serve, Serve];
        for (service, expected) in [
            (Service::Serving, [Serve; 5]),
            (Service::Electing { others_may_serve: true }, only_unary),
            (Service::CutOff { others_may_serve: false }, only_unary),
            (Service::CutOff { others_may_serve: true }, with_watch),
            (Service::Behind, with_watch),
            (
                Service::LAST_COPY,
                [WaitOrRedirect, WaitOrRedirect, WaitOrRedirect, WaitOrRedirect, Serve],
            ),
        ] {
            let routes = calls
                .map(|(method, client, lacks_leader)| route(service, method, client, lacks_leader));
            assert_eq!(routes, expected, "{service:?}");
        }
    }
}
