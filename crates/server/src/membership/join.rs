//! Requests to other members before the first start of a member. A member that joins an existing cluster gets its id
//! from them, and its flags must match the membership ([`JoinedCluster::request`]). A member of a new cluster checks
//! that it is really new ([`check_new`], [`check_not_added`]).
//!
//! Invariant: a member without a log never uses the id of a member that has been active. That member may have voted and
//! acknowledged entries, and an emptied disk has no record of them ([`was_active`]). This can only be enforced if a
//! member that knows of the earlier activity replies.
//!
//! Source: etcd `server/etcdserver/cluster_util.go`, `api/membership/cluster.go:
//! ValidateClusterAndAssignIDs`.

use crate::config::Config;
use crate::error::Fatal;
use crate::membership::initial_members::InitialMembers;
use crate::membership::peer_urls::{PeerUrlMatcher, is_same_text};
use crate::peer_messages::join_all_small::join_all_small;
use crate::peer_messages::{Path, Versions, is_decided};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use member::{InitialCluster, Member, Version};
use net::{Address, Dialer, Endpoint};
use peer::PeerUrl;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::net::lookup_host;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

limits::limit! {
    /// Time that a member which joins a cluster waits for the reply of each other member.
    const JOIN_REPLY_TIMEOUT: Duration = Duration::from_secs(10), random_min Duration::from_secs(2);
    /// Time that a member of a new cluster waits for the reply of each other initial member. It is short, because most
    /// of them have not started either. A joining member waits equally long for further replies after one has matched.
    const NEW_CLUSTER_REPLY_TIMEOUT: Duration = Duration::from_secs(1), random_min Duration::from_millis(100);
    /// Time for which a member that joins a cluster repeats its requests if the replies are inconclusive: some
    /// members do not reply and the other replies do not match its flags, or the replies contain different ids for it.
    /// If no member replies, only [`OWN_NAME_TIME`] applies.
    const JOIN_RETRY_TIME: Duration = Duration::from_secs(3), random_min Duration::from_millis(1);
}

/// Time for which a joining member repeats requests without any reply, if its own name did not resolve at its start. etcd
/// waits equally long for the names of members.
const OWN_NAME_TIME: Duration = Duration::from_secs(30);
const OWN_NAME_PAUSE: Duration = Duration::from_secs(1);

/// Time before the requests are repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

limits::limit! {
    /// Maximum size in bytes of a reply with the members of a cluster that this member joins. Each member takes a few
    /// hundred bytes.
    pub(crate) const MEMBERS_REPLY_BYTES_MAX: usize = 16 << 20, random_min 64 << 10;
}

/// The members and the version of a cluster, as one of its members reports them.
pub type MemberList = (Vec<Member>, Option<Version>);

/// Requests the lists of the other initial members, all at the same time. Those that do not reply are assumed to start
/// for the first time too.
pub(crate) async fn request_founders(dialer: &Dialer, urls: &[String]) -> Vec<MemberList> {
    let timeout = NEW_CLUSTER_REPLY_TIMEOUT.get();
    let replies = join_all_small(urls.iter().map(|url| async move {
        let (_, members) = request_members(dialer, url, timeout).await.ok()?;
        Some((members, request_version(dialer, url, timeout).await))
    }));
    replies.await.into_iter().flatten().collect()
}

/// Checks that no other initial member reports this member as having been active. An operator may start a member with
/// its original command line after its disk was emptied. All lists count, because a single member can lag behind.
///
/// # Errors
/// [`Fatal::Forgotten`] if this member has been active, and so has lost its data.
pub(crate) fn check_new(
    config: &Config,
    initial: &InitialMembers,
    lists: &[MemberList],
) -> Result<(), Fatal> {
    let id = initial.own_member().id;
    lists
        .iter()
        .try_for_each(|(members, version)| check_never_active(config, id, members, *version))
}

