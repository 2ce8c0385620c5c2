//! The initial members of a new cluster: parses them from the flag `--initial-cluster`, and creates the first log
//! entries, which add them.

use crate::{Error, Member, UrlError};
use bytes::Bytes;
use prost::Message;
use raftpb::{ConfChange, ConfChangeType, Entry, EntryType};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The initial members of a cluster: names and peer URLs.
///
/// The text format is `name=url,name=url2,other=url3` (etcd `client/pkg/types/urlsmap.go`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InitialCluster {
    /// The peer URLs of each member, in ascending order.
    pub urls: BTreeMap<String, Vec<String>>,
}

impl InitialCluster {
    /// Parses the flag. A name occurs once for each of its URLs. Empty items are ignored.
    ///
    /// # Errors
    /// All variants of [`UrlError`].
    pub fn parse(text: &str) -> Result<Self, UrlError> {
        let mut urls_by_name: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for item in text.split(',').filter(|item| !item.is_empty()) {
            let (name, url) = item.split_once('=').unwrap_or((item, ""));
            urls_by_name.entry(name.to_owned()).or_default().push(url);
        }
        let mut urls = BTreeMap::new();
        for (name, list) in urls_by_name {
            urls.insert(name, parse_urls(list).map_err(|error| error.without_credentials(text))?);
        }
        Ok(Self { urls })
    }

    /// Returns true if a URL occurs more than once, which is not valid for a cluster.
    #[must_use]
    pub fn has_duplicate_url(&self) -> bool {
        let mut seen = BTreeSet::new();
        !self.urls.values().flatten().all(|url| seen.insert(url))
    }

    /// Returns the members, ordered by id. The ids depend on the cluster token.
    ///
    /// # Errors
    /// [`Error::DuplicateId`], [`Error::ZeroId`].
    pub fn members(&self, token: &str) -> Result<Vec<Member>, Error> {
        let members = self.urls.iter();
        order_by_id(members.map(|(name, urls)| Member::new(name, urls.clone(), token, None)))
    }
}

/// Returns the members ordered by id, or an error if a computed id is not valid.
fn order_by_id(members: impl Iterator<Item = Member>) -> Result<Vec<Member>, Error> {
    let mut ordered = BTreeMap::new();
    for member in members {
        let id = member.id;
        if ordered.insert(id, member).is_some() {
            return Err(Error::DuplicateId(id));
        }
        if id == 0 {
            return Err(Error::ZeroId);
        }
    }
    Ok(ordered.into_values().collect())
}

impl fmt::Display for InitialCluster {
    /// Formats the members as in the flag, sorted.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let items_of = |(name, urls): (&String, &Vec<String>)| -> Vec<String> {
            urls.iter().map(|url| format!("{name}={url}")).collect()
        };
        let mut items: Vec<String> = self.urls.iter().flat_map(items_of).collect();
        items.sort_unstable();
        f.write_str(&items.join(","))
    }
}

/// Returns the first log entries of a new cluster: one membership change per member, ordered by id, in term 1. Each
/// member writes them to its own log as already committed. They must be identical on all members, because raft never
/// compares committed entries and would not detect a difference (etcd `server/etcdserver/bootstrap.go`).
#[must_use]
pub fn bootstrap_entries(members: &[Member]) -> Vec<Entry> {
    let mut members: Vec<&Member> = members.iter().collect();
    members.sort_by_key(|member| member.id);
    let entry = |(index, member): (u64, &Member)| {
        let change = ConfChange {
            id: None,
            r#type: Some(ConfChangeType::ConfChangeAddNode.into()),
            node_id: Some(member.id),
            context: Some(Bytes::from(member.to_json())),
        };
        Entry {
            r#type: Some(EntryType::EntryConfChange.into()),
            term: Some(1),
            index: Some(index),
            data: Some(change.encode_to_vec().into()),
        }
    };
    (1..).zip(members).map(entry).collect()
}

