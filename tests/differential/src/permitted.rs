//! The table of permitted differences between the responses of two correct servers.
//!
//! Each row sets a field to the same value on both sides. Otherwise, responses are compared unchanged, except for the
//! ids and terms that `server::Server` replaces.
//!
//! These differences concern only HTTP and settings, which `tests/process` compares. Their common reason is that a page
//! of any site could otherwise read and change all keys through the operator's browser.
//!
//! | Difference | etcd | Quorate |
//! |---|---|---|
//! | a request whose `Origin` is neither in `--cors` nor the server's own | is executed | gets status 403 |
//! | the `Access-Control-*` headers without `--cors`, or with an empty one | permit all origins | are absent |
//! | the defaults of `--cors` and `--host-whitelist` | `*` | empty, so that `*` is a choice |
//! | an origin without a port in `--cors`, as browsers send it | is invalid | means the default port |
//! | a request to the peer port with `Origin` or `Accept-Language` | is executed | gets status 403 |
//!
//! A denied request has no entry in Quorate's log, so that it cannot fill the disks. After one, the log indexes in a
//! status are counted from that status on.
//!
//! Quorate also ends a watch about a second after its user has lost the permission, while etcd keeps sending the values.
//! The result would depend on time, so the comparisons use `--auth-recheck-watches=false`.

use crate::Response;

/// A permitted difference.
#[derive(Clone, Copy, Debug)]
pub struct PermittedDifference {
    /// The name of the field in etcd.
    pub field: &'static str,
    /// The reason why the values can differ.
    pub reason: &'static str,
    /// Sets the field to a fixed value or order.
    mask: fn(&mut Response),
}

/// All permitted differences.
pub const PERMITTED: &[PermittedDifference] = &[
    PermittedDifference {
        field: "StatusResponse.dbSize, dbSizeInUse",
        reason: "Quorate and etcd have different file formats",
        mask: |response| {
            if let Response::Status(status) = response {
                (status.db_size, status.db_size_in_use) = (0, 0);
            }
        },
    },
    PermittedDifference {
        field: "LeaseTimeToLiveResponse.TTL",
        reason: "a second can pass between the two responses; only the sign is compared",
        mask: |response| {
            if let Response::TimeToLive(response) = response {
                response.ttl = response.ttl.signum();
            }
        },
    },
    PermittedDifference {
        field: "LeaseLeasesResponse.leases, their order",
        reason: "etcd sorts by expiry, which is random for leases that were granted at almost the \
                 same time",
        mask: |response| {
            if let Response::Leases(leases) = response {
                leases.leases.sort_by_key(|lease| lease.id);
            }
        },
    },
    PermittedDifference {
        field: "LeaseTimeToLiveResponse.keys, their order",
        reason: "etcd returns the keys in random order",
        mask: |response| {
            if let Response::TimeToLive(response) = response {
                response.keys.sort();
            }
        },
    },
    PermittedDifference {
        field: "AuthenticateResponse.token",
        reason: "tokens are random",
        mask: |response| {
            if let Response::Authenticate(login) = response {
                login.token.truncate(0);
            }
        },
    },
    PermittedDifference {
        field: "Member.peerURLs, clientURLs",
        reason: "servers have different ports; only the number of URLs is compared",
        mask: |response| {
            if let Response::Members(members) = response {
                for member in &mut members.members {
                    for url in member.peer_urls.iter_mut().chain(&mut member.client_urls) {
                        "masked".clone_into(url);
                    }
                }
            }
        },
    },
];

/// Applies [`PERMITTED`] to a response before it is compared.
pub(crate) fn mask(response: &mut Response) {
    for difference in PERMITTED {
        (difference.mask)(response);
    }
}
