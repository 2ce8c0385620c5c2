//! `lock` and `elect`: wait for a lock or the leadership of an election, and keep it until a signal arrives, or until
//! the program that `lock` runs exits.
//!
//! Each client creates a key below `<name>/`, with the lease of its session. These keys form a queue: the client with
//! the oldest key has the lock, or is the leader. The session is lost when the client can no longer keep its lease.

use crate::command::{Call, Word};
use crate::exit::Exit;
use crate::stop::Stop;
use crate::subprocess;
use api::etcdserverpb::RangeResponse;
use client::Client;
use client::concurrency::{CancelReason, QueueEntry, Session, steps};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::pin::pin;
use std::process::Stdio;

/// The time to live of a candidate's session, in seconds. If the leader's process is killed, the next candidate leads
/// after this time at the latest.
const ELECTION_TTL: i64 = 60;

pub(crate) async fn lock(call: &mut Call) -> Result<(), Exit> {
    let Some((name, program)) = call.args.split_first() else {
        let text = "lock takes a lock name argument and an optional command to execute";
        return Err(Exit::bad_args(text));
    };
    let (name, program) = (name.clone(), program.to_vec());
    let client = call.connect().await?;
    lock_with(call, &client, &name, &program).await
}

/// Acquires a lock, and keeps it while `program` runs. If the session is lost, prints a note and lets the program
/// continue. If `program` is empty, keeps the lock until a signal arrives, and fails if the session is lost.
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
    let mut running = pin!(subprocess::run(program, env, Stdio::null()));
    let ended = tokio::select! {
        ended = &mut running => ended,
        _ = session.lost() => {
            let text = "Note: the lock is lost, and other clients can acquire it while the command runs";
            call.io.print_error(text);
            running.await
        }
    };
    // Compat: as in etcdctl, the key is deleted even if the session was lost. If the deletion fails, `lock` fails too.
    // If the program has also failed, `lock` reports the program's error.
    let unlocked = client.delete(queue_entry.key).await;
    ended.map_err(Exit::from).and(unlocked.map(drop).map_err(Exit::from))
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
/// Fails with the message `lost_text` if the session is lost first.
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
    use std::time::Duration;
    use tokio::task::{spawn_blocking, yield_now};
    use tokio::time::{advance, sleep, timeout};

    #[tokio::test(start_paused = true)]
    async fn a_program_continues_with_a_note_after_its_lock_is_lost() {
        let folder = tempfile::tempdir().expect("the temporary folder is created");
        let pipe = folder.path().join("pipe");
        nix::unistd::mkfifo(&pipe, Mode::S_IRWXU).expect("the pipe is created");
        let (server, errors) = (FakeServer::default(), Output::default());
        let (mut call, _) = call("lock k --ttl 60");
        call.io.errors = Box::new(errors.clone());
        // `cat` runs until the pipe is closed.
        let program = [b"cat".to_vec(), pipe.as_os_str().as_bytes().to_vec()];
        let client = connect(&server);
        let locking = lock_with(&mut call, &client, b"k", &program);
        let losing = async {
            let opening = spawn_blocking(|| File::options().write(true).open(pipe));
            let writer = opening
                .await
                .expect("the task does not panic")
                .expect("the program reads the pipe");
            // The session has lease 1. The client notices the loss at its next renewal, after 20 seconds. The yields
            // let `lock_with` print the note before the program exits.
            server.expire(1);
            advance(Duration::from_secs(30)).await;
            for _ in 0..1000 {
                yield_now().await;
            }
            drop(writer);
        };
        assert_eq!(tokio::join!(locking, losing).0, Ok(()));
        let note =
            "Note: the lock is lost, and other clients can acquire it while the command runs\n";
        assert_eq!(errors.text(), note);
    }

    /// `lock` without a program, and `elect`, must fail when their lease expires. Another client can then acquire the
    /// lock, so a command that continued to run would wrongly appear to hold it.
    #[tokio::test(start_paused = true)]
    async fn lock_without_a_program_and_elect_fail_when_the_lease_expires() {
        for (words, error) in
            [("lock k", "session expired"), ("elect k me", "elect: session expired")]
        {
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
                server.expire(1);
            };
            let (ended, ()) = tokio::join!(holding, losing);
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