/// Checks that no other initial member expects this one in a running cluster: as a learner, or as a voter that has never
/// started. `member add` gives such a member another id than the flags do.
///
/// A started voter with another id proves nothing, because a new cluster can replace an old one host by host.
///
/// # Errors
/// [`Fatal::Refused`].
pub(crate) fn check_not_added(
    config: &Config,
    initial: &InitialMembers,
    lists: &[MemberList],
) -> Result<(), Fatal> {
    let own = initial.own_member();
    let is_own_url =
        |url: &String| own.peer_urls.contains(url) || config.advertise_peer_urls.contains(url);
    let is_added = |member: &&Member| {
        member.id != own.id
            && (member.is_learner || !member.is_started())
            && member.peer_urls.iter().any(is_own_url)
    };
    let mut members = lists.iter().flat_map(|(members, _)| members);
    let Some(added) = members.find(is_added) else { return Ok(()) };

    let reason = format!(
        "this member would create a cluster of its own, but it was added to a running one, as the {} {:x} at {}. Start \
         it with --initial-cluster-state=existing. To create a new cluster, first stop the members of that one",
        if added.is_learner { "learner" } else { "voter" },
        added.id,
        added.peer_urls.join(",")
    );
    Err(Fatal::Refused { field: "initial-cluster-state", reason })
}

/// Returns true if a member may have voted or acknowledged entries. Another member has reported `member` and
/// `cluster_version`.
///
/// A member publishes its name and its client URLs, if it has any, at its first start. So there are two signs of a
/// start:
///
/// - The member has client URLs.
/// - The member has a name, and the cluster's version is above `member::MIN_VERSION`. The name alone is not enough,
///   because initial members have one before they start. The version rises only after all of them have started.
pub(crate) fn was_active(member: &Member, cluster_version: Option<Version>) -> bool {
    let all_have_started = cluster_version.as_ref().is_some_and(is_decided);
    // `is_started` only checks that the member has a name.
    !member.client_urls.is_empty() || (member.is_started() && all_have_started)
}

/// Rejects the id of a member that has been active.
///
/// If this member is configured with client URLs, the check looks only for published client URLs, and ignores the
/// cluster's version. The version can be misleading: if the other members were restored from a backup and this one was
/// not, the cluster has a version although this member has never started. As a result, the check misses an earlier
/// start without client URLs if the flags now have some.
pub(crate) fn check_never_active(
    config: &Config,
    id: u64,
    members: &[Member],
    cluster_version: Option<Version>,
) -> Result<(), Fatal> {
    let cluster_version = cluster_version.filter(|_| config.advertise_client_urls.is_empty());
    let mut members = members.iter();
    let active = members.find(|member| member.id == id && was_active(member, cluster_version));
    active.map_or(Ok(()), |member| {
        Err(Fatal::Forgotten {
            id,
            name: config.name.clone(),
            peer_urls: member.peer_urls.join(","),
            path: config.wal_dir.clone().unwrap_or_else(|| config.data_dir.clone()),
        })
    })
}

/// The identity of this member in the cluster that it joins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinedCluster {
    /// The id of this member.
    pub id: u64,
    /// The id of the cluster.
    pub cluster_id: u64,
    /// The cluster's version, if it has one.
    pub version: Option<Version>,
    /// All members.
    pub members: Vec<Member>,
}

