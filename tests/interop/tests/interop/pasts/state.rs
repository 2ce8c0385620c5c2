//! The oracle: reads members, keys, hashes, leases, users and alarms through the API, and compares them.

use super::deployment::Deployment;
use super::member::Member;
use api::etcdserverpb as pb;
use std::collections::BTreeSet;
use std::time::Duration;
use testkit::until;

/// The prefix of the keys that are written during the migration.
pub(super) const LOAD_PREFIX: &str = "load/";

/// The end of a permission's range that precedes its start.
pub(super) const EMPTY_RANGE_END: &str = "/a";

/// The number of comparisons, a second apart. A request that timed out can still take effect during one of them.
const ATTEMPTS: usize = 4;

/// The data of a member.
pub(super) struct State {
    revision: i64,
    compact_revision: i64,
    hash: u32,
    /// One line for each key of the past, lease, user and role.
    facts: BTreeSet<String>,
    /// The member and the type of each alarm.
    alarms: BTreeSet<(u64, i32)>,
    load_keys: BTreeSet<String>,
}

/// The writes during the migration. Each creates one key.
#[derive(Default)]
pub(super) struct Writes {
    pub sent: usize,
    pub acknowledged: BTreeSet<String>,
}

impl State {
    /// Asserts that all voters list the right members, and have the same data. Returns this data.
    #[allow(clippy::disallowed_methods, reason = "no event shows that a lost request has ended")]
    pub(super) fn agreed(cluster: &Deployment) -> Self {
        for _ in 1..ATTEMPTS {
            if let Ok(state) = Self::compare_voters(cluster) {
                return state;
            }
            std::thread::sleep(Duration::from_secs(1));
        }
        Self::compare_voters(cluster).unwrap_or_else(|difference| panic!("{difference}"))
    }

    fn compare_voters(cluster: &Deployment) -> Result<Self, String> {
        let entry = |member: &Member| pb::Member {
            id: member.id,
            name: member.server.name().to_owned(),
            peer_urls: vec![member.server.peer_url()],
            client_urls: vec![member.client_url()],
            is_learner: member.is_learner,
        };
        let line = |member: pb::Member| format!("{member:x?}");
        let members = cluster.members.iter().map(entry).map(line).collect();
        let mut first = None;
        for voter in cluster.voters() {
            // After a linearizable read, the member is up to date for the local reads too.
            voter.call::<()>(
                "KV/Range",
                &pb::RangeRequest { key: "/".into(), ..Default::default() },
            );
            let label = voter.label();
            compare(
                &format!("the member list of {label}"),
                &members,
                &voter.list().into_iter().map(line).collect(),
            )?;
            let state = Self::read(voter, cluster.has_auth);
            match &first {
                None => first = Some(state),
                Some(first) => compare(&label, &first.lines(), &state.lines())?,
            }
        }
        Ok(first.unwrap())
    }

    fn lines(&self) -> BTreeSet<String> {
        let Self { revision, compact_revision, hash, facts, alarms, load_keys } = self;
        let hash = format!("hash {hash} from {compact_revision} to {revision}");
        facts
            .iter()
            .chain(load_keys)
            .cloned()
            .chain([hash, format!("alarms {alarms:x?}")])
            .collect()
    }

    /// Asserts that all voters have this state, plus the writes.
    pub(super) fn verify(&self, cluster: &Deployment, writes: &Writes) {
        cluster.members.iter().for_each(Member::assert_runs);
        let found = Self::agreed(cluster);
        compare("the cluster", &self.facts, &found.facts).unwrap();
        assert!(found.alarms.is_subset(&self.alarms), "new alarms: {:x?}", found.alarms);
        // Unlike etcd, Quorate clears the alarms of removed members.
        for (id, _) in &self.alarms - &found.alarms {
            assert!(
                cluster.members.iter().all(|member| member.id != id),
                "{id:x} has lost its alarm"
            );
        }
        let lost = &writes.acknowledged - &found.load_keys;
        assert!(lost.is_empty(), "acknowledged writes are lost: {lost:?}");
        let written = i64::try_from(found.load_keys.len()).unwrap();
        assert_eq!(found.revision, self.revision + written, "the revision");
        assert_eq!(found.compact_revision, self.compact_revision, "the compact revision");
        if written == 0 {
            assert_eq!(found.hash, self.hash, "the hash");
        } else if self.revision > self.compact_revision {
            assert_eq!(
                hash(&cluster.members[0], self.revision).hash,
                self.hash,
                "the earlier hash"
            );
        }
    }

