//! The description of a tenant in the cluster (`docs/formats/reserved-keys.md`).

use crate::Exit;
use crate::key_text::key_text;
use api::mvccpb::KeyValue;
use client::{Client, Compare, Put};
use serde_json::{Value, json};
use usage::reserved::{Freeze, TENANTS};
use usage::rule::Target;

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
    pub(in crate::commands) async fn all(client: &Client) -> Result<(Vec<Self>, i64), Exit> {
        let found = client.get(TENANTS).prefix().await?;
        let revision = found.revision();
        Ok((
            found.kvs.iter().map(|kv| Self::parse(kv, revision)).collect::<Result<_, _>>()?,
            revision,
        ))
    }

    pub(super) async fn named(client: &Client, name: &str) -> Result<Self, Exit> {
        let found = client.get(format!("{TENANTS}{name}")).await?;
        let missing = || Exit::error(format!("there is no tenant {name}: `tenant list` shows all"));
        Self::parse(found.kvs.first().ok_or_else(missing)?, found.revision())
    }

    fn parse(kv: &KeyValue, revision: i64) -> Result<Self, Exit> {
        let parse = || {
            let value: Value = serde_json::from_slice(&kv.value).ok()?;
            let users =
                value["users"].as_array()?.iter().map(|user| Some(user.as_str()?.to_owned()));
            Some(Self {
                name: str::from_utf8(&kv.key[TENANTS.len()..]).ok()?.to_owned(),
                // Removing a tenant with an empty prefix would delete all keys.
                prefix: value["prefix"].as_str().filter(|prefix| prefix.ends_with('/'))?.to_owned(),
                users: users.collect::<Option<Vec<_>>>().filter(|users| !users.is_empty())?,
                revision,
            })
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
        let conflict = || {
            Exit::error("another command has changed this tenant at the same time: repeat this one")
        };
        response.succeeded.then_some(()).ok_or_else(conflict)
    }

    fn put(&self) -> api::etcdserverpb::RequestOp {
        Put::new(self.key(), json!({"prefix": self.prefix, "users": self.users}).to_string()).into()
    }

    pub(super) fn key(&self) -> String {
        format!("{TENANTS}{}", self.name)
    }

    pub(super) fn role(&self) -> String {
        format!("tenant-{}", self.name)
    }

    pub(super) fn user(&self) -> &str {
        self.users.last().expect("a tenant has a user")
    }

    pub(super) fn rule_key(&self) -> String {
        Target::Prefix(self.prefix.clone()).key()
    }

    pub(super) fn freeze_key(&self) -> Vec<u8> {
        Freeze::Tenant.key(self.prefix.as_bytes())
    }
}
