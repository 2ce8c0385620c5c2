//! The table of the console's files, and the HTTP responses that serve them.

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{self, HeaderName, HeaderValue};
use http::request::Parts;
use http::{Method, Response, StatusCode};
use std::hash::{DefaultHasher, Hasher as _};
use std::io::Write as _;
use std::sync::{LazyLock, OnceLock};

/// A file of the console.
struct File {
    name: &'static str,
    text: &'static [u8],
    encoded: OnceLock<Encoded>,
}

/// The ETag and the gzip form of a file. The first request for the file computes them.
struct Encoded {
    /// A hash of the text, in quotes.
    tag: HeaderValue,
    compressed: Bytes,
}

macro_rules! files {
    ($($folder:literal: [$($name:literal)*])*) => {
        static FILES: LazyLock<Vec<File>> = LazyLock::new(|| vec![$($(File {
            name: $name,
            text: include_bytes!(concat!($folder, $name)),
            encoded: OnceLock::new(),
        },)*)*]);
    };
}

files! {
    "../static/": [
        "index.html"
        "access.js"
        "api.js"
        "base.css"
        "bytes.js"
        "changes.js"
        "charts.js"
        "cluster.js"
        "command.js"
        "create.js"
        "dialog.js"
        "diff.js"
        "dom.js"
        "edit.js"
        "explore.js"
        "folder.js"
        "format.js"
        "history.js"
        "icon.svg"
        "json.js"
        "key.js"
        "keys.js"
        "kubernetes.js"
        "lease.js"
        "leases.js"
        "left-out.js"
        "limits.js"
        "live.js"
        "login.js"
        "main.js"
        "members.js"
        "outcome.js"
        "overview.js"
        "remove.js"
        "reserved.js"
        "restore.js"
        "rights.js"
        "route.js"
        "search.js"
        "separator.js"
        "session.js"
        "summary.js"
        "syntax.js"
        "table.js"
        "tenants.js"
        "timer.js"
        "times.js"
        "transfer.js"
        "tree.js"
        "treemap.js"
        "usage.js"
        "value.js"
        "views.css"
        "virtual.js"
    ]
    "../": [
        "vendor/js-yaml/js-yaml.esm.min.mjs"
        "vendor/uplot/uPlot.iife.min.js"
        "vendor/uplot/uPlot.min.css"
    ]
}

/// Header fields of all responses. The policy permits only the console's own files, so that a key or value could not
/// run a script even if a page showed it as HTML. No other site can show the console in a frame.
const SECURITY: [(HeaderName, &str); 6] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' data:; \
         frame-ancestors 'none'; base-uri 'none'; form-action 'none'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::X_FRAME_OPTIONS, "DENY"),
    (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
];

