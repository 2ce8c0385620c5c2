//! A full store needs one compaction at most.

use super::*;
use api::etcdserverpb::alarm_request::AlarmAction;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use api::etcdserverpb::{AlarmRequest, AlarmType};

fn small_store() -> Options {
    Options::without_sync().with_rare_elections().flag("--quota-backend-bytes=4000000")
}

async fn overwrite(client: &Client) -> bool {
    client.put("key", vec![0; 200_000]).await.is_ok()
}

async fn wait_for_compaction(client: &Client) {
    eventually("the compaction", async || {
        client
            .get("key")
            .revision(2)
            .await
            .is_err_and(|error| error.to_string().contains("compacted"))
    })
    .await;
}

async fn alarms(client: &Client) -> Vec<u64> {
    client
        .alarms()
        .await
        .expect("the cluster has a quorum")
        .alarms
        .iter()
        .map(|alarm| alarm.member_id)
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_resume_after_a_compaction_but_the_alarm_of_an_operator_stays() {
    let mut cluster = three_members(&small_store());
    cluster.transfer_leadership(0).await;
    let id = async |member| wait_for_status(member).await.header.unwrap().member_id;
    let (own, removed) = (id(&cluster.members[0]).await, id(&cluster.members[2]).await);
    cluster.members[2].kill();
    let (leader, follower) = (client(&cluster.members[..1]), client(&cluster.members[1..2]));
    eventually("the store is full", async || {
        !overwrite(&follower).await && !alarms(&leader).await.is_empty()
    })
    .await;
    cluster.members[1].kill();
    block_in_place(|| cluster.members[1].restart());
    assert!(!overwrite(&leader).await);
    let compacted_at = Instant::now();
    leader.compact(leader.get("key").await.unwrap().header.unwrap().revision).await.unwrap();
    eventually("writes resume", async || overwrite(&leader).await).await;
    assert!(
        compacted_at.elapsed() > Duration::from_secs(1),
        "a script has no time to disarm the alarm"
    );

    // The end of the second alarm shows that the members have examined the first.
    for member_id in [own, removed] {
        let request = AlarmRequest {
            action: AlarmAction::Activate.into(),
            member_id,
            alarm: AlarmType::Nospace.into(),
        };
        MaintenanceClient::new(cluster.members[0].channel()).alarm(request).await.unwrap();
    }
    eventually("the removal", async || leader.member_remove(removed).await.is_ok()).await;
    eventually("the alarm ends with its member", async || {
        !alarms(&leader).await.contains(&removed)
    })
    .await;
    assert_eq!(alarms(&leader).await, [own]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_optional_compaction_needs_no_operator() {
    let cluster = three_members(&small_store().flag("--compact-near-quota"));
    let client = client(&cluster.members);
    for _ in 0..60 {
        eventually("the next write", async || overwrite(&client).await).await;
    }
    // The quota counts only what the store has written. So a fast client can finish before the first compaction.
    wait_for_compaction(&client).await;
    eventually("writes continue", async || overwrite(&client).await).await;
    assert!(cluster.equal_hashes().await > 61);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_fills_after_the_last_write_is_compacted() {
    let options = small_store().flag("--compact-near-quota");
    let options = options.env("GOFAIL_FAILPOINTS", "beforeCommit=sleep(1000)");
    let members = [block_in_place(|| Server::start(&subject(), options))];
    let client = client(&members);
    for _ in 0..16 {
        assert!(overwrite(&client).await);
    }
    wait_for_compaction(&client).await;
}
