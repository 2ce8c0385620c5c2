//! Planted mistakes: planned changes of the code, which are read from JSON files.
//!
//! Each mistake changes the body of one function, and has a description of its effect on users. Planted mistakes show
//! whether the tests find faults that no simple rule would produce, such as a full buffer that loses its last element.

use super::bodies::Bodies;
use super::listing::{Genre, Mutant};
use crate::root;
use anyhow::{Context, Result};
use serde_json::Value;
use std::collections::{HashMap, HashSet};
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};

/// The planted mistakes of some files.
#[derive(Default)]
pub struct Planted {
    pub mutants: Vec<Mutant>,
    /// The numbers of the mutants by their `name`. Mistakes with the same name form one bug.
    pub by_name: HashMap<String, Vec<u64>>,
    /// Mistakes that cannot be inserted, with the reason.
    pub rejected: Vec<String>,
}

/// Reads the mistakes from `paths`: JSON files, or folders with JSON files.
pub fn read(paths: &[PathBuf]) -> Result<Planted> {
    let mut planted = Planted::default();
    let mut known = HashSet::new();
    for path in files(paths)? {
        let text = fs::read(&path).with_context(|| format!("reading {}", path.display()))?;
        let mistakes: Vec<Value> = serde_json::from_slice(&text)
            .with_context(|| format!("{} is not a JSON list", path.display()))?;
        for (index, mistake) in mistakes.iter().enumerate() {
            let read = |name: &str| mistake[name].as_str().unwrap_or_default();
            let source = fs::read_to_string(root().join(read("file"))).unwrap_or_default();
            match mutant(mistake, &source) {
                Ok(mutant) => {
                    planted.by_name.entry(read("name").to_owned()).or_default().push(mutant.number);
                    // Several files or bugs can contain the same mistake.
                    if known.insert(mutant.number) {
                        planted.mutants.push(mutant);
                    }
                }
                Err(reason) => planted.rejected.push(format!(
                    "{}, mistake {}: {}, {}: {reason}",
                    path.display(),
                    index + 1,
                    read("file"),
                    read("function"),
                )),
            }
        }
    }
    Ok(planted)
}

fn files(paths: &[PathBuf]) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for path in paths {
        if !path.is_dir() {
            files.push(path.clone());
            continue;
        }
        let mut inside: Vec<PathBuf> =
            fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
        inside.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
        inside.sort();
        files.extend(inside);
    }
    Ok(files)
}

/// Converts a mistake to a mutant of `source`. The error is the reason why the mistake cannot be inserted.
fn mutant(mistake: &Value, source: &str) -> Result<Mutant, String> {
    let text = |name: &str| {
        let text = mistake[name].as_str().map(str::to_owned);
        text.ok_or_else(|| format!("`{name}` is missing"))
    };
    let (file, before, after) = (text("file")?, text("before")?, text("after")?);
    let (function, effect) = (text("function")?, text("effect")?);
    let krate = Path::new(&file).strip_prefix("crates").ok().and_then(|path| path.iter().next());
    let krate = krate.and_then(|name| name.to_str()).ok_or("the file is not in `crates`")?;
    let mut positions = source.match_indices(&before).map(|(position, _)| position);
    let position =
        positions.next().filter(|_| !before.is_empty()).ok_or("the text is not in the file")?;
    if positions.next().is_some() {
        return Err("the text is in the file more than once".into());
    }
    let (start, end, replacement) =
        difference(&before, &after).ok_or("the mistake changes nothing")?;
    let changed = position + start..position + end;
    let parsed = syn::parse_file(source).map_err(|error| error.to_string())?;
    let site = Bodies::find(&parsed).site(&changed);
    let site = site.ok_or("the text is not in the body of a function that runs")?;
    syn::parse_file(&(source[..position].to_owned() + &after + &source[position + before.len()..]))
        .map_err(|error| format!("the result does not parse: {error}"))?;
    let mut hasher = DefaultHasher::new();
    (&file, &before, &after).hash(&mut hasher);
    let number = hasher.finish();
    let line = source[..changed.start].matches('\n').count() + 1;
    Ok(Mutant {
        number,
        name: format!("{file}:{line}: {function}"),
        key: format!("{file}: planted in {function}: {number:x}"),
        krate: krate.to_owned(),
        genre: Genre::Planted,
        start: line_and_column(source, changed.start),
        end: line_and_column(source, changed.end),
        replacement: replacement.to_owned(),
        function: site.body.start,
        effect: effect.split_whitespace().collect::<Vec<_>>().join(" "),
        file,
    })
}

/// Returns the difference between two texts: start and end in `before`, and the text that replaces it.
fn difference<'a>(before: &str, after: &'a str) -> Option<(usize, usize, &'a str)> {
    let same = |a: &mut dyn Iterator<Item = char>, b: &mut dyn Iterator<Item = char>| {
        a.zip(b).take_while(|(a, b)| a == b).map(|(a, _)| a.len_utf8()).sum::<usize>()
    };
    let start = same(&mut before.chars(), &mut after.chars());
    let (left, right) = (&before[start..], &after[start..]);
    let common = same(&mut left.chars().rev(), &mut right.chars().rev());
    (before != after).then(|| (start, before.len() - common, &right[..right.len() - common]))
}

/// Returns the line and column of a byte, from 1, in characters.
fn line_and_column(text: &str, offset: usize) -> (usize, usize) {
    let line_start = text[..offset].rfind('\n').map_or(0, |end| end + 1);
    (text[..offset].matches('\n').count() + 1, text[line_start..offset].chars().count() + 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const SOURCE: &str =
        "const A: u8 = 1;\nfn f(a: u8) {\n    if a < 3 {\n        g();\n    }\n}\n";

    fn read_one(before: &str, after: &str) -> Result<Mutant, String> {
        let mistake = json!({
            "file": "crates/wal/src/wal.rs", "function": "f", "before": before, "after": after, "effect": "None."
        });
        mutant(&mistake, SOURCE)
    }

    #[test]
    fn a_mistake_replaces_only_the_difference() {
        let mutant = read_one("    if a < 3 {\n", "    if a <= 3 {\n").unwrap();
        assert_eq!((mutant.start, mutant.end), ((3, 11), (3, 11)));
        assert_eq!((mutant.krate.as_str(), mutant.replacement.as_str()), ("wal", "="));
        assert_eq!(mutant.name, "crates/wal/src/wal.rs:3: f");
    }

    #[test]
    fn impossible_mistakes_are_rejected() {
        for (before, after, reason) in [
            ("h();", "g();", "the text is not in the file"),
            ("", "g();", "the text is not in the file"),
            ("a", "b", "the text is in the file more than once"),
            ("g();", "g();", "the mistake changes nothing"),
            ("g();", "g(;", "the result does not parse: "),
            ("u8 = 1", "u8 = 2", "the text is not in the body of a function that runs"),
        ] {
            let error = read_one(before, after).unwrap_err();
            assert!(error.starts_with(reason), "{error}");
        }
    }
}
