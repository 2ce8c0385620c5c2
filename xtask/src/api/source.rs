//! Reads the public items of a crate from its sources, as lines of the form `path = signature`.
//!
//! Items that macros create are not included. Re-exported items of other crates are included if the crate is in this
//! repository, and the `use` names them instead of `*`.

use super::exhaustive;
use anyhow::{Context, Result};
use quote::ToTokens;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::rc::Rc;
use syn::{Attribute, ImplItem, Item, UseTree, Visibility};

/// A module with its items and its inner modules.
#[derive(Default)]
struct Module {
    items: Vec<Item>,
    modules: BTreeMap<String, Module>,
}

/// The maximum number of nested re-exports, because modules can re-export each other.
const DEPTH_MAX: usize = 8;

/// The public items of a crate.
pub struct PublicItems {
    /// A line of the form `path = signature` for each item.
    pub lines: BTreeSet<String>,
    /// The aliases of types. Maps the last part of the alias's path to the last part of the type's path.
    pub aliases: BTreeMap<String, String>,
}

/// Returns the public items of the crate with the root file `path`.
pub fn public_items(name: &str, path: &Path) -> Result<PublicItems> {
    let root = read(path, true)?;
    let mut exported = BTreeMap::new();
    export(&root, &[], name, &mut exported, 0);
    let mut lines = BTreeSet::new();
    for (path, item) in &exported {
        write_signatures(path, item, &mut lines);
    }
    let types: BTreeMap<String, Vec<&String>> = exported
        .iter()
        .filter(|(_, item)| is_type(item))
        .fold(BTreeMap::new(), |mut types, (path, item)| {
            types.entry(ident(item).unwrap_or_default()).or_default().push(path);
            types
        });
    implementations(&root, &types, &mut lines);
    let alias_items: Vec<String> = type_aliases(&lines)
        .iter()
        .flat_map(|(alias, target)| alias_items(&lines, alias, target))
        .collect();
    lines.extend(alias_items);
    let aliases = type_aliases(&lines).into_iter().chain(renamed_types(&exported)).collect();
    Ok(PublicItems { lines, aliases })
}

/// Returns the aliases that a `pub use New as Old` declares. `New` must also be public: otherwise, `Old` is the only name
/// of the type, and another public type can have the name `New`.
fn renamed_types(exported: &BTreeMap<String, Item>) -> BTreeMap<String, String> {
    let types = exported.iter().filter(|(_, item)| is_type(item)).filter_map(|(path, item)| {
        let public_name = path.rsplit("::").next()?;
        Some((public_name.to_owned(), ident(item)?, text(item)))
    });
    let (unchanged, renamed): (Vec<_>, Vec<_>) =
        types.partition(|(public_name, name, _)| public_name == name);
    let definitions: BTreeSet<String> =
        unchanged.into_iter().map(|(.., definition)| definition).collect();
    let renamed = renamed.into_iter().filter(|(.., definition)| definitions.contains(definition));
    renamed.map(|(public_name, name, _)| (public_name, name)).collect()
}

/// Returns the aliases that a `pub type Old = New` declares.
fn type_aliases(lines: &BTreeSet<String>) -> BTreeMap<String, String> {
    let alias = |line: &String| {
        let (path, target) = line.split_once(" = type")?;
        let target = match target.strip_prefix('<') {
            Some(generics) => generics.split_once("> ")?.1,
            None => target,
        };
        let target = target.trim_start().split('<').next()?;
        let (alias, target) = (path.rsplit("::").next()?, target.rsplit("::").next()?);
        let is_name = target.chars().all(char::is_alphanumeric);
        (alias != target && is_name).then(|| (alias.to_owned(), target.to_owned()))
    };
    lines.iter().filter_map(alias).collect()
}

/// Returns a copy of the lines of the type `target`, in which the alias has replaced the type's path.
fn alias_items(lines: &BTreeSet<String>, alias: &str, target: &str) -> Vec<String> {
    let (end, name) = (format!("::{alias} = type "), format!("::{target}"));
    let Some(path) = lines.iter().find_map(|line| line.split_once(&end)).map(|(path, _)| path)
    else {
        return Vec::new();
    };
    let rest = lines.iter().filter_map(|line| {
        let (_, rest) = line.split_once(&name)?;
        (rest.starts_with("::") || rest.starts_with(" = ")).then_some(rest)
    });
    rest.map(|rest| format!("{path}::{alias}{rest}")).collect()
}

