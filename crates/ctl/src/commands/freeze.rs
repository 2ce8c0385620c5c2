//! Sets and lifts the freeze of a prefix, for `move` and `tenant`.

use crate::exit::Exit;
use crate::key_text::message_text;
use api::quoratepb::{ConfirmRequest, ConfirmResponse};
use client::{Client, Code, Error};

/// Waits until all members enforce the present freezes. Returns a revision that includes all earlier writes.
pub(super) async fn confirm(client: &Client) -> Result<i64, Exit> {
    match client.call::<_, ConfirmResponse>("/quoratepb.Rules/Confirm", &ConfirmRequest {}).await {
        Ok(response) => Ok(response.header.unwrap_or_default().revision),
        Err(Error::Other { code: Code::Unimplemented, .. }) => {
            Err(Exit::error("only a current Quorate can freeze keys"))
        }
        Err(error) => Err(error.into()),
    }
}

/// The key that freezes a prefix.
pub(super) struct Frozen<'a> {
    pub client: &'a Client,
    pub key: Vec<u8>,
}

impl Frozen<'_> {
    /// Returns `None` if the prefix is not frozen.
    pub(super) async fn reason(&self) -> client::Result<Option<String>> {
        let found = self.client.get(&self.key[..]).await?.kvs.pop();
        Ok(found.map(|kv| message_text(&String::from_utf8_lossy(&kv.value))))
    }

    /// Returns the revision of the key, and the result of [`confirm`]. After an error, the key can exist.
    pub(super) async fn set(&self, reason: &str) -> Result<(i64, i64), Exit> {
        let put = self.client.put(&self.key[..], reason).await?;
        Ok((put.header.unwrap_or_default().revision, confirm(self.client).await?))
    }

    /// Returns true if the key has existed since a revision.
    pub(super) async fn is_set_since(&self, revision: i64) -> client::Result<bool> {
        let found = self.client.get(&self.key[..]).await?.kvs.pop();
        Ok(found.is_some_and(|kv| kv.create_revision <= revision))
    }

    pub(super) async fn lift(&self) -> client::Result<bool> {
        Ok(self.client.delete(&self.key[..]).await?.deleted > 0)
    }
}