/// Returns the response to a request for a file.
#[must_use]
pub fn respond(request: &Parts) -> Response<Bytes> {
    if ![Method::GET, Method::HEAD].contains(&request.method) {
        let mut response = plain(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n");
        response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET, HEAD"));
        return response;
    }
    let name = match request.uri.path() {
        "/" => "index.html",
        path => path.strip_prefix('/').unwrap_or_default(),
    };
    #[cfg(debug_assertions)]
    if let Some(text) = development::read(name) {
        return with_headers(Response::new(text), name);
    }
    let Some(file) = FILES.iter().find(|file| file.name == name) else {
        return plain(StatusCode::NOT_FOUND, "404 page not found\n");
    };
    let encoded = file.encoded.get_or_init(|| encode(file.text));
    // Returns true if the list in a header field contains the text. Proxies can mark tags as weak with `W/`.
    let has = |field, text: &[u8]| {
        let values = request.headers.get_all(field).into_iter();
        values.flat_map(|value| value.as_bytes().split(|byte| *byte == b',')).any(|part| {
            let part = part.trim_ascii();
            part.strip_prefix(b"W/").unwrap_or(part) == text
        })
    };
    let mut response = Response::new(Bytes::new());
    if has(header::IF_NONE_MATCH, encoded.tag.as_bytes()) {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
    } else if has(header::ACCEPT_ENCODING, b"gzip") {
        *response.body_mut() = encoded.compressed.clone();
        response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    } else {
        *response.body_mut() = Bytes::from_static(file.text);
    }
    response.headers_mut().insert(header::ETAG, encoded.tag.clone());
    response.headers_mut().insert(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    with_headers(response, name)
}

/// Returns a response with a plain-text body.
pub(crate) fn plain(status: StatusCode, text: impl Into<Bytes>) -> Response<Bytes> {
    let mut response = Response::new(text.into());
    *response.status_mut() = status;
    with_headers(response, "")
}

/// Adds the header fields that do not depend on the request. `name` determines the content type.
fn with_headers(mut response: Response<Bytes>, name: &str) -> Response<Bytes> {
    let content_type = match name.rsplit_once('.') {
        Some((_, "html")) => "text/html; charset=utf-8",
        Some((_, "css")) => "text/css; charset=utf-8",
        Some((_, "js" | "mjs")) => "text/javascript; charset=utf-8",
        Some((_, "svg")) => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    // After an upgrade of the server, the browser must not use old files together with new ones.
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    for (name, value) in SECURITY {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

fn encode(text: &[u8]) -> Encoded {
    let mut hasher = DefaultHasher::new();
    hasher.write(text);
    let tag = format!("\"{:016x}\"", hasher.finish());
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    let compressed = encoder.write_all(text).and_then(|()| encoder.finish());
    Encoded {
        tag: tag.parse().expect("hexadecimal digits are valid in a header"),
        compressed: compressed.expect("writing to memory does not fail").into(),
    }
}

/// Reads the files from a folder, so that a developer can change them without rebuilding the program. They take
/// precedence over the embedded files.
#[cfg(debug_assertions)]
mod development {
    use bytes::Bytes;
    use std::path::Path;

    /// The name of the environment variable that contains the path of the folder.
    const FOLDER_VARIABLE: &str = "QUORATE_CONSOLE_FILES";

    pub(super) fn read(name: &str) -> Option<Bytes> {
        let folder = std::env::var_os(FOLDER_VARIABLE)?;
        let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b"-.".contains(&byte);
        let is_valid = !name.starts_with('.') && name.bytes().all(is_name);
        is_valid.then(|| std::fs::read(Path::new(&folder).join(name)).ok().map(Bytes::from))?
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::read::GzDecoder;
    use http::Request;
    use std::io::Read as _;

    fn get(path: &str, fields: &[(HeaderName, &str)]) -> Response<Bytes> {
        let mut request = Request::get(path);
        for (name, value) in fields {
            request = request.header(name, *value);
        }
        respond(&request.body(()).expect("a valid request").into_parts().0)
    }

    #[test]
    fn every_response_has_the_security_policy() {
        for path in ["/", "/index.html", "/none", "/../index.html"] {
            let response = get(path, &[]);
            for (name, value) in SECURITY {
                assert_eq!(response.headers()[&name], value, "{path}");
            }
        }
    }

    #[test]
    fn files_are_compressed_and_cached() {
        for file in FILES.iter() {
            let path = format!("/{}", file.name);
            let whole = get(&path, &[]);
            assert_eq!(whole.body(), file.text, "{path}");
            let gzip = get(&path, &[(header::ACCEPT_ENCODING, "deflate, gzip, br")]);
            let mut text = Vec::new();
            GzDecoder::new(&gzip.body()[..]).read_to_end(&mut text).expect("valid gzip");
            assert_eq!(text, file.text, "{path}");
            let tag = whole.headers()[header::ETAG].to_str().expect("the ETag is ASCII").to_owned();
            let cached = get(&path, &[(header::IF_NONE_MATCH, &format!("W/{tag}"))]);
            assert_eq!((cached.status(), cached.body().len()), (StatusCode::NOT_MODIFIED, 0));
        }
    }

    #[test]
    fn only_the_files_of_the_table_are_served() {
        assert_eq!(get("/", &[]).body(), FILES[0].text);
        for path in
            ["/none", "/static/index.html", "/../src/lib.rs", "//index.html", "/index.html/"]
        {
            assert_eq!(get(path, &[]).status(), StatusCode::NOT_FOUND, "{path}");
        }
        let post = Request::post("/").body(()).expect("a valid request").into_parts().0;
        assert_eq!(respond(&post).status(), StatusCode::METHOD_NOT_ALLOWED);
    }

    /// The files are a part of the program, which people download.
    #[test]
    fn the_files_are_small() {
        let bytes: usize = FILES.iter().map(|file| file.text.len()).sum();
        assert!(bytes <= 500_000, "{bytes} bytes");
    }

    /// A file that is missing in the table would only be served by a debug build with `QUORATE_CONSOLE_FILES` set.
    #[test]
    fn the_table_contains_all_files() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/static");
        let names = std::fs::read_dir(folder).expect("the folder is readable").map(|entry| {
            entry
                .expect("the directory entry is readable")
                .file_name()
                .into_string()
                .expect("an ASCII name")
        });
        let mut names: Vec<String> = names.collect();
        names.sort();
        let mut table: Vec<&str> = FILES.iter().map(|file| file.name).collect();
        table.retain(|name| !name.starts_with("vendor/"));
        table.sort_unstable();
        assert_eq!(names, table);
    }
}
