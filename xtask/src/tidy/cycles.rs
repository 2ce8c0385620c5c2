//! Import cycles between the files of a crate, and the order of its modules.
//!
//! Files that import each other can only be understood together. The rule reads `use` declarations and paths that start
//! with `crate`, `self` or `super`, and follows re-exported names to their definitions. Tests are ignored.

use super::module_order::{self, Imports};
use super::{File, Violation};
use std::collections::{BTreeMap, BTreeSet};
use syn::visit::{self, Visit};
use syn::{Item, UseTree, Visibility};

/// Permitted cycles, each with its first file and the reason.
const ACCEPTED: [(&str, &str); 0] = [];

/// The maximum number of re-exports that lead to a definition.
const REEXPORTS_MAX: usize = 9;

/// The path of a module from the root of its crate.
type Module = Vec<String>;

/// A source file of a crate.
struct Source<'a> {
    path: &'a str,
    /// Paths that the file uses, from the root of the crate.
    used: BTreeSet<Vec<String>>,
    /// Names that the file re-exports or imports, with their paths.
    imported: BTreeMap<String, Vec<String>>,
    /// Modules that only tests have.
    tests: Vec<Module>,
}

/// Checks all crates.
pub(super) fn check(files: &[File]) -> Vec<Violation> {
    let mut crates: BTreeMap<&str, BTreeMap<Module, Source<'_>>> = BTreeMap::new();
    for file in files.iter().filter(|file| !file.is_generated()) {
        let Some((home, path)) = file.path.split_once("/src/") else { continue };
        if !file.path.ends_with(".rs") || !(home.starts_with("crates/") || home == "quorate") {
            continue;
        }
        // Other rules report files that cannot be parsed.
        let Ok(parsed) = syn::parse_file(&file.text) else { continue };
        let module = module(path);
        crates.entry(home).or_default().insert(module.clone(), read(&file.path, module, &parsed));
    }
    let cycles = crates.values().flat_map(find_cycles);
    let upward = crates.iter().flat_map(|(home, sources)| {
        let imports = imports(sources).into_iter().filter_map(|(module, used)| {
            let used =
                used.into_iter().filter_map(|module| Some(module.first()?.as_str())).collect();
            Some(Imports { path: sources[module].path, module: module.first()?, used })
        });
        module_order::check(files, home, &Vec::from_iter(imports))
    });
    cycles
        .filter(|cycle| ACCEPTED.iter().all(|(first, _)| *first != cycle[0]))
        .map(report)
        .chain(upward)
        .collect()
}

fn report(cycle: Vec<&str>) -> Violation {
    let others = cycle[1..].join(", ");
    let rule = format!("import cycle with {others}: move the shared definitions to a new file");
    Violation { path: cycle[0].to_owned(), line: 0, rule }
}

/// Returns the module of a file, from its path below `src`.
fn module(path: &str) -> Module {
    let path = path.trim_end_matches(".rs");
    let path = path.strip_suffix("/mod").unwrap_or(path);
    if ["lib", "main", "mod"].contains(&path) {
        return Vec::new();
    }
    path.split('/').map(str::to_owned).collect()
}

/// Collects the imports of a file.
fn read<'a>(path: &'a str, module: Module, file: &syn::File) -> Source<'a> {
    let source =
        Source { path, used: BTreeSet::new(), imported: BTreeMap::new(), tests: Vec::new() };
    let mut reader = Reader { module, source };
    reader.visit_file(file);
    reader.source
}

struct Reader<'a> {
    module: Module,
    source: Source<'a>,
}

impl Reader<'_> {
    /// Returns a path from the root of the crate, or `None` if it starts elsewhere.
    fn absolute(&self, path: &[String]) -> Option<Vec<String>> {
        let mut base = match path.first()?.as_str() {
            "crate" => Vec::new(),
            "self" | "super" => self.module.clone(),
            _ => return None,
        };
        let names = path.iter().skip_while(|name| {
            if *name == "super" {
                base.pop();
            }
            ["crate", "self", "super"].contains(&name.as_str())
        });
        let names: Vec<String> = names.cloned().collect();
        base.extend(names);
        Some(base)
    }

    /// Records the names in a `use` declaration. `prefix` is the path before `tree`.
    fn import(&mut self, tree: &UseTree, prefix: &mut Vec<String>, is_reexport: bool) {
        let (name, path) = match tree {
            UseTree::Path(path) => {
                prefix.push(path.ident.to_string());
                self.import(&path.tree, prefix, is_reexport);
                prefix.pop();
                return;
            }
            UseTree::Group(group) => {
                group.items.iter().for_each(|tree| self.import(tree, prefix, is_reexport));
                return;
            }
            UseTree::Name(name) if name.ident == "self" => (prefix.last().cloned(), prefix.clone()),
            UseTree::Name(name) => {
                let name = name.ident.to_string();
                (Some(name.clone()), [&prefix[..], &[name]].concat())
            }
            UseTree::Rename(rename) => {
                let path = [&prefix[..], &[rename.ident.to_string()]].concat();
                (Some(rename.rename.to_string()), path)
            }
            UseTree::Glob(_) => (None, prefix.clone()),
        };
        // `pub use child::Name` has no prefix.
        let relative = || [&["self".to_owned()][..], &path].concat();
        let path =
            self.absolute(&path).or_else(|| is_reexport.then(|| self.absolute(&relative()))?);
        let Some(path) = path else { return };
        if !is_reexport {
            self.source.used.insert(path.clone());
        }
        if let Some(name) = name {
            self.source.imported.insert(name, path);
        }
    }
}

