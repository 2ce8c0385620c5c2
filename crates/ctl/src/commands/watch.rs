//! `watch`: one watch from the arguments, or with `-i` one for each line of standard input.

use crate::command::{Call, Word};
use crate::exit::{Exit, error_text, status_text};
use crate::io::Io;
use crate::lines::words;
use crate::one_tenant;
use crate::output::WatchEvents;
use crate::parse::parse_arguments;
use crate::subprocess;
use api::etcdserverpb::WatchResponse;
use client::{Client, Code, Error, EtcdError, Watcher};
use go::quote;
use std::future::poll_fn;
use std::pin::pin;
use std::process::Stdio;
use std::task::Poll;
use tokio::sync::mpsc;

const KEY_VARIABLE: &str = "ETCDCTL_WATCH_KEY";
const RANGE_END_VARIABLE: &str = "ETCDCTL_WATCH_RANGE_END";

const BAD_ARGUMENTS: &str = "bad number of arguments";

/// Maximum number of lines of `watch -i` that are read in advance. Each watch takes a round trip to start, so
/// lines can arrive faster than they are executed. Further lines stay in the pipe.
const WATCH_LINES_MAX: usize = 16;

/// A watch, and the program that runs for each of its events.
struct WatchWithProgram {
    watcher: Watcher,
    /// The program and its arguments; empty if no program runs.
    program: Vec<Word>,
}

pub(crate) async fn run(call: &mut Call) -> Result<(), Exit> {
    let (key, end) = (call.variable(KEY_VARIABLE), call.variable(RANGE_END_VARIABLE));
    if key.is_empty() && !end.is_empty() {
        return Err(Exit::bad_args(format!(
            "{KEY_VARIABLE} is empty but got {RANGE_END_VARIABLE}={}",
            quote(end)
        )));
    }
    if call.switch("interactive") {
        return interactive(call).await;
    }
    let (range, program) = range_and_program(call, &call.args, call.args_before_dash)?;
    let client = call.connect().await?;
    match start_watch(&client, call, &range).await? {
        Ok(watcher) => {
            let mut watch = WatchWithProgram { watcher, program };
            loop {
                match watch.watcher.next().await {
                    Ok(response) => show(call, &response, &watch.program).await?,
                    Err(error) => break print_cancellation(call, &error)?,
                }
            }
        }
        Err(error) => print_cancellation(call, &error)?,
    }
    Err(Exit::interrupted("watch is canceled by the server"))
}

/// Returns the words that specify the range to watch (a key, and optionally the end of the range), and the program to
/// run for each event. The range consists of the arguments before `--`, or comes from the environment variables. The
/// program consists of the arguments after `--`. `args_before_dash` is `None` if there is no `--`.
fn range_and_program(
    call: &Call,
    args: &[Word],
    args_before_dash: Option<usize>,
) -> Result<(Vec<Word>, Vec<Word>), Exit> {
    let (range, program) = args.split_at(args_before_dash.unwrap_or(args.len()));
    let from_variables: Vec<Word> = [KEY_VARIABLE, RANGE_END_VARIABLE]
        .iter()
        .map(|name| call.variable(name).as_bytes().to_vec())
        .filter(|value| !value.is_empty())
        .collect();
    if args_before_dash.is_some() && program.is_empty() {
        let text = format!("{BAD_ARGUMENTS} (found separator --, but no commands)");
        return Err(Exit::bad_args(text));
    }
    if !range.is_empty() && !from_variables.is_empty() {
        let text = format!("{BAD_ARGUMENTS} (found conflicting environment key)");
        return Err(Exit::bad_args(text));
    }
    let range = if from_variables.is_empty() { range.to_vec() } else { from_variables };
    if range.is_empty() {
        Err(Exit::bad_args(BAD_ARGUMENTS))
    } else {
        Ok((range, program.to_vec()))
    }
}

