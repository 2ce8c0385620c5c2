//! Progress of long commands.

use crate::print_to_stderr;
use server::offline::{Progress, ProgressFilter};

/// A printer of progress lines on standard error. It prints a line every two seconds, and at the end of each step that
/// already has a line. A command that takes less than two seconds prints none.
#[derive(Default)]
pub struct Printer(ProgressFilter);

impl Printer {
    /// Prints the progress if a line is due.
    pub fn print(&mut self, progress: Progress) {
        if self.0.is_due(&progress) {
            print_to_stderr(&line(progress));
        }
    }
}

/// Formats a progress line. The total is only an estimate, so `done` can exceed it.
fn line(Progress { step, done, total }: Progress) -> String {
    let (done, total) = (done >> 20, total >> 20);
    let percent = (done * 100).checked_div(total).map_or(100, |percent| percent.min(100));
    format!("{step}: {done} of {total} MiB ({percent} %)\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_never_exceeds_100_percent() {
        let at = |done: u64, total: u64| {
            line(Progress { step: "writing", done: done << 20, total: total << 20 })
        };
        assert_eq!(at(1, 3), "writing: 1 of 3 MiB (33 %)\n");
        assert_eq!(at(4, 3), "writing: 4 of 3 MiB (100 %)\n");
        assert_eq!(at(0, 0), "writing: 0 of 0 MiB (100 %)\n");
    }
}
