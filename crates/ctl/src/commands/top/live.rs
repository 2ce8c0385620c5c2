//! The view of `top` that is updated until the user quits.

use super::members::{Reply, Sampler};
use super::rows::Snapshot;
use super::table::Table;
use super::{Options, group_name, no_rows_text};
use crate::command::Call;
use crate::exit::Exit;
use crate::screen::{DEFAULT_SIZE, Key, Keys, Screen, Size};
use crate::stop::Stop;
use api::quoratepb::activity_request::Group;
use client::Client;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// The longest time until the first figures appear, also with a long `--interval`.
const FIRST_PERIOD_MAX: Duration = Duration::from_secs(1);

const HELP: &str = "group by: c client, p prefix, u user   sort: < >   quit: q";

/// Shows the load until the user quits with a key or a signal. Each item of `members` is a pair: the endpoint of a
/// member, and a client for that endpoint.
pub(super) async fn run(
    call: &mut Call,
    members: Vec<(String, Client)>,
    options: Options,
) -> Result<(), Exit> {
    let stop = Stop::new()?;
    let mut resized = signal(SignalKind::window_change())
        .map_err(|error| Exit::error(format!("watching for signals: {error}")))?;
    let interval = options.interval;
    let start_sampler =
        |group| Sampler::start(&members, group, interval.min(FIRST_PERIOD_MAX), interval);
    let mut sampler = start_sampler(options.group);
    let mut view = View::new(options, members.len());
    let mut screen = Screen::open()?;
    let mut key_presses = Keys::of_terminal(&mut call.io);
    loop {
        // A terminal that was closed has no size. `show` then fails, which ends the command.
        let size = Size::of_terminal().unwrap_or(DEFAULT_SIZE);
        screen.show(&view.lines(size))?;
        tokio::select! {
            _ = stop.wait() => return Ok(()),
            _ = resized.recv() => {}
            Some((member, reply)) = sampler.next() => view.replies[member] = Some(reply),
            key = key_presses.next() => {
                let previous_group = view.options.group;
                match key {
                    None | Some(Key::Character('q')) => return Ok(()),
                    Some(key) => view.press(key),
                }
                if view.options.group != previous_group {
                    sampler = start_sampler(view.options.group);
                }
            }
        }
    }
}

/// The state of the view.
#[derive(Debug)]
struct View {
    options: Options,
    /// The latest reply of each member, or `None` until its first reply for the present grouping.
    replies: Vec<Option<Reply>>,
}

impl View {
    fn new(options: Options, member_count: usize) -> View {
        View { options, replies: vec![None; member_count] }
    }

    /// Changes the sorting or grouping. A new grouping discards the replies, and the caller must then start a new
    /// `Sampler`.
    fn press(&mut self, key: Key) {
        let group = match key {
            Key::Character('c') => Group::Client,
            Key::Character('p') => Group::Prefix,
            Key::Character('u') => Group::User,
            Key::Left | Key::Character('<') => return self.move_sort_column(-1),
            Key::Right | Key::Character('>') => return self.move_sort_column(1),
            Key::Character(_) => return,
        };
        if group != self.options.group {
            self.options.group = group;
            self.replies.fill(None);
        }
    }

    fn move_sort_column(&mut self, steps: isize) {
        self.options.sort = self.options.sort.moved(steps);
    }

    /// Returns the lines for a terminal of this size: a summary, the table, a note for each member whose request has
    /// failed, and the help line.
    fn lines(&self, size: Size) -> Vec<String> {
        let Options { group, sort, limit, .. } = self.options;
        let snapshot = Snapshot::new(group, sort, self.replies.iter().flatten());
        let mut lines = vec![self.summary(&snapshot), String::new()];
        let mut footer: Vec<String> =
            std::iter::once(String::new()).chain(snapshot.notes()).collect();
        footer.push(HELP.to_owned());
        // The 1 is the line with the table's headings.
        let table_rows_max = size.rows.saturating_sub(lines.len() + 1 + footer.len());
        let limit = limit.min(table_rows_max);
        let table = Table { snapshot: &snapshot, group, sort, limit, width: Some(size.columns) };
        if !snapshot.rows.is_empty() {
            lines.extend(table.lines());
        } else if snapshot.members > 0 {
            lines.push(no_rows_text(group).to_owned());
        }
        lines.extend(footer);
        lines.truncate(size.rows);
        lines
    }

    fn summary(&self, snapshot: &Snapshot) -> String {
        if self.replies.iter().all(Option::is_none) {
            return "Measuring the load...".to_owned();
        }
        let (group, sort) = (group_name(self.options.group), self.options.sort.name());
        let members = match snapshot.members {
            1 => "1 member".to_owned(),
            members => format!("{members} members"),
        };
        format!("Load of {members} per second, by {group}, sorted by {sort}")
    }
}

#[cfg(test)]
mod tests;
