//! Writes and reads keys with the v2 API of etcd, and reads the file in which Quorate saves them.

use super::member::Member;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;
use testkit::until;

pub(super) type Keys = BTreeMap<String, String>;

/// The flag with which an operator accepts the loss of the keys.
pub(super) const CONSENT: &str = "--v2-deprecation=write-only-drop-data";

/// The keys that [`write`] leaves. Listings omit a name that starts with `_`.
const NAMES: [&str; 3] = ["/top", "/service/db/leader", "/service/_hidden"];

/// Sends an HTTP request without a body. Returns the JSON of the response, or `Null` for the status 404.
pub(super) fn request(member: &Member, method: &str, path: &str) -> anyhow::Result<Value> {
    let config = ureq::Agent::config_builder().timeout_global(Some(Duration::from_secs(5)));
    let request = ureq::http::Request::builder().method(method).uri(member.client_url() + path);
    match config.build().new_agent().run(request.body(())?) {
        Err(ureq::Error::StatusCode(404)) => Ok(Value::Null),
        response => Ok(response?.body_mut().read_json()?),
    }
}

fn call(member: &Member, method: &str, key: &str) -> Value {
    until("etcd accepts a v2 request", || request(member, method, &format!("/v2/keys{key}")))
}

/// Writes keys, and returns those that remain.
pub(super) fn write(member: &Member, value: u32) -> Keys {
    call(member, "PUT", "/expired?value=x&ttl=1");
    for name in NAMES {
        call(member, "PUT", &format!("{name}?value=first"));
        call(member, "PUT", &format!("{name}?value={value}&prevExist=true"));
    }
    // This request is in the log, although its condition fails.
    drop(request(member, "PUT", "/v2/keys/top?value=rejected&prevValue=other"));
    call(member, "PUT", "/empty/deleted?value=x");
    call(member, "DELETE", "/empty/deleted");
    until("the v2 key expires", || call(member, "GET", "/expired").is_null());
    call(member, "GET", "/top?quorum=true");
    read(member)
}

/// Deletes all keys and folders, and returns the keys that remain.
pub(super) fn delete(member: &Member) -> Keys {
    for name in ["/top", "/service?recursive=true", "/empty?dir=true"] {
        call(member, "DELETE", name);
    }
    read(member)
}

/// Returns the keys of a member of etcd.
pub(super) fn read(member: &Member) -> Keys {
    let value = |name| Some(call(member, "GET", name)["node"]["value"].as_str()?.to_owned());
    NAMES.into_iter().filter_map(|name| Some((name.to_owned(), value(name)?))).collect()
}

/// Returns the keys that a member of Quorate has saved, if it has the file.
pub(super) fn saved(member: &Member) -> Option<Keys> {
    let file = std::fs::read(member.server.data_dir().join("member/v2-keys.json")).ok()?;
    Some(serde_json::from_slice(&file).unwrap())
}
