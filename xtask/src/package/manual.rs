//! Copies the manual into a package. All its files are in one folder, beside the changelog and the licences.

use crate::root;
use anyhow::Result;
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
    fs::create_dir_all(&folder)?;
    PARTS.iter().try_for_each(|part| copy(Path::new(part), &folder))
}

/// Returns the name that a file of the repository has in a package, or `None` if no package has it.
/// `docs/formats/wal.md` becomes `formats-wal.md`.
fn packaged_name(path: &Path) -> Option<String> {
    let text = path.to_str()?;
    let is_shipped = PARTS.iter().any(|part| path.starts_with(part))
        && !FIGURES.contains(&text)
        && root().join(path).is_file();
    is_shipped.then(|| text.trim_start_matches("docs/").replace('/', "-"))
}

/// Copies a file of the repository, or all files below a folder, to `folder`.
fn copy(path: &Path, folder: &Path) -> Result<()> {
    let from = root().join(path);
    if from.is_dir() {
        for entry in fs::read_dir(from)? {
            copy(&path.join(entry?.file_name()), folder)?;
        }
    } else if let Some(name) = packaged_name(path) {
        let is_page = path.extension().is_some_and(|extension| extension == "md");
        let content = if is_page { adapt_page(path)?.into_bytes() } else { fs::read(from)? };
        fs::write(folder.join(name), content)?;
    }
    Ok(())
}

/// Returns a page whose links have the names in the package. A link to another file becomes that file's path, as text.
fn adapt_page(path: &Path) -> Result<String> {
    let page = fs::read_to_string(root().join(path))?;
    let mut parts = page.split("](");
    let mut adapted = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (target, after_target) = part.split_at(part.find(['#', ')']).unwrap_or(0));
        let (Some(file), Some(start)) = (linked_file(path, target), adapted.rfind('[')) else {
            adapted += &format!("]({part}");
            continue;
        };
        if let Some(name) = packaged_name(&file) {
            adapted += &format!("]({name}{after_target}");
        } else {
            let (_, rest) = after_target.split_once(')').unwrap_or_default();
            adapted.remove(start);
            adapted += &format!(" (`{}` in the sources){rest}", file.display());
        }
    }
    Ok(adapted)
}

/// Returns the path in the repository to which a link of a page leads, unless it is a URL or stays in the page.
fn linked_file(page: &Path, target: &str) -> Option<PathBuf> {
    let mut file = page.parent()?.to_owned();
    for part in Path::new(target).components() {
        match part {
            Component::ParentDir => drop(file.pop()),
            part => file.push(part),
        }
    }
    (!target.is_empty() && root().join(&file).exists()).then_some(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_packaged_manual_has_an_index_no_figures_and_no_broken_link() {
        let prefix = tempfile::tempdir().unwrap();
        write_manual(prefix.path()).unwrap();
        let folder = prefix.path().join(FOLDER);
        let index = fs::read_to_string(folder.join("README.md")).unwrap();
        assert!(index.contains("(`docs/benchmarks.md` in the sources)"), "{index}");
        for path in fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path()) {
            let name = path.file_name().unwrap().to_str().unwrap();
            assert!(!name.starts_with("benchmarks"));
            if !name.ends_with(".md") {
                continue;
            }
            if name != "README.md" && !name.starts_with("decisions-") {
                assert!(index.contains(&format!("]({name}")), "the index lacks {name}");
            }
            for link in fs::read_to_string(&path).unwrap().split("](").skip(1) {
                let target = link.split([')', '#']).next().unwrap();
                assert!(target.contains("://") || folder.join(target).exists(), "{name}: {target}");
            }
        }
    }
}
