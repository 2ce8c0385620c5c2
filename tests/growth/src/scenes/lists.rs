//! Everything that reads or writes all keys. Large values show which commands keep everything in memory.

use crate::data::{KEYS, key, value};
use crate::http::base64;
use crate::lab::{Lab, connect, identity_flags, member_flags};
use crate::watchers::{Watchers, of_prefix};
use anyhow::Result;
use client::pb::WatchCreateRequest;
use client::{Get, Put};
use serde_json::json;
use std::time::Duration;
use tokio::time::sleep;

pub async fn small_values(lab: &Lab) -> Result<()> {
    let client = lab.open("").await?;
    lab.fill_keys(100).await?;
    lab.constant("start-of-the-command").repeat(10).command("ctl get /none").await;
    let one_key = json!({"key": base64(key(1))});
    lab.constant("json-get").repeat(500).json(lab, "kv/range", one_key).await;
    let put = json!({"key": base64("/done"), "value": base64(value(0, 256))});
    lab.constant("json-put").repeat(500).json(lab, "kv/put", put).await;
    let proxy = connect(lab.proxy("").await?, "")?;
    lab.constant("proxy-get").repeat(500).run(async |_| proxy.get(key(1)).await).await;
    lab.linear("proxy-all").repeat(5).run(async |_| proxy.get(KEYS).prefix().await).await;
    lab.end_others();
    lab.linear("all").repeat(5).run(async |_| client.get(KEYS).prefix().await).await;
    let stream = async |_| {
        let mut parts = client.range_stream(Get::new(KEYS).prefix().into_request()).await?;
        while parts.next().await?.is_some() {}
        anyhow::Ok(())
    };
    lab.linear("stream").repeat(5).run(stream).await;
    let txn =
        async |_| client.txn().then(Put::new("/done", "")).then(Get::new(KEYS).prefix()).await;
    lab.linear("all-in-a-txn").repeat(5).run(txn).await;
    lab.linear("json-snapshot").json(lab, "maintenance/snapshot", json!({})).await;
    for (name, flag) in [
        ("get-keys", "--keys-only"),
        ("get-hex", "--hex"),
        ("get-fields", "-w fields"),
        ("get-protobuf", "-w protobuf"),
    ] {
        lab.linear(name).command(&format!("ctl get {KEYS} --prefix {flag}")).await;
    }
    reads(lab).await?;
    if lab.is_ours() {
        additional_commands(lab).await?;
    }
    mirror(lab).await?;
    deletions(lab).await?;
    lab.linear("defrag").run(async |_| client.defragment().await).await;
    files(lab).await
}

pub async fn large_values(lab: &Lab) -> Result<()> {
    lab.open("").await?;
    lab.fill_keys(10_000).await?;
    reads(lab).await?;
    files(lab).await
}

async fn reads(lab: &Lab) -> Result<()> {
    let all = json!({"key": base64(KEYS), "range_end": base64("/k0")});
    lab.linear("json-all").repeat(5).json(lab, "kv/range", all).await;
    let proxy = connect(lab.proxy("--namespace=/k/").await?, "")?;
    lab.linear("proxy-namespace-all").repeat(5).run(async |_| proxy.get("ns").prefix().await).await;
    lab.end_others();
    lab.linear("get-simple").command("ctl get /k/ --prefix").await;
    lab.linear("get-json").command("ctl get /k/ --prefix -w json").await;
    if lab.is_ours() {
        lab.linear("export").command("ctl export --prefix /k/ >keys.jsonl").await;
        lab.linear("import").command("ctl import <keys.jsonl").await;
    }
    Ok(())
}

