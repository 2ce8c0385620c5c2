//! `txn`: reads a transaction from standard input, and runs it.
//!
//! The input has three lists of lines: the conditions, the success requests, and the failure requests. The success
//! requests run if all conditions are true, and the failure requests otherwise. An empty line ends each list.

use super::keys::{
    UNQUOTED_VALUE_WARNING, delete_request, get_request, has_unquoted_value, put_request,
};
use crate::command::Call;
use crate::exit::Exit;
use crate::io::Io;
use crate::lines::{OPEN_QUOTE, words};
use crate::one_tenant;
use crate::parse::{Parsed, parse};
use crate::table::requests::TXN_COMMANDS;
use crate::typography::typography_hint;
use api::etcdserverpb as pb;
use client::Kv as _;
use go::{parse_int, quote, unquote};
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request;
use std::io::IsTerminal as _;
use std::time::Duration;

pub(crate) async fn run(call: &mut Call) -> Result<(), Exit> {
    super::no_arguments(call, "txn command does not accept argument")?;
    let client = call.connect().await?;
    let mut request = pb::TxnRequest::default();
    prompt_if_interactive(call, "compares:")?;
    call.io.limit_input();
    // This removes a byte-order mark, and converts UTF-16 to UTF-8.
    call.io.decode_input()?;
    while let Some(line) = next_line(call, "conditions")? {
        request.compare.push(parse_condition(&line).map_err(|exit| with_hint(exit, &line))?);
    }
    prompt_if_interactive(call, "success requests (get, put, del):")?;
    while let Some(line) = next_line(call, "success requests")? {
        request.success.push(parse_operation(call, &line).map_err(|exit| with_hint(exit, &line))?);
    }
    prompt_if_interactive(call, "failure requests (get, put, del):")?;
    while let Some(line) = next_line(call, FAILURE_REQUESTS)? {
        request.failure.push(parse_operation(call, &line).map_err(|exit| with_hint(exit, &line))?);
    }
    if let Some(line) = surplus_line(call).await {
        let text = format!(
            "the input continues after the failure requests: {line}. Exactly one empty line ends each list"
        );
        return Err(Exit::invalid_input(text));
    }
    for operation in request.success.iter().chain(&request.failure) {
        one_tenant::check(call.program, &client, prefix_of(operation)).await?;
    }
    let response = client.txn_request(request).await?;
    call.show(&response)
}

/// Returns the prefix that an operation reads or deletes, or the empty one.
fn prefix_of(operation: &pb::RequestOp) -> &[u8] {
    match &operation.request {
        Some(
            Request::RequestRange(pb::RangeRequest { key, range_end, .. })
            | Request::RequestDeleteRange(pb::DeleteRangeRequest { key, range_end, .. }),
        ) => one_tenant::prefix_of_range(key, range_end),
        _ => &[],
    }
}

fn prompt_if_interactive(call: &mut Call, text: &str) -> Result<(), Exit> {
    // `switch` returns the value of a boolean flag.
    if call.switch("interactive") { call.io.print(format!("{text}\n")) } else { Ok(()) }
}

/// Adds a probable cause to an error that has none, if `line` contains a typographic character such as a curved quote.
/// Such characters often come from text that was copied from a web page.
fn with_hint(exit: Exit, line: &[u8]) -> Exit {
    Exit { cause: exit.cause.or_else(|| typography_hint(line)), ..exit }
}

/// The name of the last list. `next_line` recognizes the list by this name, because the end of the input can replace
/// the empty line after it. So input that is truncated within this list is not detected.
const FAILURE_REQUESTS: &str = "failure requests";

limits::limit! {
    /// Time that `txn` waits for unexpected input after the last list (see `surplus_line`). If the writer keeps the
    /// pipe open, each transaction is delayed by this time.
    const SURPLUS_INPUT_WAIT: Duration = Duration::from_millis(50), random_min Duration::from_millis(50);
}

/// Returns the next line of a list, or `None` at the end of the list. `list` is the name of the list in error messages.
/// The end of the input is an error, unless `list` is `FAILURE_REQUESTS`.
fn next_line(call: &mut Call, list: &str) -> Result<Option<Vec<u8>>, Exit> {
    match call.io.try_read_line()? {
        Some(line) => Ok(Some(line.trim_ascii().to_vec()).filter(|line| !line.is_empty())),
        None if list == FAILURE_REQUESTS => Ok(None),
        // If the program that writes the transaction fails, the incomplete transaction must not run.
        None => Err(Exit::invalid_input(format!("EOF: an empty line must end the {list}"))),
    }
}

