//! Performs the events of a past on a cluster of etcd.

use super::client::Client;
use super::deployment::Deployment;
use super::member::Member;
use super::plan::{Event, LAST_WITH_V2, Plan, Way};
use super::state::{EMPTY_RANGE_END, State};
use super::v2;
use api::authpb::permission::Type;
use api::authpb::{Permission, UserAddOptions};
use api::etcdserverpb as pb;
use api::etcdserverpb::alarm_request::AlarmAction;
use api::etcdserverpb::request_op::Request as Op;
use process::users::ROOT_PASSWORD;
use process::{Options, Server, free_address};
use testkit::until;

impl Deployment {
    /// Creates the cluster and performs all events. Returns the state on which the members of etcd agree.
    pub(super) fn live_through(&mut self, plan: &Plan) -> State {
        self.create(&self.etcd(), plan.first_size);
        self.wait_for_version();
        for (number, event) in plan.events.iter().enumerate() {
            self.step = format!("event {number}, {event:?}");
            self.perform(*event);
            self.catch_up();
        }
        self.step = "end of the past".to_owned();
        if matches!(plan.way_in, Way::NewLearners | Way::NewVoters) {
            // etcd permits only one learner.
            self.promote();
            self.pass_snapshot();
            if self.snapshot_count.is_some() && self.release <= LAST_WITH_V2 {
                // These releases keep 5,000 entries before the snapshot for new members, but only in memory.
                self.restart_etcd();
            }
        }
        self.wait_for_version();
        State::agreed(self)
    }

    fn perform(&mut self, event: Event) {
        let index = self.rng.below(self.members.len());
        match event {
            Event::Writes => self.write(index),
            Event::Leases => self.grant_leases(index),
            Event::Users => self.add_users(),
            Event::EnableAuth => {
                self.add_user("root", ROOT_PASSWORD);
                self.leader().call::<()>("Auth/AuthEnable", &());
                self.has_auth = true;
                self.write_as_user(index);
            }
            Event::Compaction => self.compact(true),
            Event::KillInCompaction => {
                self.compact(false);
                self.members[index].kill();
            }
            Event::Defragment => self.members[index].call("Maintenance/Defragment", &()),
            Event::KillInDefragment => kill_in_defragment(&mut self.members[index]),
            Event::Kill => self.members[index].kill(),
            Event::KillAll => self.members.iter_mut().for_each(Member::kill),
            Event::Alarm => self.set_alarms(AlarmAction::Activate),
            Event::Disarm => self.set_alarms(AlarmAction::Deactivate),
            Event::Promotion => {
                self.add_etcd(true);
                self.promote();
            }
            Event::AddVoter => self.add_etcd(false),
            Event::AddLearner => self.add_etcd(true),
            Event::MistypedLearner => {
                let id = self.add_url(&format!("http://{}", free_address()), true);
                self.update_url(id, format!("http://{}", free_address()));
                self.change("Cluster/MemberRemove", &pb::MemberRemoveRequest { id }, "not found");
            }
            Event::Removal => self.remove(index),
            Event::ChangeUrls => self.change_urls(index),
            Event::Restore(size) => self.create(&self.etcd(), size),
            Event::ForceNewCluster => {
                self.stop_all();
                self.members.swap(0, index);
                self.members.truncate(1);
                self.members[0].flags.push("--force-new-cluster".to_owned());
                self.start_all();
                self.members[0].flags.pop();
            }
            Event::Upgrade => {
                self.wait_for_version();
                self.release += 1;
                self.restart_etcd();
                self.wait_for_version();
            }
            Event::V2Keys => {
                self.serves_v2 = true;
                self.restart_etcd();
                self.v2_keys = v2::write(&self.members[index], self.rng.below(1000));
            }
            Event::DeleteV2Keys => self.v2_keys = v2::delete(&self.members[index]),
            Event::DisableV2 => {
                self.pass_snapshot();
                self.serves_v2 = false;
                self.restart_etcd();
            }
        }
        self.start_all();
    }

    fn put(&mut self, index: usize, lease: i64) -> bytes::Bytes {
        let key = format!("/key/{}", self.rng.below(30)).into();
        let value = vec![self.rng.below(255); self.rng.pick(&[0, 10, 100, 5000])].into();
        let put = pb::PutRequest { key, value, lease, ..Default::default() };
        self.members[index].call::<()>("KV/Put", &put);
        put.key
    }

    fn write(&mut self, index: usize) {
        for _ in 0..self.rng.between(5, 20) {
            let key = self.put(index, 0);
            if self.rng.one_in(3) {
                let delete = pb::DeleteRangeRequest { key, ..Default::default() };
                self.members[index].call::<()>("KV/DeleteRange", &delete);
            }
        }
    }

