//! The keys, values and users with which scenes prepare a member.

use crate::lab::{Lab, PASSWORD};
use anyhow::Result;
use client::pb::{CompactionRequest, RequestOp, permission};
use client::{Put, prefix_end};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

/// The prefix of all keys of [`key`].
pub const KEYS: &str = "/k/";

/// Returns the key with this number. The keys are spread over 1,000 folders, so they are not written in their order.
pub fn key(number: usize) -> String {
    format!("{KEYS}ns{:03}/object-{number:07}", number % 1000)
}

/// Returns random letters.
pub fn value(seed: usize, bytes: usize) -> Vec<u8> {
    let mut rng = testkit::Rng::new(seed as u64);
    let words = std::iter::repeat_with(|| rng.next_u64() & 0x0f0f_0f0f_0f0f_0f0f);
    let letters = words.map(|word| (word + u64::from_le_bytes([b'a'; 8])).to_le_bytes());
    let mut value = Vec::from_iter(letters.take(bytes.div_ceil(8))).into_flattened();
    value.truncate(bytes);
    value
}

pub fn lines(count: usize, line: impl Fn(usize) -> String) -> String {
    (0..count).map(|number| line(number) + "\n").collect()
}

pub fn signed(number: usize) -> i64 {
    i64::try_from(number).expect("sizes are small")
}

/// Runs `work` for each number below `count`, with `workers` of them at the same time.
pub async fn parallel<T, E>(
    count: usize,
    workers: usize,
    work: impl AsyncFn(usize) -> Result<T, E>,
) -> Result<Vec<T>, E> {
    stream::iter(0..count).map(|number| work(number)).buffer_unordered(workers).try_collect().await
}

impl Lab {
    pub async fn revision(&self) -> Result<i64> {
        Ok(self.client().get("/none").await?.header.unwrap_or_default().revision)
    }

    pub async fn txn<T: Into<RequestOp>>(&self, operations: impl Iterator<Item = T>) -> Result<()> {
        operations.fold(self.client().txn(), |txn, operation| txn.then(operation)).await?;
        Ok(())
    }

    /// Writes `count` keys, 100 in each transaction.
    pub async fn fill(&self, count: usize, put: impl Fn(usize) -> Put) -> Result<()> {
        let batch =
            async |batch| self.txn((batch * 100..count.min(batch * 100 + 100)).map(&put)).await;
        parallel(count.div_ceil(100), 4, batch).await.map(drop)
    }

    /// Writes as many keys as the size of the lab.
    pub async fn fill_keys(&self, value_bytes: usize) -> Result<()> {
        self.fill(self.size, |number| Put::new(key(number), value(number, value_bytes))).await
    }

    /// Changes one key in `step`, and returns the revision before that.
    pub async fn change_some(&self, step: usize) -> Result<i64> {
        let before = self.revision().await?;
        let seed = usize::try_from(before)?;
        let put = |number| Put::new(key(number * 7919 % self.size), value(number + seed, 100));
        self.fill(self.size / step, put).await?;
        Ok(before)
    }

    /// Deletes the keys, and returns the revision before that.
    pub async fn delete_keys(&self) -> Result<i64> {
        Ok(self.client().delete(KEYS).prefix().await?.header.unwrap_or_default().revision - 1)
    }

    pub async fn compact(&self) -> Result<()> {
        let revision = self.client().put("/done", "").await?.header.unwrap_or_default().revision;
        self.client().compact_request(CompactionRequest { revision, physical: true }).await?;
        Ok(())
    }

    pub async fn permit(&self, role: &str, prefix: &str) -> Result<()> {
        let (kind, end) = (permission::Type::Readwrite, prefix_end(prefix.as_bytes()));
        self.client().role_grant_permission(role, kind, prefix, &end[..]).await?;
        Ok(())
    }

    /// Adds a user who has a role of the same name, with access to a prefix.
    pub async fn add_user(&self, name: &str, prefix: &str) -> Result<()> {
        let client = self.client();
        client.user_add(name, PASSWORD).await?;
        client.role_add(name).await?;
        self.permit(name, prefix).await?;
        client.user_grant_role(name, name).await?;
        Ok(())
    }

    /// Enables authentication with the users `root` and `app`, and logs in as root. Returns a client of `app`.
    pub async fn enable_auth(&self) -> Result<client::Client> {
        self.add_user("app", KEYS).await?;
        let client = self.client();
        client.user_add("root", PASSWORD).await?;
        client.user_grant_role("root", "root").await?;
        client.auth_enable().await?;
        self.log_in("root")?;
        let app = crate::lab::connect(self.address, "app")?;
        app.get(KEYS).await?;
        Ok(app)
    }
}
