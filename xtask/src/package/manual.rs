//! Copies the manual into a package. The pages keep their paths below `share/doc/quorate`, because messages cite those.

use crate::root;
use anyhow::{Context as _, Result};
use std::fs;
use std::path::{Component, Path, PathBuf};

const FOLDER: &str = "share/doc/quorate";

/// The files and folders of the manual.
const PARTS: [&str; 3] = ["docs", "CHANGELOG.md", "SECURITY.md"];

/// The figures are measured with the packaged program, so a package could only have those of the release before it.
const FIGURES: [&str; 3] = ["docs/benchmarks.md", "docs/benchmarks.json", "docs/beside-etcd.svg"];

/// Writes the manual to its folder below `prefix`.
pub fn write_manual(prefix: &Path) -> Result<()> {
    let folder = prefix.join(FOLDER);
    for part in PARTS {
        copy(Path::new(part), &folder)?;
    }
    // Scripts and earlier notes name this path.
    let upgrading = adapt_page(Path::new("docs/upgrading.md"), "docs/")?;
    Ok(fs::write(folder.join("upgrading.md"), upgrading)?)
}

fn is_shipped(path: &Path) -> bool {
    PARTS.iter().any(|part| path.starts_with(part))
        && !FIGURES.iter().any(|file| path == Path::new(file))
}

/// Copies a file or folder of the repository to the same path below `folder`.
fn copy(path: &Path, folder: &Path) -> Result<()> {
    let (from, to) = (root().join(path), folder.join(path));
    if from.is_dir() {
        for entry in fs::read_dir(from)? {
            copy(&path.join(entry?.file_name()), folder)?;
        }
    } else if is_shipped(path) {
        fs::create_dir_all(to.parent().context("the path has no parent directory")?)?;
        let is_page = path.extension().is_some_and(|extension| extension == "md");
        fs::write(to, if is_page { adapt_page(path, "")?.into_bytes() } else { fs::read(from)? })?;
    }
    Ok(())
}

/// Returns a page in which each link to a file outside the package is replaced by that file's path. The other links to
/// files get `link_prefix`, which leads from the copy to the page's own folder.
fn adapt_page(path: &Path, link_prefix: &str) -> Result<String> {
    let page = fs::read_to_string(root().join(path))?;
    let mut parts = page.split("](");
    let mut adapted = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (target, rest) = part.split_once(')').unwrap_or_default();
        match (linked_file(path, target), adapted.rfind('[')) {
            (Some(file), _) if is_shipped(&file) => adapted += &format!("]({link_prefix}{part}"),
            (Some(file), Some(start)) => {
                adapted.remove(start);
                adapted += &format!(" (`{}` in the sources){rest}", file.display());
            }
            _ => adapted += &format!("]({part}"),
        }
    }
    Ok(adapted)
}

/// Returns the path in the repository to which a link of a page leads, unless it is a URL or stays in the page.
fn linked_file(page: &Path, target: &str) -> Option<PathBuf> {
    let relative = target.split('#').next().filter(|path| !path.is_empty())?;
    let mut file = page.parent()?.to_owned();
    for part in Path::new(relative).components() {
        match part {
            Component::ParentDir => drop(file.pop()),
            part => file.push(part),
        }
    }
    root().join(&file).exists().then_some(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_packaged_manual_has_no_figures_and_no_broken_link() {
        let prefix = tempfile::tempdir().unwrap();
        write_manual(prefix.path()).unwrap();
        let folder = prefix.path().join(FOLDER);
        assert!(FIGURES.iter().all(|file| !folder.join(file).exists()));
        let index = fs::read_to_string(folder.join("docs/README.md")).unwrap();
        assert!(index.contains("(`docs/benchmarks.md` in the sources)"), "{index}");
        for home in ["", "docs", "docs/formats", "docs/decisions"].map(|home| folder.join(home)) {
            for path in fs::read_dir(&home).unwrap().map(|entry| entry.unwrap().path()) {
                let name = path.file_name().unwrap().to_str().unwrap();
                if !name.ends_with(".md") {
                    continue;
                }
                if home.ends_with("docs") && name != "README.md" {
                    assert!(index.contains(&format!("]({name}")), "the index lacks {name}");
                }
                for link in fs::read_to_string(&path).unwrap().split("](").skip(1) {
                    let target = link.split([')', '#']).next().unwrap();
                    assert!(
                        target.contains("://") || home.join(target).exists(),
                        "{name}: {target}"
                    );
                }
            }
        }
    }
}
