//! The initial members of a new cluster, as specified by the flags. All of its members must have the same
//! `--initial-cluster`, because the ids and the first entries of the log depend on it.

use crate::config::Config;
use crate::error::Fatal;
use crate::membership::peer_urls::PeerUrlMatcher;
use member::Member;
use raft::Peer;
use raftpb::wal::Metadata;

/// The initial members of a new cluster, including this one.
pub(crate) struct InitialMembers {
    pub members: Vec<Member>,
    own_index: usize,
}

impl InitialMembers {
    /// Returns the peer URLs of the other members.
    pub(crate) fn other_urls(&self) -> Vec<String> {
        let others = self.members.iter().filter(|member| member.id != self.own_member().id);
        others.flat_map(|member| member.peer_urls.clone()).collect()
    }

    /// Returns the initial members that the flags specify. Blocks if a host name must be looked up.
    ///
    /// # Errors
    /// [`Fatal::Setting`].
    pub(crate) fn of_config(config: &Config) -> Result<Self, Fatal> {
        let invalid = |reason: String| Fatal::Setting { field: "initial-cluster", reason };
        if config.bootstrap.initial_cluster.has_duplicate_url() {
            return Err(invalid(format!(
                "initial cluster {} has duplicate url",
                config.bootstrap.initial_cluster
            )));
        }
        let members =
            config.bootstrap.initial_cluster.members(&config.bootstrap.initial_cluster_token);
        let members = members.map_err(|error| invalid(go::error_text(&error)))?;
        let own_index = members.iter().position(|member| member.name == config.name);
        let own_index = own_index.ok_or_else(|| {
            invalid(format!(
                "couldn't find local name {:?} in the initial cluster configuration",
                config.name
            ))
        })?;
        let mut advertised = config.advertise_peer_urls.clone();
        advertised.sort();
        if !PeerUrlMatcher::new().is_same(&advertised, &members[own_index].peer_urls) {
            return Err(Fatal::Setting {
                field: "initial-advertise-peer-urls",
                reason: url_mismatch(&config.name, &members[own_index].peer_urls, &advertised),
            });
        }
        Ok(Self { members, own_index })
    }

    /// Returns this member.
    pub(crate) fn own_member(&self) -> &Member {
        &self.members[self.own_index]
    }

    /// Returns the peers for the first entries of the log, which are the same on all members.
    pub(crate) fn raft_peers(&self) -> Vec<Peer> {
        let peer = |member: &Member| Peer { id: member.id, context: Some(member.to_json().into()) };
        self.members.iter().map(peer).collect()
    }

    /// Returns the ids of this member and of the cluster, which identify the log.
    pub(crate) fn log_metadata(&self) -> Metadata {
        let ids: Vec<u64> = self.members.iter().map(|member| member.id).collect();
        Metadata { node_id: Some(self.own_member().id), cluster_id: Some(member::cluster_id(&ids)) }
    }
}

/// Describes how the listed and the advertised URLs differ.
///
/// Compat: this is etcd's text, without the resolver's error that etcd appends.
fn url_mismatch(name: &str, listed: &[String], advertised: &[String]) -> String {
    let missing: Vec<_> = listed.iter().filter(|url| !advertised.contains(url)).collect();
    if missing.is_empty() {
        let missing: Vec<_> = advertised.iter().filter(|url| !listed.contains(url)).collect();
        let missing = missing.into_iter().map(String::as_str).collect::<Vec<_>>().join(",");
        // Compat: etcd prints the advertised URLs here, not the value of `--initial-cluster`.
        let own: Vec<_> = advertised.iter().map(|url| format!("{name}={url}")).collect();
        return format!(
            "--initial-advertise-peer-urls has {missing} but missing from --initial-cluster={}",
            own.join(",")
        );
    }
    let missing: Vec<_> = missing.into_iter().map(|url| format!("{name}={url}")).collect();
    format!(
        "--initial-cluster has {} but missing from --initial-advertise-peer-urls={}",
        missing.join(","),
        advertised.join(",")
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::BootstrapConfig;
    use member::InitialCluster;

    #[test]
    fn errors_describe_how_the_flags_differ() {
        let error = |cluster: &str, advertised: &[&str]| {
            let config = Config {
                name: "a".to_owned(),
                advertise_peer_urls: advertised.iter().map(|url| (*url).to_owned()).collect(),
                bootstrap: BootstrapConfig {
                    initial_cluster: InitialCluster::parse(cluster).expect("the URLs are valid"),
                    ..<_>::default()
                },
                ..Config::default()
            };
            InitialMembers::of_config(&config).err().map(|error| error.to_string())
        };
        let cases = [
            ("a=http://h:1,a=http://h:2", vec!["http://h:2", "http://h:1"], None),
            (
                "a=http://h:1,b=http://h:1",
                vec!["http://h:1"],
                Some("initial cluster a=http://h:1,b=http://h:1 has duplicate url"),
            ),
            (
                "b=http://h:1",
                vec!["http://h:1"],
                Some("couldn't find local name \"a\" in the initial cluster configuration"),
            ),
            (
                "a=http://h:1,a=http://h:2,b=http://h:3",
                vec!["http://h:1", "http://h:4"],
                Some(
                    "--initial-cluster has a=http://h:2 but missing from \
                     --initial-advertise-peer-urls=http://h:1,http://h:4",
                ),
            ),
            (
                "a=http://h:1",
                vec!["http://h:1", "http://h:2"],
                Some(
                    "--initial-advertise-peer-urls has http://h:2 but missing from \
                     --initial-cluster=a=http://h:1,a=http://h:2",
                ),
            ),
        ];
        for (cluster, advertised, text) in cases {
            assert_eq!(error(cluster, &advertised).as_deref(), text, "{cluster}");
        }
    }
}
