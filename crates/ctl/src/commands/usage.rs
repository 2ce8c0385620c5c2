//! `usage`: shows how much space in the store the keys with each prefix use, as `du` does for folders.

use super::top::statistics_error_text;
use crate::command::Call;
use crate::exit::Exit;
use crate::output::StorageList;
use api::quoratepb::{Storage, StorageRequest, StorageResponse};
use bytes::Bytes;
use client::{Client, Code, Error};
use std::cmp::Reverse;

/// Maximum number of levels (parts between slashes) by which `usage` descends into a prefix that all keys share. Each
/// level needs a request, and a key can have a million slashes.
const SKIPPED_LEVELS_MAX: usize = 32;

/// Runs `usage`. `call` contains the parsed command line.
pub(crate) async fn usage(call: &mut Call) -> Result<(), Exit> {
    let prefix = match &call.args[..] {
        [] => Bytes::new(),
        [prefix] => Bytes::copy_from_slice(prefix),
        _ => return Err(Exit::bad_args("usage accepts at most one prefix")),
    };
    let (depth, limit) = (call.number("depth"), call.number("limit"));
    if depth < 0 || limit < 1 {
        return Err(Exit::bad_flag_value("--limit must be at least 1, and --depth at least 0"));
    }
    let client = call.connect().await?;
    let response = measure(&client, StorageRequest { prefix, limit, depth }).await;
    let response = response.map_err(|error| Exit::error(statistics_error_text(&error)))?;
    call.show(&StorageList(response))
}

/// Returns the rows to show. A `depth` of 0, the default, selects the level automatically: while there is only one
/// folder, such as `/registry/`, its row is replaced by the rows of its content.
async fn measure(client: &Client, mut request: StorageRequest) -> Result<StorageResponse, Error> {
    let mut response = request_storage(client, &request).await?;
    // The single keys beside the replaced folders, such as `compact_rev_key` of Kubernetes.
    let mut outer_keys = Vec::new();
    let outer_prefix = request.prefix.clone();
    for _ in 0..SKIPPED_LEVELS_MAX {
        // A key can end with a slash, and so be equal to the requested prefix. Its row then repeats that prefix, and
        // another request would have the same response.
        let should_descend = |folder: &Bytes| request.depth == 0 && *folder != request.prefix;
        let Some(folder) = only_folder(&response).filter(should_descend) else { break };
        outer_keys.extend(response.rows.drain(..).filter(|row| row.prefix != folder));
        request.prefix = folder;
        response = request_storage(client, &request).await?;
    }
    for key in outer_keys {
        let total = response.total.get_or_insert_default();
        total.prefix = outer_prefix.clone();
        total.keys += key.keys;
        total.bytes += key.bytes;
        total.old_revisions += key.old_revisions;
        total.old_bytes += key.old_bytes;
        response.rows.push(key);
    }
    response.rows.sort_by_key(|row| Reverse(row.bytes + row.old_bytes));
    response.rows.truncate(usize::try_from(request.limit).unwrap_or(usize::MAX));
    Ok(response)
}

/// Returns the prefix of the largest row, if it is the only folder, and the rows count all keys. Ignores the reserved keys.
fn only_folder(response: &StorageResponse) -> Option<Bytes> {
    let mut others = response.rows.iter().filter(|row| row.prefix != usage::reserved::KEYS_START);
    let (largest, total) = (others.next()?, response.total.as_ref()?);
    let records = |row: &Storage| row.keys + row.old_revisions;
    let is_folder = |row: &Storage| row.prefix.ends_with(b"/");
    let covers_all_keys = response.rows.iter().map(records).sum::<i64>() == records(total);
    (covers_all_keys && is_folder(largest) && !others.any(is_folder))
        .then(|| largest.prefix.clone())
}

/// Sends the request. If the member does not implement it, tries each endpoint in turn: in a mixed cluster, the members
/// that run etcd lack this method. Any other error ends the search.
async fn request_storage(
    client: &Client,
    request: &StorageRequest,
) -> Result<StorageResponse, Error> {
    let mut response = client.admin().storage(request).await;
    for endpoint in client.endpoints() {
        if !matches!(response, Err(Error::Other { code: Code::Unimplemented, .. })) {
            break;
        }
        response = client.at(endpoint)?.admin().storage(request).await;
    }
    response
}

#[cfg(test)]
mod tests {
    use crate::testing::TestServer;
    use api::Code;
    use api::quoratepb::{Storage, StorageRequest, StorageResponse};
    use fake_server::Outcome;

    /// Returns a row with `old` old revisions of 100 bytes each.
    fn storage(prefix: &'static [u8], keys: i64, bytes: i64, old: i64) -> Storage {
        Storage { prefix: prefix.into(), keys, bytes, old_revisions: old, old_bytes: 100 * old }
    }

    fn response() -> Outcome {
        let rows = vec![storage(b"/app/jobs/", 20_000, 5_000_000, 7), storage(b"/\xff\n", 1, 9, 0)];
        let total = Some(storage(b"/", 20_010, 5_000_509, 9));
        Outcome::message(&StorageResponse { header: None, rows, total })
    }

