//! Requests with many operations, long keys or long values, and plain loads.

use crate::data::{KEYS, key, lines, parallel, value};
use crate::http::base64;
use crate::lab::{Lab, connect, member_flags};
use crate::watchers::dial;
use anyhow::Result;
use api::etcdserverpb::kv_client::KvClient;
use client::pb::RequestOp;
use client::{Compare, Delete, Get, Put, Txn};
use process::free_address;
use serde_json::json;
use std::time::Duration;
use tokio::time::sleep;
use tonic::codec::CompressionEncoding::Gzip;

pub async fn transactions(lab: &Lab) -> Result<()> {
    lab.open("--max-txn-ops=100000 --max-request-bytes=10000000").await?;
    lab.fill_keys(100).await?;
    let (put, get) = (|number| Put::new(key(number), "v"), |number| Get::new(key(number)));
    let nested = |number| {
        Txn::new()
            .when(Compare::version(key(number)).equal(0))
            .then(put(number))
            .or_else(get(number))
    };
    let kinds: [(&str, &dyn Fn(usize) -> RequestOp); 5] = [
        ("puts", &|number| put(number).into()),
        ("gets", &|number| get(number).into()),
        ("puts-with-previous", &|number| put(number).prev_kv().into()),
        ("puts-and-gets", &|number| {
            if number % 2 == 0 { put(number).into() } else { get(number).into() }
        }),
        ("nested", &|number| nested(number).into()),
    ];
    for (name, operation) in kinds {
        lab.linear(name).repeat(5).run(async |_| lab.txn((0..lab.size).map(operation)).await).await;
    }
    lab.write(
        "txn",
        format!("\n{}\n\n", lines(lab.size, |number| format!("put {} v", key(number)))),
    )?;
    lab.linear("command").command("ctl txn <txn").await;
    let as_json =
        |number| json!({"request_put": {"key": base64(key(number)), "value": base64("v")}});
    let request = json!({"success": Vec::from_iter((0..lab.size).map(as_json))});
    lab.linear("json").repeat(5).json(lab, "kv/txn", request).await;
    let deletions = || (0..lab.size).map(|number| Delete::new(key(number)).prev_kv());
    lab.linear("deletes-with-previous").run(async |_| lab.txn(deletions()).await).await;
    Ok(())
}

pub async fn batch(lab: &Lab) -> Result<()> {
    let client = lab.open("").await?;
    let puts = Vec::from_iter((0..128).map(|number| (key(number), value(number, lab.size))));
    parallel(128, 4, async |number| client.put(&*puts[number].0, &*puts[number].1).await).await?;
    lab.linear("range").repeat(100).run(async |_| client.get(KEYS).prefix().await).await;
    let gets = async |_| lab.txn((0..128).map(|number| Get::new(key(number)))).await;
    lab.linear("txn-of-gets").repeat(100).run(gets).await;
    let updates = async |_| {
        lab.txn(puts.iter().map(|(key, value)| Put::new(&**key, &**value).prev_kv())).await
    };
    lab.linear("txn-of-puts-with-previous").repeat(30).run(updates).await;
    let mut with_gzip =
        KvClient::new(dial(lab.address).await?).send_compressed(Gzip).accept_compressed(Gzip);
    let compressed = async |_| with_gzip.range(Get::new(KEYS).prefix().into_request()).await;
    lab.linear("range-with-gzip").repeat(20).run(compressed).await;
    let line = |address| {
        format!("server gateway start --endpoints={} --listen-addr={address}", lab.address)
    };
    let gateway = connect(lab.serve(line).await?, "")?;
    lab.linear("range-through-gateway")
        .repeat(100)
        .run(async |_| gateway.get(KEYS).prefix().await)
        .await;
    Ok(())
}

pub async fn long_keys(lab: &Lab) -> Result<()> {
    let client = lab.open("").await?;
    let long_key = |number, seed| [key(number).into_bytes(), value(seed, lab.size)].concat();
    lab.fill(2000, |number| Put::new(long_key(number, number), "v")).await?;
    lab.linear("update")
        .repeat(500)
        .run(async |turn| client.put(long_key(turn, turn), "v").await)
        .await;
    lab.linear("create")
        .repeat(500)
        .run(async |turn| client.put(long_key(turn, turn + 1), "v").await)
        .await;
    let remove = async |_| {
        lab.delete_keys().await?;
        lab.compact().await
    };
    lab.linear("delete-and-compact").run(remove).await;
    Ok(())
}

