//! Checks all objects of a backup and the chains between them. This needs no key.

use crate::block::{self, Checksum};
use crate::name::{Kind, Name};
use crate::{Catalog, Error, ProgressCallback, Result, Target};
use std::collections::{BTreeMap, BTreeSet};

/// The references in an intact object.
#[derive(Default)]
struct Links {
    checksums: Vec<Checksum>,
    previous: Option<Checksum>,
    bases: BTreeSet<u64>,
}

/// Returns the catalog, and a sentence for each problem.
pub fn verify(
    target: &dyn Target,
    progress: &mut ProgressCallback<'_>,
) -> Result<(Catalog, Vec<String>)> {
    let mut results = BTreeMap::new();
    loop {
        let catalog = Catalog::read(target)?;
        let (mut done, total, mut has_changed) = (0, catalog.total_bytes(), false);
        results.retain(|name, _| catalog.sizes.contains_key(name));
        for (&name, bytes) in &catalog.sizes {
            let result = results.entry(name).or_insert_with(|| {
                // A writer may have merged the object since the listing.
                read_links(target, name)
                    .inspect_err(|error| has_changed |= matches!(error, Error::Missing(_)))
            });
            if let Err(error @ (Error::Other(_) | Error::Unavailable(_))) = result {
                return Err(error.clone());
            }
            done += bytes;
            progress(done, total);
        }
        if !has_changed {
            let problems = problems(&catalog, &results);
            return Ok((catalog, problems));
        }
    }
}

fn read_links(target: &dyn Target, name: Name) -> Result<Links> {
    let mut links = Links::default();
    for block in block::download(target, name)? {
        let block = block?;
        let previous = block.header.previous.try_into().ok();
        match links.checksums.last() {
            None => links.previous = previous,
            last if last != previous.as_ref() => {
                return Err(name.damaged("its parts do not follow each other"));
            }
            Some(_) => {}
        }
        links.checksums.push(block.checksum);
        links.bases.insert(block.header.base);
    }
    Ok(links)
}

fn problems(catalog: &Catalog, results: &BTreeMap<Name, Result<Links>>) -> Vec<String> {
    let mut problems = Vec::from_iter(
        catalog.foreign.iter().map(|name| format!("{name:?} does not belong to a backup")),
    );
    let checksums: BTreeSet<_> =
        results.values().flatten().flat_map(|links| &links.checksums).collect();
    let of_kind = |kind| {
        results
            .keys()
            .filter(move |name| name.kind == kind)
            .map(|name| (name.run.root, name.end.index))
    };
    let mut bases: BTreeSet<_> = of_kind(Kind::LastBasePiece).collect();
    let expired: BTreeMap<_, _> =
        of_kind(Kind::Expired).collect::<BTreeSet<_>>().into_iter().collect();
    for (name, result) in results {
        let links = match result {
            Ok(links) => links,
            Err(error) => {
                problems.push(error.to_string());
                continue;
            }
        };
        let kept_from = expired.get(&name.run.root).copied().unwrap_or(1);
        if links.previous.is_some_and(|previous| !checksums.contains(&previous)) {
            if !name.kind.has_entries() {
                problems.push(format!("the piece before {name} is missing or damaged"));
            } else if name.after > kept_from {
                problems.push(format!(
                    "the part that ends with entry {} is missing or damaged, before {name}",
                    name.after
                ));
            }
        }
        for base in
            links.bases.range(kept_from..).filter(|base| bases.insert((name.run.root, **base)))
        {
            problems.push(format!("the base of entry {base} is missing, to which {name} refers"));
        }
    }
    match catalog.timelines().pop() {
        None => problems.push("there is no backup at this location".to_owned()),
        Some(newest) if newest.current_base().is_none() => problems
            .push("the newest state cannot be restored until a new base is complete".to_owned()),
        Some(_) => {}
    }
    problems
}
