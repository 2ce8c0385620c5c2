//! The parts of a type that other programs must list completely, so that an additional part breaks them: the fields in
//! a struct literal, the variants in a `match`, and the required items in an implementation of a trait.
//!
//! Such a type has the line `path = exhaustive {a, b}`, and a trait the line `path = requires {a, b}`.

use std::collections::BTreeSet;
use syn::{Attribute, Item, TraitItem, Visibility};

const EXHAUSTIVE: &str = "exhaustive";
const REQUIRES: &str = "requires";

/// Returns the signature with the parts of `item`, or `None` if the item can grow.
pub(super) fn signature(item: &Item) -> Option<String> {
    let (kind, parts): (&str, BTreeSet<String>) = match item {
        Item::Struct(item) if is_exhaustive(&item.attrs) => {
            let names = item.fields.iter().enumerate().map(|(number, field)| {
                matches!(field.vis, Visibility::Public(_))
                    .then(|| field.ident.as_ref().map_or(number.to_string(), ToString::to_string))
            });
            (EXHAUSTIVE, names.collect::<Option<_>>()?)
        }
        Item::Enum(item) if is_exhaustive(&item.attrs) => {
            (EXHAUSTIVE, item.variants.iter().map(|variant| variant.ident.to_string()).collect())
        }
        Item::Trait(item) => (REQUIRES, item.items.iter().filter_map(required_name).collect()),
        _ => return None,
    };
    Some(format!("{kind} {{{}}}", Vec::from_iter(parts).join(", ")))
}

pub(super) fn is_exhaustive(attributes: &[Attribute]) -> bool {
    !attributes.iter().any(|attribute| attribute.path().is_ident("non_exhaustive"))
}

fn required_name(item: &TraitItem) -> Option<String> {
    match item {
        TraitItem::Fn(item) if item.default.is_none() => Some(item.sig.ident.to_string()),
        TraitItem::Const(item) if item.default.is_none() => Some(item.ident.to_string()),
        TraitItem::Type(item) => Some(item.ident.to_string()),
        _ => None,
    }
}

/// A line with the parts of a type or a trait.
pub(super) struct Parts<'a> {
    pub path: &'a str,
    is_trait: bool,
    names: BTreeSet<&'a str>,
}

impl<'a> Parts<'a> {
    /// Returns `None` for all other lines.
    pub(super) fn parse(line: &'a str) -> Option<Self> {
        let (path, signature) = line.split_once(" = ")?;
        let (kind, names) = signature.strip_suffix('}')?.split_once(" {")?;
        let names = names.split_terminator(", ").collect();
        [EXHAUSTIVE, REQUIRES].contains(&kind).then_some(Self {
            path,
            is_trait: kind == REQUIRES,
            names,
        })
    }

    /// Returns an error if a program that lists these released parts does not compile with the `present` lines.
    pub(super) fn incompatibility(&self, present: &BTreeSet<String>) -> Option<String> {
        let path = self.path;
        let mut present = present.iter().filter_map(|line| Parts::parse(line));
        let Some(present) = present.find(|parts| parts.path == path) else {
            return Some(format!(
                "{path} was removed, or has gained a private field or `#[non_exhaustive]`\n  restore it"
            ));
        };
        let added = Vec::from_iter(present.names.difference(&self.names).copied()).join(", ");
        match (added.is_empty(), self.is_trait) {
            (false, true) => Some(format!(
                "{path} requires {added}, which existing implementations lack\n  give it a default"
            )),
            (false, false) => Some(format!(
                "{path} has gained {added}, which breaks programs that list all its fields or variants\n  \
                 use a new type with `#[non_exhaustive]`, and an additional function that accepts it"
            )),
            (true, false) if present.names != self.names => {
                Some(format!("{path} has lost a field or a variant\n  restore it"))
            }
            (true, _) => None,
        }
    }
}
