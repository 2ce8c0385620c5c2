//! Applies [`server::check_new_path`] to the settings that name a file or directory which a member creates.

use crate::error::{ConfigError, value_error};
use crate::kind::Kind;
use crate::raw_settings::RawSettings;
use crate::table::{FLAGS, Flag};
use server::Config;
use std::path::{Path, PathBuf};

/// Checks all such paths except for the files of the server's log, which `logging.rs` checks before it is opened.
pub(super) fn check(raw: &RawSettings, config: &Config) -> Result<(), ConfigError> {
    // The default of the data directory contains the member's name.
    let source = if raw.get(Flag::DataDir).is_empty() { Flag::Name } else { Flag::DataDir };
    check_flag(raw, source, &config.data_dir)?;

    for flag in [Flag::WalDir, Flag::AuditLog, Flag::BackupTo] {
        check_flag(raw, flag, local_path(raw.get(flag)))?;
    }
    Ok(())
}

pub(super) fn check_flag(raw: &RawSettings, flag: Flag, path: &Path) -> Result<(), ConfigError> {
    raw.check_new_path(path).map_err(|reason| value_error(flag, &reason))
}

/// Returns the path in a value that can be a URL. It is empty for a bucket.
fn local_path(value: &str) -> &Path {
    Path::new(match value.split_once("://") {
        Some((scheme, path)) if scheme.eq_ignore_ascii_case("file") => path,
        Some((scheme, _)) if scheme.eq_ignore_ascii_case("s3") => "",
        _ => value,
    })
}

impl RawSettings {
    /// Rejects a path that would be created with a comment or a variable in its name.
    ///
    /// # Errors
    /// The cause and the remedy.
    pub fn check_new_path(&self, path: &Path) -> Result<(), String> {
        server::check_new_path(path, |part| {
            part.exists() || self.assumed_paths.iter().any(|assumed| assumed.starts_with(part))
        })
    }

    /// Makes the checks assume that the paths in `earlier` exist. This is for the settings of another machine.
    pub fn assume_paths_of(&mut self, earlier: &Self) {
        let path_flags = FLAGS.iter().filter(|flag| flag.row().kind == Kind::Path);
        let values = path_flags.map(|flag| earlier.get(*flag).to_owned());
        let values = values.chain(earlier.list(Flag::LogOutputs));
        self.assumed_paths.extend(values.map(|value| PathBuf::from(local_path(&value))));
    }
}

#[cfg(test)]
mod tests {
    use crate::{Action, ConfigError, check, check_log, parse};

    fn check_all(flag: &str) -> Result<(), ConfigError> {
        let Ok(Action::Run(raw)) = parse([flag], []) else { panic!("{flag}") };
        check_log(&raw)?;
        check(&raw).map(drop)
    }

    #[test]
    fn a_path_with_a_comment_or_a_variable_must_exist() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        for name in ["volume # fast", "${BASE}"] {
            let path = folder.path().join(name);
            let flags = [
                "--data-dir=",
                "--wal-dir=",
                "--audit-log=",
                "--backup-to=",
                "--backup-to=file://",
                "--log-outputs=",
                "--log-outputs=stderr,file://",
            ];
            let flags = flags.map(|flag| format!("{flag}{}", path.display()));
            for flag in &flags {
                let error = check_all(flag).expect_err(flag);
                assert!(flag.starts_with(&format!("--{}=", error.flag)), "{flag}: {error}");
                assert!(error.text.contains(&format!("{name} does not exist")), "{error}");
            }

            std::fs::create_dir(&path).expect("the directory is writable");
            assert_eq!(flags.map(|flag| check_all(&flag)), [const { Ok(()) }; 7]);
        }
    }

    #[test]
    fn the_name_counts_as_a_path_only_without_a_data_directory() {
        let error = check_all("--name=${HOSTNAME}").expect_err("the directory does not exist");
        assert!(error.text.starts_with("--name: ${HOSTNAME}.etcd does not exist"), "{error}");

        let Ok(Action::Run(raw)) = parse(["--name=a #1", "--data-dir=a"], []) else { panic!() };
        check(&raw).expect("the name is no part of a path");
    }
}
