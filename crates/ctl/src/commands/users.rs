//! `auth` and `user`: authentication, users, and their roles and passwords.

use super::{no_arguments, one_argument, utf8_name};
use crate::command::{Call, is_etcd_program};
use crate::exit::Exit;
use crate::output::{Confirmation, Preformatted, RolePermissions};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use client::{Client, Error, EtcdError};

pub(crate) async fn enable(call: &mut Call) -> Result<(), Exit> {
    no_arguments(call, "auth enable command does not accept any arguments")?;
    let client = call.connect().await?;
    // `is_etcd_program` is true if this program was started as `etcdctl`.
    enable_with_root_role(&client, is_etcd_program(call.program)).await?;
    call.io.print("Authentication Enabled\n")
}

/// Enables authentication. If the user `root` lacks the role `root`, creates and grants the role, and retries once.
/// Compat: etcdctl fails if the role exists but is not granted. `fails_if_role_exists` selects this behaviour.
async fn enable_with_root_role(client: &Client, fails_if_role_exists: bool) -> Result<(), Exit> {
    let mut enabled = client.auth_enable().await;
    if matches!(enabled, Err(Error::Refused(EtcdError::RootRoleNotExist))) {
        // The server also returns this error if the role exists, but the user `root` lacks it.
        match client.role_add("root").await {
            Err(Error::Refused(EtcdError::RoleAlreadyExist)) if !fails_if_role_exists => {}
            added => drop(added?),
        }
        client.user_grant_role("root", "root").await?;
        enabled = client.auth_enable().await;
    }
    enabled?;
    Ok(())
}

/// `auth init`: creates the user `root`, or replaces it if it exists, and enables authentication. Changes nothing
/// if authentication is already enabled. So scripts can repeat this command, unlike `user add root`.
pub(crate) async fn init(call: &mut Call) -> Result<(), Exit> {
    no_arguments(call, "auth init command does not accept any arguments")?;
    // `prepare_config` must run before `credentials`, because it sets the flags from variables such as `ETCDCTL_USER`.
    let config = call.prepare_config()?;
    let user = call.credentials("user", "password", "Password: ")?;
    let Some((name, password)) = user.filter(|(name, _)| name == "root") else {
        return Err(Exit::bad_args(
            "auth init requires --user root and the --password of this user",
        ));
    };
    check_password(&password)?;
    let client = call.connect_with(config).await?;
    if client.auth_status().await?.enabled {
        return call.io.print("Authentication was enabled already\n");
    }
    match client.user_add(&name, &password).await {
        Err(Error::Refused(EtcdError::UserAlreadyExist)) => {
            replace_user(&client, &name, &password).await?;
        }
        added => drop(added?),
    }
    enable_with_root_role(&client, false).await?;
    call.io.print("Authentication Enabled\n")
}

/// Deletes a user, and adds it again with this password and the same roles.
///
/// Changing the password is not enough: for a user that was added with `--no-password`, the server reports success but
/// stores no password, as etcd does. No response shows this option while authentication is disabled.
async fn replace_user(client: &Client, name: &str, password: &str) -> Result<(), Exit> {
    let roles = client.user_get(name).await?.roles;
    client.user_delete(name).await?;
    client.user_add(name, password).await?;
    for role in &roles {
        client.user_grant_role(name, role).await?;
    }
    Ok(())
}

pub(crate) async fn disable(call: &mut Call) -> Result<(), Exit> {
    no_arguments(call, "auth disable command does not accept any arguments")?;
    call.connect().await?.auth_disable().await?;
    call.io.print("Authentication Disabled\n")
}

pub(crate) async fn status(call: &mut Call) -> Result<(), Exit> {
    no_arguments(call, "auth status command does not accept any arguments")?;
    let response = call.connect().await?.auth_status().await?;
    let (enabled, revision) = (response.enabled, response.auth_revision);
    let text = format!("Authentication Status: {enabled}\nAuthRevision: {revision}\n");
    call.show(&Preformatted { text, response, has_hex_ids: false })
}

