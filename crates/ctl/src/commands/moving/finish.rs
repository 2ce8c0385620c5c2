//! `move --finish`: stops the writes at the source, waits for the last change, and compares both sides.

use super::copier::Copier;
use super::destination::Marker;
use super::leases::{Found, ROUND};
use super::{Failure, Result, owners, tenants};
use crate::command::Call;
use crate::commands::freeze::{self, Frozen};
use crate::exit::Exit;
use crate::key_text::key_text;
use crate::progress::Progress;
use crate::stop::Stop;
use client::Client;
use client::internal::steps::entry_key;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use usage::reserved::Freeze;

/// Leases with at most this time to live are observed until it is clear whether a client renews them.
const OBSERVED_TTL_MAX: i64 = 90;

/// The time for which a source without a freeze must have no put.
const QUIET_TIME: Duration = Duration::from_secs(1);

/// The time for which a frozen source may take to send its last changes.
const LAST_CHANGES_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns whether the source can freeze keys. Fails if it cannot, and its writers may run.
pub(super) async fn can_freeze(call: &Call, source: &Client) -> std::result::Result<bool, Exit> {
    match freeze::confirm(source).await {
        Ok(_) => Ok(true),
        Err(_) if call.switch("writers-stopped") => Ok(false),
        Err(exit) if super::is_denial(&exit) => {
            Err(exit.map_text(|text| format!("at the source: {text}: a freeze needs root, with --user or --cert")))
        }
        Err(exit) => Err(exit.map_text(|text| {
            format!("at the source: {text}. Without a freeze, stop all clients that write the prefix, and add --writers-stopped")
        })),
    }
}

pub(super) async fn finish(
    call: &mut Call,
    copier: &mut Copier<'_>,
    can_freeze: bool,
) -> std::result::Result<(), Exit> {
    let (stop, source) = (Stop::new()?, copier.source);
    let keys = copier.destination.keys.clone();
    let (name, endpoints) =
        (copier.destination.marker.name(), copier.destination.client.endpoints());
    let frozen = Frozen { client: source, key: Freeze::Move.key(&keys.prefix) };
    if can_freeze
        && let Some(reason) = frozen.reason().await?.filter(|reason| !reason.ends_with(&name))
    {
        return Err(Exit::error(format!(
            "another move has frozen this prefix: {reason}. If no client uses that destination, lift the freeze with --unfreeze"
        )));
    }
    let reason = format!("it moves to {} {name}", endpoints.join(","));
    let prepare = async {
        check_leases(call, copier).await?;
        let count = if can_freeze {
            drain_frozen(copier, &frozen, &reason).await?
        } else {
            drain_stopped(copier).await?
        };
        // The destination can have got a tenant during the copy.
        owners::check_owners(source, copier.destination.client, &keys.prefix).await?;
        // The limits come last, so that they cannot reject the copy.
        tenants::copy_limits(copier, can_freeze).await.map(|()| count)
    };
    let prepared = tokio::select! {
        prepared = prepare => prepared.map_err(Exit::from),
        _ = stop.wait() => Err(Exit::interrupted("the move was interrupted")),
    };
    let finished = match prepared {
        Ok(count) => mark_finished(copier).await.map(|()| count).map_err(Exit::from),
        failed => failed,
    };
    let count = match finished {
        Ok(count) => count,
        Err(exit) if can_freeze => return Err(lift_freeze(copier, &frozen, exit).await),
        Err(exit) => return Err(exit),
    };
    for note in copier.take_notes() {
        call.io.print_error(&format!("Note: {note}"));
    }
    let state = if can_freeze {
        "rejects writes to them"
    } else {
        "still accepts writes, which would be lost"
    };
    call.io.print(format!(
        "Moved {count} keys with the prefix {}. The source keeps them, and {state}.\nPoint their clients to {}.\n{}",
        key_text(&keys.prefix),
        endpoints.join(","),
        tenants::next_steps(source, &keys.prefix).await
    ))
}

/// Lifts the freeze after a failure, unless the move may be finished. Adds the outcome to the error.
async fn lift_freeze(copier: &mut Copier<'_>, frozen: &Frozen<'_>, exit: Exit) -> Exit {
    // A new marker makes any transaction fail that is still on its way. A refusal shows that none can succeed.
    let marker = copier.destination.marker.clone();
    let may_be_finished = copier.may_be_finished
        && !matches!(
            copier.destination.write(Vec::new(), marker).await,
            Ok(true) | Err(Failure::Final(_))
        );
    let _ = timeout(QUIET_TIME, copier.destination.refresh()).await;
    let outcome = if may_be_finished || copier.destination.marker.is_finished {
        "The move may be finished, so the source stays frozen: repeat the command"
    } else if frozen.lift().await.is_ok() {
        "The move is not finished, and the source accepts writes"
    } else {
        "The move is not finished, but the source may be frozen: repeat the command, or use --unfreeze"
    };
    exit.map_text(|text| format!("{text}. {outcome}"))
}

