//! `api`: checks that the public items of the crates that other programs use stay compatible.
//!
//! `tests/released/api` has a file for each crate, with every public item that any commit of `main` had. Removing an
//! item or changing its signature is always an error. `--write` only adds new items. Signatures are equal if only names
//! of arguments differ, or an old name of a type that remains as an alias.

mod source;

use self::source::PublicItems;
use crate::root;
use anyhow::{Context, Result, ensure};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// The crates that other programs use, each with its root file. The aliases of a crate also apply to those after it.
const CRATES: [(&str, &str); 7] = [
    ("quorate", "quorate/src/lib.rs"),
    // `quorate` re-exports this module.
    ("quorate_serve::member", "crates/serve/src/member.rs"),
    ("quorate_client", "crates/client/src/lib.rs"),
    ("quorate_raft", "crates/raft/src/lib.rs"),
    ("quorate_wal", "crates/wal/src/lib.rs"),
    ("quorate_peer", "crates/peer/src/lib.rs"),
    ("quorate_server", "crates/server/src/lib.rs"),
];

/// Compares the lists with the sources. With `write`, adds the new items, and those of the checkout `earlier`.
pub fn run(write: bool, earlier: Option<&Path>) -> Result<()> {
    let mut errors = Vec::new();
    let config = source::public_items("quorate_config", &root().join("crates/config/src/lib.rs"))?;
    let mut aliases = config.aliases;
    for (name, file) in CRATES {
        let PublicItems { lines: present, aliases: own_aliases } =
            source::public_items(name, &root().join(file))?;
        let path =
            root().join("tests/released/api").join(format!("{}.txt", name.replace("::", "-")));
        let earlier = match earlier.map(|checkout| checkout.join(file)) {
            Some(file) if file.exists() => source::public_items(name, &file)?.lines,
            _ => BTreeSet::new(),
        };
        aliases.extend(own_aliases);
        errors.extend(check_list(&path, &present, earlier, &aliases, write)?);
    }
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    println!("all public items are compatible");
    Ok(())
}

/// Compares the present items of a crate with those in the file `path` and in `earlier`. Returns the errors.
fn check_list(
    path: &Path,
    present: &BTreeSet<String>,
    earlier: BTreeSet<String>,
    aliases: &BTreeMap<String, String>,
    write: bool,
) -> Result<Vec<String>> {
    let text = fs::read_to_string(path).with_context(|| path.display().to_string())?;
    let listed: BTreeSet<String> = text.lines().map(str::to_owned).chain(earlier).collect();
    let mut errors = incompatible(present, &listed, aliases);
    let new: Vec<&str> = present.difference(&listed).map(String::as_str).collect();
    if !write && !new.is_empty() {
        errors.push(format!(
            "these items are new; run `cargo xtask api --write` to list them:\n  {}",
            new.join("\n  ")
        ));
    }
    // If a changed signature were listed, restoring the released one would be an error too.
    if write && errors.is_empty() {
        let text: String = present.union(&listed).map(|line| format!("{line}\n")).collect();
        fs::write(path, text).with_context(|| path.display().to_string())?;
    }
    Ok(errors)
}

/// Returns an error for each item that was removed or changed.
fn incompatible(
    present: &BTreeSet<String>,
    listed: &BTreeSet<String>,
    aliases: &BTreeMap<String, String>,
) -> Vec<String> {
    fn item(line: &str) -> &str {
        line.split(" = ").next().unwrap_or(line)
    }
    let comparable = |line: &String| source::without_irrelevant_names(line, aliases);
    // `comparable` replaces an alias at every path, also at one that no longer exports it.
    let is_removed_alias = |line: &str| {
        item(line).rsplit("::").next().is_some_and(|name| aliases.contains_key(name))
            && present.iter().all(|other| item(other) != item(line))
    };
    let present_comparable: BTreeSet<String> = present.iter().map(comparable).collect();
    listed
        .difference(present)
        .filter(|line| is_removed_alias(line) || !present_comparable.contains(&comparable(line)))
        .map(|line| {
            format!("removed or changed: {line}\n  restore it, and add a new item if necessary")
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_removal_or_change_is_accepted() {
        let folder = tempfile::tempdir().unwrap();
        let (list, lib) = (folder.path().join("a.txt"), folder.path().join("lib.rs"));
        let check = |text: &str, write| {
            fs::write(&lib, text).unwrap();
            let PublicItems { lines, aliases } = source::public_items("a", &lib).unwrap();
            check_list(&list, &lines, BTreeSet::new(), &aliases, write)
        };
        let released = "pub fn f(x: u8) {} pub struct New; pub type Old = New; pub type Id = u8;\n\
                        pub mod inner { pub use super::{New, Old}; }";
        assert!(check(released, true).is_err(), "a deleted list is not created again");
        fs::write(&list, "").unwrap();
        assert_eq!(check(released, true).unwrap(), [""; 0]);
        for (from, to, item) in [
            ("pub fn", "fn", "a::f"),
            ("x: u8", "x: u16", "a::f"),
            ("Id = u8", "Id = u16", "a::Id"),
            ("New, Old", "New", "a::inner::Old"),
        ] {
            for write in [true, false] {
                let errors = check(&released.replace(from, to), write).unwrap().join("\n");
                assert!(errors.contains(&format!("removed or changed: {item} ")), "{to}: {errors}");
            }
            assert_eq!(check(released, false).unwrap(), [""; 0]);
        }
    }
}
