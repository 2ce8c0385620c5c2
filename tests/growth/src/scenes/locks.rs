//! Locks and elections, as recipes of the client and as services.

use crate::data::{parallel, signed};
use crate::lab::{Lab, connect};
use crate::watchers::dial;
use anyhow::{Context as _, Result};
use api::v3electionpb::election_client::ElectionClient;
use api::v3electionpb::{CampaignRequest, LeaderRequest, ProclaimRequest, ResignRequest};
use api::v3lockpb::lock_client::LockClient;
use api::v3lockpb::{LockRequest, UnlockRequest};
use client::concurrency::Session;
use client::{Client, Put};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::sleep;
use tonic::transport::Channel;

const NAME: &str = "/lock";
const WAITERS: &str = "/lock/";

/// A way to wait for one's turn.
enum Queue {
    Recipe(Client),
    Lock(LockClient<Channel>),
    Election(ElectionClient<Channel>),
}

impl Queue {
    async fn locks_at(address: SocketAddr) -> Result<Self> {
        Ok(Self::Lock(LockClient::new(dial(address).await?)))
    }

    /// Waits for the turn of a lease, and gives it up after `work`.
    async fn take_turn(&self, lease: i64, work: impl Future<Output = Result<()>>) -> Result<()> {
        match self {
            Self::Recipe(client) => {
                let lock = Session::of_lease(client, lease).lock(NAME).await?;
                work.await?;
                lock.unlock().await?;
            }
            Self::Lock(locks) => {
                let lock = locks.clone().lock(LockRequest { name: NAME.into(), lease }).await?;
                work.await?;
                locks.clone().unlock(UnlockRequest { key: lock.into_inner().key }).await?;
            }
            Self::Election(elections) => {
                let request = CampaignRequest { name: NAME.into(), lease, value: "v".into() };
                let leader = elections.clone().campaign(request).await?.into_inner().leader;
                work.await?;
                elections.clone().resign(ResignRequest { leader }).await?;
            }
        }
        Ok(())
    }
}

/// Queues all waiters behind an owner, and then lets each have its turn.
async fn contend(lab: &Lab, name: &str, queue: Queue) -> Result<()> {
    let client = lab.client();
    let leases = parallel(lab.size + 1, 32, async |_| client.grant(3600).await).await?;
    let queued = async |count| {
        while client.get(WAITERS).prefix().count_only().await?.count < signed(count) {
            sleep(Duration::from_millis(100)).await;
        }
        anyhow::Ok(())
    };
    let wait = async |number: usize| {
        sleep(Duration::from_millis(2 * number as u64)).await;
        queue.take_turn(leases[number].id, async { Ok(()) }).await
    };
    let all = async |_| {
        let owner = queue.take_turn(leases[lab.size].id, queued(lab.size + 1));
        let waiters = async {
            queued(1).await?;
            parallel(lab.size, lab.size, &wait).await
        };
        tokio::try_join!(owner, waiters)
    };
    lab.linear(name).run(all).await;
    Ok(())
}

pub async fn waiters(lab: &Lab) -> Result<()> {
    let client = lab.open("").await?;
    let mut elections = ElectionClient::new(dial(lab.address).await?);
    contend(lab, "recipe", Queue::Recipe(client.clone())).await?;
    contend(lab, "lock-service", Queue::locks_at(lab.address).await?).await?;
    contend(lab, "election-service", Queue::Election(elections.clone())).await?;
    let lease = client.grant(3600).await?.id;
    let campaign = CampaignRequest { name: "/seen".into(), lease, value: "".into() };
    let leader = elections.campaign(campaign).await?.into_inner().leader;
    let mut observers = Vec::new();
    for _ in 0..lab.size {
        let mut values =
            elections.observe(LeaderRequest { name: "/seen".into() }).await?.into_inner();
        values.message().await?;
        observers.push(values);
    }
    let proclaim = async |_| {
        elections.proclaim(ProclaimRequest { leader: leader.clone(), value: "v".into() }).await?;
        for values in &mut observers {
            values.message().await?.context("the stream has ended")?;
        }
        anyhow::Ok(())
    };
    lab.linear("one-value-for-observers").repeat(5).run(proclaim).await;
    drop(observers);
    contend(lab, "recipe-proxy", Queue::Recipe(connect(lab.proxy("").await?, "")?)).await?;
    contend(lab, "lock-service-proxy", Queue::locks_at(lab.proxy("").await?).await?).await
}

pub async fn used_lock(lab: &Lab) -> Result<()> {
    let client = lab.open("").await?;
    lab.fill(lab.size, |number| Put::new(format!("{WAITERS}{number:016x}"), "")).await?;
    client.delete(WAITERS).prefix().await?;
    let lease = client.grant(3600).await?.id;
    for (name, queue) in
        [("recipe", Queue::Recipe(client)), ("lock-service", Queue::locks_at(lab.address).await?)]
    {
        lab.constant(name)
            .repeat(100)
            .run(async |_| queue.take_turn(lease, async { Ok(()) }).await)
            .await;
    }
    Ok(())
}
