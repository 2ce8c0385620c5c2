//! Checks that each page and heading exists that a message, an alert or a chart's file cites. A citation has the form
//! `docs/page.md`, or `"Heading" in docs/page.md`.

use super::Violation;
use super::documents::headings;
use anyhow::Result;
use std::fs;
use std::path::Path;

/// The folders with texts that users read outside the manual.
const FOLDERS: [&str; 3] = ["crates", "quorate", "packaging"];

/// The headings that released programs and charts cite. Their users may read a newer manual.
const RELEASED: &str = "tests/released/citations.txt";

pub(super) fn check(root: &Path) -> Result<Vec<Violation>> {
    let mut found = Vec::new();
    for path in FOLDERS.into_iter().chain([RELEASED]) {
        check_path(root, path, &mut found)?;
    }
    Ok(found)
}

fn check_path(root: &Path, path: &str, found: &mut Vec<Violation>) -> Result<()> {
    if root.join(path).is_dir() {
        for entry in fs::read_dir(root.join(path))? {
            check_path(root, &format!("{path}/{}", entry?.file_name().to_string_lossy()), found)?;
        }
    } else if let Ok(text) = fs::read_to_string(root.join(path)) {
        let rules = missing_targets(&text, root).into_iter();
        found.extend(rules.map(|rule| Violation { path: path.to_owned(), line: 0, rule }));
    }
    Ok(())
}

fn missing_targets(text: &str, root: &Path) -> Vec<String> {
    // A citation can continue on the next line of a string or a comment.
    let text = text.replace('\\', "");
    let words = text.split_whitespace().filter(|word| !["#", "//", "///", "//!"].contains(word));
    let text = Vec::from_iter(words).join(" ");
    let mut missing = Vec::new();
    for (start, _) in text.match_indices("docs/") {
        let (before, rest) = text.split_at(start);
        let end = rest.find(|c: char| !c.is_ascii_alphanumeric() && !"/-".contains(c));
        let (name, rest) = rest.split_at(end.unwrap_or(rest.len()));
        // A slash before it belongs to a URL, or to a link, which another rule checks.
        if !rest.starts_with(".md") || before.ends_with('/') {
            continue;
        }
        let Ok(page) = fs::read_to_string(root.join(format!("{name}.md"))) else {
            missing.push(format!("the cited page {name}.md does not exist"));
            continue;
        };
        let heading = before.strip_suffix("\" in ").and_then(|before| before.rsplit('"').next());
        if let Some(heading) = heading
            && !headings(&format!("# {heading}"))
                .all(|cited| headings(&page).any(|own| own == cited))
        {
            missing.push(format!("{name}.md has no heading \"{heading}\""));
        }
    }
    missing
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cited_page_and_its_heading_must_exist() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("docs")).unwrap();
        fs::write(root.path().join("docs/a.md"), "# A\n\n## Lost quorum\n").unwrap();
        for (text, count) in [
            (r#"see docs/a.md, or \"Lost quorum\" in docs/a.md. https://a.test/docs/b.md"#, 0),
            ("# Read \"Lost\n# quorum\" in\n# docs/a.md", 0),
            ("see docs/b.md.", 1),
            ("see \\\"Lost host\\\" in \\\n   docs/a.md", 1),
        ] {
            assert_eq!(missing_targets(text, root.path()).len(), count, "{text}");
        }
    }
}
