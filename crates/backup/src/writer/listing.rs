//! Lists a target again, and skips the old objects of each run. So the cost of a check does not grow with the backup's age.

use crate::name::{Kind, Name};
use crate::{Catalog, Position, Target};

/// Takes the skipped names from `known`. It lists `base`, all that follows it, and the end of each run.
///
/// Returns `None` if the target cannot list in order from a name.
pub(super) fn refresh(target: &dyn Target, known: &Catalog, base: Name) -> Option<Catalog> {
    let is_needed = |name: &Name| name.run.root == base.run.root && name.end >= base.end;
    let mut objects = Vec::new();
    let mut start = String::new();
    loop {
        let (page, has_more) = target.list_after(&start).ok()?;
        let last = page
            .last()
            .map(|(name, _)| name.clone())
            .filter(|last| page.is_sorted() && *last > start);
        objects.extend(page);
        if !has_more {
            objects.sort();
            objects.dedup();
            return Some(Catalog::new(objects));
        }
        start = last?;
        let last = Name::parse(&start)?;
        let rest = known.sizes.range(Name { end: Position::default(), kind: Kind::Part, ..last }..);
        let rest = Vec::from_iter(rest.take_while(|(name, _)| name.run == last.run));
        let next = rest.iter().find(|(name, _)| is_needed(name)).or(rest.last());
        if let Some((next, _)) = next.filter(|(next, _)| next.after > last.after) {
            let skipped = rest.iter().take_while(|(name, _)| name.after < next.after);
            objects.extend(skipped.map(|(name, bytes)| (name.to_string(), **bytes)));
            start = next.stem();
        }
    }
}
