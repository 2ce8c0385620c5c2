//! The audit log: a file with one JSON line for each change, login and first refusal, and for the reads that rules
//! select. [The manual](../../../../docs/audit-log.md) describes the lines.
//!
//! `write.rs` and `put.rs` create the lines of puts, deletions and transactions, `read.rs` those of reads, and
//! `call.rs` those of the other logged calls. `rules.rs` decides which requests are logged, `buffer.rs` collects the
//! lines, and `writer.rs` writes them to the file.
//!
//! Invariants:
//! - only the member that receives a request logs it, with one line, after the request is complete. The line can be
//!   lost if the buffer is full (see `buffer.rs`), or if the process crashes before it has written the line. A
//!   watch is logged when a watcher is requested, and not when it ends;
//! - the repetitions of a refusal have no lines, but a summary counts them (`overload/refusal_counts.rs`);
//! - no line contains a value or a password;
//! - no request waits for the disk.

mod automatic;
mod buffer;
mod call;
mod line;
mod put;
mod read;
mod request;
mod rules;
#[cfg(test)]
pub(crate) mod testing;
mod write;
mod writer;

pub(crate) use call::{PendingCall, describe_call, prefix_of_call};
pub use rules::RuleError;
pub(crate) use write::{WriteResponse, user_and_prefix_of_entry};

use crate::config::AuditSettings;
use crate::config::log::RotatingFile;
use crate::methods::Method;
use crate::overload::refusal_counts::{CommonPrefix, Refusal};
use api::etcdserverpb::PutResponse;
use buffer::{Buffer, Importance};
use bytes::Bytes;
use go::path_error_text;
use grpc::Status;
use line::{Fields, push_string};
use parking_lot::Mutex;
use request::{Class, Subject, add_result};
use rules::{LEASE_EXPIRY, Rules};
use server::{Credentials, ExpiredLease, Identity, Server};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use writer::Writer;

/// The reason why the audit log cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum AuditError {
    /// A rule is invalid.
    #[error("--audit-log-rules: {0}")]
    Rules(#[from] RuleError),
    /// The file cannot be opened or read.
    #[error("--audit-log: {0}")]
    File(String),
}

/// Checks the rules of an audit log as a start does, without opening its file.
///
/// # Errors
/// [`AuditError::Rules`].
pub fn check_audit_rules(settings: &AuditSettings) -> Result<(), AuditError> {
    Rules::parse(&settings.rules)?;
    Ok(())
}

/// The audit log of a member.
#[derive(Debug)]
pub(crate) struct AuditLog {
    rules: Rules,
    buffer: Arc<Buffer>,
    writer: Mutex<Writer>,
    /// The member, once it has started. It identifies users, and reports the keys of revoked leases.
    server: OnceLock<Server>,
}

impl AuditLog {
    /// Opens the file, and starts the thread that writes it. `member` is the name of this member, for each line.
    pub(crate) fn open(settings: AuditSettings, member: &str) -> Result<Arc<Self>, AuditError> {
        let AuditSettings { path, rules, rejects_on_error, rotation } = settings;
        let rules = Rules::parse(&rules)?;
        for (rule, reason) in rules.warnings() {
            // Manual (settings): The rule with this number applies literally, so lines can be missing.
            // Remedy: Correct `--audit-log-rules` as `reason` says.
            tracing::warn!(rule, reason, "a rule of the audit log is probably a mistake");
        }
        let buffer = Arc::new(Buffer::new(member, rejects_on_error));
        let writer = RotatingFile::open(&path, rotation)
            .and_then(|file| Writer::start(Arc::clone(&buffer), file))
            .map_err(|error| AuditError::File(path_error_text("open", &path, &error)))?;
        let (writer, server) = (Mutex::new(writer), OnceLock::new());
        Ok(Arc::new(Self { rules, buffer, writer, server }))
    }

    /// Connects the log to the started member. From then on, the log records the leases that expire while this member
    /// is the leader, and the membership changes that this member makes by itself.
    pub(crate) fn attach_server(self: &Arc<Self>, server: &Server) {
        // The log has a strong reference to the server, so the server's callback needs a weak one to avoid a cycle.
        let log = Arc::downgrade(self);
        server.observe_expired_leases(move |lease| {
            if let Some(log) = log.upgrade() {
                log.lease_expired(&lease);
            }
        });
        let log = Arc::downgrade(self);
        server.observe_automatic_changes(move |change, result| {
            if let Some(log) = log.upgrade() {
                log.automatic_change(change, result);
            }
        });
        // `set` fails only if it is called twice, and a log has only one member.
        let _ = self.server.set(server.clone());
    }

    fn server(&self) -> Option<&Server> {
        self.server.get()
    }

