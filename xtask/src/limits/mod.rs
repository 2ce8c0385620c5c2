//! `limits`: writes `docs/limits.md`, the list of all limits that are declared with `limit!`, or checks that tests
//! notice a wrong one.

mod trial;

use crate::root;
use anyhow::{Context as _, Result, ensure};
use quote::ToTokens as _;
use std::collections::HashMap;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use syn::parse::{Parse, ParseStream};
use syn::visit::{self, Visit};
use syn::{Attribute, Expr, Ident, Meta, Token, Type, Visibility};

/// The path of the list, relative to the root.
const LIST: &str = "docs/limits.md";

/// Options of `limits`.
#[derive(clap::Args)]
pub struct Options {
    /// Change each limit by one in both directions, and list the changes that no test notices
    #[arg(long)]
    check: bool,
    /// Only the limits of these crates, such as `wal`
    crates: Vec<String>,
}

const INTRODUCTION: &str = "\
# Limits

These limits of queues, batches, caches and times are constants of the server, the proxies and the client. No flag changes
them. In builds for tests, `QUORATE_LIMITS=<seed>` draws all of them from a seed, down to the least value in the table, and
`QUORATE_LIMITS=<name>=<number>` sets one; times are in milliseconds. `cargo xtask limits` writes this page.
";

/// A declared limit.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Limit {
    name: String,
    value: String,
    /// The lowest value that tests can set.
    least: String,
    /// The effect of the limit, and the reason for its value.
    reason: String,
}

/// Writes the list, or checks the limits.
pub fn run(options: &Options) -> Result<()> {
    if !options.check {
        return write();
    }
    let is_chosen = |krate: &String| {
        options.crates.is_empty() || options.crates.iter().any(|name| name == krate)
    };
    let crates: Vec<_> =
        crates_with_limits()?.into_iter().filter(|(name, _)| is_chosen(name)).collect();
    trial::run(&crates)
}

fn write() -> Result<()> {
    fs::write(root().join(LIST), list()?).with_context(|| format!("writing {LIST}"))
}

/// Returns an error if the committed list is outdated.
pub fn check() -> Result<()> {
    let committed = fs::read_to_string(root().join(LIST)).unwrap_or_default();
    ensure!(committed == list()?, "{LIST} is outdated: run `cargo xtask limits`");
    Ok(())
}

/// Returns the text of the list.
fn list() -> Result<String> {
    let mut text = INTRODUCTION.to_owned();
    for (name, limits) in crates_with_limits()? {
        write!(text, "\n## {name}\n\n| limit | value | least | meaning |\n|---|---:|---:|---|\n")?;
        for Limit { name, value, least, reason } in limits {
            writeln!(text, "| `{name}` | {value} | {least} | {reason} |")?;
        }
    }
    Ok(text)
}

/// Returns the crates that have limits, in alphabetical order.
fn crates_with_limits() -> Result<Vec<(String, Vec<Limit>)>> {
    let mut folders: Vec<_> = fs::read_dir(root().join("crates"))?.collect::<Result<_, _>>()?;
    folders.sort_by_key(fs::DirEntry::file_name);
    let mut owners: HashMap<String, String> = HashMap::new();
    let mut crates = Vec::new();
    for folder in folders {
        let name = folder.file_name().to_string_lossy().into_owned();
        let mut visitor = LimitVisitor::default();
        if name != "limits" {
            read(&folder.path().join("src"), &mut visitor)?;
        }
        for Limit { name: limit, .. } in &visitor.limits {
            // Tests set limits by name.
            let other = owners.insert(limit.clone(), name.clone());
            ensure!(other.is_none(), "{name} and {other:?} both declare the limit {limit}");
        }
        if !visitor.limits.is_empty() {
            crates.push((name, visitor.limits));
        }
    }
    Ok(crates)
}

/// Adds the limits in all sources below `folder`.
fn read(folder: &Path, visitor: &mut LimitVisitor) -> Result<()> {
    let mut entries: Vec<_> = fs::read_dir(folder)?.collect::<Result<_, _>>()?;
    entries.sort_by_key(fs::DirEntry::file_name);
    for path in entries.iter().map(fs::DirEntry::path) {
        if path.is_dir() {
            read(&path, visitor)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path)?;
            if text.contains("limit!") {
                let context = || format!("parsing {}", path.display());
                visitor.visit_file(&syn::parse_file(&text).with_context(context)?);
                ensure!(visitor.errors.is_empty(), "{}: {:?}", path.display(), visitor.errors);
            }
        }
    }
    Ok(())
}

/// Collects the limits of source files, without those of tests.
#[derive(Default)]
struct LimitVisitor {
    limits: Vec<Limit>,
    errors: Vec<syn::Error>,
}

