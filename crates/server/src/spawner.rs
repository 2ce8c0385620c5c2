//! [`Spawner`]: starts the background tasks of a member. Each subsystem has one function `spawn` that uses it.

use crate::error::Fatal;
use crate::server::Server;
use crate::stages::threads::FailureReporter;
use net::boxed;
use std::sync::Arc;
use tokio::task::JoinSet;

/// The tasks of a member that is starting.
pub(crate) struct Spawner<'a> {
    pub server: &'a Server,
    pub reporter: FailureReporter,
    pub tasks: JoinSet<()>,
}

impl Spawner<'_> {
    /// Runs a task until the member stops.
    pub(crate) fn run<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        task: impl FnOnce(Server) -> F,
    ) {
        self.tasks.spawn(boxed(task(self.server.clone_for_task())));
    }

    /// Runs a task whose error stops the member, unless its log is deleted. `name` is for the log.
    pub(crate) fn supervise<F>(&mut self, name: &'static str, task: impl FnOnce(Server) -> F)
    where
        F: Future<Output = Result<(), Fatal>> + Send + 'static,
    {
        let (task, reporter) = (task(self.server.clone_for_task()), self.reporter.clone());
        let log_file = Arc::clone(&self.server.shared.life.log_file);
        self.tasks.spawn(boxed(async move {
            reporter.report(name, log_file.unless_deleted(task.await))
        }));
    }
}
