//! [`Demo`]: a running `quorate demo`.

use crate::subject;
use std::fs::{self, File};
use std::io::Write as _;
use std::process::{Child, Command, Stdio};
use tempfile::{NamedTempFile, TempDir};

/// It is killed when it is dropped.
pub struct Demo {
    /// Its input is a pipe.
    pub process: Child,
    /// Its working directory and its `TMPDIR`.
    pub folder: TempDir,
    output: NamedTempFile,
    read_lines: usize,
}

impl Demo {
    /// Starts it, and does not wait.
    #[must_use]
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts it with further environment variables.
    #[must_use]
    pub fn start_with(env: &[(&str, &str)]) -> Self {
        let folder = tempfile::tempdir().expect("the folder can be created");
        let output = NamedTempFile::new().expect("the file can be created");
        let mut command = Command::new(subject().path);
        command
            .arg("demo")
            .envs(env.iter().copied())
            .current_dir(&folder)
            .env("TMPDIR", folder.path())
            .env("ETCD_WAL_DIR", folder.path().join("foreign"));
        command.stdin(Stdio::piped()).stdout(File::create(&output).expect("the file exists"));
        Self {
            process: command.spawn().expect("the program starts"),
            folder,
            output,
            read_lines: 0,
        }
    }

    /// Types a command.
    pub fn send(&mut self, line: &str) {
        self.read_lines = self.text().lines().count();
        writeln!(self.process.stdin.as_ref().expect("the input is open"), "{line}")
            .expect("the demo runs");
    }

    /// Waits for the next line with a text, and returns what follows the text.
    pub fn after(&mut self, text: &str) -> String {
        let mut rest = None;
        testkit::until(&format!("the demo prints {text:?}"), || {
            rest = self.text().lines().skip(self.read_lines).find_map(|line| {
                println!("{line}");
                self.read_lines += 1;
                Some(line.split_once(text)?.1.trim().to_owned())
            });
            rest.is_some()
        });
        rest.unwrap_or_default()
    }

    /// Waits until more writes are acknowledged, and checks that none is lost.
    pub fn assert_progress_without_loss(&mut self) {
        self.send("show");
        let count = |line: &str| line.split(' ').next().map(str::to_owned);
        let before = count(&self.after("writes:"));
        testkit::until("the writes continue", || count(&self.after("writes:")) != before);
        self.after(" 0 lost;");
    }

    fn text(&self) -> String {
        fs::read_to_string(&self.output).expect("the output is text")
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        drop((self.process.kill(), self.process.wait()));
    }
}