/// Returns a line without the names that callers do not depend on. `_` replaces the names of arguments, the name of a
/// type replaces its alias, also in the item's path, and the paths of types in the signature are removed.
pub fn without_irrelevant_names(line: &str, aliases: &BTreeMap<String, String>) -> String {
    let Some((path, signature)) = line.split_once(" = ") else { return line.to_owned() };
    let is_function = signature.contains("fn ");
    let names = path.split("::").map(|name| aliases.get(name).map_or(name, String::as_str));
    let mut result = format!("{} = ", names.collect::<Vec<_>>().join("::"));
    let mut rest = signature;
    while let Some(start) = rest.find(|c: char| c.is_alphanumeric() || c == '_') {
        let length = rest[start..].find(|c: char| !c.is_alphanumeric() && c != '_');
        let end = length.map_or(rest.len(), |length| start + length);
        let word = &rest[start..end];
        let is_argument = is_function && rest[end..].starts_with(": ") && word != "self";
        result += &rest[..start];
        let is_function_name = result.ends_with("fn ");
        if let Some(after) = rest[end..].strip_prefix("::") {
            rest = after;
            continue;
        }
        result += if is_argument || is_function_name {
            "_"
        } else {
            aliases.get(word).map_or(word, String::as_str)
        };
        rest = &rest[end..];
    }
    (result + rest).replace(",)", ")")
}

/// Parses a file of the crate, and the files of its modules.
fn read(path: &Path, is_root: bool) -> Result<Module> {
    let text = fs::read_to_string(path).with_context(|| path.display().to_string())?;
    let items = syn::parse_file(&text).with_context(|| path.display().to_string())?.items;
    let parent = path.parent().context("the file has no parent directory")?;
    let is_mod = is_root || path.file_name().is_some_and(|name| name == "mod.rs");
    let folder = if is_mod { parent.to_owned() } else { path.with_extension("") };
    module(items, &folder)
}

fn module(items: Vec<Item>, folder: &Path) -> Result<Module> {
    let mut result = Module::default();
    for item in items {
        if let Item::Mod(inner) = &item
            && !is_hidden(&inner.attrs)
        {
            let name = inner.ident.to_string();
            let read = match &inner.content {
                Some((_, items)) => module(items.clone(), &folder.join(&name))?,
                None => {
                    let file = folder.join(format!("{name}.rs"));
                    let file = if file.exists() { file } else { folder.join(&name).join("mod.rs") };
                    read(&file, false)?
                }
            };
            result.modules.insert(name, read);
        }
        result.items.push(item);
    }
    Ok(result)
}

/// Returns true for items that are not public in ordinary builds: items of tests, or with `#[doc(hidden)]`.
fn is_hidden(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| {
        let text = attribute.to_token_stream().to_string();
        (attribute.path().is_ident("cfg") && text.contains("(test)"))
            || text.contains("doc (hidden)")
    })
}

/// Returns the name, the visibility and the attributes of an item.
fn parts(item: &Item) -> Option<(String, &Visibility, &[Attribute])> {
    Some(match item {
        Item::Const(item) => (item.ident.to_string(), &item.vis, &item.attrs),
        Item::Enum(item) => (item.ident.to_string(), &item.vis, &item.attrs),
        Item::Fn(item) => (item.sig.ident.to_string(), &item.vis, &item.attrs),
        Item::Mod(item) => (item.ident.to_string(), &item.vis, &item.attrs),
        Item::Static(item) => (item.ident.to_string(), &item.vis, &item.attrs),
        Item::Struct(item) => (item.ident.to_string(), &item.vis, &item.attrs),
        Item::Trait(item) => (item.ident.to_string(), &item.vis, &item.attrs),
        Item::Type(item) => (item.ident.to_string(), &item.vis, &item.attrs),
        _ => return None,
    })
}

fn ident(item: &Item) -> Option<String> {
    parts(item).map(|(name, ..)| name)
}

fn is_type(item: &Item) -> bool {
    matches!(item, Item::Struct(_) | Item::Enum(_) | Item::Trait(_))
}

fn find_module<'a>(root: &'a Module, path: &[String]) -> Option<&'a Module> {
    path.iter().try_fold(root, |module, name| module.modules.get(name))
}

