//! `lock` and `elect`: wait for a lock or the leadership of an election, and keep it until a signal arrives, or until
//! the program that `lock` runs exits.
//!
//! Each client creates a key below `<name>/`, with the lease of its session. These keys form a queue: the client with
//! the oldest key has the lock, or is the leader. The session is lost when the client can no longer keep its lease.

use crate::command::{Call, Word, is_etcd_program};
use crate::exit::Exit;
use crate::stop::Stop;
use crate::subprocess;
use api::etcdserverpb::RangeResponse;
use api::mvccpb::event::EventType;
use client::Client;
use client::concurrency::{CancelReason, Session};
use client::internal::{QueueEntry, steps};
use std::convert::Infallible;
use std::ffi::OsStr;
use std::future::pending;
use std::os::unix::ffi::OsStrExt as _;
use std::pin::pin;
use std::process::Stdio;
use std::time::Duration;
use tokio::sync::Notify;

/// The time to live of a candidate's session, in seconds. If the leader's process is killed, the next candidate leads
/// after this time at the latest.
const ELECTION_TTL: i64 = 60;

/// The pause between two series of renewals. It is shorter than any time to live.
const RENEWAL_PAUSE: Duration = Duration::from_millis(200);

pub(crate) async fn lock(call: &mut Call) -> Result<(), Exit> {
    let Some((name, program)) = call.args.split_first() else {
        let text = "lock takes a lock name argument and an optional command to execute";
        return Err(Exit::bad_args(text));
    };
    let (name, program) = (name.clone(), program.to_vec());
    let client = call.connect().await?;
    lock_with(call, &client, &name, &program).await
}

/// Acquires a lock, and keeps it while `program` runs. If `program` is empty, keeps the lock until a signal arrives.
/// Fails if the lock is lost earlier.
async fn lock_with(
    call: &mut Call,
    client: &Client,
    name: &[u8],
    program: &[Word],
) -> Result<(), Exit> {
    let prefix = steps::prefix(name);
    let stop = Stop::new()?;
    let session = Session::new(client, call.number("ttl")).await?;
    let lost_text = "session expired";
    let waiting = steps::lock(client, &prefix, session.lease(), canceled_by_signal(stop.clone()));
    let (queue_entry, header) = while_session_lives(&session, lost_text, waiting).await?;
    if program.is_empty() {
        keep_until_signal(call, client, &queue_entry, &session, &stop, lost_text).await?;
        client.delete(queue_entry.key).await?;
        return Ok(());
    }
    let revision = header.unwrap_or_default().revision;
    let env = vec![
        ("ETCD_LOCK_KEY", OsStr::from_bytes(&queue_entry.key).to_owned()),
        ("ETCD_LOCK_REV", revision.to_string().into()),
    ];
    // The program's standard input is empty (`Stdio::null`).
    // Compat: `stop` is not awaited while the program runs. So a SIGINT or SIGTERM has no effect unless the program
    // receives it too.
    let terminate = Notify::new();
    let mut state = LockState::Held;
    let supervise = async {
        let mut deleted = pin!(deletion(client, &queue_entry.key, revision));
        state = tokio::select! {
            biased;
            () = &mut deleted => LockState::Lost,
            _ = session.lost() => LockState::Uncertain,
        };
        // Compat: commands that were written for etcdctl do not expect a signal.
        let sends_signal = !is_etcd_program(call.program);
        call.io.print_error(&loss_note(state, sends_signal));
        if sends_signal {
            terminate.notify_one();
        }

        if state == LockState::Uncertain {
            tokio::select! {
                () = deleted => state = LockState::Lost,
                never = resume_renewals(client, session.lease()) => match never {},
            }
        }
        pending::<Infallible>().await
    };
    let ended = tokio::select! {
        ended = subprocess::run_until(program, env, Stdio::null(), terminate.notified()) => ended,
        never = supervise => match never {},
    };

    let lost = || Exit::error("the lock was lost while the command ran");
    if state == LockState::Lost {
        return Err(lost());
    }
    let was_held = release(client, &queue_entry).await;
    if state == LockState::Uncertain {
        let context =
            |why: &str| format!("the lock may have been lost while the command ran: {why}");
        let was_held = was_held.map_err(|exit| exit.map_text(context))?;
        return if was_held { Ok(ended?) } else { Err(lost()) };
    }
    // Compat: as in etcdctl, `lock` fails if the deletion fails, and prefers the program's error.
    ended?;
    // The program can exit before the loss is noticed.
    if was_held? { Ok(()) } else { Err(lost()) }
}

