//! Selects the prefixes whose sizes `quoratectl usage` and the console show.

use api::quoratepb::{Storage, StorageRequest, StorageResponse};
use bytes::Bytes;
use std::cmp::Reverse;

/// Maximum number of levels (parts between slashes) by which [`measure`] descends into a prefix that all keys share. Each
/// level needs a request, and a key can have a million slashes.
const SKIPPED_LEVELS_MAX: usize = 32;

/// Returns the rows to show. A `depth` of 0, the default, selects the level automatically: while there is only one
/// folder, such as `/registry/`, its row is replaced by the rows of its content.
///
/// # Errors
/// Those of `send`, which sends a request to a member.
pub async fn measure<E, Sent: Future<Output = Result<StorageResponse, E>>>(
    mut request: StorageRequest,
    send: impl Fn(StorageRequest) -> Sent,
) -> Result<StorageResponse, E> {
    let mut response = send(request.clone()).await?;
    // The single keys beside the replaced folders, such as `compact_rev_key` of Kubernetes.
    let mut outer_keys = Vec::new();
    let outer_prefix = request.prefix.clone();
    for _ in 0..SKIPPED_LEVELS_MAX {
        // A key can end with a slash, and so be equal to the requested prefix. Its row then repeats that prefix, and
        // another request would have the same response.
        let should_descend = |folder: &Bytes| request.depth == 0 && *folder != request.prefix;
        let Some(folder) = only_folder(&response).filter(should_descend) else { break };
        outer_keys.extend(response.rows.drain(..).filter(|row| row.prefix != folder));
        request.prefix = folder;
        response = send(request.clone()).await?;
    }
    for key in outer_keys {
        let total = response.total.get_or_insert_default();
        total.prefix = outer_prefix.clone();
        total.keys += key.keys;
        total.bytes += key.bytes;
        total.old_revisions += key.old_revisions;
        total.old_bytes += key.old_bytes;
        response.rows.push(key);
    }
    response.rows.sort_by_key(|row| Reverse(row.bytes + row.old_bytes));
    response.rows.truncate(usize::try_from(request.limit).unwrap_or(usize::MAX));
    Ok(response)
}

/// Returns the prefix of the largest row, if it is the only folder, and the rows count all keys. Ignores the reserved keys.
fn only_folder(response: &StorageResponse) -> Option<Bytes> {
    let mut others = response.rows.iter().filter(|row| row.prefix != crate::reserved::KEYS_START);
    let (largest, total) = (others.next()?, response.total.as_ref()?);
    let records = |row: &Storage| row.keys + row.old_revisions;
    let is_folder = |row: &Storage| row.prefix.ends_with(b"/");
    let covers_all_keys = response.rows.iter().map(records).sum::<i64>() == records(total);
    (covers_all_keys && is_folder(largest) && !others.any(is_folder))
        .then(|| largest.prefix.clone())
}
