//! `make-mirror`: copies all keys to another cluster, and then each change.

use super::pages::Pages;
use super::put_batch::{KEYS_MAX, PutBatch};
use super::transfer::{self, Change, Changes};
use crate::command::Call;
use crate::exit::Exit;
use crate::io::Io;
use crate::key_text::key_text;
use crate::one_tenant;
use api::etcdserverpb::{RequestOp, TxnRequest};
use api::mvccpb::KeyValue;
use client::{Client, Delete, Kv as _, Put};
use std::time::Duration;
use tokio::time::{Instant, interval_at};
use usage::reserved;

/// The interval at which the number of copied changes is printed, after the initial copy is complete.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// The writer to the destination cluster.
struct Mirror {
    to: Client,
    /// The prefix of the copied keys at the source.
    prefix: Vec<u8>,
    /// The prefix that replaces `prefix` at the destination.
    destination_prefix: Vec<u8>,
    /// The largest number of changes in one transaction.
    ops_max: usize,
    /// The number of changes that were copied. Each key of the initial copy counts as one change.
    changes: u64,
    /// Whether the note about leases was printed.
    has_noted_leases: bool,
}

pub(crate) async fn run(call: &mut Call) -> Result<(), Exit> {
    let destination =
        super::utf8_name(super::one_argument(call, "make-mirror takes one destination argument")?)?;
    let (from, to) = transfer::connect(call, vec![destination]).await?;
    let (destination_prefix, strips_prefix) =
        (call.text("dest-prefix"), call.switch("no-dest-prefix"));
    if strips_prefix && !destination_prefix.is_empty() {
        let text =
            "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one";
        return Err(Exit::bad_args(text));
    }
    let prefix = call.text("prefix");
    let destination_prefix =
        if destination_prefix.is_empty() && !strips_prefix { prefix } else { destination_prefix };
    one_tenant::check(call.program, &from, prefix.as_bytes()).await?;
    one_tenant::check(call.program, &to, destination_prefix.as_bytes()).await?;
    let mut mirror = Mirror {
        to,
        prefix: prefix.as_bytes().to_vec(),
        destination_prefix: destination_prefix.as_bytes().to_vec(),
        ops_max: usize::try_from(call.number("max-txn-ops")).unwrap_or_default().max(1),
        changes: 0,
        has_noted_leases: false,
    };
    // Compat: as in etcdctl, `--rev=1` is treated like no `--rev`: all present keys are copied first. With a higher
    // revision, only the changes from that revision on are copied.
    let first_revision = match call.number("rev") {
        revision @ 2.. => revision,
        _ => mirror.copy(&mut call.io, &from).await? + 1,
    };
    mirror.follow(call, &from, first_revision).await
}

impl Mirror {
    /// Returns the name of a key at the destination, or `None` if that is a reserved key that the prefix does not name.
    fn destination_key(&self, key: &[u8]) -> Option<Vec<u8>> {
        let rest = key.strip_prefix(&self.prefix[..]).unwrap_or(key);
        let key = [&self.destination_prefix[..], rest].concat();
        (!reserved::is_protected_from(&key, &self.destination_prefix)).then_some(key)
    }

    /// Prints a note at the first key with a lease. Compat: as in etcdctl, copies have no lease, because no client would
    /// renew it at the destination.
    fn note_lease(&mut self, io: &mut Io, kv: &KeyValue) {
        if kv.lease != 0 && !std::mem::replace(&mut self.has_noted_leases, true) {
            io.print_error(&format!(
                "Note: keys with a lease, such as {}, are copied without it: their copies expire only while this command runs",
                key_text(&kv.key)
            ));
        }
    }

    /// Copies all keys with `prefix` as they are at the present revision, and returns this revision.
    async fn copy(&mut self, io: &mut Io, from: &Client) -> Result<i64, Exit> {
        let mut pages = Pages::new(from, &self.prefix, 0);
        while let Some(page) = pages.next().await? {
            let mut batch = PutBatch::new(self.ops_max.min(KEYS_MAX));
            for kv in page.iter().filter(|kv| !reserved::is_bound_to_store(&kv.key)) {
                let Some(key) = self.destination_key(&kv.key) else { continue };
                self.note_lease(io, kv);
                if !batch.can_add(&key, &kv.value) {
                    self.copy_batch(&mut batch).await?;
                }
                batch.add(Put::new(key, &kv.value[..]));
            }
            self.copy_batch(&mut batch).await?;
        }
        Ok(pages.revision)
    }

    async fn copy_batch(&mut self, batch: &mut PutBatch) -> Result<(), Exit> {
        let (count, result) = batch.send(&self.to).await;
        self.changes += count as u64;
        Ok(result?)
    }

    /// Copies all changes from `first_revision` on, until an error occurs. Each revision becomes one transaction, or
    /// several if the revision has more than `ops_max` changes.
    async fn follow(
        &mut self,
        call: &mut Call,
        from: &Client,
        first_revision: i64,
    ) -> Result<(), Exit> {
        let mut changes = Changes::after(from, &self.prefix, first_revision - 1).await?;
        let mut report = interval_at(Instant::now() + REPORT_INTERVAL, REPORT_INTERVAL);
        loop {
            tokio::select! {
                received = changes.receive() => received?,
                _ = report.tick() => {
                    call.io.print(format!("{}\n", self.changes))?;
                    continue;
                }
            }
            let mut operations: Vec<RequestOp> = Vec::new();
            let mut previous_revision = 0;
            for Change { kv, is_deletion } in changes.waiting.drain(..) {
                let Some(key) = self.destination_key(&kv.key) else { continue };
                if kv.mod_revision != previous_revision || operations.len() == self.ops_max {
                    self.send_txn(std::mem::take(&mut operations)).await?;
                }
                previous_revision = kv.mod_revision;
                self.note_lease(&mut call.io, &kv);
                operations.push(match is_deletion {
                    true => Delete::new(key).into(),
                    false => Put::new(key, kv.value).into(),
                });
            }
            self.send_txn(operations).await?;
        }
    }

    /// Runs the operations at the destination. `success` becomes the success branch of a transaction without
    /// conditions, so this branch always runs.
    async fn send_txn(&mut self, success: Vec<RequestOp>) -> Result<(), Exit> {
        if !success.is_empty() {
            self.changes += success.len() as u64;
            self.to.txn_request(TxnRequest { success, ..TxnRequest::default() }).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
