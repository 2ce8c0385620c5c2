//! `cluster-key`: creates and rotates the key file of a cluster, and signs certificates with it.

mod rotation;

use crate::names::path_word;
use cli::new_files;
use cli::{Call, Command, Exit, Flag, path};
use net::{ClusterKey, Holder, PortKind};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

pub(crate) const DAYS: Flag = Flag::number("days", "validity of the certificate").default("3650");
const CERTIFICATE_FLAGS: &[Flag] = &[
    DAYS,
    Flag::text("out", "folder for the files").default("."),
    Flag::switch("replace", "overwrites the files of an earlier certificate"),
];

pub(crate) static CLUSTER_KEY: Command = Command::group(
    "cluster-key",
    "Creates the file for --cluster-key-file, and certificates from it",
    &[
        &Command::leaf(new, "new", "<key-file>", "Creates the key of a cluster")
            .examples(&["cluster-key new cluster.pem # once; copy the file to each member"])
            .takes_one_argument(),
        &Command::leaf(client, "client", "<key-file> <user>", "Writes the certificate of a client")
            .examples(&["cluster-key client cluster.pem ann # ca.crt, ann.crt and ann.key"])
            .flags(CERTIFICATE_FLAGS),
        &Command::leaf(member, "member", "<key-file> <host>...", "Writes the certificates of a member that cannot use the key file")
            .details("They are for etcd and for earlier releases. Name all host names and addresses of the member.")
            .examples(&["cluster-key member cluster.pem 10.0.0.3 --out m3 # also prints the flags"])
            .flags(CERTIFICATE_FLAGS),
        &Command::leaf(proxy, "proxy", "<key-file> <host>...", "Writes the certificate of a gRPC proxy")
            .details("It names no user, so the proxy's clients log in with passwords. Name all hosts and addresses of the proxy.")
            .examples(&["cluster-key proxy cluster.pem 10.0.0.9 --out proxy # also prints the flags"])
            .flags(CERTIFICATE_FLAGS),
        &rotation::ADD,
        &rotation::SWITCH,
        &rotation::FINISH,
        &rotation::ABANDON,
    ],
)
.only_in_quorate();

pub(crate) fn failed(error: net::Error) -> Exit {
    Exit::from_error(&error)
}

fn new(call: &mut Call) -> Result<(), Exit> {
    new_files::create(&[(path(&call.args[0]), ClusterKey::new().map_err(failed)?.to_pem())])
}

pub(crate) fn end_of_validity(call: &Call) -> Result<SystemTime, Exit> {
    let days = u32::try_from(call.number("days")).ok().filter(|days| *days > 0);
    Ok(SystemTime::now()
        + Duration::from_hours(24)
            * days
                .ok_or_else(|| Exit::bad_flag_value("--days must be a positive number of days"))?)
}

/// Returns `ca.crt`, and the certificate and the key of a user.
pub(crate) fn client_files(
    key: &ClusterKey,
    user: &str,
    folder: &Path,
    end: SystemTime,
) -> Result<Vec<(PathBuf, String)>, Exit> {
    let (certificate, private_key) = key.issue(Holder::Client(user), end).map_err(failed)?;
    let name = if user == "ca" { "user-ca".to_owned() } else { user.replace('/', "-") };
    Ok(vec![
        (folder.join("ca.crt"), key.authorities(PortKind::Client)),
        (folder.join(format!("{name}.crt")), certificate),
        (folder.join(format!("{name}.key")), private_key),
    ])
}

/// Returns the key, and the other arguments.
fn arguments(call: &Call, usage: &'static str) -> Result<(ClusterKey, Vec<String>), Exit> {
    let (file, names) = call.args.split_first().ok_or_else(|| Exit::bad_args(usage))?;
    let names: Option<Vec<_>> = names
        .iter()
        .map(|name| String::from_utf8(name.clone()).ok().filter(|name| !name.is_empty()))
        .collect();
    let names = names.filter(|names| !names.is_empty()).ok_or_else(|| Exit::bad_args(usage))?;
    Ok((ClusterKey::read(&path(file)).map_err(failed)?, names))
}

fn save(call: &Call, files: &[(PathBuf, String)]) -> Result<(), Exit> {
    let (old, new): (Vec<_>, Vec<_>) =
        files.iter().cloned().partition(|(path, _)| call.switch("replace") && path.exists());
    new_files::create(&new)
        .map_err(|error| error.map_text(|text| format!("{text}; --replace overwrites it")))?;
    old.iter().try_for_each(|(path, content)| new_files::replace(path, content))
}

fn client(call: &mut Call) -> Result<(), Exit> {
    const USAGE: &str = "specify the key file, and the name of one user";
    let (key, names) = arguments(call, USAGE)?;
    let [user] = &names[..] else { return Err(Exit::bad_args(USAGE)) };
    let files = client_files(&key, user, Path::new(call.text("out")), end_of_validity(call)?)?;
    save(call, &files)?;
    let flags = ["cacert", "cert", "key"]
        .into_iter()
        .zip(files)
        .map(|(flag, (path, _))| format!("--{flag}={}", path_word(&path)));
    call.io.print(Vec::from_iter(flags).join(" ") + "\n")
}

fn member(call: &mut Call) -> Result<(), Exit> {
    let (key, hosts) =
        arguments(call, "specify the key file, and the host names and addresses of the member")?;
    hosts.iter().try_for_each(|host| crate::names::check_host(host))?;
    let (mut files, mut flags) = (Vec::new(), Vec::new());
    for (port, prefix) in [(PortKind::Client, ""), (PortKind::Peer, "peer-")] {
        let (certificate, private_key) =
            key.issue(Holder::Member(port, &hosts), end_of_validity(call)?).map_err(failed)?;
        for (flag, name, content) in [
            ("cert", "member.crt", certificate),
            ("key", "member.key", private_key),
            ("trusted-ca", "ca.crt", key.authorities(port)),
        ] {
            let path = Path::new(call.text("out")).join(format!("{prefix}{name}"));
            flags.push(format!("--{prefix}{flag}-file={}", path_word(&path)));
            files.push((path, content));
        }
        flags.push(format!("--{prefix}client-cert-auth"));
    }
    save(call, &files)?;
    call.io.print(flags.join(" ") + "\n")
}

fn proxy(call: &mut Call) -> Result<(), Exit> {
    let (key, hosts) =
        arguments(call, "specify the key file, and the host names and addresses of the proxy")?;
    hosts.iter().try_for_each(|host| crate::names::check_host(host))?;
    let (certificate, private_key) = key
        .issue(Holder::Member(PortKind::Client, &hosts), end_of_validity(call)?)
        .map_err(failed)?;
    let files = [
        ("ca.crt", key.authorities(PortKind::Client)),
        ("proxy.crt", certificate),
        ("proxy.key", private_key),
    ]
    .map(|(name, content)| (Path::new(call.text("out")).join(name), content));
    save(call, &files)?;
    let [ca, cert, key] = files.each_ref().map(|(path, _)| path_word(path));
    call.io.print(format!("--cacert={ca} --cert={cert} --key={key} --trusted-ca-file={ca} --cert-file={cert} --key-file={key}\n"))
}
