//! The lines that wait to be written to the audit log. The threads that complete requests add them, and the thread of
//! `writer.rs` takes them.
//!
//! Invariants:
//! - adding a line never waits for the disk;
//! - while the file cannot be written, the memory is limited. Lines above the limit are dropped and counted. A `lost`
//!   line with that count takes their place, even if no further line is added;
//! - with `--audit-log-on-error=reject`, the member rejects new changes (requests that write) while lines cannot be
//!   written. Lines of changes are then added even above the limit, because only the few changes that are already in
//!   progress can add them.

use crate::audit::line::{Fields, LineStart};
use crate::overload::refusal_counts::{CHECK_PERIOD, Counted, Refusal, RefusalCounts, Summary};
use grpc::{Code, Status};
use parking_lot::{Condvar, Mutex};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

limits::limit! {
    /// Maximum number of bytes of lines that wait to be written. At 100,000 puts per second, these are the lines of
    /// half a second.
    pub(super) const AUDIT_BUFFER_BYTES_MAX: usize = 16 << 20, random_min 4096;

    /// Time for which lines are collected before they are written together. A crash of the process can lose them.
    pub(super) const AUDIT_WRITE_PERIOD: Duration = Duration::from_millis(100), random_min Duration::from_millis(1);
}

/// The waiting lines.
#[derive(Debug)]
pub(super) struct Buffer {
    state: Mutex<State>,
    /// Wakes the writer when the first line is added, when the buffer becomes half full, and when it is closed.
    changed: Condvar,
    /// Whether changes are rejected while the lines cannot be written (`--audit-log-on-error=reject`).
    rejects_on_error: bool,
    /// Whether changes are rejected now.
    is_rejecting: AtomicBool,
    /// The number of lines that were lost since the start, for metrics.
    lost_total: AtomicU64,
}

#[derive(Debug)]
struct State {
    /// Complete lines.
    lines: Vec<u8>,
    /// Formats the fields with which each line starts: the time and the member.
    line_start: LineStart,
    /// The number of lines that were lost since the last line was added. The next `lost` line reports them. It is 0
    /// if `lines` is empty.
    lost_unreported: u64,
    /// The error of the last write; `None` if it succeeded.
    error: Option<String>,
    refusals: RefusalCounts,
    is_closed: bool,
}

impl State {
    fn new(member: &str) -> Self {
        let line_start = LineStart::new(member);
        Self {
            lines: Vec::new(),
            line_start,
            lost_unreported: 0,
            error: None,
            refusals: RefusalCounts::default(),
            is_closed: false,
        }
    }

    fn add_line(&mut self, fill: impl FnOnce(&mut Fields<'_>)) {
        self.lines.extend_from_slice(self.line_start.now());
        fill(&mut Fields::after_first(&mut self.lines));
        self.lines.extend_from_slice(b"}\n");
    }

    /// Adds a `lost` line if lines were lost since the last one that was added.
    fn report_lost_lines(&mut self) {
        if self.lost_unreported > 0 {
            let lost = i64::try_from(std::mem::take(&mut self.lost_unreported)).unwrap_or(i64::MAX);
            self.add_line(|fields| {
                fields.text("event", "lost").number("lines", lost);
            });
        }
    }

    /// Adds the lines that count repeated refusals, even to a full buffer.
    fn report_refusals(&mut self, summaries: Vec<Summary>) {
        for Summary { user, address, method, prefix, error, count } in summaries {
            self.add_line(|fields| {
                fields.text("event", "refused");
                match &user {
                    Some(user) => fields.text("user", user),
                    None => fields.null("user"),
                };
                if let Some(address) = address {
                    fields.text("address", &address.to_string());
                }

                fields.text("method", method);
                if let Some(prefix) = &prefix {
                    fields.bytes("prefix", prefix);
                }
                fields.number("count", count.cast_signed()).text("result", "rejected");
                if let Some(error) = &error {
                    fields.text("error", &config::without_user_info(error));
                }
            });
        }
    }

    /// Moves all lines to the empty `batch`, whose memory is used for the next lines.
    fn move_lines(&mut self, batch: &mut Vec<u8>) {
        self.report_lost_lines();
        std::mem::swap(batch, &mut self.lines);
    }

    /// Returns the time for which the writer still collects lines, after it has waited for `waited`. `None` if it must
    /// write them now.
    fn remaining_time(&self, waited: Duration) -> Option<Duration> {
        let is_half_full = self.lines.len() >= AUDIT_BUFFER_BYTES_MAX.get() / 2;
        // A half-full buffer is written at once, except after a failed write: a retry waits for the full period.
        if self.is_closed || (is_half_full && self.error.is_none()) {
            return None;
        }
        AUDIT_WRITE_PERIOD.get().checked_sub(waited).filter(|time| !time.is_zero())
    }
}

/// The importance of a line. If `rejects_on_error` is set, a full buffer drops only new lines of low importance.
/// Otherwise, it drops all new lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Importance {
    /// The start of the member, or a requested change that has or may have taken effect. Never dropped if
    /// `rejects_on_error` is set.
    High,
    /// Any other line.
    Low,
}