/// `user add`. If neither `--no-password` nor `--new-user-password` is set, the argument can be `name:password`.
pub(crate) async fn add(call: &mut Call) -> Result<(), Exit> {
    let argument =
        utf8_name(one_argument(call, "user add command requires user name as its argument")?)?;
    let flag_password = call.text("new-user-password").to_owned();
    let (user, password) = if call.switch("no-password") {
        (argument, None)
    } else if !flag_password.is_empty() {
        (argument, Some(flag_password))
    } else if let Some((user, password)) = argument.split_once(':') {
        if user.is_empty() {
            return Err(Exit::bad_args("empty user name is not allowed"));
        }
        (user.to_owned(), Some(password.to_owned()))
    } else {
        let password = new_password(call, &argument)?;
        (argument, Some(password))
    };
    let password = password.map(|password| password_to_set(call, password)).transpose()?;
    let client = call.connect().await?;
    let response = match password {
        Some(password) => client.user_add(&user, &password).await?,
        None => client.user_add_without_password(&user).await?,
    };
    let header = response.header;
    call.show(&Confirmation { text: format!("User {user} created"), response, header })
}

/// Checks a new password, and replaces an empty one with a random one.
///
/// Compat: scripts pass an empty password for users who log in with a certificate. etcdctl sets it, so that any client
/// can log in as this user. `--no-password` is no substitute, because such a user can never get a password.
fn password_to_set(call: &mut Call, password: String) -> Result<String, Exit> {
    check_password(&password)?;
    if !password.is_empty() {
        return Ok(password);
    }
    let mut random = [0; 24];
    aws_lc_rs::rand::fill(&mut random)
        .map_err(|_| Exit::error("cannot generate a random password: pass a password"))?;
    call.io.print_error(
        "Warning: the password is empty, so a random one is used. The user can log in only with a certificate \
         until `user passwd` sets a password.",
    );
    Ok(BASE64_STANDARD.encode(random))
}

/// Rejects a new password that contains characters that the user cannot type.
fn check_password(password: &str) -> Result<(), Exit> {
    if password.contains(['\r', '\n', '\0', '\u{feff}']) {
        let text = "the password contains a line break or a byte-order mark, probably from a Windows file: remove this character";
        return Err(Exit::bad_args(text));
    }
    Ok(())
}

/// Prompts for a password twice. With `--interactive=false`, reads it once from standard input instead.
fn new_password(call: &mut Call, user: &str) -> Result<String, Exit> {
    if !call.switch("interactive") {
        return call.io.read_piped_password();
    }
    let password = call.io.prompt_password(&format!("Password of {user}: "))?;
    if password.is_empty() {
        return Err(Exit::bad_args("empty password"));
    }
    let prompt = format!("Type password of {user} again for confirmation: ");
    if call.io.prompt_password(&prompt)? != password {
        return Err(Exit::bad_args("given passwords are different"));
    }
    Ok(password)
}

pub(crate) async fn delete(call: &mut Call) -> Result<(), Exit> {
    let user =
        utf8_name(one_argument(call, "user delete command requires user name as its argument")?)?;
    let response = call.connect().await?.user_delete(&user).await?;
    let header = response.header;
    call.show(&Confirmation { text: format!("User {user} deleted"), response, header })
}

pub(crate) async fn get(call: &mut Call) -> Result<(), Exit> {
    let user =
        utf8_name(one_argument(call, "user get command requires user name as its argument")?)?;
    let client = call.connect().await?;
    let response = client.user_get(&user).await?;
    if !call.switch("detail") {
        let roles: String = response.roles.iter().map(|role| format!(" {role}")).collect();
        let text = format!("User: {user}\nRoles:{roles}\n");
        return call.show(&Preformatted { text, response, has_hex_ids: false });
    }
    call.io.print(format!("User: {user}\n"))?;
    for role in &response.roles {
        call.io.print("\n")?;
        let response = client.role_get(role).await?;
        call.show(&RolePermissions { name: role, response })?;
    }
    Ok(())
}

pub(crate) async fn list(call: &mut Call) -> Result<(), Exit> {
    no_arguments(call, "user list command requires no arguments")?;
    let response = call.connect().await?.user_list().await?;
    let text = response.users.iter().map(|user| format!("{user}\n")).collect();
    call.show(&Preformatted { text, response, has_hex_ids: false })
}

