//! Runs other programs from the root of the checkout, and describes the machine for figures.

use crate::root;
use anyhow::{Context, Result, ensure};
use std::fmt;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Duration;

/// The error for a program that has failed. This program exits with the same status.
#[derive(Debug)]
pub struct Failed {
    command: String,
    /// The exit status, or 1 after a signal.
    pub code: u8,
}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` failed with status {}", self.command, self.code)
    }
}

impl std::error::Error for Failed {}

/// Prints the error of this program, if any, and returns its exit status.
pub fn exit_code(result: Result<()>) -> ExitCode {
    let Err(error) = result else { return ExitCode::SUCCESS };
    eprintln!("error: {error:#}");
    ExitCode::from(error.downcast_ref::<Failed>().map_or(1, |failed| failed.code))
}

/// Returns a command that runs in the root of the checkout.
pub fn command(program: &str, args: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.args(args).current_dir(root());
    command
}

/// Returns the command `cargo <args>`, with the cargo that runs this program.
pub fn cargo(args: &[&str]) -> Command {
    command(&std::env::var("CARGO").unwrap_or_else(|_| "cargo".into()), args)
}

/// Prints and runs `command`. Its output is not captured.
pub fn run(mut command: Command) -> Result<()> {
    let shown = show(&command);
    println!("$ {shown}");
    let status = command.status().with_context(|| format!("starting `{shown}`"))?;
    if status.success() {
        return Ok(());
    }
    let code = status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1);
    Err(Failed { command: shown, code }.into())
}

/// Runs `command`, and returns its output without the last newline.
pub fn read(mut command: Command) -> Result<String> {
    let shown = show(&command);
    let output = command.output().with_context(|| format!("starting `{shown}`"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`{shown}` failed: {errors}");
    Ok(String::from_utf8(output.stdout)?.trim_end().to_string())
}

/// Copies a program, and makes the copy executable.
///
/// Another process writes the copy. If this process did, a child that another thread starts concurrently would inherit
/// the open file until its `exec`, and starting the copy in that time would fail with "Text file busy".
pub fn install_program(from: &Path, to: &Path) -> Result<()> {
    let mut install = Command::new("install");
    install.args(["-m", "755", "--"]).args([from, to]);
    read(install).map(drop)
}

/// Returns the command as typed in a shell, without its variables.
pub fn show(command: &Command) -> String {
    let program = Path::new(command.get_program());
    let name = program.file_name().unwrap_or(program.as_os_str());
    let words = std::iter::once(name).chain(command.get_args());
    words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ")
}

/// Returns a duration such as `2 min 5 s`.
pub fn minutes_and_seconds(duration: Duration) -> String {
    match duration.as_secs() {
        seconds @ ..60 => format!("{seconds} s"),
        seconds => format!("{} min {} s", seconds / 60, seconds % 60),
    }
}

/// Returns the machine, the commit and the date, which are necessary to interpret figures.
pub fn heading() -> Result<String> {
    let cores = std::thread::available_parallelism()?;
    let kernel = read(command("uname", &["-srm"]))?;
    let commit = read(command("git", &["rev-parse", "--short=12", "HEAD"]))?;
    let date = read(command("date", &["-u", "+%Y-%m-%d %H:%M UTC"]))?;
    let changes = if has_changes()? { " with uncommitted changes" } else { "" };
    Ok(format!("machine: {cores} cores, {kernel}\ncommit: {commit}{changes}\ndate: {date}"))
}

/// Returns true if there are uncommitted changes or untracked files.
pub fn has_changes() -> Result<bool> {
    Ok(!read(command("git", &["status", "--porcelain"]))?.is_empty())
}
