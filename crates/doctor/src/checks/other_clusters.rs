//! Signs that a member serves another cluster than its operator expects.

use super::Checks;

pub(super) fn foreign_peers(checks: &mut Checks<'_>) {
    let cluster = checks.cluster;
    // A member that has lost its data can create a cluster only of itself.
    let is_alone = cluster.members.len() == 1;
    for (member, _, facts) in
        cluster.facts().filter(|(_, _, facts)| !facts.foreign_peers.is_empty())
    {
        let name = member.name();
        let stop_others = "Stop these members, or remove this address from their cluster.";
        checks
            .add("other-cluster", is_alone, format!("Members of another cluster keep connecting to {name}."))
            .evidence(facts.foreign_peers.join("; "))
            .remedy(if is_alone {
                format!(
                    "If {name} belongs to that cluster, it serves the wrong data: stop it, move its data directory away, and see \
                     \"Replace a member whose disk is lost\" in docs/backups.md. If that cluster is outdated: {stop_others}"
                )
            } else {
                format!("Their clients can reach this cluster by mistake. {stop_others}")
            });
    }
}

pub(super) fn ignored_members(checks: &mut Checks<'_>) {
    let cluster = checks.cluster;
    for (member, _, facts) in
        cluster.facts().filter(|(_, _, facts)| !facts.ignored_members.is_empty())
    {
        let name = member.name();
        checks
            .add(
                "initial-cluster",
                // Members that add themselves may be about to start.
                !facts.joins_automatically,
                format!("{name} is a cluster of its own, although its settings list other members."),
            )
            .evidence(format!(
                "it has data, so it ignores --initial-cluster with {}",
                facts.ignored_members.join(" and ")
            ))
            .remedy(
                "To keep its data, let the others join with empty data directories: see \"Add a member\" in docs/running.md. \
                 For a new cluster, stop all members, move their data directories away, and start them. For a single member, \
                 remove the others from the flag.",
            );
    }
}
