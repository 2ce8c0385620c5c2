//! The flag `--at`, and the times of revisions in the output.
//!
//! `chrono` parses each form. The result feeds `undo`, so an ambiguous time is an error. That rules out parsers of free
//! text, which guess the meaning of `1405` or `CST`.

use super::any_member::at_any_member;
use crate::command::Call;
use crate::exit::Exit;
use api::quoratepb::{TimesRequest, TimesResponse};
use chrono::{DateTime, FixedOffset, Local, NaiveDateTime, TimeDelta, TimeZone};
use client::Client;
use tokio::time::timeout;

type Time = DateTime<FixedOffset>;

const FORMAT: &str = "%Y-%m-%d %H:%M:%S%.3f %:z";
const EXAMPLES: &str =
    r#"is not a time: write 14:05, "yesterday 14:05", "10m ago" or "2026-03-01 14:05 +01:00""#;
const OTHER_ZONE: &str =
    "names another zone than that of this machine: write an offset, such as +01:00";
const REVISIONS_PER_REQUEST: usize = 1000;

/// Returns the value of `--at`, if it is set.
pub(super) fn requested_time(call: &Call, has_revision: bool) -> Result<Option<Time>, Exit> {
    if !call.is_set("at") {
        return Ok(None);
    }
    if has_revision {
        return Err(Exit::bad_args("--at replaces the revision: specify only one of them"));
    }
    time_flag(call, "at").map(Some)
}

pub(crate) fn time_flag(call: &Call, flag: &str) -> Result<Time, Exit> {
    let text = call.text(flag);
    parse(text, &Local::now())
        .map_err(|reason| Exit::bad_flag_value(format!("--{flag}: {} {reason}", go::quote(text))))
}

/// Formats milliseconds since 1970 in the local zone. All results have the same width.
pub(crate) fn time_text(millis: i64) -> String {
    let time = Local.timestamp_millis_opt(millis).single().filter(|_| millis > 0);
    time.map_or_else(|| format!("{:30}", "unknown"), |time| time.format(FORMAT).to_string())
}

/// Returns the revision that was current at a time, and prints both.
pub(super) async fn revision_at(
    call: &mut Call,
    client: &Client,
    time: Option<Time>,
) -> Result<Option<i64>, Exit> {
    let Some(time) = time else { return Ok(None) };
    let request = TimesRequest { time: time.timestamp_millis(), revisions: Vec::new() };
    let (revision, time) = (look_up(call, client, &request).await?.revision, time.format(FORMAT));
    if revision == 0 {
        return Err(Exit::error(format!(
            "--at: no reachable member knows the revision of {time}: specify a later time, or a revision"
        )));
    }
    call.io.print_error(&format!("Note: at {time}, the revision was {revision}"));
    Ok(Some(revision))
}

/// Returns the local time of each revision, in texts of equal width.
pub(super) async fn times_of(
    call: &Call,
    client: &Client,
    revisions: &[i64],
) -> Result<Vec<String>, Exit> {
    let mut texts = Vec::new();
    for revisions in revisions.chunks(REVISIONS_PER_REQUEST) {
        let request = TimesRequest { revisions: revisions.to_vec(), time: 0 };
        texts.extend(look_up(call, client, &request).await?.times.into_iter().map(time_text));
    }
    Ok(texts)
}

async fn look_up(
    call: &Call,
    client: &Client,
    request: &TimesRequest,
) -> Result<TimesResponse, Exit> {
    let time_limit = call.duration("command-timeout");
    let response = at_any_member(client, time_limit, "use revisions", async |client| {
        client.admin().times(request).await
    });
    // The client of `undo` has no timeout. Each endpoint may use the whole time.
    let attempts = u32::try_from(client.endpoints().len() + 1).unwrap_or(u32::MAX);
    timeout(time_limit.saturating_mul(attempts), response)
        .await
        .map_err(|_| Exit::error("context deadline exceeded"))?
}

/// Parses a time of the past. The date and the zone default to those of `now`.
fn parse(text: &str, now: &DateTime<impl TimeZone>) -> Result<Time, &'static str> {
    let text = text.trim().to_ascii_lowercase();
    let time = match text.strip_suffix("ago") {
        Some(age) => parse_age(age)
            .and_then(|age| now.clone().checked_sub_signed(age))
            .ok_or(EXAMPLES)?
            .fixed_offset(),
        None => {
            let complete = parse_unix_time(&text)
                .map(Ok)
                .or_else(|| parse_date_output(&text, now, own_zone_name));
            complete.unwrap_or_else(|| parse_date(&text, now))?
        }
    };
    if time > *now { Err("is in the future: add the date or the zone") } else { Ok(time) }
}

/// Accepts `10m`, and also `10 minutes`.
fn parse_age(text: &str) -> Option<TimeDelta> {
    let units =
        [("day", "d"), ("hour", "h"), ("minute", "m"), ("min", "m"), ("second", "s"), ("sec", "s")];
    let text = units.into_iter().fold(text.replace(' ', ""), |text, (word, unit)| {
        text.replace(&format!("{word}s"), unit).replace(word, unit)
    });
    go::parse_duration_with_days(&text).ok().map(TimeDelta::nanoseconds)
}

/// Accepts seconds or milliseconds since 1970. A shorter number is more likely a revision, or a time without its colon.
fn parse_unix_time(text: &str) -> Option<Time> {
    let digits = text.strip_prefix('@').unwrap_or(text);
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let millis = match whole.len() {
        10 => format!("{whole}{fraction:0<3.3}").parse(),
        13 => digits.parse(),
        _ => return None,
    };
    Some(DateTime::from_timestamp_millis(millis.ok()?)?.fixed_offset())
}

