//! `api`: checks that the public items of the crates that other programs use stay compatible.
//!
//! `tests/released/api` has a file for each crate, with every public item that any commit of `main` had. Removing an
//! item or changing its signature is always an error. `--write` only adds new items. Signatures are equal if only names
//! of arguments differ, or an old name of a type that remains as an alias. A type whose parts programs can list
//! completely must not grow ([`exhaustive`]).

mod exhaustive;
mod source;

use self::exhaustive::Parts;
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

/// Types of the other crates that programs build or match, because the items of [`CRATES`] use them. The lists have only
/// their fields and variants. The messages of the protocols follow etcd's `.proto` files instead.
const USED_TYPES: [(&str, &str); 7] = [
    ("apply", "ImageError Reply RestoreError"),
    ("auth", "AuthInfo"),
    ("backend", "Error"),
    ("member", "InitialCluster Member Rejected Version"),
    ("mvcc", "Error KeyHash PastHash"),
    ("net", "Endpoint Error Security SocketOptions TlsOptions"),
    ("vfs", "Error"),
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
    let path = root().join("tests/released/api/used_types.txt");
    errors.extend(check_list(&path, &used_types()?, BTreeSet::new(), &aliases, write)?);
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    println!("all public items are compatible");
    Ok(())
}

/// Returns the lines with the parts of [`USED_TYPES`].
fn used_types() -> Result<BTreeSet<String>> {
    let mut lines = BTreeSet::new();
    for (folder, types) in USED_TYPES {
        let (name, file) = (format!("quorate_{folder}"), format!("crates/{folder}/src/lib.rs"));
        let paths: Vec<String> = types.split(' ').map(|used| format!("{name}::{used}")).collect();
        let is_used = |parts: Parts<'_>| paths.iter().any(|path| path == parts.path);
        let all = source::public_items(&name, &root().join(file))?.lines;
        lines.extend(all.into_iter().filter(|line| Parts::parse(line).is_some_and(is_used)));
    }
    Ok(lines)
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
    if !write && errors.is_empty() && !new.is_empty() {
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

/// Returns an error for each item that was removed or changed, or has grown.
fn incompatible(
    present: &BTreeSet<String>,
    listed: &BTreeSet<String>,
    aliases: &BTreeMap<String, String>,
) -> Vec<String> {
    fn item(line: &str) -> &str {
        line.split(" = ").next().unwrap_or(line)
    }
    let comparable = |line: &String| source::without_irrelevant_names(line, aliases);
    // `IntoBytes` accepts every `Into<Vec<u8>>`.
    let narrowed = |line: &String| {
        let pairs = [
            ("IntoBytes<M>", "Into<Vec<u8>>"),
            ("IntoBytes<N>", "Into<Vec<u8>>"),
            ("<M>(", "("),
            ("<M, N>(", "("),
        ];
        pairs.iter().fold(line.clone(), |line, (wide, narrow)| line.replace(wide, narrow))
    };
    // `comparable` replaces an alias at every path, also at one that no longer exports it.
    let is_removed_alias = |line: &str| {
        item(line).rsplit("::").next().is_some_and(|name| aliases.contains_key(name))
            && present.iter().all(|other| item(other) != item(line))
    };
    let present_comparable: BTreeSet<String> =
        present.iter().flat_map(|line| [comparable(line), comparable(&narrowed(line))]).collect();
    let error = |line: &String| match Parts::parse(line) {
        Some(released) => released.incompatibility(present),
        None if is_removed_alias(line) || !present_comparable.contains(&comparable(line)) => Some(
            format!("removed or changed: {line}\n  restore it, and add a new item if necessary"),
        ),
        None => None,
    };
    listed.difference(present).filter_map(error).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares the crate `a` with the source `text` with the list in `folder`.
    fn check(folder: &Path, text: &str, write: bool) -> Result<String> {
        let lib = folder.join("lib.rs");
        fs::write(&lib, text)?;
        let PublicItems { lines, aliases } = source::public_items("a", &lib)?;
        Ok(check_list(&folder.join("a.txt"), &lines, BTreeSet::new(), &aliases, write)?.join("\n"))
    }

    fn release(text: &str) -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        assert!(check(folder.path(), text, true).is_err(), "a deleted list is not created again");
        fs::write(folder.path().join("a.txt"), "").unwrap();
        assert_eq!(check(folder.path(), text, true).unwrap(), "");
        folder
    }

    #[test]
    fn no_removal_or_change_is_accepted() {
        let released = "pub fn f(x: u8) {} pub struct New; pub type Old = New; pub type Id = u8;\n\
                        pub mod inner { pub use super::{New, Old}; }";
        let folder = release(released);
        for (from, to, item) in [
            ("pub fn", "fn", "a::f"),
            ("x: u8", "x: u16", "a::f"),
            ("Id = u8", "Id = u16", "a::Id"),
            ("New, Old", "New", "a::inner::Old"),
        ] {
            for write in [true, false] {
                let errors = check(folder.path(), &released.replace(from, to), write).unwrap();
                assert!(errors.contains(&format!("removed or changed: {item} ")), "{to}: {errors}");
            }
            assert_eq!(check(folder.path(), released, false).unwrap(), "");
        }
    }

    const TYPES: &str = "pub struct Plain { pub a: u8, } pub struct Pair(pub u8,); pub struct Unit;
        pub enum Closed { A, } pub trait Hook { fn run(&self); }
        pub struct Private { pub b: u8, c: u8, } #[non_exhaustive] pub struct Open { pub d: u8, }
        #[non_exhaustive] pub enum Growing { B { e: u8 }, }";

    #[test]
    fn a_type_whose_parts_programs_list_cannot_grow() {
        let folder = release(TYPES);
        for (from, to, error) in [
            ("a: u8,", "a: u8, pub x: u8", "a::Plain has gained x"),
            ("a: u8,", "a: u8, #[doc(hidden)] pub x: u8", "a::Plain has gained x"),
            ("a: u8,", "a: u8, pub(crate) x: u8", "a::Plain was removed, or has gained a private"),
            ("pub struct Plain", "#[non_exhaustive] pub struct Plain", "a::Plain was removed, or"),
            ("(pub u8,)", "(pub u8, pub u8)", "a::Pair has gained 1"),
            ("Unit;", "Unit { pub x: u8 }", "a::Unit has gained x"),
            ("A,", "A, X", "a::Closed has gained X"),
            ("A,", "", "a::Closed has lost"),
            ("pub enum Closed", "#[non_exhaustive] pub enum Closed", "a::Closed was removed, or"),
            ("e: u8", "e: u8, x: u8", "changed: a::Growing::B"),
            ("B {", "#[non_exhaustive] B {", "changed: a::Growing::B"),
            ("(&self);", "(&self); fn x();", "a::Hook requires x"),
            ("(&self);", "(&self); type X;", "a::Hook requires X"),
        ] {
            for write in [true, false] {
                let errors = check(folder.path(), &TYPES.replace(from, to), write).unwrap();
                assert!(errors.contains(error), "{to}: {errors}");
            }
            assert_eq!(check(folder.path(), TYPES, false).unwrap(), "");
        }
    }

    #[test]
    fn other_types_can_grow() {
        for (from, to) in [
            ("c: u8,", "c: u8, pub x: u8, y: u8"),
            ("d: u8,", "d: u8, pub x: u8"),
            ("e: u8 },", "e: u8 }, X"),
            ("(&self);", "(&self); fn x() {}"),
            ("(&self);", "(&self) {}"),
        ] {
            let (folder, grown) = (release(TYPES), TYPES.replace(from, to));
            assert_eq!(check(folder.path(), &grown, true).unwrap(), "", "{to}");
            assert_eq!(check(folder.path(), &grown, false).unwrap(), "", "{to}");
        }
    }
}