    /// Writes as a user who may access only one key. The log also contains the requests that etcd rejects.
    fn write_as_user(&self, index: usize) {
        self.add_user("app", ROOT_PASSWORD);
        let perm = Some(Permission {
            perm_type: Type::Readwrite.into(),
            key: "/app".into(),
            ..Default::default()
        });
        let member = &self.members[index];
        member.call::<()>(
            "Auth/RoleGrantPermission",
            &pb::AuthRoleGrantPermissionRequest { name: "app".into(), perm },
        );
        let token = until("the user logs in", || member.client.log_in("app"));
        let txn = |request| pb::TxnRequest {
            success: vec![pb::RequestOp { request: Some(request) }],
            ..Default::default()
        };
        let put = |key: &'static str| {
            txn(Op::RequestPut(pb::PutRequest { key: key.into(), ..Default::default() }))
        };
        let send = |request| drop(member.client.call_with::<()>(&token, "KV/Txn", &request));
        if self.snapshot_count.is_some() {
            // Only the older releases accept this write (CVE-2026-33343). The log does not show their decision, so a
            // member that applies the entry again would diverge (docs/differences.md). A snapshot must follow.
            send(txn(Op::RequestTxn(put("/nested"))));
            self.pass_snapshot();
        }
        send(put("/app"));
        send(put("/forbidden"));
    }

    fn grant_leases(&mut self, index: usize) {
        for keys in 0..3 {
            let id = self.rng.between(1, i64::MAX - 1);
            let ttl = self.rng.between(10_000, 20_000);
            self.change("Lease/LeaseGrant", &pb::LeaseGrantRequest { id, ttl }, "exists");
            for _ in 0..keys {
                self.put(index, id);
            }
            if self.rng.one_in(3) {
                self.change("Lease/LeaseRevoke", &pb::LeaseRevokeRequest { id }, "not found");
            }
        }
    }

    /// Adds a user with a role of the same name.
    fn add_user(&self, name: &str, password: &str) {
        let options = password.is_empty().then_some(UserAddOptions { no_password: true });
        let add = pb::AuthUserAddRequest {
            name: name.into(),
            password: password.into(),
            options,
            ..Default::default()
        };
        self.change("Auth/UserAdd", &add, "exists");
        self.change("Auth/RoleAdd", &pb::AuthRoleAddRequest { name: name.into() }, "exists");
        let grant = pb::AuthUserGrantRoleRequest { user: name.into(), role: name.into() };
        self.leader().call::<()>("Auth/UserGrantRole", &grant);
    }

    fn add_users(&mut self) {
        for (name, password) in [("ann", ROOT_PASSWORD), ("service", "")] {
            self.add_user(name, password);
            let ends = if self.release <= LAST_WITH_V2 {
                &["", "0", "\0", EMPTY_RANGE_END][..]
            } else {
                &["", "0", "\0"]
            };
            let range_end = self.rng.pick(ends).into();
            let perm =
                Some(Permission { perm_type: self.rng.below(3), key: "/key/1".into(), range_end });
            let grant = pb::AuthRoleGrantPermissionRequest { name: name.into(), perm };
            self.leader().call::<()>("Auth/RoleGrantPermission", &grant);
            match self.rng.below(6) {
                0 => self.change(
                    "Auth/RoleDelete",
                    &pb::AuthRoleDeleteRequest { role: name.into() },
                    "not found",
                ),
                1 => self.change(
                    "Auth/UserDelete",
                    &pb::AuthUserDeleteRequest { name: name.into() },
                    "not found",
                ),
                _ => {}
            }
        }
    }

    fn compact(&mut self, physical: bool) {
        let revision = self.leader().status().header.unwrap().revision - self.rng.pick(&[0, 0, 3]);
        self.change("KV/Compact", &pb::CompactionRequest { revision, physical }, "compacted");
    }

    fn set_alarms(&self, action: AlarmAction) {
        for member in self.voters() {
            let alarm = pb::AlarmType::Nospace.into();
            let request = pb::AlarmRequest { action: action.into(), member_id: member.id, alarm };
            member.call::<()>("Maintenance/Alarm", &request);
        }
    }

    fn update_url(&self, id: u64, url: String) {
        let update = pb::MemberUpdateRequest { id, peer_urls: vec![url] };
        self.leader().call::<()>("Cluster/MemberUpdate", &update);
    }

    /// Moves a member's data to a server with other URLs for peers and clients.
    #[allow(clippy::disallowed_methods, reason = "test data need not survive a power failure")]
    fn change_urls(&mut self, index: usize) {
        let name = self.members[index].server.name().to_owned();
        let server = Server::prepare(&self.etcd(), Options { name, ..Options::default() });
        self.update_url(self.members[index].id, server.peer_url());
        let member = &mut self.members[index];
        member.stop();
        member.save_log();
        std::fs::rename(member.server.data_dir(), server.data_dir()).unwrap();
        member.server = server;
    }
}

/// Kills a member as soon as its defragmentation has created the temporary database, or has ended.
fn kill_in_defragment(member: &mut Member) {
    let client = Client::new(&member.server);
    let request =
        std::thread::spawn(move || client.call::<()>("Maintenance/Defragment", &()).is_ok());
    let folder = member.server.data_dir().join("member/snap");
    let is_temporary =
        |file: std::fs::DirEntry| file.file_name().to_string_lossy().starts_with("db.tmp");
    while !request.is_finished() && !folder.read_dir().unwrap().flatten().any(is_temporary) {
        std::thread::yield_now();
    }
    member.kill();
    request.join().unwrap();
}
