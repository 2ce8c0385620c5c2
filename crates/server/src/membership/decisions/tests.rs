//! Tests the proofs that the decisions of a start need. `auto_join/tests.rs` tests them together with the requests.

use super::*;
use crate::config::BootstrapConfig;
use member::InitialCluster;

/// Returns the configuration of the member `a` at `http://a:1`.
fn config(initial_cluster: &str, token: &str) -> Config {
    Config {
        name: "a".to_owned(),
        advertise_peer_urls: vec!["http://a:1".to_owned()],
        bootstrap: BootstrapConfig {
            initial_cluster: InitialCluster::parse(initial_cluster).unwrap(),
            initial_cluster_token: token.to_owned(),
            ..<_>::default()
        },
        ..Config::default()
    }
}

/// Returns the report of cluster 9, which has these members.
fn report(members: &str, token: &str) -> KnownCluster {
    let config = config(members, token);
    let identity = Some(ClusterIdentity {
        token: Start { config: &config }.token(),
        history: History::default(),
    });
    let members = config.bootstrap.initial_cluster.members(token).unwrap();
    KnownCluster { url: "http://b:1".to_owned(), id: 9, members, version: None, identity }
}

#[test]
fn joining_needs_the_token_or_a_listed_member() {
    for (own_token, members, token, joins) in [
        ("ours", "x=http://x:1", "ours", true),
        ("ours", "b=http://b:1", "other", true),
        ("ours", "b=http://x:1", "other", false),
        ("ours", "x=http://b:1", "other", false),
        ("etcd-cluster", "x=http://b:1", "etcd-cluster", true),
        ("etcd-cluster", "x=http://x:1", "etcd-cluster", false),
    ] {
        let config = config("a=http://a:1,b=http://b:1", own_token);
        let listed = vec![("b".to_owned(), Reply::Cluster(report(members, token)))];
        let findings = Findings { new_cluster_id: Some(7), listed, ..Findings::default() };
        let decision = Start { config: &config }.without_data(&findings);
        assert_ne!(decision, Decision::Found);
        assert_eq!(
            matches!(decision, Decision::Join { .. }),
            joins,
            "{own_token} {members} {token}"
        );
    }
}

#[test]
fn a_single_member_founds_a_cluster_only_without_any_sign_of_an_earlier_one() {
    let config = config("a=http://a:1", "ours");
    let start = Start { config: &config };
    let quiet = || Findings {
        new_cluster_id: Some(7),
        listened: config.election_timeout() * 2,
        ..<_>::default()
    };
    let called = |reply| Findings { callers: vec![(String::new(), reply)], ..quiet() };
    for findings in [quiet(), called(Reply::Cluster(report("x=http://x:1", "other")))] {
        assert_eq!(start.without_data(&findings), Decision::Found);
    }
    for findings in [
        Findings { listened: config.election_timeout(), ..quiet() },
        Findings { has_set_aside_data: true, ..quiet() },
        called(Reply::Failed(String::new())),
    ] {
        assert!(matches!(start.without_data(&findings), Decision::Wait { .. }), "{findings:?}");
    }
    let grown = called(Reply::Cluster(report("a=http://a:1,b=http://b:1", "ours")));
    assert!(matches!(start.without_data(&grown), Decision::Join { may_found: false, .. }));
}

#[test]
fn a_replaced_member_does_not_return_to_its_first_id_while_there_is_no_leader() {
    let members = "a=http://a:1,b=http://b:1";
    let (config, mut cluster) = (config(members, "ours"), report(members, "ours"));
    let may_found = |cluster: &KnownCluster| {
        let listed = vec![("b".to_owned(), Reply::Cluster(cluster.clone()))];
        let findings = Findings { new_cluster_id: Some(cluster.id), listed, ..<_>::default() };
        matches!(
            Start { config: &config }.without_data(&findings),
            Decision::Join { may_found: true, .. }
        )
    };
    assert!(may_found(&cluster));
    cluster.members.retain(|member| member.name != "a");
    cluster.members.push(Member::new("", config.advertise_peer_urls.clone(), "", Some(1)));
    assert!(!may_found(&cluster));
}

#[test]
fn only_a_quorum_with_this_history_prevents_a_forced_cluster() {
    let (config, mut other) = (Config::default(), report("b=http://b:1", ""));
    other.identity.as_mut().unwrap().history.origin = Some(1);
    let is_allowed = |(cluster_id, origin)| {
        let mut history = History::default();
        history.origin = Some(origin);
        Start { config: &config }
            .check_force(cluster_id, &history, std::slice::from_ref(&other))
            .is_ok()
    };
    assert_eq!([(9, 1), (9, 2), (8, 1)].map(is_allowed), [false, true, true]);
}

#[test]
fn a_member_may_be_renamed_or_moved_but_not_become_another_member() {
    let cluster = Cluster::with_members(report("a=http://a:1,b=http://b:1", "").members);
    let record = Record {
        id: cluster.members().find(|member| member.name == "a").unwrap().id,
        ..<_>::default()
    };
    for (name, host, is_allowed) in [
        ("a", "a", true),
        ("a", "b", true),
        ("b", "a", true),
        ("x", "x", true),
        ("b", "b", false),
        ("b", "x", false),
    ] {
        let advertise_peer_urls = vec![format!("http://{host}:1")];
        let config = Config { name: name.to_owned(), advertise_peer_urls, ..Config::default() };
        assert_eq!(
            Start { config: &config }.check_directory(&record, &cluster).is_ok(),
            is_allowed,
            "{name} {host}"
        );
    }
}
