//! Tests of the Explore service (list, search, history and undo) with a running member. The selection of keys has its
//! own tests in the crate `mvcc`.

use super::*;
use crate::call::caller::Caller;
use crate::methods::Method;
use crate::services::{auth, kv, lease};
use crate::testing::Member;
use api::authpb::permission::Type;
use api::authpb::{Permission, UserAddOptions};
use api::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserAddRequest,
    AuthUserGrantRoleRequest, CompactionRequest, DeleteRangeRequest, LeaseGrantRequest,
    LeaseRevokeRequest, PutRequest, RangeRequest,
};
use api::mvccpb::KeyValue;
use api::quoratepb::undo_request::BusyKeys;
use api::quoratepb::{
    HistoryRequest, ListRequest, SearchRequest, SearchResponse, SkippedKeys, UndoRequest,
    UndoResponse,
};
use bytes::Bytes;
use futures_util::StreamExt as _;
use grpc::Code;
use server::Config;
use server::config::{AuthConfig, RaftConfig, RequestConfig};
use std::collections::{BTreeMap, BTreeSet};
use testkit::Rng;

/// A member, and a client without a user.
struct Test {
    member: Member,
    caller: Caller,
}

impl Test {
    async fn start_with(config: Config) -> Self {
        Self { member: Member::start_with(config).await, caller: Caller::default() }
    }

    async fn start() -> Self {
        Self::start_with(Config::default()).await
    }

    async fn call(&self) -> Call<'_> {
        self.member.call(&self.caller, Method::ExploreList).await
    }

    /// Puts a key, and returns the new revision. A `lease` of 0 means none.
    async fn put(&self, key: &str, value: &str, lease: i64) -> i64 {
        let (key, value) = (key.to_owned().into(), value.to_owned().into());
        let put = PutRequest { key, value, lease, ..PutRequest::default() };
        let response = kv::put_async(self.call().await, put).await.expect("a valid request");
        response.header.expect("the response has a header").revision
    }

    async fn delete(&self, key: &str) {
        let delete = DeleteRangeRequest { key: key.to_owned().into(), ..<_>::default() };
        kv::delete_range_async(self.call().await, delete).await.map(drop).expect("a valid request");
    }

    /// Returns all keys with their values.
    async fn all(&self) -> Vec<KeyValue> {
        let (key, range_end) = ("\0".into(), "\0".into());
        let range = RangeRequest { key, range_end, ..RangeRequest::default() };
        kv::range_async(self.call().await, range).await.expect("a valid request").into_whole().kvs
    }

    async fn compact(&self, revision: i64) {
        let compaction = CompactionRequest { revision, physical: true };
        kv::compact(self.call().await, compaction).await.expect("a valid request");
    }

    async fn undo(&self, request: UndoRequest) -> Result<UndoResponse, Status> {
        Ok(undo(self.call().await, request).await?.response)
    }
}

/// Returns a request that restores all keys to their state at `revision`.
fn undo_all(revision: i64) -> UndoRequest {
    UndoRequest { key: "\0".into(), range_end: "\0".into(), revision, ..UndoRequest::default() }
}

fn values(kvs: Vec<KeyValue>) -> BTreeMap<Bytes, Bytes> {
    kvs.into_iter().map(|kv| (kv.key, kv.value)).collect()
}

#[tokio::test]
async fn an_undo_restores_all_keys_in_several_transactions() {
    let test = Test::start_with(Config {
        requests: RequestConfig { max_txn_ops: 3, ..<_>::default() },
        ..Config::default()
    })
    .await;
    let (mut random, mut states) = (Rng::new(1), BTreeMap::new());
    for _ in 0..60 {
        let key = random.pick(&["a", "a/b", "a/c", "b", "b//", "c", "d", "e", "f"]);
        match random.one_in(3) {
            true => test.delete(key).await,
            false => drop(test.put(key, random.pick(&["1", "2"]), 0).await),
        }
        states.insert(test.member.server.revision(), values(test.all().await));
    }
    for (revision, state) in states {
        let before = values(test.all().await);
        let preview = test
            .undo(UndoRequest { dry_run: true, ..undo_all(revision) })
            .await
            .expect("the dry run succeeds");
        assert_eq!(values(test.all().await), before, "a dry run changes nothing");
        let unchanged_since = preview.header.expect("the response has a header").revision;
        let request = UndoRequest { unchanged_since, ..undo_all(revision) };
        let undone = test.undo(request).await.expect("no other client changes keys");
        assert_eq!(values(test.all().await), state, "revision {revision}");
        assert_eq!((undone.puts, undone.deletes), (preview.puts, preview.deletes));
        assert_eq!(undone.changes, preview.changes);
        let different =
            before.keys().chain(state.keys()).filter(|key| before.get(*key) != state.get(*key));
        let different: BTreeSet<_> = different.collect();
        assert_eq!(undone.changes.len(), different.len());
        assert_eq!(BTreeSet::from_iter(undone.changes.iter().map(|change| &change.key)), different);
        assert!(undone.changes.is_sorted_by_key(|change| change.create_revision));
        let header = undone.header.expect("the response has a header");
        assert_eq!(header.revision, test.member.server.revision());
    }
    test.member.server.stop().await;
}