/// Adds all items that can be reached through a module. `public_path` is the module's public path.
fn export(
    root: &Module,
    path: &[String],
    public_path: &str,
    exported: &mut BTreeMap<String, Item>,
    depth: usize,
) {
    let Some(module) = find_module(root, path).filter(|_| depth < DEPTH_MAX) else { return };
    for item in &module.items {
        if let Item::Use(import) = item
            && matches!(import.vis, Visibility::Public(_))
            && !is_hidden(&import.attrs)
        {
            reexport(root, path, &[], &import.tree, public_path, exported, depth);
        }
        let Some((name, Visibility::Public(_), attributes)) = parts(item) else { continue };
        if !is_hidden(attributes) {
            add(root, path, &name, item, &format!("{public_path}::{name}"), exported, depth);
        }
    }
}

/// Adds an item, or the items of a module.
fn add(
    root: &Module,
    path: &[String],
    name: &str,
    item: &Item,
    public_path: &str,
    exported: &mut BTreeMap<String, Item>,
    depth: usize,
) {
    if matches!(item, Item::Mod(_)) {
        export(root, &[path, &[name.to_owned()]].concat(), public_path, exported, depth + 1);
    } else {
        exported.insert(public_path.to_owned(), item.clone());
    }
}

/// Adds the items of a `pub use`, from this crate or another one of the repository.
fn reexport(
    root: &Module,
    path: &[String],
    prefix: &[String],
    tree: &UseTree,
    public_path: &str,
    exported: &mut BTreeMap<String, Item>,
    depth: usize,
) {
    let mut export_name = |name: String, exported_name: String| {
        let used_path = [prefix, std::slice::from_ref(&name)].concat();
        let (first, rest) = used_path.split_first().expect("it contains the name");
        if !is_local(root, path, first) {
            for (path, item) in items_of_other_crate(first, rest, depth) {
                exported.insert(format!("{public_path}::{exported_name}{path}"), item);
            }
            return;
        }
        let Some(from) = resolve(root, path, prefix) else { return };
        let public_path = format!("{public_path}::{exported_name}");
        let Some(module) = find_module(root, &from) else { return };
        let item = module.items.iter().find(|item| ident(item).as_ref() == Some(&name));
        if let Some(item) = item {
            add(root, &from, &name, item, &public_path, exported, depth);
        } else if depth < DEPTH_MAX {
            // The module itself re-exports the item from another module.
            let mut inner = BTreeMap::new();
            export(root, &from, "", &mut inner, depth + 1);
            let start = format!("::{name}");
            for (path, item) in inner {
                if let Some(rest) = path
                    .strip_prefix(&start)
                    .filter(|rest| rest.is_empty() || rest.starts_with("::"))
                {
                    exported.insert(format!("{public_path}{rest}"), item);
                }
            }
        }
    };
    match tree {
        UseTree::Path(step) => {
            let prefix = [prefix, &[step.ident.to_string()]].concat();
            reexport(root, path, &prefix, &step.tree, public_path, exported, depth);
        }
        UseTree::Name(name) => export_name(name.ident.to_string(), name.ident.to_string()),
        UseTree::Rename(name) => export_name(name.ident.to_string(), name.rename.to_string()),
        UseTree::Glob(_) => {
            if let Some(from) = resolve(root, path, prefix) {
                export(root, &from, public_path, exported, depth + 1);
            }
        }
        UseTree::Group(group) => {
            for tree in &group.items {
                reexport(root, path, prefix, tree, public_path, exported, depth);
            }
        }
    }
}

/// Returns true if the first part of a path in a `use` declaration refers to the same crate.
fn is_local(root: &Module, path: &[String], first: &str) -> bool {
    let is_in = |module: &Module| {
        module.items.iter().any(|item| ident(item).is_some_and(|name| name == first))
    };
    ["crate", "self", "super"].contains(&first) || find_module(root, path).is_some_and(is_in)
}