impl Visit<'_> for Reader<'_> {
    fn visit_item(&mut self, item: &Item) {
        if let Item::Mod(module) = item
            && module.attrs.iter().any(is_for_tests)
        {
            self.source.tests.push([&self.module[..], &[module.ident.to_string()]].concat());
            return;
        }
        if let Item::Use(import) = item {
            let is_reexport = !matches!(import.vis, Visibility::Inherited);
            if !import.attrs.iter().any(is_for_tests) {
                self.import(&import.tree, &mut Vec::new(), is_reexport);
            }
            return;
        }
        visit::visit_item(self, item);
    }

    fn visit_path(&mut self, path: &syn::Path) {
        let names: Vec<String> =
            path.segments.iter().map(|segment| segment.ident.to_string()).collect();
        if names.len() > 1 {
            let path = self.absolute(&names);
            self.source.used.extend(path);
        }
        visit::visit_path(self, path);
    }

    /// Restricted visibility, such as `pub(in crate::users)`, imports nothing.
    fn visit_visibility(&mut self, _: &Visibility) {}
}

fn is_for_tests(attribute: &syn::Attribute) -> bool {
    let is_test = |list: &syn::MetaList| list.tokens.to_string().contains("test");
    attribute.path().is_ident("cfg") && attribute.meta.require_list().is_ok_and(is_test)
}

/// Returns the modules that each module imports, without those of tests.
fn imports<'a>(
    sources: &'a BTreeMap<Module, Source<'_>>,
) -> BTreeMap<&'a Module, BTreeSet<&'a Module>> {
    let tests: Vec<&Module> = sources.values().flat_map(|source| &source.tests).collect();
    let is_test = |module: &Module| tests.iter().any(|test| module.starts_with(test));
    sources
        .iter()
        .filter(|(module, _)| !is_test(module))
        .map(|(module, source)| {
            let used = source.used.iter().filter_map(|path| definition(sources, path, 0));
            (module, used.filter(|used| *used != module && !is_test(used)).collect())
        })
        .collect()
}

/// Returns the cycles of a crate, each as a sorted list of paths.
fn find_cycles<'a>(sources: &BTreeMap<Module, Source<'a>>) -> Vec<Vec<&'a str>> {
    let imports = imports(sources);
    let reachable_modules: BTreeMap<&Module, BTreeSet<&Module>> =
        imports.keys().map(|module| (*module, reachable(&imports, module))).collect();
    let cycle = |(module, reached): (&&Module, &BTreeSet<&Module>)| {
        let cycle = reached.iter().filter(|other| reachable_modules[**other].contains(*module));
        cycle.map(|module| sources[*module].path).collect::<BTreeSet<_>>()
    };
    let cycles: BTreeSet<BTreeSet<&str>> = reachable_modules.iter().map(cycle).collect();
    cycles
        .into_iter()
        .filter(|cycle| cycle.len() > 1)
        .map(|cycle| cycle.into_iter().collect())
        .collect()
}

/// Returns all modules that `from` imports, directly or through others.
fn reachable<'a>(
    imports: &BTreeMap<&'a Module, BTreeSet<&'a Module>>,
    from: &'a Module,
) -> BTreeSet<&'a Module> {
    let (mut found, mut pending) = (BTreeSet::new(), vec![from]);
    while let Some(module) = pending.pop() {
        let next = imports.get(module).into_iter().flatten();
        pending.extend(next.copied().filter(|module| found.insert(*module)));
    }
    found
}

/// Returns the module that defines the item with a path. `followed` is the number of re-exports that were followed.
fn definition<'a>(
    sources: &'a BTreeMap<Module, Source<'_>>,
    path: &[String],
    followed: usize,
) -> Option<&'a Module> {
    let length = (0..=path.len()).rev().find(|length| sources.contains_key(&path[..*length]))?;
    let (module, source) = sources.get_key_value(&path[..length])?;
    let name = path.get(length);
    match name.and_then(|name| source.imported.get(name)) {
        Some(imported) if followed < REEXPORTS_MAX => {
            let path = [&imported[..], &path[length + 1..]].concat();
            definition(sources, &path, followed + 1)
        }
        _ => Some(module),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(files: &[(&str, &str)]) -> Vec<String> {
        let file = |(path, text): &(&str, &str)| File {
            path: format!("crates/a/src/{path}"),
            text: (*text).to_owned(),
        };
        let files: Vec<File> = files.iter().map(file).collect();
        check(&files).into_iter().map(|violation| format!("{violation}")).collect()
    }

    #[test]
    fn files_that_import_each_other_are_a_cycle() {
        let cycle = found(&[
            ("lib.rs", "mod b; mod c; mod d;"),
            ("b.rs", "use crate::c::C; pub struct B;"),
            ("c/mod.rs", "fn f() { crate::d::g() }"),
            ("d.rs", "use super::b::{self}; use std::fmt;"),
        ]);
        assert_eq!(cycle.len(), 1);
        assert!(cycle[0].starts_with(
            "crates/a/src/b.rs:0: import cycle with crates/a/src/c/mod.rs, crates/a/src/d.rs"
        ));
    }

    #[test]
    fn reexported_names_lead_to_their_definitions() {
        let root = ("lib.rs", "mod b; mod c; pub use b::B; pub use c::C;");
        assert_eq!(
            found(&[root, ("b.rs", "use crate::C;"), ("c.rs", "use crate::Other;")]),
            [""; 0]
        );
        assert_eq!(found(&[root, ("b.rs", "use crate::C;"), ("c.rs", "use crate::B;")]).len(), 1);
    }

    #[test]
    fn cycles_through_tests_are_permitted() {
        let root = ("lib.rs", "mod b; #[cfg(test)] mod c;");
        let b = ("b.rs", "#[cfg(test)] mod tests { use crate::c::C; }");
        assert_eq!(found(&[root, b, ("c.rs", "use crate::b::B;")]), [""; 0]);
    }
}