#[tokio::test]
async fn an_undo_is_rejected_if_it_is_invalid_or_a_key_is_newer_than_unchanged_since() {
    let test = Test::start().await;
    let first = test.put("a", "1", 0).await;
    let second = test.put("b", "2", 0).await;
    let request = UndoRequest { unchanged_since: first, ..undo_all(first) };
    let rejected = test.undo(request.clone()).await.expect_err("a key has changed");
    assert_eq!(rejected.code, Code::Aborted);
    assert!(rejected.message.contains("\"b\" has changed after revision 2"), "{rejected}");
    let request = UndoRequest { unchanged_since: second, ..request };
    assert_eq!(test.undo(request).await.map(|undone| undone.deletes), Ok(1));
    let request = UndoRequest { unchanged_since: i64::MAX, ..undo_all(second) };
    assert_eq!(test.undo(request).await.map(|undone| undone.puts), Ok(1));
    for (request, error) in [
        (UndoRequest { key: Bytes::new(), ..undo_all(2) }, api::Error::EmptyKey),
        (undo_all(99), api::Error::FutureRev),
    ] {
        assert_eq!(test.undo(request).await, Err(error.into()));
    }
    let rejected = test.undo(undo_all(0)).await.expect_err("a revision is necessary");
    assert_eq!(rejected.code, Code::InvalidArgument);
    test.member.server.stop().await;
}