impl Buffer {
    /// Creates a buffer for the lines of a member.
    pub(super) fn new(member: &str, rejects_on_error: bool) -> Self {
        Self {
            state: Mutex::new(State::new(member)),
            changed: Condvar::new(),
            rejects_on_error,
            is_rejecting: AtomicBool::new(false),
            lost_total: AtomicU64::new(0),
        }
    }

    /// Adds a line. `fill` adds its fields after the time and the member.
    pub(super) fn add(&self, importance: Importance, fill: impl FnOnce(&mut Fields<'_>)) {
        let state = &mut *self.state.lock();
        if state.is_closed {
            return;
        }
        let (old_len, max) = (state.lines.len(), AUDIT_BUFFER_BYTES_MAX.get());
        if old_len >= max {
            self.is_rejecting.store(self.rejects_on_error, Ordering::Relaxed);
            if importance == Importance::Low || !self.rejects_on_error {
                state.lost_unreported += 1;
                self.lost_total.fetch_add(1, Ordering::Relaxed);
                return;
            }
        }
        state.report_lost_lines();
        state.add_line(fill);
        // Wake the writer for the first line, which starts the write period, and when the buffer becomes half full.
        if old_len == 0 || (old_len < max / 2 && state.lines.len() >= max / 2) {
            self.changed.notify_one();
        }
    }

    /// Counts a refusal. If it is a first one, the caller adds its line, which also wakes the writer for the summary.
    pub(super) fn is_repetition(&self, refusal: Refusal<'_>) -> bool {
        self.state.lock().refusals.add(refusal, Instant::now()) != Counted::First
    }

    /// Returns an error while changes are rejected: `rejects_on_error` is set, and the last write has failed or the
    /// buffer is full. A full buffer is noticed only when a further line is added, or a write ends.
    pub(super) fn check(&self) -> Result<(), Status> {
        if !self.is_rejecting.load(Ordering::Relaxed) {
            return Ok(());
        }
        let state = self.state.lock();
        let cause = state.error.as_deref().unwrap_or("the disk is too slow");
        // After `Unavailable`, clients may send the request to another member.
        let text = format!("quorate: the audit log cannot be written: {cause}");
        Err(Status::new(Code::Unavailable, text))
    }

    /// Returns the number of lines that were lost since the start.
    pub(super) fn lost(&self) -> u64 {
        self.lost_total.load(Ordering::Relaxed)
    }

    /// Waits until lines must be written, and moves them to `batch`. Returns false if the buffer is closed and there
    /// are no more lines.
    ///
    /// If `batch` still contains the rest of a failed write, this function waits until the retry is due, and moves
    /// nothing. Newer lines stay in the buffer.
    pub(super) fn take(&self, batch: &mut Vec<u8>) -> bool {
        let mut state = self.state.lock();
        while batch.is_empty() && !state.is_closed {
            let summaries = state.refusals.take_due(Instant::now());
            state.report_refusals(summaries);
            if !state.lines.is_empty() {
                break;
            }

            if state.refusals.is_empty() {
                self.changed.wait(&mut state);
            } else {
                self.changed.wait_for(&mut state, CHECK_PERIOD);
            }
        }
        let start = Instant::now();
        while let Some(time) = state.remaining_time(start.elapsed()) {
            self.changed.wait_for(&mut state, time);
        }
        if batch.is_empty() {
            state.move_lines(batch);
            self.update_rejection(&state);
        }
        !batch.is_empty()
    }

    /// Removes and returns the waiting lines, without waiting for the write period.
    pub(super) fn take_now(&self) -> Vec<u8> {
        let mut batch = Vec::new();
        self.state.lock().move_lines(&mut batch);
        batch
    }

    /// Records the result of a write: `error` is `None` if it succeeded. Returns true if the previous write had the
    /// opposite result.
    pub(super) fn record_result(&self, error: Option<&String>) -> bool {
        let mut state = self.state.lock();
        let is_changed = state.error.is_some() != error.is_some();
        state.error = error.cloned();
        self.update_rejection(&state);
        is_changed
    }

    fn update_rejection(&self, state: &State) {
        let is_full = state.lines.len() >= AUDIT_BUFFER_BYTES_MAX.get();
        let is_rejecting = self.rejects_on_error && (state.error.is_some() || is_full);
        self.is_rejecting.store(is_rejecting, Ordering::Relaxed);
    }

    /// Adds the `stop` line, even to a full buffer. Lines that are added later are ignored.
    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        if !state.is_closed {
            state.report_lost_lines();
            let summaries = state.refusals.take_all();
            state.report_refusals(summaries);
            // Without this line, the next start reports that lines may be missing.
            state.add_line(|fields| {
                fields.text("event", "stop");
            });
            state.is_closed = true;
            self.changed.notify_one();
        }
    }

