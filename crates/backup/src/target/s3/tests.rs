//! Tests of a bucket whose server sends prepared responses.

use super::*;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::Arc;

const EMPTY_LISTING: &str = "<ListBucketResult></ListBucketResult>";

/// Returns a bucket, and a list that shows for each request whether it had a checksum. Uploads must be empty.
fn bucket(responses: Vec<(u16, String)>) -> (Bucket, Arc<Mutex<Vec<bool>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let checksums = Arc::new(Mutex::new(Vec::new()));
    let received = Arc::clone(&checksums);
    std::thread::spawn(move || {
        for (status, body) in responses {
            let (mut stream, _) = listener.accept().unwrap();
            let lines = BufReader::new(&stream).lines().map(std::io::Result::unwrap);
            let head = String::from_iter(lines.take_while(|line| !line.is_empty()));
            received.lock().push(head.contains("x-amz-checksum-sha256:"));
            let length = body.len();
            let headers = format!("Connection: close\r\nETag: 1\r\nContent-Length: {length}");
            write!(stream, "HTTP/1.1 {status} Status\r\n{headers}\r\n\r\n{body}").unwrap();
        }
    });
    let variables = [
        ("AWS_ENDPOINT_URL", &*url),
        ("AWS_ACCESS_KEY_ID", "ID"),
        ("AWS_SECRET_ACCESS_KEY", "SECRET"),
    ];
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
    (Bucket::with_variables("bucket/prefix", Variables::new(variables, None)).unwrap(), checksums)
}

fn ok(body: &str) -> (u16, String) {
    (200, body.to_owned())
}

fn error(status: u16, code: &str) -> (u16, String) {
    (status, format!("<Error><Code>{code}</Code></Error>"))
}

#[test]
fn an_incomplete_listing_fails() {
    let page = ok("<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>");
    let (bucket, _) = bucket(vec![page.clone(), page]);
    for result in [bucket.list().map(drop), bucket.list_after("").map(drop)] {
        let is_right = matches!(&result, Err(Error::Other(text)) if text.contains("incomplete"));
        assert!(is_right, "{result:?}");
    }
}

#[test]
fn requests_are_repeated_after_a_transient_code() {
    let (bucket, checksums) = bucket(vec![
        error(400, "RequestTimeout"),
        error(200, "InternalError"),
        ok(EMPTY_LISTING),
        error(400, "RequestTimeout"),
        error(400, "Throttling"),
        ok(""),
    ]);
    assert_eq!(bucket.list().unwrap(), []);
    bucket.put("a", Bytes::new()).unwrap();
    assert_eq!(checksums.lock()[3..], [true; 3]);
}

#[test]
fn one_response_does_not_turn_off_the_checksums() {
    let (bucket, checksums) = bucket(vec![error(400, "ExpiredToken"), ok(""), ok("")]);
    for name in ["a", "b"] {
        bucket.put(name, Bytes::new()).unwrap();
    }
    assert_eq!(*checksums.lock(), [true; 3]);
}

#[test]
fn checksums_return_when_the_server_requires_them() {
    let two_uploads = [error(400, "InvalidRequest"), error(400, "InvalidRequest"), ok(""), ok("")];
    let (bucket, checksums) = bucket([two_uploads.clone(), two_uploads].concat());
    for name in ["a", "b", "c", "d"] {
        bucket.put(name, Bytes::new()).unwrap();
    }
    assert_eq!(*checksums.lock(), [true, true, false, false, false, false, true, true]);
}

#[test]
fn one_response_does_not_make_an_object_unusable() {
    let (bucket, _) = bucket(vec![
        error(403, "AccessDenied"),
        ok(EMPTY_LISTING),
        ok("content"),
        error(404, "NoSuchKey"),
        ok("content"),
    ]);
    for _ in 0..2 {
        assert_eq!(bucket.get("a").unwrap(), "content");
    }
}

#[test]
fn a_probe_accepts_the_status_200_with_one_byte_or_the_whole_object() {
    let (bucket, _) = bucket(vec![ok("Q"), ok("the whole object"), ok(""), ok("")]);
    for _ in 0..2 {
        assert_eq!(bucket.probe("a"), Ok(()));
    }
    assert_eq!(bucket.probe("a"), Err(Error::Damaged("a".to_owned(), "it is empty")));
}
