//! A client of the API server is never restarted, while the store goes back or its keys move.

use process::{Options, Run, Server, free_address, subject};
use quorate_kubernetes::{Api, ControlPlane, Informer, output, wait_until};
use serde_json::{Value, json};
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;
use tokio::sync::watch;

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const EVENTS: &str = "/api/v1/namespaces/default/events";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";

async fn try_create(api: &Api, path: &str, name: &str) -> bool {
    let mut object = json!({"metadata": {"name": name}});
    if path == EVENTS {
        object["involvedObject"] = json!({"namespace": "default"});
    }
    api.send("POST", path, &object).await.is_ok()
}

async fn create(api: &Api, name: &str) {
    let exists = async || api.get(&format!("{CONFIG_MAPS}/{name}")).await.is_ok();
    wait_until(name, async || try_create(api, CONFIG_MAPS, name).await || exists().await).await;
}

/// Creates objects that the informer receives, and that the next recovery loses.
async fn create_lost(api: &Api, informer: &Informer, event: &str) {
    for number in 0..20 {
        create(api, &format!("lost-{event}-{number}")).await;
    }
    informer.wait_until_equal(api).await;
}

async fn assert_recovered(api: &Api, informer: &Informer, event: &str) {
    create(api, event).await;
    let copy = informer.wait_until_equal(api).await;
    let has_lost = copy.keys().any(|name| name.starts_with("lost"));
    assert!(copy.contains_key(event) && !has_lost, "{event}: {copy:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_follows_a_forced_member_and_repeated_restores() {
    let Some(mut plane) = ControlPlane::start(&subject(), &[], &[]).await else { return };
    let api = plane.api.clone();
    let informer = Informer::start(&api, CONFIG_MAPS);
    let before_force = plane.store.back_up("before.db");

    plane.store.stop(0).await;
    create_lost(&api, &informer, "force").await;
    plane.store.continue_alone(0);
    assert_recovered(&api, &informer, "force").await;
    let after_force = plane.store.back_up("after.db");

    for (event, tool, file) in [
        ("first", "quorateutl", &after_force),
        ("second", "quorateutl", &after_force),
        ("older", "etcdutl", &before_force),
    ] {
        create_lost(&api, &informer, event).await;
        plane.store.restore_with(tool, &["snapshot", "restore", file.to_str().unwrap()]).await;
        assert_recovered(&api, &informer, event).await;
    }
    plane.assert_running();
}

/// Creates objects in each collection while `work` runs. Checks that the informers then have all acknowledged ones.
async fn while_writing(
    api: &Api,
    informers: &[(&'static str, Informer)],
    label: &'static str,
    work: impl Future,
) {
    let (paths, writer) = (Vec::from_iter(informers.iter().map(|(path, _)| *path)), api.clone());
    let (sender, mut created) = watch::channel(Vec::new());
    let writing = tokio::spawn(async move {
        for (number, path) in paths.into_iter().cycle().enumerate() {
            let name = format!("{label}-{number}");
            if try_create(&writer, path, &name).await {
                sender.send_modify(|all| all.push((path, name)));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    created.wait_for(|all| all.len() > 30).await.expect("the writer runs");
    work.await;
    let before = created.borrow().len();
    created.wait_for(|all| all.len() > before + 30).await.expect("the writer runs");
    writing.abort();
    let created = created.borrow().clone();
    for (path, informer) in informers {
        let copy = informer.wait_until_equal(api).await;
        let lost = created.iter().filter(|(other, name)| other == path && !copy.contains_key(name));
        assert_eq!(Vec::from_iter(lost), Vec::<&(&str, String)>::new());
    }
    println!("{label}: none of {} acknowledged objects is lost", created.len());
}

fn informers(api: &Api) -> [(&'static str, Informer); 3] {
    [CONFIG_MAPS, EVENTS, LEASES].map(|path| (path, Informer::start(api, path)))
}

fn start_member() -> (Server, String) {
    let server = tokio::task::block_in_place(|| Server::start(&subject(), Options::default()));
    let url = format!("http://{}", server.client_address());
    (server, url)
}

fn ctl(url: &str) -> Command {
    let mut command = Command::new(subject().path);
    command.args(["--endpoints", url]);
    command
}

fn finish_move(mut source: Command, prefix: &str, destination: &str, flags: &[&str]) {
    source.arg0("quoratectl").args(["move", prefix, "--finish", "--dest-endpoints", destination]);
    println!("{}", output(source.args(flags)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenant_moves_and_then_its_events_and_leases() {
    let Some(mut plane) = ControlPlane::start(&subject(), &[], &[]).await else { return };
    let (api, (_second, second), (_third, third)) =
        (plane.api.clone(), start_member(), start_member());
    let (informers, servers) = (informers(&api), format!("--etcd-servers={second}"));
    while_writing(&api, &informers, "tenant", async {
        finish_move(plane.store.etcdctl(0), "/registry/", &second, &[]);
        plane.start_api_server(&[&servers]).await;
    })
    .await;
    while_writing(&api, &informers, "resources", async {
        for prefix in ["/registry/events/", "/registry/leases/"] {
            finish_move(ctl(&second), prefix, &third, &[]);
        }
        let overrides =
            format!("--etcd-servers-overrides=/events#{third},coordination.k8s.io/leases#{third}");
        plane.start_api_server(&[&servers, &overrides]).await;
    })
    .await;
    assert_events_expire(&third);
    plane.assert_running();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_control_plane_leaves_kine() {
    let Some(program) = testkit::installed::peer("kine/kine") else { return };
    let (address, (destination, url)) = (free_address(), start_member());
    let args = [
        format!("--listen-address={address}"),
        "--metrics-bind-address=0".to_owned(),
        "--endpoint=sqlite://kine.db?_journal=WAL&_busy_timeout=30000&_txlock=immediate".to_owned(),
    ];
    let mut kine = Run::start_by_name(&program, destination.folder(), &args, &[]);
    kine.wait_for("Kine available").expect("kine starts");
    let source = format!("http://{address}");
    let Some(mut plane) =
        ControlPlane::start(&subject(), &[], &[&format!("--etcd-servers={source}")]).await
    else {
        return;
    };
    let api = plane.api.clone();
    while_writing(&api, &informers(&api), "kine", async {
        let mut follow = ctl(&source);
        follow.arg0("quoratectl").args(["move", "/", "--dest-endpoints", &url]);
        let mut follower = follow.spawn().expect("the program exists");
        tokio::time::sleep(Duration::from_secs(5)).await;
        plane.kill_api_server();
        finish_move(ctl(&source), "/", &url, &["--writers-stopped"]);
        assert!(follower.wait().expect("it has started").success());
        plane.start_api_server(&[&format!("--etcd-servers={url}")]).await;
    })
    .await;
    assert_events_expire(&url);
    plane.assert_running();
}

fn assert_events_expire(url: &str) {
    let events = output(ctl(url).arg0("quoratectl").args([
        "get",
        "--prefix",
        "/registry/events/",
        "-w",
        "json",
    ]));
    let events: Value = serde_json::from_str(&events).expect("the output is JSON");
    let events = events["kvs"].as_array().expect("there are events");
    assert!(events.iter().all(|kv| kv["lease"].is_number()));
}
