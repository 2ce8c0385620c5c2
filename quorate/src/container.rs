//! `quorate-container`: the entry point of the container image. It runs the server or another program.
//!
//! The image supports the command lines of three kinds of images:
//! - etcd's image has no entry point, so users start `etcd`, `etcdctl` and `etcdutl` by name. So a command line that
//!   does not start with a flag starts the program that it names.
//! - Earlier images of Quorate accepted only flags of the server, stored data in `/data`, and listened for clients on
//!   all addresses. So an empty command line, or one that starts with a flag, starts the server with these defaults.
//! - Compose files for Bitnami's image have an empty command line too. The server then keeps its data in the volume
//!   that they mount, and obeys the settings of that image (`bitnami.rs`).

mod bitnami;

use crate::{START_FAILED_MESSAGE, exit_with_error, prepare_process, print_to_stderr, run_server};
use anyhow::{Result, bail};
use serve::config::{Action, Flag, RawSettings, parse, redact_args, without_user_info};
use serve::log;
use server::Layout;
use std::env;
use std::ffi::{OsStr, OsString};
use std::io::ErrorKind;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};

const NAME: &str = "quorate-container";
const SERVER: &str = "/usr/local/bin/etcd";

/// The data directory of earlier images.
const DATA: &str = "/data";
/// The working directory, as in etcd's image. The server creates its data directory there by default.
const WORKING_DIR: &str = "/var/lib/etcd";
/// The data directory of Bitnami's image. Its volume is `/bitnami/etcd` or `/bitnami`.
const BITNAMI_DATA: &str = "/bitnami/etcd/data";

/// The exit statuses that shells and container engines use for a program that cannot be executed, or is not found.
const CANNOT_START: u8 = 126;
const NOT_FOUND: u8 = 127;

