//! `prepare`: writes the files of a secure cluster, in a folder for each host (`docs/production.md`).

use crate::cluster_key::{DAYS, client_files, end_of_validity, failed};
use crate::names::{check_host, is_word};
use crate::new_files;
use cli::{Call, Command, Exit, Flag, path};
use go::{quote_json as quoted, shell_word};
use net::ClusterKey;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

pub(crate) static PREPARE: Command = Command::leaf(
    prepare,
    "prepare",
    "<folder> <name>=<host>...",
    "Writes the files of a secure cluster, in a folder for each host",
)
.details(
    "It contacts no host, and overwrites nothing. To add or replace a host, run it again on the same\n\
     folder, with the new list of members and the same flags.",
)
.examples(&["prepare cluster m1=10.0.0.1 m2=10.0.0.2 m3=10.0.0.3 # also prints the next steps"])
.flags(&[
    Flag::text("backup-to", "target of the continuous backup: s3://bucket/prefix, or a folder that all hosts share"),
    Flag::new("tls-extra-names", cli::Kind::List, "", "further names by which clients reach the members, such as that of a load balancer"),
    Flag::text("config-dir", "folder on the hosts for these files").default("/etc/quorate"),
    Flag::text("data-dir", "folder on the hosts below which the data is stored").default("/var/lib/quorate"),
    DAYS,
])
.only_in_quorate();

/// The folder with the files of the administrator, and with the originals of the secrets.
const ADMIN: &str = "admin";
const KEY_FILE: &str = "cluster.pem";
const PASSWORD_FILE: &str = "root-password";
const TOKEN_FILE: &str = "token";
const CONFIG_FILE: &str = "quorate.yml";

struct Host {
    name: String,
    /// A host name or an IP address.
    address: String,
}

impl Host {
    fn parse_all(words: &[Vec<u8>]) -> Result<Vec<Self>, Exit> {
        let (words, mut hosts) = (words.join(&b',').escape_ascii().to_string(), Vec::<Self>::new());
        for word in words.split(',').map(str::trim).filter(|word| !word.is_empty()) {
            let (name, address) = word.split_once('=').filter(|(name, address)| is_word(name) && *name != ADMIN && !address.contains('*')).ok_or_else(|| {
                Exit::bad_args(format!("{word:?} must be like m1=10.0.0.1, with letters and digits in a name other than {ADMIN}"))
            })?;
            let address = address.trim_matches(['[', ']']).to_ascii_lowercase();
            check_host(&address)?;
            if hosts.iter().any(|other| other.name == name || other.address == address) {
                return Err(Exit::bad_args(format!(
                    "{word} repeats a name or a host: give each member its own"
                )));
            }
            hosts.push(Self { name: name.to_owned(), address });
        }
        Ok(hosts)
    }

    fn url(&self, port: u16) -> String {
        format!(
            "https://{}",
            self.address.parse().map_or_else(
                |_| format!("{}:{port}", self.address),
                |address| SocketAddr::new(address, port).to_string()
            )
        )
    }

    fn listen_address(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.address.parse().unwrap_or([0; 4].into()), port)
    }
}

fn random_text() -> Result<String, Exit> {
    let random = || getrandom::u64().map_err(|error| Exit::error(go::error_text(&error)));
    Ok(format!("{:016x}{:016x}\n", random()?, random()?))
}

fn prepare(call: &mut Call) -> Result<(), Exit> {
    let hosts = Host::parse_all(call.args.get(1..).unwrap_or_default())?;
    if hosts.is_empty() || call.args[0].contains(&b'=') {
        return Err(Exit::bad_args(
            "specify a folder and the members, as in `prepare cluster m1=10.0.0.1 m2=10.0.0.2 m3=10.0.0.3`",
        ));
    }
    call.list("tls-extra-names").iter().try_for_each(|name| check_host(name))?;
    let (folder, mut files) = (path(&call.args[0]), Vec::new());
    let admin =
        std::path::absolute(folder.join(ADMIN)).map_err(|error| Exit::from_error(&error))?;
    let is_new = !admin.exists();
    if is_new && hosts.iter().any(|host| folder.join(&host.name).exists()) {
        return Err(Exit::error(format!(
            "{} is missing, and a new key would not fit the other hosts: restore it, or choose an empty folder",
            admin.display()
        )));
    }
    let [key, password, token] = if is_new {
        let key = ClusterKey::new().map_err(failed)?;
        let secrets = [key.to_pem(), random_text()?, random_text()?];
        files.extend(
            [KEY_FILE, PASSWORD_FILE, TOKEN_FILE]
                .map(|name| admin.join(name))
                .into_iter()
                .zip(secrets.clone()),
        );
        files.extend(client_files(&key, "root", &admin, end_of_validity(call)?)?);
        files.push((admin.join("env"), variables(&hosts, &admin)));
        secrets
    } else {
        let read = |name| {
            std::fs::read_to_string(admin.join(name)).map_err(|error| {
                Exit::error(go::path_error_text("open", &admin.join(name), &error))
            })
        };
        [
            ClusterKey::read(&admin.join(KEY_FILE)).map_err(failed)?.to_pem(),
            read(PASSWORD_FILE)?,
            read(TOKEN_FILE)?,
        ]
    };
    let new_hosts = Vec::from_iter(hosts.iter().filter(|host| !folder.join(&host.name).exists()));
    if new_hosts.is_empty() {
        return Err(Exit::error(format!(
            "{} has the folders of all these members: to write one again, delete it",
            folder.display()
        )));
    }
    for host in &new_hosts {
        let contents = [
            (CONFIG_FILE, configuration(call, host, &hosts, token.trim())?),
            (KEY_FILE, key.clone()),
            (PASSWORD_FILE, password.clone()),
        ];
        files.extend(contents.map(|(name, content)| (folder.join(&host.name).join(name), content)));
    }
    new_files::create(&files)?;
    if hosts.len() < 3 || hosts.len() % 2 == 0 {
        call.io.print_error("Warning: use three or five members, so that the cluster continues when one or two of them fail");
    }
    let steps = next_steps(call, &folder, &new_hosts, is_new);
    call.io.print(steps)
}