    /// Returns the log for the requests of a connection. `certificate` is the common name in the client's certificate.
    pub(crate) fn client(
        self: &Arc<Self>,
        address: Option<SocketAddr>,
        certificate: Option<&str>,
    ) -> Arc<AuditedClient> {
        let ip_address = address.map(|address| address.ip());
        let mut fields = b",\"client\":".to_vec();
        // A client without an address, such as one on a unix socket, is written as `@`, as in the server's log.
        let address = address.map_or_else(|| "@".to_owned(), |address| address.to_string());
        push_string(&mut fields, &address);
        if let Some(name) = certificate {
            // `after_first` continues a JSON object that already has fields.
            Fields::after_first(&mut fields).text("certificate", name);
        }
        Arc::new(AuditedClient { log: Arc::clone(self), fields, ip_address })
    }

    /// Adds the line of an expired lease, if the rules select it. No client has requested the deletion of the lease's
    /// keys, so the line names the user who created the lease.
    fn lease_expired(&self, lease: &ExpiredLease) {
        let user = lease.creator.as_deref();
        let subject = Subject {
            user: user.unwrap_or_default().as_bytes(),
            method: LEASE_EXPIRY,
            class: Class::Change,
            is_denied: false,
        };
        let mut decision = self.rules.decide(&subject);
        // An empty range end means a single key.
        lease.keys.iter().for_each(|key| decision.add_key(key, b""));
        if !decision.is_logged() {
            return;
        }
        // `Importance::Low`: the line is dropped if the buffer is full. `--audit-log-on-error=reject` stops the changes
        // of clients, but not the expiry of leases, so these lines could otherwise fill the memory.
        self.buffer.add(Importance::Low, |fields| {
            match user {
                Some(user) => fields.text("user", user),
                // Members do not store the creator, so it is unknown for leases that were granted before this member
                // started.
                None => fields.null("user"),
            };
            fields.text("method", LEASE_EXPIRY).id("lease", lease.id.cast_unsigned());
            call::add_deleted_keys(fields, &lease.keys);
            add_result(fields, Ok(lease.revision));
        });
    }

    /// Returns the number of lines that were dropped since the start, because the file could not be written in time.
    pub(crate) fn lost_lines(&self) -> u64 {
        self.buffer.lost()
    }

    /// Returns the error with which changes are rejected, while they are.
    pub(crate) fn rejection(&self) -> Option<String> {
        self.buffer.check().err().map(|status| status.message.into_owned())
    }

    /// Writes the remaining lines and the final `stop` line. Lines that are added later are ignored.
    pub(crate) fn close(&self) {
        self.writer.lock().stop();
    }
}

/// The audit log for the requests of one connection.
#[derive(Debug)]
pub(crate) struct AuditedClient {
    log: Arc<AuditLog>,
    /// The fields with the address and the certificate of the client, each with a comma before it.
    fields: Vec<u8>,
    ip_address: Option<IpAddr>,
}

/// The client of a request, with its credentials.
#[derive(Debug)]
pub(crate) struct Requester {
    pub client: Arc<AuditedClient>,
    pub credentials: Credentials,
}

impl Requester {
    /// Returns the identity of the client:
    /// - with valid credentials, the identity of their user;
    /// - with an invalid token, the default identity, which has no user;
    /// - `None`, if the member has not started, or has not yet applied the login that issued the token.
    fn identity(&self) -> Option<Identity> {
        let identity = self.client.log.server()?.identify_now(&self.credentials)?;
        Some(identity.unwrap_or_default())
    }
}

impl AuditedClient {
    /// Returns an error if changes are rejected because the file cannot be written.
    pub(crate) fn check_log_writable(&self) -> Result<(), Status> {
        self.log.buffer.check()
    }

    /// Counts a refusal that the rules have selected. Returns true if it needs no line, because it repeats an earlier one.
    #[cold]
    fn is_repetition(
        &self,
        user: &str,
        method: Method,
        prefix: &CommonPrefix,
        error: &Status,
    ) -> bool {
        let prefix = prefix.as_bytes();
        self.log.buffer.is_repetition(Refusal {
            user,
            address: self.ip_address,
            method,
            prefix,
            error,
        })
    }
}

impl Drop for AuditLog {
    fn drop(&mut self) {
        self.close();
    }
}

/// Returns a function with which `tests/budget` counts the instructions for logging a put. It executes no put.
///
/// Opens an audit log. Each call of the returned function adds the line of a successful put to that log. Its arguments
/// are the encoded `InternalRaftRequest` and the response.
///
/// # Errors
/// If the log cannot be opened.
pub fn audited_put(settings: AuditSettings) -> Result<impl Fn(&Bytes, &PutResponse), AuditError> {
    let client =
        AuditLog::open(settings, "default")?.client(Some(([127, 0, 0, 1], 40_000).into()), None);
    Ok(move |entry: &Bytes, response: &PutResponse| {
        client.write_completed(Method::Put, entry, Ok(response));
    })
}