/// Parses the output of `date` and of `date -R` in English. The name of a zone is ambiguous, so it must be UTC or ours.
fn parse_date_output(
    text: &str,
    now: &DateTime<impl TimeZone>,
    own_zone: impl Fn(Time) -> Option<String>,
) -> Option<Result<Time, &'static str>> {
    let words = Vec::from_iter(text.split_whitespace());
    let formats = [
        "%a %b %d %T %Y",
        "%a %b %d %r %Y",
        "%a %d %b %Y %T",
        "%a %d %b %Y %r",
        "%a %d %b %T %Y",
        "%a, %d %b %Y %T",
    ];
    let (time, zone) = (words.len().checked_sub(2)?..words.len()).find_map(|index| {
        let without_zone = [&words[..index], &words[index + 1..]].concat().join(" ");
        let time = formats
            .iter()
            .find_map(|format| NaiveDateTime::parse_from_str(&without_zone, format).ok())?;
        Some((time, words[index]))
    })?;
    let zone = if matches!(zone, "utc" | "gmt") { "z" } else { zone };
    let local = now.timezone().from_local_datetime(&time);
    let mut local = [local.clone().earliest(), local.latest()]
        .into_iter()
        .flatten()
        .map(|time| time.fixed_offset());
    let with_offset = DateTime::parse_from_str(&format!("{time} {zone}"), "%F %T %#z").ok();
    Some(
        with_offset
            .or_else(|| {
                local.find(|time| own_zone(*time).is_some_and(|own| own.eq_ignore_ascii_case(zone)))
            })
            .ok_or(OTHER_ZONE),
    )
}

/// Returns the abbreviation of the local zone at a time, such as `CET`.
fn own_zone_name(time: Time) -> Option<String> {
    let zone = std::env::var("TZ")
        .map_or_else(|_| tz::TimeZone::local(), |name| tz::TimeZone::from_posix_tz(&name));
    Some(zone.ok()?.find_local_time_type(time.timestamp()).ok()?.time_zone_designation().to_owned())
}

fn parse_date(text: &str, now: &DateTime<impl TimeZone>) -> Result<Time, &'static str> {
    let today = now.date_naive();
    let (day, text) = match text.split_once("yesterday") {
        Some((before, after)) => (today - TimeDelta::days(1), [before, after].concat()),
        None => (today, text.to_owned()),
    };
    let text = text.trim().replace("utc", "z").replace('t', " ").replace(',', ".");
    for text in [format!("{day} {text}"), text] {
        for format in ["%Y-%m-%d %H:%M:%S%.f", "%Y-%m-%d %H:%M"] {
            if let Ok(time) = DateTime::parse_from_str(&text, &format!("{format} %#z")) {
                return Ok(time);
            }
            if let Ok(time) = NaiveDateTime::parse_from_str(&text, format) {
                let time = now.timezone().from_local_datetime(&time).single();
                return Ok(time
                    .ok_or("is skipped or repeated by daylight saving time: add the zone")?
                    .fixed_offset());
            }
        }
    }
    Err(EXAMPLES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_write_them() {
        let now = DateTime::parse_from_rfc3339("2026-03-02T15:00:00+01:00").unwrap();
        for (text, minutes) in [
            ("14:05", 55),
            (" 9:00:00 ", 360),
            ("13:05 UTC", 55),
            ("10m ago", 10),
            ("1d 1h AGO", 1500),
            ("2d ago", 2880),
            ("1 minute ago", 1),
            ("1 day 2 hours 3 mins ago", 1563),
            ("1772459700", 5),
            ("@1772459700.000", 5),
            ("1772459700000", 5),
            ("Mon Mar  2 13:55:00 UTC 2026", 5),
            ("Mon Mar  2 01:55:00 PM UTC 2026", 5),
            ("Mon 02 Mar 2026 04:55:00 PM +03", 5),
            ("Mon, 02 Mar 2026 14:55:00 +0100", 5),
            ("Yesterday 14:00", 1500),
            ("14:00 yesterday", 1500),
            ("2026-03-01 14:00", 1500),
            ("2026-03-02T13:05:00Z", 55),
            ("2026-03-02T13:05:00,000000000+00:00", 55),
            ("2026-03-02 08:05:00.000 -05:00", 55),
        ] {
            assert_eq!(parse(text, &now), Ok(now - TimeDelta::minutes(minutes)), "{text}");
        }
        for text in [
            "",
            "ago",
            "10 ago",
            "10m",
            "1405",
            "25:00",
            "2:05 pm",
            "14:05 CET",
            "99999999999d ago",
        ] {
            assert_eq!(parse(text, &now), Err(EXAMPLES), "{text}");
        }
        // `CST` is a zone in America and in China.
        assert_eq!(parse("Sun, 01 Mar 2026 14:55:00 CST", &now), Err(OTHER_ZONE));
        assert!(parse("15:01", &now).unwrap_err().contains("future"));
        let in_cet = |zone| {
            parse_date_output(&format!("mon mar  2 14:55:00 {zone} 2026"), &now, |_| {
                Some("CET".into())
            })
        };
        assert_eq!(
            ["cet", "ist"].map(in_cet),
            [Some(Ok(now - TimeDelta::minutes(5))), Some(Err(OTHER_ZONE))]
        );
    }
}
