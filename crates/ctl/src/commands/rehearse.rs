//! `rehearse`: restores the cluster's present state from its continuous backup, and compares the hashes.
//!
//! The cluster's hash comes first, because a compaction can remove its revision during a long restore.

use super::any_member::responds;
use crate::backups::{Selection, describe_state, terminal_progress};
use crate::{Call, Exit};
use api::quoratepb::{FactsRequest, FactsResponse};
use backup::{Error, Goal, RunningCluster, Timeline};
use client::Client;
use std::time::{Duration, Instant};
use tokio::task::block_in_place;

const WAIT_PAUSE: Duration = Duration::from_secs(1);

/// A member notices within this time that its folder is back.
const FOLDER_WAIT: Duration = Duration::from_secs(3);

pub(crate) async fn rehearse(call: &mut Call) -> Result<(), Exit> {
    if !call.args.is_empty() {
        return Err(Exit::bad_args("rehearse accepts no arguments: name the backup with --from"));
    }
    let named = call
        .optional_text("from")?
        .map(|location| Selection::new(call, location, Goal::Newest))
        .transpose()?;
    let mut config = call.prepare_config()?;
    if !call.is_set("command-timeout") {
        // The hash of a large store takes long.
        config = config.timeout(None);
    }
    let client = call.connect_with(config).await?;
    if !responds(&client, call.duration("command-timeout")).await {
        return Err(Exit::bad_connection("context deadline exceeded"));
    }
    let started = Instant::now();
    let selection = match (named, wait_for_upload(call, &client).await?) {
        (Some(selection), _) => selection,
        (None, Some(location)) => Selection::new(call, &location, Goal::Newest)?,
        (None, None) => {
            return Err(Exit::bad_args(
                "--from is required, because the member reports no --backup-to to this user",
            ));
        }
    };
    let lag_max = call.duration("wait").saturating_sub(started.elapsed());
    loop {
        if let Some((cluster, result)) = attempt(call, &client, selection.clone(), lag_max).await? {
            let (plain, mut own) = (selection.clone(), selection);
            own.cluster = Some(cluster);
            let timeline = |selection: &Selection| {
                block_in_place(|| selection.locate()).ok().map(|found| found.folder())
            };
            if timeline(&plain) != timeline(&own) {
                call.io.print_error(
                    "Warning: this location also has another history, so `quorate restore` needs --timeline for this one",
                );
            }
            return call.io.print(result);
        }
    }
}

/// Waits until a member reports that its present state is saved, which takes a new timeline after a restore or a change
/// of keys. Returns the location of its backup. Fails if the member lacks its folder, because the next write could be lost.
async fn wait_for_upload(call: &Call, client: &Client) -> Result<Option<String>, Exit> {
    let (started, request) =
        (Instant::now(), FactsRequest { only_backup: true, ..FactsRequest::default() });
    loop {
        let facts = client.call::<_, FactsResponse>("/quoratepb.Doctor/Facts", &request);
        let facts = tokio::time::timeout(call.duration("command-timeout"), facts).await;
        let facts = facts.ok().and_then(Result::ok).filter(|facts| facts.has_continuous_backup);
        let Some(facts) = facts else { return Ok(None) };

        let waited = started.elapsed();
        if !facts.backup_missing_folder.is_empty() {
            if waited >= FOLDER_WAIT {
                let reason = facts.backup_missing_folder;
                return Err(Exit::error(format!("a member reports that {reason}")));
            }
        } else if facts.backup_lag_seconds < waited.as_secs_f64()
            || waited >= call.duration("wait")
            || !facts.is_serving
            || !facts.backup_conflict.is_empty()
        {
            let mut flags = facts.shared_settings.iter();
            return Ok(flags.find_map(|flag| Some(flag.strip_prefix("--backup-to=")?.to_owned())));
        }
        tokio::time::sleep(WAIT_PAUSE / 4).await;
    }
}

/// Returns the cluster and the report, or `None` if the backup's state has a later compaction than the hash.
async fn attempt(
    call: &Call,
    client: &Client,
    mut selection: Selection,
    lag_max: Duration,
) -> Result<Option<(RunningCluster, String)>, Exit> {
    let time_limit = call.duration("command-timeout");

    // A member that is cut off would have the hash of an old state.
    let read = tokio::time::timeout(time_limit, client.get("\0").count_only()).await;
    let header =
        read.map_err(|_| Exit::error("context deadline exceeded"))??.header.unwrap_or_default();
    let expected = client.hash_kv(0).await?;
    // Compat: etcd 3.5 reports the revision only in the header.
    let revision = match expected.hash_revision {
        0 => expected.header.unwrap_or_default().revision,
        revision => revision,
    };
    let cluster = RunningCluster { id: header.cluster_id, revision };
    selection.cluster = Some(cluster);
    selection.goal = Goal::Revision(revision);
    wait_for(&mut selection, revision, lag_max).await?;

    let started = Instant::now();
    let (mut restored, _directory) = selection.replay_temporarily(terminal_progress()).await?;
    let seconds = started.elapsed().as_secs_f64();
    let found = block_in_place(|| restored.hash_after_compaction(expected.compact_revision));
    let found = found.map_err(|error| Exit::from_error(&error))?;
    if found.compact_revision > expected.compact_revision
        && client.hash_kv(0).await?.compact_revision > expected.compact_revision
    {
        return Ok(None);
    }
    let (state, keys) = (describe_state(&restored), restored.key_count());
    if found.hash != expected.hash {
        return Err(Exit::error(format!(
            "the backup's {state} has the hash {}, but the cluster has {}: check that --from names this cluster's backup",
            found.hash, expected.hash
        )));
    }
    let report = format!(
        "Restored {state} with {keys} keys in {seconds:.1} s. Its hash equals the cluster's.\n"
    );
    Ok(Some((cluster, report)))
}

/// Waits until the backup has the revision. If that is its last one, selects the objects that a restore would use.
async fn wait_for(selection: &mut Selection, revision: i64, lag_max: Duration) -> Result<(), Exit> {
    let started = Instant::now();
    loop {
        // If the cluster was idle when its timeline began, the previous one has the revision too.
        let mut newest = selection.clone();
        newest.goal = Goal::Newest;
        if let Ok(timeline) = block_in_place(|| newest.locate())
            && timeline.end.revision >= revision
        {
            selection.timeline = Some(timeline.id);
        }
        match block_in_place(|| selection.locate()) {
            Ok(Timeline { id: timeline, end, .. }) => {
                if end.revision == revision {
                    (selection.timeline, selection.goal) = (Some(timeline), Goal::Index(end.index));
                }
                return Ok(());
            }
            Err(Error::AfterEnd { .. }) if started.elapsed() < lag_max => {
                tokio::time::sleep(WAIT_PAUSE).await
            }
            Err(Error::AfterEnd { end, .. }) => {
                let error = Error::NoState(format!(
                    "the backup ends with revision {}, but the cluster had reached {revision} before --wait: its newest \
                     objects are missing, or the members cannot write to it",
                    end.revision
                ));
                return Err(block_in_place(|| selection.explain(error)));
            }
            Err(error) => return Err(block_in_place(|| selection.explain(error))),
        }
    }
}
