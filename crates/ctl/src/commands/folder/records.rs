//! [`Records`]: the restarts of the printed lines since the last `prepare` (`docs/formats/cluster-folder.md`).
//!
//! Each line is a command of its own, and a terminal continues after one has failed. So the lines share these files.

use crate::Exit;
use doctor::folder::{ADMIN, RESTARTS};
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

const FLAGS: &str = "flags";
const UNFINISHED: &str = "unfinished";
const STARTED: &str = "started";

/// The effect of an earlier line on its member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Record {
    /// The line may have stopped a member that served, and has not reached its end.
    Unfinished,
    /// The line has started the member, and has not waited for it.
    Started,
}

pub(super) struct Records(PathBuf);

impl Records {
    pub(super) fn new(folder: &Path) -> Self {
        Self(folder.join(ADMIN).join(RESTARTS))
    }

    pub(super) fn get(&self, name: &str) -> Option<Record> {
        if self.path(name, UNFINISHED).exists() {
            Some(Record::Unfinished)
        } else {
            self.path(name, STARTED).exists().then_some(Record::Started)
        }
    }

    /// Writes the flags that the line passes to `systemctl restart`.
    pub(super) fn begin(&self, name: &str, waits_for_member: bool) -> Result<(), Exit> {
        if waits_for_member {
            self.write(name, UNFINISHED, "")?;
        }
        self.write(name, FLAGS, if waits_for_member { "" } else { "--no-block\n" })
    }

    /// Records that `systemctl restart` has succeeded. With `--no-block`, that does not show that the member works.
    pub(super) fn finish(&self, name: &str) -> Result<(), Exit> {
        if fs::read(self.path(name, FLAGS)).is_ok_and(|flags| !flags.is_empty()) {
            return self.write(name, STARTED, "");
        }
        let path = self.path(name, UNFINISHED);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(Exit::error(go::path_error_text("remove", &path, &error)))
            }
            _ => Ok(()),
        }
    }

    fn path(&self, name: &str, extension: &str) -> PathBuf {
        self.0.join(format!("{name}.{extension}"))
    }

    fn write(&self, name: &str, extension: &str, content: &str) -> Result<(), Exit> {
        let path = self.path(name, extension);
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.0);
        created
            .and_then(|()| options.open(&path)?.write_all(content.as_bytes()))
            .map_err(|error| Exit::error(go::path_error_text("write", &path, &error)))
    }
}
