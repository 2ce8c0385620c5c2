//! Tests of the owners of leases: who gets one, and where it is kept.

use super::tests::{add_user, apply, grant_role, put, request, with_guest};
use crate::image::import_item;
use crate::testing::{SETTINGS, open};
use crate::{Image, StateMachine};
use api::etcdserverpb::*;
use api::leasepb;
use bolt::Source as _;
use prost::Message as _;
use std::sync::Arc;
use usage::tenant;

/// Returns a state machine in which `guest` and `root` have the role of the tenant `a`, which does not exist yet.
fn with_role_of_tenant() -> StateMachine {
    let role = tenant::role("a");
    with_guest([
        request!(auth_role_add: AuthRoleAddRequest { name: role.clone() }),
        grant_role("guest", &role),
        grant_role("root", &role),
        add_user("other"),
    ])
}

fn grant(machine: &mut StateMachine, user: &str, id: i64) {
    apply(machine, user, request!(lease_grant: LeaseGrantRequest { id, ttl: 60 })).unwrap();
}

fn lease_records(image: &mut Image) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut records = Vec::new();
    let mut add = |id: &[u8], record: &[u8]| {
        records.push((id.to_vec(), record.to_vec()));
        Ok(())
    };
    image.visit(b"lease", &mut add).unwrap();
    records
}

#[test]
fn only_a_user_of_an_existing_tenant_gives_its_lease_an_owner() {
    let mut machine = with_role_of_tenant();
    grant(&mut machine, "guest", 1);
    apply(&mut machine, "root", put("__quorate/tenants/a", 0)).unwrap();
    let (owner, revision) = (tenant::id("a", 2), machine.mvcc().revision());
    for (user, id) in [("guest", 2), ("root", 3), ("other", 4), ("", 5)] {
        grant(&mut machine, user, id);
    }

    let owners = [1, 2, 3, 4, 5].map(|id| machine.lessor().owner(id));
    assert_eq!(owners, [None, owner, None, None, None]);
    assert_eq!(machine.mvcc().revision(), revision);
    let revoke = request!(lease_revoke: LeaseRevokeRequest { id: 2 });
    assert_eq!(apply(&mut machine, "other", revoke), Ok(()), "the result is that of etcd");
}

#[test]
fn an_owner_survives_checkpoints_and_imports_but_is_in_no_hash() {
    let [mut owned, mut unowned] = ["guest", "other"].map(|user| {
        let mut machine = with_role_of_tenant();
        apply(&mut machine, "root", put("__quorate/tenants/a", 0)).unwrap();
        grant(&mut machine, user, 1);
        let checkpoints = vec![LeaseCheckpoint { id: 1, remaining_ttl: 30 }];
        let checkpoint = request!(lease_checkpoint: LeaseCheckpointRequest { checkpoints });
        apply(&mut machine, "", checkpoint).unwrap();
        machine.image()
    });
    assert_eq!(owned.hash().unwrap(), unowned.hash().unwrap());

    let mut opened = open(&Arc::new(vfs::MemFs::new()));
    for (id, record) in lease_records(&mut owned) {
        import_item(&mut opened.store, b"lease", &id, &record).unwrap();
    }
    lease::remove_foreign_checkpoints(&mut opened.store, 1);
    opened.store.commit(1, 1);
    let restored = StateMachine::restore(opened, SETTINGS).unwrap().machine;
    assert_eq!(restored.lessor().owner(1), tenant::id("a", 2));

    let of_etcd = leasepb::Lease { id: 1, ttl: 60, remaining_ttl: 30 }.encode_to_vec();
    assert_eq!(lease_records(&mut owned.without_lease_owners())[0].1, of_etcd);
}
