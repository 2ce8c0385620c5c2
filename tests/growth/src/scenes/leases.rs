//! Many leases, and a lease with many keys.

use crate::data::{KEYS, key, parallel, signed};
use crate::lab::Lab;
use crate::watchers::dial;
use anyhow::{Context as _, Result};
use api::etcdserverpb::lease_client::LeaseClient;
use client::Put;
use client::pb::{LeaseGrantRequest, LeaseKeepAliveRequest};
use futures_util::{StreamExt as _, stream};
use serde_json::json;
use std::time::Duration;
use tokio::time::sleep;

pub async fn many_leases(lab: &Lab) -> Result<()> {
    let client = lab.open("").await?;
    let id = |number: usize| signed(number % lab.size + 1);
    let grant =
        async |number| client.grant_request(LeaseGrantRequest { id: id(number), ttl: 3600 }).await;
    parallel(lab.size, 256, grant).await?;
    lab.fill(lab.size, |number| Put::new(key(number), "v").lease(id(number))).await?;
    let grant_and_revoke = async |_| client.revoke(client.grant(60).await?.id).await;
    lab.constant("grant-and-revoke").repeat(300).run(grant_and_revoke).await;
    lab.constant("renew")
        .repeat(500)
        .run(async |turn| client.keep_alive_once(id(turn)).await)
        .await;
    let mut proxy = LeaseClient::new(dial(lab.proxy("").await?).await?);
    let renew = async |_| {
        let requests = (1..=signed(lab.size / 10)).map(|id| LeaseKeepAliveRequest { id });
        let mut responses =
            proxy.lease_keep_alive(stream::iter(requests).chain(stream::pending())).await?;
        for _ in 0..lab.size / 10 {
            responses.get_mut().message().await?.context("the stream has ended")?;
        }
        anyhow::Ok(())
    };
    lab.linear("renew-a-tenth-at-the-proxy").run(renew).await;
    lab.end_others();
    lab.linear("list").repeat(10).run(async |_| client.leases().await).await;
    lab.linear("list-json").repeat(10).json(lab, "lease/leases", json!({})).await;
    lab.linear("list-command").command("ctl lease list").await;
    lab.constant("idle-second").repeat(3).idle_second().await;
    lab.constant("metrics").repeat(30).metrics(lab).await;
    if lab.is_ours() {
        lab.constant("report")
            .repeat(10)
            .json(lab, "doctor/collect", json!({"details": true}))
            .await;
        lab.linear("export").command("ctl export --prefix /k/ >keys.jsonl").await;
        lab.linear("import").command("ctl import --lease-ttl 3600 <keys.jsonl").await;
        let undo = format!("ctl undo {KEYS} --prefix --revision {}", lab.delete_keys().await?);
        lab.linear("undo").command(&undo).await;
    }
    lab.linear("restart").restart().await?;
    let app = lab.enable_auth().await?;
    lab.linear("list-as-user").repeat(10).run(async |_| app.leases().await).await;
    Ok(())
}

pub async fn expiry(lab: &Lab) -> Result<()> {
    let client = lab.open("").await?;
    let put = async |number| client.put(key(number), "v").lease(client.grant(10).await?.id).await;
    let expire = async |_| {
        parallel(lab.size, 64, &put).await?;
        while client.get(KEYS).prefix().count_only().await?.count > 0 {
            sleep(Duration::from_secs(1)).await;
        }
        anyhow::Ok(())
    };
    lab.linear("grant-put-expire").run(expire).await;
    Ok(())
}

pub async fn one_lease(lab: &Lab) -> Result<()> {
    let client = lab.open("").await?;
    let lease = client.grant(3600).await?.id;
    lab.fill(lab.size, |number| Put::new(key(number), "v").lease(lease)).await?;
    lab.constant("put")
        .repeat(300)
        .run(async |_| client.put("/k/more", "v").lease(lease).await)
        .await;
    lab.constant("time-to-live")
        .repeat(300)
        .run(async |_| client.time_to_live(lease, false).await)
        .await;
    let with_keys = async |_| client.time_to_live(lease, true).await;
    lab.linear("time-to-live-with-keys").repeat(20).run(with_keys).await;
    lab.linear("keys-command").command(&format!("ctl lease timetolive --keys {lease:x}")).await;
    let app = lab.enable_auth().await?;
    lab.constant("put-as-user")
        .repeat(300)
        .run(async |_| app.put("/k/more", "v").lease(lease).await)
        .await;
    lab.constant("renew-as-user").repeat(300).run(async |_| app.keep_alive_once(lease).await).await;
    lab.linear("revoke").run(async |_| lab.client().revoke(lease).await).await;
    Ok(())
}