fn variables(hosts: &[Host], admin: &Path) -> String {
    let endpoints = Vec::from_iter(hosts.iter().map(|host| host.url(2379))).join(",");
    let files = [("CACERT", "ca.crt"), ("CERT", "root.crt"), ("KEY", "root.key")]
        .map(|(name, file)| (name, admin.join(file).display().to_string()));
    [("ENDPOINTS", endpoints)]
        .into_iter()
        .chain(files)
        .map(|(name, value)| format!("export ETCDCTL_{name}={}\n", shell_word(&value)))
        .collect()
}

fn configuration(call: &Call, host: &Host, hosts: &[Host], token: &str) -> Result<String, Exit> {
    let below = |flag, name: &str| {
        Ok::<_, Exit>(quoted(
            &PathBuf::from(call.optional_text(flag)?.unwrap_or_default())
                .join(name)
                .to_string_lossy(),
        ))
    };
    let (key, password, data_dir) = (
        below("config-dir", KEY_FILE)?,
        below("config-dir", PASSWORD_FILE)?,
        below("data-dir", &host.name)?,
    );
    let (name, peer_url, client_url) = (quoted(&host.name), host.url(2380), host.url(2379));
    let [client, peer, metrics] = [2379, 2380, 2381].map(|port| host.listen_address(port));
    let members =
        Vec::from_iter(hosts.iter().map(|host| format!("{}={}", host.name, host.url(2380))))
            .join(",");
    let extra_names =
        Vec::from_iter(call.list("tls-extra-names").iter().map(|name| quoted(name))).join(", ");
    let backup = call.optional_text("backup-to")?.map_or_else(
        || "# backup-to: s3://bucket/prefix".to_owned(),
        |target| format!("backup-to: {}", quoted(target)),
    );
    Ok(format!(
        r#"# One member of a Quorate cluster. `quorate --help` lists all settings.
name: {name}
data-dir: {data_dir}

# Clients use the port 2379, and members the port 2380. Behind NAT, listen on 0.0.0.0.
listen-client-urls: "https://{client}"
advertise-client-urls: "{client_url}"
listen-peer-urls: "https://{peer}"
initial-advertise-peer-urls: "{peer_url}"
# Metrics and health checks need no certificate. They show no keys or values.
listen-metrics-urls: "http://{metrics}"

# Without data, this member joins the others. They create the cluster if none of them has data.
initial-cluster: "{members}"
initial-cluster-state: auto
initial-cluster-token: "{token}"

# The member signs its own certificates with this key, and renews them daily. Both ports require certificates.
cluster-key-file: {key}
tls-extra-names: [{extra_names}]
# Users and roles are enabled before the first client is served. The name in a client's certificate is its user.
root-password-file: {password}
# A watch ends when its user is deleted, or loses the permission.
auth-recheck-watches: true

# Earlier values are kept for a day, or for less if the store is nearly full. For Kubernetes, which compacts by itself,
# remove the first line.
auto-compaction-retention: 24h
compact-near-quota: true

# The continuous backup. All members need the same target.
{backup}
"#
    ))
}

fn next_steps(call: &Call, folder: &Path, hosts: &[&Host], is_new: bool) -> String {
    let word = |path: PathBuf| shell_word(&path.to_string_lossy());
    let commands = hosts.iter().map(|Host { name, address }| {
        format!(
            "  tar -c -C {} --owner=quorate:0 --group=quorate:0 {CONFIG_FILE} {KEY_FILE} {PASSWORD_FILE} | ssh {address} sudo tar -x -C {}\n  \
             ssh {address} sudo systemctl restart --no-block quorate\n",
            word(folder.join(name)),
            shell_word(&shell_word(call.text("config-dir")))
        )
    });
    let backup = match call.text("backup-to") {
        "" => "These members write no backup: see --backup-to.\n",
        target if target.starts_with("s3:") => {
            "The members need the variables AWS_* for the backup: see docs/production.md.\n"
        }
        _ => {
            "All hosts must mount the folder of the backup, and the user quorate must be able to write it.\n"
        }
    };
    let endpoints = if is_new {
        ""
    } else {
        "If an address has changed, correct it in the file env, and remove the old member with `quoratectl member remove`.\n"
    };
    format!(
        "With Quorate's package on each host, copy its files and start it:\n\n{}\nThen check the cluster:\n\n  . {}\n  quoratectl doctor\n\n\
         {endpoints}{backup}Keep {} safe: it gives access to all data.\n",
        String::from_iter(commands),
        word(Path::new(".").join(folder).join(ADMIN).join("env")),
        folder.display()
    )
}
