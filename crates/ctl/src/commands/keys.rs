//! `get`, `put`, `del` and `compaction`. `txn` builds its operations with the same functions.

use super::times::{requested_time, revision_at};
use crate::command::{Call, Word};
use crate::exit::Exit;
use crate::one_tenant;
use crate::output::Format;
use crate::values::{decoder_of_flags, document};
use api::etcdserverpb as pb;
use client::pb::range_request::{SortOrder, SortTarget};
use client::{Client, Delete, Get, Kv as _, Put};
use go::{parse_int, quote};
use std::time::Duration;

/// The number of keys that `get` prints with one write.
const PRINTED_KEYS: usize = 256;

pub(crate) async fn get(call: &mut Call) -> Result<(), Exit> {
    let mut request = range_request(call)?;
    let time = requested_time(call, call.is_set("rev"))?;
    let client = connect_for_range(call).await?;
    request.revision = revision_at(call, &client, time).await?.unwrap_or(request.revision);
    let response = if call.switch("stream") {
        let mut stream = client.range_stream(request).await?;
        let mut whole = pb::RangeResponse::default();
        while let Some(part) = stream.next().await? {
            whole.header = part.header.or(whole.header);
            whole.kvs.extend(part.kvs);
            (whole.more, whole.count) = (part.more, part.count.max(whole.count));
        }
        whole
    } else {
        client.range(request).await?
    };
    // Compat: etcdctl checks these two flags after the request.
    if call.switch("count-only") && !call.is_format(Format::Fields) {
        return Err(Exit::bad_args("--count-only is only for `--write-out=fields`"));
    }
    if call.switch("print-value-only") {
        if !call.is_format(Format::Simple) {
            return Err(Exit::bad_args("print-value-only is only for `--write-out=simple`"));
        }
        call.values_only = true;
    }
    if let Some(mut decoder) = decoder_of_flags(call, false) {
        if !call.is_format(Format::Simple) || call.switch("keys-only") || call.switch("hex") {
            return Err(Exit::bad_args(
                "--decode prints YAML: omit --write-out, --hex and --keys-only",
            ));
        }
        return response
            .kvs
            .iter()
            .try_for_each(|kv| call.io.print(document(&mut decoder, &kv.key, &kv.value)));
    }
    if !call.is_format(Format::Simple) {
        return call.show(&response);
    }
    // The text of all keys would double the memory.
    response.kvs.chunks(PRINTED_KEYS).try_for_each(|kvs| {
        call.show(&pb::RangeResponse { kvs: kvs.to_vec(), ..pb::RangeResponse::default() })
    })
}

/// Connects, and checks the first argument if it is a prefix.
async fn connect_for_range(call: &mut Call) -> Result<Client, Exit> {
    let prefix = if call.switch("prefix") { call.args[0].clone() } else { Word::new() };
    one_tenant::connect(call, &prefix).await
}

/// Returns the request of `get` in a transaction.
pub(super) fn get_request(call: &Call) -> Result<pb::RangeRequest, Exit> {
    if call.is_set("at") {
        return Err(Exit::bad_args("--at is not possible in a transaction: use --rev"));
    }
    crate::backups::reject_flags(
        call,
        &["decode", "show-secrets"],
        "is not possible in a transaction",
    )?;
    range_request(call)
}