pub async fn long_value(lab: &Lab) -> Result<()> {
    let client = lab.open("").await?;
    // The versions differ in each `step`th line, and in the last one.
    let text = |step: usize, version: usize| {
        lines(lab.size, |line| match line % step == 0 || line == lab.size - 1 {
            true => format!("line {line}: {version}"),
            false => format!("line {line}: same"),
        })
    };
    lab.write("text", text(lab.size, 0))?;
    lab.linear("put").repeat(5).command("ctl put /text <text").await;
    let put = json!({"key": base64("/json"), "value": base64(vec![0; 20 * lab.size])});
    lab.linear("json-put").repeat(20).json(lab, "kv/put", put).await;
    if !lab.is_ours() {
        return Ok(());
    }
    for (name, step) in
        [("diff-of-two-lines", lab.size), ("diff-of-each-tenth-line", 10), ("diff-of-all-lines", 1)]
    {
        client.put("/text", text(step, 0)).await?;
        client.put("/text", text(step, 1)).await?;
        lab.linear(name).command("ctl history /text --diff --limit 1").await;
    }
    let spec = serde_json::Map::from_iter(
        (0..lab.size).map(|number| (format!("field{number}"), "v".into())),
    );
    let object = json!({"apiVersion": "example.com/v1", "kind": "Thing", "metadata": {"name": "a"}, "spec": spec});
    client.put("/registry/example.com/things/a", object.to_string()).await?;
    lab.linear("decode-json").command("ctl get /registry/example.com/things/a --decode").await;
    Ok(())
}

pub async fn plain_puts(lab: &Lab) -> Result<()> {
    concurrent_puts(lab, "").await
}

pub async fn audited_puts(lab: &Lab) -> Result<()> {
    if lab.is_ours() { concurrent_puts(lab, "--audit-log=audit.log").await } else { Ok(()) }
}

async fn concurrent_puts(lab: &Lab, flags: &str) -> Result<()> {
    let client = lab.open(flags).await?;
    let put = async |number| client.put(key(number), value(0, 100)).await.map(drop);
    lab.linear("puts").run(async |_| parallel(lab.size, 64, &put).await).await;
    Ok(())
}

pub async fn busy_prefixes(lab: &Lab) -> Result<()> {
    let client = lab.open("").await?;
    let put = async |number| client.put(format!("/team{number}/app/key"), "v").await.map(drop);
    parallel(lab.size, 64, put).await?;
    lab.constant("metrics").repeat(30).metrics(lab).await;
    if lab.is_ours() {
        let activity = json!({"group": "PREFIX", "limit": 20});
        lab.constant("activity").repeat(30).json(lab, "usage/activity", activity).await;
        lab.linear("ls").command("ctl ls / --limit 0").await;
        lab.linear("usage").command("ctl usage").await;
    }
    Ok(())
}

/// Takes a second. Its key is outside of all limits.
pub async fn ten_puts(lab: &Lab) -> Result<()> {
    for _ in 0..10 {
        lab.client().put("/elsewhere", "v").await?;
        sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

pub async fn cluster(lab: &Lab) -> Result<()> {
    let [b, c] = [free_address(), free_address()];
    let all = format!("data=http://{},b=http://{b},c=http://{c}", lab.peer_address);
    let shared = format!("--election-timeout=3000 --initial-cluster={all}");
    for (name, peer) in [("b", b), ("c", c)] {
        lab.spawn(&format!("server {} {shared}", member_flags(name, free_address(), peer)))?;
    }
    lab.open(&shared).await?;
    let load = async |_| {
        lab.fill_keys(100).await?;
        sleep(Duration::from_secs(15)).await;
        anyhow::Ok(())
    };
    lab.linear("load-and-15-seconds").run(load).await;
    lab.constant("ten-puts-a-second").repeat(5).run(async |_| ten_puts(lab).await).await;
    if lab.is_ours() {
        lab.constant("doctor").command("ctl doctor").await;
        lab.constant("doctor-bundle").command("ctl doctor --bundle - >bundle").await;
    }
    lab.linear("hashkv").command("ctl endpoint hashkv --cluster").await;
    Ok(())
}