/// The client's knowledge of its lock while the program runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LockState {
    Held,
    /// A renewal has failed. Other clients may have the lock, unless the cluster was down: a new leader gives each lease its
    /// full time again.
    Uncertain,
    /// The key was deleted.
    Lost,
}

fn loss_note(state: LockState, sends_signal: bool) -> String {
    let event = match state {
        LockState::Lost => "the lock is lost",
        _ => "the lease was not renewed, and the lock may be lost",
    };
    match sends_signal {
        true => format!("Note: {event}, so the command receives SIGTERM"),
        false => format!("Note: {event}, so other clients can acquire it while the command runs"),
    }
}

/// Renews a lease that its session has given up. Otherwise, it would expire soon after the cluster has returned.
async fn resume_renewals(client: &Client, lease: i64) -> Infallible {
    loop {
        client.keep_alive(lease).lost().await;
        tokio::time::sleep(RENEWAL_PAUSE).await;
    }
}

/// Deletes the key of a lock. Returns true if it has existed without interruption, so that no other client has had the lock.
async fn release(client: &Client, queue_entry: &QueueEntry) -> Result<bool, Exit> {
    let deleted = client.delete(queue_entry.key.clone()).prev_kv().await?.prev_kvs;
    Ok(deleted.first().is_some_and(|kv| kv.create_revision == queue_entry.revision))
}

/// Completes when a key is deleted after `revision`. Never completes if the watch fails.
async fn deletion(client: &Client, key: &[u8], revision: i64) {
    if let Ok(mut watcher) = client.watch(key).revision(revision + 1).await {
        while let Ok(response) = watcher.next().await {
            if response.events.iter().any(|event| event.r#type() == EventType::Delete) {
                return;
            }
        }
    }
    pending().await
}

/// Returns the result of `waiting`, which acquires a lock or wins an election. If the session is lost first, fails at
/// once with the message `lost_text`: the cluster may be unreachable, so `waiting` might never complete.
/// `waiting` is then dropped without deleting its key, so the key remains until its lease expires.
async fn while_session_lives<T>(
    session: &Session,
    lost_text: &str,
    waiting: impl Future<Output = Result<T, client::concurrency::Error>>,
) -> Result<T, Exit> {
    tokio::select! {
        done = waiting => done.map_err(Exit::from),
        _ = session.lost() => Err(Exit::error(lost_text)),
    }
}

/// Completes when SIGINT or SIGTERM arrives. `steps::lock` and `steps::campaign` then delete their key and fail.
async fn canceled_by_signal(stop: Stop) -> CancelReason {
    stop.wait().await;
    CancelReason::Canceled
}

/// Prints the key of a lock or an election, and waits until a signal arrives. The caller must then delete the key.
/// Fails with the message `lost_text` if the session or the key is lost first.
///
/// After an error, the caller does not delete the key: the session is usually lost, and a delete request would only
/// delay the error message. The key is then deleted when its lease expires.
async fn keep_until_signal(
    call: &mut Call,
    client: &Client,
    queue_entry: &QueueEntry,
    session: &Session,
    stop: &Stop,
    lost_text: &str,
) -> Result<(), Exit> {
    let response = client.get(&queue_entry.key[..]).await?;
    call.show(&response)?;
    tokio::select! {
        _ = stop.wait() => Ok(()),
        _ = session.lost() => Err(Exit::error(lost_text)),
        () = deletion(client, &queue_entry.key, queue_entry.revision) => Err(Exit::error(lost_text)),
    }
}

pub(crate) async fn elect(call: &mut Call) -> Result<(), Exit> {
    let is_observer = call.switch("listen");
    let (name, proposal) = match &call.args[..] {
        [name] if is_observer => (name.clone(), None),
        [_] => return Err(Exit::bad_args("no proposal argument but -l not set")),
        [_, _] if is_observer => return Err(Exit::bad_args("proposal given but -l is set")),
        [name, proposal] => (name.clone(), Some(proposal.clone())),
        _ => {
            let text = "elect takes one election name argument and an optional proposal argument";
            return Err(Exit::bad_args(text));
        }
    };
    let client = call.connect().await?;
    let stop = Stop::new()?;
    let Some(proposal) = proposal else { return observe(call, &client, &name, &stop).await };
    let session = Session::new(&client, ELECTION_TTL).await?;
    let (prefix, lease) = (steps::prefix(&name), session.lease());
    let canceled = canceled_by_signal(stop.clone());
    let lost_text = "elect: session expired";
    let waiting = steps::campaign(&client, &prefix, lease, proposal.into(), canceled);
    let (queue_entry, _) = while_session_lives(&session, lost_text, waiting).await?;
    keep_until_signal(call, &client, &queue_entry, &session, &stop, lost_text).await?;
    steps::resign(&client, &queue_entry).await?;
    Ok(())
}