fn range_request(call: &Call) -> Result<pb::RangeRequest, Exit> {
    // Arguments after the key and the range end are an error, except `true` and `false`, which scripts write after
    // boolean flags.
    let has_surplus = call.args.iter().skip(2).any(|word| !super::is_switch_value(word));
    let Some(key) = call.args.first().filter(|_| !has_surplus) else {
        let text = "get command needs one argument as key and an optional argument as range_end";
        return Err(Exit::bad_args(text));
    };
    check_range_flags(call)?;
    if call.switch("keys-only") && call.switch("count-only") {
        let text = "`--keys-only` and `--count-only` cannot be set at the same time, choose one";
        return Err(Exit::bad_args(text));
    }
    let mut get = Get::new(&key[..]);
    if is_serializable(call)? {
        get = get.serializable();
    }
    if let Some(end) = call.args.get(1) {
        get = get.until(&end[..]);
    }
    get = get.limit(call.number("limit")).revision(call.number("rev").max(0));
    let (order, target) = sort_flags(call)?;
    get = get.sort(target, order);
    get = match (call.switch("prefix"), call.switch("from-key")) {
        (true, _) => get.prefix(),
        (_, true) => get.from_key(),
        _ => get,
    };
    if call.switch("keys-only") {
        get = get.keys_only();
    }
    if call.switch("count-only") {
        get = get.count_only();
    }
    // Returns the lower and upper bound of a revision filter. 0 means no bound.
    let bounds = |min_flag: &str, max_flag: &str, name: &str| {
        let (from, to) = (call.number(min_flag), call.number(max_flag));
        if to > 0 && from > to {
            return Err(Exit::bad_flag_value(format!(
                "getMin{name}(={from}) > getMax{name}(={to})"
            )));
        }
        Ok((from.max(0), to.max(0)))
    };
    let (from, to) = bounds("min-create-rev", "max-create-rev", "CreateRev")?;
    get = get.created_between(from, to);
    let (from, to) = bounds("min-mod-rev", "max-mod-rev", "ModRev")?;
    Ok(get.modified_between(from, to).into_request())
}

/// Returns true for a serializable read, which the contacted member serves alone.
pub(super) fn is_serializable(call: &Call) -> Result<bool, Exit> {
    match call.text("consistency") {
        "s" => Ok(true),
        "l" => Ok(false),
        invalid => {
            // Compat: this copies a bug of etcdctl. Its error for `member list` does not name the invalid value, but
            // `l`, which is the default of the same flag of `get`.
            // `call.path` starts with the root command, so its length is 2 for `get`, and 3 for `member list`.
            let is_member_list = call.path.len() > 2;
            let reported = if is_member_list { "l" } else { invalid };
            let reported = quote(reported);
            Err(Exit::bad_flag_value(format!("unknown consistency flag {reported}")))
        }
    }
}

fn sort_flags(call: &Call) -> Result<(SortOrder, SortTarget), Exit> {
    let order = match &*call.text("order").to_uppercase() {
        "" => SortOrder::None,
        "ASCEND" => SortOrder::Ascend,
        "DESCEND" => SortOrder::Descend,
        _ => return Err(Exit::bad_flag_value(format!("bad sort order {}", call.text("order")))),
    };
    let target = match &*call.text("sort-by").to_uppercase() {
        "" | "KEY" => SortTarget::Key,
        "CREATE" => SortTarget::Create,
        "MODIFY" => SortTarget::Mod,
        "VALUE" => SortTarget::Value,
        "VERSION" => SortTarget::Version,
        _ => return Err(Exit::bad_flag_value(format!("bad sort target {}", call.text("sort-by")))),
    };
    Ok((order, target))
}

/// Rejects flags and arguments that specify a range in more than one way.
fn check_range_flags(call: &Call) -> Result<(), Exit> {
    let (prefix, from_key) = (call.switch("prefix"), call.switch("from-key"));
    if prefix && from_key {
        let text = "`--prefix` and `--from-key` cannot be set at the same time, choose one";
        return Err(Exit::bad_args(text));
    }
    if call.args.len() > 1 && (prefix || from_key) {
        let text =
            "too many arguments, only accept one argument when `--prefix` or `--from-key` is set";
        return Err(Exit::bad_args(text));
    }
    Ok(())
}

pub(crate) async fn put(call: &mut Call) -> Result<(), Exit> {
    let request = put_request(call)?;
    if has_unquoted_value(call) {
        call.io.print_error(UNQUOTED_VALUE_WARNING);
    }
    let (client, key) = (call.connect().await?, request.key.clone());
    let response = client.put_request(request).await;
    if let Err(error) = &response {
        super::limit::explain(call, &client, &key, error).await;
    }
    call.show(&response?)
}