    #[test]
    fn prefixes_are_listed_with_their_sizes() {
        let test_server = TestServer::start();
        test_server.server.queue_outcome("Storage", response());
        let output = test_server.succeed(&["usage", "/", "--depth", "2", "--limit", "2"], "");
        let want = "  SIZE   KEYS  OLD-SIZE  OLD-REVISIONS  PREFIX\n\
                    5.0 MB  20000     700 B              7  /app/jobs/\n   \
                       9 B      1       0 B              0  \"/\\xff\\n\"\n \
                     500 B      9     200 B              2  (other)\n\
                    5.0 MB  20010     900 B              9  (total)\n";
        assert_eq!(output, want);
        let sent: Vec<StorageRequest> = test_server.server.requests("Storage");
        assert_eq!(sent, [StorageRequest { prefix: "/".into(), limit: 2, depth: 2 }]);
    }

    #[test]
    fn the_common_prefix_of_all_keys_is_skipped() {
        let test_server = TestServer::start();
        let single_row = |prefix| {
            let (rows, total) = (vec![storage(prefix, 2, 9, 1)], Some(storage(b"", 2, 9, 1)));
            Outcome::message(&StorageResponse { header: None, rows, total })
        };
        for response in [single_row(b"/"), single_row(b"/registry/"), response(), single_row(b"/")]
        {
            test_server.server.queue_outcome("Storage", response);
        }
        assert!(test_server.succeed(&["usage"], "").contains("/app/jobs/"));
        let requests: Vec<StorageRequest> = test_server.server.requests("Storage");
        let prefixes: Vec<&[u8]> = requests.iter().map(|request| &request.prefix[..]).collect();
        assert_eq!(prefixes, [&b""[..], b"/", b"/registry/"]);
        // With `--depth`, the single row of the last response is shown.
        assert!(test_server.succeed(&["usage", "--depth", "1"], "").contains("  /\n"));
    }

    #[test]
    fn a_key_beside_the_only_folder_does_not_hide_its_content() {
        let test_server = TestServer::start();
        for (rows, total) in [
            (
                vec![storage(b"/", 5, 90, 0), storage(b"compact_rev_key", 1, 20, 0)],
                storage(b"", 6, 110, 0),
            ),
            (
                vec![storage(b"/pods/", 4, 80, 0), storage(b"/jobs/", 1, 10, 0)],
                storage(b"/", 5, 90, 0),
            ),
        ] {
            let response = StorageResponse { header: None, rows, total: Some(total) };
            test_server.server.queue_outcome("Storage", Outcome::message(&response));
        }
        let output = test_server.succeed(&["usage"], "");
        let names: Vec<&str> = output.lines().filter_map(|line| line.rsplit(' ').next()).collect();
        assert_eq!(names, ["PREFIX", "/pods/", "compact_rev_key", "/jobs/", "(total)"]);
        assert!(output.contains("110 B     6"), "{output}");
    }

    #[test]
    fn the_table_format_has_a_cell_for_each_figure_and_the_prefix() {
        let test_server = TestServer::start();
        let rows = vec![storage(b"/app/", 1, 9, 2)];
        let response = StorageResponse { rows, ..StorageResponse::default() };
        test_server.server.queue_outcome("Storage", Outcome::message(&response));
        let table = test_server.succeed(&["usage", "-w", "table"], "");
        // The table has five lines: the top border, the headings, a separator, the row, and the bottom border.
        let lines: Vec<&str> = table.lines().collect();
        let cells: Vec<&str> = lines[3].split('\u{2502}').map(str::trim).collect();
        assert_eq!(cells, ["", "9 B", "1", "200 B", "2", "/app/", ""]);
        assert_eq!(lines.len(), 5, "{table}");
    }

    #[test]
    fn json_has_base64_prefixes_and_exact_numbers() {
        let test_server = TestServer::start();
        test_server.server.queue_outcome("Storage", response());
        let output = test_server.succeed(&["usage", "-w", "json"], "");
        let start = r#"{"rows":[{"prefix":"L2FwcC9qb2JzLw==","keys":20000,"bytes":5000000,"old_revisions":7,"#;
        assert!(output.starts_with(start), "{output}");
    }

    #[test]
    fn a_request_that_is_not_implemented_is_repeated_once_for_each_endpoint() {
        let test_server = TestServer::start();
        let not_implemented = || Outcome::FailWith(Code::Unimplemented, "unknown service");
        test_server.server.queue_outcome("Storage", not_implemented());
        test_server.server.queue_outcome("Storage", response());
        assert!(test_server.succeed(&["usage"], "").contains("/app/jobs/"));
        for _ in 0..2 {
            test_server.server.queue_outcome("Storage", not_implemented());
        }
        let result = test_server.run(&["usage"], "");
        assert!(
            result.code == 1 && result.errors.contains("has no usage statistics"),
            "{result:?}"
        );
    }

    #[test]
    fn invalid_arguments_are_rejected() {
        let test_server = TestServer::start();
        // Each row has the command line, the exit code and the error.
        for (words, code, text) in [
            (&["usage", "a", "b"][..], 128, "usage accepts at most one prefix"),
            (&["usage", "--depth", "-1"], 4, "--limit must be at least 1, and --depth at least 0"),
            (&["usage", "--limit", "0"], 4, "--limit must be at least 1, and --depth at least 0"),
        ] {
            let result = test_server.run(words, "");
            assert_eq!((result.code, result.errors), (code, format!("Error: {text}\n")));
        }
    }
}
