//! Concatenates small parts. They are deleted in the next round, so that a running restore can still read them.

use super::Context;
use crate::block::{self, BACKUP_OBJECT_BYTES};
use crate::catalog::Part;
use crate::name::{Kind, Name};
use crate::{Catalog, Position, Result, Target, Timeline};
use std::time::Duration;

/// Limits the time by which a job can pass its deadline.
const GROUP_PARTS_MAX: usize = 1000;

/// Continues a round after the index `done`, until `deadline`. Afterwards, `done` is `None` if the round has ended.
pub(super) fn merge(
    context: &Context,
    catalog: &Catalog,
    timeline: &Timeline,
    done: &mut Option<u64>,
    deadline: Duration,
) -> Result<()> {
    let start = done.take().unwrap_or_default();
    let parts = &timeline.parts[timeline.parts.partition_point(|part| part.end.index <= start)..];
    let bytes_max = BACKUP_OBJECT_BYTES.get() as u64 / 2;
    let is_small =
        |part: &Part| part.name.kind == Kind::Part && catalog.bytes([part.name]) < bytes_max;
    let mut bytes = 0;
    let groups = parts.chunk_by(|part, next| {
        bytes += catalog.bytes([part.name]);
        let follows = (part.name.run, part.end.index) == (next.name.run, next.name.after);
        let joins = follows && is_small(part) && is_small(next) && bytes < bytes_max;
        if !joins {
            // The next part starts a new group.
            bytes = 0;
        }
        joins
    });
    let mut groups = groups.flat_map(|group| group.chunks(GROUP_PARTS_MAX)).peekable();
    let mut result = Ok(());
    while let Some(group) = groups.next() {
        let merged = match group {
            [part] if part.name.kind == Kind::Merged => {
                delete_originals(&*context.target, catalog, part.name)
            }
            [_, _, _, ..] => concatenate(&*context.target, group),
            _ => Ok(()),
        };
        match merged {
            Err(error) if error.bad_object().is_some() => result = Err(error),
            merged => merged?,
        }
        if context.feed.now().monotonic > deadline && groups.peek().is_some() {
            *done = group.last().map(|part| part.end.index);
            break;
        }
    }
    result
}

/// Each upload causes two requests here. In sequence, they would fall behind the uploads.
fn concurrently<T: Send>(
    target: &dyn Target,
    names: &[Name],
    request: impl Fn(&str) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    let send = |names: &[Name]| -> Result<Vec<T>> {
        names.iter().map(|name| request(&name.to_string())).collect()
    };
    let mut shares = names.chunks(names.len().div_ceil(target.concurrency()).max(1));
    let own = shares.next().unwrap_or_default();
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(shares.map(|share| scope.spawn(|| send(share))));
        let mut results = send(own)?;
        for thread in threads {
            results.extend(thread.join().expect("a request does not panic")?);
        }
        Ok(results)
    })
}

/// Writes consecutive parts as one object. The parts stay until the next round.
fn concatenate(target: &dyn Target, parts: &[Part]) -> Result<()> {
    debug_assert!(
        parts.is_sorted_by(|part, next| part.end.index == next.name.after),
        "a merged object has no gap"
    );
    let names = Vec::from_iter(parts.iter().map(|part| part.name));
    let mut content = Vec::new();
    for (name, bytes) in names.iter().zip(concurrently(target, &names, |name| target.get(name))?) {
        content.extend_from_slice(&bytes);
        block::blocks(*name, bytes).try_for_each(|block| block.map(drop))?;
    }
    let name = Name { end: parts[parts.len() - 1].end, kind: Kind::Merged, ..parts[0].name };
    target.put(&name.to_string(), content.into())
}

/// Deletes the parts that a merged object of an earlier round has replaced.
fn delete_originals(target: &dyn Target, catalog: &Catalog, merged: Name) -> Result<()> {
    let later =
        catalog.sizes.range(Name { end: Position::default(), ..merged }..).map(|(name, _)| *name);
    let within = later.take_while(|name| name.run == merged.run && name.after < merged.end.index);
    let originals = Vec::from_iter(
        within.filter(|name| name.kind == Kind::Part && name.end.index <= merged.end.index),
    );
    if !originals.is_empty() {
        block::last_block(target, merged)?;
    }
    concurrently(target, &originals, |name| target.delete(name)).map(drop)
}