    /// Returns true after [`Buffer::close`].
    pub(super) fn is_closed(&self) -> bool {
        self.state.lock().is_closed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    fn add(buffer: &Buffer, importance: Importance, number: i64) {
        buffer.add(importance, |fields| {
            // Four lines fill a buffer of 4096 bytes.
            fields.number("n", number).text("text", &"x".repeat(1024));
        });
    }

    /// Empties the buffer, and returns the numbers of its lines.
    fn numbers(buffer: &Buffer) -> Vec<i64> {
        numbers_in(&buffer.take_now())
    }

    /// Returns the field `n` of each line. A line that reports k lost lines appears as -k.
    fn numbers_in(lines: &[u8]) -> Vec<i64> {
        let parse = |line: &[u8]| -> Value {
            serde_json::from_slice(line).expect("the line is valid JSON")
        };
        let lines = lines.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()).map(parse);
        let number = |line: Value| line["n"].as_i64().or_else(|| Some(-line["lines"].as_i64()?));
        lines.filter_map(number).collect()
    }

    #[test]
    fn the_number_of_lost_lines_is_logged_once_without_a_further_line() {
        let _limit = AUDIT_BUFFER_BYTES_MAX.set(4096);
        let (buffer, mut batch) = (Buffer::new("m", false), Vec::new());
        (1..=6).for_each(|number| add(&buffer, Importance::High, number));
        assert!(buffer.take(&mut batch));
        assert_eq!((numbers_in(&batch), buffer.lost()), (vec![1, 2, 3, 4, -2], 2));
        add(&buffer, Importance::Low, 7);
        add(&buffer, Importance::Low, 8);
        assert_eq!((numbers(&buffer), buffer.lost()), (vec![7, 8], 2));
        assert_eq!(buffer.check(), Ok(()));
    }

    #[test]
    fn a_full_buffer_ends_with_the_number_of_lost_lines_and_the_stop_line() {
        let _limit = AUDIT_BUFFER_BYTES_MAX.set(4096);
        let buffer = Buffer::new("m", false);
        (1..=6).for_each(|number| add(&buffer, Importance::High, number));
        buffer.close();
        let lines = buffer.take_now();
        assert_eq!((numbers_in(&lines), buffer.lost()), (vec![1, 2, 3, 4, -2], 2));
        assert!(lines.ends_with(b",\"event\":\"stop\"}\n"));
    }

    #[test]
    fn lines_are_lost_while_the_buffer_is_full() {
        let buffer = Buffer::new("m", false);
        add(&buffer, Importance::High, 1);
        let len = buffer.state.lock().lines.len();
        // With a limit of exactly `len` bytes, the buffer is full, and line 2 is lost. With one byte more, line 3 is
        // added, although it exceeds the limit.
        for (max, number) in [(len, 2), (len + 1, 3)] {
            let _limit = AUDIT_BUFFER_BYTES_MAX.set(max);
            add(&buffer, Importance::High, number);
        }
        assert_eq!(numbers(&buffer), [1, -1, 3]);
    }

    #[test]
    fn lines_are_collected_for_a_period_or_until_the_buffer_is_half_full() {
        let _period = AUDIT_WRITE_PERIOD.set(Duration::from_millis(700));
        let _max = AUDIT_BUFFER_BYTES_MAX.set(4096);
        let (mut state, millis) = (State::new("m"), Duration::from_millis);
        assert_eq!(state.remaining_time(millis(699)), Some(millis(1)));
        assert_eq!(state.remaining_time(millis(700)), None);
        state.lines = vec![b' '; 2048];
        assert_eq!(state.remaining_time(millis(0)), None);
        state.error = Some("no space".to_owned());
        assert_eq!(state.remaining_time(millis(0)), Some(millis(700)));
    }

    #[test]
    fn in_reject_mode_a_full_buffer_keeps_important_lines_and_rejects_changes() {
        let _limit = AUDIT_BUFFER_BYTES_MAX.set(4096);
        let buffer = Buffer::new("m", true);
        (1..=4).for_each(|number| add(&buffer, Importance::Low, number));
        assert_eq!(buffer.check(), Ok(()));
        add(&buffer, Importance::High, 5);
        add(&buffer, Importance::Low, 6);
        let rejected = buffer.check().expect_err("the buffer is full");
        assert_eq!(
            rejected.message,
            "quorate: the audit log cannot be written: the disk is too slow"
        );
        assert_eq!(numbers(&buffer), [1, 2, 3, 4, 5, -1]);
        assert!(buffer.record_result(Some(&"no space".to_owned())));
        let rejected = buffer.check().expect_err("the disk is full");
        assert!(rejected.message.ends_with(": no space"), "{rejected}");
        assert!(buffer.record_result(None) && !buffer.record_result(None));
        assert_eq!(buffer.check(), Ok(()));
    }

    #[test]
    fn the_rest_of_a_failed_write_is_written_before_newer_lines() {
        let buffer = Buffer::new("m", false);
        add(&buffer, Importance::High, 1);
        // Simulate a write that fails after 10 bytes.
        let rest = buffer.take_now().split_off(10);
        add(&buffer, Importance::High, 2);
        // A closed buffer does not wait for the write period.
        buffer.close();
        let mut lines = rest.clone();
        assert!(buffer.take(&mut lines));
        assert_eq!(lines, rest);
        assert_eq!(numbers(&buffer), [2]);
    }
}