/// Returns the public items below `path` in another crate of the repository, each with the rest of its path. Crates from
/// outside have none.
fn items_of_other_crate(name: &str, path: &[String], depth: usize) -> Vec<(String, Item)> {
    thread_local! {
        /// Many declarations name the same crate, and parsing it takes up to a second.
        static PARSED: RefCell<BTreeMap<String, Option<Rc<Module>>>> = RefCell::default();
    }
    let file = crate::root().join("crates").join(name).join("src/lib.rs");
    let other = PARSED.with_borrow_mut(|parsed| {
        parsed.entry(name.to_owned()).or_insert_with(|| read(&file, true).ok().map(Rc::new)).clone()
    });
    let Some(other) = other.filter(|_| depth < DEPTH_MAX) else {
        return Vec::new();
    };
    let mut items = BTreeMap::new();
    export(&other, &[], "", &mut items, depth + 1);
    let start: String = path.iter().map(|part| format!("::{part}")).collect();
    let below = items.into_iter().filter_map(|(path, item)| {
        let rest = path.strip_prefix(&start)?;
        (rest.is_empty() || rest.starts_with("::")).then(|| (rest.to_owned(), item))
    });
    below.collect()
}

/// Returns the module to which the first parts of a path refer, or `None` for another crate.
fn resolve(root: &Module, from: &[String], words: &[String]) -> Option<Vec<String>> {
    let mut path = from.to_vec();
    for word in words {
        match word.as_str() {
            "crate" => path.clear(),
            "self" => {}
            "super" => drop(path.pop()),
            name => path.push(name.to_owned()),
        }
    }
    find_module(root, &path).map(|_| path)
}

/// Returns code on one line, with the usual spaces.
fn text(tokens: &impl ToTokens) -> String {
    let mut text = tokens.to_token_stream().to_string();
    for (from, to) in [
        (" ,", ","),
        (" ;", ";"),
        ("( ", "("),
        (" )", ")"),
        (" (", "("),
        ("< ", "<"),
        (" <", "<"),
        (" >", ">"),
        ("& ", "&"),
        (" :: ", "::"),
        (":: ", "::"),
        (" :", ":"),
        ("' ", "'"),
        ("[ ", "["),
        (" ]", "]"),
        (" .", "."),
        // `mut` is not part of the interface.
        ("(mut self", "(self"),
    ] {
        text = text.replace(from, to);
    }
    text
}

/// Adds the lines of an item, its fields, variants and trait methods.
fn write_signatures(path: &str, item: &Item, lines: &mut BTreeSet<String>) {
    let mut line =
        |name: &str, signature: String| lines.insert(format!("{path}{name} = {signature}"));
    if let Some(parts) = exhaustive::signature(item) {
        line("", parts);
    }
    match item {
        Item::Const(item) => drop(line("", format!("const {}", text(&item.ty)))),
        Item::Static(item) => drop(line("", format!("static {}", text(&item.ty)))),
        Item::Type(item) => {
            line("", format!("type{} {}", text(&item.generics), text(&item.ty)));
        }
        Item::Fn(item) => drop(line("", text(&item.sig))),
        Item::Struct(item) => {
            line("", format!("struct{}", text(&item.generics)));
            for (number, field) in item.fields.iter().enumerate() {
                if matches!(field.vis, Visibility::Public(_)) {
                    let name = field.ident.as_ref().map_or(number.to_string(), ToString::to_string);
                    line(&format!("::{name}"), format!("field {}", text(&field.ty)));
                }
            }
        }
        Item::Enum(item) => {
            line("", format!("enum{}", text(&item.generics)));
            for variant in &item.variants {
                let fields = variant.fields.iter().map(|field| {
                    let name = field.ident.as_ref().map(|name| format!("{name}: "));
                    name.unwrap_or_default() + &text(&field.ty)
                });
                let fields = fields.collect::<Vec<_>>().join(", ");
                let rest = if exhaustive::is_exhaustive(&variant.attrs) { "" } else { " .." };
                line(&format!("::{}", variant.ident), format!("variant({fields}){rest}"));
            }
        }
        Item::Trait(item) => {
            line("", format!("trait{}", text(&item.generics)));
            for inner in &item.items {
                if let syn::TraitItem::Fn(method) = inner {
                    line(&format!("::{}", method.sig.ident), text(&method.sig));
                }
            }
        }
        _ => {}
    }
}

