//! Membership changes that members make without a client (`--initial-cluster-state auto`). They do not pass through the
//! client API, so this module reports them to the audit log.

use crate::error::Error;
use crate::server::Server;
use crate::shared::change_observer::AutomaticChange;

impl Server {
    /// Sets the callback for the results of this member's automatic changes. Later calls have no effect.
    pub fn observe_automatic_changes(
        &self,
        observer: impl Fn(AutomaticChange<'_>, Result<(), Error>) + Send + Sync + 'static,
    ) {
        let _ = self.shared.changes.observer.set(Box::new(observer));
    }

    /// Makes a membership change, and reports its result to the observer.
    pub(crate) async fn make_automatic_change(
        &self,
        change: AutomaticChange<'_>,
    ) -> Result<(), Error> {
        let result = match change {
            AutomaticChange::Add(member) => self.add_member(member).await.map(drop),
            AutomaticChange::Remove(id) => self.remove_for_replacement(id).await.map(drop),
            AutomaticChange::Promote(id) => self.promote_member(id).await.map(drop),
            AutomaticChange::Update(id, urls) => {
                self.update_member(id, urls.to_vec()).await.map(drop)
            }
        };
        if let Some(observer) = self.shared.changes.observer.get() {
            observer(change, result.clone());
        }
        result
    }
}