/// Runs the selected program, and returns its exit status. Returns `None` at once if this program was not called under
/// the name `quorate-container`.
pub fn run() -> Option<ExitCode> {
    let mut args = env::args_os();
    if Path::new(&args.next()?).file_name()? != NAME {
        return None;
    }
    // The image starts this program through a script, whose `#!` line names the program as its interpreter. The kernel
    // passes the path of the script as the first argument, which is skipped.
    let args: Vec<OsString> = args.skip(1).collect();
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let data = default_data_dir(Layout::new(Path::new(DATA), None).member.exists(), &mounts);
    if let Some((program, rest)) = args.split_first()
        && !is_flag(program)
    {
        let mut command = Command::new(program);
        // Bitnami's image also sets the data directory for the command `etcd`.
        if data == Some(BITNAMI_DATA)
            && Path::new(program).ends_with("etcd")
            && let Ok(Action::Run(raw)) = parse(rest.to_vec(), env::vars_os())
            && !raw.has(Flag::DataDir)
            && !has_data(&raw)
        {
            command.env("ETCD_DATA_DIR", BITNAMI_DATA);
        }
        let error = command.args(rest).exec();
        // A name without a slash that is not found as a program can be a sub-command of the server, such as `gateway`.
        // It is then passed to the server.
        if error.kind() != ErrorKind::NotFound || program.as_encoded_bytes().contains(&b'/') {
            return Some(fail(program, &error));
        }
        return Some(fail(SERVER.as_ref(), &Command::new(SERVER).args(&args).exec()));
    }
    prepare_process();
    let action = if args.is_empty() {
        bitnami::settings(env::vars_os().collect(), data).map(|raw| Ok(Action::Run(raw)))
    } else {
        match parse(args.clone(), env::vars_os()) {
            Ok(Action::Run(raw)) if raw.file().is_none() => {
                with_defaults(raw, data).map(|raw| Ok(Action::Run(raw)))
            }
            other => Ok(other),
        }
    };
    Some(match action {
        Ok(action) => {
            run_server(&redact_args([OsString::from(SERVER)].into_iter().chain(args)), action)
        }
        Err(error) => {
            exit_with_error(START_FAILED_MESSAGE, &without_user_info(&log::error_text(&*error)))
        }
    })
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
fn default_data_dir(has_data: bool, mounts: &str) -> Option<&'static str> {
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

/// Adds the image's defaults for the settings that the user has not set.
fn with_defaults(mut raw: RawSettings, data_dir: Option<&str>) -> Result<RawSettings> {
    if let Some(data_dir) = data_dir.filter(|_| !raw.has(Flag::DataDir)) {
        set(&mut raw, Flag::DataDir, data_dir)?;
    }
    if !raw.has(Flag::ListenClientUrls) {
        set(&mut raw, Flag::ListenClientUrls, "http://0.0.0.0:2379")?;
    }
    if !raw.has(Flag::AdvertiseClientUrls) {
        let mut urls = raw.get(Flag::ListenClientUrls).to_owned();
        for all_addresses in ["//0.0.0.0:", "//[::]:", "//:"] {
            urls = urls.replace(all_addresses, "//localhost:");
        }
        set(&mut raw, Flag::AdvertiseClientUrls, &urls)?;
    }
    Ok(raw)
}

/// Changes one setting. For `Flag::ConfigFile`, changes all settings that the file has.
fn set(raw: &mut RawSettings, flag: Flag, value: &str) -> Result<()> {
    raw.merge(settings_of(parse([format!("--{}={value}", flag.name())], [])?)?);
    Ok(())
}

fn settings_of(action: Action) -> Result<RawSettings> {
    let Action::Run(raw) = action else { bail!("the settings do not start a server") };
    Ok(raw)
}

fn data_dir(raw: &RawSettings) -> String {
    match raw.get(Flag::DataDir) {
        "" => format!("{}.etcd", raw.get(Flag::Name)),
        dir => dir.to_owned(),
    }
}

fn has_data(raw: &RawSettings) -> bool {
    Layout::new(Path::new(&data_dir(raw)), None).member.exists()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_of_the_user_replace_defaults() {
        let check = |args: &[&str], variables: &[(&str, &str)], expected: &str| {
            let raw = settings_of(parse(args.to_vec(), variables.to_vec()).unwrap()).unwrap();
            let raw = with_defaults(raw, Some(DATA)).unwrap();
            let flags = [Flag::DataDir, Flag::ListenClientUrls, Flag::AdvertiseClientUrls];
            assert_eq!(flags.map(|flag| raw.get(flag)).join(" "), expected);
            serve::config::check(&raw).unwrap();
        };
        let defaults = "/data http://0.0.0.0:2379 http://localhost:2379";
        check(&[], &[], defaults);
        check(&["--name", "data-dir"], &[("ETCD_DATA_DIR", "")], defaults);
        check(
            &["--data-dir=/x", "-listen-client-urls", "http://[::]:1"],
            &[],
            "/x http://[::]:1 http://localhost:1",
        );
        check(
            &["--auto-tls"],
            &[("ETCD_LISTEN_CLIENT_URLS", "https://0.0.0.0:1")],
            "/data https://0.0.0.0:1 https://localhost:1",
        );
        check(&["--listen-client-urls=unix:///s"], &[], "/data unix:///s unix:///s");
        check(
            &[],
            &[("ETCD_DATA_DIR", "/x"), ("ETCD_ADVERTISE_CLIENT_URLS", "http://a:1")],
            "/x http://0.0.0.0:2379 http://a:1",
        );
    }

    #[test]
    fn data_is_stored_in_the_volume_that_the_user_mounted() {
        let mount =
            |target: &str| format!("22 21 0:5 / / rw - x x rw\n23 22 0:6 / {target} rw - x x rw\n");
        assert_eq!(default_data_dir(false, ""), Some(DATA));
        assert_eq!(default_data_dir(false, &mount("/data")), Some(DATA));
        assert_eq!(default_data_dir(false, &mount("/var/lib/etcd")), None);
        assert_eq!(default_data_dir(false, &mount("/var/lib/etcd/default.etcd")), None);
        assert_eq!(default_data_dir(false, &mount("/var/lib/etcdother")), Some(DATA));
        assert_eq!(default_data_dir(true, &mount("/var/lib/etcd")), Some(DATA));
        assert_eq!(default_data_dir(false, &mount("/bitnami/etcd")), Some(BITNAMI_DATA));
        assert_eq!(default_data_dir(false, &mount("/bitnami")), Some(BITNAMI_DATA));
        assert_eq!(default_data_dir(false, &mount("/bitnami/etcd/conf")), Some(DATA));
    }
}
