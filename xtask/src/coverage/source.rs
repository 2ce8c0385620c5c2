//! Functions and test code of a source file.

use std::ops::RangeInclusive;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Attribute, Meta};

/// The lines of the functions and of the test code in a file.
#[derive(Debug, Default)]
pub struct Source {
    /// Lines of tests, and of bugs that tests enable.
    tests: Vec<RangeInclusive<usize>>,
    /// Outer functions before inner ones.
    functions: Vec<(String, RangeInclusive<usize>)>,
    /// The type of the `impl` block that is visited.
    owner: Option<String>,
}

impl Source {
    /// Parses a file.
    pub fn parse(text: &str) -> syn::Result<Self> {
        let mut source = Self::default();
        source.visit_file(&syn::parse_file(text)?);
        Ok(source)
    }

    /// Returns true if a line is test code.
    pub fn is_test(&self, line: usize) -> bool {
        self.tests.iter().any(|lines| lines.contains(&line))
    }

    /// Returns the innermost function around a line, such as `Wal::append`.
    pub fn function(&self, line: usize) -> Option<&str> {
        let mut inner_first = self.functions.iter().rev();
        inner_first.find(|(_, lines)| lines.contains(&line)).map(|(name, _)| name.as_str())
    }

    /// Returns the lines of the functions with a name.
    pub fn lines_of(&self, function: &str) -> impl Iterator<Item = &RangeInclusive<usize>> {
        self.functions.iter().filter(move |(name, _)| name == function).map(|(_, lines)| lines)
    }

    fn add_function(&mut self, attributes: &[Attribute], name: &syn::Ident, item: &impl Spanned) {
        let owner = self.owner.as_ref().map_or(String::new(), |owner| format!("{owner}::"));
        self.functions.push((format!("{owner}{name}"), lines(item)));
        self.record_if_test(attributes, item);
    }

    /// Records the lines of an item if its attributes mark it as test code.
    fn record_if_test(&mut self, attributes: &[Attribute], item: &impl Spanned) {
        if attributes.iter().any(is_for_tests) {
            self.tests.push(lines(item));
        }
    }

    /// Visits an item whose functions belong to the type `owner`.
    fn visit_within(&mut self, owner: Option<String>, visit: impl FnOnce(&mut Self)) {
        let outer = std::mem::replace(&mut self.owner, owner);
        visit(self);
        self.owner = outer;
    }
}

fn lines(item: &impl Spanned) -> RangeInclusive<usize> {
    item.span().start().line..=item.span().end().line
}

/// Returns true for `#[test]`, `#[tokio::test]` and `#[cfg(test)]`, also with other conditions.
fn is_for_tests(attribute: &Attribute) -> bool {
    let Meta::List(list) = &attribute.meta else {
        return attribute.path().segments.last().is_some_and(|last| last.ident == "test");
    };
    let tokens = list.tokens.to_string();
    let has = |word| tokens.split(|c: char| !c.is_alphanumeric()).any(|part| part == word);
    list.path.is_ident("cfg") && has("test") && !has("not")
}

impl<'ast> Visit<'ast> for Source {
    fn visit_item_mod(&mut self, item: &'ast syn::ItemMod) {
        self.record_if_test(&item.attrs, item);
        visit::visit_item_mod(self, item);
    }

    fn visit_item_impl(&mut self, item: &'ast syn::ItemImpl) {
        self.record_if_test(&item.attrs, item);
        let owner = match &*item.self_ty {
            syn::Type::Path(path) => path.path.segments.last().map(|last| last.ident.to_string()),
            _ => None,
        };
        self.visit_within(owner, |inner| visit::visit_item_impl(inner, item));
    }

    fn visit_item_trait(&mut self, item: &'ast syn::ItemTrait) {
        let owner = Some(item.ident.to_string());
        self.visit_within(owner, |inner| visit::visit_item_trait(inner, item));
    }

    fn visit_item_fn(&mut self, item: &'ast syn::ItemFn) {
        self.add_function(&item.attrs, &item.sig.ident, item);
        self.visit_within(None, |inner| visit::visit_item_fn(inner, item));
    }

    fn visit_impl_item_fn(&mut self, item: &'ast syn::ImplItemFn) {
        self.add_function(&item.attrs, &item.sig.ident, item);
        visit::visit_impl_item_fn(self, item);
    }

    fn visit_trait_item_fn(&mut self, item: &'ast syn::TraitItemFn) {
        self.add_function(&item.attrs, &item.sig.ident, item);
        visit::visit_trait_item_fn(self, item);
    }
}

#[cfg(test)]
mod tests {
    use super::Source;

    const TEXT: &str = "\
fn outer() {
    fn inner() {}
}
impl<T> Wal<T> {
    fn append(&self) {
        if self.is_empty() {
            return;
        }
        if self.must_sync {
            self.sync();
        }
    }
    #[cfg(test)]
    fn for_tests() {}
}
#[cfg(not(test))]
fn real() {}
#[cfg(test)]
mod tests {
    fn helper() {}
}
";

    #[test]
    fn the_innermost_function_of_a_line_is_found() {
        let source = Source::parse(TEXT).unwrap();
        let functions = [(1, "outer"), (2, "inner"), (3, "outer"), (7, "Wal::append")];
        for (line, function) in functions {
            assert_eq!(source.function(line), Some(function));
        }
        assert_eq!(source.function(4), None);
        assert_eq!(source.lines_of("Wal::append").next(), Some(&(5..=12)));
    }

    #[test]
    fn test_code_is_found() {
        let source = Source::parse(TEXT).unwrap();
        let tests: Vec<usize> = (1..=21).filter(|line| source.is_test(*line)).collect();
        assert_eq!(tests, [13, 14, 18, 19, 20, 21]);
    }
}
