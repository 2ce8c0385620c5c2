//! Limits, tenants and moves, which etcd lacks.

use super::requests::ten_puts;
use crate::data::{key, parallel, value};
use crate::lab::Lab;
use crate::watchers::dial;
use anyhow::{Context as _, Result, ensure};
use api::etcdserverpb::lease_client::LeaseClient;
use client::Put;
use client::pb::LeaseGrantRequest;

/// Limits the space of the first folders. Their keys are quicker to write than as many commands.
async fn limit_folders(lab: &Lab, count: usize) -> Result<()> {
    let rule = |number| format!("__quorate/limits/prefix//k/ns{number:03}/");
    lab.fill(count, |number| Put::new(rule(number), "bytes=1GB keys=1000000")).await
}

pub async fn at_the_limit(lab: &Lab) -> Result<()> {
    if !lab.is_ours() {
        return Ok(());
    }
    let client = lab.open("").await?;
    lab.run(&format!("ctl limit set address 127.0.0.1 --leases {}", lab.size))?;
    parallel(lab.size, 128, async |_| client.grant(3600).await).await?;
    let mut leases = LeaseClient::new(dial(lab.address).await?);
    let refused = async |_| {
        let granted = leases.lease_grant(LeaseGrantRequest { id: 0, ttl: 60 }).await;
        ensure!(granted.is_err(), "the limit has no effect");
        Ok(())
    };
    lab.constant("refused-grant").repeat(300).run(refused).await;
    Ok(())
}

pub async fn limited_prefixes(lab: &Lab) -> Result<()> {
    lab.open("").await?;
    lab.fill(lab.size, |number| Put::new(format!("/k/ns{:03}/{number:07}", number % 100), "v"))
        .await?;
    lab.constant("ten-puts-a-second").repeat(3).run(async |_| ten_puts(lab).await).await;
    if lab.is_ours() {
        limit_folders(lab, 100).await?;
        lab.constant("the-same-with-limits").repeat(3).run(async |_| ten_puts(lab).await).await;
    }
    Ok(())
}

pub async fn many_limits(lab: &Lab) -> Result<()> {
    if !lab.is_ours() {
        return Ok(());
    }
    let client = lab.open("").await?;
    limit_folders(lab, lab.size).await?;
    lab.fill(100 * lab.size, |number| Put::new(key(number), "v")).await?;
    lab.constant("put")
        .repeat(1000)
        .run(async |turn| client.put(key(turn), value(0, 100)).await)
        .await;
    lab.constant("idle-second").repeat(3).idle_second().await;
    lab.constant("set").command("ctl limit set prefix /other/ --bytes 1GB").await;
    lab.linear("list").command("ctl limit list").await;
    lab.linear("metrics").repeat(30).metrics(lab).await;
    Ok(())
}

pub async fn many_tenants(lab: &Lab) -> Result<()> {
    if !lab.is_ours() {
        return Ok(());
    }
    lab.open("").await?;
    lab.enable_auth().await?;
    parallel(lab.size, 1, async |number| lab.run(&format!("ctl tenant add t{number}"))).await?;
    lab.fill(100 * lab.size, |number| Put::new(format!("/t{}/{number}", number / 100), "v"))
        .await?;
    lab.constant("add").command("ctl tenant add shop").await;
    lab.linear("list").command("ctl tenant list").await;
    lab.constant("freeze").command("ctl tenant freeze t0").await;
    lab.constant("unfreeze").command("ctl tenant unfreeze t0").await;
    // No call lists the users of a role, so these commands read the roles of each user.
    lab.linear("rotate").command("ctl tenant rotate t0").await;
    lab.linear("remove").command("ctl tenant remove t0 --yes").await;
    Ok(())
}

pub async fn moves(lab: &Lab) -> Result<()> {
    if !lab.is_ours() {
        return Ok(());
    }
    lab.open("").await?;
    lab.fill_keys(1000).await?;
    let line =
        format!("ctl move /k/ --dest-endpoints {}", lab.second_cluster("destination").await?);
    let mut output = None;
    let copy = async |_| {
        // The first line reports that the keys are copied.
        anyhow::Ok(output.insert(lab.follow(&line)?).next().context("the command has ended")??)
    };
    lab.linear("copy").run(copy).await;
    lab.constant("follow-an-idle-second").repeat(3).idle_second().await;
    lab.constant("finish").command(&format!("{line} --finish")).await;
    Ok(())
}