    fn read(member: &Member, has_auth: bool) -> Self {
        let mut facts = BTreeSet::new();
        let mut load_keys = BTreeSet::new();
        let all =
            pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
        let range: pb::RangeResponse = member.call("KV/Range", &all);
        for mut pair in range.kvs {
            let checksum = crc32c::crc32c(&std::mem::take(&mut pair.value));
            match String::from_utf8_lossy(&pair.key) {
                key if key.starts_with(LOAD_PREFIX) => load_keys.insert(key.into_owned()),
                _ => facts.insert(format!("{pair:?} with checksum {checksum}")),
            };
        }
        for lease in member.call::<pb::LeaseLeasesResponse>("Lease/LeaseLeases", &()).leases {
            let request = pb::LeaseTimeToLiveRequest { id: lease.id, keys: true };
            let mut lease: pb::LeaseTimeToLiveResponse =
                member.call("Lease/LeaseTimeToLive", &request);
            lease.keys.sort();
            facts
                .insert(format!("lease {} of {} s: {:?}", lease.id, lease.granted_ttl, lease.keys));
        }
        let alarms = member.call::<pb::AlarmResponse>("Maintenance/Alarm", &()).alarms;
        let alarms = alarms.iter().map(|alarm| (alarm.member_id, alarm.alarm)).collect();
        for name in member.call::<pb::AuthUserListResponse>("Auth/UserList", &()).users {
            let request = pb::AuthUserGetRequest { name: name.clone() };
            let user: pb::AuthUserGetResponse = member.call("Auth/UserGet", &request);
            facts.insert(format!("user {name}: {:?}, {}", user.roles, access(member, &name)));
        }
        for role in member.call::<pb::AuthRoleListResponse>("Auth/RoleList", &()).roles {
            let request = pb::AuthRoleGetRequest { role: role.clone() };
            let mut grants = member.call::<pb::AuthRoleGetResponse>("Auth/RoleGet", &request).perm;
            // Compat: some releases report a permission for `root` that they do not store. Only some accept an empty
            // range, which permits nothing, and without authentication the log does not show their decision.
            grants
                .retain(|grant| role != "root" && (has_auth || grant.range_end != EMPTY_RANGE_END));
            facts.insert(format!("role {role}: {grants:?}"));
        }
        let pb::HashKvResponse { hash, compact_revision, .. } = hash(member, 0);
        let revision = range.header.unwrap().revision;
        Self { revision, compact_revision, hash, facts, alarms, load_keys }
    }
}

fn hash(member: &Member, revision: i64) -> pb::HashKvResponse {
    member.call("Maintenance/HashKV", &pb::HashKvRequest { revision })
}

/// Returns the result of a login and a read by this user.
fn access(member: &Member, user: &str) -> &'static str {
    let range = pb::RangeRequest { key: "/key/2".into(), ..Default::default() };
    until(&format!("{} accepts or rejects {user}", member.label()), || {
        let token = member.client.log_in(user);
        let read =
            token.and_then(|token| member.client.call_with::<()>(&token, "KV/Range", &range));
        read.map(|()| "can read").or_else(|error| {
            let rejections =
                ["authentication is not enabled", "authentication failed", "permission denied"];
            rejections.into_iter().find(|text| error.message().contains(text)).ok_or(error)
        })
    })
}

fn compare(
    subject: &str,
    expected: &BTreeSet<String>,
    found: &BTreeSet<String>,
) -> Result<(), String> {
    if expected == found {
        return Ok(());
    }
    let only_in =
        |one, other| Vec::from_iter(BTreeSet::difference(one, other).take(2).cloned()).join(", ");
    Err(format!(
        "{subject} has [{}] instead of [{}]",
        only_in(found, expected),
        only_in(expected, found)
    ))
}
