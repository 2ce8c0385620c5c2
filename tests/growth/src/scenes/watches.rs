//! Many watchers, at a member and at the gRPC proxy.

use crate::data::{KEYS, key, parallel, signed, value};
use crate::lab::Lab;
use crate::row::Row;
use crate::watchers::{Watchers, dial, of_key, of_prefix, of_range, since};
use anyhow::Result;
use client::Put;
use client::pb::watch_create_request::FilterType;
use client::pb::watch_request::RequestUnion;
use client::pb::{WatchCreateRequest, WatchProgressRequest};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::sleep;

type Request = fn(usize) -> WatchCreateRequest;

const OWN_KEY: Request = |number| of_key(format!("/w/{number:06}"));
const OWN_PREFIX: Request = |number| of_prefix(format!("/w/{number:06}/"));
const SAME_PREFIX: Request = |_| of_prefix("/shared/");

/// Measures a put that one watcher receives.
async fn watched_put(lab: &Lab, row: Row<'_>, address: SocketAddr) -> Result<()> {
    let mut watcher = Watchers::open(address, 1, |_| of_key("/a")).await?;
    let put = async |turn| {
        lab.client().put("/a", "v").await?;
        watcher.events(turn + 1).await
    };
    row.repeat(500).run(put).await;
    Ok(())
}

/// Measures a put that all watchers receive.
async fn fan_out(lab: &Lab, name: &str, address: SocketAddr, request: Request) -> Result<()> {
    let mut watchers = Watchers::open(address, lab.size, request).await?;
    let put = async |turn| {
        lab.client().put("/shared/z", "v").await?;
        watchers.events(lab.size * (turn + 1)).await
    };
    lab.linear(name).repeat(5).run(put).await;
    Ok(())
}

async fn create_and_cancel(lab: &Lab, name: &str, address: SocketAddr, request: Request) {
    let both = async |_| Watchers::open(address, lab.size, request).await?.cancel_all().await;
    lab.linear(name).run(both).await;
}

pub async fn watchers(lab: &Lab) -> Result<()> {
    lab.open("").await?;
    create_and_cancel(lab, "create-and-cancel", lab.address, OWN_PREFIX).await;
    let (channel, mut streams) = (dial(lab.address).await?, Vec::new());
    let open = async |number| Watchers::open_on(channel.clone(), 1, |_| OWN_KEY(number)).await;
    let open_all = async |_| parallel(lab.size, 64, &open).await.map(|opened| streams = opened);
    lab.linear("a-stream-for-each").run(open_all).await;
    drop((streams, channel));
    let others: [(&str, Request); 4] = [
        ("put-beside-keys", OWN_KEY),
        ("put-beside-prefixes", OWN_PREFIX),
        ("put-beside-open-ranges", |number| of_range(format!("/w/{number:06}"), "\0")),
        ("put-beside-cursors", |number| of_range(format!("/w/{number:06}"), "/w0")),
    ];
    for (name, request) in others {
        let _others = Watchers::open(lab.address, lab.size, request).await?;
        watched_put(lab, lab.constant(name), lab.address).await?;
    }
    fan_out(lab, "one-event-for-all", lab.address, SAME_PREFIX).await?;
    let overlapping: Request = |number| of_range(format!("/shared/{number:06}"), "/shared0");
    fan_out(lab, "one-event-overlapping", lab.address, overlapping).await?;
    let first = lab.revision().await? + 1;
    lab.fill(lab.size, |number| Put::new(format!("/w/{number:06}/key"), "v")).await?;
    let request = |number| since(first, OWN_PREFIX(number));
    let resume =
        async |_| Watchers::open(lab.address, lab.size, request).await?.events(lab.size).await;
    lab.linear("resume-own-prefixes").run(resume).await;
    beside_stalled(lab).await
}

/// Measures the time from the start of a put to its event.
pub async fn event_latency(lab: &Lab) -> Result<()> {
    let client = lab.open("").await?;
    let _others = Watchers::open(lab.address, lab.size, OWN_KEY).await?;
    let mut watcher = client.watch("/a").await?;
    let until_event = async |_| {
        tokio::spawn(client.put("/a", "v").into_future());
        watcher.next().await
    };
    lab.latency("elapsed-from-put-to-event").repeat(500).run(until_event).await;
    Ok(())
}

