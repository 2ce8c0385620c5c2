//! Stores with many keys, or with many revisions of one.

use crate::data::{KEYS, key, parallel, signed, value};
use crate::http::base64;
use crate::lab::Lab;
use crate::watchers::{Watchers, of_key, since};
use anyhow::{Context as _, Result};
use client::pb::range_request::{SortOrder, SortTarget};
use client::{Compare, Get, Put, prefix_end};
use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::json;
use std::io::{BufRead as _, BufReader};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::sleep;

pub async fn index(lab: &Lab) -> Result<()> {
    lab.open("").await?;
    lab.fill_keys(100).await?;
    reads(lab, lab.change_some(100).await?).await?;
    if lab.is_ours() {
        explore(lab).await?;
    }
    lab.linear("compact-few-changes").run(async |_| lab.compact().await).await;
    lab.linear("restart").restart().await?;
    let client = lab.client();
    lab.linear("delete").run(async |_| lab.delete_keys().await).await;
    let first_key = async |_| client.get(KEYS).prefix().limit(1).await;
    lab.constant("first-key-after-delete").repeat(30).run(first_key).await;
    lab.linear("compact-deleted").run(async |_| lab.compact().await).await;
    if lab.is_ours() {
        lab.fill_keys(100).await?;
        let undo = format!("ctl undo {KEYS} --prefix --revision {}", lab.delete_keys().await?);
        lab.linear("undo-of-the-deletion").command(&undo).await;
    }
    Ok(())
}

async fn reads(lab: &Lab, old: i64) -> Result<()> {
    let client = lab.client();
    let all = || client.get(KEYS).prefix();
    let get = async |turn| client.get(key(turn * 97 % lab.size)).await;
    lab.constant("get").repeat(1000).run(get).await;
    lab.constant("count").repeat(300).run(async |_| all().count_only().await).await;
    lab.constant("page").repeat(100).run(async |_| all().limit(500).await).await;
    let old_page = async |_| all().limit(500).revision(old).await;
    lab.constant("page-at-old-revision").repeat(100).run(old_page).await;
    lab.linear("keys-only").run(async |_| all().keys_only().await).await;
    let last_key = async |_| all().sort(SortTarget::Key, SortOrder::Descend).limit(1).await;
    lab.constant("last-key").repeat(30).run(last_key).await;
    let newest = async |_| all().sort(SortTarget::Mod, SortOrder::Descend).limit(10).await;
    lab.linear("newest-ten").repeat(10).run(newest).await;
    let by_value = async |_| all().sort(SortTarget::Value, SortOrder::Ascend).limit(10).await;
    lab.linear("ten-by-value").run(by_value).await;
    client.put(key(1), "new").await?;
    let now = lab.revision().await?;
    lab.constant("changed-since")
        .repeat(30)
        .run(async |_| all().modified_between(now, 0).await)
        .await;
    for (name, mut compare) in [
        ("compare-revisions", Compare::mod_revision(KEYS).greater(0)),
        ("compare-values", Compare::value(KEYS).not_equal("")),
    ] {
        compare.range_end = prefix_end(KEYS.as_bytes());
        let mut txn = client.txn().then(Put::new("/done", "")).into_request();
        txn.compare.push(compare);
        lab.linear(name)
            .repeat(10)
            .run(async |_| client::Kv::txn_request(&client, txn.clone()).await)
            .await;
    }
    let with_page = async |_| {
        client.txn().then(Put::new("/done", "")).then(Get::new(KEYS).prefix().limit(10)).await
    };
    lab.constant("txn-with-a-page").repeat(100).run(with_page).await;
    let put = |number| Put::new(key(number * 7919 % lab.size), value(number, 100)).prev_kv();
    let puts = async |turn| lab.txn((turn * 128..turn * 128 + 128).map(put)).await;
    lab.constant("txn-of-128-puts").repeat(50).run(puts).await;
    lab.linear("hashkv").run(async |_| client.hash_kv(0).await).await;
    lab.constant("metrics").repeat(50).metrics(lab).await;
    Ok(())
}

/// The calls of the console, and the commands that etcdctl lacks.
async fn explore(lab: &Lab) -> Result<()> {
    let folder = json!({"prefix": base64(KEYS), "limit": 200});
    lab.constant("folder").repeat(30).json(lab, "explore/list", folder).await;
    let deleted = json!({"prefix": base64("/"), "limit": 200, "deleted": true});
    lab.constant("folder-with-deleted").repeat(30).json(lab, "explore/list", deleted).await;
    let search = json!({"text": "object-0000077", "limit": 200});
    lab.linear("search").repeat(10).json(lab, "explore/search", search).await;
    lab.linear("storage").json(lab, "usage/storage", json!({"depth": 2, "limit": 200})).await;
    lab.constant("report").repeat(10).json(lab, "doctor/collect", json!({"details": true})).await;
    lab.constant("doctor").command("ctl doctor").await;
    lab.constant("top").repeat(5).command("ctl top --once --interval 0 --by prefix").await;
    lab.constant("tree-of-one-level").command("ctl tree /k/ --depth 1").await;
    lab.constant("tree-of-the-folders").command("ctl tree /k/ --depth 3").await;
    let before = lab.revision().await?;
    lab.client().put(key(2), "other").await?;
    lab.constant("diff-of-one-change").command(&format!("ctl diff {before}")).await;
    let undo = format!("ctl undo {KEYS} --prefix --revision {before}");
    lab.constant("undo-of-one-change").command(&undo).await;
    let export = format!("ctl export --prefix {KEYS} --rev {}", lab.change_some(10).await?);
    lab.linear("export-at-old-revision").command(&export).await;
    Ok(())
}