async fn additional_commands(lab: &Lab) -> Result<()> {
    lab.linear("get-decode").command("ctl get /k/ --prefix --decode").await;
    lab.linear("tree").command("ctl tree /k/").await;
    lab.linear("search").command("ctl search object --limit 0").await;
    lab.linear("usage").command("ctl usage /k/ --depth 2").await;
    lab.run("ctl get /k/ --prefix -w json >keys.json")?;
    lab.linear("import-etcdctl-json").command("ctl import <keys.json").await;
    lab.change_some(10).await?;
    lab.linear("import-prune").command("ctl import --prefix /k/ --prune <keys.jsonl").await;
    let before = lab.change_some(10).await?;
    lab.linear("diff").command(&format!("ctl diff {before}")).await;
    let undo = |flags, revision| format!("ctl undo /k/ --prefix {flags} --revision {revision}");
    lab.linear("undo-dry-run-diff").command(&undo("--dry-run --diff", before)).await;
    lab.linear("undo").command(&undo("", lab.delete_keys().await?)).await;
    lab.linear("undo-only-deleted")
        .command(&undo("--only-deleted", lab.delete_keys().await?))
        .await;
    lab.linear("import-prune-all").command("ctl import --prefix /k/ --prune --allow-empty").await;
    lab.fill_keys(100).await
}

/// Runs `make-mirror` until another cluster has a hundredth of the keys.
async fn mirror(lab: &Lab) -> Result<()> {
    lab.compact().await?;
    let address = lab.second_cluster("mirror").await?;
    let (destination, keys) =
        (connect(address, "")?, lab.client().get("/k/ns00").prefix().await?.kvs);
    let last = &keys[keys.len() - 1].key[..];
    let copy = async |_| {
        lab.spawn(&format!("ctl make-mirror {address} --prefix=/k/ns00"))?;
        while destination.get(last).await?.count == 0 {
            sleep(Duration::from_millis(100)).await;
        }
        anyhow::Ok(())
    };
    lab.linear("mirror-a-hundredth").run(copy).await;
    lab.end_others();
    Ok(())
}

async fn deletions(lab: &Lab) -> Result<()> {
    let with_previous = async |_| lab.client().delete(KEYS).prefix().prev_kv().await;
    lab.linear("delete-with-previous").run(with_previous).await;
    lab.fill_keys(100).await?;
    let request = |_| WatchCreateRequest { prev_kv: true, ..of_prefix(KEYS) };
    let mut watchers = Watchers::open(lab.address, 5, request).await?;
    let watched = async |_| {
        lab.delete_keys().await?;
        watchers.events(5 * lab.size).await
    };
    lab.linear("delete-with-5-watchers").run(watched).await;
    drop(watchers);
    lab.fill_keys(100).await?;
    lab.compact().await
}

/// Snapshots, and the tools for the files of a stopped member.
async fn files(lab: &Lab) -> Result<()> {
    lab.compact().await?;
    lab.run("ctl defrag")?;
    lab.linear("snapshot-save").command("ctl snapshot save saved.db").await;
    lab.linear("snapshot-status").command("utl snapshot status saved.db").await;
    lab.linear("snapshot-restore")
        .command("utl snapshot restore saved.db --data-dir restored")
        .await;
    // etcdutl changes the file whose hash it computes.
    lab.run("ctl snapshot save hashed.db")?;
    lab.linear("snapshot-hashkv").command("utl hashkv hashed.db").await;
    if lab.is_ours() {
        lab.linear("snapshot-verify").command("utl verify saved.db").await;
        let export = format!("ctl export --from saved.db --prefix {}", key(1));
        lab.linear("export-one-key-from").command(&export).await;
        lab.delete_keys().await?;
        lab.linear("undo-from").command("ctl undo /k/ --prefix --from saved.db").await;
        lab.compact().await?;
    }
    lab.stop()?;
    lab.linear("defrag-files").command("utl defrag --data-dir data").await;
    if lab.is_ours() {
        lab.linear("verify-files").command("utl verify data").await;
        lab.linear("salvage").command("utl salvage data salvaged").await;
        lab.linear("dump-db").command("utl dump-db iterate-bucket data key --decode").await;
        lab.linear("dump-logs").command("utl dump-logs data").await;
        lab.linear("export-for-etcd").command("server export data for-etcd").await;
    }
    std::fs::remove_dir_all(lab.folder().join("data"))?;
    let identity = identity_flags("data", lab.peer_address);
    lab.run(&format!("etcdutl snapshot restore saved.db {identity}"))?;
    lab.start("etcd").await?;
    lab.stop()?;
    if lab.is_ours() {
        let flags = member_flags("data", lab.address, lab.peer_address);
        lab.linear("check-etcd-folder").command(&format!("server check {flags}")).await;
    }
    lab.linear("start-on-etcd-folder").restart().await
}