/// Returns the request of `put`.
pub(crate) fn put_request(call: &mut Call) -> Result<pb::PutRequest, Exit> {
    const ARGUMENTS: &str = "put command needs 1 argument and input from stdin or 2 arguments";
    let key = call.args.first().cloned().ok_or_else(|| Exit::bad_args(ARGUMENTS))?;
    let ignores_value = call.switch("ignore-value");
    if ignores_value && call.args.len() > 1 {
        let text = "put command needs only 1 argument when 'ignore-value' is set";
        return Err(Exit::bad_args(text));
    }
    let value = match call.args.get(1) {
        _ if ignores_value => Vec::new(),
        _ if has_unquoted_value(call) => call.args[1..].join(&b' '),
        Some(value) => value.clone(),
        None => {
            let value = call.io.read_all()?;
            // An empty input is usually a mistake, and etcdctl rejects it too.
            if value.is_empty() {
                return Err(Exit::bad_args(ARGUMENTS));
            }
            value
        }
    };
    let lease = parse_int(call.text("lease"), 16);
    let lease = lease
        .map_err(|why| Exit::bad_args(format!("bad lease ID ({why}), expecting ID in Hex")))?;
    let mut request = Put::new(key, value).into_request();
    request.lease = lease;
    request.prev_kv = call.switch("prev-kv");
    request.ignore_value = ignores_value;
    request.ignore_lease = call.switch("ignore-lease");
    Ok(request)
}

/// Returns true if the value of `put` consists of several arguments, of which etcdctl stores only the first.
pub(super) fn has_unquoted_value(call: &Call) -> bool {
    !call.args.iter().skip(2).all(|word| super::is_switch_value(word))
}

pub(super) const UNQUOTED_VALUE_WARNING: &str =
    "Warning: all words after the key are stored as the value. Quote a value with spaces.";

