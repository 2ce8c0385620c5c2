//! The links between nodes. Messages are delayed, lost, duplicated and reordered, and links can be cut in one or both
//! directions.

use crate::plan::Millis;
use crate::rng::Rng;
use std::collections::BTreeSet;

/// Probabilities of network faults, per thousand messages.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NetworkFaults {
    pub(crate) lost: u64,
    pub(crate) duplicated: u64,
    pub(crate) delayed: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Network {
    /// Links that are cut, as (from, to).
    cut: BTreeSet<(u64, u64)>,
    /// Whether all faults have stopped.
    is_reliable: bool,
}

impl Network {
    /// Returns the delay of each copy of a message, or nothing if the message is lost. Messages that are in flight when
    /// a link is cut still arrive.
    pub(crate) fn delays(
        &self,
        link: (u64, u64),
        network_faults: &NetworkFaults,
        rng: &mut Rng,
    ) -> Vec<Millis> {
        if self.is_reliable {
            return vec![1];
        }
        if self.cut.contains(&link) || rng.per_mille(network_faults.lost) {
            return Vec::new();
        }
        let copies = if rng.per_mille(network_faults.duplicated) { 2 } else { 1 };
        let delay = |_| match rng.below(1000) {
            odds if odds >= network_faults.delayed => rng.between(1, 6),
            odds if odds % 2 == 0 => rng.between(10, 100),
            _ => rng.between(100, 700),
        };
        (0..copies).map(delay).collect()
    }

    /// Returns true if the links between two nodes work in both directions.
    pub(crate) fn connects(&self, one: u64, other: u64) -> bool {
        self.is_reliable || !(self.cut.contains(&(one, other)) || self.cut.contains(&(other, one)))
    }

    pub(crate) fn is_cut(&self, link: (u64, u64)) -> bool {
        self.cut.contains(&link)
    }

    /// Cuts one direction of a link.
    pub(crate) fn cut_link(&mut self, link: (u64, u64)) {
        self.cut.insert(link);
    }

    /// Splits the nodes into two groups without links between them.
    pub(crate) fn partition(&mut self, nodes: &[u64], rng: &mut Rng) {
        let group: BTreeSet<u64> = nodes.iter().copied().filter(|_| rng.coin()).collect();
        for from in nodes {
            for to in nodes {
                if group.contains(from) != group.contains(to) {
                    self.cut.insert((*from, *to));
                }
            }
        }
    }

    /// Cuts the links from a node, and perhaps from a second one, to all others. The opposite direction may continue to
    /// work.
    pub(crate) fn isolate(&mut self, node: u64, nodes: &[u64], rng: &mut Rng) {
        let (second, both_directions) = (rng.pick(nodes), rng.coin());
        let is_isolated = |id: u64| id == node || id == second;
        for from in nodes {
            for to in nodes {
                if is_isolated(*from) && !is_isolated(*to) {
                    self.cut.insert((*from, *to));
                    if both_directions {
                        self.cut.insert((*to, *from));
                    }
                }
            }
        }
    }

    /// Cuts all links of a node.
    pub(crate) fn cut_off(&mut self, node: u64, nodes: &[u64]) {
        for other in nodes {
            self.cut.extend([(*other, node), (node, *other)]);
        }
    }

    /// Cuts all links from a node, or all links to it.
    pub(crate) fn one_way(&mut self, node: u64, nodes: &[u64], rng: &mut Rng) {
        let only_sends = rng.coin();
        for other in nodes {
            self.cut.insert(if only_sends { (*other, node) } else { (node, *other) });
        }
    }

    pub(crate) fn reconnect(&mut self) {
        self.cut.clear();
    }

    /// Stops all faults.
    pub(crate) fn stop_faults(&mut self) {
        self.reconnect();
        self.is_reliable = true;
    }
}
