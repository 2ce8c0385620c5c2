//! Tests that each command with a prefix refuses one that includes a neighbour.

use super::*;
use crate::command::{Command, full_name};
use crate::table::ROOT;
use crate::testing::{TestServer, connect};
use api::etcdserverpb::RangeRequest;
use api::quoratepb::RuleUse;
use fake_server::{FakeServer, Outcome};

/// Command lines that must be refused, with their input. `SELF` is the address of the server.
const REFUSED: [(&str, &str); 20] = [
    ("get --prefix /shop", ""),
    ("del --prefix /shop", ""),
    ("watch --prefix /shop", ""),
    ("txn", "\ndel --prefix /shop\n\n\n"),
    ("txn", "\n\nget --prefix /shop\n\n"),
    ("export --prefix /shop", ""),
    ("import --prefix /shop --prune", ""),
    ("import --prefix /other --dest-prefix /shop", ""),
    ("make-mirror SELF --prefix /shop --dest-prefix /copy/", ""),
    ("make-mirror SELF --prefix /other/ --dest-prefix /shop", ""),
    ("move /shop --dest-endpoints SELF", ""),
    ("diff 1 --prefix /shop", ""),
    ("tree /shop", ""),
    ("ls /shop", ""),
    ("search word --prefix /shop", ""),
    ("usage /shop", ""),
    ("limit set prefix /shop --keys 1", ""),
    ("role grant-permission reader read /shop --prefix", ""),
    ("check perf --prefix /shop", ""),
    ("check datascale --prefix /shop", ""),
];

/// The commands with a prefix that do not pass it to the check.
const EXCEPTIONS: [&str; 4] = [
    // The member refuses it.
    "undo",
    // It needs the slash anyway.
    "tenant add",
    // These correct an earlier mistake.
    "limit remove",
    "role revoke-permission",
];

/// Stores two tenants, and lets the next `Rules/List` show those in `visible`.
fn add_tenants(server: &FakeServer, visible: &[&str]) {
    for name in ["shop", "shop-eu"] {
        let description = Description { prefix: format!("/{name}/"), users: vec![name.to_owned()] };
        server.put(&tenant::key(name), &description.encode());
    }

    let rule = |name: &&str| RuleUse { target: format!("tenant {name}"), ..RuleUse::default() };
    let rules = RulesResponse { rules: visible.iter().map(rule).collect(), ..<_>::default() };
    server.queue_outcome("List", Outcome::message(&rules));
}

#[test]
fn commands_refuse_a_prefix_that_includes_a_neighbour() {
    let test_server = TestServer::start();
    for (line, input) in REFUSED {
        add_tenants(&test_server.server, &["shop", "shop-eu"]);
        let line = line.replace("SELF", &test_server.address.to_string());
        let result = test_server.run(&Vec::from_iter(line.split(' ')), input);
        let is_refused = result.errors.contains("several tenants: write /shop/");
        assert!(result.code == 128 && is_refused, "{line}: {result:?}");
    }
}

/// Adds the names of the commands below `path` that accept a prefix.
fn find_commands_with_prefix(path: &[&'static Command], names: &mut Vec<String>) {
    let command = path.last().expect("a path has a command");
    let has_flag = command.flags.iter().any(|flag| flag.name.ends_with("prefix"));
    if has_flag || command.synopsis.contains("prefix") {
        names.push(full_name("", path).trim().to_owned());
    }
    for child in command.commands {
        find_commands_with_prefix(&[path, &[*child]].concat(), names);
    }
}

#[test]
fn each_command_with_a_prefix_is_tested_or_an_exception() {
    let mut names = Vec::new();
    find_commands_with_prefix(&[&ROOT], &mut names);
    assert!(names.len() > EXCEPTIONS.len());
    for name in names {
        let is_tested = REFUSED.iter().any(|(line, _)| line.starts_with(&name));
        assert!(is_tested || EXCEPTIONS.contains(&&*name), "{name}");
    }
}

#[tokio::test]
async fn the_check_sends_only_requests_that_can_matter() {
    let server = FakeServer::default();
    let client = connect(&server);
    add_tenants(&server, &["shop"]);
    for (program, prefix) in [("etcdctl", "/shop"), ("quoratectl", "/shop/"), ("quoratectl", "")] {
        assert_eq!(check(program, &client, prefix.as_bytes()).await, Ok(()));
    }
    assert!(server.times("List").is_empty());

    // The first response is that for a tenant, and the second one that of etcd.
    for _ in 0..2 {
        assert_eq!(check("quoratectl", &client, b"/shop").await, Ok(()));
    }
    assert!(server.times("Range").is_empty());

    add_tenants(&server, &["shop", "shop-eu"]);
    assert!(check("quoratectl", &client, b"/shop").await.is_err());
    let reads: Vec<RangeRequest> = server.requests("Range");
    assert_eq!(Vec::from_iter(reads.iter().map(|read| read.serializable)), [true]);
}