/// Returns the first non-empty line after the last list, in quotes, if it arrives within `SURPLUS_INPUT_WAIT`. Such a
/// line means that an accidental empty line has ended a list too early. Success requests, for example, would then run
/// as failure requests.
async fn surplus_line(call: &mut Call) -> Option<String> {
    // On a terminal, the next line is the next command for the shell.
    if std::io::stdin().is_terminal() {
        return None;
    }
    let input = std::mem::replace(&mut call.io.input, Box::new(std::io::empty()));
    let mut io = Io { input, ..Io::none() };
    let reading = tokio::task::spawn_blocking(move || {
        std::iter::from_fn(|| io.read_line()).find(|line| !line.trim_ascii().is_empty())
    });
    let line = tokio::time::timeout(SURPLUS_INPUT_WAIT.get(), reading).await.ok()?.ok()??;
    Some(quote(line.trim_ascii()))
}

/// Parses one operation, which has the syntax of the command `get`, `put` or `del`.
fn parse_operation(call: &mut Call, line: &[u8]) -> Result<pb::RequestOp, Exit> {
    let text = String::from_utf8_lossy(line);
    let words = words(line)?;
    if words.len() < 2 {
        // Compat: etcdctl's message mentions a comparison for operations too.
        return Err(Exit::invalid_input(format!("invalid txn compare request: {text}")));
    }
    let parsed = match parse("", &TXN_COMMANDS, &words) {
        Parsed::Run(parsed) => parsed,
        Parsed::InvalidArguments(path, why) => {
            call.io.print_error(&crate::help::usage("", &path));
            call.io.print_error(&format!("Note: {why}"));
            return Err(Exit::invalid_input(format!("invalid txn request: {text}")));
        }
        Parsed::Help(_) | Parsed::UnknownCommand(_) => {
            return Err(Exit::invalid_input(format!("invalid txn request: {text}")));
        }
    };
    parsed.warnings().iter().for_each(|why| call.io.print_error(&format!("Note: {why}: {text}")));
    let command = parsed.path.last().map(|command| command.name);
    let mut operation_call = Call::new(call.program, parsed, Vec::new(), Io::none());
    let request = match command {
        Some("get") => Request::RequestRange(get_request(&operation_call)?),
        // `delete_request` also returns a warning about deleting a range, which is not printed in a transaction.
        Some("del") => Request::RequestDeleteRange(delete_request(&operation_call)?.0),
        _ => Request::RequestPut(put_request(&mut operation_call)?),
    };
    if let Request::RequestPut(put) = &request
        && has_unquoted_value(&operation_call)
    {
        // `words` removes quotes, which would damage a value such as `{"a": "b"}`.
        if !line.windows(put.value.len()).any(|part| part == put.value) {
            return Err(Exit::error(format!(
                "put accepts one value: enclose the whole value in single quotes: {text}"
            )));
        }
        call.io.print_error(UNQUOTED_VALUE_WARNING);
    }
    Ok(pb::RequestOp { request: Some(request) })
}

/// The parts of a condition. Parsing stops at the first invalid part, and an error message shows the parts before it.
#[derive(Debug, Default)]
struct ParsedCondition {
    key: Option<Vec<u8>>,
    operator: Option<String>,
    value: Option<Vec<u8>>,
    /// The text after the value.
    remaining: Vec<u8>,
}

/// Splits the text after the opening parenthesis of a condition: `"key") operator "value"`. `text` must not end with
/// white space.
fn split_condition(text: &[u8]) -> ParsedCondition {
    let mut parsed = ParsedCondition::default();
    let Some((key, remaining)) = unquote(text.trim_ascii_start()) else { return parsed };
    parsed.key = Some(key);
    let Some(remaining @ [b' ' | b'\t', ..]) = remaining.strip_prefix(b")") else { return parsed };
    let remaining = remaining.trim_ascii_start();
    let end = remaining.iter().position(u8::is_ascii_whitespace).unwrap_or(remaining.len());
    let (operator, remaining) = remaining.split_at(end);
    parsed.operator = Some(String::from_utf8_lossy(operator).into_owned());
    if let Some((value, remaining)) = unquote(remaining.trim_ascii_start()) {
        (parsed.value, parsed.remaining) = (Some(value), remaining.trim_ascii().to_vec());
    }
    parsed
}