/// Prints the present leader and each new one, until a signal arrives.
async fn observe(call: &mut Call, client: &Client, name: &[u8], stop: &Stop) -> Result<(), Exit> {
    let mut observer = client.observe(name);
    loop {
        let (header, leader) = tokio::select! {
            _ = stop.wait() => return Ok(()),
            next = observer.next() => next.map_err(|_| Exit::error("elect: observer lost"))?,
        };
        call.show(&RangeResponse { header, kvs: vec![leader], ..RangeResponse::default() })?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Output, TestServer, call, connect};
    use client::EtcdError;
    use fake_server::{FakeServer, Outcome};
    use nix::sys::stat::Mode;
    use std::fs::File;
    use tokio::task::{spawn_blocking, yield_now};
    use tokio::time::{advance, sleep, timeout};

    /// Runs `lock` with a program that runs until the test closes a pipe, which happens after `action`. Returns the result
    /// and the notes.
    async fn lock_during(
        name: &'static str,
        action: impl AsyncFnOnce(&FakeServer),
    ) -> (Result<(), Exit>, String) {
        let folder = tempfile::tempdir().expect("the temporary folder is created");
        let pipe = folder.path().join("pipe");
        nix::unistd::mkfifo(&pipe, Mode::S_IRWXU).expect("the pipe is created");
        let (server, errors) = (FakeServer::default(), Output::default());
        let (mut call, _) = call("lock k --ttl 60");
        call.program = name;
        call.io.errors = Box::new(errors.clone());
        let program = [b"cat".to_vec(), pipe.as_os_str().as_bytes().to_vec()];
        let client = connect(&server);
        let locking = lock_with(&mut call, &client, b"k", &program);
        let losing = async {
            let opening = spawn_blocking(|| File::options().write(true).open(pipe));
            let writer = opening
                .await
                .expect("the task does not panic")
                .expect("the program reads the pipe");
            action(&server).await;
            drop(writer);
        };
        (tokio::join!(locking, losing).0, errors.text())
    }

    /// Advances the paused clock, which stands still while a program runs. The yields let `lock_with` react.
    async fn pass(time: Duration) {
        advance(time).await;
        for _ in 0..1000 {
            yield_now().await;
        }
    }

    /// Calls `lose` while the program of `lock` runs, and lets the program exit after the time `delay`.
    async fn lose_lock(
        name: &'static str,
        lose: impl FnOnce(&FakeServer) -> i64,
        delay: Duration,
    ) -> (Result<(), Exit>, String) {
        lock_during(name, async |server: &FakeServer| {
            lose(server);
            pass(delay).await;
        })
        .await
    }

    /// Stops the server for longer than the lease's time to live.
    async fn outage(server: &FakeServer) {
        server.stop();
        // The client pauses after each failed attempt, so it would not notice a single jump.
        for _ in 0..9 {
            pass(Duration::from_secs(10)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_lock_that_outlasts_a_restart_is_renewed_and_released() {
        let (ended, notes) = lock_during("etcdctl", async |server: &FakeServer| {
            outage(server).await;
            let earlier_renewals = server.times("LeaseKeepAlive").len();
            server.resume();
            for _ in 0..10 {
                pass(Duration::from_secs(1)).await;
            }
            assert!(server.times("LeaseKeepAlive").len() > earlier_renewals);
        })
        .await;
        assert!(ended.is_ok() && notes.contains("may be lost"), "{ended:?}: {notes}");
    }

    #[tokio::test(start_paused = true)]
    async fn after_an_outage_only_the_original_key_proves_the_lock() {
        let (ended, _) = lock_during("etcdctl", outage).await;
        assert!(ended.is_err_and(|exit| exit.text.contains("may have been lost")));

        // The compaction hides the deletion from the watch.
        let (ended, _) = lock_during("etcdctl", async |server: &FakeServer| {
            outage(server).await;
            server.delete("k/1");
            server.compact(server.put("k/1", ""));
            server.resume();
        })
        .await;
        assert_eq!(ended, Err(Exit::error("the lock was lost while the command ran")));
    }

    #[tokio::test(start_paused = true)]
    async fn lock_fails_if_it_is_lost_while_its_program_runs() {
        let lost = Err(Exit::error("the lock was lost while the command ran"));
        // The session has lease 1.
        let expire = |server: &FakeServer| server.expire(1);
        let (ended, notes) = lose_lock("etcdctl", expire, Duration::from_secs(30)).await;
        assert!(ended == lost && notes.contains("other clients can acquire it"), "{notes}");

        let delete = |server: &FakeServer| server.delete("k/1");
        let (ended, notes) = lose_lock("quoratectl", delete, Duration::ZERO).await;
        assert!(ended == lost && notes.contains("SIGTERM"), "{notes}");
    }

    #[test]
    fn a_loss_that_only_the_release_shows_is_an_error() {
        let test_server = TestServer::start();
        // In the default response, no key was deleted.
        let response = api::etcdserverpb::DeleteRangeResponse::default();
        test_server.server.queue_outcome("DeleteRange", Outcome::message(&response));
        let ended = test_server.run(&["lock", "k", "true"], "");
        assert!(ended.code == 1 && ended.errors.contains("was lost"), "{ended:?}");
    }

    /// `lock` without a program, and `elect`, must fail when they lose their lease or key. Another client can then acquire the
    /// lock, so a command that continued to run would wrongly appear to hold it.
    #[tokio::test(start_paused = true)]
    async fn lock_without_a_program_and_elect_fail_when_the_lease_expires() {
        for (words, is_deleted, error) in [
            ("lock k", false, "session expired"),
            ("lock k", true, "session expired"),
            ("elect k me", false, "elect: session expired"),
        ] {
            let server = FakeServer::default();
            let address = server.listen().await;
            let (mut call, output) = call(&format!("{words} --endpoints {address}"));
            let holding = timeout(Duration::from_secs(600), async {
                if words.starts_with("lock") {
                    lock(&mut call).await
                } else {
                    elect(&mut call).await
                }
            });
            let losing = async {
                // This loop is never idle, so the paused clock stands still until the command has the lock.
                while output.text().is_empty() {
                    yield_now().await;
                }
                if is_deleted { server.delete("k/1") } else { server.expire(1) }
            };
            let (ended, _) = tokio::join!(holding, losing);
            assert_eq!(ended, Ok(Err(Exit::error(error))), "{words}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn each_new_leader_is_shown() {
        let server = FakeServer::default();
        server.put("e/1", "one");
        server.put("e/2", "two");
        let ((mut call, output), stop) =
            (call("elect -l e"), Stop::new().expect("the signal handlers are installed"));
        let client = connect(&server);
        let observing = timeout(Duration::from_secs(9), observe(&mut call, &client, b"e", &stop));
        let changes = async {
            sleep(Duration::from_secs(1)).await;
            server.put("e/1", "another value");
            sleep(Duration::from_secs(1)).await;
            server.delete("e/1");
        };
        let (observed, ()) = tokio::join!(observing, changes);
        observed.expect_err("the observer runs until a signal arrives");
        assert_eq!(output.text(), "e/1\none\ne/1\nanother value\ne/2\ntwo\n");
    }

    #[test]
    fn an_observer_without_permission_fails() {
        let test_server = TestServer::start();
        test_server.server.queue_outcome("Range", Outcome::Fail(EtcdError::PermissionDenied));
        let ended = test_server.run(&["elect", "e", "--listen"], "");
        assert_eq!((ended.code, &*ended.errors), (1, "Error: elect: observer lost\n"));
    }

    #[test]
    fn the_lock_is_released_after_the_program_fails() {
        let test_server = TestServer::start();
        // `lock` exits with the program's code, or with 255 if a signal has killed the program.
        for (program, code) in [("exit 3", 3), ("kill -9 $$", 255)] {
            let ended = test_server.run(&["lock", "k", "--", "sh", "-c", program], "");
            assert_eq!(ended.code, code, "{ended:?}");
            assert_eq!(test_server.succeed(&["get", "", "--prefix"], ""), "", "{program}");
        }
        assert_eq!(test_server.run(&["lock", "k", "/no/such/program"], "").code, 1);
        assert_eq!(test_server.succeed(&["get", "", "--prefix"], ""), "");
    }
}
