//! `quoratectl tenant`, and the limits, undos and snapshots of one prefix.

use crate::http::client::get;
use crate::moving::{assert_fails, assert_succeeds, ctl, put};
use crate::rejoin::client;
use client::{Client, Config, Error, EtcdError};
use futures_util::future::join_all;
use quorate_process::{Options, Run, Server, free_address, subject, users};
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::slice::from_ref;
use testkit::eventually;
use tokio::task::block_in_place;

const ROOT: &str = "--user root:secret";

fn start(flags: &[&str]) -> (Server, Client) {
    let options = flags
        .iter()
        .fold(Options::without_sync().flag("--bcrypt-cost=4"), |options, flag| options.flag(flag));
    let server = block_in_place(|| Server::start(&subject(), options));
    let kv = client(from_ref(&server));
    (server, kv)
}

fn is_full<T>(result: &client::Result<T>) -> bool {
    matches!(result, Err(Error::Refused(EtcdError::NoSpace)))
}

/// Returns the flag with the credentials in a tenant's folder.
fn login(server: &Server, folder: &str) -> String {
    let env =
        std::fs::read_to_string(server.folder().join(folder).join("env")).expect("the file exists");
    let user = env.lines().find_map(|line| line.strip_prefix("export ETCDCTL_USER="));
    format!("--user {}", user.expect("the tenant has a password"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_credentials_never_work_again() {
    let (server, _) = start(&[]);
    assert_fails(&server, "tenant add shop", "authentication is disabled");
    users::enable(&server).await;
    let root = |line: &str, text| assert_succeeds(&server, &format!("{ROOT} {line}"), text);
    let refused = |line: &str, text| assert_fails(&server, &format!("{ROOT} {line}"), text);
    root("tenant add shop --keys 5", "bytes=1GB keys=5 write-rate=10MB");
    let first = login(&server, "shop");
    root("tenant add shop --bytes 2GB", "bytes=2GB keys=5");
    assert_succeeds(&server, &format!("{first} put /shop/a 1"), "OK");
    assert_succeeds(&server, &format!("{first} usage /shop/"), "/shop/a");
    for line in ["put /shopping 1", "usage /", "tenant list", "put __quorate/tenants/shop x"] {
        assert!(!ctl(&server, &format!("{first} {line}")).0, "{line}");
    }
    refused("tenant add inner --prefix /shop/inner/", "overlaps");
    refused("tenant add outer --prefix /", "overlaps");
    refused("tenant add open --prefix /open", "must end with a slash");
    refused("tenant add other --out shop", "files of another user");
    root("tenant add shop --out lost", "keep their files");
    root("tenant add shopping", "/shopping/");
    refused("undo --prefix /shop --revision 1", "includes several tenants");
    root("put /old/a 1", "OK");
    refused("tenant add old", "--existing-keys");
    root("role add tenant-old", "created");
    refused("tenant add old --existing-keys", "the role tenant-old exists");

    root("tenant rotate shop --keep-old", "--finish");
    let second = login(&server, "shop");
    assert_succeeds(&server, &format!("{first} get /shop/a"), "1");
    root("tenant rotate shop --finish", "Only the user");
    assert_fails(&server, &format!("{first} get /shop/a"), "authentication failed");

    root("tenant freeze shop --reason restore", "frozen at revision");
    root("tenant list", "frozen");
    assert_fails(&server, &format!("{second} del /shop/a"), "is frozen: restore");
    assert_fails(&server, &format!("{second} undo --prefix /shop/ --revision 1"), "is frozen");
    root("undo --prefix /shop/ --revision 1", "1 deleted");
    root("tenant unfreeze shop", "accepts writes");
    assert_succeeds(&server, &format!("{second} put /shop/b 1"), "OK");

    root("tenant freeze shop", "frozen");
    assert_fails(&server, &format!("{ROOT} tenant remove nobody --yes"), "no tenant");
    root("tenant remove shop --yes", "until a compaction");
    refused("tenant add shop --out again --prefix /shop/", "could read the deleted keys");
    root("tenant add shop --out again", "the prefix /shop-2/");
    assert_fails(&server, &format!("{second} get /shop/b"), "authentication failed");
    assert_succeeds(&server, &format!("{} put /shop-2/c 1", login(&server, "again")), "OK");

    let (destination, to) = start(&[]);
    root(
        &format!("move /shop-2/ --finish --dest-endpoints {}", destination.client_address()),
        "tenant add shop --prefix /shop-2/ --existing-keys",
    );
    assert_eq!(to.get("__quorate/limits/prefix//shop-2/").await.unwrap().count, 1);
    refused("tenant remove shop --yes", "--unfreeze");
}

/// Starts a member with authentication, and returns it with a client of root.
async fn start_with_root() -> (Server, Client) {
    let (server, _) = start(&[]);
    users::enable(&server).await;
    let config = Config::new([server.client_address().to_string()]).user("root", "secret");
    (server, config.connect().expect("the settings are valid"))
}

#[track_caller]
fn root_succeeds(server: &Server, line: &str, text: &str) -> String {
    assert_succeeds(server, &format!("{ROOT} {line}"), text)
}

#[track_caller]
fn root_fails(server: &Server, line: &str, text: &str) -> String {
    assert_fails(server, &format!("{ROOT} {line}"), text)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rotation_and_a_removal_find_users_by_the_role() {
    let (server, root) = start_with_root().await;
    root_succeeds(&server, "tenant add shop", "/shop/");
    root.role_add("other").await.unwrap();
    root.user_add("bystander", "secret").await.unwrap();

    for command in ["tenant rotate shop", "tenant remove shop --yes"] {
        for user in ["only", "shared"] {
            root.user_add(user, "secret").await.unwrap();
            root.user_grant_role(user, "tenant-shop").await.unwrap();
        }
        root.user_grant_role("shared", "other").await.unwrap();
        root.user_grant_role("root", "tenant-shop").await.unwrap();

        let output = root_succeeds(&server, command, "Deleted the user only.");
        assert!(output.contains("tenant-shop from the user shared"), "{output}");
        assert_eq!(root.user_get("shared").await.unwrap().roles, ["other"]);
        assert_eq!(root.user_get("root").await.unwrap().roles, ["root"]);
        root.user_delete("shared").await.unwrap();
    }
    assert_eq!(root.user_list().await.unwrap().users, ["bystander", "root"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undo_of_all_keys_keeps_tenants_and_freezes_which_the_list_shows() {
    let (server, root) = start_with_root().await;
    let before = put(&root, "/app/color").await;
    root_succeeds(&server, "snapshot save old.db", "saved");
    root_succeeds(&server, "tenant add shop", "/shop/");
    root.put("__quorate/frozen/move//events/", "first reason").await.unwrap();
    root.put("__quorate/frozen/tenant//shop/part/", "second reason").await.unwrap();
    let records = root.get("__quorate/").prefix().await.unwrap().kvs;

    for source in [format!("--revision {before}"), "--from old.db".to_owned()] {
        put(&root, "/app/mistake").await;
        root_succeeds(&server, &format!("undo --prefix '' {source}"), "1 deleted");
        assert_eq!(root.get("__quorate/").prefix().await.unwrap().kvs, records);
    }

    assert_fails(&server, &format!("{} tenant list", login(&server, "shop")), "denied");
    let list = root_succeeds(&server, "tenant list", "partly-frozen");
    let (_, report) = ctl(&server, &format!("{ROOT} doctor"));
    for reason in ["first reason", "second reason"] {
        assert!(list.contains(reason) && report.contains(reason), "{list}\n{report}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_refuses_a_prefix_that_includes_a_neighbour() {
    let (server, root) = start_with_root().await;
    root_succeeds(&server, "tenant add shop", "/shop/");
    root_succeeds(&server, "tenant add shop-eu", "/shop-eu/");
    put(&root, "/shop-eu/password").await;
    root_succeeds(&server, "snapshot save old.db", "saved");

    for line in ["export --prefix /shop", "export --prefix /shop --from old.db"] {
        let output = root_fails(&server, line, "several tenants: write /shop/");
        assert!(!output.contains("password"), "{output}");
    }
    let all = root_succeeds(&server, "export --from old.db", "__quorate/limits/");
    assert!(!all.contains("__quorate/tenants/"), "{all}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenant_moves_with_its_limits_and_only_to_its_own_name() {
    const RULE: &str = "__quorate/limits/tenant/blue";
    let (source, from) = start_with_root().await;
    let (destination, to) = start_with_root().await;
    root_succeeds(&source, "tenant add blue --prefix /teams/blue/", "bytes=1GB");
    assert_eq!(from.get(RULE).await.unwrap().count, 0);
    root_fails(&source, "limit remove tenant blue", "default limits");
    root_succeeds(&source, "tenant add blue --leases 7", "leases=7");
    root_succeeds(&source, "tenant add blue --watches 8", "leases=7 watches=8");
    root_succeeds(&source, "tenant list", "leases=7 watches=8");
    put(&from, "/teams/blue/key").await;

    let address = destination.client_address();
    let finish =
        format!("move /teams/blue/ --finish --dest-user root:secret --dest-endpoints {address}");
    root_succeeds(&destination, "tenant add teams", "/teams/");
    root_fails(&source, &finish, "not its own at the source");
    assert_eq!(to.get("/teams/").prefix().await.unwrap().count, 0);

    root_succeeds(&destination, "tenant remove teams --yes", "Removed");
    root_succeeds(&destination, "tenant add blue --prefix /teams/blue/", "/teams/blue/");
    root_succeeds(&source, &finish, "Moved 1 keys");
    assert_eq!(to.get(RULE).await.unwrap().kvs[0].value, "leases=7 watches=8");

    root_succeeds(&destination, "tenant remove blue --yes", "Removed");
    assert_eq!(to.get(RULE).await.unwrap().count, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_burst_of_small_puts_stays_within_a_limit() {
    let server = block_in_place(|| Server::start(&subject(), Options::default()));
    let kv = client(from_ref(&server));
    for prefix in ["/a/", "/b/", "/c/"] {
        assert_succeeds(&server, &format!("limit set prefix {prefix} --keys 10"), "keys");
        join_all((0..500).map(|number| kv.put(format!("{prefix}{number}"), "").into_future()))
            .await;
        let count = kv.get(prefix).prefix().count_only().await.unwrap().count;
        assert!((1..=10).contains(&count), "{count}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_limit_counts_present_values_and_writes_in_progress() {
    let metrics = free_address();
    let (server, kv) = start(&[
        &format!("--listen-metrics-urls=http://{metrics}"),
        "--quota-backend-bytes=20000000",
    ]);
    assert_succeeds(&server, "limit set prefix /a/ --bytes 1MB", "bytes");
    put(&kv, "/b/neighbour").await;
    let puts = join_all(
        (0..200).map(|number| kv.put(format!("/a/{number:03}"), vec![0; 99_000]).into_future()),
    )
    .await;
    assert!(puts.iter().all(|result| result.is_ok() || is_full(result)));
    let keys = kv.get("/a/").prefix().keys_only().await.unwrap().kvs;
    assert!((1..=10).contains(&keys.len()), "{}", keys.len());
    for number in keys.len()..10 {
        kv.put(format!("/a/x{number:02}"), vec![0; 99_000]).await.unwrap();
    }
    let key = keys[0].key.clone();
    assert!(is_full(&kv.put(key.clone(), vec![0; 120_000]).await));
    assert_fails(
        &server,
        &format!("put /a/large {}", "x".repeat(20_000)),
        "prefix /a/ has the limit bytes=1MB",
    );
    assert!(server.log().contains(r#""limit":"bytes of prefix /a/""#));
    assert_succeeds(&server, "usage", "/b/");

    let page = block_in_place(|| get(metrics, "/metrics"));
    assert!(page.contains(r#"quorate_limit_max{limit="bytes",rule="prefix /a/"} 1e+06"#), "{page}");
    assert!(page.contains(r#"quorate_limit_used{limit="bytes",rule="prefix /a/"} 990"#), "{page}");
    assert!(
        !page.contains(
            r#"rejected_calls_total{grpc_method="Put",grpc_service="etcdserverpb.KV"} 0"#
        )
    );
    assert!(!block_in_place(|| get(server.client_address(), "/metrics")).contains("/a/"));

    // Even above the limit, the same size is accepted, until the history nearly fills the store.
    assert_succeeds(&server, "limit set prefix /a/ --bytes 900kB", "bytes");
    let mut updates = 0;
    while !is_full(&kv.put(key.clone(), vec![1; 99_000]).await) {
        updates += 1;
    }
    assert!((140..185).contains(&updates), "{updates}");
    assert_succeeds(&server, "limit set prefix /a/ --bytes 2MB", "bytes");
    assert!(ctl(&server, "doctor").1.contains("The history of the prefix /a/"));
    kv.compact(put(&kv, "/b/neighbour").await).await.unwrap();
    eventually("the prefix has room", async || kv.put(key.clone(), vec![1; 99_000]).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undo_or_an_import_fits_or_changes_nothing() {
    let (server, kv) = start(&[]);
    for number in (0..300).rev() {
        kv.put(format!("/a/{number:03}"), vec![b'x'; 2000]).await.unwrap();
    }
    let exported = assert_succeeds(&server, "export", "/a/");
    std::fs::write(server.folder().join("input"), exported).unwrap();
    assert_succeeds(&server, "snapshot save old.db", "saved");
    let import = |flag: &str| {
        let mut command = Command::new(subject().path);
        command.arg0("quoratectl").args([
            "--endpoints",
            &server.client_address().to_string(),
            "import",
            flag,
        ]);
        let output = block_in_place(|| {
            command.stdin(std::fs::File::open(server.folder().join("input")).unwrap()).output()
        })
        .unwrap();
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    for source in ["--revision 301", "--from old.db"] {
        kv.delete("/a/").prefix().await.unwrap();
        assert_succeeds(&server, "limit set prefix /a/ --bytes 500kB", "bytes");
        kv.put("/a/zzz", vec![0; 400_000]).await.unwrap();
        let undo = format!("undo --prefix /a/ {source}");
        assert_fails(
            &server,
            &format!("{undo} --dry-run"),
            "would fail, because the prefix /a/ has the limit",
        );
        assert_fails(&server, &undo, "nothing was restored");
        for flag in ["--dry-run", "--skip-equal"] {
            let (is_success, errors) = import(flag);
            assert!(!is_success && errors.contains("has the limit"), "{errors}");
        }
        assert_eq!(kv.get("/a/").prefix().await.unwrap().count, 1);

        assert_succeeds(&server, "limit set prefix /a/ --bytes 700kB", "bytes");
        let mut watcher = kv.watch("/a/").prefix().await.unwrap();
        assert_succeeds(&server, &undo, "300 keys put, 1 deleted");
        let mut order = Vec::new();
        while order.len() < 301 {
            order.extend(crate::moving::next_keys(&mut watcher).await);
        }
        assert!(order.is_sorted_by(|one, other| one > other), "{source}: {order:?}");
        assert!(import("--prefix=/a/").0, "equal sizes fit");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_of_one_prefix_has_nothing_of_the_others() {
    let backup = tempfile::tempdir().unwrap();
    let (server, kv) = start(&[&format!("--backup-to={}", backup.path().display())]);
    let [own, foreign] = [kv.grant(600).await.unwrap().id, kv.grant(600).await.unwrap().id];
    kv.put("/a/key", "earlier-secret").await.unwrap();
    kv.put("/a/key", "mine").lease(own).await.unwrap();
    kv.put("/secret/key", "secret").lease(foreign).await.unwrap();
    kv.user_add("secret-user", "x").await.unwrap();
    kv.role_add("secret-role").await.unwrap();
    assert_succeeds(&server, "limit set prefix /secret/ --keys 5", "keys");
    assert_succeeds(&server, "rehearse", "equals");
    let mut restored = Server::prepare(&subject(), Options::without_sync());
    let restore = |line: String| {
        let mut run = Run::start(
            &subject(),
            server.folder(),
            &Vec::from_iter(line.split(' ').map(str::to_owned)),
            &[],
        );
        block_in_place(|| run.wait()).success()
    };
    let from = format!("restore --from {}", backup.path().display());
    assert!(
        !restore(format!("{from} --prefix /typo/ --to-file a.db"))
            && !restore(format!("{from} --prefix /a/"))
    );
    assert!(!restore(format!("{from} --prefix /a --to-file a.db")));
    assert!(restore(format!("{from} --prefix /a/ --to-file a.db")));
    let file = std::fs::read(server.folder().join("a.db")).unwrap();
    assert!(!file.windows(6).any(|part| part == b"secret"));
    assert!(restore(format!("restore a.db --data-dir {}", restored.data_dir().display())));
    block_in_place(|| restored.restart());
    let copy = Config::new([format!("http://{}", restored.client_address())]).connect().unwrap();
    let all = copy.get("").prefix().await.unwrap();
    assert_eq!(all.kvs, kv.get("/a/key").await.unwrap().kvs);
    assert!(all.revision() > 1_000_000_000);
    assert_eq!(
        Vec::from_iter(copy.leases().await.unwrap().leases.iter().map(|lease| lease.id)),
        [own]
    );
}
