//! Opens data directories of released versions, and compares their content with the expected one.
//!
//! `tests/released` has a directory for each format, with the files of servers that were killed under load, and their
//! expected content. Its README describes how to add a format.

use api::etcdserverpb as pb;
use api::etcdserverpb::cluster_client::ClusterClient;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use api::etcdserverpb::watch_client::WatchClient;
use api::etcdserverpb::watch_request::RequestUnion;
use api::mvccpb::KeyValue;
use futures_util::StreamExt as _;
use prost::Message as _;
use quorate_process::{Options, Server, TIMEOUT, equal_hashes, subject, unpack_archive};
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};
use std::fmt::Write as _;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Instant;
use testkit::figures;
use tokio::time::{Duration, sleep};

#[tokio::test]
async fn directories_of_every_format_open_completely() {
    let formats = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("released");
    let formats = formats.read_dir().expect("the directory exists");
    let formats = formats.map(|entry| entry.expect("the directory can be read").path());
    // The folder also has a backup, and files of text.
    let is_format = |path: &PathBuf| {
        path.file_name().and_then(|name| name.to_str()?.parse::<u32>().ok()).is_some()
    };
    let formats: Vec<PathBuf> = formats.filter(is_format).collect();
    assert!(!formats.is_empty());
    let mut opened = Vec::new();
    for format in &formats {
        let unpacked = tempfile::tempdir().expect("a temporary directory can be created");
        let files =
            format.read_dir().expect("the directory exists").flatten().map(|entry| entry.path());
        for archive in files.filter(|path| path.extension().is_some_and(|suffix| suffix == "xz")) {
            unpack_archive(&archive, unpacked.path());
        }
        let file = format.join("expected.json");
        let text = std::fs::read_to_string(&file).expect("the file exists");
        let mut expected: Map<String, Value> =
            serde_json::from_str(&text).expect("the file is JSON");
        for (name, expected) in &mut expected {
            let found = open(&unpacked.path().join(name), expected).await;
            if std::env::var_os("QUORATE_REWRITE").is_some() {
                *expected = found;
            } else {
                assert_eq!(found, *expected, "{name} in {}", format.display());
            }
            opened.push(name.clone());
        }
        if std::env::var_os("QUORATE_REWRITE").is_some() {
            let text = serde_json::to_string_pretty(&expected)
                .expect("the values can be written as JSON")
                + "\n";
            std::fs::write(&file, text).expect("the file can be written");
        }
    }
    figures::note("released", format!("opened completely: {}", opened.join(", ")));
}

/// Starts the members of a cluster on their directories in `folder`. Returns their content, which must be equal.
#[allow(clippy::disallowed_methods, reason = "test data need not survive a power failure")]
async fn open(folder: &Path, expected: &Value) -> Value {
    let members = expected["members"].as_object().expect("the members are listed by name");
    let mut servers = Vec::new();
    for (name, url) in members {
        let options = Options { name: name.clone(), ..Options::without_sync() };
        let mut server = Server::prepare(&subject(), options);
        if members.len() > 1 {
            // The other members expect this one at its previous address.
            let address = url.as_str().and_then(|url| url.strip_prefix("http://"));
            let address = address.and_then(|url| url.parse().ok()).expect("the address is valid");
            wait_until_free(address).await;
            server.set_peer_address(address);
        }
        std::fs::rename(folder.join(name), server.data_dir()).expect("the directory can be moved");
        server.spawn();
        servers.push(server);
    }
    servers.iter().for_each(Server::wait_ready);
    let mut found = Vec::new();
    for server in &servers {
        found.push(content(server, expected).await);
    }
    found.dedup();
    assert_eq!(found.len(), 1, "members differ: {found:#?}");
    // The cluster accepts writes.
    let put = pb::PutRequest { key: "after".into(), ..Default::default() };
    KvClient::new(servers[0].channel()).put(put).await.expect("the put succeeds");
    equal_hashes(&servers.iter().map(Server::channel).collect::<Vec<_>>()).await;
    servers.iter().for_each(Server::assert_no_panic);
    found.remove(0)
}

/// Waits until an address is free, because the same test may run in another checkout.
async fn wait_until_free(address: SocketAddr) {
    let deadline = Instant::now() + TIMEOUT;
    while let Err(error) = TcpListener::bind(address) {
        assert!(Instant::now() < deadline, "{address}: {error}");
        sleep(Duration::from_millis(50)).await;
    }
}

