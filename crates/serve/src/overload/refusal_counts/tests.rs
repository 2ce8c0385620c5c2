//! Tests of the table of refusals.

use super::*;

static DENIED: Status = Status {
    code: grpc::Code::PermissionDenied,
    message: std::borrow::Cow::Borrowed("denied"),
    details: std::borrow::Cow::Borrowed(""),
};

fn refusal<'a>(user: &'a str, prefix: &'a str) -> Refusal<'a> {
    Refusal { user, address: None, method: Method::Put, prefix: prefix.as_bytes(), error: &DENIED }
}

fn delay(counted: Counted) -> Duration {
    match counted {
        Counted::First => Duration::ZERO,
        Counted::Repeated { delay } => delay,
    }
}

#[test]
fn each_user_method_prefix_and_error_has_a_first_refusal() {
    let mut counts = RefusalCounts::default();
    let now = Instant::now();
    let full = Status::from(api::Error::NoSpace);
    let address = Some(IpAddr::from([10, 0, 0, 1]));
    let different = [
        refusal("a", "/a/"),
        refusal("b", "/a/"),
        refusal("a", "/b/"),
        Refusal { method: Method::Range, ..refusal("a", "/a/") },
        Refusal { error: &full, ..refusal("a", "/a/") },
        refusal("", "/a/"),
        Refusal { address, ..refusal("", "/a/") },
    ];

    assert!(different.iter().all(|refusal| counts.add(*refusal, now) == Counted::First));
    assert!(different.iter().all(|refusal| counts.add(*refusal, now) != Counted::First));
    assert_ne!(counts.add(Refusal { address, ..refusal("a", "/a/") }, now), Counted::First);
}

#[test]
fn the_count_is_reported_after_the_repetitions_have_ended() {
    let mut counts = RefusalCounts::default();
    let start = Instant::now();
    let mut reports = Vec::new();

    for second in 0..200 {
        let now = start + Duration::from_secs(second);
        if second < 15 {
            counts.add(refusal("a", "/a/"), now);
        }
        reports.extend(counts.take_due(now).iter().map(|summary| (second, summary.count)));
    }

    assert_eq!(reports, [(10, 10), (70, 4)]);
    assert!(counts.is_empty() && counts.rows_by_client.is_empty());
}

#[test]
fn one_user_cannot_take_the_rows_of_others() {
    let mut counts = RefusalCounts::default();
    let now = Instant::now();
    for number in 0..2 * ROWS_MAX {
        counts.add(refusal("a", &format!("/{number}/")), now);
    }

    assert_eq!(counts.rows.len(), CLIENT_ROWS_MAX + 1);
    assert_eq!(counts.add(refusal("b", "/a/"), now), Counted::First);
    assert_eq!(counts.add(refusal("b", "/b/"), now), Counted::First);
}

#[test]
fn a_full_table_loses_no_refusal() {
    let mut counts = RefusalCounts::default();
    let now = Instant::now();
    let mut lines = 0;
    for number in 0..30_000 {
        let user = (number % 10_000).to_string();
        lines += u64::from(counts.add(refusal(&user, "/a/"), now) == Counted::First);
    }

    assert_eq!(counts.rows.len(), ROWS_MAX + 1);
    let counted: u64 = counts.take_all().iter().map(|summary| summary.count).sum();
    assert_eq!(lines + counted, 30_000);
}

#[test]
fn a_loop_is_slowed_down_after_a_burst() {
    let mut counts = RefusalCounts::default();
    let mut now = Instant::now();
    let mut delays = Vec::new();
    for _ in 0..1000 {
        let delay = delay(counts.add(refusal("a", "/a/"), now));
        now += delay;
        delays.push(delay);
    }

    assert!(delays[..500].iter().all(Duration::is_zero));
    assert!(delays[510..].iter().all(|delay| *delay == REPETITION_INTERVAL));
    for other in [refusal("b", "/a/"), refusal("a", "/b/")] {
        assert_eq!([(); 2].map(|()| delay(counts.add(other, now))), [Duration::ZERO; 2]);
    }
}

#[test]
fn the_delay_has_a_limit_and_ends_with_the_flood() {
    let mut counts = RefusalCounts::default();
    let now = Instant::now();
    let longest = (0..10_000).map(|_| delay(counts.add(refusal("a", "/a/"), now))).max();

    assert_eq!(longest, Some(DELAY_MAX));
    assert_eq!(delay(counts.add(refusal("a", "/a/"), now + DELAY_MAX)), Duration::ZERO);
}
