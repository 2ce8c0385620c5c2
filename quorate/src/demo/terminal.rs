//! The demo's input and output, also as a background job of a shell.

use anyhow::Result;
use nix::sys::signal::{SigSet, Signal};
use std::fs::File;
use std::io::{BufRead as _, BufReader, IsTerminal as _, Write as _};
use std::os::fd::AsFd;
use std::os::unix::fs::FileTypeExt as _;
use std::time::Duration;
use tokio::sync::mpsc;

/// The time between two attempts of a background job to read the terminal.
const BACKGROUND_PAUSE: Duration = Duration::from_millis(200);

pub(super) fn print(text: &str) -> std::io::Result<()> {
    let mut output = std::io::stdout();
    output.write_all(text.as_bytes())?;
    output.flush()
}

/// Returns true if a stream is this process's terminal, and another job is in its foreground.
pub(super) fn is_in_background(stream: impl AsFd) -> bool {
    rustix::termios::tcgetpgrp(stream).is_ok_and(|group| group != rustix::process::getpgrp())
}

/// Returns the lines of the input. The channel closes at the end of the input, unless that is `/dev/null`, as in a
/// container or in the background of a script.
pub(super) fn typed_lines() -> Result<mpsc::Receiver<String>> {
    let input = File::from(std::io::stdin().as_fd().try_clone_to_owned()?);
    let (sender, lines) = mpsc::channel(1);
    if input.metadata()?.file_type().is_char_device() && !input.is_terminal() {
        tokio::spawn(async move { sender.closed().await });
    } else {
        std::thread::spawn(move || read_lines(input, &sender));
    }
    Ok(lines)
}

fn read_lines(input: File, sender: &mpsc::Sender<String>) -> Result<()> {
    // In the background, a read would stop the demo, and with it the network between the members. With this signal
    // blocked, the read fails instead.
    SigSet::from(Signal::SIGTTIN).thread_block()?;
    let is_terminal = input.is_terminal();
    for line in BufReader::new(input).split(b'\n') {
        match line {
            #[expect(
                clippy::disallowed_methods,
                reason = "no event reports the return to the foreground"
            )]
            Err(_) if is_terminal && !sender.is_closed() => std::thread::sleep(BACKGROUND_PAUSE),
            line => sender.blocking_send(String::from_utf8_lossy(&line?).into_owned())?,
        }
    }
    Ok(())
}
