//! `usage`: shows how much space in the store the keys with each prefix use, as `du` does for folders.

use super::top::statistics_error_text;
use crate::command::Call;
use crate::exit::Exit;
use crate::one_tenant;
use crate::output::StorageList;
use api::quoratepb::{StorageRequest, StorageResponse};
use bytes::Bytes;
use client::{Client, Code, Error};
use usage::storage::measure;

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
    let client = one_tenant::connect(call, &prefix).await?;
    let response = measure(StorageRequest { prefix, limit, depth }, |request| {
        request_storage(&client, request)
    })
    .await;
    let response = response.map_err(|error| Exit::error(statistics_error_text(&error)))?;
    call.show(&StorageList(response))
}

/// Sends the request. If the member does not implement it, tries each endpoint in turn: in a mixed cluster, the members
/// that run etcd lack this method. Any other error ends the search.
async fn request_storage(
    client: &Client,
    request: StorageRequest,
) -> Result<StorageResponse, Error> {
    let mut response = client.admin().storage(&request).await;
    for endpoint in client.endpoints() {
        if !matches!(response, Err(Error::Other { code: Code::Unimplemented, .. })) {
            break;
        }
        response = client.at(endpoint)?.admin().storage(&request).await;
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
