//! The last events of a run, for the report of a failure. Normal runs have no trace. A failed seed runs again with the
//! trace enabled, and has the same result.

use std::collections::VecDeque;
use std::fmt::Arguments;

/// The number of lines to keep, unless `QUORATE_TRACE` is set.
const LINES: usize = 120;
/// The maximum length of a line. Longer lines are truncated, because their payloads rarely help to explain a failure.
const LINE_CHARS_MAX: usize = 1000;

#[derive(Debug, Default)]
pub(crate) struct Trace {
    is_enabled: bool,
    lines_max: usize,
    lines: VecDeque<String>,
}

impl Trace {
    pub(crate) fn new(is_enabled: bool) -> Self {
        let configured = std::env::var("QUORATE_TRACE").ok().and_then(|lines| lines.parse().ok());
        Self { is_enabled, lines_max: configured.unwrap_or(LINES), lines: VecDeque::new() }
    }

    /// Returns true if the trace is enabled. Check this before you create an expensive line.
    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    pub(crate) fn note(&mut self, now: u64, line: Arguments<'_>) {
        if !self.is_enabled {
            return;
        }
        if self.lines.len() >= self.lines_max {
            self.lines.pop_front();
        }
        let line: String = line.to_string().chars().take(LINE_CHARS_MAX).collect();
        self.lines.push_back(format!("{now:6} ms  {line}"));
    }

    pub(crate) fn into_lines(self) -> Vec<String> {
        self.lines.into()
    }
}
