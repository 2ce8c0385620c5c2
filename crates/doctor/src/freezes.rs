//! Reads the frozen prefixes of a cluster (`docs/formats/reserved-keys.md`).

use api::mvccpb::KeyValue;
use client::Client;
use usage::reserved::{FREEZES, Freeze, TENANTS};
use usage::tenant::{self, Description};

/// A prefix whose writes the members reject.
#[derive(Debug, Clone)]
pub(crate) struct FrozenPrefix {
    pub cause: Freeze,
    pub prefix: Vec<u8>,
    pub reason: String,
    /// The name of the tenant with exactly this prefix.
    pub tenant: Option<String>,
}

/// Returns the freezes that a member knows. The user must be root.
pub(crate) async fn read(client: &Client) -> client::Result<Vec<FrozenPrefix>> {
    let freezes = client.get(FREEZES).prefix().serializable().await?.kvs;
    if freezes.is_empty() {
        return Ok(Vec::new());
    }

    let tenants = client.get(TENANTS).prefix().serializable().await?.kvs;
    let tenants = Vec::from_iter(tenants.iter().filter_map(|kv| {
        Some((tenant::name_in_key(&kv.key)?, Description::parse(&kv.value)?.prefix))
    }));
    let parse = |kv: &KeyValue| {
        let (cause, prefix) = Freeze::parse(&kv.key)?;
        let owner = tenants.iter().find(|(_, own)| own.as_bytes() == prefix);
        Some(FrozenPrefix {
            cause,
            prefix: prefix.to_vec(),
            reason: String::from_utf8_lossy(&kv.value).into_owned(),
            tenant: owner.map(|(name, _)| (*name).to_owned()),
        })
    };
    Ok(freezes.iter().filter_map(parse).collect())
}
