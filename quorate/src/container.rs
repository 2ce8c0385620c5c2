//! `quorate-container`: the entry point of the container image. It selects a program, and replaces itself with it.
//!
//! The image supports the command lines of three kinds of images:
//! - etcd's image has no entry point, so users start `etcd`, `etcdctl` and `etcdutl` by name. So a command line that
//!   does not start with a flag starts the program that it names.
//! - Earlier images of Quorate accepted only flags of the server, stored data in `/data`, and listened for clients on
//!   all addresses. So an empty command line, or one that starts with a flag, starts the server with these defaults.
//! - Compose files for Bitnami's image have an empty command line too. The server then keeps its data in the volume
//!   that they mount.

use crate::print_to_stderr;
use serve::config::{Action, Flag, parse};
use std::env;
use std::ffi::{OsStr, OsString};
use std::io::ErrorKind;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

const NAME: &str = "quorate-container";
const SERVER: &str = "/usr/local/bin/etcd";

/// The data directory of earlier images.
const DATA: &str = "/data";
/// The working directory, as in etcd's image. The server creates its data directory there by default.
const WORKING_DIR: &str = "/var/lib/etcd";
/// The data directory of Bitnami's image. Its volume is `/bitnami/etcd` or `/bitnami`.
const BITNAMI_DATA: &str = "/bitnami/etcd/data";

/// The variable with the password that Bitnami's image sets at the first start.
const ROOT_PASSWORD: &str = "ETCD_ROOT_PASSWORD";
/// The error if `ETCD_ROOT_PASSWORD` is set for a server without data. Quorate does not set this password, so the
/// server would accept all clients although the user expects authentication.
const PASSWORD_ERROR: &str = "ETCD_ROOT_PASSWORD is not supported for a new server. Start it without this variable, \
    then set the password: quoratectl auth init --user root --password PASSWORD\n";

/// The exit statuses that shells and container engines use for a program that cannot be executed, or is not found.
const CANNOT_START: u8 = 126;
const NOT_FOUND: u8 = 127;
/// The exit status for invalid settings.
const INVALID: u8 = 1;

/// Replaces this process with the selected program, and returns an exit status only if that fails. Returns `None` at
/// once if this program was not called under the name `quorate-container`.
pub fn run() -> Option<ExitCode> {
    let mut args = env::args_os();
    if Path::new(&args.next()?).file_name()? != NAME {
        return None;
    }
    // The image starts this program through a script, whose `#!` line names the program as its interpreter. The kernel
    // passes the path of the script as the first argument, which is skipped.
    let args: Vec<OsString> = args.skip(1).collect();
    if let Some((program, rest)) = args.split_first()
        && !is_flag(program)
    {
        let error = Command::new(program).args(rest).exec();
        // A name without a slash that is not found as a program can be a sub-command of the server, such as `gateway`.
        // It is then passed to the server.
        if error.kind() != ErrorKind::NotFound || program.as_encoded_bytes().contains(&b'/') {
            return Some(fail(program, &error));
        }
        return Some(fail(SERVER.as_ref(), &Command::new(SERVER).args(&args).exec()));
    }
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let data = data_dir(Path::new(DATA).join("member").exists(), &mounts);
    let is_set = |variable: &str| env::var_os(variable).is_some_and(|value| !value.is_empty());
    let defaults = defaults(&args, is_set, data);
    // `ETCD_ROOT_PASSWORD` is an error only for an empty command line, as in a compose file for Bitnami's image. With
    // flags, the variable is ignored, as in etcd's image. It is also ignored if the server has data, because the data
    // already contains the password.
    if args.is_empty()
        && is_set(ROOT_PASSWORD)
        && server_data_dir(env::vars_os(), &defaults)
            .is_some_and(|dir| !dir.join("member").exists())
    {
        print_to_stderr(PASSWORD_ERROR);
        return Some(ExitCode::from(INVALID));
    }
    let error = Command::new(SERVER).args(&args).envs(defaults).exec();
    Some(fail(SERVER.as_ref(), &error))
}

fn fail(program: &OsStr, error: &std::io::Error) -> ExitCode {
    print_to_stderr(&format!("cannot start {}: {error}\n", program.display()));
    ExitCode::from(if error.kind() == ErrorKind::NotFound { NOT_FOUND } else { CANNOT_START })
}

fn is_flag(arg: &OsStr) -> bool {
    arg.as_encoded_bytes().starts_with(b"-")
}

/// Returns the default data directory: `/data`, unless the user has mounted a volume for etcd's or Bitnami's image.
/// `None` keeps the server's own default, which is in the working directory, as in etcd's image. `has_data` is true if
/// `/data` has the data of a member; it is then always used. `mounts` is the text of `/proc/self/mountinfo`.
fn data_dir(has_data: bool, mounts: &str) -> Option<&'static str> {
    // The fifth field of a line is the mount point.
    let mut targets = mounts.lines().filter_map(|line| line.split(' ').nth(4)).map(Path::new);
    let is_bitnami = |target: &Path| {
        target.starts_with("/bitnami") && Path::new(BITNAMI_DATA).starts_with(target)
    };
    if has_data {
        Some(DATA)
    } else if targets.clone().any(|target| target.starts_with(WORKING_DIR)) {
        None
    } else if targets.any(is_bitnami) {
        Some(BITNAMI_DATA)
    } else {
        Some(DATA)
    }
}

