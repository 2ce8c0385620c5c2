//! Keeps a move from giving keys to another tenant.

use super::{Failure, Result};
use crate::commands::tenant::Tenant;
use crate::key_text::message_text;
use client::Client;

/// Fails if a tenant of the destination would get keys that the tenant of its name does not have at the source.
pub(super) async fn check_owners(
    source: &Client,
    destination: &Client,
    prefix: &[u8],
) -> Result<()> {
    let mut receivers = Tenant::valid(destination).await.map_err(Failure::at_destination)?;
    receivers.retain(|tenant| tenant.overlaps(prefix));
    if receivers.is_empty() {
        return Ok(());
    }

    let owners = Tenant::valid(source).await.map_err(Failure::at_source)?;
    let is_owner = |receiver: &Tenant| {
        // Of two overlapping prefixes, the longer one is the greater one.
        let received = prefix.max(receiver.prefix.as_bytes());
        let mut namesakes = owners.iter().filter(|owner| owner.name == receiver.name);
        namesakes.any(|owner| received.starts_with(owner.prefix.as_bytes()))
    };
    match receivers.iter().find(|receiver| !is_owner(receiver)) {
        None => Ok(()),
        Some(stranger) => Err(Failure::refusal(message_text(&format!(
            "the destination's tenant {} has the prefix {}, and would get keys that are not its own at the source: \
             choose another cluster, or remove that tenant there",
            stranger.name, stranger.prefix
        )))),
    }
}