pub(crate) async fn del(call: &mut Call) -> Result<(), Exit> {
    let (request, warning) = delete_request(call)?;
    if let Some(warning) = warning {
        call.io.print_error(&warning);
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
    let client = connect_for_range(call).await?;
    let response = client.delete_range(request).await?;
    call.show(&response)
}

/// Returns the request of `del`. Also returns a warning if the user has given a range end without `--range`.
pub(super) fn delete_request(
    call: &Call,
) -> Result<(pb::DeleteRangeRequest, Option<String>), Exit> {
    let (key, end): (&Word, Option<&Word>) = match &call.args[..] {
        [key] => (key, None),
        [key, end] => (key, Some(end)),
        _ => {
            let text =
                "del command needs one argument as key and an optional argument as range_end";
            return Err(Exit::bad_args(text));
        }
    };
    check_range_flags(call)?;
    let mut delete = Delete::new(&key[..]);
    let mut warning = None;
    if let Some(end) = end {
        delete = delete.until(&end[..]);
        warning = (!call.switch("range")).then(|| {
            format!(
                "Warning: Keys between {} and {} will be deleted. Please interrupt the command within \
                 next 2 seconds to cancel. You can provide `--range` flag to avoid the delay.",
                quote(key),
                quote(end)
            )
        });
    }
    delete = match (call.switch("prefix"), call.switch("from-key")) {
        (true, _) => delete.prefix(),
        (_, true) => delete.from_key(),
        _ => delete,
    };
    if call.switch("prev-kv") {
        delete = delete.prev_kv();
    }
    Ok((delete.into_request(), warning))
}

pub(crate) async fn compaction(call: &mut Call) -> Result<(), Exit> {
    let revision = super::one_argument(call, "compaction command needs 1 argument")?;
    let revision = parse_int(revision, 10).map_err(Exit::error)?;
    let physical = call.switch("physical");
    let client = call.connect().await?;
    client.compact_request(pb::CompactionRequest { revision, physical }).await?;
    call.io.print(format!("compacted revision {revision}\n"))
}

#[cfg(test)]
mod tests {
    use crate::testing::TestServer;
    use api::etcdserverpb::range_request::{SortOrder, SortTarget};
    use api::etcdserverpb::{
        CompactionRequest, MemberListRequest, RangeRequest, RangeResponse, RangeStreamResponse,
        ResponseHeader,
    };
    use api::mvccpb::KeyValue;
    use fake_server::Outcome;
    use prost::Message as _;

    #[test]
    fn a_streamed_range_is_shown_as_a_whole() {
        let test_server = TestServer::start();
        let part = |key: &'static str, count| {
            let kvs = vec![KeyValue { key: key.into(), value: "1".into(), ..Default::default() }];
            // Only the first part has a header.
            let header = (key == "a").then(|| ResponseHeader { revision: 7, ..Default::default() });
            let range = RangeResponse { header, kvs, more: key == "b", count };
            RangeStreamResponse { range_response: Some(range) }.encode_to_vec()
        };
        for _ in 0..2 {
            let parts = Outcome::Respond(vec![part("a", 0), part("b", 9)]);
            test_server.server.queue_outcome("RangeStream", parts);
        }
        let get = |format| test_server.succeed(&["get", "a", "z", "--stream", "-w", format], "");
        assert_eq!(get("simple"), "a\n1\nb\n1\n");
        let fields = get("fields");
        assert!(fields.contains("\"Revision\" : 7\n"), "{fields}");
        assert!(fields.ends_with("\"More\" : true\n\"Count\" : 9\n"), "{fields}");
    }

    /// `--consistency s` must reach the server for both commands, because only serializable reads succeed without a
    /// quorum.
    #[test]
    fn the_consistency_flag_is_sent_by_get_and_member_list() {
        let test_server = TestServer::start();
        let server = &test_server.server;
        for consistency in ["l", "s"] {
            for words in [&["get", "a"][..], &["member", "list"]] {
                let words = [words, &["--consistency", consistency]].concat();
                test_server.succeed(&words, "");
            }
        }
        let reads = server.requests("Range").into_iter();
        let reads = reads.map(|read: RangeRequest| read.serializable);
        assert_eq!(reads.collect::<Vec<_>>(), [false, true]);
        let lists = server.requests("MemberList").into_iter();
        let lists = lists.map(|list: MemberListRequest| list.linearizable);
        assert_eq!(lists.collect::<Vec<_>>(), [true, false]);
    }

    #[test]
    fn the_sort_flags_are_sent_in_the_range_request() {
        let test_server = TestServer::start();
        for (order, sort_by, expected) in [
            ("ascend", "version", (SortOrder::Ascend, SortTarget::Version)),
            ("DESCEND", "create", (SortOrder::Descend, SortTarget::Create)),
            ("descend", "modify", (SortOrder::Descend, SortTarget::Mod)),
            ("Ascend", "VALUE", (SortOrder::Ascend, SortTarget::Value)),
        ] {
            test_server.succeed(&["get", "a", "--order", order, "--sort-by", sort_by], "");
            let sent: Vec<RangeRequest> = test_server.server.requests("Range");
            let sent = sent.last().map(|range| (range.sort_order(), range.sort_target()));
            assert_eq!(sent, Some(expected));
        }
    }

    #[test]
    fn a_physical_compaction_is_requested_by_its_flag() {
        let test_server = TestServer::start();
        for value in ["1", "2"] {
            test_server.server.put("a", value);
        }
        test_server.succeed(&["compaction", "2"], "");
        test_server.succeed(&["compaction", "3", "--physical"], "");
        let sent: Vec<CompactionRequest> = test_server.server.requests("Compact");
        let request = |revision, physical| CompactionRequest { revision, physical };
        assert_eq!(sent, [request(2, false), request(3, true)]);
    }
}