/// Returns the data directory of a server that starts without flags, with `variables` and then `defaults` as its
/// environment. Returns `None` for invalid settings, which the server reports itself.
fn server_data_dir(
    variables: impl Iterator<Item = (OsString, OsString)>,
    defaults: &[(String, &str)],
) -> Option<PathBuf> {
    let defaults =
        defaults.iter().map(|(name, value)| (OsString::from(name), OsString::from(*value)));
    let Ok(Action::Run(raw)) = parse(Vec::<OsString>::new(), variables.chain(defaults)) else {
        return None;
    };
    Some(match raw.get(Flag::DataDir) {
        "" => PathBuf::from(format!("{}.etcd", raw.get(Flag::Name))),
        dir => PathBuf::from(dir),
    })
}

/// Returns the environment variables with the image's defaults, for the settings that the user has set neither with a
/// flag in `args` nor with a variable (`is_set`).
fn defaults(
    args: &[OsString],
    is_set: impl Fn(&str) -> bool,
    data_dir: Option<&'static str>,
) -> Vec<(String, &'static str)> {
    let settings = [
        ("data-dir", data_dir),
        ("listen-client-urls", Some("http://0.0.0.0:2379")),
        ("advertise-client-urls", Some("http://localhost:2379")),
    ];
    let is_given = |name: &str| {
        let texts = args.iter().filter(|arg| is_flag(arg)).map(|arg| arg.to_string_lossy());
        texts.into_iter().any(|text| text.trim_start_matches('-').split('=').next() == Some(name))
    };
    let variable = |name: &str| format!("ETCD_{}", name.to_uppercase().replace('-', "_"));
    let unset =
        settings.into_iter().filter(|(name, _)| !is_given(name) && !is_set(&variable(name)));
    unset.filter_map(|(name, value)| Some((variable(name), value?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_of_the_user_replace_defaults() {
        let names = |args: &[&str], set: &[&str]| {
            let args: Vec<OsString> = args.iter().map(OsString::from).collect();
            let found = defaults(&args, |name| set.contains(&name), Some(DATA));
            found.into_iter().map(|(name, _)| name).collect::<Vec<_>>().join(" ")
        };
        let all = "ETCD_DATA_DIR ETCD_LISTEN_CLIENT_URLS ETCD_ADVERTISE_CLIENT_URLS";
        assert_eq!(names(&[], &[]), all);
        assert_eq!(names(&["--name", "data-dir"], &["ETCD_NAME"]), all);
        assert_eq!(
            names(&["--data-dir=/x", "-listen-client-urls", "http://[::]:2379"], &[]),
            "ETCD_ADVERTISE_CLIENT_URLS"
        );
        assert_eq!(
            names(&[], &["ETCD_DATA_DIR", "ETCD_ADVERTISE_CLIENT_URLS"]),
            "ETCD_LISTEN_CLIENT_URLS"
        );
    }

    #[test]
    fn data_is_stored_in_the_volume_that_the_user_mounted() {
        let mount =
            |target: &str| format!("22 21 0:5 / / rw - x x rw\n23 22 0:6 / {target} rw - x x rw\n");
        assert_eq!(data_dir(false, ""), Some(DATA));
        assert_eq!(data_dir(false, &mount("/data")), Some(DATA));
        assert_eq!(data_dir(false, &mount("/var/lib/etcd")), None);
        assert_eq!(data_dir(false, &mount("/var/lib/etcd/default.etcd")), None);
        assert_eq!(data_dir(false, &mount("/var/lib/etcdother")), Some(DATA));
        assert_eq!(data_dir(true, &mount("/var/lib/etcd")), Some(DATA));
        assert_eq!(data_dir(false, &mount("/bitnami/etcd")), Some(BITNAMI_DATA));
        assert_eq!(data_dir(false, &mount("/bitnami")), Some(BITNAMI_DATA));
        assert_eq!(data_dir(false, &mount("/bitnami/etcd/conf")), Some(DATA));
    }

    #[test]
    fn the_password_check_uses_the_data_directory_of_the_server() {
        let check = |variables: &[(&str, &str)], data: Option<&'static str>, expected: &str| {
            let is_set =
                |name: &str| variables.iter().any(|(set, value)| *set == name && !value.is_empty());
            let defaults = defaults(&[], is_set, data);
            let variables = variables
                .iter()
                .map(|&(name, value)| (OsString::from(name), OsString::from(value)));
            assert_eq!(server_data_dir(variables, &defaults), Some(PathBuf::from(expected)));
        };
        check(&[], None, "default.etcd");
        check(&[("ETCD_NAME", "a")], None, "a.etcd");
        check(&[("ETCD_DATA_DIR", "")], Some(DATA), DATA);
        check(&[("ETCD_DATA_DIR", "/x")], Some(DATA), "/x");
        // A configuration file replaces all variables.
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        let variables = [("ETCD_CONFIG_FILE", file.path().to_str().expect("the path is UTF-8"))];
        for (text, expected) in [("name: b\n", "b.etcd"), ("data-dir: /y\n", "/y")] {
            std::fs::write(file.path(), text).expect("the configuration file is writable");
            check(&variables, Some(DATA), expected);
        }
    }
}
