//! Slow disks and links, elections, and clients that dominate the load.

use super::{Checks, duration, join};
use crate::{Finding, Member, shell_word};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// A finding is advice from this part of its threshold on.
const ADVICE_FACTOR: f64 = 0.25;

/// Fewer seconds of slow syncs can be a single hiccup.
const SLOW_SYNCS_SECONDS_MIN: f64 = 0.5;

impl Finding {
    /// Adds the command that makes another member the leader, if `slow` leads.
    fn suggest_transfer<'a>(
        &mut self,
        slow: &Member,
        mut others: impl Iterator<Item = &'a Member>,
    ) {
        let is_leader =
            slow.observation.as_ref().is_ok_and(|found| found.status.leader == slow.info.id);
        if let Some(other) =
            others.find(|other| is_leader && other.info.id != slow.info.id && other.is_sound())
        {
            self.remedy += &format!(" Until then, let {} lead:", other.name());
            self.command(format!("move-leader {:x}", other.info.id));
        }
    }
}

pub(super) fn disks(checks: &mut Checks<'_>) {
    let (cluster, threshold) = (checks.cluster, checks.thresholds.sync_seconds);
    let (slow, fast): (Vec<_>, Vec<_>) = cluster
        .facts()
        .partition(|(_, _, facts)| facts.sync_seconds > facts.syncs * threshold * ADVICE_FACTOR);
    for (member, _, facts) in slow {
        let average = facts.sync_seconds / facts.syncs.max(1.0);
        checks
            .add(
                "slow-disk",
                average > threshold && facts.sync_seconds >= SLOW_SYNCS_SECONDS_MIN,
                format!("The disk of {} is slow.", member.name()),
            )
            .evidence(format!(
                "its last {:.0} syncs of the log took {} on average; a good disk needs \
                     less than 10 ms",
                facts.syncs,
                duration(average)
            ))
            .remedy("Stop other users of the disk, or move the member to a faster one.")
            .suggest_transfer(member, fast.iter().map(|(member, ..)| *member));
    }
}

pub(super) fn links(checks: &mut Checks<'_>) {
    let (cluster, mut slow) = (checks.cluster, Vec::new());
    for (from, _, facts) in cluster.facts() {
        for (to, _) in cluster.observed().filter(|(to, _)| to.info.id != from.info.id) {
            match facts
                .links
                .iter()
                .find(|link| link.member == to.info.id)
                .map(|link| link.round_trip_seconds)
            {
                Some(seconds) if seconds > checks.thresholds.round_trip_seconds => {
                    slow.push(([from, to], duration(seconds)))
                }
                None if !facts.release.is_empty() => {
                    slow.push(([from, to], "no response".to_owned()))
                }
                _ => {}
            }
        }
    }
    let count = |member: &&Member| {
        slow.iter().filter(|(ends, _)| ends.iter().any(|end| end.info.id == member.info.id)).count()
    };
    if let Some(member) = cluster.members.iter().max_by_key(count).filter(|_| !slow.is_empty()) {
        checks
            .problem(
                "slow-link",
                format!(
                    "The network between {} and other members is slow or broken.",
                    member.name()
                ),
            )
            .evidence(format!(
                "round trips: {}",
                join(slow.iter().map(|([from, to], time)| format!(
                    "{} to {} {time}",
                    from.name(),
                    to.name()
                )))
            ))
            .remedy(
                "Check the network to the peer ports. For members that are far apart, \
                     raise --heartbeat-interval and --election-timeout.",
            )
            .suggest_transfer(member, cluster.voters());
    }
}

pub(super) fn elections(checks: &mut Checks<'_>) {
    let elections = checks.cluster.facts().map(|(_, _, facts)| facts.elections).fold(0.0, f64::max);
    if elections >= checks.thresholds.elections {
        checks
            .problem("elections", "The leader changes often, and writes wait each time.")
            .evidence(format!("{elections:.0} new leaders in 15 minutes"))
            .remedy(
                "Unless you have restarted members, take other load off their machines, \
                     or raise --election-timeout.",
            );
    }
}

pub(super) fn clients(checks: &mut Checks<'_>) {
    // The load and the requests per second, by the arguments of `limit set`.
    let (mut clients, mut total) = (BTreeMap::<_, (f64, f64)>::new(), 0.0);
    for (_, found) in checks.cluster.observed() {
        let seconds = found.activity.period.max(1) as f64 / 1e3;
        total += found.activity.total.as_ref().map_or(0.0, |total| total.load / seconds);
        for row in &found.activity.rows {
            let client = match (&*row.user, row.client.parse::<SocketAddr>()) {
                ("" | "root", Ok(address)) => ("address", address.ip().to_string()),
                ("" | "root", Err(_)) => continue,
                (user, _) => ("user", user.to_owned()),
            };
            let (load, requests) = clients.entry(client).or_default();
            *load += row.load / seconds;
            *requests += (row.reads as f64 + row.writes as f64 + row.deletes as f64) / seconds;
        }
    }
    let threshold = checks.thresholds.client_load;
    if let Some(((kind, name), (load, requests))) = clients
        .into_iter()
        .find(|(_, (load, _))| *load > total / 2.0 && *load > threshold * ADVICE_FACTOR)
    {
        // Each member applies the limit by itself.
        let rate =
            (requests * threshold * ADVICE_FACTOR / load / checks.cluster.members.len() as f64)
                .ceil()
                .max(1.0);
        checks
            .add("noisy-client", load > threshold, format!("The {kind} {name} dominates the load."))
            .evidence(format!(
                "{requests:.0} requests a second, as costly as {load:.0} small puts: \
                     {:.0} % of all",
                100.0 * load / total
            ))
            .remedy(
                "`quoratectl top --cluster` shows its keys. If the load is not intended, \
                     limit it:",
            )
            .command(format!("limit set --request-rate {rate} -- {kind} {}", shell_word(&name)));
    }
}
