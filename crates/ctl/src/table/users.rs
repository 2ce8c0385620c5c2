//! The commands for users, roles and permissions.
//!
//! The arguments of `Command::leaf` are the function to run, the name, the synopsis of the arguments, and the summary
//! for the help page. In an example, the text after ` # ` is its explanation.

use crate::command::Command;
use crate::commands::{block_on, roles, users};
use crate::flag::Flag;

const INTERACTIVE: Flag = Flag::switch(
    "interactive",
    "prompts for the password twice; if false, reads it from standard input",
)
.default("true");

pub(super) static AUTH: Command = Command::group(
    "auth",
    "Turns authentication on and off",
    &[
        &Command::leaf(
            |call| block_on(users::enable(call)),
            "enable",
            "",
            "Enables authentication: clients must then log in",
        )
        .details("The user root must exist. If this user lacks the role root, the command creates and grants this role."),
        &Command::leaf(
            |call| block_on(users::disable(call)),
            "disable",
            "",
            "Disables authentication: all clients then have full access",
        ),
        &Command::leaf(
            |call| block_on(users::init(call)),
            "init",
            "",
            "Creates the user root and enables authentication, unless it is enabled already",
        )
        .details("The password of the new user is that of --password.")
        .examples(&["auth init --user root --password secret # jobs can repeat this command"])
        .only_in_quorate(),
        &Command::leaf(|call| block_on(users::status(call)), "status", "", "Prints whether authentication is enabled"),
    ],
);

pub(super) static USER: Command = Command::group(
    "user",
    "Manages users and their roles",
    &[
        &Command::leaf(|call| block_on(users::add(call)), "add", "<name>[:password]", "Creates a user")
            .examples(&[
                "user add ann # prompts for the password",
                "user add ann --interactive=false < password # reads the first line of a file",
            ])
            .flags(&[
                INTERACTIVE,
                Flag::text(
                    "new-user-password",
                    "password of the user; other users can see it in the process list",
                ),
                Flag::switch(
                    "no-password",
                    "creates a user without a password, for logins with the common name of a certificate",
                ),
            ]),
        &Command::leaf(|call| block_on(users::delete(call)), "delete", "<name>", "Deletes a user"),
        &Command::leaf(|call| block_on(users::get(call)), "get", "<name>", "Prints the roles of a user")
            .flags(&[Flag::switch("detail", "prints the permissions of each role")]),
        &Command::leaf(|call| block_on(users::list(call)), "list", "", "Lists all users"),
        &Command::leaf(
            |call| block_on(users::password(call)),
            "passwd",
            "<name>",
            "Changes the password of a user",
        )
        .flags(&[INTERACTIVE]),
        &Command::leaf(
            |call| block_on(users::grant(call)),
            "grant-role",
            "<name> <role>",
            "Grants a role to a user",
        ),
        &Command::leaf(
            |call| block_on(users::revoke(call)),
            "revoke-role",
            "<name> <role>",
            "Revokes a role from a user",
        ),
    ],
);

pub(super) static ROLE: Command = Command::group(
    "role",
    "Manages roles and their permissions",
    &[
        &Command::leaf(
            |call| block_on(roles::add(call)),
            "add",
            "<role>",
            "Creates a role without permissions",
        ),
        &Command::leaf(|call| block_on(roles::delete(call)), "delete", "<role>", "Deletes a role"),
        &Command::leaf(
            |call| block_on(roles::get(call)),
            "get",
            "<role>",
            "Prints the permissions of a role",
        ),
        &Command::leaf(|call| block_on(roles::list(call)), "list", "", "Lists all roles"),
        &Command::leaf(
            |call| block_on(roles::grant(call)),
            "grant-permission",
            "<role> <read|write|readwrite> <key> [range_end]",
            "Grants a role access to a key or a range of keys",
        )
        .examples(&[
            "role grant-permission app readwrite app/ --prefix # all keys that begin with app/",
        ])
        .flags(&[
            Flag::switch("prefix", "selects all keys that begin with <key>"),
            Flag::switch("from-key", "selects <key> and all keys after it"),
        ]),
        &Command::leaf(
            |call| block_on(roles::revoke(call)),
            "revoke-permission",
            "<role> <key> [range_end]",
            "Revokes a permission from a role",
        )
        .details("The key and the range must be the same as in `role grant-permission`.")
        .flags(&[
            Flag::switch("prefix", "revokes the permission for all keys that begin with <key>"),
            Flag::switch("from-key", "revokes the permission for <key> and all keys after it"),
        ]),
    ],
);