/// `user passwd`: changes the password of a user.
pub(crate) async fn password(call: &mut Call) -> Result<(), Exit> {
    let user =
        utf8_name(one_argument(call, "user passwd command requires user name as its argument")?)?;
    let password = new_password(call, &user)?;
    let password = password_to_set(call, password)?;
    let response = call.connect().await?.user_change_password(&user, &password).await?;
    let header = response.header;
    call.show(&Confirmation { text: "Password updated".to_owned(), response, header })
}

/// Returns the two arguments: a user and a role. `text` is the error message for any other number of arguments.
fn user_and_role(call: &Call, text: &str) -> Result<(String, String), Exit> {
    match &call.args[..] {
        [user, role] => Ok((utf8_name(user)?, utf8_name(role)?)),
        _ => Err(Exit::bad_args(text)),
    }
}

pub(crate) async fn grant(call: &mut Call) -> Result<(), Exit> {
    let text = "user grant command requires user name and role name as its argument";
    let (user, role) = user_and_role(call, text)?;
    let response = call.connect().await?.user_grant_role(&user, &role).await?;
    let header = response.header;
    call.show(&Confirmation {
        text: format!("Role {role} is granted to user {user}"),
        response,
        header,
    })
}

pub(crate) async fn revoke(call: &mut Call) -> Result<(), Exit> {
    let text = "user revoke-role requires user name and role name as its argument";
    let (user, role) = user_and_role(call, text)?;
    let response = call.connect().await?.user_revoke_role(&user, &role).await?;
    let header = response.header;
    call.show(&Confirmation {
        text: format!("Role {role} is revoked from user {user}"),
        response,
        header,
    })
}

#[cfg(test)]
mod tests {
    use crate::testing::TestServer;
    use api::etcdserverpb::{
        AuthEnableResponse, AuthRoleAddResponse, AuthStatusResponse, AuthUserAddRequest,
        AuthUserAddResponse, AuthUserChangePasswordRequest, AuthUserChangePasswordResponse,
        AuthUserDeleteRequest, AuthUserDeleteResponse, AuthUserGetResponse,
        AuthUserGrantRoleRequest, AuthUserGrantRoleResponse,
    };
    use client::EtcdError;
    use fake_server::Outcome;
    use std::collections::BTreeSet;

    #[test]
    fn each_empty_password_is_replaced_with_a_different_one() {
        let test_server = TestServer::start();
        let server = &test_server.server;
        for _ in 0..2 {
            server.queue_outcome("UserAdd", Outcome::message(&AuthUserAddResponse::default()));
        }
        let changed = Outcome::message(&AuthUserChangePasswordResponse::default());
        server.queue_outcome("UserChangePassword", changed);
        for (command, name) in [("add", "ann"), ("add", "ann:"), ("passwd", "ann")] {
            let result = test_server.run(&["user", command, name, "--interactive=false"], "\n");
            let warning = "Warning: the password is empty";
            assert!(result.code == 0 && result.errors.starts_with(warning), "{result:?}");
        }
        let added: Vec<AuthUserAddRequest> = server.requests("UserAdd");
        let changed: Vec<AuthUserChangePasswordRequest> = server.requests("UserChangePassword");
        let passwords = [&added[0].password, &added[1].password, &changed[0].password];
        assert_eq!(passwords.map(String::len), [32; 3]);
        assert_eq!(BTreeSet::from(passwords).len(), 3);
    }

    #[test]
    fn auth_enable_grants_an_existing_role_to_the_user_root() {
        let test_server = TestServer::start();
        let server = &test_server.server;
        server.queue_outcome("AuthEnable", Outcome::Fail(EtcdError::RootRoleNotExist));
        server.queue_outcome("RoleAdd", Outcome::Fail(EtcdError::RoleAlreadyExist));
        let granted = Outcome::message(&AuthUserGrantRoleResponse::default());
        server.queue_outcome("UserGrantRole", granted);
        let enabled = Outcome::message(&AuthEnableResponse::default());
        server.queue_outcome("AuthEnable", enabled);
        assert_eq!(test_server.succeed(&["auth", "enable"], ""), "Authentication Enabled\n");
        let root = || "root".to_owned();
        let granted = AuthUserGrantRoleRequest { user: root(), role: root() };
        assert_eq!(server.requests::<AuthUserGrantRoleRequest>("UserGrantRole"), [granted]);
    }

