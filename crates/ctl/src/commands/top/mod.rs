//! `top`: shows which clients, prefixes and users cause the load of the members. The load is an estimate of the work
//! that the members do, in which a put of a small value counts as 1. The load, the reads and the other numbers are
//! shown as rates per second.
//!
//! The module `members` requests the rates, and `rows` adds them up with `usage::top`. `figures` defines the columns,
//! `table` formats the result, and `live` updates it on a terminal.
//! `lease` implements `top --lease`, which lists the clients of a lease instead.

mod figures;
mod lease;
mod live;
mod members;
mod rows;
mod table;

pub(super) use members::statistics_error_text;

use super::endpoint::endpoints;
use super::no_arguments;
use crate::command::Call;
use crate::exit::Exit;
use crate::output::Format;
use crate::screen::Size;
use api::quoratepb::activity_request::Group;
use client::Client;
use figures::SortColumn;
use members::{ACTIVITY_DELAY_MAX, all_replies};
use rows::Snapshot;
use std::time::Duration;
use table::Table;

/// The shortest time between two updates. The rates of a shorter period would be too inaccurate.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The longest period that members accept.
const INTERVAL_MAX: Duration = Duration::from_secs(600);

/// The ways to group the rows, with their names for `--by`.
const GROUPS: [(&str, Group); 3] =
    [("client", Group::Client), ("prefix", Group::Prefix), ("user", Group::User)];

fn group_name(group: Group) -> &'static str {
    GROUPS.iter().find(|(_, known)| *known == group).map_or("", |(name, _)| name)
}

/// Explains an empty table.
fn no_rows_text(group: Group) -> &'static str {
    match group {
        Group::User => "no requests by users; without authentication, requests have no user",
        Group::Client | Group::Prefix => "no requests",
    }
}

/// The flags of the command.
#[derive(Debug, Clone, Copy)]
struct Options {
    group: Group,
    sort: SortColumn,
    /// The period over which the members measure their load. Zero means the time since their start.
    interval: Duration,
    /// The maximum number of rows that are shown.
    limit: usize,
}

impl Options {
    fn of(call: &Call) -> Result<Options, Exit> {
        let by = call.text("by");
        let group = GROUPS.iter().find(|(name, _)| *name == by).ok_or_else(|| {
            Exit::bad_flag_value(format!(
                "invalid --by value {by:?}: choose client, prefix or user"
            ))
        })?;
        let limit = usize::try_from(call.number("limit")).ok().filter(|limit| *limit > 0);
        Ok(Options {
            group: group.1,
            sort: SortColumn::parse(call.text("sort"))?,
            interval: call.duration("interval"),
            limit: limit.ok_or_else(|| Exit::bad_flag_value("--limit must be at least 1"))?,
        })
    }
}

pub(crate) async fn top(call: &mut Call) -> Result<(), Exit> {
    no_arguments(call, "top accepts no arguments: use --by, --sort and --limit")?;
    let options = Options::of(call)?;
    let lease = lease::parse(call.text("lease"))?;
    let config = call.prepare_config()?;
    let terminal = Size::of_terminal().filter(|_| call.variable("TERM") != "dumb");
    let is_live = terminal.is_some() && !call.switch("once") && call.is_format(Format::Simple);
    if options.interval < INTERVAL_MIN && (is_live || !options.interval.is_zero()) {
        return Err(Exit::bad_flag_value(
            "--interval must be at least 100ms; with --once, 0 means the time since the members' start",
        ));
    }
    if options.interval > INTERVAL_MAX {
        return Err(Exit::bad_flag_value("--interval must be at most 10m"));
    }
    // A member responds only at the end of the interval that it measures, so the timeout must be longer.
    let config = config.timeout(options.interval.saturating_add(ACTIVITY_DELAY_MAX));
    let client = call.connect_with(config).await?;
    let mut members: Vec<(String, Client)> = Vec::new();
    for endpoint in endpoints(call, &client).await? {
        let endpoint_client = client.at(&endpoint)?;
        members.push((endpoint, endpoint_client));
    }
    if let Some(lease) = lease {
        return lease::show(call, &members, lease).await;
    }
    if is_live {
        return live::run(call, members, options).await;
    }
    once(call, &members, options, terminal).await
}

/// Prints the load of one interval. Fails if no member returns its rates.
async fn once(
    call: &mut Call,
    member_clients: &[(String, Client)],
    options: Options,
    terminal: Option<Size>,
) -> Result<(), Exit> {
    let Options { group, sort, interval, limit } = options;
    let replies = all_replies(member_clients, group, interval).await;
    let load = Snapshot::new(group, sort, &replies);
    // `load.members` is the number of members that have returned rates. JSON is printed even if it is 0, because the
    // JSON includes the errors.
    if load.members > 0 || call.is_format(Format::Json) {
        let width = terminal.map(|size| size.columns);
        call.show(&Table { snapshot: &load, group, sort, limit, width })?;
    }
    if !call.is_format(Format::Json) {
        if load.members > 0 && load.rows.is_empty() {
            call.io.print_error(&format!("Note: {}", no_rows_text(group)));
        }
        for note in load.notes() {
            call.io.print_error(&format!("Note: {note}"));
        }
    }
    match load.members {
        0 => Err(Exit::error("no member returned usage statistics")),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
