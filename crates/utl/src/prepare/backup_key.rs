//! [`BackupKey`]: the key of `--backup-key-file`, with which `prepare` encrypts the backup of a new cluster.

use super::folder::{Folder, read_text};
use cli::new_files;
use cli::{Call, Exit};
use ctl::backups::{PUBLIC_KEY_LINE, new_key_file, reject_flags};
use doctor::folder::PUBLIC_KEY_SETTING;
use std::path::PathBuf;
use tempfile::NamedTempFile;

pub(super) const FLAG: &str = "backup-key-file";

pub(super) struct BackupKey {
    path: PathBuf,
    /// The content of the file, if it does not exist yet.
    new_content: Option<String>,
    /// The folder takes its public key from this file.
    public_file: NamedTempFile,
}

impl BackupKey {
    /// Gives the folder the public key, and writes nothing else. It never replaces the key of a cluster, because a mistyped
    /// path would then make the backup depend on a file that nobody has saved.
    pub(super) fn of_flag(call: &Call, folder: &mut Folder) -> Result<Option<Self>, Exit> {
        let Some(path) = call.optional_text(FLAG)?.map(PathBuf::from) else { return Ok(None) };
        reject_flags(call, &[PUBLIC_KEY_SETTING], &format!("cannot be combined with --{FLAG}"))?;
        let invalid = |reason: &str| Exit::bad_args(format!("--{FLAG}: {reason}"));
        if !call.is_set("backup-to") && folder.file.settings.text("backup-to").is_none() {
            return Err(invalid("the cluster has no backup: add --backup-to"));
        }
        let existing = read_text(&path)?;
        let new_content = existing.is_none().then(new_key_file).transpose()?.map(|(_, file)| file);
        let content = existing.or(new_content.clone()).unwrap_or_default();
        let public = content.lines().find_map(|line| line.strip_prefix(PUBLIC_KEY_LINE));
        let public = public.map(str::trim).ok_or_else(|| {
            invalid(&format!(
                "the file has no line `{PUBLIC_KEY_LINE}...`: use --{PUBLIC_KEY_SETTING}"
            ))
        })?;
        if let Some((own, _)) = &folder.public_key {
            return match read_text(own)?.is_some_and(|keys| keys.contains(public)) {
                true => Ok(None),
                false => Err(invalid(&format!(
                    "the backup has another key: omit this flag. To replace the key, use --{PUBLIC_KEY_SETTING}"
                ))),
            };
        }
        let failed = |error: std::io::Error| Exit::from_error(&error);
        let public_file = NamedTempFile::new().map_err(failed)?;
        std::fs::write(&public_file, format!("{public}\n")).map_err(failed)?;
        let key = Self { path, new_content, public_file };
        folder.public_key = Some((key.public_file.path().to_owned(), "backup.pub".to_owned()));
        Ok(Some(key))
    }

    /// Writes a new private key. That must precede the folder, from which the members get the public key.
    pub(super) fn save(self, call: &mut Call) -> Result<(), Exit> {
        let Some(content) = self.new_content else { return Ok(()) };
        new_files::create(&[(self.path.clone(), content)])?;
        call.io.print(format!(
            "{} is the new key of the backup. Keep a second copy: no host has it, and each restore needs it.\n",
            self.path.display()
        ))
    }
}