fn skipped(keys: &[&'static str]) -> SkippedKeys {
    let keys: Vec<Bytes> = keys.iter().map(|key| Bytes::from(*key)).collect();
    SkippedKeys { count: signed(keys.len() as u64), keys }
}

#[tokio::test]
async fn busy_keys_are_left_out_or_overwritten_on_request() {
    let test = Test::start().await;
    test.put("deleted", "old", 0).await;
    let revision = test.put("quiet", "old", 0).await;
    let before = values(test.all().await);
    let unchanged_since = test.put("quiet", "new", 0).await;
    test.put("created", "new", 0).await;
    test.delete("deleted").await;
    let request = |busy_keys: BusyKeys| UndoRequest {
        unchanged_since,
        busy_keys: busy_keys.into(),
        ..undo_all(revision)
    };
    let undone = test.undo(request(BusyKeys::Skip)).await.expect("busy keys are no error");
    assert_eq!((undone.puts, undone.deletes), (1, 0));
    assert_eq!(undone.busy, Some(skipped(&["created", "deleted"])));
    let undone = test.undo(request(BusyKeys::Overwrite)).await.expect("busy keys are no error");
    assert_eq!((undone.busy, values(test.all().await)), (None, before));
    test.member.server.stop().await;
}

#[tokio::test]
async fn the_undo_of_a_range_changes_locks_only_on_request() {
    let test = Test::start().await;
    for id in [0xa, 0xb] {
        let grant = LeaseGrantRequest { id, ttl: 1000 };
        lease::grant(test.call().await, grant).await.expect("the lease is new");
    }
    test.put("lock/a", "", 0xa).await;
    let revision = test.put("leader", "a", 0xa).await;
    let old = values(test.all().await);
    test.delete("lock/a").await;
    test.delete("leader").await;
    test.put("lock/b", "", 0xb).await;
    test.put("leader", "b", 0xb).await;
    let held = test.all().await;
    for dry_run in [true, false] {
        let undone = test.undo(UndoRequest { dry_run, ..undo_all(revision) }).await;
        let locks = undone.expect("locks are no error").locks;
        assert_eq!(locks, Some(skipped(&["lock/b", "lock/a", "leader"])));
        assert_eq!(test.all().await, held);
    }
    let undone = test.undo(UndoRequest { include_locks: true, ..undo_all(revision) }).await;
    assert_eq!((undone.map(|undone| undone.locks), values(test.all().await)), (Ok(None), old));
    test.member.server.stop().await;
}

#[tokio::test]
async fn an_undo_counts_all_changes_but_lists_only_one_page() {
    let _limit = KEYS_PAGE_BYTES.set(1);
    let test = Test::start().await;
    let revision = test.put("a", "1", 0).await;
    for key in ["a", "b", "c"] {
        test.put(key, "2", 0).await;
    }
    let undone = test.undo(undo_all(revision)).await.expect("no other client changes keys");
    assert_eq!((undone.puts, undone.deletes, undone.changes.len()), (1, 2, 1));
    test.member.server.stop().await;
}

/// A put can store a value of almost the maximum size of a request. The transaction that restores such a value is
/// larger than the put, and exceeds the limit.
#[tokio::test]
async fn the_error_of_a_value_that_is_too_large_names_its_key() {
    let test = Test::start_with(Config {
        requests: RequestConfig { max_request_bytes: 2000, ..<_>::default() },
        ..Config::default()
    })
    .await;
    let revision = test.put("large", &"v".repeat(1960), 0).await;
    test.put("large", "", 0).await;
    let rejected = test.undo(undo_all(revision)).await.expect_err("the value is too large");
    assert!(rejected.message.contains("\"large\" is too large"), "{rejected}");
    assert!(rejected.message.contains("--max-request-bytes"), "{rejected}");
    test.member.server.stop().await;
}

/// A key that still exists keeps its current lease. A deleted key is attached to its old lease again, if that lease
/// still exists.
#[tokio::test]
async fn an_undo_attaches_keys_only_to_existing_leases() {
    let test = Test::start().await;
    for id in 1..=3 {
        let grant = LeaseGrantRequest { id, ttl: 1000 };
        lease::grant(test.call().await, grant).await.expect("the lease is new");
    }
    test.put("changed", "old", 1).await;
    test.put("deleted", "old", 2).await;
    let revision = test.put("expired", "old", 3).await;
    test.put("changed", "new", 2).await;
    test.delete("deleted").await;
    lease::revoke(test.call().await, LeaseRevokeRequest { id: 3 }).await.expect("the lease exists");
    // The lease of "expired" is gone. Such a key can be a lock. If the undo restored it without a lease, the lock would
    // never expire. So the undo of a range omits the key, and only an undo of this single key restores it.
    assert_eq!(test.undo(undo_all(revision)).await.map(|undone| undone.puts), Ok(2));
    let single = UndoRequest { key: "expired".into(), revision, ..UndoRequest::default() };
    assert_eq!(test.undo(single).await.map(|undone| undone.puts), Ok(1));
    let found = test.all().await;
    let found: Vec<_> = found.iter().map(|kv| (&kv.key[..], &kv.value[..], kv.lease)).collect();
    let old = &b"old"[..];
    assert_eq!(found, [(&b"changed"[..], old, 2), (b"deleted", old, 2), (b"expired", old, 0)]);
    test.member.server.stop().await;
}

#[tokio::test]
async fn a_search_sends_results_up_to_its_limit() {
    let test = Test::start().await;
    // In the order of the keys, the 25 keys in "/Even/" precede the 25 keys in "/odd/".
    for number in 0..50 {
        test.put(&format!("/{}/{number:02}", ["Even", "odd"][number % 2]), "", 0).await;
    }
    let search = async |request: SearchRequest| {
        let responses = search(test.call().await, request).await.expect("a valid request");
        let responses = responses.map(|response| response.expect("the revision is readable"));
        responses.collect::<Vec<SearchResponse>>().await
    };
    // Returns the number of results, the number of searched keys, and whether the limit has stopped the search.
    let summary = |responses: &[SearchResponse]| {
        let entries = responses.iter().map(|response| response.entries.len()).sum::<usize>();
        let last = responses.last().expect("a response");
        (entries, last.searched, last.more)
    };
    let all = SearchRequest { text: "even".into(), ..SearchRequest::default() };
    assert_eq!(summary(&search(all.clone()).await), (25, 50, false));
    let first = search(SearchRequest { limit: 10, ..all.clone() }).await;
    assert_eq!(summary(&first), (10, 10, true));
    let after = first[0].entries[9].key.clone();
    let rest = search(SearchRequest { after, ..all.clone() }).await;
    assert_eq!(summary(&rest), (15, 40, false));
    // The first put has the revision 2, so ten keys exist at revision 11, and five of them match.
    let old = search(SearchRequest { revision: 11, ..all.clone() }).await;
    assert_eq!(summary(&old).0, 5);
    assert_eq!(summary(&search(SearchRequest { match_case: true, ..all }).await), (0, 50, false));
    test.member.server.stop().await;
}

#[tokio::test]
async fn the_text_of_a_search_has_a_maximum_length() {
    let test = Test::start().await;
    for (len, expected) in [(1024, Ok(())), (1025, Err(Code::InvalidArgument))] {
        let request = SearchRequest { text: "a".repeat(len), ..SearchRequest::default() };
        let result = search(test.call().await, request).await.map(drop);
        assert_eq!(result.map_err(|status| status.code), expected, "{len} bytes");
    }
    test.member.server.stop().await;
}

#[tokio::test]
async fn pages_of_keys_have_a_maximum_size() {
    let test = Test::start().await;
    for key in ["a", "b", "c"] {
        test.put(key, "", 0).await;
    }
    // An entry needs 129 bytes: a fixed overhead of 128 (`ENTRY_BYTES`), and 1 for its key.
    for (bytes, expected) in [(2 * 129, 2), (2 * 129 - 1, 1)] {
        let _limit = KEYS_PAGE_BYTES.set(bytes);
        let page = list(test.call().await, ListRequest::default()).await.expect("a valid request");
        let mut found =
            search(test.call().await, SearchRequest::default()).await.expect("a valid request");
        let found = found.next().await.expect("a response").expect("the revision is readable");
        let undone = test.undo(UndoRequest { dry_run: true, ..undo_all(1) }).await;
        let undone = undone.expect("the dry run succeeds");
        let pages = [page.response.entries, found.entries, undone.changes];
        assert_eq!(pages.map(|page| page.len()), [expected; 3], "{bytes} bytes");
    }
    test.member.server.stop().await;
}

/// A search does not prevent the compaction of its revision, because its client can read arbitrarily slowly.
#[tokio::test]
async fn a_search_fails_if_its_revision_is_compacted() {
    let _limit = KEYS_PAGE_BYTES.set(1);
    let test = Test::start().await;
    for key in ["a", "b", "c"] {
        test.put(key, "", 0).await;
    }
    let request = SearchRequest::default();
    let mut responses = search(test.call().await, request).await.expect("a valid request");
    let first = responses.next().await.expect("a response").expect("the revision is readable");
    assert_eq!((first.entries.len(), first.searched), (1, 1));
    let last = test.put("a", "", 0).await;
    let second = responses.next().await.expect("a response").expect("the revision is readable");
    assert_eq!((&second.entries[0].key[..], second.searched), (&b"b"[..], 2));
    test.compact(last).await;
    assert_eq!(responses.next().await, Some(Err(api::Error::Compacted.into())));
    assert_eq!(responses.next().await, None);
    test.member.server.stop().await;
}

#[tokio::test]
async fn the_history_of_a_key_is_returned_in_pages_of_limited_size() {
    let test = Test::start().await;
    for len in [10, 600_000, 600_000, 1_500_000, 10] {
        test.put("a", &"v".repeat(len), 0).await;
    }
    test.delete("a").await;
    let free = test.member.resources().budget().free();
    let (mut before, mut pages) = (0, Vec::new());
    loop {
        let request = HistoryRequest { key: "a".into(), before, ..HistoryRequest::default() };
        let page = history(test.call().await, request).await.expect("a valid request");
        let reserved = free - test.member.resources().budget().free();
        let revisions = page.response.revisions;
        let sizes = revisions
            .iter()
            .map(|revision| u64::try_from(revision.bytes).expect("the size fits the integer type"));
        assert!(reserved >= sizes.sum(), "{reserved} bytes are reserved");
        assert!(revisions.iter().all(|revision| {
            let value = revision.kv.as_ref().map(|kv| kv.value.len());
            value.map(|len| i64::try_from(len).expect("the size fits the integer type"))
                == Some(revision.bytes)
        }));
        pages.push(revisions.iter().map(|revision| revision.bytes).collect::<Vec<_>>());
        before = revisions
            .last()
            .and_then(|last| last.kv.as_ref())
            .expect("the page has a revision")
            .mod_revision;
        if !page.response.more {
            break;
        }
    }
    // A page has at most 1 MiB, or a single revision. The newest revision comes first: the deletion, with 0 bytes.
    assert_eq!(pages, [vec![0, 10], vec![1_500_000], vec![600_000], vec![600_000, 10]]);
    // Revision 6 is the last put.
    test.compact(6).await;
    let request = HistoryRequest { key: "a".into(), keys_only: true, ..HistoryRequest::default() };
    let rest = history(test.call().await, request).await.expect("a valid request").response;
    let revisions = rest.revisions.iter().map(|revision| (revision.deleted, revision.bytes));
    assert_eq!(revisions.collect::<Vec<_>>(), [(true, 0), (false, 10)]);
    assert_eq!(rest.compact_revision, 6);
    let rejected = history(test.call().await, HistoryRequest::default()).await.map(drop);
    assert_eq!(rejected, Err(api::Error::EmptyKey.into()));
    test.member.server.stop().await;
}

#[tokio::test]
async fn the_size_limit_of_a_history_page_counts_keys_and_values() {
    let test = Test::start().await;
    for value in ["12345", "23456", "34567"] {
        test.put("a", value, 0).await;
    }
    // A revision needs 134 bytes: a fixed overhead of 128 (`ENTRY_BYTES`), 1 for its key, and 5 for its value.
    for (bytes, expected) in [(2 * 134, 2), (2 * 134 - 1, 1)] {
        let _limit = history::HISTORY_PAGE_BYTES.set(bytes);
        let request = HistoryRequest { key: "a".into(), ..HistoryRequest::default() };
        let page = history(test.call().await, request).await.expect("a valid request");
        assert_eq!(page.response.revisions.len(), expected, "{bytes} bytes");
    }
    test.member.server.stop().await;
}

#[tokio::test]
async fn a_serializable_history_request_needs_no_quorum() {
    let test = Test::start_with(Config {
        raft: RaftConfig { strict_reconfig_check: false, ..<_>::default() },
        ..Config::default()
    })
    .await;
    test.put("a", "1", 0).await;
    let _port = test.member.add_silent_voter().await;
    let request = HistoryRequest { key: "a".into(), serializable: true, ..<_>::default() };
    let found = history(test.call().await, request).await.expect("this member has the data");
    assert_eq!(found.response.revisions.len(), 1);
    test.member.server.stop().await;
}

/// Adds a user who may read the keys with the prefix `/a/`, and write them if `may_write` is true. Returns a caller
/// that is authenticated as this user.
async fn add_user(member: &Member, root: &Caller, name: &str, may_write: bool) -> Caller {
    let call = member.call(root, Method::UserAdd).await;
    let options = Some(UserAddOptions { no_password: true });
    let user = AuthUserAddRequest { name: name.into(), options, ..<_>::default() };
    auth::user_add(call, user).await.expect("the user is new");
    auth::role_add(call, AuthRoleAddRequest { name: name.into() }).await.expect("the role is new");
    let perm_type = if may_write { Type::Readwrite } else { Type::Read }.into();
    let perm = Some(Permission { perm_type, key: "/a/".into(), range_end: "/a0".into() });
    let grant = AuthRoleGrantPermissionRequest { name: name.into(), perm };
    auth::role_grant_permission(call, grant).await.expect("a valid permission");
    let grant = AuthUserGrantRoleRequest { user: name.into(), role: name.into() };
    auth::user_grant_role(call, grant).await.expect("the role exists");
    let mut caller = Caller::default();
    caller.credentials.common_name = Some(name.into());
    caller
}

fn denied<T>() -> Result<T, Status> {
    Err(api::Error::PermissionDenied.into())
}

#[tokio::test]
async fn users_see_and_restore_only_their_keys() {
    let config = Config {
        auth: AuthConfig { client_cert_auth: true, bcrypt_cost: 4, ..<_>::default() },
        ..Config::default()
    };
    let mut test = Test::start_with(config).await;
    for key in ["/a/1", "/a/2", "/b/1"] {
        test.put(key, "", 0).await;
    }
    let root = test.member.enable_auth().await;
    let reader = add_user(&test.member, &root, "reader", false).await;
    let writer = add_user(&test.member, &root, "writer", true).await;
    // Returns the listed folders, each with its number of keys.
    let folders = async |test: &Test, prefix: &'static str| {
        let request = ListRequest { prefix: prefix.into(), ..ListRequest::default() };
        let page = list(test.call().await, request).await?.response;
        Ok::<_, Status>(page.entries.into_iter().map(|entry| (entry.key, entry.keys)).collect())
    };
    // Searches for "1", and returns the number of results and the number of searched keys.
    let search_counts = async |test: &Test, prefix: &'static str| {
        let request = SearchRequest { prefix: prefix.into(), text: "1".into(), ..<_>::default() };
        let responses = search(test.call().await, request).await?.collect::<Vec<_>>().await;
        let last = responses.into_iter().next_back().expect("a response")?;
        Ok::<_, Status>((last.entries.len(), last.searched))
    };
    test.caller = root.clone();
    assert_eq!(folders(&test, "/").await, Ok(vec![("/a/".into(), 2), ("/b/".into(), 1)]));
    assert_eq!(search_counts(&test, "").await, Ok((2, 3)));
    test.caller = reader;
    assert_eq!(folders(&test, "/").await, Ok(vec![("/a/".into(), 2)]));
    assert_eq!(folders(&test, "/b/").await, denied());
    assert_eq!(search_counts(&test, "").await, Ok((1, 2)));
    assert_eq!(search_counts(&test, "/b").await, denied());
    for (key, is_permitted) in [("/a/1", true), ("/b/1", false)] {
        let request = HistoryRequest { key: key.into(), ..HistoryRequest::default() };
        assert_eq!(history(test.call().await, request).await.is_ok(), is_permitted, "{key}");
    }
    // At revision 2, only `/a/1` existed. So an undo deletes `/a/2`, and `/b/1` if its range contains that key.
    let undo_a = |dry_run| UndoRequest {
        key: "/a/".into(),
        range_end: "/a0".into(),
        revision: 2,
        dry_run,
        ..UndoRequest::default()
    };
    let deletes = |undone: UndoResponse| undone.deletes;
    assert_eq!(test.undo(undo_a(true)).await.map(deletes), Ok(1));
    assert_eq!(test.undo(undo_a(false)).await.map(deletes), denied());
    test.caller = writer;
    assert_eq!(test.undo(undo_all(2)).await.map(deletes), denied());
    assert_eq!(test.undo(undo_a(false)).await.map(deletes), Ok(1));
    test.caller = root;
    assert_eq!(test.undo(undo_all(2)).await.map(deletes), Ok(1));
    test.caller = Caller::default();
    assert_eq!(search_counts(&test, "").await, Err(api::Error::UserEmpty.into()));
    test.member.server.stop().await;
}

