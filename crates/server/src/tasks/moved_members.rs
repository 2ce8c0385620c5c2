//! The task for members whose peer URLs in the flags differ from the *stored* ones in the member list, for example
//! after a move to another network, or a change from `http` to `https`.
//!
//! Each member warns about its own difference after its start. With `--initial-cluster-state auto`, it also updates its
//! stored URLs. The update needs a quorum, so such a member also looks for the others at their URLs in
//! `--initial-cluster`.
//!
//! Invariants:
//! - a URL from the flags is used only after the expected member has replied at it;
//! - stored URLs stay as they are if this member or a connected one reaches this member at one of them;
//! - a `member update` is not undone while the member runs.

use crate::config::Config;
use crate::membership::peer_urls::{PeerUrlMatcher, is_same_text};
use crate::peer_messages::Path;
use crate::peer_messages::join_all_small::join_all_small;
use crate::peers::network::parse_urls;
use crate::server::Server;
use crate::shared::change_observer::AutomaticChange;
use member::{Member, Version};
use peer::internal::PeerRequest;
use std::collections::BTreeSet;
use tokio::time::{sleep, timeout};

/// The number of consecutive checks, an election timeout apart, in which the stored URLs must fail. A proxy in front of
/// the peer port can start a moment after the member.
const FAILED_CHECKS: u32 = 3;

/// Compat: some earlier releases of etcd record a learner as a voter when its URLs are updated.
const UPDATES_LEARNERS: Version = Version { major: 3, minor: 7, patch: 0 };

/// Space for `true`, `false`, or the error text of a member that does not support the request.
const REPLY_BYTES: usize = 256;

/// Runs until no difference between the flags and the member list requires an action.
pub(crate) async fn run(server: Server) {
    tokio::join!(check_own_urls(&server), find_moved_peers(&server));
}

async fn check_own_urls(server: &Server) {
    let config = server.config();
    // A restart needs no `--initial-...` flags, so the default does not mean that the member has moved.
    if config.advertise_peer_urls == Config::default().advertise_peer_urls {
        return;
    }
    // The member list is up to date once the member is ready. But a moved member may never become ready: it may lack a
    // quorum, or need a snapshot, which the leader sends to the stored URL.
    let is_late = timeout(2 * config.election_timeout(), server.ready()).await.is_err();
    let compared = stored_urls(server);
    reconcile(server).await;
    if is_late && server.ready().await && stored_urls(server) != compared {
        reconcile(server).await;
    }
}

/// Returns this member's stored URLs, or `None` if it has not applied its own addition yet.
fn stored_urls(server: &Server) -> Option<Vec<String>> {
    server.cluster().member(server.id()).map(|own| own.peer_urls.clone())
}

/// Logs a warning if the stored URLs differ from the flag, and updates them with `auto`.
async fn reconcile(server: &Server) {
    let advertised = &server.config().advertise_peer_urls;
    let Some(stored) = stored_urls(server) else { return };
    if is_same_text(&stored, advertised) {
        return;
    }
    let lists = (stored.clone(), advertised.clone());
    let is_same =
        tokio::task::spawn_blocking(move || PeerUrlMatcher::new().is_same(&lists.0, &lists.1));
    // An error means that the runtime is shutting down.
    if is_same.await.unwrap_or(true) {
        return;
    }
    let (id, flag_urls) = (member::format_id(server.id()), advertised.join(","));
    let automatic = match server.config().bootstrap.auto_join {
        true => "This member does so itself if only the URLs of the flag lead to it",
        false => {
            "Without a quorum, restart all members with --initial-cluster-state=auto and the new --initial-cluster"
        }
    };
    // The original cluster has a member with the same id.
    let endpoints = match server.shared.history.guard().record().history.is_copy {
        true => format!(
            " --endpoints={}",
            go::shell_word(&server.config().advertise_client_urls.join(","))
        ),
        false => String::new(),
    };
    let hint = format!(
        "correct the flag, or run `etcdctl member update {id} --peer-urls={}{endpoints}`. {automatic}",
        go::shell_word(&flag_urls)
    );
    // Manual (peers): The member has moved, or the flag is outdated.
    // Remedy: Follow `hint`, or see [Change peer URLs](running.md#change-peer-urls).
    tracing::warn!(
        stored_urls = stored.join(","),
        flag_urls,
        hint,
        "--initial-advertise-peer-urls differs from the URLs in the member list"
    );
    if server.config().bootstrap.auto_join {
        update(server, &stored).await;
    }
}

