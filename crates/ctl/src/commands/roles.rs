//! `role`: creates, deletes and shows roles, and changes their permissions.

use super::{credential_flags, no_arguments, one_argument, utf8_name};
use crate::command::{Call, Word};
use crate::exit::Exit;
use crate::one_tenant;
use crate::output::{Confirmation, RoleList, RolePermissions};
use api::authpb::{Permission, permission};
use client::{Client, prefix_end};
use go::shell_word;

/// The end of a range without an upper bound.
const NO_END: &[u8] = b"\0";

pub(crate) async fn add(call: &mut Call) -> Result<(), Exit> {
    let role =
        utf8_name(one_argument(call, "role add command requires role name as its argument")?)?;
    let response = call.connect().await?.role_add(&role).await?;
    let header = response.header;
    call.show(&Confirmation { text: format!("Role {role} created"), response, header })
}

pub(crate) async fn delete(call: &mut Call) -> Result<(), Exit> {
    let role =
        utf8_name(one_argument(call, "role delete command requires role name as its argument")?)?;
    let response = call.connect().await?.role_delete(&role).await?;
    let header = response.header;
    call.show(&Confirmation { text: format!("Role {role} deleted"), response, header })
}

pub(crate) async fn get(call: &mut Call) -> Result<(), Exit> {
    let role =
        utf8_name(one_argument(call, "role get command requires role name as its argument")?)?;
    let response = call.connect().await?.role_get(&role).await?;
    call.show(&RolePermissions { name: &role, response })
}

pub(crate) async fn list(call: &mut Call) -> Result<(), Exit> {
    no_arguments(call, "role list command requires no arguments")?;
    let roles = call.connect().await?.role_list().await?;
    call.show(&RoleList(roles))
}

/// Returns the key and the range end of a permission. `args` contains the command-line arguments for the key, and
/// optionally for the range end. An empty range end in the result means a single key. A `Word` is a string of bytes.
fn range(call: &Call, args: &[Word]) -> Result<(Word, Word), Exit> {
    let (prefix, from_key) = (call.switch("prefix"), call.switch("from-key"));
    // Both flags together are always an error. With a non-empty key and a range end, the error below takes precedence.
    if prefix && from_key && (args.len() == 1 || args[0].is_empty()) {
        return Err(Exit::bad_args("--from-key and --prefix flags are mutually exclusive"));
    }
    let key = args[0].clone();
    if key.is_empty() {
        // Compat: as in etcdctl, an empty key becomes `\0`, the first possible key, and the argument for the range end
        // is ignored.
        let end = if prefix || from_key { NO_END.to_vec() } else { Vec::new() };
        return Ok((b"\0".to_vec(), end));
    }
    let end = match args.get(1) {
        Some(_) if prefix => {
            return Err(Exit::bad_args("unexpected endkey argument with --prefix flag"));
        }
        Some(_) if from_key => {
            return Err(Exit::bad_args("unexpected endkey argument with --from-key flag"));
        }
        Some(end) => end.clone(),
        None if prefix => prefix_end(&key).to_vec(),
        None if from_key => NO_END.to_vec(),
        None => Vec::new(),
    };
    Ok((key, end))
}

/// Runs `role grant-permission`. `GRANT` is its error message for a wrong number of arguments.
pub(crate) async fn grant(call: &mut Call) -> Result<(), Exit> {
    let [role, kind, keys @ ..] = &call.args[..] else { return Err(Exit::bad_args(GRANT)) };
    if !(1..=2).contains(&keys.len()) {
        return Err(Exit::bad_args(GRANT));
    }
    let (role, given) = (utf8_name(role)?, utf8_name(kind)?);
    let kind = permission::Type::from_str_name(&given.to_uppercase());
    let kind = kind.ok_or_else(|| Exit::bad_args(format!("invalid permission type: {given}")))?;
    let (key, end) = range(call, keys)?;
    let steps = replacement_steps(call, &role, &given, keys);
    let prefix = if call.switch("prefix") { keys[0].clone() } else { Word::new() };
    let client = one_tenant::connect(call, &prefix).await?;
    let response = client.role_grant_permission(&role, kind, key.clone(), end.clone()).await?;
    if kind != permission::Type::Readwrite {
        let granted = Permission { perm_type: kind.into(), key: key.into(), range_end: end.into() };
        check_is_replaced(&client, &role, &granted, &steps).await?;
    }
    let header = response.header;
    call.show(&Confirmation { text: format!("Role {role} updated"), response, header })
}

/// Fails if a grant has not replaced the earlier permission for its range. Compat: if several permissions of a role
/// start at the same key, members replace only the first of them.
///
/// The command does not run the `steps` itself, because the role's users have no access between them.
async fn check_is_replaced(
    client: &Client,
    role: &str,
    granted: &Permission,
    steps: &str,
) -> Result<(), Exit> {
    let response = client.role_get(role).await.map_err(|error| {
        Exit::from(error).map_text(|text| {
            format!("the permission is granted, but an earlier one may remain: {text}. Repeat the command")
        })
    })?;
    let earlier = response.perm.iter().find(|other| {
        (&other.key, &other.range_end) == (&granted.key, &granted.range_end)
            && other.perm_type != granted.perm_type
    });
    earlier.map_or(Ok(()), |earlier| {
        Err(Exit::error(format!(
            "the role still has its earlier permission {} for these keys, in addition to the new one. Run both \
             commands to replace it. Between them, the role has neither permission:\n{steps}",
            earlier.perm_type().as_str_name().to_lowercase()
        )))
    })
}

