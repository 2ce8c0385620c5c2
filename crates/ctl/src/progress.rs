//! Shows the progress of `snapshot save`, `check` and `import` on a terminal. If standard error is a file or a pipe,
//! nothing is written.

use std::io::{IsTerminal as _, Write};
use std::time::{Duration, Instant};

limits::limit! {
    /// Minimum time between two updates of the progress on a terminal. More frequent updates would slow down the
    /// command.
    const PROGRESS_UPDATE_INTERVAL: Duration = Duration::from_millis(200), random_min Duration::from_millis(1);
}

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

    /// Replaces the line, unless the last update was less than `PROGRESS_UPDATE_INTERVAL` ago.
    pub(crate) fn show(&mut self, text: impl FnOnce() -> String) {
        let interval = PROGRESS_UPDATE_INTERVAL.get();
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
        if let Some(terminal) = &mut self.terminal
            && self.updated.is_some()
        {
            replace_line(terminal, "");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Output;

    #[test]
    fn updates_in_quick_succession_are_skipped_and_the_last_line_is_removed() {
        let _limit = PROGRESS_UPDATE_INTERVAL.set(Duration::from_secs(3600));
        let output = Output::default();
        let mut progress = Progress { terminal: Some(Box::new(output.clone())), updated: None };
        for count in 1..=3 {
            progress.show(|| format!("{count} of 3"));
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

    #[test]
    fn an_update_is_shown_after_exactly_the_interval() {
        let _limit = PROGRESS_UPDATE_INTERVAL.set(Duration::from_millis(70));
        // Returns true if `show` writes a line when the previous update is `age` milliseconds old.
        let is_shown = |age: u64| {
            // The test uses the real clock. Repeat an attempt that took a millisecond or longer, because the age was
            // then not exact.
            loop {
                let (output, now) = (Output::default(), Instant::now());
                let updated = now.checked_sub(Duration::from_millis(age));
                let terminal = Some(Box::new(output.clone()) as _);
                let mut progress = Progress { terminal, updated };
                progress.show(String::new);
                let is_shown = !output.text().is_empty();
                if now.elapsed() < Duration::from_millis(1) {
                    return is_shown;
                }
            }
        };
        assert_eq!([is_shown(69), is_shown(70)], [false, true]);
    }
}
