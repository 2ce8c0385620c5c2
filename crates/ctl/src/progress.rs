//! Shows the progress of `snapshot save`, `check` and `import` on a terminal. If standard error is a file or a pipe,
//! nothing is written.

use std::io::{IsTerminal as _, Write};
use std::time::{Duration, Instant};

/// Minimum time between two updates of the progress on a terminal. More frequent updates would slow down the
/// command.
const PROGRESS_UPDATE_INTERVAL: Duration = Duration::from_millis(200);

/// A line on standard error that is updated in place, and removed when the `Progress` is dropped.
pub(crate) struct Progress {
    /// Standard error, or `None` if it is not a terminal.
    terminal: Option<Box<dyn Write + Send>>,
    /// The time of the last update; `None` if no line was shown yet.
    updated: Option<Instant>,
}

impl Progress {
    pub(crate) fn new() -> Progress {
        let terminal = Some(std::io::stderr()).filter(|stderr| stderr.is_terminal());
        Progress { terminal: terminal.map(|stderr| Box::new(stderr) as _), updated: None }
    }

    /// Removes the line, before other output.
    pub(crate) fn clear(&mut self) {
        if let Some(terminal) = &mut self.terminal
            && self.updated.take().is_some()
        {
            replace_line(terminal, "");
        }
    }

    /// Replaces the line, unless the last update was less than `PROGRESS_UPDATE_INTERVAL` ago.
    pub(crate) fn show(&mut self, text: impl FnOnce() -> String) {
        let interval = PROGRESS_UPDATE_INTERVAL;
        if let Some(terminal) = &mut self.terminal
            && self.updated.is_none_or(|updated| updated.elapsed() >= interval)
        {
            self.updated = Some(Instant::now());
            replace_line(terminal, &text());
        }
    }
}

fn replace_line(terminal: &mut impl Write, text: &str) {
    // Return to the start of the line, and delete its content. Ignore errors: the terminal may have been closed.
    let _ = write!(terminal, "\r\x1b[K{text}").and_then(|()| terminal.flush());
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Output;

    #[test]
    fn updates_in_quick_succession_are_skipped_and_the_last_line_is_removed() {
        let output = Output::default();
        let mut progress = Progress { terminal: Some(Box::new(output.clone())), updated: None };
        for count in 1..=3 {
            progress.show(|| format!("{count} of 3"));
            // The interval does not pass, even on a slow machine.
            progress.updated = progress.updated.map(|time| time + Duration::from_secs(3600));
        }
        assert_eq!(output.text(), "\r\u{1b}[K1 of 3");
        drop(progress);
        assert_eq!(output.text(), "\r\u{1b}[K1 of 3\r\u{1b}[K");
    }

    #[test]
    fn without_an_update_there_is_no_line_to_remove() {
        let output = Output::default();
        drop(Progress { terminal: Some(Box::new(output.clone())), updated: None });
        assert_eq!(output.text(), "");
    }
}
