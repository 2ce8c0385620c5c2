//! `process-append-thread` and `process-apply-thread`: do one item of storage work and queue its responses.

use super::ready::{apply, store};
use super::{Env, node_indexes};
use raft::testing::describe_message;
use raftpb::{HardState, Message};
use testkit::script::Block;

impl Env {
    pub(super) fn process_append_threads(&mut self, block: &Block) -> Result<(), String> {
        self.process_threads(block, "append", Env::process_append_thread)
    }

    pub(super) fn process_apply_threads(&mut self, block: &Block) -> Result<(), String> {
        self.process_threads(block, "apply", Env::process_apply_thread)
    }

    fn process_threads(
        &mut self,
        block: &Block,
        name: &str,
        process: fn(&mut Env, usize) -> Result<(), String>,
    ) -> Result<(), String> {
        let node_indexes = node_indexes(block)?;
        for node_index in &node_indexes {
            if node_indexes.len() > 1 {
                self.println(&format!("> {} processing {name} thread", node_index + 1));
                self.indented(|env| process(env, *node_index))?;
            } else {
                process(self, *node_index)?;
            }
        }
        Ok(())
    }

    pub(super) fn process_append_thread(&mut self, node_index: usize) -> Result<(), String> {
        if self.nodes[node_index].append_work.is_empty() {
            self.print("no append work to perform");
            return Ok(());
        }
        let mut work = self.nodes[node_index].append_work.remove(0);
        let responses = std::mem::take(&mut work.responses);
        self.println(&format!("Processing:\n{}", describe_message(&work)));
        let state = HardState {
            term: Some(work.term()),
            vote: Some(work.vote()),
            commit: Some(work.commit()),
        };
        store(&mut self.nodes[node_index], Some(state), &work.entries, work.snapshot.as_ref())?;
        self.respond(responses);
        Ok(())
    }

    pub(super) fn process_apply_thread(&mut self, node_index: usize) -> Result<(), String> {
        if self.nodes[node_index].apply_work.is_empty() {
            self.print("no apply work to perform");
            return Ok(());
        }
        let mut work = self.nodes[node_index].apply_work.remove(0);
        let responses = std::mem::take(&mut work.responses);
        self.println(&format!("Processing:\n{}", describe_message(&work)));
        apply(&mut self.nodes[node_index], &work.entries)?;
        self.respond(responses);
        Ok(())
    }

    fn respond(&mut self, responses: Vec<Message>) {
        self.println("Responses:");
        for response in &responses {
            self.println(&describe_message(response));
        }
        self.messages.extend(responses);
    }
}
