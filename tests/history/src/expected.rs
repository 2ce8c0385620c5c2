//! The expected content of a member with a history, and its verification.

use crate::users::log_in;
use api::authpb::Permission;
use api::etcdserverpb as pb;
use api::etcdserverpb::auth_client::AuthClient;
use api::etcdserverpb::cluster_client::ClusterClient;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use api::etcdserverpb::watch_client::WatchClient;
use api::etcdserverpb::watch_request::RequestUnion;
use api::mvccpb::KeyValue;
use bytes::Bytes;
use checks::{KeyEvent, Model, WatchChecker, WatchMessage, WatchSettings};
use futures_util::StreamExt as _;
use process::TIMEOUT;
use process::users::with_token;
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Response, Status};

/// The key and range end of requests for all keys.
const ALL: &[u8] = b"\0";

/// The expected content of a member with a history.
#[derive(Clone, Debug)]
pub struct Expected {
    /// The keys with all revisions, and the leases.
    pub model: Model,
    /// The users, roles and permissions.
    pub users: Users,
    /// The members by id.
    pub members: BTreeMap<u64, pb::Member>,
    /// The id of the member that [`crate::Member`] runs.
    pub id: u64,
    /// The number of members that joined later, for their unique names.
    pub(crate) joined_members: usize,
}

/// The users, roles and permissions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Users {
    /// Whether clients must log in.
    pub enabled: bool,
    /// The users by name.
    pub users: BTreeMap<String, User>,
    /// The roles by name. A permission has a type, a key and a range end.
    pub roles: BTreeMap<String, BTreeMap<(Bytes, Bytes), i32>>,
}

/// A user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    /// The password in plain text.
    pub password: String,
    /// The names of the roles.
    pub roles: BTreeSet<String>,
}

impl Default for Expected {
    fn default() -> Self {
        Self {
            // The minimum TTL is 1 second, because all these members have an election timeout below a second.
            model: Model::new(1),
            users: Users::default(),
            members: BTreeMap::new(),
            id: 0,
            joined_members: 0,
        }
    }
}

impl Expected {
    /// Records that a restored backup continues at a higher revision, to which the history is compacted.
    pub(crate) fn raise_revision(&mut self, to: i64) {
        assert!(to > self.model.revision, "{to} is not above {}", self.model.revision);
        self.model.revision = to;
        self.model.compacted = to;
    }

    /// Returns the keys at the last revision of the history.
    #[must_use]
    pub fn live(&self) -> Vec<KeyValue> {
        self.model.range_at(ALL, ALL, self.model.revision)
    }

    /// Checks that clients of a member or a proxy find the expected content. Later changes of keys are allowed.
    ///
    /// # Panics
    /// If a part of the content is missing or differs.
    pub async fn verify(&self, channel: &Channel, token: &str) {
        self.verify_keys(channel, token).await;
        self.verify_leases(channel, token).await;
        self.verify_users(channel, token).await;
        self.verify_members(channel, token).await;
    }

    /// Checks the keys at three revisions, and the events since the compaction.
    ///
    /// # Panics
    /// As [`Expected::verify`].
    pub async fn verify_keys(&self, channel: &Channel, token: &str) {
        let (first, last) = (self.model.compacted.max(1), self.model.revision);
        let mut kv = KvClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
        for revision in BTreeSet::from([first, i64::midpoint(first, last), last]) {
            let (key, range_end) = (ALL.into(), ALL.into());
            let range = pb::RangeRequest { key, range_end, revision, ..Default::default() };
            let response = kv.range(with_token(token, range)).await;
            let response = response.unwrap_or_else(|error| panic!("revision {revision}: {error}"));
            let actual = response.into_inner().kvs;
            let expected = self.model.range_at(ALL, ALL, revision);
            let difference =
                || format!("{:#?}\nexpected:\n{:#?}", describe(&actual), describe(&expected));
            assert!(actual == expected, "at revision {revision} of {last}:\n{}", difference());
        }
        self.verify_events(channel, token).await;
    }

    /// Checks the events since the compaction.
    async fn verify_events(&self, channel: &Channel, token: &str) {
        let start = self.model.compacted.max(1) + 1;
        let Some((&last, _)) = self.model.events.range(start..).next_back() else { return };
        let create = pb::WatchCreateRequest {
            key: ALL.into(),
            range_end: ALL.into(),
            start_revision: start,
            prev_kv: true,
            ..Default::default()
        };
        let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        // The watch ends when this function returns. Otherwise, a server that stops would wait for the end of the
        // watch.
        let (_guard, end) = oneshot::channel::<()>();
        let requests = futures_util::stream::iter([create]).chain(futures_util::stream::pending());
        let requests = requests.take_until(end);
        let mut client = WatchClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
        let responses = client.watch(with_token(token, requests)).await;
        let mut responses = responses.expect("the member accepts watches").into_inner();
        let settings = WatchSettings {
            key: ALL.into(),
            range_end: ALL.into(),
            prev_kv: true,
            ..Default::default()
        };
        let mut watch = WatchChecker::new(settings, start);
        while watch.next() <= last {
            let response = timeout(TIMEOUT, responses.message()).await;
            let response = response.expect("the events arrive").expect("the watch continues");
            let response = response.expect("the watch continues");
            assert!(!response.canceled, "{response:?}");
            let events = response.events.into_iter().map(|event| KeyEvent {
                tombstone: event.r#type == 1,
                kv: event.kv.expect("an event has a key"),
                previous: event.prev_kv,
            });
            let events: Vec<KeyEvent> =
                events.take_while(|event| event.kv.mod_revision <= self.model.revision).collect();
            if !events.is_empty() {
                let item = WatchMessage::Events { revision: last, events };
                watch.check(&item, &self.model).unwrap_or_else(|error| panic!("events: {error}"));
            }
        }
    }