impl<'ast> Visit<'ast> for LimitVisitor {
    fn visit_macro(&mut self, call: &'ast syn::Macro) {
        if call.path.segments.last().is_some_and(|segment| segment.ident == "limit") {
            match call.parse_body::<Limits>() {
                Ok(Limits(limits)) => self.limits.extend(limits),
                Err(error) => self.errors.push(error),
            }
        }
    }

    fn visit_item_mod(&mut self, module: &'ast syn::ItemMod) {
        let is_test = module.attrs.iter().any(|attribute| attribute.path().is_ident("cfg"));
        if !is_test {
            visit::visit_item_mod(self, module);
        }
    }
}

/// The content of a `limit!`.
struct Limits(Vec<Limit>);

impl Parse for Limits {
    fn parse(input: ParseStream<'_>) -> syn::Result<Self> {
        let mut limits = Vec::new();
        while !input.is_empty() {
            let attributes = input.call(Attribute::parse_outer)?;
            input.parse::<Visibility>()?;
            input.parse::<Token![const]>()?;
            let name: Ident = input.parse()?;
            input.parse::<Token![:]>()?;
            input.parse::<Type>()?;
            input.parse::<Token![=]>()?;
            let value: Expr = input.parse()?;
            input.parse::<Token![,]>()?;
            input.parse::<Ident>()?;
            let least: Expr = input.parse()?;
            input.parse::<Token![;]>()?;
            let name = name.to_string();
            let (value, least) = (show(&value, &name), show(&least, &name));
            limits.push(Limit { name, value, least, reason: documentation(&attributes) });
        }
        Ok(Self(limits))
    }
}

fn documentation(attributes: &[Attribute]) -> String {
    let lines = attributes.iter().filter_map(|attribute| match &attribute.meta {
        Meta::NameValue(pair) if pair.path.is_ident("doc") => match &pair.value {
            Expr::Lit(syn::ExprLit { lit: syn::Lit::Str(line), .. }) => Some(line.value()),
            _ => None,
        },
        _ => None,
    });
    let text = lines.collect::<Vec<_>>().join(" ");
    let words: Vec<&str> = text.split_whitespace().collect();
    words.join(" ").replace("[`", "`").replace("`]", "`").replace('|', "\\|")
}

/// Formats a value with its unit, as in `64 KiB`, `3 s` or `4096`.
fn show(value: &Expr, name: &str) -> String {
    let code = value.to_token_stream().to_string().replace(' ', "");
    if let Some((_, rest)) = code.split_once("Duration::from_") {
        let (unit, number) = rest.trim_end_matches(')').split_once('(').unwrap_or((rest, ""));
        let unit = match unit {
            "secs" => "s",
            "millis" => "ms",
            "micros" => "us",
            other => other,
        };
        return format!("{} {unit}", number.replace('_', ""));
    }
    let bytes = name.contains("BYTES");
    let (number, shift) = code.split_once("<<").unwrap_or((&code, "0"));
    match shift {
        "10" if bytes => format!("{number} KiB"),
        "20" if bytes => format!("{number} MiB"),
        "30" if bytes => format!("{number} GiB"),
        "0" if number.starts_with(|first: char| first.is_ascii_digit()) => number.replace('_', ""),
        // The name of another constant.
        "0" => format!("`{number}`"),
        _ => code.replace('*', " * "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_read_from_the_sources() {
        let source = "limits::limit! {
            /// Waiting requests:
            /// their clients [`wait`].
            pub(crate) const WAITING_MAX: usize = 4_096, random_min 1;
            /// A batch.
            const BATCH_BYTES: u64 = 64 << 10, random_min 512;
            const PAUSE: Duration = Duration::from_millis(1_500), random_min Duration::from_millis(1);
            const BATCH: usize = lease::REVOKE_BATCH, random_min 1;
        }
        #[cfg(test)] mod tests { limit! { const ONLY_HERE: u8 = 1, random_min 1; } }";
        let mut visitor = LimitVisitor::default();
        visitor.visit_file(&syn::parse_file(source).unwrap());
        let found: Vec<[&str; 4]> = visitor
            .limits
            .iter()
            .map(|limit| [&*limit.name, &*limit.value, &*limit.least, &*limit.reason])
            .collect();
        let expected = [
            ["WAITING_MAX", "4096", "1", "Waiting requests: their clients `wait`."],
            ["BATCH_BYTES", "64 KiB", "512", "A batch."],
            ["PAUSE", "1500 ms", "1 ms", ""],
            ["BATCH", "`lease::REVOKE_BATCH`", "1", ""],
        ];
        assert_eq!(found, expected);
    }
}