impl JoinedCluster {
    /// Requests the membership from the other members in `--initial-cluster`, and compares it with the flags. A member
    /// that lags behind may not know this member yet, or may still list a removed member with the same URLs. So it is
    /// enough if one reply matches, and no reply shows that this member's id has been active.
    ///
    /// # Errors
    /// [`Fatal::Setting`] if no member replies, the flags list other members than the cluster has, the replies keep
    /// reporting different ids for this member, or the cluster's version is too new. [`Fatal::Forgotten`] if this
    /// member's id has been active.
    pub(crate) async fn request(config: &Config, dialer: &Dialer) -> Result<JoinedCluster, Fatal> {
        let others =
            config.bootstrap.initial_cluster.urls.iter().filter(|(name, _)| **name != config.name);
        let others: Vec<&String> = others.flat_map(|(_, urls)| urls).collect();
        let (start, has_late_name) = (Instant::now(), has_unknown_name(config).await);
        loop {
            let replies = Replies::gather(config, dialer, &others).await;
            if replies.clusters.is_empty() && has_late_name && start.elapsed() < OWN_NAME_TIME {
                sleep(OWN_NAME_PAUSE).await;
                continue;
            }
            if let Some(joined) = replies.evaluate(config, start.elapsed())? {
                return Ok(joined);
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Finds this member in the membership that another member reported. Blocks if a host name must be looked up.
    pub(crate) fn from_members(
        config: &Config,
        cluster_id: u64,
        members: Vec<Member>,
        version: Option<Version>,
    ) -> Result<JoinedCluster, Fatal> {
        let ids =
            match_by_urls(&config.bootstrap.initial_cluster, &members, PeerUrlMatcher::new())?;
        let own = ids.iter().find(|(name, _)| *name == config.name);
        let &(_, id) = own.ok_or_else(|| {
            initial_cluster_error(format!(
                "couldn't find local name {:?} in the initial cluster configuration",
                config.name
            ))
        })?;
        // Compat: etcd lets a member with an emptied disk start under its old id. That member then panics as soon as
        // the leader relies on entries that it has lost.
        check_never_active(config, id, &members, version)?;
        Self::new(id, cluster_id, version, members)
    }

    /// Returns the identity of member `id`. Fails if the cluster's major and minor version is newer than this server's.
    pub(crate) fn new(
        id: u64,
        cluster_id: u64,
        version: Option<Version>,
        members: Vec<Member>,
    ) -> Result<JoinedCluster, Fatal> {
        let server_version = member::SERVER_VERSION.major_minor();
        let is_newer = |version: &Version| version.major_minor() > server_version;
        if let Some(version) = version.filter(is_newer) {
            let reason = format!(
                "incompatible with current running cluster: the cluster version is {version}, but the server version is {server_version}"
            );
            return Err(Fatal::Refused { field: "initial-cluster-state", reason });
        }
        Ok(JoinedCluster { id, cluster_id, version, members })
    }

    /// Returns all members except this one.
    pub(crate) fn other_members(&self) -> Vec<Member> {
        self.members.iter().filter(|member| member.id != self.id).cloned().collect()
    }
}

/// The replies of the other members to one round of requests.
#[derive(Default)]
struct Replies {
    /// This member's identity, from each reply that matches the flags.
    matches: Vec<JoinedCluster>,
    /// The members and the version of the cluster, from each reply.
    clusters: Vec<MemberList>,
    /// The error from the last reply that was not accepted, usually because it does not match the flags.
    mismatch: Option<Fatal>,
    /// The URLs without a reply, each with the reason.
    failures: Vec<String>,
}

impl Replies {
    /// Requests the membership from all URLs at once.
    async fn gather(config: &Config, dialer: &Dialer, urls: &[&String]) -> Self {
        let requests = urls.iter().map(|url| async move {
            (url, request_members(dialer, url, JOIN_REPLY_TIMEOUT.get()).await)
        });
        let (mut pending, mut replies) =
            (requests.collect::<FuturesUnordered<_>>(), Self::default());
        loop {
            // Before the first match, wait longer than the timeout of the requests, so that each reports its own error.
            // After a match, the other replies can still show that this member has been active. But wait for each of
            // them only as long as a running member needs to reply, which is the short timeout of `request_founders`.
            let reply_timeout = if replies.matches.is_empty() {
                JOIN_REPLY_TIMEOUT.get() * 2
            } else {
                NEW_CLUSTER_REPLY_TIMEOUT.get()
            };
            let Ok(Some((url, reply))) = timeout(reply_timeout, pending.next()).await else {
                return replies;
            };
            match reply {
                Ok((cluster_id, members)) => {
                    let version = request_version(dialer, url, JOIN_REPLY_TIMEOUT.get()).await;
                    replies.clusters.push((members.clone(), version));
                    let config = config.clone();
                    let joined = spawn_blocking(move || {
                        JoinedCluster::from_members(&config, cluster_id, members, version)
                    });
                    match joined.await.map_err(Fatal::ended("start")).flatten() {
                        Ok(joined) => replies.matches.push(joined),
                        Err(error) => replies.mismatch = Some(error),
                    }
                }
                Err(reason) => {
                    // Manual (peers): A new member received no member list from this URL. One URL that responds is enough.
                    // Remedy: If the start fails, correct the URL, or start the other members.
                    tracing::warn!(%url, reason, "failed to get the members from a peer");
                    replies.failures.push(format!("{url}: {reason}"));
                }
            }
        }
    }

    /// Returns this member's identity, or `None` if the requests must be repeated. `waited` is the time since the first
    /// round started.
    fn evaluate(self, config: &Config, waited: Duration) -> Result<Option<JoinedCluster>, Fatal> {
        let Self { mut matches, clusters, mismatch, failures } = self;
        let may_retry = waited < JOIN_RETRY_TIME.get();
        if let Some(joined) = matches.pop() {
            let mut others = matches.iter().map(|other| other.id);
            if let Some(other) = others.find(|id| *id != joined.id) {
                // This member replaces a removed one with the same URLs, and a member that lags behind still reports
                // the id of the removed one.
                if may_retry {
                    return Ok(None);
                }
                return Err(initial_cluster_error(format!(
                    "the other members report different ids of this member, {other:x} and {:x}: start it again when \
                     all of them have the current membership",
                    joined.id
                )));
            }
            clusters.iter().try_for_each(|(members, version)| {
                check_never_active(config, joined.id, members, *version)
            })?;
            return Ok(Some(joined));
        }
        match mismatch {
            // The members that did not reply may have a newer membership.
            Some(_) if !failures.is_empty() && may_retry => Ok(None),
            Some(error) => Err(error),
            None => Err(initial_cluster_error(format!(
                "cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs ({})",
                failures.join("; ")
            ))),
        }
    }
}

/// Returns true if the host of one of this member's peer URLs with TLS does not resolve. Until it does, the other members
/// reject a certificate with that name.
async fn has_unknown_name(config: &Config) -> bool {
    for url in config.advertise_peer_urls.iter().filter_map(|url| Address::parse(url).ok()) {
        if let (true, Endpoint::Tcp(authority)) = (url.secure, &url.endpoint)
            && lookup_host(authority).await.is_err()
        {
            return true;
        }
    }
    false
}

/// Returns the names and ids of the members that the flags list. They are matched by their peer URLs, because a member
/// has no name before its first start.
///
/// URLs are first compared as text. Host names are only looked up for the remaining members, and such a match must be
/// unique, because all host names may resolve to the same address, for example that of a proxy.
fn match_by_urls<'a>(
    initial: &'a InitialCluster,
    members: &[Member],
    mut matcher: PeerUrlMatcher,
) -> Result<Vec<(&'a str, u64)>, Fatal> {
    if initial.urls.len() != members.len() {
        return Err(initial_cluster_error(format!(
            "error validating peerURLs: member count is unequal: {} are listed and the cluster has {}; list every member of `etcdctl member list`. If that lacks this member, run `etcdctl member add` first",
            initial.urls.len(),
            members.len()
        )));
    }
    let has_listed_urls =
        |member: &&Member| initial.urls.values().any(|urls| is_same_text(&member.peer_urls, urls));
    let (text_matches, unmatched_members): (Vec<&Member>, Vec<&Member>) =
        members.iter().partition(has_listed_urls);
    let mut matched_ids = BTreeSet::new();
    let matches = initial.urls.iter().map(|(name, urls)| {
        let same_text = text_matches.iter().find(|member| is_same_text(&member.peer_urls, urls));
        let member = same_text.or_else(|| {
            let has_same_address = |member: &&&Member| matcher.is_same(&member.peer_urls, urls);
            let mut candidates = unmatched_members.iter().filter(has_same_address);
            candidates.next().filter(|_| candidates.next().is_none())
        });
        // Two names in the flags cannot be the same member.
        let member = member.filter(|member| matched_ids.insert(member.id));
        let unmatched = || {
            initial_cluster_error(format!(
                "error validating peerURLs: unmatched member while checking PeerURLs: {name}={} matches no member",
                urls.join(",")
            ))
        };
        Ok((&**name, member.ok_or_else(unmatched)?.id))
    });
    matches.collect()
}

/// Requests the cluster id and the members from another member.
pub(crate) async fn request_members(
    dialer: &Dialer,
    url: &str,
    timeout: Duration,
) -> Result<(u64, Vec<Member>), String> {
    let peer = PeerUrl::parse(url).map_err(|error| go::error_text(&error))?;
    let reply = peer::internal::get(
        dialer,
        &peer,
        &Path::Members.to_string(),
        timeout,
        MEMBERS_REPLY_BYTES_MAX.get(),
    )
    .await;
    let reply = reply.map_err(|error| go::error_text(&error))?;
    let cluster_id = reply.cluster_id.ok_or("the response has no cluster id")?;
    let members = member::parse_members(&reply.body).map_err(|error| go::error_text(&error))?;
    if members.is_empty() {
        return Err("its member list is still empty".to_owned());
    }
    Ok((cluster_id, members))
}

/// Requests the cluster's version from another member. Returns `None` if there is none, or the request fails.
pub(crate) async fn request_version(
    dialer: &Dialer,
    url: &str,
    timeout: Duration,
) -> Option<Version> {
    let (peer, path) = (PeerUrl::parse(url).ok()?, Path::Version.to_string());
    let reply =
        peer::internal::get(dialer, &peer, &path, timeout, MEMBERS_REPLY_BYTES_MAX.get()).await;
    Versions::read(&reply.ok()?.body)?.cluster()
}

fn initial_cluster_error(reason: String) -> Fatal {
    Fatal::Setting { field: "initial-cluster", reason }
}

#[cfg(test)]
mod tests;