/// Returns the two command lines that revoke all permissions for a range, and grant one.
fn replacement_steps(call: &Call, role: &str, kind: &str, keys: &[Word]) -> String {
    let mut program = call.program.to_owned();
    if call.is_set("endpoints") {
        program += &format!(" --endpoints={}", shell_word(&call.list("endpoints").join(",")));
    }
    program += &credential_flags(call);
    let flags = ["prefix", "from-key"].into_iter().filter(|flag| call.switch(flag));
    let flags = String::from_iter(flags.map(|flag| format!(" --{flag}")));
    let role = shell_word(role);
    let keys = Vec::from_iter(keys.iter().map(|key| go::shell_bytes(key))).join(" ");
    format!(
        "  {program} role revoke-permission{flags} -- {role} {keys}\n  \
         {program} role grant-permission{flags} -- {role} {kind} {keys}"
    )
}

/// The error message for a wrong number of arguments to `role grant-permission`.
pub(super) const GRANT: &str =
    "role grant command requires role name, permission type, and key [endkey] as its argument";

/// The error message for a wrong number of arguments to `role revoke-permission`.
pub(super) const REVOKE: &str =
    "role revoke-permission command requires role name and key [endkey] as its argument";

pub(crate) async fn revoke(call: &mut Call) -> Result<(), Exit> {
    let [role, keys @ ..] = &call.args[..] else { return Err(Exit::bad_args(REVOKE)) };
    let ([key] | [key, _]) = keys else { return Err(Exit::bad_args(REVOKE)) };
    let shown = String::from_utf8_lossy(key);
    let role = utf8_name(role)?;
    let (key, end) = range(call, keys)?;
    let what = match &end[..] {
        [] => format!("key {shown}"),
        // Compat: etcdctl prints no closing bracket here.
        NO_END => format!("range [{shown}, <open ended>"),
        end => format!("range [{shown}, {})", String::from_utf8_lossy(end)),
    };
    let response = call.connect().await?.role_revoke_permission(&role, key, end).await?;
    let header = response.header;
    call.show(&Confirmation {
        text: format!("Permission of {what} is revoked from role {role}"),
        response,
        header,
    })
}

#[cfg(test)]
mod tests {
    use crate::testing::TestServer;
    use api::authpb::{Permission, permission};
    use api::etcdserverpb::{
        AuthRoleGrantPermissionRequest, AuthRoleGrantPermissionResponse,
        AuthRoleRevokePermissionRequest, AuthRoleRevokePermissionResponse,
    };
    use fake_server::Outcome;

    /// The same arguments must select the same range in both commands. Otherwise, a permission could not be revoked.
    #[test]
    fn permissions_are_granted_and_revoked_for_the_same_range() {
        let test_server = TestServer::start();
        let server = &test_server.server;
        // The arguments, the key and range end in the requests, and the range as `revoke-permission` prints it.
        for (keys, key, end, range) in [
            (&["a"][..], "a", "", "key a"),
            (&["a", "c"], "a", "c", "range [a, c)"),
            (&["a", "--prefix"], "a", "b", "range [a, b)"),
            (&["a", "--from-key"], "a", "\0", "range [a, <open ended>"),
            (&["", "--prefix"], "\0", "\0", "range [, <open ended>"),
            (&["", "--from-key"], "\0", "\0", "range [, <open ended>"),
            (&["", "ignored"], "\0", "", "key "),
        ] {
            let granted = Outcome::message(&AuthRoleGrantPermissionResponse::default());
            server.queue_outcome("RoleGrantPermission", granted);
            let revoked = Outcome::message(&AuthRoleRevokePermissionResponse::default());
            server.queue_outcome("RoleRevokePermission", revoked);
            let grant = [&["role", "grant-permission", "r", "readwrite"], keys].concat();
            assert_eq!(test_server.succeed(&grant, ""), "Role r updated\n");
            let revoke = [&["role", "revoke-permission", "r"], keys].concat();
            let text = format!("Permission of {range} is revoked from role r\n");
            assert_eq!(test_server.succeed(&revoke, ""), text);
            let sent: Vec<AuthRoleGrantPermissionRequest> = server.requests("RoleGrantPermission");
            let perm_type = permission::Type::Readwrite.into();
            let expected = Permission { perm_type, key: key.into(), range_end: end.into() };
            assert_eq!(sent.last().and_then(|grant| grant.perm.clone()), Some(expected));
            let sent: Vec<AuthRoleRevokePermissionRequest> =
                server.requests("RoleRevokePermission");
            let sent = sent.last().expect("the command sends a request");
            assert_eq!((&sent.key[..], &sent.range_end[..]), (key.as_bytes(), end.as_bytes()));
        }
    }

    #[test]
    fn contradictory_ranges_are_rejected() {
        let test_server = TestServer::start();
        for (keys, error) in [
            (
                &["a", "--prefix", "--from-key"][..],
                "--from-key and --prefix flags are mutually exclusive",
            ),
            (
                &["", "b", "--prefix", "--from-key"],
                "--from-key and --prefix flags are mutually exclusive",
            ),
            (
                &["a", "b", "--prefix", "--from-key"],
                "unexpected endkey argument with --prefix flag",
            ),
            (&["a", "b", "--prefix"], "unexpected endkey argument with --prefix flag"),
            (&["a", "b", "--from-key"], "unexpected endkey argument with --from-key flag"),
        ] {
            let result = test_server.run(&[&["role", "revoke-permission", "r"], keys].concat(), "");
            // 128 is the exit code for invalid arguments.
            assert_eq!((result.code, result.errors), (128, format!("Error: {error}\n")));
        }
    }
}