/// Starts a watch with the options in `flags`, which is the parsed command line or a parsed line of `watch -i`. The
/// outer error reports invalid arguments. The inner error comes from the server.
async fn start_watch(
    client: &Client,
    flags: &Call,
    range: &[Word],
) -> Result<Result<Watcher, Error>, Exit> {
    let ([key] | [key, _]) = range else { return Err(Exit::bad_args(BAD_ARGUMENTS)) };
    let mut watch = client.watch(&key[..]).revision(flags.number("rev"));
    if let [_, end] = range {
        if flags.switch("prefix") {
            return Err(Exit::bad_args("`range_end` and `--prefix` are mutually exclusive"));
        }
        watch = watch.until(&end[..]);
    }
    if flags.switch("prefix") {
        one_tenant::check(flags.program, client, key).await?;
        watch = watch.prefix();
    }
    if flags.switch("prev-kv") {
        watch = watch.prev_kv();
    }
    if flags.switch("progress-notify") {
        watch = watch.progress();
    }
    Ok(watch.await)
}

/// Prints a response, and runs the program for each of its events. Fails with exit code 1 if the program fails.
async fn show(call: &mut Call, response: &WatchResponse, program: &[Word]) -> Result<(), Exit> {
    let revision = response.header.unwrap_or_default().revision;
    if response.events.is_empty() {
        call.io.print(format!("progress notify: {revision}\n"))?;
    }
    call.show(&WatchEvents(response))?;
    for event in response.events.iter().filter(|_| !program.is_empty()) {
        let kv = event.kv.clone().unwrap_or_default();
        let env = vec![
            ("ETCD_WATCH_REVISION", revision.to_string().into()),
            ("ETCD_WATCH_EVENT_TYPE", quote(event.r#type().as_str_name()).into()),
            ("ETCD_WATCH_KEY", quote(&kv.key).into()),
            ("ETCD_WATCH_VALUE", quote(&kv.value).into()),
        ];
        if let Err(failed) = subprocess::run(program, env, Stdio::null()).await {
            let words: Vec<String> = program.iter().map(quote).collect();
            call.io.print_error(&format!("command [{}] error ({})", words.join(" "), failed.text));
            return Err(Exit::silent(1));
        }
    }
    Ok(())
}

/// Prints the reason why a watch has ended.
fn print_cancellation(call: &mut Call, error: &Error) -> Result<(), Exit> {
    let (why, compact_revision) = match error {
        Error::Compacted(revision) => (error_text(error), *revision),
        // Each reason is printed in the form in which the server sends it: these two as plain text, and all others,
        // such as a missing permission, as a gRPC status (`rpc error: code = ...`).
        Error::Refused(EtcdError::Compacted) | Error::Other { code: Code::Cancelled, .. } => {
            (error.to_string(), 0)
        }
        error => (status_text(error), 0),
    };
    call.io.print_error(&format!("watch was canceled ({why})"));
    let response = WatchResponse { canceled: true, compact_revision, ..WatchResponse::default() };
    call.show(&WatchEvents(&response))
}

/// The next input of `watch -i`.
enum Input {
    /// A line of standard input, or `None` at its end.
    Line(Option<Vec<u8>>),
    /// A response to the watch at this position in the list of watches.
    Response(usize, Result<WatchResponse, Error>),
}

async fn interactive(call: &mut Call) -> Result<(), Exit> {
    let client = call.connect().await?;
    // Standard input can be a file from a Windows editor: remove its byte-order mark, and convert UTF-16 to UTF-8.
    call.io.decode_input()?;
    // Only the input moves to the reading thread. `read_lines` puts standard output and standard error back in `call`.
    let mut lines = read_lines(std::mem::replace(&mut call.io, Io::none()), call);
    let mut watches: Vec<WatchWithProgram> = Vec::new();
    let mut poll_start = 0;
    loop {
        let next = tokio::select! {
            line = lines.recv() => Input::Line(line),
            (at, response) = next_response(&mut watches, poll_start) => Input::Response(at, response),
        };
        match next {
            Input::Line(Some(line)) => run_line(call, &client, &mut watches, &line).await?,
            Input::Line(None) => {
                return Err(Exit::invalid_input("error reading watch request line: EOF"));
            }
            Input::Response(at, Ok(response)) => {
                poll_start = at + 1;
                let program = watches[at].program.clone();
                show(call, &response, &program).await?;
            }
            Input::Response(at, Err(error)) => {
                watches.remove(at);
                print_cancellation(call, &error)?;
            }
        }
    }
}

/// Moves the input of `io` to a separate thread, and returns the lines that the thread reads. Moves standard output and
/// standard error of `io` to `call`, so that the command can still print.
fn read_lines(io: Io, call: &mut Call) -> mpsc::Receiver<Vec<u8>> {
    let Io { input, output, errors } = io;
    call.io.output = output;
    call.io.errors = errors;
    let (sender, receiver) = mpsc::channel(WATCH_LINES_MAX);
    tokio::task::spawn_blocking(move || {
        let mut io = Io { input, ..Io::none() };
        while let Some(line) = io.read_line() {
            if sender.blocking_send(line).is_err() {
                return;
            }
        }
    });
    receiver
}

/// Waits for the next response to any of the watches, and returns it with the position of the watch.
///
/// The watches are polled in turn, starting with the one at `poll_start`. The caller passes the position after the
/// watch that has responded last. Otherwise, a watch with constant events would delay the others.
async fn next_response(
    watches: &mut [WatchWithProgram],
    poll_start: usize,
) -> (usize, Result<WatchResponse, Error>) {
    poll_fn(|cx| {
        let count = watches.len();
        for at in (0..count).map(|offset| (poll_start + offset) % count) {
            // Dropping a pending `next` is safe: it loses no event, and the waker stays registered with the watch.
            if let Poll::Ready(response) = pin!(watches[at].watcher.next()).poll(cx) {
                return Poll::Ready((at, response));
            }
        }
        Poll::Pending
    })
    .await
}

/// Runs a line of `watch -i`: `watch ...` or `progress`.
async fn run_line(
    call: &mut Call,
    client: &Client,
    watches: &mut Vec<WatchWithProgram>,
    line: &[u8],
) -> Result<(), Exit> {
    let shown = String::from_utf8_lossy(line).into_owned();
    let words = words(line)?;
    let error_message = match words.split_first() {
        None => format!("Invalid command: {shown} (watch and progress supported)"),
        Some((word, _)) if word == b"progress" => {
            // All watches share one stream, and a progress request applies to the whole stream.
            if let Some(watch) = watches.first() {
                watch.watcher.request_progress();
            }
            return Ok(());
        }
        Some((word, _)) if word != b"watch" => {
            format!("Invalid command {shown} (only support watch)")
        }
        Some((_, [])) if call.variable(KEY_VARIABLE).is_empty() => {
            format!("Invalid command {shown} (command type or key is not provided)")
        }
        Some((_, args)) => {
            // The path omits the parent command, so a line accepts only the flags of `watch`, and no global flags.
            let watch_command = call.path[call.path.len() - 1..].to_vec();
            let parsed =
                parse_arguments(call.program, watch_command, args).map_err(Exit::bad_args)?;
            // A line with `--help` is ignored.
            let Some(parsed) = parsed else { return Ok(()) };
            let (range, program) = range_and_program(call, &parsed.args, parsed.args_before_dash)?;
            let flags = Call::new(call.program, parsed, Vec::new(), Io::none());
            match start_watch(client, &flags, &range).await {
                Ok(Ok(watcher)) => {
                    watches.push(WatchWithProgram { watcher, program });
                    return Ok(());
                }
                Ok(Err(error)) => return print_cancellation(call, &error),
                Err(exit) => format!("Invalid command {shown} ({})", exit.text),
            }
        }
    };
    call.io.print_error(&error_message);
    Ok(())
}

#[cfg(test)]
mod tests;