/// Returns true if the text after a condition is empty, a comment or a separator. The caller rejects any other text.
/// This differs from etcdctl, which ignores all such text, even a second condition.
fn is_ignored_suffix(remaining: &[u8]) -> bool {
    remaining.starts_with(b"#")
        || remaining.starts_with(b"//")
        || matches!(remaining, b"" | b";" | b",")
}

/// Parses a condition, as in `mod("key") > "7"`.
fn parse_condition(line: &[u8]) -> Result<pb::Compare, Exit> {
    let text = String::from_utf8_lossy(line);
    let malformed =
        |detail: String| Exit::invalid_input(format!("malformed comparison: {text}{detail}"));
    let Some(parenthesis) = line.iter().position(|byte| *byte == b'(') else {
        return Err(malformed(String::new()));
    };
    let target = String::from_utf8_lossy(&line[..parenthesis]);
    let (key, operator, value) = match split_condition(&line[parenthesis + 1..]) {
        ParsedCondition {
            key: Some(key),
            operator: Some(operator),
            value: Some(value),
            remaining,
        } => {
            if !is_ignored_suffix(&remaining) {
                return Err(malformed("; each condition needs its own line".to_owned()));
            }
            (key, operator, value)
        }
        _ if words(line).is_err_and(|exit| exit.text == OPEN_QUOTE) => {
            return Err(malformed(format!("; {OPEN_QUOTE}")));
        }
        ParsedCondition { key, operator, value, .. } => {
            let [key, value] = [key, value].map(|part| quote(part.unwrap_or_default()));
            let operator = operator.unwrap_or_default();
            return Err(malformed(format!("; got {target}({key}) {operator} {value}")));
        }
    };
    let number = |base| {
        let invalid = |_| Exit::invalid_input(format!("invalid txn compare request: {text}"));
        parse_int(&value, base).map_err(invalid)
    };
    let (target, union) = match &*target {
        "ver" | "version" => (CompareTarget::Version, TargetUnion::Version(number(10)?)),
        "c" | "create" => (CompareTarget::Create, TargetUnion::CreateRevision(number(10)?)),
        "m" | "mod" => (CompareTarget::Mod, TargetUnion::ModRevision(number(10)?)),
        "val" | "value" => (CompareTarget::Value, TargetUnion::Value(value.clone().into())),
        "lease" => (CompareTarget::Lease, TargetUnion::Lease(number(16)?)),
        _ => return Err(malformed(format!(" (unknown target {target})"))),
    };
    let result = match &*operator {
        "=" => CompareResult::Equal,
        "!=" => CompareResult::NotEqual,
        ">" => CompareResult::Greater,
        "<" => CompareResult::Less,
        _ => return Err(malformed(format!(" (unknown operator {operator})"))),
    };
    Ok(pb::Compare {
        result: result.into(),
        target: target.into(),
        key: key.into(),
        target_union: Some(union),
        ..pb::Compare::default()
    })
}

#[cfg(test)]
mod tests {
    use super::{SURPLUS_INPUT_WAIT, surplus_line};
    use crate::testing::{TestServer, call, millis};
    use api::etcdserverpb::TxnRequest;
    use client::Compare;
    use std::future::poll_fn;
    use std::io::{BufReader, IsTerminal as _, Write as _};
    use std::pin::pin;
    use std::task::Poll;
    use tokio::time::advance;

    #[test]
    fn a_transaction_does_not_wait_for_the_end_of_its_input() {
        let test_server = TestServer::start();
        let (reader, mut writer) = std::io::pipe().expect("the pipe is created");
        writer.write_all(b"\nput a 1\n\n\n").expect("the pipe has space");
        let result = test_server.run_with_input(&["txn"], Box::new(BufReader::new(reader)));
        assert_eq!((result.code, &*result.output), (0, "SUCCESS\n\nOK\n"));
        drop(writer);
    }

    /// Input that ends before the last list must be rejected with exit code 3 (invalid input), because the program
    /// that writes the transaction may have failed halfway.
    #[test]
    fn an_incomplete_transaction_is_not_executed() {
        let test_server = TestServer::start();
        for (input, list) in [
            ("", "conditions"),
            ("ver(\"a\") = \"0\"\n", "conditions"),
            ("\n", "success requests"),
            ("\nput a 1\n", "success requests"),
        ] {
            let result = test_server.run(&["txn"], input);
            let error = format!("Error: EOF: an empty line must end the {list}\n");
            assert_eq!((result.code, result.errors), (3, error), "{input:?}");
        }
        assert_eq!(test_server.server.requests::<TxnRequest>("Txn"), []);
    }

