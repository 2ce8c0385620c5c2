//! Writes a set of files that only their owner can read, and overwrites none.

use crate::Exit;
use std::fs::{self, DirBuilder};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// Writes nothing if one of the files exists with another content.
///
/// # Errors
/// The name of the file, with the reason.
pub fn create(files: &[(PathBuf, String)]) -> Result<(), Exit> {
    let mut missing = Vec::new();
    for (path, content) in files {
        match fs::read(path) {
            Ok(present) if present == content.as_bytes() => {}
            Ok(_) => {
                return Err(Exit::error(format!(
                    "{} exists already: move it away, or choose another place",
                    path.display()
                )));
            }
            Err(_) => missing.push((path, content)),
        }
    }
    missing.into_iter().try_for_each(|(path, content)| {
        write(path, content, |file| file.persist_noclobber(path).map(drop).map_err(io::Error::from))
    })
}

/// Replaces a file in one step, and keeps its owner and its permissions.
///
/// # Errors
/// The name of the file, with the reason.
pub fn replace(path: &Path, content: &str) -> Result<(), Exit> {
    let path = &path.canonicalize().map_err(|error| failed(path, &error))?;
    write(path, content, |file| {
        let old = fs::metadata(path)?;
        let new = file.as_file().metadata()?;
        // A hardened service may be killed by this call.
        if (new.uid(), new.gid()) != (old.uid(), old.gid()) {
            std::os::unix::fs::fchown(&file, Some(old.uid()), Some(old.gid()))?;
        }
        file.as_file().set_permissions(old.permissions())?;
        file.persist(path).map(drop).map_err(io::Error::from)
    })
}

fn write(
    path: &Path,
    content: &str,
    install: impl FnOnce(NamedTempFile) -> io::Result<()>,
) -> Result<(), Exit> {
    let folder =
        path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let written = DirBuilder::new().recursive(true).mode(0o700).create(folder).and_then(|()| {
        let mut file = NamedTempFile::new_in(folder)?;
        file.write_all(content.as_bytes())?;
        vfs::sync_file(file.as_file())?;
        install(file)?;
        vfs::sync_file(&fs::File::open(folder)?)
    });
    written.map_err(|error| failed(path, &error))
}

fn failed(path: &Path, error: &io::Error) -> Exit {
    Exit::error(format!("cannot write {}: {}", path.display(), go::io_error_text(error)))
}
