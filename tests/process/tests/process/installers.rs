//! Replays the steps that installers take with etcd, with the settings of `docs/installers.md`. The installers
//! themselves do not run. If an installer uses etcd's Go libraries, etcd's own `etcdctl` and `etcdutl` take its steps.

mod node;

use api::version::VERSION;
use node::{Node, initial_cluster};
use quorate_process::{Program, TIMEOUT, subject};
use std::fs;
use std::os::unix::net::UnixDatagram;
use std::time::{Duration, Instant};
use testkit::until;

const KUBESPRAY: &str = include_str!("../../fixtures/settings/kubespray.env");
const TALOS: &str = include_str!("../../fixtures/settings/talos.args");
const OPERATOR: &str = include_str!("../../fixtures/settings/etcd-io-operator.args");
const KUBEADM: &str = include_str!("../../fixtures/settings/kubeadm.args");

/// The names of the settings for the initial members and for the initial state.
type InitialSettings = [&'static str; 2];
const FLAGS: InitialSettings = ["--initial-cluster", "--initial-cluster-state"];
const VARIABLES: InitialSettings = ["ETCD_INITIAL_CLUSTER", "ETCD_INITIAL_CLUSTER_STATE"];

const WRITE: &str = "etcdctl put /registry/key value";
const KUBESPRAY_HEALTH: &str =
    "etcdctl endpoint --cluster status; etcdctl endpoint --cluster health";

/// Returns nodes with Quorate's server and the programs of `tools`, or `None` if the subject is etcd.
fn nodes<const N: usize>(settings: &str, tools: &Program) -> Option<[Node; N]> {
    let mut nodes = quorate_process::require_quorate().then(|| Node::create(settings))?;
    for node in &mut nodes {
        node.install(&subject(), tools);
        node.set(if settings == KUBESPRAY { "ETCD_REPAIR" } else { "--repair" }, "keep-id");
    }
    Some(nodes)
}

fn nodes_with_go_tools<const N: usize>(settings: &str) -> Option<[Node; N]> {
    nodes(settings, &Program::current_etcd()?)
}

fn configure(nodes: &mut [Node], names: InitialSettings, state: &str) {
    let members = initial_cluster(nodes);
    for node in nodes {
        node.set(names[0], &members);
        node.set(names[1], state);
    }
}

/// Starts a new cluster, and writes a key.
fn bootstrap(nodes: &mut [Node], names: InitialSettings) {
    configure(nodes, names, "new");
    nodes.iter_mut().for_each(Node::spawn);
    nodes.iter_mut().for_each(Node::wait_ready);
    nodes[0].retry(WRITE);
}

fn assert_has_key(node: &Node) {
    assert_eq!(node.retry("etcdctl get /registry/key --print-value-only"), "value");
}

/// Adds the last node as a learner, and starts it.
fn add_learner(nodes: &mut [Node], names: InitialSettings) {
    configure(nodes, names, "existing");
    let [voter, .., new] = nodes else { panic!("a learner needs a voter") };
    voter.retry(&format!("etcdctl member add {} --learner --peer-urls={}", new.name, new.peer_url));
    new.start();
}

fn promote(voter: &Node, learner: &Node) {
    voter.retry(&format!("etcdctl member promote {}", voter.id_of(learner)));
    assert_has_key(learner);
}

fn remove(voter: &Node, node: &Node) {
    voter.retry(&format!("etcdctl member remove {}", voter.id_of(node)));
}

fn move_leader(nodes: &[Node], target: &Node) {
    let urls: Vec<_> = nodes.iter().map(|node| node.client_url.as_str()).collect();
    let (urls, id) = (urls.join(","), target.id_of(target));
    target.retry(&format!("ETCDCTL_ENDPOINTS={urls} etcdctl move-leader {id}"));
}

/// Returns the arguments that restore `snapshot.db` as a cluster of one member.
fn restore_arguments(node: &Node) -> String {
    let Node { name, peer_url, .. } = node;
    format!(
        "snapshot restore snapshot.db --data-dir data --name {name} \
         --initial-cluster {name}={peer_url} --initial-advertise-peer-urls {peer_url}"
    )
}

#[test]
fn kubespray_installs_scales_and_recovers_a_cluster() {
    let Some(mut nodes) = nodes::<3>(KUBESPRAY, &subject()) else { return };
    assert!(nodes[0].run("etcd --version").contains(&format!("etcd Version: {VERSION}\n")));
    // The unit has `Type=notify`.
    let socket = nodes[0].path("notify");
    let systemd = UnixDatagram::bind(&socket).unwrap();
    systemd.set_read_timeout(Some(TIMEOUT)).unwrap();
    nodes[0].set("NOTIFY_SOCKET", socket.to_str().unwrap());
    bootstrap(&mut nodes[..2], VARIABLES);
    let mut message = [0; 7];
    systemd.recv(&mut message).unwrap();
    assert_eq!(&message, b"READY=1");
    nodes[0].retry(KUBESPRAY_HEALTH);

    // Kubespray starts a new member before it adds it, and ignores the failure.
    configure(&mut nodes, VARIABLES, "existing");
    let [first, second, third] = &mut nodes;
    third.spawn();
    assert!(!third.wait_for_exit());
    let add = format!("etcdctl member add {} --peer-urls={}", third.name, third.peer_url);
    first.retry(&add);
    assert!(first.retry("etcdctl member list").contains(&third.peer_url));
    third.start();
    third.retry(KUBESPRAY_HEALTH);
    assert_has_key(third);
    until("the repeated command reports the URL", || {
        first.try_run(&add).unwrap_err().contains("Peer URLs already exists")
    });
    remove(first, third);
    assert_eq!(first.members().len(), 2);

    // The recovery takes its snapshot without a quorum.
    second.wipe();
    let health = first.try_run("ETCDCTL_COMMAND_TIMEOUT=1s etcdctl endpoint health").unwrap_err();
    assert!(health.contains("is unhealthy"), "{health}");
    first.run("etcdctl snapshot save snapshot.db");
    first.wipe();
    // Kubespray restores with `etcdctl`, which lacks this command since etcd 3.6. The manual has this remedy.
    first.run(&format!("etcdutl {} --initial-cluster-token k8s_etcd", restore_arguments(first)));
    configure(&mut nodes[..1], VARIABLES, "existing");
    nodes[0].start();
    nodes[0].retry(KUBESPRAY_HEALTH);
    assert_has_key(&nodes[0]);
}

#[test]
fn kubespray_replaces_the_program_of_a_running_etcd() {
    let Some(etcd) = Program::etcd("3.6.17") else { return };
    let Some(mut nodes) = nodes::<3>(KUBESPRAY, &etcd) else { return };
    nodes.iter().for_each(|node| node.install(&etcd, &etcd));
    bootstrap(&mut nodes, VARIABLES);
    nodes.iter().for_each(|node| node.install(&subject(), &subject()));
    nodes[0].retry(KUBESPRAY_HEALTH);
    configure(&mut nodes, VARIABLES, "existing");
    nodes[0].run("etcdctl snapshot save snapshot.db");
    for node in &mut nodes {
        node.stop();
        node.start();
    }
    for node in &nodes {
        node.probe(&format!("{}/health", node.client_url));
        assert_eq!(node.status()["version"], VERSION);
        assert_has_key(node);
    }
}

#[test]
fn talos_joins_leaves_and_recovers_from_a_snapshot() {
    let Some(mut nodes) = nodes_with_go_tools::<2>(TALOS) else { return };
    bootstrap(&mut nodes[..1], FLAGS);
    add_learner(&mut nodes, FLAGS);
    promote(&nodes[0], &nodes[1]);
    // A node with data starts without these flags.
    FLAGS.iter().for_each(|flag| nodes[1].unset(flag));
    nodes[1].stop();
    nodes[1].start();
    nodes[1].retry("etcdctl get health; etcdctl lock upgrade true; etcdctl defrag");
    assert_eq!(nodes[1].retry("etcdctl alarm list"), "");

    // A node that leaves removes its own member. It may stop before the response arrives.
    move_leader(&nodes, &nodes[1]);
    let [first, second] = &mut nodes;
    let leave = format!("etcdctl member remove {}", first.id_of(first));
    until("the member has left", || first.try_run(&leave).is_ok() || second.members().len() == 1);
    first.wipe();
    assert_eq!(second.members().len(), 1);

    second.run("etcdctl snapshot save snapshot.db; etcdutl snapshot status snapshot.db");
    // `talosctl` recognizes the checksum by the size of the file.
    assert_eq!(fs::metadata(second.path("snapshot.db")).unwrap().len() % 512, 32);
    second.wipe();
    second.run(&format!("etcdutl {}", restore_arguments(second)));
    second.start();
    assert_has_key(second);
    second.retry(WRITE);
}

#[test]
fn etcd_operator_scales_out_and_in() {
    let Some(mut nodes) = nodes_with_go_tools::<3>(OPERATOR) else { return };
    nodes.iter_mut().for_each(|node| node.set("ETCD_DATA_DIR", "data"));
    let wait_until_healthy = |node: &Node| {
        node.retry("etcdctl get health --consistency=s");
        until("the status has no errors", || node.status()["errors"].is_null());
        assert_eq!(node.status()["version"], VERSION);
    };
    let revision = |node: &Node| node.status()["header"]["revision"].as_u64().unwrap();
    bootstrap(&mut nodes[..1], VARIABLES);
    for new in 1..3 {
        add_learner(&mut nodes[..=new], VARIABLES);
        nodes[..=new].iter().for_each(wait_until_healthy);
        assert_eq!(nodes[new].status()["isLearner"], true);
        let leader = until("a member leads", || nodes[..new].iter().find(|node| node.is_leader()));
        until("the learner has caught up", || revision(&nodes[new]) == revision(leader));
        promote(&nodes[0], &nodes[new]);
    }
    // All pods share one ConfigMap, so the first pod restarts with the settings of the last.
    nodes[0].stop();
    nodes[0].start();
    for last in [2, 1] {
        nodes[..=last].iter().for_each(wait_until_healthy);
        remove(&nodes[0], &nodes[last]);
        nodes[last].stop();
        assert_eq!(nodes[0].members().len(), last);
    }
    assert_has_key(&nodes[0]);
}

#[test]
fn cluster_api_replaces_a_machine_of_etcd_and_one_of_quorate() {
    let Some(etcd) = Program::etcd("3.6.17") else { return };
    let Some(mut nodes) = nodes::<3>(KUBEADM, &etcd) else { return };
    nodes[0].install(&etcd, &etcd);
    nodes[0].unset("--repair");
    bootstrap(&mut nodes[..1], FLAGS);
    for old in 0..2 {
        let pair = &mut nodes[old..old + 2];
        add_learner(pair, FLAGS);
        promote(&pair[0], &pair[1]);
        for node in &*pair {
            node.probe(&format!("{}/livez", node.metrics_url));
            node.probe(&format!("{}/readyz", node.metrics_url));
            until("the status has no errors", || node.status()["errors"].is_null());
            assert_eq!(node.retry("etcdctl alarm list"), "");
            // The controller finds the member of a machine by its name.
            assert!(pair[1].members().iter().any(|member| member["name"] == node.name));
        }
        move_leader(pair, &pair[1]);
        remove(&pair[1], &pair[0]);
        pair[0].wipe();
        assert_eq!(pair[1].members().len(), 1);
        assert_has_key(&pair[1]);
    }
}

#[test]
fn k3s_keeps_its_bootstrap_key_in_an_external_cluster() {
    let Some(mut nodes) = nodes_with_go_tools::<1>(KUBEADM) else { return };
    bootstrap(&mut nodes, FLAGS);
    let list = || nodes[0].json("get /bootstrap --prefix")["kvs"].take();
    let revision = || list()[0]["mod_revision"].as_u64().unwrap();
    let change = |revision: u64, request: &str| {
        let input = format!("mod(\"/bootstrap/a\") = \"{revision}\"\n\n{request}\n\n\n");
        nodes[0].run(&format!("printf '{input}' | etcdctl txn")).starts_with("SUCCESS")
    };
    assert!(list().is_null());
    assert!(change(0, "put /bootstrap/a first"));
    assert!(!change(0, "put /bootstrap/a second"));
    let created = revision();
    assert!(change(created, "put /bootstrap/a certificates"));
    assert!(!change(created, "del /bootstrap/a"));
    assert!(change(revision(), "del /bootstrap/a"));
    assert!(list().is_null());
}

#[test]
fn the_file_that_gardener_validates_does_not_exist() {
    let Some(mut nodes) = nodes::<1>(KUBEADM, &subject()) else { return };
    bootstrap(&mut nodes, FLAGS);
    nodes[0].stop();
    assert!(nodes[0].path("data/member").exists());
    assert!(!nodes[0].path("data/member/snap/db").exists());
}

#[test]
fn the_main_site_leads_and_the_other_site_needs_a_recovery_without_it() {
    let Some(mut nodes) = nodes::<3>(KUBEADM, &subject()) else { return };
    for node in &mut nodes[1..] {
        node.set("--leader-priority", "1");
        // With these settings, the other site wins the first election.
        node.set("--election-timeout", "20000");
        node.set("--initial-election-tick-advance", "false");
    }
    bootstrap(&mut nodes, FLAGS);
    let [remote, main @ ..] = &mut nodes;
    assert!(remote.is_leader());
    // A member that stalls on a busy machine is not chosen for a minute.
    let deadline = Instant::now() + 3 * TIMEOUT;
    while !main.iter().any(Node::is_leader) {
        assert!(Instant::now() < deadline, "the main site does not lead");
        #[expect(clippy::disallowed_methods, reason = "no event reports the new leader")]
        std::thread::sleep(Duration::from_millis(500));
    }
    remote.stop();
    main[0].retry(WRITE);
    remote.start();
    main.iter_mut().for_each(Node::wipe);
    remote.try_run(&format!("ETCDCTL_COMMAND_TIMEOUT=1s {WRITE}")).unwrap_err();
    remote.stop();
    remote.set("--force-new-cluster", "true");
    remote.start();
    assert_has_key(remote);
    remote.retry(WRITE);
}