    /// Checks the leases with their granted times and keys.
    ///
    /// # Panics
    /// As [`Expected::verify`].
    pub async fn verify_leases(&self, channel: &Channel, token: &str) {
        let mut client = LeaseClient::new(channel.clone());
        let mut expected: BTreeMap<i64, (i64, BTreeSet<Bytes>)> =
            self.model.leases.iter().map(|(id, ttl)| (*id, (*ttl, BTreeSet::new()))).collect();
        for kv in self.live() {
            if let Some((_, keys)) = expected.get_mut(&kv.lease) {
                keys.insert(kv.key);
            }
        }
        let request = with_token(token, pb::LeaseLeasesRequest {});
        let list = client.lease_leases(request).await.expect("the member lists its leases");
        let ids: BTreeSet<i64> = list.into_inner().leases.iter().map(|lease| lease.id).collect();
        assert_eq!(ids, expected.keys().copied().collect());
        for (id, (ttl, keys)) in expected {
            let request = pb::LeaseTimeToLiveRequest { id, keys: true };
            let response = client.lease_time_to_live(with_token(token, request)).await;
            let response = response.expect("the lease exists").into_inner();
            assert_eq!(
                (response.granted_ttl, response.keys.into_iter().collect()),
                (ttl, keys),
                "{id:x}"
            );
        }
    }

    /// Checks the members with their names and URLs, and that there is no alarm.
    ///
    /// # Panics
    /// As [`Expected::verify`].
    pub async fn verify_members(&self, channel: &Channel, token: &str) {
        let list = with_token(token, pb::MemberListRequest { linearizable: true });
        let list = ClusterClient::new(channel.clone()).member_list(list).await;
        let members = list.expect("the member lists all members").into_inner().members;
        let members: BTreeMap<u64, pb::Member> =
            members.into_iter().map(|member| (member.id, member)).collect();
        assert_eq!(members, self.members);
        let request = || with_token(token, pb::AlarmRequest::default());
        let alarms = async || MaintenanceClient::new(channel.clone()).alarm(request()).await;
        assert_eq!(read_through_log(alarms).await.expect("the member lists alarms").alarms, []);
    }

    /// Checks the users and roles; the passwords only while authentication is enabled.
    ///
    /// # Panics
    /// As [`Expected::verify`].
    pub async fn verify_users(&self, channel: &Channel, token: &str) {
        let auth = || AuthClient::new(channel.clone());
        let status = async || auth().auth_status(with_token(token, pb::AuthStatusRequest {})).await;
        let status = read_through_log(status).await;
        let enabled = status.expect("the member reports whether authentication is enabled").enabled;
        let list = async || auth().user_list(with_token(token, pb::AuthUserListRequest {})).await;
        let mut users = BTreeMap::new();
        for name in read_through_log(list).await.expect("the member lists users").users {
            let get = pb::AuthUserGetRequest { name: name.clone() };
            let get = async || auth().user_get(with_token(token, get.clone())).await;
            let user = read_through_log(get).await.expect("the user exists");
            let roles = user.roles.into_iter().collect();
            let password = self.users.users.get(&name).map(|user| user.password.clone());
            let password = password.unwrap_or_default();
            if enabled {
                let login = log_in(channel, &name, &password).await;
                login.unwrap_or_else(|error| panic!("{name} cannot log in: {error}"));
            }
            users.insert(name, User { password, roles });
        }
        let list = async || auth().role_list(with_token(token, pb::AuthRoleListRequest {})).await;
        let mut roles = BTreeMap::new();
        for role in read_through_log(list).await.expect("the member lists roles").roles {
            let get = pb::AuthRoleGetRequest { role: role.clone() };
            let get = async || auth().role_get(with_token(token, get.clone())).await;
            let response = read_through_log(get).await.expect("the role exists");
            let permissions = response.perm.into_iter();
            let by_range = |Permission { perm_type, key, range_end }| ((key, range_end), perm_type);
            roles.insert(role, permissions.map(by_range).collect());
        }
        assert_eq!(Users { enabled, users, roles }, self.users);
    }
}

/// Sends a read that the member proposes for the log, and repeats it once if the proposal was lost. As in etcd, a
/// follower loses a proposal if its queue for the leader is full, and random limits make this queue short.
async fn read_through_log<T>(
    send: impl AsyncFn() -> Result<Response<T>, Status>,
) -> Result<T, Status> {
    let response = match send().await {
        Err(error) if error.message() == api::Error::Timeout.text() => send().await,
        response => response,
    };
    response.map(Response::into_inner)
}

/// Returns keys without their values, for messages.
fn describe(kvs: &[KeyValue]) -> Vec<String> {
    let describe = |kv: &KeyValue| {
        let (key, bytes) = (kv.key.escape_ascii(), kv.value.len());
        let (created, changed) = (kv.create_revision, kv.mod_revision);
        format!(
            "{key}: {bytes} bytes, {created}..{changed}, version {}, lease {}",
            kv.version, kv.lease
        )
    };
    kvs.iter().map(describe).collect()
}
