//! The end of a run: all faults stop, and all nodes run. The cluster must accept a write within limited time, all
//! members must apply it, and all states must be equal.

use crate::client::LAST_CLIENT;
use crate::kv::Write;
use crate::node::NodeState;
use crate::plan::{Millis, RECOVERY_MAX};
use crate::seeds::Simulated;
use crate::world::{Event, World};
use raftpb::ConfState;

/// The interval of the steps that restart nodes and propose a write.
const RECOVERY_STEP_INTERVAL: Millis = 30;

impl World {
    /// Stops all faults, and runs until the cluster has recovered or the time is over.
    pub(crate) fn recover(&mut self) {
        self.trace.note(self.now, format_args!("no more faults"));
        self.recovering = true;
        self.network.stop_faults();
        let deadline = self.now + RECOVERY_MAX;
        self.schedule(0, Event::RecoveryStep);
        while self.step() {
            if let Some(members) = self.is_recovered() {
                return self.check_final_states(&members);
            }
            if self.now > deadline {
                return self.report_lack_of_progress();
            }
        }
    }

    /// Starts stopped nodes, replaces lost ones, and proposes a write.
    pub(crate) fn recovery_step(&mut self) {
        self.schedule(RECOVERY_STEP_INTERVAL, Event::RecoveryStep);
        for id in self.nodes.keys().copied().collect::<Vec<_>>() {
            let Some(node) = self.nodes.get_mut(&id) else { continue };
            node.stalled_until = 0;
            self.start(id);
        }
        let Some(leader) = self.leader() else { return };
        let Some(process) = self.process(leader) else { return };
        if process.pending.is_some() {
            return;
        }
        let conf = process.conf_state.clone();
        let is_joint = !conf.voters_outgoing.is_empty();
        if !is_joint && members(&conf).any(|id| self.is_corrupt(id)) {
            return self.change();
        }
        // A leader that could not leave a joint configuration tries this again with the next entry.
        if self.last_write.is_none() || is_joint {
            self.last_seq += 1;
            let write = Write { client: LAST_CLIENT, seq: self.last_seq, key: 0, value: 1 };
            self.propose(leader, &write);
            self.drive(leader);
        }
    }

    fn is_corrupt(&self, id: u64) -> bool {
        matches!(self.nodes.get(&id).map(|node| &node.state), Some(NodeState::Corrupt))
    }

    /// Returns the members, if all of them have applied the last write.
    fn is_recovered(&self) -> Option<Vec<u64>> {
        self.last_write?;
        let index = self.oracle.last_acknowledged();
        let leader = self.nodes.get(&self.leader()?)?.process()?;
        let conf = &leader.conf_state;
        let process = |id: &u64| self.nodes.get(id).and_then(|node| node.process());
        let has_applied = |id: &u64| process(id).is_some_and(|process| process.kv.applied >= index);
        let members: Vec<u64> = members(conf).collect();
        (conf.voters_outgoing.is_empty() && members.iter().all(has_applied)).then_some(members)
    }

    fn check_final_states(&mut self, members: &[u64]) {
        for id in members {
            let Some(kv) = self.process(*id).map(|process| process.kv.clone()) else { continue };
            self.oracle.check_final_state(*id, &kv);
        }
    }

    /// Reports the lack of progress as a violation. No fault destroys enough disks to excuse it.
    fn report_lack_of_progress(&mut self) {
        let processes = || self.nodes.iter().filter_map(|(id, node)| Some((*id, node.process()?)));
        let mut text = format!("no write was applied by all members within {RECOVERY_MAX} ms:");
        for (id, process) in processes() {
            let status = process.raw.basic_status();
            text += &format!(
                " {id} {:?} applied {} last {} {:?};",
                status,
                process.kv.applied,
                process.raw.last_index(),
                process.conf_state
            );
        }
        self.violated("progress without faults", text);
    }
}

fn members(conf: &ConfState) -> impl Iterator<Item = u64> + '_ {
    conf.voters.iter().chain(&conf.voters_outgoing).chain(&conf.learners).copied()
}