/// Returns the content of a member in the format of `expected.json`.
async fn content(server: &Server, expected: &Value) -> Value {
    let revision = expected["revision"].as_i64().expect("the file has a revision");
    let everything = || pb::RangeRequest {
        key: b"\0".as_slice().into(),
        range_end: b"\0".as_slice().into(),
        ..Default::default()
    };
    let mut kv = KvClient::new(server.channel()).max_decoding_message_size(usize::MAX);
    let past = pb::RangeRequest { revision, ..everything() };
    let past = kv.range(past).await.expect("the revision can be read").into_inner().kvs;
    let now =
        kv.range(everything()).await.expect("the latest revision can be read").into_inner().kvs;

    let mut hashes = Map::new();
    let mut compacted = 0;
    for key in expected["hashes"].as_object().expect("the hashes are listed by revision").keys() {
        let request = pb::HashKvRequest { revision: key.parse().expect("the key is a revision") };
        let hash = MaintenanceClient::new(server.channel()).hash_kv(request).await;
        let hash = hash.expect("the hash is computed").into_inner();
        compacted = hash.compact_revision;
        hashes.insert(key.clone(), hash.hash.into());
    }
    let list = pb::MemberListRequest { linearizable: true };
    let list = ClusterClient::new(server.channel()).member_list(list).await;
    let list = list.expect("the members are listed").into_inner();
    let members =
        list.members.iter().map(|member| (member.name.clone(), json!(member.peer_urls[0])));
    let ids: Vec<_> = list.members.iter().map(|member| format!("{:x}", member.id)).collect();
    let mut content = json!({
        "cluster": format!("{:x}", list.header.expect("the response has a header").cluster_id),
        "members": members.collect::<Map<_, _>>(),
        "ids": ids,
        "compacted": compacted,
        "revision": revision,
        "keys": { "count": past.len(), "sha256": digest(&past) },
        "hashes": hashes,
        "history": history(server, compacted.max(0) + 1, revision).await,
        "leases": leases(server).await,
        "answered": later_writes(&now, revision, &expected["answered"]),
    });
    for (key, revisions) in expected["gaps"].as_object().into_iter().flatten() {
        let mut in_gaps = Vec::new();
        for revision in revisions.as_array().into_iter().flatten().filter_map(Value::as_i64) {
            let read = pb::RangeRequest { key: key.clone().into(), revision, ..Default::default() };
            in_gaps.extend(kv.range(read).await.is_err().then_some(revision));
        }
        content["gaps"][key] = in_gaps.into();
    }
    content
}

fn digest(kvs: &[KeyValue]) -> String {
    let mut digest = Sha256::new();
    kvs.iter().for_each(|kv| digest.update(kv.encode_length_delimited_to_vec()));
    digest.finalize().iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").expect("writing to memory succeeds");
        text
    })
}

/// Returns the number of events between two revisions, and of deletions among them.
async fn history(server: &Server, from: i64, to: i64) -> Value {
    let create = pb::WatchCreateRequest {
        key: b"\0".as_slice().into(),
        range_end: b"\0".as_slice().into(),
        start_revision: from,
        ..Default::default()
    };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    // Keep the stream open after the only request.
    let requests = futures_util::stream::iter([create]).chain(futures_util::stream::pending());
    let mut watch = WatchClient::new(server.channel()).max_decoding_message_size(usize::MAX);
    let mut watch = watch.watch(requests).await.expect("the watch starts").into_inner();
    let (mut events, mut deletions, mut last) = (0, 0, 0);
    while last <= to {
        let response =
            watch.message().await.expect("the watch continues").expect("the stream is open");
        // Moved keys have no history before their move.
        if response.canceled {
            return json!({ "starts_at": response.compact_revision });
        }
        for event in response.events {
            last = event.kv.expect("the event has a key").mod_revision;
            if last <= to {
                events += 1;
                deletions += event.r#type;
            }
        }
    }
    json!({ "events": events, "deletions": deletions })
}

/// Returns the leases by id, with their granted time and keys.
async fn leases(server: &Server) -> Value {
    let mut client = LeaseClient::new(server.channel());
    let all = client.lease_leases(pb::LeaseLeasesRequest {}).await.expect("the leases are listed");
    let mut leases = Map::new();
    for lease in all.into_inner().leases {
        let request = pb::LeaseTimeToLiveRequest { id: lease.id, keys: true };
        let response =
            client.lease_time_to_live(request).await.expect("the lease exists").into_inner();
        let mut keys: Vec<_> =
            response.keys.iter().map(|key| String::from_utf8_lossy(key)).collect();
        keys.sort();
        leases.insert(
            format!("{:x}", lease.id),
            json!({ "ttl": response.granted_ttl, "keys": keys }),
        );
    }
    leases.into()
}

/// Returns the number of writes of each writer after `revision`. The server was killed during these writes, so one more
/// write than the acknowledged ones in `expected` may exist. It is not counted.
fn later_writes(kvs: &[KeyValue], revision: i64, expected: &Value) -> Value {
    let mut counts = Map::new();
    let mut revisions = Vec::new();
    for kv in kvs.iter().filter(|kv| kv.mod_revision > revision) {
        let key = String::from_utf8_lossy(&kv.key);
        revisions.push(kv.mod_revision);
        let Some((writer, number)) = key.strip_prefix("tail/").and_then(|key| key.split_once('/'))
        else {
            assert_eq!((&*key, &*kv.value), ("tail/begins", &b"now"[..]));
            continue;
        };
        let number: usize = number.parse().expect("the write has a number");
        assert_eq!(kv.value, format!("{key}, {}", "-".repeat(number % 50)), "{key}");
        // The keys are sorted, so a gap means a lost write.
        assert_eq!(*counts.entry(writer).or_insert(json!(0)), number, "{key}");
        counts[writer] = json!(number + 1);
    }
    revisions.sort_unstable();
    assert!(revisions.iter().copied().eq((revision + 1..).take(revisions.len())), "{revisions:?}");
    for (writer, count) in &mut counts {
        let acknowledged = &expected[writer];
        if acknowledged.as_u64().map(|acknowledged| acknowledged + 1) == count.as_u64() {
            *count = acknowledged.clone();
        }
    }
    counts.into()
}