#[cfg(test)]
mod tests {
    use super::testing::{TestLog, settings};
    use super::*;
    use crate::grpc::handler::CallReplies;
    use crate::testing::Member;
    use api::etcdserverpb::compare::CompareResult;
    use api::etcdserverpb::request_op::Request;
    use api::etcdserverpb::watch_request::RequestUnion;
    use api::etcdserverpb::{
        Compare, InternalRaftRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest,
        RangeRequest, RequestOp, TxnRequest, WatchCreateRequest, WatchRequest,
    };
    use api::quoratepb::{HistoryRequest, ListRequest, SearchRequest};
    use futures_util::stream::{self, StreamExt as _};
    use http::HeaderMap;
    use prost::Message as _;
    use server::Config;
    use server::config::RequestConfig;

    fn put(key: &'static str, lease: i64) -> PutRequest {
        PutRequest { key: key.into(), lease, ..PutRequest::default() }
    }

    fn range(key: &'static str) -> RequestOp {
        let range = RangeRequest { key: key.into(), ..RangeRequest::default() };
        RequestOp { request: Some(Request::RequestRange(range)) }
    }

    /// Returns a transaction that compares the key `-`. If `succeeds`, it then puts `written` and reads `read`.
    /// Otherwise, it reads `other`.
    fn txn(succeeds: bool, [written, read, other]: [&'static str; 3]) -> Vec<u8> {
        let put = RequestOp { request: Some(Request::RequestPut(put(written, 0))) };
        // The key does not exist, so its version is 0.
        let result = if succeeds { CompareResult::Equal } else { CompareResult::Greater }.into();
        let txn = TxnRequest {
            compare: vec![Compare { key: "-".into(), result, ..Compare::default() }],
            success: vec![put, range(read)],
            failure: vec![range(other)],
        };
        txn.encode_to_vec()
    }

    /// Returns a transaction without comparisons, in which each of the two branches reads one key.
    fn read_only_txn([success, failure]: [&'static str; 2]) -> Vec<u8> {
        let (success, failure) = (vec![range(success)], vec![range(failure)]);
        TxnRequest { success, failure, ..TxnRequest::default() }.encode_to_vec()
    }

    /// Returns a transaction that compares a key, and puts another one if `written` is set.
    fn comparing_txn(compared: &'static str, written: Option<&'static str>) -> Vec<u8> {
        let put = |key| RequestOp { request: Some(Request::RequestPut(put(key, 0))) };
        let compare = vec![Compare { key: compared.into(), ..Compare::default() }];
        let success = written.map(put).into_iter().collect();
        TxnRequest { compare, success, failure: Vec::new() }.encode_to_vec()
    }

    fn watch(key: &'static str) -> Vec<u8> {
        let create = WatchCreateRequest { key: key.into(), ..WatchCreateRequest::default() };
        WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }.encode_to_vec()
    }

    #[test]
    fn the_error_of_a_file_that_cannot_be_opened_has_its_path() {
        let folder = tempfile::tempdir().expect("a temporary folder can be created");
        let error =
            AuditLog::open(settings(folder.path(), ""), "m").expect_err("the path is a directory");
        let expected = format!("--audit-log: open {}: is a directory", folder.path().display());
        assert_eq!(error.to_string(), expected);
    }

    #[test]
    fn a_client_without_an_address_is_logged_as_an_at_sign() {
        let test = TestLog::open("");
        let request = InternalRaftRequest { put: Some(put("a", 0)), ..<_>::default() };
        let client = test.log.client(None, None);
        let response = PutResponse { header: Some(<_>::default()), ..<_>::default() };
        client.write_completed(Method::Put, &request.encode_to_vec().into(), Ok(&response));
        let text = test.text();
        assert!(text.contains(r#","client":"@","method":"Put","#), "{text}");
    }

    /// Lines of expired leases are dropped when the buffer is full. Rejecting changes on this member does not limit
    /// their number, because other members continue to grant leases.
    #[test]
    fn lines_of_expired_leases_need_limited_memory() {
        let _limit = buffer::AUDIT_BUFFER_BYTES_MAX.set(4096);
        let test = TestLog::open("");
        let mut log = Arc::into_inner(test.log).expect("the test is the only owner of the log");
        // No thread writes the lines of this buffer. `true` stands for `--audit-log-on-error=reject`.
        log.buffer = Arc::new(Buffer::new("m", true));
        let keys = vec!["k".repeat(1000).into()];
        let lease = ExpiredLease { id: 7, creator: None, keys, revision: 2 };
        (0..10).for_each(|_| log.lease_expired(&lease));
        // Four lines of a little more than 1,000 bytes fill the buffer, and the other six are dropped.
        assert_eq!((log.buffer.take_now().len() / 1000, log.lost_lines()), (4, 6));
    }

    /// A request is logged if any of its keys matches the rule. If only some keys counted, a client could hide its
    /// access to a key by adding other keys to the same request.
    #[tokio::test]
    async fn rules_consider_all_keys_that_a_request_reads_or_changes() {
        let config = Config {
            requests: RequestConfig { audit_leases: true, ..<_>::default() },
            ..Config::default()
        };
        let member = Member::start_with(config).await;
        let test = TestLog::open("log prefix=/s/; skip");
        test.log.attach_server(&member.server);
        let caller = test.caller();
        let history = |key: &'static str| HistoryRequest { key: key.into(), ..<_>::default() };
        let list = |prefix: &'static str| ListRequest { prefix: prefix.into(), ..<_>::default() };
        let search =
            |prefix: &'static str| SearchRequest { prefix: prefix.into(), ..<_>::default() };
        for (method, request) in [
            (Method::Txn, txn(true, ["a", "/s/b", "c"])),
            (Method::Txn, txn(false, ["a", "b", "/s/c"])),
            (Method::Txn, txn(true, ["a", "b", "/s/c"])),
            (Method::Txn, txn(false, ["/s/a", "/s/b", "c"])),
            (Method::Txn, read_only_txn(["a", "/s/b"])),
            (Method::Txn, read_only_txn(["a", "b"])),
            (Method::Txn, comparing_txn("/s/a", Some("b"))),
            (Method::Txn, comparing_txn("/s/a", None)),
            (Method::Txn, comparing_txn("a", Some("b"))),
            (Method::Watch, watch("/s/a")),
            (Method::Watch, watch("a")),
            (Method::ExploreHistory, history("/s/a").encode_to_vec()),
            (Method::ExploreHistory, history("a").encode_to_vec()),
            (Method::ExploreList, list("/").encode_to_vec()),
            (Method::ExploreList, list("/a").encode_to_vec()),
            (Method::ExploreSearch, search("/s").encode_to_vec()),
            (Method::ExploreSearch, search("a").encode_to_vec()),
            (Method::LeaseGrant, LeaseGrantRequest { id: 7, ttl: 600 }.encode_to_vec()),
            (Method::Put, put("d", 7).encode_to_vec()),
            (Method::Put, put("/s/d", 7).encode_to_vec()),
            (Method::LeaseRevoke, LeaseRevokeRequest { id: 7 }.encode_to_vec()),
        ] {
            let requests = stream::iter([Ok(request.into())]).boxed();
            match member.grpc.call(method, &HeaderMap::new(), &caller, requests).await {
                Ok(CallReplies::One(_)) => {}
                // A watcher is created when its first response is requested.
                Ok(CallReplies::Stream(mut replies)) => {
                    let first = replies.next().await;
                    assert!(first.is_some_and(|reply| reply.is_ok()), "{method:?}");
                }
                Err(status) => panic!("{method:?}: {status}"),
            }
        }
        for key in ["e", "/s/e"] {
            let lease = ExpiredLease { id: 8, creator: None, keys: vec![key.into()], revision: 9 };
            test.log.lease_expired(&lease);
        }
        let lines = test.lines();
        // Cut each line before the first of the fields `request`, `revision` and `result`.
        let line_starts =
            lines.iter().map(|line| line.split_once(",\"re").map_or(&**line, |(start, _)| start));
        // Only the requests that access a key under `/s/` have a line. A transaction with a put accesses its compared
        // keys and those of the executed branch. For one without a put, both branches count.
        let expected = [
            r#""Txn","keys":[{"op":"read","key":"-"},{"op":"put","key":"a"},{"op":"read","key":"/s/b"}]"#,
            r#""Txn","keys":[{"op":"read","key":"-"},{"op":"read","key":"/s/c"}]"#,
            r#""Txn","keys":[{"op":"read","key":"a"},{"op":"read","key":"/s/b"}]"#,
            r#""Txn","keys":[{"op":"read","key":"/s/a"},{"op":"put","key":"b"}]"#,
            r#""Txn","keys":[{"op":"read","key":"/s/a"}]"#,
            r#""Watch","keys":[{"op":"read","key":"/s/a"}]"#,
            r#""History""#,
            r#""List""#,
            r#""Search""#,
            r#""Put","keys":[{"op":"put","key":"/s/d"}]"#,
            r#""LeaseRevoke""#,
            r#""LeaseExpiry","lease":"8","keys":[{"op":"delete","key":"/s/e"}]"#,
        ];
        assert_eq!(line_starts.collect::<Vec<_>>(), expected, "{lines:?}");
        member.server.stop().await;
    }
}
