//! Large lists, which the server reads from its store in several parts. They must equal etcd's with all options,
//! contain the state at the time of the request, and end with an error if a record is corrupt.

use api::etcdserverpb as pb;
use api::etcdserverpb::kv_client::KvClient;
use bytes::Bytes;
use http_body_util::BodyExt as _;
use prost::Message as _;
use quorate_process::raw_client::{Call, RawClient};
use quorate_process::{Options, Program, Rng, Server, TIMEOUT, fill, subject};
use std::path::{Path, PathBuf};
use std::time::Instant;
use tonic::transport::Channel;
use tonic::{Code, Status};

type Client = KvClient<Channel>;

fn client(server: &Server) -> Client {
    KvClient::new(server.channel()).max_decoding_message_size(usize::MAX)
}

/// Returns a request for all keys that [`write`] changes.
fn all() -> pb::RangeRequest {
    let (key, range_end) = (Bytes::from_static(b"k/"), Bytes::from_static(b"k0"));
    pb::RangeRequest { key, range_end, ..Default::default() }
}

/// Sends random puts and deletions, which depend only on the seed. Some keys change often, and values have various
/// sizes.
async fn write(client: &mut Client, rng: &mut Rng, changes: usize) {
    for _ in 0..changes {
        let key = Bytes::from(format!("k/{:03}", rng.below(300)));
        if rng.below(12) == 0 {
            let delete = pb::DeleteRangeRequest { key, ..Default::default() };
            client.delete_range(delete).await.expect("the deletion succeeds");
            continue;
        }
        let len = match rng.below(400) {
            // This value is larger than a part.
            0 => 300_000,
            1..200 => rng.below(3000),
            _ => rng.below(100),
        };
        let value = vec![rng.pick(b"abcdefgh"); len];
        let put = pb::PutRequest { key, value: value.into(), ..Default::default() };
        client.put(put).await.expect("the put succeeds");
    }
}

/// Returns requests with all sort orders, limits and filters, at the latest and at an earlier revision.
fn requests(revision: i64) -> Vec<pb::RangeRequest> {
    let mut requests = Vec::new();
    for target in 0..5 {
        for order in 0..3 {
            for (limit, revision) in [(0, 0), (150, revision)] {
                requests.push(pb::RangeRequest {
                    sort_target: target,
                    sort_order: order,
                    limit,
                    revision,
                    ..all()
                });
            }
        }
    }
    let filters =
        [(revision, 0, 0, 0), (0, revision, 0, 0), (0, 0, revision, 0), (0, 0, 0, revision)];
    for (min_mod, max_mod, min_create, max_create) in filters {
        requests.push(pb::RangeRequest {
            min_mod_revision: min_mod,
            max_mod_revision: max_mod,
            min_create_revision: min_create,
            max_create_revision: max_create,
            limit: 150,
            serializable: true,
            ..all()
        });
    }
    requests.push(pb::RangeRequest { keys_only: true, ..all() });
    requests.push(pb::RangeRequest { count_only: true, ..all() });
    requests.push(pb::RangeRequest { range_end: Bytes::from_static(b"\0"), ..all() });
    requests
}

/// Sends a request, and returns the response without the ids of the cluster and the member.
async fn range(client: &mut Client, request: &pb::RangeRequest) -> Result<pb::RangeResponse, Code> {
    let mut response =
        client.range(request.clone()).await.map_err(|status| status.code())?.into_inner();
    let revision = response.header.as_ref().expect("the response has a header").revision;
    response.header = Some(pb::ResponseHeader { revision, ..Default::default() });
    Ok(response)
}

#[tokio::test]
async fn large_lists_equal_etcds() {
    let Some(etcd) = Program::current_etcd() else { return };
    let tested = Server::start(&subject(), Options::without_sync());
    let etcd = Server::start(&etcd, Options::without_sync());
    let (mut client, mut etcd_client) = (client(&tested), client(&etcd));
    let (mut rng, mut etcd_rng) = (Rng::new(11), Rng::new(11));
    let (mut compared, mut large) = (0, 0);
    for revision in [250, 700] {
        write(&mut client, &mut rng, 500).await;
        write(&mut etcd_client, &mut etcd_rng, 500).await;
        for request in requests(revision) {
            let expected = range(&mut etcd_client, &request).await;
            assert_eq!(range(&mut client, &request).await, expected, "{request:?}");
            compared += 1;
            large += u32::from(expected.is_ok_and(|response| response.encoded_len() > 100_000));
        }
        let compact = pb::CompactionRequest { revision: revision - 20, physical: true };
        client.compact(compact).await.expect("the compaction succeeds");
        etcd_client.compact(compact).await.expect("the compaction succeeds");
    }
    assert!(large > compared / 2, "only {large} of {compared} lists are large");
}

#[tokio::test]
async fn a_large_list_is_a_consistent_snapshot() {
    let server = Server::start(&subject(), Options::without_sync());
    let mut client = client(&server);
    write(&mut client, &mut Rng::new(5), 600).await;
    let before = client.range(all()).await.expect("the list is complete").into_inner();
    let mut raw_client = RawClient::connect(server.client_address()).await;
    let call = Call::new("/etcdserverpb.KV/Range", &all().encode_to_vec());
    let mut body = raw_client.start(call).await.expect("the list has a response").into_body();
    // At first, the server sends only as much of the list as the flow-control window permits. When it reads the rest,
    // all keys of the list have been deleted and compacted.
    let first = body.frame().await.expect("the body has data").expect("the connection is open");
    let mut bytes = first.into_data().expect("the frame has data").to_vec();
    write(&mut client, &mut Rng::new(6), 1500).await;
    let delete =
        pb::DeleteRangeRequest { key: all().key, range_end: all().range_end, ..Default::default() };
    let deleted = client.delete_range(delete).await.expect("the deletion succeeds").into_inner();
    let revision = deleted.header.expect("the response has a header").revision;
    let compact = pb::CompactionRequest { revision, physical: true };
    client.compact(compact).await.expect("the compaction succeeds");
    while let Some(frame) = body.frame().await {
        if let Ok(data) = frame.expect("the stream is complete").into_data() {
            bytes.extend_from_slice(&data);
        }
    }
    let list = pb::RangeResponse::decode(&bytes[5..]).expect("the response is complete");
    assert_eq!((list.kvs, list.count), (before.kvs, before.count));
}

