//! The description of a tenant in the cluster (`docs/formats/reserved-keys.md`).

use crate::Exit;
use crate::key_text::key_text;
use api::mvccpb::KeyValue;
use client::{Client, Compare, Put};
use usage::reserved::{Freeze, TENANTS};
use usage::rule::Target;
use usage::tenant::{self, Description};

pub(in crate::commands) struct Tenant {
    pub name: String,
    pub prefix: String,
    /// All users that may exist, the newest last. A user is listed before it is created, so none can be forgotten.
    pub users: Vec<String>,
    /// The revision at which it was read or written.
    pub revision: i64,
}

impl Tenant {
    /// Returns all tenants, and the revision of the read.
    pub(super) async fn all(client: &Client) -> Result<(Vec<Self>, i64), Exit> {
        let found = client.get(TENANTS).prefix().await?;
        let revision = found.revision();
        Ok((
            found.kvs.iter().map(|kv| Self::parse(kv, revision)).collect::<Result<_, _>>()?,
            revision,
        ))
    }

    /// Returns the tenants that the members enforce. Unlike [`Self::all`], ignores invalid descriptions.
    pub(in crate::commands) async fn valid(client: &Client) -> client::Result<Vec<Self>> {
        let found = client.get(TENANTS).prefix().await?;
        Ok(found.kvs.iter().filter_map(|kv| Self::parse(kv, found.revision()).ok()).collect())
    }

    pub(super) async fn named(client: &Client, name: &str) -> Result<Self, Exit> {
        let found = client.get(tenant::key(name)).await?;
        let missing = || Exit::error(format!("there is no tenant {name}: `tenant list` shows all"));
        Self::parse(found.kvs.first().ok_or_else(missing)?, found.revision())
    }

    fn parse(kv: &KeyValue, revision: i64) -> Result<Self, Exit> {
        let parse = || {
            let Description { prefix, users } = Description::parse(&kv.value)?;
            Some(Self { name: tenant::name_in_key(&kv.key)?.to_owned(), prefix, users, revision })
        };
        parse().ok_or_else(|| {
            Exit::error(format!(
                "{} does not describe a tenant: correct or delete this key",
                key_text(&kv.key)
            ))
        })
    }

    /// Writes a new tenant. Returns false if any tenant has changed since `revision`, so that its prefix could overlap.
    pub(super) async fn create(&self, client: &Client) -> Result<bool, Exit> {
        let range_end = client::prefix_end(TENANTS.as_bytes());
        let unchanged = api::etcdserverpb::Compare {
            range_end,
            ..Compare::mod_revision(TENANTS).less(self.revision + 1)
        };
        Ok(client.txn().when(unchanged).then(self.put()).await?.succeeded)
    }

    pub(super) async fn update(&mut self, client: &Client) -> Result<(), Exit> {
        let unchanged = Compare::mod_revision(self.key()).less(self.revision + 1);
        let response = client
            .txn()
            .when(unchanged)
            .when(Compare::version(self.key()).greater(0))
            .then(self.put())
            .await?;
        self.revision = response.revision();
        response.succeeded.then_some(()).ok_or_else(conflict)
    }

    /// Fails if another command has added or removed a user since this one has read the tenant.
    pub(super) async fn check_unchanged(&self, client: &Client) -> Result<(), Exit> {
        let present = Self::named(client, &self.name).await?;
        (present.users == self.users).then_some(()).ok_or_else(conflict)
    }

    fn put(&self) -> api::etcdserverpb::RequestOp {
        let description = Description { prefix: self.prefix.clone(), users: self.users.clone() };
        Put::new(self.key(), description.encode()).into()
    }

    pub(super) fn key(&self) -> String {
        tenant::key(&self.name)
    }

    pub(super) fn role(&self) -> String {
        tenant::role(&self.name)
    }

    pub(super) fn user(&self) -> &str {
        self.users.last().expect("a tenant has a user")
    }

    /// Returns the key with the limits of its prefix.
    pub(super) fn prefix_rule_key(&self) -> String {
        Target::Prefix(self.prefix.clone()).key()
    }

    /// Returns the key with the limits of its clients. Without that key, the members apply their defaults.
    pub(in crate::commands) fn client_rule_key(&self) -> String {
        Target::Tenant(self.name.clone()).key()
    }

    /// Returns true if a key can have both the tenant's prefix and this one.
    pub(in crate::commands) fn overlaps(&self, prefix: &[u8]) -> bool {
        prefix.starts_with(self.prefix.as_bytes()) || self.prefix.as_bytes().starts_with(prefix)
    }

    pub(super) fn freeze_key(&self) -> Vec<u8> {
        Freeze::Tenant.key(self.prefix.as_bytes())
    }
}

fn conflict() -> Exit {
    Exit::error("another command has changed this tenant at the same time: repeat this one")
}
