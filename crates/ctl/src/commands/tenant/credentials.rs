//! Creates the user of a tenant, and the files with which its clients connect.
//!
//! Invariant: the name of a user is never used again. So a certificate, a password or a token ends with its user.

use super::{Tenant, has_user};
use crate::{Call, Exit};
use cli::new_files;
use client::Client;
use net::{ClusterKey, Holder, PortKind};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// The first line of the file `env` starts with this, and then names the user.
const HEADING: &str = "# The user ";

/// The folder for the files, and the key that signs certificates.
pub(super) struct Issuer {
    pub folder: PathBuf,
    key: Option<ClusterKey>,
    end_of_validity: SystemTime,
}

pub(super) fn new_user_name(tenant: &str) -> String {
    format!("{tenant}-{}", random_hex::<8>())
}

fn random_hex<const BYTES: usize>() -> String {
    let mut random = [0; BYTES];
    aws_lc_rs::rand::fill(&mut random).expect("the system has a source of random numbers");
    random.map(|byte| format!("{byte:02x}")).concat()
}

impl Issuer {
    pub(super) fn of_flags(call: &Call, tenant: &str) -> Result<Self, Exit> {
        let key =
            call.optional_text("cluster-key-file")?.map(|path| ClusterKey::read(Path::new(path)));
        let days = u32::try_from(call.number("days")).ok().filter(|days| *days > 0);
        let days =
            days.ok_or_else(|| Exit::bad_flag_value("--days must be a positive number of days"))?;
        let folder = std::path::absolute(call.optional_text("out")?.unwrap_or(tenant));
        Ok(Self {
            folder: folder.map_err(|error| Exit::from_error(&error))?,
            key: key.transpose().map_err(|error| Exit::from_error(&error))?,
            end_of_validity: SystemTime::now() + Duration::from_hours(24) * days,
        })
    }

    fn read(&self, name: &str) -> Option<String> {
        std::fs::read_to_string(self.folder.join(name)).ok()
    }

    /// Returns the user whose files the folder has. `env` is written last, so they are complete.
    fn present_user(&self) -> Option<String> {
        Some(self.read("env")?.lines().next()?.strip_prefix(HEADING)?.to_owned())
    }

    /// Fails if the folder has files that are not of one of these users.
    pub(super) fn check_folder(&self, users: &[String]) -> Result<(), Exit> {
        let has_files =
            ["env", "client.key", "password"].iter().any(|name| self.folder.join(name).exists());
        // A command that was interrupted before it wrote `env` has already saved its tenant.
        let is_own = self
            .present_user()
            .map_or(!users.is_empty() && self.read("env").is_none(), |user| users.contains(&user));
        if has_files && !is_own {
            let folder = self.folder.display();
            return Err(Exit::error(format!(
                "{folder} has the files of another user: delete them, or choose another folder with --out"
            )));
        }
        Ok(())
    }

    pub(super) fn would_replace_certificate_by_password(&self) -> bool {
        self.key.is_none() && self.read("client.crt").is_some()
    }

    /// Creates the newest user of a tenant and its files, as far as they are missing. Returns false if the folder lacks the
    /// files, because the cluster cannot tell the password of an existing user.
    pub(super) async fn issue(
        &self,
        call: &mut Call,
        client: &Client,
        tenant: &Tenant,
    ) -> Result<bool, Exit> {
        let user = tenant.user();
        let exists = has_user(client, user).await?;
        let lacks_certificate = self.key.is_some() && self.read("client.crt").is_none();
        let lacks_files = lacks_certificate || self.present_user().as_deref() != Some(user);
        let can_write = self.key.is_some() || !exists;
        if lacks_files && can_write {
            self.write_files(call, client, tenant)?;
        }
        match self.read("password") {
            _ if exists => {}
            Some(password) => drop(client.user_add(user, password.trim()).await?),
            None => drop(client.user_add_without_password(user).await?),
        }
        client.user_grant_role(user, &tenant.role()).await?;
        if self.read("password").is_some() && !call.text("cert").is_empty() {
            call.io.print_error(&format!(
                "Note: without --cluster-key-file, the folder has no certificate. Repeat the command with that flag, or let \
                 your own CA sign one with the common name {user}"
            ));
        }
        Ok(!lacks_files || can_write)
    }

    fn write_files(&self, call: &Call, client: &Client, tenant: &Tenant) -> Result<(), Exit> {
        let (user, endpoints) = (tenant.user(), client.endpoints().join(","));
        let path = |name: &str| self.folder.join(name).display().to_string();
        let (mut variables, mut files) = (vec![("ENDPOINTS", endpoints.clone())], Vec::new());
        if let Some(key) = &self.key {
            let issued = key.issue(Holder::Client(user), self.end_of_validity);
            let (certificate, private_key) = issued.map_err(|error| Exit::from_error(&error))?;
            let [ca, cert, key_path] = ["ca.crt", "client.crt", "client.key"].map(path);
            // An API server may not compact, because that would remove the history of all tenants.
            let flags = format!(
                "--etcd-servers={endpoints}\n--etcd-cafile={ca}\n--etcd-certfile={cert}\n--etcd-keyfile={key_path}\n\
                 --etcd-prefix={}\n--etcd-compaction-interval=0\n",
                tenant.prefix.trim_end_matches('/')
            );
            files.extend([
                ("ca.crt", key.authorities(PortKind::Client)),
                ("client.crt", certificate),
            ]);
            files.extend([("client.key", private_key), ("kube-apiserver.flags", flags)]);
            variables.extend([("CACERT", ca), ("CERT", cert), ("KEY", key_path)]);
        } else {
            let password = random_hex::<16>();
            variables.push(("USER", format!("{user}:{password}")));
            files.push(("password", password + "\n"));
            if let Ok(ca) = std::fs::read_to_string(call.text("cacert")) {
                files.push(("ca.crt", ca));
                variables.push(("CACERT", path("ca.crt")));
            }
        }
        let lines = variables
            .iter()
            .map(|(name, value)| format!("export ETCDCTL_{name}={}\n", go::script_word(value)));
        // The shell may have the variables of root, whose login would take precedence.
        let unset = "unset ETCDCTL_USER ETCDCTL_PASSWORD ETCDCTL_CERT ETCDCTL_KEY";
        files.push(("env", format!("{HEADING}{user}\n{unset}\n{}", String::from_iter(lines))));
        // The new user must not get the password of an earlier one.
        let _ = std::fs::remove_file(self.folder.join("password"));
        files.into_iter().try_for_each(|(name, content)| match self.folder.join(name) {
            path if path.exists() => new_files::replace(&path, &content),
            path => new_files::create(&[(path, content)]),
        })
    }
}