/// Replaces the `stored` URLs with those of the flag. Returns when they have changed, or are found to work.
async fn update(server: &Server, stored: &[String]) {
    let (id, config) = (server.id(), server.config());
    let advertised = &config.advertise_peer_urls;
    let (mut failed_checks, mut logged_error) = (0, None);
    // Raft drops a membership change while another is in progress, so members that have moved together take turns.
    let position = server.cluster().members().filter(|member| member.id < id).count();
    let delay = config.raft.heartbeat_interval * u32::try_from(position).unwrap_or_default();
    loop {
        // The flag's URLs are checked first: until the peer port is served, the stored ones fail in any case.
        let can_update = can_propose_update(server)
            && server.urls_leading_to(id, advertised).await.len() == advertised.len();
        let is_reached = if can_update { is_reached_at_stored_url(server).await } else { None };
        if stored_urls(server).as_deref() != Some(stored) {
            return;
        }
        failed_checks = match is_reached {
            Some(true) => {
                return tracing::info!("kept the stored peer URLs, which lead to this member");
            }
            Some(false) => failed_checks + 1,
            None => 0,
        };
        if failed_checks == FAILED_CHECKS {
            let Err(error) =
                server.make_automatic_change(AutomaticChange::Update(id, advertised)).await
            else {
                return tracing::info!(
                    urls = advertised.join(","),
                    "updated the peer URLs of this member"
                );
            };
            if logged_error.as_ref() != Some(&error) {
                // Manual (peers): The cluster had no quorum, or another membership change was in progress. The member tries
                // again.
                // Remedy: See [rejected changes](running.md#rejected-changes).
                tracing::warn!(
                    error = go::error_text(&error),
                    "failed to update the peer URLs of this member"
                );
            }
            (failed_checks, logged_error) = (0, Some(error));
        }
        sleep(config.election_timeout() + delay).await;
    }
}

/// Returns true if there is a leader, all members would apply the update alike, and no other member has one of the URLs.
fn can_propose_update(server: &Server) -> bool {
    let cluster = server.cluster();
    let is_voter = cluster.voters().any(|voter| voter.id == server.id());
    let urls = &server.config().advertise_peer_urls;
    let mut others = cluster.members().filter(|member| member.id != server.id());
    *server.shared.raft.lead.borrow() != raft::NONE
        && (is_voter || cluster.version() >= Some(UPDATES_LEARNERS))
        && !others.any(|other| other.peer_urls.iter().any(|url| urls.contains(url)))
}

/// Returns whether this member or a connected one reaches this member at a stored URL, or `None` if a reply is missing.
/// Behind NAT, a URL can work for the other members only.
async fn is_reached_at_stored_url(server: &Server) -> Option<bool> {
    let request = &PeerRequest::get(&Path::Reaches(server.id()).to_string(), REPLY_BYTES);
    let connected = server.transport.peers().into_iter().filter(|(_, is_active)| *is_active);
    let requests = connected.map(|(peer, _)| async move {
        let reply =
            timeout(server.config().request_timeout(), server.transport.request(peer, request));
        let reply = reply.await.ok()?.ok()?;
        match reply.status {
            200 => serde_json::from_slice::<bool>(&reply.body).ok(),
            // Members that do not support the request open their streams only at stored URLs.
            404 => Some(server.transport.streams_attached(peer)),
            _ => None,
        }
    });
    let (own, others) =
        tokio::join!(server.reaches_at_stored_url(server.id()), join_all_small(requests));
    let is_reached = own || others.contains(&Some(true));
    (is_reached || !others.contains(&None)).then_some(is_reached)
}

/// Connects to unreachable members at the URLs that `--initial-cluster` has for their names. The list can be outdated,
/// and requests to peers contain tokens of clients, so the transport receives only URLs that lead to the right member.
async fn find_moved_peers(server: &Server) {
    if !server.config().bootstrap.auto_join {
        return;
    }
    let mut redirected = BTreeSet::new();
    loop {
        let (is_ready, cluster) = (*server.shared.life.ready.borrow(), server.cluster());
        let moved = cluster.members().map(|member| (member.id, unstored_urls(server, member)));
        let mut moved: Vec<_> = moved.filter(|(_, urls)| !urls.is_empty()).collect();
        if is_ready && moved.is_empty() {
            return;
        }
        moved.retain(|(id, _)| server.transport.active_since(*id).is_none());
        let probes = moved
            .into_iter()
            .map(|(id, urls)| async move { (id, server.urls_leading_to(id, &urls).await) });
        for (id, mut urls) in join_all_small(probes).await {
            // A URL that no longer leads to the member is withdrawn.
            let was_redirected = redirected.remove(&id);
            if !urls.is_empty() {
                redirected.insert(id);
            } else if !was_redirected {
                continue;
            }
            if let Some(member) = server.cluster().member(id) {
                urls.extend(parse_urls(&member.peer_urls));
                server.transport.update_peer(id, urls);
            }
        }
        sleep(server.config().election_timeout() / 2).await;
    }
}

/// Returns the URLs that `--initial-cluster` has for another member, and that the member list lacks.
fn unstored_urls(server: &Server, member: &Member) -> Vec<String> {
    let config = server.config();
    // Names need not be unique, and the default of `--initial-cluster` has this member's name.
    let is_other = member.id != server.id() && member.name != config.name;
    let listed = config.bootstrap.initial_cluster.urls.get(&member.name).filter(|_| is_other);
    listed.into_iter().flatten().filter(|url| !member.peer_urls.contains(url)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer_api::mock::MockMember;
    use testkit::Logs;
    use tracing::Level;

    #[tokio::test]
    async fn the_default_url_is_not_compared() {
        let other = MockMember::start(|_, _| (404, Vec::new()));
        let (_dir, server) = other.start_real_leader().await;
        let (stored, _listener) = MockMember::silent();
        server.update_member(server.id(), vec![stored.url]).await.expect("the URL is new");
        let logs = Logs::record("quorate_server");
        let has_warned = || logs.take(Level::WARN).iter().any(|line| line.contains("differs"));
        check_own_urls(&server).await;
        assert!(!has_warned());
        reconcile(&server).await;
        assert!(has_warned(), "the URLs differ");
        server.stop().await;
    }
}