/// Starts the member. Ours gets a continuous backup, whose base is complete, so that all later puts become parts.
async fn open_with_backup(lab: &Lab) -> Result<()> {
    lab.open(if lab.is_ours() { "--backup-to=backup --backup-interval=20ms" } else { "" }).await?;
    for _ in 0..100 {
        if !lab.is_ours() || lab.run("server restore --from=backup --dry-run").is_ok() {
            return Ok(());
        }
        sleep(Duration::from_millis(300)).await;
    }
    anyhow::bail!("the backup has no base")
}

pub async fn hot_key(lab: &Lab) -> Result<()> {
    open_with_backup(lab).await?;
    let client = lab.client();
    parallel(lab.size, 256, async |number| client.put("/hot", value(number, 50)).await.map(drop))
        .await?;
    lab.constant("put").repeat(500).run(async |_| client.put("/hot", "again").await).await;
    let old = async |turn| client.get("/hot").revision(signed(2 + turn * 31 % lab.size)).await;
    lab.constant("get-old").repeat(500).run(old).await;
    watch_all(lab).await?;
    if lab.is_ours() {
        for (name, before) in [("history-page", 0), ("history-old-page", 100)] {
            let page = json!({"key": base64("/hot"), "limit": 50, "before": before});
            lab.constant(name).repeat(100).json(lab, "explore/history", page).await;
        }
        lab.linear("history").command("ctl history /hot").await;
        lab.constant("history-last-five").command("ctl history /hot --limit 5").await;
        lab.linear("history-times").command("ctl history /hot --times").await;
        lab.linear("history-diff").command("ctl history /hot --diff").await;
        client.delete("/hot").await?;
        lab.constant("revert-a-deletion").command("ctl revert /hot").await;
        lab.linear("backup-list").command("server backup list backup").await;
        lab.linear("backup-verify").command("server backup verify backup").await;
        lab.linear("backup-restore")
            .command("server restore --from=backup --data-dir=restored")
            .await;
        lab.linear("backup-rehearse").command("ctl rehearse").await;
        let undo = format!("ctl undo /hot --from backup --revision {}", lab.size);
        lab.linear("backup-undo").command(&undo).await;
    }
    lab.linear("restart").restart().await?;
    lab.linear("compact").run(async |_| lab.compact().await).await;
    Ok(())
}

/// Reads the whole history of the hot key through each interface.
async fn watch_all(lab: &Lab) -> Result<()> {
    let watch = async |address| {
        Watchers::open(address, 1, |_| since(1, of_key("/hot"))).await?.events(lab.size).await
    };
    lab.linear("watch-all").run(async |_| watch(lab.address).await).await;
    let request =
        json!({"create_request": {"key": base64("/hot"), "start_revision": 1}}).to_string();
    let count_events = |text: &str| text.matches(r#""kv""#).count();
    let over_http = async |_| {
        let response = ureq::post(format!("http://{}/v3/watch", lab.address)).send(&request)?;
        let (mut lines, mut events) =
            (BufReader::new(response.into_body().into_reader()).lines(), 0);
        while events < lab.size {
            events += count_events(&lines.next().context("the watch has ended")??);
        }
        anyhow::Ok(())
    };
    lab.linear("watch-all-json").run(over_http).await;
    let over_web_socket = async |_| {
        let (url, stream) =
            (format!("ws://{}/v3/watch", lab.address), TcpStream::connect(lab.address).await?);
        let (mut socket, mut events) = (tokio_tungstenite::client_async(url, stream).await?.0, 0);
        socket.send(request.as_str().into()).await?;
        while events < lab.size {
            events += count_events(socket.next().await.context("the watch has ended")??.to_text()?);
        }
        anyhow::Ok(())
    };
    lab.linear("watch-all-websocket").run(over_web_socket).await;
    let proxy = lab.proxy("").await?;
    lab.linear("watch-all-proxy").run(async |_| watch(proxy).await).await;
    lab.end_others();
    let with_command = async |_| {
        let mut lines = lab.follow("ctl watch /hot --rev=1")?;
        // An event has a line each for its type, key and value.
        lines.nth(3 * lab.size - 1).context("the command has ended")??;
        lab.end_others();
        anyhow::Ok(())
    };
    lab.linear("watch-all-command").run(with_command).await;
    Ok(())
}

pub async fn backup_parts(lab: &Lab) -> Result<()> {
    if !lab.is_ours() {
        return Ok(());
    }
    open_with_backup(lab).await?;
    let upload = async |number| {
        lab.client().put(key(number), "v").await?;
        sleep(Duration::from_millis(20)).await;
        anyhow::Ok(())
    };
    parallel(lab.size, 1, &upload).await?;
    lab.constant("one-more").repeat(150).run(upload).await;
    lab.linear("restore").command("server restore --from=backup --data-dir=restored").await;
    Ok(())
}
