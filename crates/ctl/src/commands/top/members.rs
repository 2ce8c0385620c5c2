//! Requests the load from each member, with the gRPC method `Activity`.
//!
//! Error messages use the wider term "usage statistics", which also includes the figures of the command `usage`.

use crate::exit::error_text;
use api::quoratepb::activity_request::Group;
use api::quoratepb::{ActivityRequest, ActivityResponse, Effect};
use client::{Client, Code, Error, EtcdError};
use net::boxed;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;
use usage::top::MEMBER_ROWS_MAX;

/// Maximum time to wait for the response of a member, in addition to the measured period. A longer time would delay
/// the output of `top --once` if a member has failed.
pub(super) const ACTIVITY_DELAY_MAX: Duration = Duration::from_secs(2);

/// The response of the member at an endpoint, or the reason why there is none.
#[derive(Debug, Clone)]
pub(super) struct Reply {
    pub(super) endpoint: String,
    pub(super) result: Result<ActivityResponse, String>,
    /// Empty for releases without limits.
    pub(super) effects: Vec<Effect>,
}

/// Returns the load of a member during the next `period`, or since the member's start if `period` is zero.
async fn activity(endpoint: String, client: &Client, group: Group, period: Duration) -> Reply {
    let period = i64::try_from(period.as_millis()).unwrap_or(i64::MAX);
    let request = ActivityRequest { group: group.into(), period, limit: MEMBER_ROWS_MAX };
    let result =
        client.admin().activity(&request).await.map_err(|error| statistics_error_text(&error));
    let effects = if result.is_ok() {
        client.admin().limit_effects().await.unwrap_or_default().rows
    } else {
        Vec::new()
    };
    Reply { endpoint, result, effects }
}

/// Returns the message for a failed request for usage statistics, in the commands `top` and `usage`.
pub(crate) fn statistics_error_text(error: &Error) -> String {
    match error {
        Error::Other { code: Code::Unimplemented, .. } => {
            "this member has no usage statistics, as it does not run a current version of Quorate"
                .to_owned()
        }
        Error::Refused(EtcdError::PermissionDenied | EtcdError::UserEmpty) => {
            format!("{}: only root may see usage statistics; use --user root", error_text(error))
        }
        // Unlike `error_text`, this text includes the time limit.
        Error::TimedOut { .. } => error.to_string(),
        error => error_text(error),
    }
}

/// Requests the load of all members at the same time. The replies have the order of the endpoints.
pub(super) async fn all_replies(
    members: &[(String, Client)],
    group: Group,
    period: Duration,
) -> Vec<Reply> {
    let requests = members.iter().cloned().map(|(endpoint, client)| {
        tokio::spawn(boxed(async move { activity(endpoint, &client, group, period).await }))
    });
    let mut replies = Vec::new();
    // `collect` spawns all tasks before the first one is awaited.
    for request in requests.collect::<Vec<_>>() {
        replies.extend(request.await);
    }
    replies
}

/// Tasks that request the load of each member repeatedly, until the sampler is dropped. A slow member does not delay
/// the others.
#[derive(Debug)]
pub(super) struct Sampler {
    replies: mpsc::Receiver<(usize, Reply)>,
    _tasks: JoinSet<()>,
}

impl Sampler {
    /// Starts the requests. The first replies cover only `first_period`, so that the user does not wait for a long
    /// `interval`. After a failed request, the task pauses for `first_period` before it sends the next one.
    pub(super) fn start(
        members: &[(String, Client)],
        group: Group,
        first_period: Duration,
        interval: Duration,
    ) -> Sampler {
        let (sender, replies) = mpsc::channel(members.len().max(1));
        let mut tasks = JoinSet::new();
        for (at, (endpoint, client)) in members.iter().cloned().enumerate() {
            let sender = sender.clone();
            tasks.spawn(boxed(async move {
                let mut period = first_period;
                loop {
                    let reply = activity(endpoint.clone(), &client, group, period).await;
                    period = interval;
                    let has_failed = reply.result.is_err();
                    // The receiver is dropped only together with this task.
                    drop(sender.send((at, reply)).await);
                    if has_failed {
                        sleep(first_period).await;
                    }
                }
            }));
        }
        Sampler { replies, _tasks: tasks }
    }

    /// Returns the next reply, with the position of its member in the `members` of `start`. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<(usize, Reply)> {
        self.replies.recv().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{connect, millis};
    use fake_server::{FakeServer, Outcome};

    /// Returns a response without rows. The tests use `period` to identify it.
    fn response(period: i64) -> Outcome {
        Outcome::message(&ActivityResponse { period, ..ActivityResponse::default() })
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_without_a_reply_does_not_delay_the_others() {
        let (slow, fast) = (FakeServer::default(), FakeServer::default());
        slow.queue_outcome("Activity", Outcome::Ignore);
        (1..=3).for_each(|period| fast.queue_outcome("Activity", response(period)));
        let members = [("slow", &slow), ("fast", &fast)]
            .map(|(name, server)| (name.to_owned(), connect(server)));
        let mut sampler = Sampler::start(&members, Group::User, millis(100), millis(2000));
        for period in 1..=3 {
            let (at, reply) = sampler.next().await.expect("the tasks run");
            assert_eq!((at, reply.result.map(|response| response.period)), (1, Ok(period)));
        }
        let requests = fast.requests("Activity");
        let periods: Vec<i64> = requests.iter().map(|sent: &ActivityRequest| sent.period).collect();
        assert_eq!(periods[..3], [100, 2000, 2000]);
    }

    #[test]
    fn timeouts_and_invalid_settings_are_shown_with_their_error_text() {
        let timed_out = Error::TimedOut { timeout: millis(7), cause: None };
        assert_eq!(statistics_error_text(&timed_out), "no answer within 7ms");
        assert_eq!(statistics_error_text(&Error::Invalid("no port".to_owned())), "no port");
    }

    #[tokio::test(start_paused = true)]
    async fn requests_to_failed_members_are_repeated() {
        let server = FakeServer::default();
        server.queue_outcome("Activity", Outcome::FailWith(Code::Unimplemented, "no service"));
        server.queue_outcome("Activity", response(7));
        let members = [("m".to_owned(), connect(&server))];
        let mut sampler = Sampler::start(&members, Group::Client, millis(100), millis(2000));
        let (_, first) = sampler.next().await.expect("the task runs");
        assert!(first.result.is_err_and(|why| why.contains("no usage statistics")));
        let (_, second) = sampler.next().await.expect("the task runs");
        assert_eq!(second.result.map(|response| response.period), Ok(7));
    }
}