    #[test]
    fn requests_after_too_many_empty_lines_are_rejected() {
        if std::io::stdin().is_terminal() {
            // `txn` does not check for surplus lines on a terminal.
            return testkit::installed::report_skipped("an input that is no terminal");
        }
        let _limit = SURPLUS_INPUT_WAIT.set(millis(60_000));
        let test_server = TestServer::start();
        // Three empty lines end all three lists.
        for empty_lines in 3..6 {
            let result = test_server.run(&["txn"], &("\n".repeat(empty_lines) + "put a 1\n"));
            let error = "Error: the input continues after the failure requests: \"put a 1\". ";
            assert!(result.code == 3 && result.errors.starts_with(error), "{result:?}");
        }
        assert_eq!(test_server.server.requests::<TxnRequest>("Txn"), []);
    }

    #[test]
    fn invalid_lines_of_each_list_are_reported() {
        let test_server = TestServer::start();
        for (input, error) in [
            ("ver(\"a\") = 1\n", "malformed comparison: ver(\"a\") = 1; got ver(\"a\") = \"\""),
            ("ver(\"a\") \n", "malformed comparison: ver(\"a\"); got ver(\"a\")  \"\""),
            ("\ngte a\n", "invalid txn request: gte a"),
            ("\n\ngte a\n", "invalid txn request: gte a"),
        ] {
            let result = test_server.run(&["txn"], input);
            assert_eq!((result.code, result.errors), (3, format!("Error: {error}\n")), "{input:?}");
        }
        assert_eq!(test_server.server.requests::<TxnRequest>("Txn"), []);
    }

    #[test]
    fn a_value_over_several_lines_is_rejected_with_advice() {
        let test_server = TestServer::start();
        for input in [
            "\nput k \"one\nput two 2\"\n\n\n",
            "\nput k 'one\n\n\n",
            "value(\"k\") = \"one\ntwo\"\n\n\n\n",
        ] {
            let result = test_server.run(&["txn"], input);
            assert!(result.code == 3 && result.errors.contains(super::OPEN_QUOTE), "{result:?}");
        }
        assert_eq!(test_server.server.requests::<TxnRequest>("Txn"), []);
    }

    #[test]
    fn curved_quotes_are_reported_with_their_line() {
        let test_server = TestServer::start();
        let result = test_server.run(&["txn"], "\nput \u{201c}a\u{201d} 1\n\n\n");
        assert_eq!((result.code, &*result.output), (0, "SUCCESS\n\nOK\n"));
        assert!(
            result.errors.starts_with("Note: argument 1 contains a curved quote"),
            "{result:?}"
        );
        assert!(result.errors.ends_with(": put \u{201c}a\u{201d} 1\n"), "{result:?}");
    }

    #[test]
    fn leases_in_conditions_are_hexadecimal() {
        let test_server = TestServer::start();
        let output = test_server.succeed(&["txn"], "lease(\"a\") = \"1f\"\n\n\n\n");
        assert_eq!(output, "FAILURE\n");
        let sent: Vec<TxnRequest> = test_server.server.requests("Txn");
        assert_eq!(sent[0].compare, [Compare::lease("a").equal(0x1f)]);
    }

    #[tokio::test(start_paused = true)]
    async fn surplus_input_is_awaited_for_exactly_the_limit() {
        if std::io::stdin().is_terminal() {
            // `txn` does not wait on a terminal.
            return testkit::installed::report_skipped("an input that is no terminal");
        }
        let _limit = SURPLUS_INPUT_WAIT.set(millis(70));
        let (reader, writer) = std::io::pipe().expect("the pipe is created");
        let (mut call, _) = call("txn");
        call.io.input = Box::new(BufReader::new(reader));
        let mut waiting = pin!(surplus_line(&mut call));
        let mut has_ended = Vec::new();
        // tokio does not advance its paused clock automatically while a blocking task reads the input. So the wait must
        // end exactly at the last step, after 70 ms in total.
        for pause in [0, 69, 1] {
            advance(millis(pause)).await;
            has_ended.push(
                poll_fn(|context| Poll::Ready(waiting.as_mut().poll(context).is_ready())).await,
            );
        }
        drop(writer);
        assert_eq!(has_ended, [false, false, true]);
    }
}
