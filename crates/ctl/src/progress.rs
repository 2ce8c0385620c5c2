//! Shows the progress of a long command on a terminal. If standard error is a file or a pipe,
//! or `TERM` is `dumb` or not set, nothing is written.

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

const UPDATES_PER_SECOND: u8 = 5;

/// A line on standard error that is updated in place, and removed when the `Progress` is dropped.
pub(crate) struct Progress(ProgressBar);

impl Progress {
    pub(crate) fn new() -> Progress {
        let terminal = ProgressDrawTarget::stderr_with_hz(UPDATES_PER_SECOND);
        let style = ProgressStyle::with_template("{msg}").expect("the template is valid");
        Progress(ProgressBar::with_draw_target(None, terminal).with_style(style))
    }

    /// Removes the line, before other output.
    pub(crate) fn clear(&mut self) {
        *self = Progress::new();
    }

    /// Returns true if there is no terminal.
    pub(crate) fn is_hidden(&self) -> bool {
        self.0.is_hidden()
    }

    /// Replaces the line. `text` is called only if there is a terminal.
    pub(crate) fn show(&mut self, text: impl FnOnce() -> String) {
        if !self.0.is_hidden() {
            self.0.set_message(text());
        }
    }
}