/// Adds the methods, constants and implemented traits of exported types, from all modules of the crate.
fn implementations(
    module: &Module,
    types: &BTreeMap<String, Vec<&String>>,
    lines: &mut BTreeSet<String>,
) {
    for item in &module.items {
        let Item::Impl(block) = item else { continue };
        let syn::Type::Path(self_type) = &*block.self_ty else { continue };
        let Some(name) = self_type.path.segments.last().map(|last| last.ident.to_string()) else {
            continue;
        };
        for path in types.get(&name).into_iter().flatten() {
            if let Some((_, implemented_trait, _)) = &block.trait_ {
                // Callers cannot use `Drop`, so removing it is compatible.
                if !implemented_trait.is_ident("Drop") {
                    let (name, self_type) = (text(implemented_trait), text(&block.self_ty));
                    lines.insert(format!("{path} = impl {name} for {self_type}"));
                }
                continue;
            }
            for inner in &block.items {
                match inner {
                    ImplItem::Fn(method)
                        if matches!(method.vis, Visibility::Public(_))
                            && !is_hidden(&method.attrs) =>
                    {
                        lines.insert(format!(
                            "{path}::{} = {}",
                            method.sig.ident,
                            text(&method.sig)
                        ));
                    }
                    ImplItem::Const(item) if matches!(item.vis, Visibility::Public(_)) => {
                        lines.insert(format!("{path}::{} = const {}", item.ident, text(&item.ty)));
                    }
                    _ => {}
                }
            }
        }
    }
    module.modules.values().for_each(|module| implementations(module, types, lines));
}

#[cfg(test)]
mod tests {
    use super::{PublicItems, public_items, without_irrelevant_names};
    use std::collections::BTreeMap;
    use std::fs;

    #[test]
    fn names_of_arguments_and_aliases_are_irrelevant() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("lib.rs");
        let text = "pub struct New { pub a: u8 } pub type Old = New; pub fn f(b: New, c: u8) {}\n\
                    pub struct List<T>(T); pub type Items<T> = List<T>;";
        fs::write(&path, text).unwrap();
        let PublicItems { lines, aliases } = public_items("a", &path).unwrap();
        assert!(lines.contains("a::Old = struct") && lines.contains("a::Old::a = field u8"));
        let comparable = |line| without_irrelevant_names(line, &aliases);
        assert_eq!(
            comparable("a::f = fn f(b: New, c: u8)"),
            comparable("a::f = fn f(x: Old, y: u8)")
        );
        assert_ne!(
            comparable("a::f = fn f(b: New, c: u8)"),
            comparable("a::f = fn f(b: Other, c: u8)")
        );
        assert_eq!(
            comparable("a::List::new = fn new(b: T) -> Self"),
            comparable("a::Items::new = fn new(x: T) -> Self")
        );
    }

    #[test]
    fn a_type_with_a_second_public_name_has_an_alias() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("lib.rs");
        let text = "mod inner { pub trait New {} pub struct Error(u8); }\n\
                    pub use inner::{Error as InnerError, New, New as Old}; pub struct Error;";
        fs::write(&path, text).unwrap();
        let aliases = public_items("a", &path).unwrap().aliases;
        // `InnerError` and `Error` are different types.
        assert_eq!(aliases, BTreeMap::from([("Old".to_owned(), "New".to_owned())]));
    }

    #[test]
    fn only_reachable_items_are_listed() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(folder.path().join(name), text).unwrap();
        write(
            "lib.rs",
            "mod inner; pub mod open { pub fn f(x: &u8) -> u8 { *x } } pub use inner::{Kept as Shown, deep::*};\n\
             #[cfg(test)] pub mod tests {} pub(crate) fn hidden() {}",
        );
        write(
            "inner.rs",
            "pub struct Kept { pub a: u8, b: u8 } impl Kept { pub fn get(&self) -> u8 { self.b } fn not() {} }\n\
             impl Clone for Kept { fn clone(&self) -> Self { todo!() } } pub struct Lost;\n\
             impl Drop for Kept { fn drop(&mut self) {} }\n\
             pub mod deep { pub enum Kind { One(u8), Two { x: u8 } } }",
        );
        let lines = public_items("a", &folder.path().join("lib.rs")).unwrap().lines;
        let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
        assert_eq!(
            lines,
            [
                "a::Kind = enum",
                "a::Kind = exhaustive {One, Two}",
                "a::Kind::One = variant(u8)",
                "a::Kind::Two = variant(x: u8)",
                "a::Shown = impl Clone for Kept",
                "a::Shown = struct",
                "a::Shown::a = field u8",
                "a::Shown::get = fn get(&self) -> u8",
                "a::open::f = fn f(x: &u8) -> u8",
            ]
        );
    }
}