/// A client has stopped reading, so that all its watchers lag.
async fn beside_stalled(lab: &Lab) -> Result<()> {
    let mut stalled = Watchers::open(lab.address, lab.size, |_| of_key("/stalled")).await?;
    parallel(3, 1, async |_| lab.client().put("/stalled", value(0, 2000)).await).await?;
    lab.constant("idle-second-with-stalled").repeat(2).idle_second().await;
    watched_put(lab, lab.constant("put-beside-stalled"), lab.address).await?;
    let revision = lab.revision().await?;
    let mut other = Watchers::open(lab.address, 1, OWN_KEY).await?;
    let resume = async |turn| {
        other.send(RequestUnion::CreateRequest(since(revision, of_key("/a"))))?;
        other.events(turn + 1).await
    };
    lab.constant("resume-beside-stalled").repeat(40).run(resume).await;
    lab.linear("cancel-stalled").run(async |_| stalled.cancel_all().await).await;
    Ok(())
}

/// Each row has a new proxy.
pub async fn proxied(lab: &Lab) -> Result<()> {
    lab.open("").await?;
    create_and_cancel(lab, "create-and-cancel-own", lab.proxy("").await?, OWN_PREFIX).await;
    create_and_cancel(lab, "create-and-cancel-same", lab.proxy("").await?, SAME_PREFIX).await;
    let proxy = lab.proxy("").await?;
    let others = Watchers::open(proxy, lab.size, OWN_PREFIX).await?;
    watched_put(lab, lab.constant("put-beside-prefixes"), proxy).await?;
    // etcd's proxy ignores the request.
    if lab.is_ours() {
        let request = async |_| {
            others.send(RequestUnion::ProgressRequest(WatchProgressRequest {}))?;
            sleep(Duration::from_secs(1)).await;
            anyhow::Ok(())
        };
        lab.linear("progress-request").run(request).await;
    }
    // Clients with 50 watchers each return after a restart of the proxy. Other keys have changed since their revision.
    let (old, proxy) = (lab.revision().await? - 1, lab.proxy("").await?);
    let open = async |client| {
        Watchers::open(proxy, 50, |number| since(old, OWN_PREFIX(50 * client + number))).await
    };
    let mut clients = Vec::new();
    let resume = async |_| {
        clients = parallel(lab.size / 50, 8, &open).await?;
        sleep(Duration::from_secs(1)).await;
        anyhow::Ok(())
    };
    lab.linear("resume-own-prefixes").run(resume).await;
    fan_out(lab, "one-event-for-all", lab.proxy("").await?, SAME_PREFIX).await
}

pub async fn missed(lab: &Lab) -> Result<()> {
    lab.open("").await?;
    lab.fill_keys(100).await?;
    let open =
        async |start| Watchers::open(lab.address, 1, |_| since(start, of_prefix(KEYS))).await;
    lab.linear("one-watcher").run(async |_| open(2).await?.events(lab.size).await).await;
    lab.linear("10-filtered-watchers").run(async |_| resume_filtered(lab, 10).await).await;
    lab.linear("70-filtered-watchers").run(async |_| resume_filtered(lab, 70).await).await;
    // The first 1,000 keys have at most 10 transactions.
    let resume = async |number| open(signed(2 + number)).await?.events(lab.size - 1000).await;
    lab.linear("10-watchers").run(async |_| parallel(10, 10, &resume).await).await;
    Ok(())
}

pub async fn missed_singly(lab: &Lab) -> Result<()> {
    let client = lab.open("").await?;
    parallel(lab.size, 256, async |number| client.put(key(number), "v").await.map(drop)).await?;
    lab.linear("70-filtered-watchers").run(async |_| resume_filtered(lab, 70).await).await;
    Ok(())
}

/// Resumes watchers at different revisions, each on its own connection. They filter out all puts, so only the search counts.
async fn resume_filtered(lab: &Lab, count: usize) -> Result<()> {
    let open = async |number| {
        let request = since(signed(2 + number % (lab.size / 100).max(1)), of_prefix(KEYS));
        let request = WatchCreateRequest { filters: vec![FilterType::Noput.into()], ..request };
        Watchers::open(lab.address, 1, |_| request.clone()).await
    };
    let streams = parallel(count, 1, open).await?;
    lab.client().put("/k/end", "").await?;
    lab.client().delete("/k/end").await?;
    for mut stream in streams {
        stream.events(1).await?;
    }
    Ok(())
}
