//! Writes formatted lines to their destination. Each write can block.

use crate::rotate::RotatingFile;
use crate::{Severity, journal};
use parking_lot::Mutex;
use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::path::PathBuf;
use std::time::Duration;

/// The pause before another attempt to write to a full pipe that does not block.
const FULL_PIPE_PAUSE: Duration = Duration::from_millis(5);

/// A formatted line, with the fields that the journal needs.
pub(super) struct Text {
    pub text: String,
    pub level: Severity,
    pub caller: String,
}

impl Text {
    pub(super) fn plain(text: String) -> Self {
        Self { text, level: Severity::Info, caller: String::new() }
    }
}

/// The destination of an open output.
pub(super) enum Sink {
    Stderr,
    Stdout,
    /// systemd's journal, with the path of its socket.
    Journal(PathBuf),
    File(File),
    RotatingFile(Mutex<RotatingFile>),
}

impl Sink {
    /// Writes a line in one piece. Errors are ignored, as they could not be logged either.
    pub(super) fn write(&self, Text { text, level, caller }: &Text) {
        let line = text.as_bytes();
        let written = match self {
            Self::Stderr => write_all(io::stderr().lock(), line),
            // Compat: if the journal is unavailable, its lines go to stderr.
            Self::Journal(socket) => journal::send(socket, *level, caller, text)
                .or_else(|_| write_all(io::stderr().lock(), line)),
            Self::Stdout => write_all(io::stdout().lock(), line),
            // A single call in append mode writes at the end of the file, even if another process also writes to it.
            Self::File(file) => write_all(file, line),
            Self::RotatingFile(file) => file.lock().write(line),
        };
        drop(written);
    }
}

/// Like [`Write::write_all`], but also waits for a pipe that another process has made non-blocking.
#[expect(clippy::disallowed_methods, reason = "the standard library cannot wait for a full pipe")]
fn write_all(mut out: impl Write, mut rest: &[u8]) -> io::Result<()> {
    while !rest.is_empty() {
        match out.write(rest) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(written) => rest = &rest[written..],
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                std::thread::sleep(FULL_PIPE_PAUSE)
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    out.flush()
}
