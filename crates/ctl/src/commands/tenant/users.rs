//! Finds the users of a tenant by its role, and ends their access. The description alone would miss the users that an
//! operator has added, and those that a restored description has forgotten.

use super::Tenant;
use crate::key_text::message_text;
use client::{Client, Error, EtcdError};
use futures_util::{StreamExt as _, stream};

/// The number of users whose roles are read at the same time. No call lists the users of a role.
const CONCURRENT_READS: usize = 64;

/// The users that lose their access to a tenant.
#[derive(Default)]
pub(super) struct Users {
    role: String,
    /// The users without another role.
    deleted: Vec<String>,
    /// The users that keep their other roles, such as root.
    revoked: Vec<String>,
}

impl Users {
    /// Returns the users with the tenant's role, and those that an interrupted command has left without any role.
    pub(super) async fn find(client: &Client, tenant: &Tenant) -> client::Result<Self> {
        let read = |name: String| async move {
            let response = client.user_get(&name).await;
            (response, name)
        };
        let names = client.user_list().await?.users;
        let mut responses = stream::iter(names).map(read).buffered(CONCURRENT_READS);

        let mut users = Self { role: tenant.role(), ..Self::default() };
        while let Some((response, name)) = responses.next().await {
            let roles = match response {
                Err(Error::Refused(EtcdError::UserNotFound)) => continue,
                response => response?.roles,
            };
            let has_role = roles.contains(&users.role);
            if has_role && roles.len() > 1 {
                users.revoked.push(name);
            } else if has_role || (roles.is_empty() && tenant.users.contains(&name)) {
                users.deleted.push(name);
            }
        }
        Ok(users)
    }

    pub(super) fn except(mut self, user: &str) -> Self {
        self.deleted.retain(|name| name != user);
        self.revoked.retain(|name| name != user);
        self
    }

    pub(super) async fn end_access(&self, client: &Client) -> client::Result<()> {
        for user in &self.deleted {
            client.user_delete(user).await?;
        }
        for user in &self.revoked {
            client.user_revoke_role(user, &self.role).await?;
        }
        Ok(())
    }

    /// Returns a line for each user, which starts with the words for its fate.
    pub(super) fn describe(&self, delete: &str, revoke: &str) -> String {
        let deleted = self.deleted.iter().map(|user| format!("{delete} the user {user}."));
        let revoked = self.revoked.iter().map(|user| {
            format!("{revoke} the role {} from the user {user}, who has other roles.", self.role)
        });
        deleted.chain(revoked).map(|line| message_text(&line) + "\n").collect()
    }
}