/// Fails at a lock, and at a lease that a client still renews. Either could get an owner on each side.
async fn check_leases(call: &mut Call, copier: &mut Copier<'_>) -> Result<()> {
    copier.counts.has_leased_put = false;
    let mut suspects = copier.leases.survey().await?;
    check_no_locks(&suspects)?;
    let mut known = copier.destination.marker.renewed_leases.clone();
    copier.leases.merge_renewed(&mut known);
    // Libraries renew a lease after a third of its time. A client that is known to renew may be slower.
    let may_be_renewed = |id: i64, granted_ttl: i64, idle_seconds: i64| match known.contains(&id) {
        true => idle_seconds <= granted_ttl * 3 / 4,
        false => idle_seconds <= granted_ttl / 3 + 2 && granted_ttl <= OBSERVED_TTL_MAX,
    };
    suspects
        .retain(|lease| may_be_renewed(lease.id, lease.look.granted_ttl, lease.look.idle_seconds));
    if let Some(lease) = suspects.iter().find(|lease| lease.look.granted_ttl > OBSERVED_TTL_MAX) {
        return Err(renewed(lease));
    }
    if !suspects.is_empty() {
        call.io.print_error(&format!(
            "Note: checking whether a client renews one of {} leases",
            suspects.len()
        ));
    }
    while !suspects.is_empty() {
        sleep(ROUND).await;
        for lease in std::mem::take(&mut suspects) {
            match copier.leases.look(lease.id).await? {
                Some(look) if look.is_renewed_since(&lease.look) => return Err(renewed(&lease)),
                Some(look) if may_be_renewed(lease.id, look.granted_ttl, look.idle_seconds) => {
                    let is_new_term = !look.has_term_of(&lease.look);
                    suspects.push(if is_new_term { Found { look, ..lease } } else { lease });
                }
                _ => {}
            }
        }
        copier.step_at_once().await?;
    }
    Ok(())
}

fn renewed(lease: &Found) -> Failure {
    Failure::refusal(format!(
        "a client still renews the lease {:x} of {}: stop that client, and revoke the lease or let it expire",
        lease.id,
        key_text(&lease.keys[0])
    ))
}

fn check_no_locks(leases: &[Found]) -> Result<()> {
    let entry = leases.iter().find_map(|lease| {
        let suffix = entry_key(b"/", lease.id);
        lease.keys.iter().find(|key| key.ends_with(&suffix))
    });
    entry.map_or(Ok(()), |key| {
        Err(Failure::refusal(format!(
            "{} belongs to a lock or an election, which could get an owner on each side: stop its clients first",
            key_text(key)
        )))
    })
}

/// Freezes the source, and writes its last changes. Returns the number of keys.
async fn drain_frozen(copier: &mut Copier<'_>, frozen: &Frozen<'_>, reason: &str) -> Result<i64> {
    let (frozen_at, last) = frozen.set(reason).await.map_err(Failure::Final)?;
    let last_changes = async {
        while copier.revision() < last && !copier.destination.marker.is_finished {
            copier.step_at_once().await?;
        }
        Ok(())
    };
    let is_late = Failure::refusal("the source has not sent its last changes in time");
    timeout(LAST_CHANGES_TIMEOUT, last_changes).await.unwrap_or(Err(is_late))?;
    // All older keys were compared, and each change has been written since. So only a deletion can be unnoticed.
    let equal = equal_count(copier).await?.filter(|_| copier.destination.marker.passes == 0);
    let count = match equal {
        Some(count) => count,
        None => compare_all(copier).await?,
    };
    if equal.is_none() || copier.counts.has_leased_put {
        check_no_locks(&copier.leases.survey().await?)?;
    }
    if !frozen.is_set_since(frozen_at).await.map_err(Failure::at_source)? {
        return Err(Failure::refusal("another command has lifted the freeze"));
    }
    Ok(count)
}

/// Compares all keys with those of a source whose writers have stopped. Returns their number.
async fn drain_stopped(copier: &mut Copier<'_>) -> Result<i64> {
    let (started, revision) =
        (Instant::now(), copier.destination.keys.revision(copier.source).await?);
    let check_no_put = |copier: &Copier<'_>| match &copier.counts.last_put {
        Some(kv) if kv.mod_revision > revision => Err(Failure::refusal(format!(
            "a client has just written {} at the source: stop it, and repeat the command",
            key_text(&kv.key)
        ))),
        _ => Ok(()),
    };
    // Such a source may not report its progress, so only a pass shows that no change is missing.
    let count = compare_all(copier).await;
    while started.elapsed() < QUIET_TIME {
        copier.step_at_once().await?;
        check_no_put(copier)?;
    }
    check_no_put(copier)?;
    check_no_locks(&copier.leases.survey().await?)?;
    count
}

async fn compare_all(copier: &mut Copier<'_>) -> Result<i64> {
    let mut progress = Progress::new();
    copier.start_pass().await?;
    while !copier.has_caught_up() && !copier.destination.marker.is_finished {
        copier.step().await?;
        progress.show(|| copier.describe());
    }
    // The deletions by leases that have ended during the pass can still be on their way.
    let deadline = Instant::now() + QUIET_TIME;
    while Instant::now() < deadline {
        copier.step_at_once().await?;
        if let Some(count) = equal_count(copier).await? {
            return Ok(count);
        }
    }
    Err(Failure::refusal(
        "the number of keys keeps changing on one side: stop the clients that delete keys",
    ))
}

/// Returns the number of keys, if both sides have the same.
async fn equal_count(copier: &Copier<'_>) -> Result<Option<i64>> {
    let (keys, to) = (&copier.destination.keys, copier.destination.client);
    let originals = keys.count(copier.source, 0).await.map_err(Failure::at_source)?;
    let copies = keys.count(to, 0).await.map_err(Failure::at_destination)?;
    Ok((originals == copies).then_some(copies))
}

async fn mark_finished(copier: &mut Copier<'_>) -> Result<()> {
    if copier.destination.keys.revision(copier.source).await? >= copier.destination.marker.raised_to
    {
        return Err(Failure::refusal(
            "the source's revision has overtaken the destination's: repeat the command",
        ));
    }
    while !copier.destination.marker.is_finished {
        if copier.destination.marker.passes > 0 {
            return Err(Failure::refusal(
                "another command has begun to compare all keys: repeat the command",
            ));
        }
        let marker = Marker { is_finished: true, ..copier.destination.marker.clone() };
        copier.may_be_finished = true;
        copier.destination.write(Vec::new(), marker).await?;
    }
    Ok(())
}