/// Searches all segment files below a directory for `bytes`. Returns the path of the first file that contains them, and
/// their offset in it.
fn find(folder: &Path, bytes: &[u8]) -> Option<(PathBuf, usize)> {
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).expect("the directory exists") {
            let path = entry.expect("the directory can be read").path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "seg") {
                let content = std::fs::read(&path).expect("the file exists");
                let offset = content.windows(bytes.len()).position(|part| part == bytes);
                if let Some(offset) = offset {
                    return Some((path, offset));
                }
            }
        }
    }
    None
}

/// Waits until a file of the store contains a key, and changes a byte of its value.
async fn corrupt(server: &Server, key: &str) {
    use std::os::unix::fs::FileExt as _;
    let started = Instant::now();
    let (path, offset) = loop {
        if let Some(found) = find(&server.data_dir(), key.as_bytes()) {
            break found;
        }
        assert!(started.elapsed() < TIMEOUT, "no file contains {key}");
        tokio::task::yield_now().await;
    };
    let file = std::fs::OpenOptions::new().write(true).open(path).expect("the file can be opened");
    file.write_at(b"X", offset as u64 + 100).expect("the file can be written");
}

/// Corrupts the value of a key that [`fill`] has written, until a list fails. The server may still write the file, or
/// read the value from memory. Until then, the list must contain the original values.
async fn corrupt_until_read(server: &Server, key: &str, list: &pb::RangeRequest) -> Status {
    let started = Instant::now();
    loop {
        corrupt(server, key).await;
        let found = match client(server).range(list.clone()).await {
            Ok(found) => found.into_inner(),
            Err(status) => return status,
        };
        for kv in found.kvs {
            assert!(
                kv.value.iter().all(|byte| *byte == b'v'),
                "the list contains corrupt data: {kv:?}"
            );
        }
        assert!(started.elapsed() < TIMEOUT, "the server never reads the corrupt record of {key}");
    }
}

#[tokio::test]
async fn a_list_waits_for_the_repair_of_a_record_from_a_peer() {
    let mut cluster = quorate_process::Cluster::start(
        &[subject(), subject(), subject()],
        &Options::without_sync(),
    );
    fill(&cluster.members[0], 200, 1024).await;
    cluster.equal_hashes().await;
    cluster.members[2].kill();
    let (key, range_end) = (Bytes::from_static(b"fill/"), Bytes::from_static(b"fill0"));
    let list = pb::RangeRequest { key, range_end, serializable: true, ..Default::default() };
    for (member, key) in cluster.members.iter().zip(["fill/00000100", "fill/00000150"]) {
        corrupt(member, key).await;
    }
    for member in &cluster.members[..2] {
        let started = Instant::now();
        while !member
            .log()
            .lines()
            .any(|line| line.contains("repaired the damage") && line.contains("a peer"))
        {
            let kvs =
                client(member).range(list.clone()).await.expect("the list waits").into_inner().kvs;
            assert_eq!(kvs.iter().filter(|kv| kv.value[..] == [b'v'; 1024]).count(), 200);
            assert!(started.elapsed() < TIMEOUT, "{}", member.log());
        }
    }
}

#[tokio::test]
async fn a_corrupt_record_fails_only_the_lists_that_contain_it() {
    let mut options = Options::without_sync();
    options.flags.push("--repair=off".to_owned());
    let server = Server::start(&subject(), options);
    fill(&server, 1000, 1024).await;
    let mut client = client(&server);
    let list = pb::RangeRequest {
        key: Bytes::from_static(b"fill/"),
        range_end: Bytes::from_static(b"fill0"),
        ..Default::default()
    };
    assert_eq!(
        client.range(list.clone()).await.expect("the list is complete").into_inner().kvs.len(),
        1000
    );
    // The server reaches this record after it has sent the first parts of the list, so it can only reset the stream.
    let broken = corrupt_until_read(&server, "fill/00000500", &list).await;
    assert!(format!("{broken:?}").contains("INTERNAL_ERROR"), "{broken:?}");
    let started = Instant::now();
    while !server.log().contains("a read failed") {
        assert!(started.elapsed() < TIMEOUT, "{}", server.log());
        tokio::task::yield_now().await;
    }
    let known = client.range(list.clone()).await.expect_err("the record is still damaged");
    assert_eq!(known.code(), Code::DataLoss, "{known}");
    let rest = pb::RangeRequest { key: Bytes::from_static(b"fill/00000501"), ..list.clone() };
    assert_eq!(
        client
            .range(rest)
            .await
            .expect("the list contains no corrupt record")
            .into_inner()
            .kvs
            .len(),
        499
    );
    // The server reaches this record before it has sent anything, so the call ends with a status.
    let broken = corrupt_until_read(&server, "fill/00000000", &list).await;
    assert_eq!(broken.code(), Code::DataLoss, "{broken}");
}
