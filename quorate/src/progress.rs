//! Progress of long commands.

use crate::print_to_stderr;
use server::offline::{Progress, ProgressFilter};

/// A printer of progress lines on standard error. It prints at most one line every two seconds. If it has printed a
/// line for a step, it also prints the end of that step. A command that takes less than two seconds prints no line.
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
        let line_for_mib = |done: u64, total: u64| {
            line(Progress { step: "writing", done: done << 20, total: total << 20 })
        };
        assert_eq!(line_for_mib(1, 3), "writing: 1 of 3 MiB (33 %)\n");
        assert_eq!(line_for_mib(4, 3), "writing: 4 of 3 MiB (100 %)\n");
        assert_eq!(line_for_mib(0, 0), "writing: 0 of 0 MiB (100 %)\n");
    }
}
