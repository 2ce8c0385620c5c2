//! Removal of partly written files when a signal interrupts a command.
//!
//! Such a file can take gigabytes, and a user who stops the command may never run it again.

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use signal_hook::low_level::emulate_default_handler;
use std::fs;
use std::io;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The files and directories that are being written.
static PATHS: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

fn paths() -> MutexGuard<'static, Vec<PathBuf>> {
    PATHS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A guard that lists files or directories as unfinished until it is dropped.
pub(super) struct Unfinished(Vec<PathBuf>);

impl Unfinished {
    pub(super) fn new(unfinished: Vec<PathBuf>) -> Self {
        paths().extend_from_slice(&unfinished);
        Self(unfinished)
    }

    /// Calls `rename`, which gives the finished files their final names, and removes the paths of this guard from the
    /// list. The list stays locked during both steps, so a concurrent signal cannot remove any file of a finished
    /// result.
    pub(super) fn finish<T, E>(self, rename: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        let mut paths = paths();
        let renamed = rename();
        if renamed.is_ok() {
            paths.retain(|path| !self.0.contains(path));
        }
        // `self` locks the list again when it is dropped.
        drop(paths);
        renamed
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        paths().retain(|path| !self.0.contains(path));
    }
}

/// Installs a handler for `SIGHUP`, `SIGINT` and `SIGTERM` that removes the unfinished files, and then terminates the
/// process. Programs that handle these signals themselves must not call this function. If `SIGHUP` is ignored, as under
/// `nohup`, it stays ignored.
///
/// # Errors
/// The error of the operating system.
pub fn clean_up_on_signals() -> io::Result<()> {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let hangup = (!is_hangup_ignored(&status)).then_some(SIGHUP);
    let mut signals = Signals::new([SIGINT, SIGTERM].into_iter().chain(hangup))?;
    let wait = move || {
        for signal in signals.forever() {
            // Keep the lock, so that no new file is listed before the process exits.
            let unfinished = paths();
            remove_all(&unfinished);
            let _ = emulate_default_handler(signal);
        }
    };
    std::thread::Builder::new().name("signals".to_owned()).spawn(wait).map(drop)
}

/// Returns true if a process ignores `SIGHUP`. `status` is its file `status` in `/proc`. Without this file, the
/// signal counts as ignored, so that no handler defeats `nohup`.
fn is_hangup_ignored(status: &str) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok());
    // The lowest bit stands for signal 1.
    mask.is_none_or(|mask| mask & (1 << (SIGHUP - 1)) != 0)
}

/// Removes files and directories.
fn remove_all(paths: &[PathBuf]) {
    for path in paths {
        // Ignore errors: the file may not exist yet. The next run of the command removes any file that remains.
        let _ = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ignored_hangup_is_detected() {
        for (option, is_ignored) in [("--ignore-signal=HUP", true), ("--default-signal=HUP", false)]
        {
            let mut env = std::process::Command::new("env");
            env.args(["--ignore-signal=INT", option, "cat", "/proc/self/status"]);
            let status = env.output().expect("env starts").stdout;
            assert_eq!(
                is_hangup_ignored(&String::from_utf8_lossy(&status)),
                is_ignored,
                "{option}"
            );
        }
        assert!(is_hangup_ignored(""));
    }

    #[test]
    fn unfinished_files_are_listed_until_they_have_their_final_name() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let [directory, file, missing, finished] =
            ["directory", "file", "missing", "finished"].map(|name| dir.path().join(name));
        fs::create_dir_all(directory.join("inner")).expect("the directory is writable");
        fs::write(&file, b"content").expect("the directory is writable");
        // Tests that run at the same time have other files in this list.
        let listed = || {
            let mut paths = paths().clone();
            paths.retain(|path| path.starts_with(dir.path()));
            paths
        };
        let all = vec![directory, missing, file];
        let unfinished = Unfinished::new(all.clone());
        let renamed = Unfinished::new(vec![finished.clone()]);
        assert_eq!(listed(), [&all[..], std::slice::from_ref(&finished)].concat());
        fs::write(&finished, b"content").expect("the directory is writable");
        assert_eq!(renamed.finish(|| Ok::<_, ()>(7)), Ok(7));
        assert_eq!(listed(), all);
        remove_all(&listed());
        let remaining = fs::read_dir(dir.path())
            .expect("the directory is readable")
            .map(|entry| entry.map(|entry| entry.path()));
        assert_eq!(
            remaining.collect::<io::Result<Vec<_>>>().expect("the directory is readable"),
            [finished]
        );
        let failed = Unfinished::new(Vec::new()).finish(|| Err::<(), _>("no space"));
        assert_eq!(failed, Err("no space"));
        drop(unfinished);
        assert!(listed().is_empty());
    }
}