    /// The server reports success for a new password of a user with `--no-password`, but does not store it.
    #[test]
    fn auth_init_replaces_an_existing_user_root_and_keeps_its_roles() {
        let test_server = TestServer::start();
        let server = &test_server.server;
        let user = AuthUserGetResponse { roles: vec!["ops".to_owned()], ..Default::default() };
        for (method, outcome) in [
            ("AuthStatus", Outcome::message(&AuthStatusResponse::default())),
            ("UserAdd", Outcome::Fail(EtcdError::UserAlreadyExist)),
            ("UserGet", Outcome::message(&user)),
            ("UserDelete", Outcome::message(&AuthUserDeleteResponse::default())),
            ("UserAdd", Outcome::message(&AuthUserAddResponse::default())),
            ("UserGrantRole", Outcome::message(&AuthUserGrantRoleResponse::default())),
            ("AuthEnable", Outcome::message(&AuthEnableResponse::default())),
        ] {
            server.queue_outcome(method, outcome);
        }
        test_server.succeed(&["auth", "init", "--user", "root", "--password", "secret"], "");
        let deleted = AuthUserDeleteRequest { name: "root".to_owned() };
        assert_eq!(server.requests::<AuthUserDeleteRequest>("UserDelete"), [deleted]);
        let added: Vec<AuthUserAddRequest> = server.requests("UserAdd");
        assert_eq!((&*added[1].name, &*added[1].password), ("root", "secret"));
        let granted = AuthUserGrantRoleRequest { user: "root".to_owned(), role: "ops".to_owned() };
        assert_eq!(server.requests::<AuthUserGrantRoleRequest>("UserGrantRole"), [granted]);
    }

    #[test]
    fn auth_init_can_be_repeated() {
        let mut test_server = TestServer::start();
        let server = test_server.server.clone();
        let words = ["auth", "init", "--user", "root", "--password", "secret"];
        let set_status = |enabled| {
            server.queue_outcome("Authenticate", Outcome::Fail(EtcdError::AuthNotEnabled));
            let status = AuthStatusResponse { enabled, ..Default::default() };
            server.queue_outcome("AuthStatus", Outcome::message(&status));
        };
        // In the second iteration, the user already exists, as after an interrupted `auth init`.
        let added = Outcome::message(&AuthUserAddResponse::default());
        for outcome in [added.clone(), Outcome::Fail(EtcdError::UserAlreadyExist), added] {
            server.queue_outcome("UserAdd", outcome);
        }
        server.queue_outcome("UserGet", Outcome::message(&AuthUserGetResponse::default()));
        server.queue_outcome("UserDelete", Outcome::message(&AuthUserDeleteResponse::default()));
        for _ in 0..2 {
            set_status(false);
            server.queue_outcome("AuthEnable", Outcome::Fail(EtcdError::RootRoleNotExist));
            server.queue_outcome("RoleAdd", Outcome::message(&AuthRoleAddResponse::default()));
            let granted = Outcome::message(&AuthUserGrantRoleResponse::default());
            server.queue_outcome("UserGrantRole", granted);
            server.queue_outcome("AuthEnable", Outcome::message(&AuthEnableResponse::default()));
            assert_eq!(test_server.succeed(&words, ""), "Authentication Enabled\n");
        }
        let added: Vec<AuthUserAddRequest> = server.requests("UserAdd");
        assert_eq!((&*added[0].name, &*added[0].password), ("root", "secret"));

        set_status(true);
        test_server.env = [("ETCDCTL_USER", "root"), ("ETCDCTL_PASSWORD", "secret")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into();
        let output = test_server.succeed(&["auth", "init"], "");
        assert_eq!(output, "Authentication was enabled already\n");
        assert_eq!(server.requests::<AuthUserAddRequest>("UserAdd").len(), 3);

        let result = test_server.run(&["auth", "init", "--user", "ann"], "");
        assert!(result.code == 128 && result.errors.contains("requires --user root"), "{result:?}");
    }
}