/// A transaction may attach a key to a lease only if the user may write all keys of that lease. Here, lease 7 also has
/// `/b/1`, which the user may not write. The undo must check this in advance. Otherwise, it would restore `/a/1` in its
/// first transaction, and be denied in the second.
#[tokio::test]
async fn an_undo_without_permission_for_a_lease_is_denied_before_any_write() {
    let config = Config {
        auth: AuthConfig { client_cert_auth: true, bcrypt_cost: 4, ..<_>::default() },
        requests: RequestConfig { max_txn_ops: 1, ..<_>::default() },
        ..Config::default()
    };
    let mut test = Test::start_with(config).await;
    let grant = LeaseGrantRequest { id: 7, ttl: 1000 };
    lease::grant(test.call().await, grant).await.expect("the lease is new");
    test.put("/a/1", "old", 0).await;
    test.put("/a/2", "old", 7).await;
    let revision = test.put("/b/1", "", 7).await;
    test.put("/a/1", "new", 0).await;
    test.delete("/a/2").await;
    let root = test.member.enable_auth().await;
    let writer = add_user(&test.member, &root, "writer", true).await;
    let undo = || UndoRequest {
        key: "/a/".into(),
        range_end: "/a0".into(),
        revision,
        ..UndoRequest::default()
    };
    let before = test.member.server.revision();
    test.caller = writer.clone();
    assert_eq!(test.undo(undo()).await.map(|undone| undone.puts), denied());
    // Any write before the denial would have increased the revision.
    assert_eq!(test.member.server.revision(), before, "the denied undo has written keys");
    test.caller = root;
    test.delete("/b/1").await;
    test.caller = writer;
    assert_eq!(test.undo(undo()).await.map(|undone| undone.puts), Ok(2));
    test.member.server.stop().await;
}