/// Parses and sorts a list of URLs, as in flags and requests (etcd `client/pkg/types/urls.go`). Spaces around each URL
/// are removed.
///
/// # Errors
/// All variants of [`UrlError`].
pub fn parse_urls<'a>(texts: impl IntoIterator<Item = &'a str>) -> Result<Vec<String>, UrlError> {
    let texts: Vec<&str> = texts.into_iter().collect();
    let urls: Result<Vec<_>, _> = texts.iter().map(|text| parse_url(text.trim())).collect();
    let mut urls = urls.map_err(|error| error.without_credentials(&texts.join(",")))?;
    if urls.is_empty() {
        return Err(UrlError::None);
    }
    urls.sort_unstable();
    Ok(urls)
}

fn parse_url(text: &str) -> Result<String, UrlError> {
    let url = || text.to_owned();
    let parse_error = |reason| UrlError::Parse { url: url(), reason };
    if text.bytes().any(|byte| byte <= b' ' || byte == 0x7f) {
        return Err(parse_error("invalid character in URL"));
    }
    let (scheme, rest) = text.split_once("://").ok_or_else(|| UrlError::Scheme { url: url() })?;
    // Go converts the scheme to lower case, and member ids depend on the resulting text.
    let scheme = scheme.to_ascii_lowercase();
    match &*scheme {
        "http" | "https" => {}
        "unix" | "unixs" => return Ok(format!("{scheme}://{rest}")),
        _ => return Err(UrlError::Scheme { url: url() }),
    }
    let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
    let (authority, path_and_query) = rest.split_at(end);
    let host_port = authority.rsplit_once('@').map_or(authority, |(_, host_port)| host_port);
    let (host, port) =
        host_port.rsplit_once(':').ok_or_else(|| UrlError::HostPort { url: url() })?;
    let bracketed = host.strip_prefix('[').is_some_and(|host| host.ends_with(']'));
    // An IPv6 address needs brackets. In `[::1]`, the last colon is part of the address, and the port is missing.
    if (!bracketed && host.contains([':', '[', ']'])) || host_port.ends_with(']') {
        return Err(UrlError::HostPort { url: url() });
    }
    if !port.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(parse_error("invalid port after host"));
    }
    if path_and_query.starts_with('/') {
        return Err(UrlError::Path { url: url() });
    }
    Ok(format!("{scheme}://{rest}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftpb::MembershipChange;

    #[test]
    fn the_flag_is_parsed_into_members_and_duplicate_urls_are_detected() {
        let text = ",b=http://h:2,a=HTTP://h:4, a= http://[::1]:3 ,,b=unix://localhost:1";
        // Like etcd, names include the spaces around them.
        let initial = InitialCluster::parse(text).expect("the member list is valid");
        let urls: Vec<_> =
            initial.urls.iter().map(|(name, urls)| (&**name, urls.join(","))).collect();
        let expected = [
            (" a", "http://[::1]:3".to_owned()),
            ("a", "http://h:4".to_owned()),
            ("b", "http://h:2,unix://localhost:1".to_owned()),
        ];
        assert_eq!(urls, expected);
        assert!(!initial.has_duplicate_url());
        assert_eq!(InitialCluster::parse(""), Ok(InitialCluster::default()));
        let twice =
            InitialCluster::parse("a=http://h:1,b=http://h:1").expect("the member list is valid");
        assert!(twice.has_duplicate_url());
        let id = Member::new("", vec!["http://h:1".to_owned()], "t", None).id;
        assert_eq!(twice.members("t"), Err(Error::DuplicateId(id)));
    }

    #[test]
    fn the_text_of_the_members_is_sorted_and_can_be_parsed() {
        let initial = InitialCluster::parse("b=http://h:2,a=http://h:3,a=http://h:1")
            .expect("the member list is valid");
        let text = initial.to_string();
        assert_eq!(text, "a=http://h:1,a=http://h:3,b=http://h:2");
        assert_eq!(InitialCluster::parse(&text), Ok(initial));
    }

    #[test]
    fn computed_ids_must_be_unique_and_not_zero() {
        let order = |ids: &[u64]| {
            let members = ids.iter().map(|id| Member { id: *id, ..Member::default() });
            order_by_id(members).map(|ordered| ordered.iter().map(|its| its.id).collect::<Vec<_>>())
        };
        assert_eq!(order(&[3, 1, 2]), Ok(vec![1, 2, 3]));
        assert_eq!(order(&[3, 1, 3]), Err(Error::DuplicateId(3)));
        // Raft uses 0 for "no member".
        assert_eq!(order(&[3, 0]), Err(Error::ZeroId));
    }

    #[test]
    fn url_errors_have_etcds_texts() {
        let path = "URL must not contain a path: ";
        let scheme = "URL scheme must be http, https, unix, or unixs: ";
        let host = "URL address does not have the form \"host:port\": ";
        for (url, text) in [
            ("http://h:1/", path),
            ("http://h:1/x?y", path),
            ("", scheme),
            ("h:1", scheme),
            ("ftp://h:1", scheme),
            ("http://h", host),
            ("http://", host),
            ("http://a:b:1", host),
            ("http://[::1]", host),
        ] {
            let error = parse_urls([url]).expect_err(url);
            assert_eq!(error.to_string(), format!("{text}{url}"));
        }
        for url in ["http://h:x", "http://h h:1", "http://h:1\n2"] {
            let error = parse_urls([url]).expect_err(url);
            assert!(matches!(error, UrlError::Parse { .. }), "{error}");
        }
        assert_eq!(parse_urls([]), Err(UrlError::None));
        assert_eq!(InitialCluster::parse("name"), Err(UrlError::Scheme { url: String::new() }));
        let some = parse_urls(["http://u@h:1?q", "https://h:"]).expect("unusual URLs are valid");
        assert_eq!(some, ["http://u@h:1?q", "https://h:"]);
    }

    #[test]
    fn url_errors_hide_passwords() {
        for password in ["se,cret", "1,cret", "se/cret", "1/cret", "se cret", "s@e,cret"] {
            let url = format!("http://ann:{password}@h:1");
            let errors = [
                parse_urls(url.split(',')).expect_err(&url),
                InitialCluster::parse(&format!("a={url}")).expect_err(&url),
            ];
            for error in errors.map(|error| error.to_string()) {
                assert!(error.contains("http://(hidden)@h:1"), "{error}");
                assert!(!error.contains("ann") && !error.contains("cret"), "{error}");
            }
        }
        for text in ["ann:secret@h:1", "ann:se://cret@h:1"] {
            let url = "(hidden)@h:1".to_owned();
            assert_eq!(parse_urls([text]), Err(UrlError::Scheme { url }));
        }
    }

    /// The expected data is the first entry of a log that etcd 3.7.1 has written.
    #[test]
    fn bootstrap_entries_equal_etcds() {
        let initial = InitialCluster::parse("a<b>&c=http://127.0.0.1:23801")
            .expect("the member list is valid");
        let members = initial.members("etcd-cluster").expect("the member's id is valid");
        let entries = bootstrap_entries(&members);
        let context = r#"{"id":13668033151171901709,"peerURLs":["http://127.0.0.1:23801"],"name":"a\u003cb\u003e\u0026c"}"#;
        let mut data = b"\x10\x00\x18\x8d\xf2\xf4\x8e\xc1\xf7\xa6\xd7\xbd\x01\x22".to_vec();
        data.push(u8::try_from(context.len()).expect("the context is shorter than 256 bytes"));
        data.extend(context.as_bytes());
        assert_eq!(entries.len(), 1);
        assert_eq!(entries[0].data.as_deref(), Some(&*data));
        assert_eq!((entries[0].index(), entries[0].term()), (1, 1));
        assert_eq!(entries[0].r#type(), EntryType::EntryConfChange);
    }

    #[test]
    fn bootstrap_entries_are_ordered_by_member_id() {
        let text = "a=http://h:1,b=http://h:2,c=http://h:3,d=http://h:4";
        let initial = InitialCluster::parse(text).expect("the member list is valid");
        let mut members = initial.members("token").expect("the member ids are unique");
        assert!(members.is_sorted_by_key(|member| member.id));
        assert!(
            !members.is_sorted_by_key(|member| member.name.clone()),
            "the orders by name and by id must differ"
        );
        let entries = bootstrap_entries(&members);
        members.reverse();
        assert_eq!(bootstrap_entries(&members), entries);
        for (index, entry) in (1..).zip(&entries) {
            let change = ConfChange::decode(entry.data.clone().unwrap_or_default())
                .expect("the entry contains a ConfChange");
            assert_eq!((entry.index(), change.to_entry().0), (index, entry.r#type()));
        }
    }
}
